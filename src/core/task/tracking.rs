//! The state that ensures that each run is done once, or that someone is notified (doc/design/tasks.md#run-tracking).
//!
//! An [`Execution`] is one worker's work on a long job, which can continue after xcron has ended the job. Its main
//! transitions are:
//!
//! | From | Event | To |
//! |---|---|---|
//! | `Running`, `Resumed` | heartbeats stop | `Silent` |
//! | `Running`, `Resumed` | the job times out or is cancelled | `Stopping` |
//! | `Silent` | a heartbeat arrives, and the work is still wanted | `Resumed` |
//! | `Silent` | another execution starts in its place | `Superseded` |
//! | `Superseded` | a heartbeat arrives | `Stopping` |
//! | `Stopping` | heartbeats stop, or the time to stop runs out | `Ended` |
//! | any | a final report arrives | `Ended` |
//!
//! For example, a worker loses its network, so its run fails and the execution is `Silent`. The worker reconnects
//! (`Resumed`) and reports success (`Ended`), which resolves the failure.
//!
//! These types are stored, so their encoding is frozen. Times are in milliseconds since the Unix epoch.
//!
//! Tracking follows these rules:
//!
//! - **Run ids survive edits.** The first edit pins the revision from which they derive.
//! - **Only open failures can be retried.** A failure that is resolved, or covered by another run, leaves the list of
//!   failed runs, so no client, however old, can send it again. Likewise, of several failed `last_success` windows
//!   only the widest can be retried, even by id. Retrying them in order is not an option, because the order would not
//!   survive paging and retries.
//! - **A late success counts** if the run is waiting for its rerun, because the run has no final outcome yet.
//! - **Fencing numbers come from one counter per group.** A task's own counter would start again when its id is
//!   reused.
//!
//! **Compatibility.** Old logs must apply as they did, so a group begins tracking at a logged operation (`history.rs`).
//! From then on `apply/tracking.rs` compares the task before and after each operation, so no operation needs a second
//! version.
//!
//! Outcomes, report URLs, alert rules and events have frozen formats, so their newer fields use the upper bits of a
//! varint.

use std::borrow::Cow;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

use crate::task::fire::{FireKey, RunRef};
use crate::task::outcome::Outcome;
use crate::task::parked::ParkedRun;
use xcron_types::limits::{EXECUTIONS_KEPT, HOLDERS_MAX, STOPPING_MS_MAX};
use xcron_types::v1::ResolvedBy;

/// A task's run-tracking state. Takes no storage for a task that has had no edit, job or failure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tracking(Option<Box<Tracked>>);

/// The stored form of [`Tracking`], which ends with the task's failures that are being retried.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredTracking<'a>(Option<(Cow<'a, Tracked>, Cow<'a, [Outcome]>)>);

impl<'a> StoredTracking<'a> {
    pub(crate) fn of(tracking: &'a Tracking, retried: &'a [Outcome]) -> Self {
        if tracking.0.is_none() && retried.is_empty() {
            return Self(None);
        }
        Self(Some((Cow::Borrowed(&**tracking), Cow::Borrowed(retried))))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn into_owned(self) -> StoredTracking<'static> {
        let Some((tracked, retried)) = self.0 else {
            return StoredTracking(None);
        };
        StoredTracking(Some((
            Cow::Owned(tracked.into_owned()),
            Cow::Owned(retried.into_owned()),
        )))
    }

