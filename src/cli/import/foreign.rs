//! `xcron import --from crontab|dkron`: makes tasks of the jobs of another scheduler.
//!
//! Shows each job's next due times, as the other scheduler has them and as the cluster would have them, and creates the tasks when
//! the user agrees. `crontab.rs` and `dkron.rs` read.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use futures_util::TryStreamExt;
use serde_json::{Value, json};

use crate::complain;
use crate::exit::{CliError, Exit, explain, usage};
use crate::import::crontab::Columns;
use crate::import::crontab::strict::Answers;
use crate::import::found::{Job, ParsedJobs, SHOWN_DUES, Setting};
use crate::import::policies::{Policies, read_misfire, read_overdue_after, read_overlap};
use crate::import::reimport::{ImportedTask, Reimport, Updates, reconcile};
use crate::import::worker::{self, StoredJob, WorkerFile};
use crate::import::{crontab, dkron, plan, zone};
use crate::online::{Api, is_only_printed};
use crate::output::Format;
use xcron_runtime::clock::Clock;
use xcron_types::alerts::{AlertDefinition, AlertMatch};
use xcron_types::json::Duration;
use xcron_types::limits::LABEL_CHARS_MAX;
use xcron_types::tasks::{Filter, KindFilter};
use xcron_types::text_file::{self, Comments};
use xcron_types::v1::{MisfirePolicy, Overlap, Preview, PreviewRequest, TaskSpec};

/// The flags for the jobs of another scheduler.
#[derive(Debug, clap::Args)]
// Clap waives `requires = "from"` beside `--overdue`, so a flag such as `--paused` would be ignored there.
#[group(conflicts_with = "overdue")]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(super) struct Foreign {
    /// Import another scheduler's jobs: a crontab, or the JSON from dkron's /v1/jobs
    #[arg(long, value_enum, value_name = "SCHEDULER")]
    from: Option<Scheduler>,
    /// With --from: callback URL that receives each command in its body; {id} is replaced by the task id
    #[arg(long, value_name = "URL", requires = "from")]
    to: Option<String>,
    /// With --from crontab: write the commands to this file for 'xcron worker'; --to is then the worker's URL
    #[arg(long, value_name = "FILE", requires = "from")]
    worker: Option<PathBuf>,
    /// With --from: time zone of the machine that ran the jobs [default: the zone that 'date' uses]
    #[arg(long, value_name = "ZONE", requires = "from")]
    timezone: Option<String>,
    /// The crontab has a user column, like /etc/crontab and the files in /etc/cron.d [default: recognised by names such as root]
    #[arg(long, requires = "from")]
    users: bool,
    /// The crontab has no user column
    #[arg(long, requires = "from", conflicts_with = "users")]
    no_users: bool,
    /// Lines of the crontab with six time fields begin with the second
    #[arg(long, requires = "from")]
    seconds: bool,
    /// The crontab's name: an import updates the tasks that were imported under the same name [default: the file's name]
    #[arg(long, value_name = "NAME", requires = "from")]
    source: Option<String>,
    /// The crontab was edited: a line replaces the command of a task with the same script and schedule, whatever its arguments
    #[arg(long, requires = "from")]
    edited: bool,
    /// For a crontab's new tasks: what to do when a run is due while the previous one is in progress: `queue_one` [default], `skip`, or `allow` as in cron
    #[arg(long, value_name = "POLICY", value_parser = read_overlap, requires = "from")]
    overlap: Option<Overlap>,
    /// For a crontab's new tasks: which runs to make up after downtime: `latest` [default], `all`, or `skip` (none) as in cron
    #[arg(long, value_name = "POLICY", value_parser = read_misfire, requires = "from")]
    misfire: Option<MisfirePolicy>,
    /// For a crontab's new tasks: report a run that is unfinished this long after its due time [default: 1h, or 15m if due several times an hour]
    #[arg(long, value_name = "DURATION", value_parser = read_overdue_after, requires = "from")]
    overdue_after: Option<Duration>,
    /// With --worker: these lines, such as 3,7, fail if any of their commands fails [default: new lines, unless the import asks]
    #[arg(long, value_name = "LINES", value_delimiter = ',', requires = "worker")]
    strict: Vec<usize>,
    /// With --worker: only the last exit code of these lines counts
    #[arg(long, value_name = "LINES", value_delimiter = ',', requires = "worker")]
    no_strict: Vec<usize>,
    /// With --from: create the new tasks paused, so that you can stop the other scheduler first
    #[arg(long, requires = "from")]
    paused: bool,
    /// Create the tasks without confirmation
    #[arg(long, requires = "from")]
    yes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Scheduler {
    Crontab,
    Dkron,
}

