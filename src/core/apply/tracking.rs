//! Keeps [`crate::task::tracking`] (a task's record of resolved failures, workers on its jobs and used-up due times) up
//! to date, by comparing a task before and after each operation.
//!
//! Release 0.2.0 has no tracking, and all replicas must write the same bytes. A group therefore starts tracking at the
//! first operation that 0.2.0 cannot read, which is proposed only when no 0.2.0 node is left.

use crate::apply::write::{answered, is_done};
use crate::apply::{Batch, View};
use crate::auxiliary::Freeze;
use crate::auxiliary::{AuxKey, AuxRow, CausesKept, GroupTracking, LedgersKept};
use crate::op::job::JobOp;
use crate::op::tracking::TrackingOp;
use crate::op::{AttemptResult, LifecycleOp, Op, Reply, Stamp};
use crate::reason::Reason;
use crate::secondary_index;
use crate::task::lifecycle::{ClearedState, Restarts};
use crate::task::parked::ParkedRun;
use crate::task::tracking::{Execution, ExecutionStatus, Tracking};
use crate::task::{FireKey, Life, LongJob, Outcome, PauseState, RunRef, TaskState};
use xcron_types::failures::ResolvedBy;
use xcron_types::id::TaskKey;
use xcron_types::limits::{SPENT_DUES_MAX, STOPPING_SILENCE_MS};

/// How long a due time that was skipped or run early is remembered after it has passed. A calendar change can move a
/// run by this much, and must not make that run happen again.
const SPENT_MS: u64 = 62 * 24 * 60 * 60 * 1_000;

/// A snapshot of a task before an operation, for comparison afterwards. Taking one allocates nothing for an ordinary
/// task.
pub(crate) struct TaskSnapshot {
    pub(super) key: TaskKey,
    /// The parked runs, which are kept out of the state during the operation.
    pub(super) parked: Vec<ParkedRun>,
    revision: u32,
    next_due_ms: Option<u64>,
    moved_from_ms: u64,
    outcomes: usize,
    has_retired_ledger: bool,
    failed: Vec<Outcome>,
    jobs: Vec<Execution>,
    life: Life,
    pause: Option<PauseState>,
    series: Option<Restarts>,
}

