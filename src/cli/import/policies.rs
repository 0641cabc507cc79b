//! The policies that an import gives to the new tasks of a crontab. Tasks of an earlier import keep their own. No I/O.

use serde_json::json;

use crate::import::found::{Job, ParsedJobs};
use crate::import::reimport::Updates;
use xcron_schedule::Cron;
use xcron_types::json::Duration;
use xcron_types::limits::RETENTION_MS_MAX;
use xcron_types::v1::{MisfirePolicy, Overlap};

const HOUR_MS: u64 = 3_600_000;
/// Without `overdue_after`, a nightly job that hangs would be reported only when the next night's run is due.
const OVERDUE_AFTER: Duration = Duration::from_millis(HOUR_MS);
/// Like [`OVERDUE_AFTER`], for a line that runs several times an hour.
const FREQUENT_OVERDUE_AFTER: Duration = Duration::from_secs(15 * 60);
/// Laravel's scheduler starts only the work of the current minute, so it relies on overlapping runs.
const LARAVEL_SCHEDULER: &str = "artisan schedule:run";

const RETRIES: &str =
    "unlike under cron, a run that finds its machine down is retried for about 10 minutes, and then fails";

/// The policies that the user has asked for. `None` selects the default.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policies {
    pub(super) overlap: Option<Overlap>,
    pub(super) misfire: Option<MisfirePolicy>,
    pub(super) overdue_after: Option<Duration>,
}

impl Policies {
    /// Sets `overlap`, `retry`, `misfire` and `overdue_after` for each crontab job that will become a new task, and adds notes
    /// about these settings to the import's preview.
    ///
    /// `overlap` decides what happens if a run is due before the previous one has ended. `overdue_after` is how long
    /// after its due time an unfinished run is reported.
    ///
    /// `updates` has an entry for each job that already has a task. Those jobs are left unchanged.
    pub(super) fn apply(self, crontab: &mut ParsedJobs, updates: &Updates, now_ms: u64) {
        let overlap = self.overlap.unwrap_or(Overlap::QueueOne);
        for job in crontab.jobs.iter_mut().filter(|job| !updates.contains_key(&job.id)) {
            let overdue_after = match self.overdue_after {
                Some(chosen) => chosen,
                None if is_frequent(job, now_ms) => FREQUENT_OVERDUE_AFTER,
                None => OVERDUE_AFTER,
            };
            job.task.insert("overlap".to_owned(), json!(overlap));
            job.task.insert("overdue_after".to_owned(), json!(overdue_after));
            // The fields that this omits give six attempts in about ten minutes.
            job.task.insert("retry".to_owned(), json!({ "max_attempts": 6 }));
            if let Some(policy) = self.misfire {
                job.task.insert("misfire".to_owned(), json!({ "policy": policy }));
            }

            // Laravel's scheduler starts only the work of the current minute, so a delayed or skipped run loses work.
            if job.task["name"] == LARAVEL_SCHEDULER && overlap != Overlap::Allow {
                let advice = format!(
                    "Laravel misses work while a run lasts over a minute; to prevent that: xcron task update {} --overlap allow",
                    job.id
                );
                crontab.notes.push((job.file_position.clone(), advice));
            }
        }

        let has_new_jobs = crontab.jobs.len() > updates.len();
        if has_new_jobs {
            crontab.note("new tasks", describe_overlap(overlap));
            crontab.note("new tasks", describe_misfire(self.misfire.unwrap_or_default()));
            crontab.note("new tasks", RETRIES);
            crontab.note("new tasks", self.describe_overdue_after());
        }
        if !updates.is_empty() {
            crontab.note(
                "existing tasks",
                "they keep their overlap, retry, misfire, overdue_after and pause; 'xcron task' changes those",
            );
        }
    }

    fn describe_overdue_after(self) -> String {
        let limit = match self.overdue_after {
            Some(chosen) => chosen.to_string(),
            None => format!("{OVERDUE_AFTER}, or {FREQUENT_OVERDUE_AFTER} if due several times an hour"),
        };
        format!("overdue_after is {limit}: a longer run is reported, not stopped (--overdue-after)")
    }
}

fn describe_overlap(overlap: Overlap) -> String {
    let effect = match overlap {
        Overlap::Allow => "as under cron, a run starts even if the previous one is unfinished",
        Overlap::Skip => "unlike under cron, a run is skipped if the previous one is unfinished",
        _ => "unlike under cron, a run waits for the previous one to end",
    };
    format!("overlap is {overlap}: {effect} (--overlap)")
}

fn describe_misfire(policy: MisfirePolicy) -> String {
    let effect = match policy {
        MisfirePolicy::Skip => "as under cron, runs that are missed while xcron is down are skipped",
        MisfirePolicy::All => "unlike under cron, all runs that are missed while xcron is down start when it is back",
        _ => "unlike under cron, the last run that is missed while xcron is down starts when it is back",
    };
    format!("misfire is {policy}: {effect} (--misfire)")
}

/// Whether the job is due several times within an hour.
fn is_frequent(job: &Job, now_ms: u64) -> bool {
    // In UTC, no change of the clocks shortens an interval.
    let Ok(cron) = Cron::parse(job.cron(), "UTC") else {
        return false;
    };

    // The first interval may span the night, as with `*/5 9-17 * * *`, but then the second does not.
    let dues = std::iter::successors(cron.next_after(now_ms), |due_ms| cron.next_after(*due_ms));
    let dues_ms: Vec<u64> = dues.take(3).collect();
    dues_ms.windows(2).any(|pair| pair[1] - pair[0] < HOUR_MS)
}

pub(super) fn read_overlap(text: &str) -> Result<Overlap, &'static str> {
    let name = text.replace('-', "_");
    name.parse().map_err(|_| "must be queue_one, skip or allow")
}

pub(super) fn read_misfire(text: &str) -> Result<MisfirePolicy, &'static str> {
    text.parse().map_err(|_| "must be latest, skip or all")
}

/// Checks the range here, because the worker's file is written before a node sees the value.
pub(super) fn read_overdue_after(text: &str) -> Result<Duration, &'static str> {
    let duration: Duration = text.parse()?;
    if !(1_000..=RETENTION_MS_MAX).contains(&duration.as_millis()) {
        return Err("must be from 1s to 365d");
    }
    Ok(duration)
}
