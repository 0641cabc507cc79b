//! Converts the running jobs of a task into their part of a response.

use crate::auth::url_visibility::UrlVisibility;
use xcron_core::task::{LiveFire, LongJob, TaskState};
use xcron_types::id::TaskKey;
use xcron_types::json::Timestamp;
use xcron_types::v1::RunningJob;

pub(crate) fn jobs(state: &TaskState, key: TaskKey, visibility: UrlVisibility) -> Vec<RunningJob> {
    let at = Timestamp::from_millis;
    let show = |(live, job): (&LiveFire, &LongJob)| {
        let mut shown = RunningJob::default();
        shown.fire_id = state.run(job.fire).id(key).to_string();
        shown.due_at = at(job.fire.due_ms);
        shown.trigger = job.fire.trigger.into();
        shown.run = live.run;
        shown.attempts = live.attempts;
        shown.accepted_at = at(job.accepted_ms);
        shown.heartbeat_at = job.heard_ms.map(at);
        shown.deadline = at(job.deadline_ms());
        shown.progress = job.progress.map(|millionths| f64::from(millionths) / 1e6);
        shown.message = (visibility == UrlVisibility::Whole && !job.message.is_empty()).then(|| job.message.clone());
        shown
    };
    state.running_jobs().map(show).collect()
}