impl<V: View> Batch<'_, V> {
    pub(crate) fn start_tracking(&mut self) -> Result<(), V::Error> {
        if !self.is_tracking()? {
            self.put_row(GroupTracking::key([], self.view.home()), &GroupTracking::default())?;
            self.is_tracking = Some(true);
        }
        Ok(())
    }

    pub(crate) fn is_tracking(&mut self) -> Result<bool, V::Error> {
        if self.is_tracking.is_none() {
            self.is_tracking = Some(self.view.is_tracking()?);
        }
        Ok(self.is_tracking == Some(true))
    }

    pub(crate) fn group_tracking(&mut self) -> Result<(AuxKey, GroupTracking), V::Error> {
        let key = GroupTracking::key([], self.view.home());
        let row = self.row(&key)?;
        Ok((key, row.unwrap_or_default()))
    }

    /// Applies `op`. Replies `Changed` if its task is no longer in the state for which the leader decided.
    pub(crate) fn tracking(&mut self, op: &TrackingOp) -> Result<Reply, V::Error> {
        match *op {
            // `keep_parked` parks the run.
            TrackingOp::Start | TrackingOp::Park(_) => {}
            TrackingOp::Wake { ref run, at_ms } => return self.wake(run, at_ms),
            TrackingOp::KeepCauses => {
                self.put_row(LedgersKept::key([], self.view.home()), &LedgersKept)?;
                self.put_row(CausesKept::row(self.view.home()), &CausesKept)?;
            }
            TrackingOp::SaveOutput {
                key,
                fire,
                at_ms,
                ref output,
            } => return self.save_output(key, fire, at_ms, output),
            TrackingOp::Freeze(wanted) => {
                // The stored stage only advances, so that a delayed request cannot undo a newer one.
                let row_key = Freeze::key([], self.view.home());
                let newest = self.row(&row_key)?.map_or(wanted, |known| wanted.max(known));
                self.put_row(row_key, &newest)?;
            }
            TrackingOp::RaiseGeneration(generation_min) => {
                let (row_key, old) = self.group_tracking()?;
                self.put_row(row_key, &GroupTracking { generation_min, ..old })?;
            }
            TrackingOp::Report(ref report) => return self.report(report),
            TrackingOp::Release {
                key,
                at_ms,
                not_before_ms,
            } => {
                let (touched, _) = self.touch(key)?;
                let Some(state) = &mut touched.after else {
                    return Ok(Reply::Changed);
                };
                state
                    .tracking
                    .edit_executions(|execution| release(execution, at_ms, not_before_ms));
            }
            TrackingOp::Resolve {
                key,
                run,
                ref note,
                stamp,
            } => return self.resolve_by_person(key, run, note, stamp),
            TrackingOp::Position {
                key,
                expected_ms,
                due_ms,
                restarts_since_ms,
            } => {
                let (touched, _) = self.touch(key)?;
                let is_unchanged =
                    |state: &&mut TaskState| state.life == Life::Pending && state.next_due_ms == expected_ms;
                let Some(state) = touched.after.as_mut().filter(is_unchanged) else {
                    return Ok(Reply::Changed);
                };
                set_position(state, due_ms, restarts_since_ms);
                touched.is_cancelled |= state.claimed().is_none();
            }
            TrackingOp::Postpone {
                ref touch,
                from_ms,
                count,
            } => return self.touch_beyond(touch, from_ms, count),
            TrackingOp::Reindex { key, revision } => return self.index_as_recurring(key, revision),
        }
        Ok(Reply::Done)
    }

    fn index_as_recurring(&mut self, key: TaskKey, revision: u32) -> Result<Reply, V::Error> {
        let (touched, _) = self.touch(key)?;
        let Some(state) = touched.live(revision).filter(|state| !state.is_recurring()) else {
            return Ok(Reply::Changed);
        };

        state.extract.labels.push(secondary_index::periodic());
        Ok(Reply::Done)
    }

    fn resolve_by_person(&mut self, key: TaskKey, run: RunRef, note: &str, stamp: Stamp) -> Result<Reply, V::Error> {
        let is_open =
            |state: &&mut TaskState| !is_done(state, stamp) && state.failed.iter().any(|failed| failed.run() == run);
        let Some(state) = self.touch(key)?.0.after.as_mut().filter(is_open) else {
            return Ok(Reply::Changed);
        };
        state.resolve(run, ResolvedBy::Person, stamp.at_ms, note);
        answered(state, stamp);
        Ok(Reply::Done)
    }

    /// Takes a snapshot of the task that `op` is about to change. `None` if `op` needs no tracking, or the group has
    /// not started tracking.
    pub(crate) fn before(&mut self, op: &Op<'_>) -> Result<Option<TaskSnapshot>, V::Error> {
        let key = match (op, op.bare()) {
            (Op::Pause(pause), _) => Some(pause.key),
            (_, Op::Touch(touch)) => Some(touch.key),
            // An undelete needs no snapshot, because it restores the task's run-tracking state from the tombstone.
            (_, Op::Lifecycle(LifecycleOp::Undelete(_))) => None,
            _ => op.ends_fires_of(),
        };
        let Some(key) = key else { return Ok(None) };
        if !self.is_tracking()? {
            return Ok(None);
        }

        self.upgrade_ledger(key)?;
        Ok(self.touch(key)?.0.after.as_mut().map(|state| TaskSnapshot {
            key,
            parked: state.tracking.take_parked(),
            revision: state.revision,
            next_due_ms: state.next_due_ms,
            moved_from_ms: state.moved_from_ms,
            outcomes: state.outcomes.len(),
            has_retired_ledger: state.retired_ledger.is_some(),
            failed: state.failed.clone(),
            life: state.life,
            pause: state.pause.clone(),
            series: state.lifecycle.series(),
            jobs: state
                .jobs
                .running()
                .iter()
                .map(|job| execution_of(state, job))
                .collect(),
        }))
    }

    /// Clears the tracking state of a deleted task. If `op` is the delete itself, first saves in the tombstone what an
    /// undelete needs.
    fn clear_tracking(&mut self, op: &Op<'_>, before: &TaskSnapshot) -> Result<(), V::Error> {
        let undelete_needs_state = before.life != Life::Deleted
            && self
                .state_mut(before.key)
                .is_some_and(|state| !was_plain_timer(state, before));

        // Save the state for an undelete only if every replica can read it. `keeps_ledgers` proves that, because the
        // saved state and the upgraded ledger format came with the same release.
        let saves_state = undelete_needs_state && self.keeps_ledgers()?;

        let Some(state) = self.state_mut(before.key) else {
            return Ok(());
        };
        if saves_state {
            track_jobs(state, op, before);

            // The failures of periods are left out, because the task's ledger keeps them.
            let failed = before
                .failed
                .iter()
                .filter(|failed| failed.fire.trigger.period().is_none());
            state.lifecycle.set_cleared(Some(Box::new(ClearedState {
                runs: state.outcomes[before.outcomes..].to_vec(),
                failed: failed.copied().collect(),
                pause: before.pause.clone(),
                tracking: state.tracking.clone(),
                series: before.series,
            })));
        }

        state.tracking = Tracking::default();
        Ok(())
    }

    /// Updates the task's tracking state and its ledger after `op`, by comparing the task with the snapshot `before`.
    ///
    /// The tracking state records resolved failures, the workers on the task's jobs, and used-up due times. The ledger
    /// records which periods (days, weeks or months) are done.
    pub(crate) fn track(&mut self, op: &Op<'_>, before: &TaskSnapshot) -> Result<(), V::Error> {
        // A task that was deleted or has lost its `period` keeps a retired ledger, which still records successes.
        if before.has_retired_ledger {
            self.follow_retired(before.key, op, before.outcomes)?;
        }
        let Some(state) = self.state_mut(before.key) else {
            return Ok(());
        };

        let has_ledger = state.ledger.is_some();
        if state.life == Life::Deleted {
            self.clear_tracking(op, before)?;
            if has_ledger {
                self.advance_ledger(before.key, op, before.outcomes)?;
            }
            return Ok(());
        }

        track_schedule(state, op.bare(), before);
        track_jobs(state, op, before);

        // A run that was cancelled while its request was in flight can still succeed, which resolves its failure.
        if let Op::Attempted(settle, _) = op
            && settle.result == AttemptResult::Delivered
        {
            let run = settle.of.fire.run(state.tracking.id_revision(settle.of.revision));
            if state.failed.iter().any(|failed| failed.run() == run) {
                self.late_success(before.key, run, (settle.at_ms, settle.reason), settle.expire_ms)?;
            }
        }

        // A ledger keeps the failures of its periods itself.
        if has_ledger {
            return self.advance_ledger(before.key, op.bare(), before.outcomes);
        }
        self.track_failures(before.key, &before.failed, before.outcomes)?;

        // Forget the redrives that have ended.
        if let Some(state) = self.state_mut(before.key)
            && !state.tracking.redriven.is_empty()
        {
            let live: Vec<_> = state.live.iter().map(|live| state.run(live.fire)).collect();
            state
                .tracking
                .edit(|tracked| tracked.redriven.retain(|failed| live.contains(&failed.run())));
        }
        Ok(())
    }
}

