//! `xcron import --from crontab|dkron`: makes tasks of the jobs of another scheduler.
//!
//! Shows each job's next due times, as the other scheduler has them and as the cluster would have them, and creates the tasks when
//! the user agrees. `crontab.rs` and `dkron.rs` read.

use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use serde_json::{Value, json};

use crate::cli::exit::{Exit, explain, usage};
use crate::cli::import::found::{Found, Job, SHOWN_DUES, Setting};
use crate::cli::import::worker::{self, WorkerFile};
use crate::cli::import::{crontab, dkron};
use crate::cli::online::{Api, is_only_printed};
use crate::cli::{complain, print};
use xcron_runtime::clock::Clock;
use xcron_types::explain::{Preview, PreviewRequest};
use xcron_types::instant::rfc3339_ms;
use xcron_types::task::NewTask;

/// The flags for the jobs of another scheduler.
#[derive(Debug, clap::Args)]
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
    /// The crontab has a user column, like /etc/crontab and the files in /etc/cron.d
    #[arg(long, requires = "from")]
    users: bool,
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
            Some(path) => std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?,
            None => io::read_to_string(io::stdin()).context("cannot read standard input")?,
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
        let has_users = self.users || file.is_some_and(is_system);
        let mut found = match scheduler {
            Scheduler::Crontab if self.worker.is_some() => crontab::read_for_worker(&text, has_users, &setting),
            Scheduler::Crontab => crontab::read(&text, has_users, &setting),
            Scheduler::Dkron => dkron::read(&text, &setting).context("the input is not JSON from dkron's /v1/jobs")?,
        };
        if api.only_prints() {
            // Standard output has nothing but the commands.
            found
                .left
                .iter()
                .for_each(|(place, why)| complain(&format!("not imported: {place}: {why}")));
            return create(api, &found.jobs).await;
        }
        let previews = preview(api, &mut found).await?;
        let worker_file = match self.worker.as_ref().zip(to.as_ref()) {
            Some((path, to)) if !found.jobs.is_empty() => Some(WorkerFile::prepare(path, to, &found, api).await?),
            _ => None,
        };
        print(&plan(&found, &previews))?;
        if found.jobs.is_empty() || !(self.yes || agrees(file.is_some(), found.jobs.len())?) {
            complain("nothing was created");
            return Ok(Exit::Failed.into());
        }
        let Some(worker_file) = worker_file else {
            return create(api, &found.jobs).await;
        };
        worker_file.write()?;
        let exit = create(api, &found.jobs).await?;
        if exit == ExitCode::SUCCESS {
            print(&worker_file.next_steps())?;
        } else {
            complain("some tasks were not created: keep the crontab, fix the cause, and repeat this command");
        }
        Ok(exit)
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

/// What would be created, and what not.
fn plan(found: &Found, previews: &[Preview]) -> String {
    let mut text = String::new();
    let mut differing = 0;
    if !found.jobs.is_empty() {
        let mut table = Table::new();
        let header = ["from", "task", "schedule", "next until now", "next in xcron"];
        table.load_style(UTF8_FULL_CONDENSED).set_header(header);
        for (job, Preview { next, .. }) in found.jobs.iter().zip(previews) {
            let new: Vec<String> = next.iter().map(|due| due.at.to_string()).collect();
            let old: Option<Vec<String>> = job
                .dues_ms
                .as_ref()
                .map(|dues| dues.iter().map(|due| rfc3339_ms(*due)).collect());
            differing += usize::from(old.as_ref().is_some_and(|old| *old != new));
            let local: Vec<String> = next
                .iter()
                .map(|due| due.local.clone().unwrap_or_else(|| due.at.to_string()))
                .collect();
            // The same instants are easier to read in their zone.
            let old = old.map_or("counted from its start".to_owned(), |old| {
                if old == new { local.join("\n") } else { old.join("\n") }
            });
            table.add_row([&job.place, &job.id, &schedule(job), &old, &local.join("\n")]);
        }
        text = format!("{table}\n");
    }
    if differing > 0 {
        text = format!("{text}! {differing} of them would run at different times than before\n");
    }
    if !found.left.is_empty() {
        text += "not imported:\n";
    }
    let line = |text, (place, why): &(String, String)| format!("{text}  {place}: {why}\n");
    found.left.iter().fold(text, line)
}

fn schedule(job: &Job) -> String {
    let schedule = &job.task["schedule"];
    let parts = ["cron", "at", "every"].map(|field| schedule[field].as_str());
    parts.into_iter().flatten().collect()
}

/// Asks the user. If the jobs came from standard input, nobody can answer there.
fn agrees(is_answerable: bool, count: usize) -> anyhow::Result<bool> {
    if !is_answerable {
        complain("pass --yes to create them");
        return Ok(false);
    }
    let mut stderr = crate::cli::terminal::errors();
    write!(stderr, "create these {count} tasks? [y/N] ")?;
    stderr.flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

async fn create(api: &Api, jobs: &[Job]) -> anyhow::Result<ExitCode> {
    let (mut created, mut exit) = (0, ExitCode::SUCCESS);
    for job in jobs {
        let mut task = job.task.clone();
        task.insert("id".to_owned(), json!(job.id));
        let request = api.sdk().create_task(&NewTask::default());
        match request
            .json(Value::from(task).to_string())
            .await
            .map_err(anyhow::Error::new)
        {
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

#[cfg(test)]
mod tests {
    use serde_json::Map;

    use super::*;

    fn preview(at: &str) -> Preview {
        serde_json::from_value(json!({ "text": "", "notes": [], "next": [{ "at": at }] }))
            .expect("the answer for an interval")
    }

    #[test]
    fn a_plan_says_where_due_times_differ_and_what_is_left() {
        let job = Job {
            place: "line 7".to_owned(),
            id: "backup-1".to_owned(),
            task: Map::from_iter([("schedule".to_owned(), json!({"cron": "@daily"}))]),
            dues_ms: Some(vec![1_772_323_200_000]),
        };
        let mut found = Found::default();
        found.jobs.push(job);
        let text = plan(&found, &[preview("2026-03-01T00:00:00.000Z")]);
        assert!(text.contains("@daily") && !text.contains('!'), "{text}");
        found.leave("line 8", "no reason");
        let text = plan(&found, &[preview("2026-03-01T01:00:00.000Z")]);
        assert!(text.contains("! 1 of them"), "{text}");
        assert!(text.ends_with("not imported:\n  line 8: no reason\n"), "{text}");
    }
}