impl Foreign {
    pub(super) fn scheduler(&self) -> Option<Scheduler> {
        self.from
    }

    /// Runs the command for the text of `file`, or of standard input.
    pub(super) async fn run(
        &self,
        api: &Api,
        scheduler: Scheduler,
        file: Option<&Path>,
        clock: &dyn Clock,
        is_dry_run: bool,
        format: Format,
    ) -> anyhow::Result<ExitCode> {
        self.check_flags(api, scheduler, is_dry_run)?;
        let to = self.callback_url(api)?;
        let timezone = match &self.timezone {
            Some(named) => named.clone(),
            None => zone::of_machine(clock.wall_ms())?,
        };
        let setting = Setting {
            now_ms: clock.wall_ms(),
            timezone: &timezone,
            to: to.as_deref(),
        };

        let mut found = self.read(scheduler, file, &setting)?;
        found.spell_out_meanings();
        found.note_if_empty();
        let updates = match scheduler {
            Scheduler::Crontab => self.plan_crontab(api, &mut found, file, setting).await?,
            Scheduler::Dkron => Updates::new(),
        };
        if self.timezone.is_none() && found.jobs.len() > updates.len() {
            found.note(
                "new tasks",
                format!("the default zone is {timezone}, as for 'date' here (--timezone)"),
            );
        }
        let mut paused = self.pause_new_jobs(&mut found.jobs, &updates);

        if api.prints_curl_commands() {
            // Standard output has nothing but the commands.
            report_remarks(&found);
            let exit = create(api, &found, &updates, false, format).await?;
            return Ok(fail_if_jobs_are_left(&found, exit));
        }

        let previews = preview(api, &mut found).await?;
        let worker_file = match self.worker.as_ref().zip(to.as_ref()) {
            Some((path, to)) if !found.jobs.is_empty() => {
                Some(WorkerFile::prepare(path, to, self.to.is_none(), &found, api).await?)
            }
            _ => None,
        };
        format.text(&plan::text(&found, &previews, &updates))?;
        if found.jobs.is_empty() || !(is_dry_run || self.yes || agrees(file.is_some(), found.jobs.len())?) {
            if !found.jobs.is_empty() && !std::io::IsTerminal::is_terminal(&std::io::stdin()) {
                complain("to import without a question, pass --yes");
            }
            complain("nothing was created");
            return Ok(Exit::Failed.into());
        }
        if is_dry_run {
            let exit = create(api, &found, &updates, true, format).await?;
            return Ok(fail_if_jobs_are_left(&found, exit));
        }

        if let Some(worker_file) = &worker_file {
            worker_file.write()?;
        }
        let exit = create(api, &found, &updates, false, format).await?;
        if exit != ExitCode::SUCCESS {
            complain("some tasks were not created: keep the old jobs, fix the cause, and repeat this command");
            return Ok(exit);
        }

        if let Some(worker_file) = &worker_file {
            format.text(&worker_file.next_steps())?;
        }
        paused.retain(|id| found.jobs.iter().any(|job| job.id == *id));
        if !paused.is_empty() {
            let ids = paused.join(" ");
            format.text(&format!(
                "once the old jobs are off, start the new tasks: xcron task resume {ids}\n"
            ))?;
        }
        Ok(fail_if_jobs_are_left(&found, exit))
    }