/// Whether an undelete could restore the task from just the last outcome in its tombstone (the deleted task's state).
/// True for nearly all deletes, which therefore store no extra state.
fn was_plain_timer(tombstone: &TaskState, before: &TaskSnapshot) -> bool {
    !tombstone.is_recurring()
        && tombstone.answered.len() <= 1
        && tombstone.outcomes.len() <= before.outcomes + 1
        && tombstone.tracking == Tracking::default()
        && before.failed.is_empty()
        && before.jobs.is_empty()
        && before.pause.is_none()
        && before.series.is_none()
}

/// Builds the `Execution` (the record of one worker's work) for a running job, as yet unclaimed by any worker.
pub(crate) fn execution_of(state: &TaskState, job: &LongJob) -> Execution {
    Execution {
        run: state.run(job.fire),
        fire: job.fire,
        attempt: 0,
        claim: None,
        silence_ms: job.terms.heartbeat_ms.unwrap_or(STOPPING_SILENCE_MS),
        deadline_ms: job.deadline_ms(),
        is_in_doubt: false,
        status: ExecutionStatus::Running,
    }
}

fn set_position(state: &mut TaskState, due_ms: u64, restarts_since_ms: Option<u64>) {
    let old_ms = state.next_due_ms.replace(due_ms);
    state
        .tracking
        .edit(|tracked| tracked.spent_ms.extend(old_ms.filter(|old_ms| *old_ms < due_ms)));
    state.is_touched |= old_ms != Some(due_ms);
    state
        .lifecycle
        .set_series(restarts_since_ms.map(|since_ms| Restarts { since_ms, due_ms }));
}