    /// The tracking state, and the failures that are being retried.
    pub(crate) fn into_parts(self) -> (Tracking, Vec<Outcome>) {
        let Some((tracked, retried)) = self.0 else {
            return Default::default();
        };

        let mut tracking = Tracking::default();
        tracking.edit(|empty| *empty = tracked.into_owned());
        (tracking, retried.into_owned())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Tracked {
    /// The revision from which this and all later revisions derive run ids, so that ids survive edits. `None` means
    /// that each revision uses its own number.
    pub(crate) id_revision: Option<u32>,
    pub(crate) due_time_kept_by_edit: Option<KeptDueTime>,
    /// Due times that were skipped or run ahead of time, and must not run again. Trimmed to `SPENT_DUES_MAX` whenever a
    /// due time passes.
    pub(crate) spent_due_times: Vec<u64>,
    /// Whether a pause or a job also blocks runs such as a scheduled one that was already queued when the pause began.
    /// This is a stored flag, because timer indexes from before run tracking still list those runs as due.
    pub(crate) blocks_queued_runs: bool,
    /// The keys of the latest requests for a manual run, each with the number of the run that it started, or the period
    /// index for a task with `period`; at most `IDEMPOTENCY_RECORDS_KEPT`.
    pub manual_runs: Vec<(u128, u32)>,
    /// The current and recent executions of the task's long jobs, oldest first.
    pub executions: Vec<Execution>,
    /// How recent failures were resolved, oldest first; at most `FAILED_KEPT`.
    pub resolutions: Vec<Resolution>,
    /// Notes for the client on how the edit that created the current revision affected the task's runs.
    pub notes: Vec<String>,
    /// The runs that the leader may wake before their backoff ends. Stored in a section of their own.
    #[serde(skip)]
    pub parked: Vec<ParkedRun>,
}

static EMPTY: Tracked = Tracked {
    id_revision: None,
    due_time_kept_by_edit: None,
    spent_due_times: Vec::new(),
    blocks_queued_runs: false,
    manual_runs: Vec::new(),
    executions: Vec::new(),
    resolutions: Vec::new(),
    notes: Vec::new(),
    parked: Vec::new(),
};

/// Records that the next due time survived a schedule change. Needed because an attempt already in flight would
/// otherwise set the following due time from the old schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeptDueTime {
    /// The first revision with the new schedule.
    pub(crate) revision: u32,
    /// The due time that follows in the new schedule.
    pub(crate) following_ms: Option<u64>,
}

/// One receiver's work on a long job. It can outlast the run's outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Execution {
    pub run: RunRef,
    pub fire: FireKey,
    /// The number of the job's last attempt once the job has ended, and 0 until then.
    pub(crate) attempt: u16,
    /// The hash of the worker's `claimant`, and the fencing token that it was given. `None` if the worker made no
    /// claim.
    pub(crate) claim: Option<(u128, u64)>,
    /// How long after each report the worker is assumed to be still working, and so blocks other runs.
    pub(crate) allowed_silence_ms: u64,
    pub(crate) deadline_ms: u64,
    /// Whether the execution lost its heartbeat and has sent no final report, so that its result is unknown.
    pub(crate) is_in_doubt: bool,
    pub status: ExecutionStatus,
}

/// The state of one worker's execution of a job. Stored, so add variants only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ExecutionStatus {
    /// The worker holds the claim on a running job.
    Running,
    /// The worker's heartbeats have stopped. It may continue if it reports again.
    Silent,
    /// The worker has reported again after being silent, and is assumed to be working until `until_ms`.
    Resumed {
        until_ms: u64,
    },
    /// The worker was silent when a conflicting run started, so it must stop if it reports again.
    Superseded,
    /// The worker must stop, but is assumed to be working until `until_ms`. Heartbeats extend that time up to
    /// `limit_ms`.
    Stopping {
        until_ms: u64,
        limit_ms: u64,
    },
    Ended,
}

/// Records why a failed run no longer needs attention: a user marked it as resolved, or its work was done after all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Resolution {
    pub run: RunRef,
    pub by: ResolvedBy,
    pub at_ms: u64,
    pub note: String,
}

impl Deref for Tracking {
    type Target = Tracked;

    fn deref(&self) -> &Tracked {
        self.0.as_deref().unwrap_or(&EMPTY)
    }
}

impl Tracking {
    pub(crate) fn take_parked(&mut self) -> Vec<ParkedRun> {
        let mut parked = Vec::new();
        if !self.parked.is_empty() {
            self.edit(|tracked| parked = std::mem::take(&mut tracked.parked));
        }
        parked
    }

    pub(crate) fn edit(&mut self, edit: impl FnOnce(&mut Tracked)) {
        let mut tracked = self.0.take().map_or_else(|| EMPTY.clone(), |tracked| *tracked);
        edit(&mut tracked);
        self.0 = (tracked != EMPTY).then(|| Box::new(tracked));
    }

