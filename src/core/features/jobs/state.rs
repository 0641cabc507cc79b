//! Methods of a task's state that query and end its long jobs.

use crate::reason::Reason;
use crate::task::{EndedJob, FireKey, LiveFire, LongJob, TaskState};

impl TaskState {
    /// Whether a long job of the task is running.
    pub fn is_running(&self) -> bool {
        !self.jobs.running().is_empty()
    }

    /// The running jobs, each with its run, in the order of their due times.
    pub fn running_jobs(&self) -> impl Iterator<Item = (&LiveFire, &LongJob)> {
        (self.live.iter()).filter_map(|live| Some((live, self.jobs.get(live.fire)?)))
    }

    /// Whether the run `fire` had a long job that ended recently enough for the task to remember it.
    pub(crate) fn was_job(&self, fire: FireKey) -> bool {
        self.jobs.ended().iter().any(|ended| ended.fire == fire)
    }

    /// Ends and returns the running job of `fire`, if there is one. `attempt` is the number of attempts made for that
    /// run.
    pub(crate) fn end_job(&mut self, fire: FireKey, attempt: u16, reason: Reason) -> Option<LongJob> {
        let revision = self.revision;
        self.jobs.end(
            EndedJob {
                fire,
                revision,
                attempt,
                reason,
            },
            &self.live,
        )
    }
}