    fn check_flags(&self, api: &Api, scheduler: Scheduler, is_dry_run: bool) -> anyhow::Result<()> {
        if is_dry_run && api.prints_curl_commands() {
            return Err(usage(
                "--dry-run cannot be used with --curl, which changes nothing either",
            ));
        }

        let crontab_flags = [
            ("--worker", self.worker.is_some()),
            ("--edited", self.edited),
            ("--overlap", self.overlap.is_some()),
            ("--misfire", self.misfire.is_some()),
            ("--overdue-after", self.overdue_after.is_some()),
        ];
        for (flag, is_given) in crontab_flags {
            if is_given && scheduler != Scheduler::Crontab {
                return Err(usage(format!("{flag} can be used only with --from crontab")));
            }
        }
        Ok(())
    }

    fn read(&self, scheduler: Scheduler, file: Option<&Path>, setting: &Setting<'_>) -> anyhow::Result<ParsedJobs> {
        let text = match file {
            Some(path) => {
                text_file::read(path, Comments::Lines).with_context(|| format!("cannot read {}", path.display()))?
            }
            None => text_file::decode(&text_file::bytes_of(io::stdin())?, Comments::Lines)
                .context("cannot read standard input")?,
        };

        let has_users = (self.users || file.is_some_and(is_system)).then_some(true);
        let columns = Columns {
            has_users: if self.no_users { Some(false) } else { has_users },
            has_seconds: self.seconds,
            is_account,
            is_program,
        };
        match scheduler {
            Scheduler::Crontab if self.worker.is_some() => Ok(crontab::read_for_worker(&text, columns, setting)),
            Scheduler::Crontab => Ok(crontab::read(&text, columns, setting)),
            Scheduler::Dkron => dkron::read(&text, setting).context("the input is not JSON from dkron's /v1/jobs"),
        }
    }

    /// Matches the lines with the tasks of earlier imports, and gives the other lines their policies.
    async fn plan_crontab(
        &self,
        api: &Api,
        found: &mut ParsedJobs,
        file: Option<&Path>,
        setting: Setting<'_>,
    ) -> anyhow::Result<Updates> {
        let Some(to) = setting.to else {
            return Ok(Updates::new());
        };
        let worker_jobs = self.worker.as_deref().map_or_default(worker::stored_jobs);
        let existing = match imported_tasks(api, to, &worker_jobs).await {
            Ok(existing) => existing,
            // `--curl` also works without access to the cluster.
            Err(error) if api.prints_curl_commands() => {
                complain(&format!("warning: {error}, so these commands may duplicate them"));
                Vec::new()
            }
            Err(error) => return Err(error),
        };

        let import = Reimport {
            source: &self.source(file),
            setting,
            is_zone_given: self.timezone.is_some(),
            is_edited: self.edited,
        };
        let mut updates = reconcile(found, existing, &import, to)?;
        compare_variables(api, &mut updates).await?;
        let answers = Answers {
            strict: &self.strict,
            no_strict: &self.no_strict,
        };
        answers.apply(found, &worker_jobs)?;
        if let Some(place) = &found.mail_position
            && found.jobs.len() > updates.len()
            && !api.prints_curl_commands()
        {
            require_alerts(api, place).await?;
        }

        let policies = Policies {
            overlap: self.overlap,
            misfire: self.misfire,
            overdue_after: self.overdue_after,
        };
        policies.apply(found, &updates, setting.now_ms);
        Ok(updates)
    }

    /// Applies `--paused`, and returns the ids to resume later. A job that was disabled in dkron is not among them.
    fn pause_new_jobs(&self, jobs: &mut [Job], updates: &Updates) -> Vec<String> {
        let mut ids = Vec::new();
        for job in jobs {
            if self.paused && !updates.contains_key(&job.id) && !job.task.contains_key("paused") {
                job.task
                    .insert("paused".to_owned(), json!({ "note": "imported with --paused" }));
                ids.push(job.id.clone());
            }
        }
        ids
    }

