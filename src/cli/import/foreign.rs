//! `xcron import --from crontab|dkron`: makes tasks of the jobs of another scheduler.
//!
//! Shows each job's next due times, as the other scheduler has them and as the cluster would have them, and creates the tasks when
//! the user agrees. `crontab.rs` and `dkron.rs` read. Called by `import.rs`.

use std::io::{self, BufRead, Write};
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::exit::{Exit, explain, usage};
use crate::cli::import::found::{Found, Job, SHOWN_DUES, Setting};
use crate::cli::import::{crontab, dkron};
use crate::cli::online::{Api, OnlyPrinted};
use crate::cli::{complain, print};
use xcron_runtime::clock::Clock;
use xcron_types::instant::rfc3339_ms;

/// The flags for the jobs of another scheduler.
#[derive(Debug, clap::Args)]
pub(super) struct Foreign {
    /// Take over the jobs of another scheduler: the lines of a crontab, or the JSON of dkron's /v1/jobs
    #[arg(long, value_enum, value_name = "SCHEDULER")]
    from: Option<Scheduler>,
    /// With --from: URL that gets the commands in the body of its callbacks; {id} stands for the id of the task
    #[arg(long, value_name = "URL", requires = "from")]
    to: Option<String>,
    /// With --from: zone of the machine that ran the jobs [default: that of this machine]
    #[arg(long, value_name = "ZONE", requires = "from")]
    timezone: Option<String>,
    /// The crontab has a column with users, as /etc/crontab and the files in /etc/cron.d have
    #[arg(long, requires = "from")]
    users: bool,
    /// Create the tasks without asking
    #[arg(long, requires = "from")]
    yes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Scheduler {
    Crontab,
    Dkron,
}

/// A due time in the answer of `/v1/schedules:preview`.
#[derive(Debug, Deserialize)]
struct Due {
    at: String,
    /// In the zone of a crontab line.
    local: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Preview {
    next: Vec<Due>,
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
            to: self.to.as_deref(),
        };
        let mut found = match scheduler {
            Scheduler::Crontab => crontab::read(&text, self.users || file.is_some_and(is_system), &setting),
            Scheduler::Dkron => dkron::read(&text, &setting).context("this is not the JSON of dkron's /v1/jobs")?,
        };
        if api.only_prints() {
            // Standard output has nothing but the commands.
            found
                .left
                .iter()
                .for_each(|(place, why)| complain(&format!("not taken over: {place}: {why}")));
            return create(api, &found.jobs).await;
        }
        let previews = preview(api, &mut found).await?;
        print(&plan(&found, &previews))?;
        if found.jobs.is_empty() || !(self.yes || agrees(file.is_some(), found.jobs.len())?) {
            complain("nothing is created");
            return Ok(Exit::Failed.into());
        }
        create(api, &found.jobs).await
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
    name.ok_or_else(|| {
        usage("the time zone of this machine has no name: give it with --timezone, such as Europe/Berlin")
    })
}

/// Asks the cluster for the next due times of each job. A job that it refuses is left out.
async fn preview(api: &Api, found: &mut Found) -> anyhow::Result<Vec<Preview>> {
    let (url, mut previews) = (api.url("/v1/schedules:preview"), Vec::new());
    for job in std::mem::take(&mut found.jobs) {
        let body = json!({ "schedule": job.task["schedule"], "count": SHOWN_DUES, "id": job.id }).to_string();
        match api.client().send(&url, Method::POST, body.into()).await {
            Ok(answer) => {
                let preview = serde_json::from_slice(&answer);
                previews
                    .push(preview.context("the answer is not that of a preview: is it a node of another release?")?);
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
    let mut told = String::new();
    let mut differing = 0;
    if !found.jobs.is_empty() {
        let mut table = Table::new();
        let header = ["from", "task", "schedule", "next until now", "next in xcron"];
        table.load_style(UTF8_FULL_CONDENSED).set_header(header);
        for (job, Preview { next }) in found.jobs.iter().zip(previews) {
            let new: Vec<&str> = next.iter().map(|due| due.at.as_str()).collect();
            let old: Option<Vec<String>> = job
                .dues_ms
                .as_ref()
                .map(|dues| dues.iter().map(|due| rfc3339_ms(*due)).collect());
            differing += usize::from(old.as_ref().is_some_and(|old| *old != new));
            let local: Vec<&str> = next
                .iter()
                .map(|due| due.local.as_ref().unwrap_or(&due.at).as_str())
                .collect();
            // The same instants are easier to read in their zone.
            let old = old.map_or("counted from its start".to_owned(), |old| {
                if old == new { local.join("\n") } else { old.join("\n") }
            });
            table.add_row([&job.place, &job.id, &schedule(job), &old, &local.join("\n")]);
        }
        told = format!("{table}\n");
    }
    if differing > 0 {
        told = format!("{told}! {differing} of them would be due at other times than until now\n");
    }
    if !found.left.is_empty() {
        told += "not taken over:\n";
    }
    let line = |told, (place, why): &(String, String)| format!("{told}  {place}: {why}\n");
    found.left.iter().fold(told, line)
}

fn schedule(job: &Job) -> String {
    let schedule = &job.task["schedule"];
    let parts = ["cron", "at", "every"].map(|field| schedule[field].as_str());
    parts.into_iter().flatten().collect()
}

/// Asks the user. If the jobs came from standard input, nobody can answer there.
fn agrees(is_answerable: bool, count: usize) -> anyhow::Result<bool> {
    if !is_answerable {
        complain("--yes creates them");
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
        match api.send(Method::POST, "/v1/tasks", Value::from(task).to_string()).await {
            Ok(_) => created += 1,
            Err(error) if error.is::<OnlyPrinted>() => {}
            Err(error) => {
                let (text, code) = explain(&error.context(job.place.clone()));
                complain(&text);
                exit = code;
            }
        }
    }
    if created > 0 {
        print(&format!(
            "{created} tasks are there: 'xcron task list --due' shows when they are due\n"
        ))?;
    }
    Ok(exit)
}

#[cfg(test)]
mod tests {
    use serde_json::Map;

    use super::*;

    fn preview(at: &str) -> Preview {
        serde_json::from_value(json!({ "text": "", "next": [{ "at": at }] })).expect("the answer for an interval")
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
        let told = plan(&found, &[preview("2026-03-01T00:00:00.000Z")]);
        assert!(told.contains("@daily") && !told.contains('!'), "{told}");
        found.leave("line 8", "no reason");
        let told = plan(&found, &[preview("2026-03-01T01:00:00.000Z")]);
        assert!(told.contains("! 1 of them"), "{told}");
        assert!(told.ends_with("not taken over:\n  line 8: no reason\n"), "{told}");
    }
}
