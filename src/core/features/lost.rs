//! Decides which undone runs stay open until a person retries or resolves them (doc/reference/runs.md#open-failures).
//!
//! Either every due time of a task counts, or only the newest. If only the newest does, a success makes up for the
//! earlier runs. Otherwise the task keeps every failure, as a timer does, and also its *lost* runs: due times that were
//! skipped although nobody asked for it.
//!
//! Replicas cannot evaluate a schedule. So before several due times are skipped at once, the leader lists them in a
//! [`LostRuns`].

use std::iter::successors;

use crate::due::DueAttempt;
use crate::intent::passed;
use crate::op::Op;
use crate::op::tracking::{LostRuns, TrackingOp};
use crate::reason::Reason;
use crate::spent::{is_spent, skip_spent_due_times};
use crate::task::{Definition, MisfirePolicy, Overlap, Task, TaskState, Trigger};
use crate::template::{uses_due, uses_last_success};

/// The most due times in one [`LostRuns`]. The leader proposes further operations for the rest.
const DUES_PER_OP_MAX: u64 = 2_048;

impl Definition {
    /// Whether each run has work of its own, which no later run does. With `last_success`, a later run covers it, and
    /// with `period`, the ledger keeps track of it.
    pub fn names_its_date(&self) -> bool {
        let callback = &self.callback;
        callback.is_template() && self.period.is_none() && uses_due(callback) && !uses_last_success(callback)
    }

    /// The `misfire.policy` of a task that states none.
    pub fn default_misfire_policy(&self) -> MisfirePolicy {
        // With a fixed delay, no due time can be missed.
        if self.schedule.is_periodic() && !self.schedule.is_fixed_delay() && self.names_its_date() {
            MisfirePolicy::All
        } else {
            MisfirePolicy::Latest
        }
    }

    /// Whether each due time is owed, so that its failure stays open however old it is. With `period`, the ledger keeps
    /// track of that instead.
    pub fn counts_every_run(&self) -> bool {
        let is_dated_delay = self.schedule.is_fixed_delay() && self.names_its_date();
        !self.schedule.is_periodic() || self.misfire.policy == MisfirePolicy::All || is_dated_delay
    }

    /// Whether a run with this `trigger` becomes an open failure if it is skipped for `reason`.
    pub fn keeps_skipped_run(&self, trigger: Trigger, reason: Reason) -> bool {
        let is_owed = self.counts_every_run() || trigger != Trigger::Schedule;
        is_owed && self.is_unwanted_skip(reason)
    }

    /// Whether none of the task's options asks for a skip for `reason`.
    pub(crate) fn is_unwanted_skip(&self, reason: Reason) -> bool {
        let prefers_never_to_late = self.misfire.policy == MisfirePolicy::Skip || self.misfire.grace_ms.is_some();
        match reason {
            Reason::Misfire => !prefers_never_to_late,
            Reason::Overlap => !prefers_never_to_late && self.overlap != Overlap::Skip,
            Reason::Unknown => true,
            _ => false,
        }
    }
}

/// The operation that must precede `attempt`, if the due times that it skips are lost runs.
pub fn before_attempt(task: &Task, state: &TaskState, attempt: DueAttempt, now_ms: u64) -> Option<Op<'static>> {
    let (reason, count) = match attempt.skipped.misfires {
        0 => (Reason::Overlap, attempt.skipped.overlaps),
        misfires => (Reason::Misfire, misfires),
    };
    if count == 0 {
        return None;
    }

    let queues_first = false;
    list_lost_runs(task, state, queues_first, count, reason, now_ms)
}

/// The operation that must precede the end of a pause, if several due times were waiting when the pause began. They
/// would otherwise count as skipped by the pause.
pub fn before_end_of_pause(task: &Task, state: &TaskState, now_ms: u64) -> Option<Op<'static>> {
    let paused_ms = state.pause.as_ref()?.at_ms;
    let timetable = task.timetable().ok()??;
    let first_skipped_ms = passed(&timetable, state, now_ms)?.from_ms;
    if first_skipped_ms > paused_ms {
        return None;
    }

    let waiting_after_first = timetable.missed(first_skipped_ms, paused_ms).skipped + 1;
    before_write(task, state, waiting_after_first, now_ms)
}

/// The operation that must precede a write which runs the next due time, and drops the `dropped` ones that have passed
/// since. Afterwards, the last of those is the next due time.
pub(crate) fn before_write(task: &Task, state: &TaskState, dropped: u64, now_ms: u64) -> Option<Op<'static>> {
    let queues_first = true;
    list_lost_runs(
        task,
        state,
        queues_first,
        dropped.checked_sub(1)?,
        Reason::Misfire,
        now_ms,
    )
}

fn list_lost_runs(
    task: &Task,
    state: &TaskState,
    queues_first: bool,
    count: u64,
    reason: Reason,
    at_ms: u64,
) -> Option<Op<'static>> {
    if !task.definition.keeps_skipped_run(Trigger::Schedule, reason) {
        return None;
    }
    let timetable = task.timetable().ok()??;
    let expected_ms = state.next_due_ms?;

    // A run that was brought forward stands for the due times up to the one that it replaces.
    let following = |due_ms: &u64| timetable.next_after(state.moved_from_ms.max(*due_ms));
    let mut dues = successors(Some(expected_ms), following).skip(queues_first.into());
    let count = usize::try_from(count.min(DUES_PER_OP_MAX)).ok()?;
    let mut dues_ms: Vec<u64> = dues.by_ref().take(count).collect();
    dues_ms.retain(|due_ms| *due_ms == expected_ms || !is_spent(&timetable, state, *due_ms));
    let following_ms = dues.next()?;

    Some(Op::Tracking(Box::new(TrackingOp::Lose(Box::new(LostRuns {
        key: task.id.key(),
        revision: state.revision,
        expected_ms,
        queues_first,
        dues_ms,
        reason,
        next_due_ms: skip_spent_due_times(&timetable, state, Some(following_ms)),
        at_ms,
    })))))
}
