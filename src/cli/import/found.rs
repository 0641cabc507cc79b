//! What the readers of foreign schedules find: jobs that can be tasks, and what cannot be taken over. No I/O.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Serialize;
use serde_json::{Map, Value};

use xcron_core::template::has_placeholder;
use xcron_schedule::{Cron, without_mistakes};

/// Due times that are shown of each job.
pub(super) const SHOWN_DUES: usize = 2;

/// A command as the worker's file has it.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Command {
    pub(super) shell: String,
    /// Set only after the task's id has been derived from the other fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) strict: Option<bool>,
    pub(super) stdin: String,
    pub(super) directory: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) log_file: Option<PathBuf>,
    pub(super) environment: BTreeMap<String, String>,
}

/// A job that can be a task.
#[derive(Debug)]
pub(super) struct Job {
    /// Where it stands, for people: `line 7`.
    pub(super) file_position: String,
    pub(super) id: String,
    /// What it does, for people: its command, or its request.
    pub(super) command: String,
    pub(super) user: Option<String>,
    /// The task as `POST /v1/tasks` takes it, without the id.
    pub(super) task: Map<String, Value>,
    /// Its next due times by the rules of where it comes from, in milliseconds. `None` if they depend on when that was started.
    pub(super) dues_ms: Option<Vec<u64>>,
    /// `None` if the job is no line of a crontab.
    pub(super) identity: Option<LineIdentity>,
}

impl Job {
    /// The job's cron expression. Empty for other kinds of schedule.
    pub(super) fn cron(&self) -> &str {
        self.task["schedule"]["cron"].as_str().unwrap_or_default()
    }

    /// The JSON body of the task's callback.
    pub(super) fn callback_body(&self) -> &Value {
        &self.task["callback"]["body"]
    }

    /// The value of one of the callback's headers.
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.task["callback"]["headers"][name].as_str()
    }

    pub(super) fn zone(&self) -> &str {
        self.task["schedule"]["timezone"].as_str().unwrap_or("UTC")
    }
}

/// The text whose digest ends the id of a crontab line's task. It must be the same in all releases. The zone is left
/// open, so that a task is recognised even if it was imported in another zone.
#[derive(Debug)]
pub(super) struct LineIdentity {
    pub(super) before_zone: String,
    pub(super) after_zone: String,
    /// Whether `CRON_TZ` sets the line's zone.
    pub(super) has_cron_tz: bool,
}

impl LineIdentity {
    pub(super) fn digest(&self, zone: &str) -> String {
        let text = format!("{}{zone}{}", self.before_zone, self.after_zone);
        format!("{:08x}", crc32fast::hash(text.as_bytes()))
    }
}

/// What was read from a crontab, or from an export of dkron.
#[derive(Debug, Default)]
pub(super) struct ParsedJobs {
    pub(super) jobs: Vec<Job>,
    /// Place and reason of what is not taken over.
    pub(super) not_imported: Vec<(String, String)>,
    /// How many of `not_imported` are whole jobs.
    pub(super) jobs_left: usize,
    /// Place and text of what the user should know of jobs that are taken over.
    pub(super) notes: Vec<(String, String)>,
    /// Where a crontab's `MAILTO` names someone who expects to hear of failures.
    pub(super) mail_position: Option<String>,
    /// For a worker: the command of each job by its id, and the user that runs them, if the crontab names one.
    pub(super) commands: BTreeMap<String, Command>,
    pub(super) user: Option<String>,
}

impl ParsedJobs {
    /// States the meaning that each job has in its scheduler, where a node would take the job's text for a mistake.
    pub(super) fn spell_out_meanings(&mut self) {
        for job in &mut self.jobs {
            let cron = without_mistakes(job.cron());
            if cron != job.cron() {
                let note = format!("its schedule is stored as {cron}, which has the same times");
                self.notes.push((job.file_position.clone(), note));
                job.task["schedule"]["cron"] = cron.into();
            }

            // The braces are meant for the command, as in `docker ps --format '{{.Names}}'`.
            let callback = job.task["callback"].to_string();
            if callback.contains("{{") && !has_placeholder(&callback) {
                job.task["callback"]["template"] = false.into();
            }
        }
    }

    pub(super) fn note_if_empty(&mut self) {
        if self.jobs.is_empty() && self.jobs_left == 0 {
            self.note("the file", "it has no jobs");
        }
    }

    pub(super) fn leave(&mut self, place: &str, why: impl Into<String>) {
        self.not_imported.push((place.to_owned(), why.into()));
    }

    /// Like [`Self::leave`], for a job that gets no task. The import then fails.
    pub(super) fn leave_job(&mut self, place: &str, why: impl Into<String>) {
        self.jobs_left += 1;
        self.leave(place, why);
    }

    pub(super) fn note(&mut self, place: &str, text: impl Into<String>) {
        self.notes.push((place.to_owned(), text.into()));
    }
}

/// What the readers need to know besides the text.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setting<'a> {
    pub(super) now_ms: u64,
    /// Zone of lines that name none.
    pub(super) timezone: &'a str,
    /// URL of the callbacks, with `{id}` in the place of the task's id.
    pub(super) to: Option<&'a str>,
}

impl Setting<'_> {
    /// The next due times of a crontab line, or why there are none.
    pub(super) fn dues_ms(&self, line: &str, timezone: &str) -> Result<Vec<u64>, String> {
        let cron = Cron::parse(line, timezone).map_err(|error| error.to_string())?;
        let dues = std::iter::successors(cron.next_after(self.now_ms), |due_ms| cron.next_after(*due_ms));
        let dues: Vec<u64> = dues.take(SHOWN_DUES).collect();
        if dues.is_empty() {
            return Err(format!("{line:?} never runs"));
        }
        Ok(dues)
    }

    /// The callback of a job that is a command: the command goes into the body.
    pub(super) fn callback(&self, id: &str, body: &Value) -> Result<Value, String> {
        let to = self.to.ok_or(
            "it runs a command, but xcron calls URLs: pass --to with a URL that runs it, or --worker for a crontab",
        )?;
        Ok(serde_json::json!({ "url": to.replace("{id}", id), "body": body }))
    }
}