/// Stops counting a worker as active once its next report is overdue at `at_ms`.
fn release(execution: &mut Execution, at_ms: u64, not_before_ms: u64) {
    let (until_ms, next_status) = match &mut execution.status {
        ExecutionStatus::Resumed { until_ms } => (until_ms, ExecutionStatus::Silent),
        ExecutionStatus::Stopping { until_ms, .. } => (until_ms, ExecutionStatus::Ended),
        _ => return,
    };

    *until_ms = not_before_ms.max(*until_ms);
    if *until_ms <= at_ms {
        execution.status = next_status;
    }
}

fn track_schedule(state: &mut TaskState, op: &Op<'_>, before: &TaskSnapshot) {
    if state.revision != before.revision {
        track_edit(state, op, before);
    } else if state.next_due_ms != before.next_due_ms && state.is_recurring() {
        track_spent_dues(state, op, before);
    }
}

/// Records how an edit affects the ids of the task's runs and its used-up due times, and keeps the edit's notes.
fn track_edit(state: &mut TaskState, op: &Op<'_>, before: &TaskSnapshot) {
    // A run's id is derived from a revision. If runs of earlier revisions are carried over, ids must go on using the
    // old revision, or receivers could not recognise a retry.
    let keeps_run_ids = state.carried > 0;
    let was_moved_earlier = before.next_due_ms.is_none_or(|due_ms| due_ms < before.moved_from_ms);
    let was_skipped_by_pause = match op {
        Op::Replace(replace) | Op::ReplaceDelayed(replace, _) | Op::ChangeSchedule(replace, _) => {
            replace.passed.is_some()
        }
        _ => false,
    };

    state.tracking.edit(|tracked| {
        tracked.id_revision = keeps_run_ids.then(|| tracked.id_revision(before.revision));

        // The skipped run has used up its original due time, so the task must not run then either.
        if was_moved_earlier && was_skipped_by_pause {
            tracked.spent_ms.push(before.moved_from_ms);
        }

        tracked.notes = match op {
            Op::ChangeSchedule(_, change) => change.notes.clone(),
            _ => Vec::new(),
        };
    });
}

/// After the next due time has changed, records the due times that were skipped or run early, so that no later change of
/// the schedule runs them again.
///
/// For example, if a client moves the 18:00 run to 15:00, then 18:00 is spent once the task has gone past that run.
fn track_spent_dues(state: &mut TaskState, op: &Op<'_>, before: &TaskSnapshot) {
    // The due time that the run had before a client moved it, or 0 if it was not moved.
    let original_ms = before.moved_from_ms;
    let was_moved_earlier = before.next_due_ms.is_some_and(|due_ms| due_ms < original_ms);
    let has_ended_early = was_moved_earlier && state.next_due_ms.is_none_or(|due_ms| due_ms > original_ms);

    // Moving a run a second time overwrites `moved_from_ms`, so the due time that it first replaced must be kept here.
    let is_moved_again =
        original_ms != 0 && original_ms < state.moved_from_ms && state.next_due_ms != Some(original_ms);

    // A calendar change may have added due times before the one that an early run replaced. Marking the task's calendar
    // version as outdated makes the leader look for them.
    let has_run_early = has_ended_early && before.next_due_ms.is_some_and(|due_ms| was_just_sent(state, due_ms));
    if has_run_early && state.next_due_ms.is_some() && state.pause.is_none() {
        state.calendar_ms = state.calendar_ms.saturating_sub(1);
    }

    let now_ms = state.outcomes.last().map_or(0, |outcome| outcome.at_ms);
    state.tracking.edit(|tracked| {
        tracked.shared_due = None;

        let spent = &mut tracked.spent_ms;
        spent.retain(|due_ms| due_ms.saturating_add(SPENT_MS) > now_ms);
        if let Op::SkipNext(skip) = op {
            spent.push(skip.expected_ms);
        }
        if is_moved_again {
            spent.push(original_ms);
        }
        if has_ended_early {
            spent.push(original_ms);
        }

        spent.sort_unstable();
        let excess = spent.len().saturating_sub(SPENT_DUES_MAX);
        spent.drain(..excess);
    });
}

