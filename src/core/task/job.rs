//! The long jobs of a task: those that are running, and how the latest ones ended.
//!
//! A running job is an unfinished run (`LiveFire`) in [`Phase::Running`] together with a [`LongJob`]. These types are
//! stored, so their encoding is frozen.

use serde::{Deserialize, Serialize};

use crate::reason::Reason;
use crate::task::fire::{FireKey, LiveFire, Phase};
use crate::task::handling::Completion;
use xcron_types::limits::{HEARTBEAT_STORED_EVERY_MS, JOBS_ENDED_KEPT};

/// A task's running and recently ended long jobs. Holds `None` if the task has never had a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskJobs(Option<Box<Jobs>>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Jobs {
    running: Vec<LongJob>,
    /// Recently ended jobs, oldest first. Outcomes cannot serve instead: they soon move to the history, and a job that
    /// is rerun has none.
    ended: Vec<EndedJob>,
}

/// The time limits that were sent to the receiver with a job. Editing the task does not change them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTerms {
    pub timeout_ms: u64,
    pub heartbeat_ms: Option<u64>,
}

/// A job that a receiver has accepted. Instants are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LongJob {
    pub fire: FireKey,
    /// The task revision under which the job's run was sent. The run's `webhook-id` is derived from it.
    pub revision: u32,
    pub terms: JobTerms,
    pub accepted_ms: u64,
    /// When the last stored heartbeat arrived.
    pub heard_ms: Option<u64>,
    /// The job's progress in millionths: 1,000,000 means complete.
    pub progress: Option<u32>,
    /// The job's latest status message, truncated.
    pub message: String,
}

/// A job that is not running any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedJob {
    pub fire: FireKey,
    /// The revision of the task when the job ended.
    pub revision: u32,
    /// The last attempt that belongs to the job. Later ones start another job.
    pub attempt: u16,
    pub reason: Reason,
}

impl From<Completion> for JobTerms {
    fn from(completion: Completion) -> Self {
        Self {
            timeout_ms: completion.timeout_ms,
            heartbeat_ms: completion.heartbeat_ms,
        }
    }
}

impl LongJob {
    pub fn deadline_ms(&self) -> u64 {
        self.accepted_ms.saturating_add(self.terms.timeout_ms)
    }

    /// The time at which the job counts as lost unless another heartbeat arrives. `None` if the job needs no
    /// heartbeats.
    pub fn silent_ms(&self) -> Option<u64> {
        // Heartbeats that closely followed the stored one were not stored, so assume the latest time at which one could
        // have come.
        let heard_ms = self
            .heard_ms
            .map(|at_ms| at_ms.saturating_add(HEARTBEAT_STORED_EVERY_MS));
        let since_ms = heard_ms.unwrap_or(self.accepted_ms);
        Some(since_ms.saturating_add(self.terms.heartbeat_ms?))
    }

    /// The phase for the job's fire, with the earlier of the timeout and the heartbeat deadline. The leader checks the
    /// job at that time.
    pub fn phase(&self) -> Phase {
        let at_ms = self.deadline_ms().min(self.silent_ms().unwrap_or(u64::MAX));
        Phase::Running { at_ms }
    }
}

impl Jobs {
    /// The index of the oldest ended job that can be forgotten, to make room for the job of `ending_run`.
    ///
    /// A run that is being tried again needs its latest ended job. Without it, a late report from that job would be
    /// mistaken for one from the run's new job, and would end it.
    fn oldest_evictable(&self, ending_run: FireKey, unfinished: &[LiveFire]) -> Option<usize> {
        (0..self.ended.len()).find(|&index| {
            let run = self.ended[index].fire;
            let has_later_job = self.ended[index + 1..].iter().any(|later| later.fire == run) || run == ending_run;
            has_later_job || !unfinished.iter().any(|live| live.fire == run)
        })
    }
}

impl TaskJobs {
    /// The running jobs, in the order in which they were accepted.
    pub fn running(&self) -> &[LongJob] {
        self.0.as_ref().map_or(&[], |jobs| &jobs.running)
    }

    /// The recently ended jobs, oldest first.
    pub fn ended(&self) -> &[EndedJob] {
        self.0.as_ref().map_or(&[], |jobs| &jobs.ended)
    }

    pub fn get(&self, fire: FireKey) -> Option<&LongJob> {
        self.running().iter().find(|job| job.fire == fire)
    }

    pub fn get_mut(&mut self, fire: FireKey) -> Option<&mut LongJob> {
        self.0.as_mut()?.running.iter_mut().find(|job| job.fire == fire)
    }

    /// Adds a running job. The caller must keep the job's run in `TaskState::live`, in the phase that
    /// [`LongJob::phase`] returns.
    pub fn begin(&mut self, job: LongJob) {
        self.0.get_or_insert_default().running.push(job);
    }

    /// Moves the job of the run `ended.fire` from the running jobs to the recently ended ones, and returns it. `None`
    /// if no such job is running.
    ///
    /// If the list of ended jobs is full, evicts the oldest that the task's other unfinished runs (`live`) do not need.
    pub fn end(&mut self, ended: EndedJob, live: &[LiveFire]) -> Option<LongJob> {
        let jobs = self.0.as_mut()?;
        let index = jobs.running.iter().position(|job| job.fire == ended.fire)?;

        if jobs.ended.len() >= JOBS_ENDED_KEPT
            && let Some(oldest) = jobs.oldest_evictable(ended.fire, live)
        {
            jobs.ended.remove(oldest);
        }

        jobs.ended.push(ended);
        Some(jobs.running.remove(index))
    }
}