    /// The crontab's name, as far as a label can hold it.
    fn source(&self, file: Option<&Path>) -> String {
        let of_file = file
            .and_then(Path::file_name)
            .map(|name| name.to_string_lossy().into_owned());
        let name = self.source.clone().or(of_file).unwrap_or("stdin".to_owned());
        name.chars()
            .filter(|c| !c.is_control() && *c != '=')
            .take(LABEL_CHARS_MAX)
            .collect()
    }

    fn callback_url(&self, api: &Api) -> anyhow::Result<Option<String>> {
        if self.worker.is_none() {
            return Ok(self.to.clone());
        }
        api.refuse_curl()?;
        worker::url(self.to.as_deref(), api).map(Some)
    }
}

/// The tasks that imports of crontabs have made for this URL.
async fn imported_tasks(
    api: &Api,
    to: &str,
    worker_jobs: &BTreeMap<String, StoredJob>,
) -> anyhow::Result<Vec<ImportedTask>> {
    let origin = url::Url::parse(to).ok().map(|url| url.origin().ascii_serialization());
    let filter = Filter {
        kind: Some(KindFilter::Periodic),
        target: origin.filter(|origin| origin.starts_with("http") && !origin.contains("{id}")),
        ..Filter::default()
    };
    let tasks = api.auxiliary_client().tasks().list().query(&filter).items();
    let tasks = tasks.try_filter_map(|task| {
        std::future::ready(Ok(ImportedTask::recognise(task.id, task.definition, to, worker_jobs)))
    });
    tasks
        .try_collect()
        .await
        .context("cannot list the tasks of a previous import")
}

/// Fails if no alert rule would take the place of the `MAILTO` at `place`.
async fn require_alerts(api: &Api, place: &str) -> anyhow::Result<()> {
    let request = api.auxiliary_client().list_alerts();
    let rules = request.await.with_context(|| {
        format!("{place}: cannot tell whether an alert rule replaces MAILTO; if one does, remove that line")
    })?;

    let reports_all_failures = |rule: &AlertDefinition| {
        rule.matches == AlertMatch::default() && rule.when.as_ref().is_none_or(|when| when.failed.is_some())
    };
    if rules.alerts.iter().any(|rule| reports_all_failures(&rule.definition)) {
        return Ok(());
    }

    let message = format!(
        "{place}: cron mails failures to MAILTO, but no alert rule of this namespace reports them all; nothing was changed"
    );
    let advice = "create a channel, such as 'xcron channel set mail --kind email' (see its --help), or a rule with \
                  'xcron alert set'; if someone hears of failures in another way, remove that line";
    Err(CliError::new(Exit::Usage, message).next(advice).into())
}

/// Asks the cluster which of the `updates` change a task's secret variables.
async fn compare_variables(api: &Api, updates: &mut Updates) -> anyhow::Result<()> {
    for (id, update) in updates.iter_mut().filter(|(_, update)| update.has_uncompared_variables) {
        let dry_run = api.auxiliary_client().tasks().update(id, &update.patch).dry_run();
        let explanation = dry_run
            .await
            .with_context(|| format!("cannot compare the variables of task {id}"))?;
        update.compare_variables(&explanation.diff.unwrap_or_default());
    }
    Ok(())
}

/// Prints the notes, and what was not imported, to standard error.
fn report_remarks(found: &ParsedJobs) {
    for (kind, entries) in [("note", &found.notes), ("not imported", &found.not_imported)] {
        for (place, text) in entries {
            complain(&format!("{kind}: {place}: {text}"));
        }
    }
}