/// Whether the scheduled run at `due_ms` has made the task's latest attempt, or is running as a job.
fn was_just_sent(state: &TaskState, due_ms: u64) -> bool {
    let fire = FireKey::scheduled(due_ms);
    state.attempts.last().is_some_and(|attempt| attempt.fire == fire) || state.jobs.get(fire).is_some()
}

/// Updates the executions (the records of workers' work) for the jobs that `op` has ended or started.
fn track_jobs(state: &mut TaskState, op: &Op<'_>, before: &TaskSnapshot) {
    let at_ms = if let Op::Job(op) = op
        && let JobOp::TimeOut { at_ms, .. } = **op
    {
        at_ms
    } else {
        state.outcomes.last().map_or(0, |outcome| outcome.at_ms)
    };
    for job in &before.jobs {
        if state.jobs.get(job.fire).is_none() {
            track_ended_job(state, job, at_ms);
        }
    }

    // A new job supersedes only the workers of other runs. A rerun may go to the same worker as before, so among the
    // workers of one run, the one that wins the claim continues.
    let is_exclusive = state.extract.has_exclusive_jobs;
    let is_new = |job: &&LongJob| before.jobs.iter().all(|old| old.fire != job.fire);
    if is_exclusive && let Some(job) = state.jobs.running().iter().find(is_new) {
        let run = state.run(job.fire);
        state.tracking.edit_executions(|execution| {
            if execution.run != run {
                execution.supersede(job.accepted_ms);
            }
        });
    }

    // `holds_all` makes a pause or an exclusive job block even the runs that are already queued.
    let is_held_by_pause = state.pause.is_some() && !state.live.is_empty();
    let holds_all = is_held_by_pause || (is_exclusive && state.at_work().next().is_some());
    if holds_all != state.tracking.holds_all {
        state.tracking.edit(|tracked| tracked.holds_all = holds_all);
    }
}

/// Records the state of the worker whose job has just ended. The worker may not know of that end, and may go on working.
fn track_ended_job(state: &mut TaskState, job: &Execution, at_ms: u64) {
    let Some(&ended) = state.jobs.ended().iter().rfind(|ended| ended.fire == job.fire) else {
        return;
    };
    let status = match ended.reason {
        Reason::HeartbeatLost => ExecutionStatus::Silent,
        Reason::JobTimeout | Reason::Cancelled | Reason::Updated | Reason::Gone | Reason::Deleted => {
            job.stopping(at_ms)
        }
        _ => ExecutionStatus::Ended,
    };

    state.tracking.edit(|tracked| {
        // The new record replaces that of the worker which had claimed the job.
        let claim_holder = tracked
            .executions
            .iter()
            .position(|known| known.fire == job.fire && known.status == ExecutionStatus::Running);
        let claim = claim_holder.and_then(|index| tracked.executions.remove(index).claim);

        // An unclaimed job that its worker has finished needs no record.
        if claim.is_some() || status != ExecutionStatus::Ended {
            tracked.add(Execution {
                attempt: ended.attempt,
                claim,
                is_in_doubt: status == ExecutionStatus::Silent,
                status,
                ..*job
            });
        }
    });
}
