//! Converts the running jobs of a task into their part of a response.

use crate::auth::url_visibility::UrlVisibility;
use xcron_core::task::{LiveFire, LongJob, TaskState};
use xcron_types::id::TaskKey;
use xcron_types::json::Timestamp;
use xcron_types::v1::RunningJob;

pub(crate) fn jobs(state: &TaskState, key: TaskKey, visibility: UrlVisibility) -> Vec<RunningJob> {
    state
        .running_jobs()
        .map(|(live, job)| show_job(state.run(job.fire).id(key).to_string(), live, job, visibility))
        .collect()
}

/// Converts a running long job for the response. `live` is the unfinished run that has started the job.
fn show_job(fire_id: String, live: &LiveFire, job: &LongJob, visibility: UrlVisibility) -> RunningJob {
    let mut shown = RunningJob::default();
    shown.fire_id = fire_id;
    shown.due_at = Timestamp::from_millis(job.fire.due_ms);
    shown.trigger = job.fire.trigger.into();
    // The run's sequence number in the schedule: 1 for the first due time, and 0 for a run outside the schedule.
    shown.run = live.run;
    shown.attempts = live.attempts;

    shown.accepted_at = Timestamp::from_millis(job.accepted_ms);
    shown.heartbeat_at = job.heard_ms.map(Timestamp::from_millis);
    shown.deadline = Timestamp::from_millis(job.deadline_ms());
    shown.progress = job.progress.map(|millionths| f64::from(millionths) / 1e6);

    if visibility.shows_text() && !job.message.is_empty() {
        shown.message = Some(job.message.clone());
    }
    shown
}
