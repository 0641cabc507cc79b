//! `xcron import --from crontab|dkron`: makes tasks of the jobs of another scheduler.
//!
//! Shows each job's next due times, as the other scheduler has them and as the cluster would have them, and creates the tasks when
//! the user agrees. `crontab.rs` and `dkron.rs` read.

use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use futures_util::TryStreamExt;
use serde_json::{Value, json};

use crate::exit::{Exit, explain, usage};
use crate::import::crontab::Columns;
use crate::import::found::{Found, Job, SHOWN_DUES, Setting};
use crate::import::reimport::{Existing, Updates, reconcile};
use crate::import::worker::{self, WorkerFile};
use crate::import::{crontab, dkron, plan};
use crate::online::{Api, is_only_printed};
use crate::{complain, print};
use xcron_runtime::clock::Clock;
use xcron_types::limits::LABEL_CHARS_MAX;
use xcron_types::tasks::{Filter, KindFilter};
use xcron_types::text_file::{self, Comments};
use xcron_types::v1::{Preview, PreviewRequest, TaskSpec};

/// The flags for the jobs of another scheduler.
#[derive(Debug, clap::Args)]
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
    /// With --from: time zone of the machine that ran the jobs [default: this machine's]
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
    ) -> anyhow::Result<ExitCode> {
        let to = self.callback_url(api, scheduler)?;
        let text = match file {
            Some(path) => {
                text_file::read(path, Comments::Lines).with_context(|| format!("cannot read {}", path.display()))?
            }
            None => text_file::decode(&text_file::bytes_of(io::stdin())?, Comments::Lines)
                .context("cannot read standard input")?,
        };
        let timezone = match &self.timezone {
            Some(named) => named.clone(),
            None => machine_timezone()?,
        };
        let setting = Setting {
            now_ms: clock.wall_ms(),
            timezone: &timezone,
            to: to.as_deref(),
        };
        let has_users = (self.users || file.is_some_and(is_system)).then_some(true);
        let columns = Columns {
            has_users: self.no_users.then_some(false).or(has_users),
            has_seconds: self.seconds,
            is_account,
            is_program,
        };
        let mut found = match scheduler {
            Scheduler::Crontab if self.worker.is_some() => crontab::read_for_worker(&text, columns, &setting),
            Scheduler::Crontab => crontab::read(&text, columns, &setting),
            Scheduler::Dkron => dkron::read(&text, &setting).context("the input is not JSON from dkron's /v1/jobs")?,
        };
        if api.only_prints() {
            // Standard output has nothing but the commands.
            for (kind, entries) in [("note", &found.notes), ("not imported", &found.left)] {
                for (place, text) in entries {
                    complain(&format!("{kind}: {place}: {text}"));
                }
            }
            return create(api, &found.jobs, &Updates::new()).await;
        }
        let updates = match to.as_deref().filter(|_| scheduler == Scheduler::Crontab) {
            Some(to) => reconcile(&mut found, self.existing(api, to).await?, &self.source(file), to)?,
            None => Updates::new(),
        };
        let previews = preview(api, &mut found).await?;
        let worker_file = match self.worker.as_ref().zip(to.as_ref()) {
            Some((path, to)) if !found.jobs.is_empty() => Some(WorkerFile::prepare(path, to, &found, api).await?),
            _ => None,
        };
        print(&plan::text(&found, &previews, &updates))?;
        if found.jobs.is_empty() || !(self.yes || agrees(file.is_some(), found.jobs.len())?) {
            complain("nothing was created");
            return Ok(Exit::Failed.into());
        }
        let Some(worker_file) = worker_file else {
            return create(api, &found.jobs, &updates).await;
        };
        worker_file.write()?;
        let exit = create(api, &found.jobs, &updates).await?;
        if exit == ExitCode::SUCCESS {
            print(&worker_file.next_steps())?;
        } else {
            complain("some tasks were not created: keep the crontab, fix the cause, and repeat this command");
        }
        Ok(exit)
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

    /// The tasks that imports of crontabs have made for this URL.
    async fn existing(&self, api: &Api, to: &str) -> anyhow::Result<Vec<Existing>> {
        let shells = self.worker.as_deref().map(worker::shells).unwrap_or_default();
        let origin = url::Url::parse(to).ok().map(|url| url.origin().ascii_serialization());
        let filter = Filter {
            kind: Some(KindFilter::Periodic),
            target: origin.filter(|origin| origin.starts_with("http") && !origin.contains("{id}")),
            ..Filter::default()
        };
        let tasks = api.lookup().tasks().list().query(&filter).items();
        let tasks =
            tasks.try_filter_map(|task| std::future::ready(Ok(Existing::of(task.id, task.definition, to, &shells))));
        tasks
            .try_collect()
            .await
            .context("cannot list the tasks of a previous import")
    }

    fn callback_url(&self, api: &Api, scheduler: Scheduler) -> anyhow::Result<Option<String>> {
        if self.worker.is_none() {
            return Ok(self.to.clone());
        }
        if scheduler != Scheduler::Crontab {
            return Err(usage("--worker can be used only with --from crontab"));
        }
        api.refuse_curl()?;
        worker::url(self.to.as_deref(), api).map(Some)
    }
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

/// The zone in which cron on this machine reads its lines.
fn machine_timezone() -> anyhow::Result<String> {
    let file = Path::new("/etc/localtime");
    // Without the file, the C library uses UTC.
    if !file.exists() {
        return Ok("UTC".to_owned());
    }
    let target = std::fs::canonicalize(file).unwrap_or_default();
    let target = target.to_string_lossy();
    let name = target.split_once("/zoneinfo/").map(|(_, name)| name.to_owned());
    name.ok_or_else(|| usage("cannot determine this machine's time zone: pass --timezone, such as Europe/Berlin"))
}

/// Asks the cluster for the next due times of each job. A job that it refuses is left out.
async fn preview(api: &Api, found: &mut Found) -> anyhow::Result<Vec<Preview>> {
    let mut previews = Vec::new();
    for job in std::mem::take(&mut found.jobs) {
        // The node judges the schedule, as it will when the task is created.
        let body = json!({ "schedule": job.task["schedule"], "count": SHOWN_DUES, "id": job.id });
        let request = api
            .lookup()
            .tasks()
            .preview_schedule(&PreviewRequest::default())
            .json(body.to_string());
        match request.await.map_err(anyhow::Error::new) {
            Ok(preview) => {
                previews.push(preview);
                found.jobs.push(job);
            }
            Err(error) if Exit::of_error(&error) == Exit::Usage => found.leave(&job.place, format!("{error:#}")),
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

async fn create(api: &Api, jobs: &[Job], updates: &Updates) -> anyhow::Result<ExitCode> {
    let (mut created, mut exit) = (0, ExitCode::SUCCESS);
    for job in jobs {
        let mut task = job.task.clone();
        task.insert("id".to_owned(), json!(job.id));
        let request = match updates.get(&job.id) {
            None => api
                .sdk()
                .tasks()
                .create(&TaskSpec::default())
                .json(Value::from(task).to_string()),
            Some(Some(update)) => api.sdk().tasks().update(&job.id, &update.patch),
            Some(None) => {
                created += 1;
                continue;
            }
        };
        match request.await.map_err(anyhow::Error::new) {
            Ok(_) => created += 1,
            Err(error) if is_only_printed(&error) => {}
            Err(error) => {
                let (text, code) = explain(&error.context(job.place.clone()));
                complain(&text);
                exit = code;
            }
        }
    }
    if created > 0 {
        print(&format!(
            "tasks imported: {created}; 'xcron task list --due' shows their next runs\n"
        ))?;
    }
    Ok(exit)
}