/// Returns `exit`, unless that would hide a job without a task.
fn fail_if_jobs_are_left(found: &ParsedJobs, exit: ExitCode) -> ExitCode {
    if found.jobs_left == 0 || exit != ExitCode::SUCCESS {
        return exit;
    }
    complain(&format!(
        "jobs not imported: {}; keep them in the old scheduler, or fix them and repeat this command",
        found.jobs_left
    ));
    Exit::Failed.into()
}

fn is_account(name: &str) -> bool {
    std::fs::read_to_string("/etc/passwd")
        .is_ok_and(|accounts| accounts.lines().any(|line| line.split(':').next() == Some(name)))
}

/// The shell also knows its builtins. It does not run the word.
fn is_program(name: &str) -> bool {
    let asked = std::process::Command::new("/bin/sh")
        .args(["-c", r#"command -v -- "$0""#, name])
        .output();
    asked.is_ok_and(|output| output.status.success())
}

/// Whether this crontab has a column with users.
fn is_system(path: &Path) -> bool {
    path == Path::new("/etc/crontab") || path.starts_with("/etc/cron.d")
}

/// Asks the cluster for the next due times of each job. A job that it refuses is left out.
async fn preview(api: &Api, found: &mut ParsedJobs) -> anyhow::Result<Vec<Preview>> {
    let mut previews = Vec::new();
    for job in std::mem::take(&mut found.jobs) {
        // The node judges the schedule, as it will when the task is created.
        let body = json!({ "schedule": job.task["schedule"], "count": SHOWN_DUES, "id": job.id });
        let request = api
            .auxiliary_client()
            .tasks()
            .preview_schedule(&PreviewRequest::default())
            .json(body.to_string());
        match request.await.map_err(anyhow::Error::new) {
            Ok(preview) => {
                previews.push(preview);
                found.jobs.push(job);
            }
            Err(error) if Exit::of_error(&error) == Exit::Usage => {
                found.leave_job(&job.file_position, format!("{error:#}"));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(previews)
}

/// Asks the user. If the jobs came from standard input, nobody can answer there.
fn agrees(is_answerable: bool, count: usize) -> anyhow::Result<bool> {
    if !is_answerable {
        complain("pass --yes to create them");
        return Ok(false);
    }
    let mut stderr = crate::terminal::errors();
    write!(stderr, "import these {count} tasks? [y/N] ")?;
    stderr.flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

/// Creates and updates the tasks. In a dry run, the node only checks each request.
async fn create(
    api: &Api,
    found: &ParsedJobs,
    updates: &Updates,
    is_dry_run: bool,
    format: Format,
) -> anyhow::Result<ExitCode> {
    let (mut created, mut exit) = (0, ExitCode::SUCCESS);
    for job in &found.jobs {
        let mut task = job.task.clone();
        task.insert("id".to_owned(), json!(job.id));
        let request = match updates.get(&job.id) {
            None => api
                .sdk()
                .tasks()
                .create(&TaskSpec::default())
                .json(Value::from(task).to_string()),
            Some(update) if update.is_needed() => api.sdk().tasks().update(&job.id, &update.patch),
            Some(_unchanged) => {
                created += 1;
                continue;
            }
        };
        let result = if is_dry_run {
            request.dry_run().await.map(drop)
        } else {
            request.await.map(drop)
        };
        match result.map_err(anyhow::Error::new) {
            Ok(()) => created += 1,
            Err(error) if is_only_printed(&error) => {}
            Err(error) => {
                let (text, code) = explain(&error.context(job.file_position.clone()));
                complain(&text);
                exit = code;
            }
        }
    }

    if api.prints_curl_commands() {
        return Ok(exit);
    }
    if is_dry_run {
        format.text("dry run: nothing was changed\n")?;
    } else if created > 0 {
        format.text(&format!(
            "tasks imported: {created}; 'xcron task list --due' shows their next runs\n"
        ))?;
    }
    format.if_json(&plan::json(found, updates, created, is_dry_run))?;
    Ok(exit)
}
