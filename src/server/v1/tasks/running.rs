//! Converts the running jobs of a task into their part of a response.

use crate::auth::url_visibility::UrlVisibility;
use xcron_core::task::{LiveFire, LongJob, TaskState};
use xcron_types::id::TaskKey;
use xcron_types::jobs::RunningJob;
use xcron_types::json::Timestamp;

pub(crate) fn jobs(state: &TaskState, key: TaskKey, visibility: UrlVisibility) -> Vec<RunningJob> {
    let at = Timestamp::from_millis;
    let show = |(live, job): (&LiveFire, &LongJob)| RunningJob {
        fire_id: state.run(job.fire).id(key).to_string(),
        due_at: at(job.fire.due_ms),
        trigger: job.fire.trigger.into(),
        run: live.run,
        attempts: live.attempts,
        accepted_at: at(job.accepted_ms),
        heartbeat_at: job.heard_ms.map(at),
        deadline: at(job.deadline_ms()),
        progress: job.progress.map(|millionths| f64::from(millionths) / 1e6),
        message: (visibility == UrlVisibility::Whole && !job.message.is_empty()).then(|| job.message.clone()),
    };
    state.running_jobs().map(show).collect()
}