    pub(crate) fn edit_executions(&mut self, edit: impl FnMut(&mut Execution)) {
        self.0
            .iter_mut()
            .flat_map(|tracked| &mut tracked.executions)
            .for_each(edit);
    }
}

impl Tracked {
    /// The revision from which to derive the ids of runs started under `revision`.
    pub fn id_revision(&self, revision: u32) -> u32 {
        self.id_revision.map_or(revision, |first| first.min(revision))
    }

    /// Makes later revisions derive the same run ids as `revision`, so that receivers still recognise a retry.
    pub(crate) fn keep_run_ids_of(&mut self, revision: u32) {
        self.id_revision = Some(self.id_revision(revision));
    }

    /// The executions whose workers may still be working although their job has ended. These count toward `overlap` and
    /// their flow's concurrency.
    pub fn holders(&self) -> impl Iterator<Item = &Execution> {
        self.executions
            .iter()
            .filter(|execution| execution.holds_until_ms().is_some())
    }

    /// The workers that send heartbeats again after their job was given up.
    pub(crate) fn resumed_workers(&self) -> impl Iterator<Item = &Execution> {
        self.executions.iter().filter(|execution| execution.is_resumed())
    }

    /// Whether a person has resolved the run's failure, or its work has been done after all.
    pub(crate) fn is_resolved(&self, run: RunRef) -> bool {
        self.resolution(run).is_some()
    }

    pub fn resolution(&self, run: RunRef) -> Option<&Resolution> {
        self.resolutions.iter().rfind(|resolution| resolution.run == run)
    }

    /// Adds an execution, and evicts the oldest inactive ones if there are too many. Executions in doubt are evicted
    /// last.
    pub(crate) fn add(&mut self, execution: Execution) {
        self.executions.push(execution);
        if self.holders().count() > HOLDERS_MAX
            && let Some(oldest) = self.executions.iter_mut().find(|old| old.holds_until_ms().is_some())
        {
            oldest.status = ExecutionStatus::Ended;
        }

        while let Some(index) = self.execution_to_evict() {
            self.executions.remove(index);
        }
    }

    /// The index of the inactive execution that matters least. `None` unless there are too many inactive ones.
    fn execution_to_evict(&self) -> Option<usize> {
        let executions = self.executions.iter().enumerate();
        let idle =
            executions.filter(|(_, old)| old.status != ExecutionStatus::Running && old.holds_until_ms().is_none());
        if idle.clone().count() <= EXECUTIONS_KEPT {
            return None;
        }

        let (index, _) = idle.min_by_key(|(_, old)| old.is_in_doubt)?;
        Some(index)
    }
}

impl Execution {
    /// The number of the job's last attempt once the job has ended, and 0 until then.
    pub fn last_attempt(&self) -> u16 {
        self.attempt
    }

    pub fn holds_until_ms(&self) -> Option<u64> {
        match self.status {
            ExecutionStatus::Resumed { until_ms } | ExecutionStatus::Stopping { until_ms, .. } => Some(until_ms),
            _ => None,
        }
    }

    pub fn is_stopping(&self) -> bool {
        matches!(self.status, ExecutionStatus::Stopping { .. })
    }

    pub(crate) fn is_resumed(&self) -> bool {
        matches!(self.status, ExecutionStatus::Resumed { .. })
    }

    pub(crate) fn claimant(&self) -> Option<u128> {
        self.claim.map(|(claimant, _)| claimant)
    }

    /// The `Stopping` status for this execution, given that its worker was still working at `at_ms`.
    pub(crate) fn stopping(&self, at_ms: u64) -> ExecutionStatus {
        let limit_ms = match self.status {
            ExecutionStatus::Stopping { limit_ms, .. } => limit_ms,
            _ => at_ms.saturating_add(STOPPING_MS_MAX),
        };
        let until_ms = at_ms.saturating_add(self.allowed_silence_ms).min(limit_ms);
        ExecutionStatus::Stopping { until_ms, limit_ms }
    }

    /// Updates this execution's status because another execution has started in its place.
    pub(crate) fn supersede(&mut self, at_ms: u64) {
        self.status = match self.status {
            ExecutionStatus::Silent => ExecutionStatus::Superseded,
            ExecutionStatus::Resumed { .. } => self.stopping(at_ms),
            other => other,
        };
    }
}
