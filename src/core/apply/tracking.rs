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
use crate::op::{AttemptResult, LifecycleOp, Op, Reply, Settle, Stamp};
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
    outcome_count: usize,
    has_retired_ledger: bool,
    failed: Vec<Outcome>,
    jobs: Vec<Execution>,
    life: Life,
    pause: Option<PauseState>,
    countdown_restarts: Option<Restarts>,
}

impl TaskSnapshot {
    /// Copies the parts of `state` that are compared after an operation. The parked runs (those in a long backoff) are
    /// moved out instead, and the caller puts back the ones that still wait.
    fn take(key: TaskKey, state: &mut TaskState) -> Self {
        Self {
            key,
            parked: state.tracking.take_parked(),
            revision: state.revision,
            next_due_ms: state.next_due_ms,
            moved_from_ms: state.moved_from_ms,
            outcome_count: state.outcomes.len(),
            has_retired_ledger: state.retired_ledger.is_some(),
            failed: state.failed.clone(),
            life: state.life,
            pause: state.pause.clone(),
            countdown_restarts: state.lifecycle.series(),
            jobs: state
                .jobs
                .running()
                .iter()
                .map(|job| execution_of(state, job))
                .collect(),
        }
    }
}

impl<V: View> Batch<'_, V> {
    pub(crate) fn start_tracking(&mut self) -> Result<(), V::Error> {
        if !self.is_tracking()? {
            self.put_row(GroupTracking::key([], self.group_key()), &GroupTracking::default())?;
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
        let key = GroupTracking::key([], self.group_key());
        let row = self.row(&key)?;
        Ok((key, row.unwrap_or_default()))
    }

    /// Applies one of the operations that keep account of runs and their workers, or set a marker of the Raft group.
    /// Replies `Changed` if the operation's task has changed since the leader read it.
    pub(crate) fn apply_tracking_op(&mut self, op: &TrackingOp) -> Result<Reply, V::Error> {
        match *op {
            // `Batch::apply` handles these itself, before and after this call.
            TrackingOp::Start | TrackingOp::Park(_) => Ok(Reply::Done),

            // Markers of the whole group.
            TrackingOp::KeepCauses => self.mark_replicas_as_upgraded(),
            TrackingOp::Freeze(stage) => self.advance_freeze(stage),
            TrackingOp::RaiseGeneration(generation_min) => self.set_next_leader_generation_min(generation_min),

            // Long jobs and their workers.
            TrackingOp::Report(ref report) => self.apply_job_report(report),
            TrackingOp::SaveOutput {
                key,
                fire,
                at_ms,
                ref output,
            } => self.save_output(key, fire, at_ms, output),
            TrackingOp::Release {
                key,
                at_ms,
                not_before_ms,
            } => self.stop_waiting_for_silent_workers(key, at_ms, not_before_ms),

            // Retrying and failed runs.
            TrackingOp::Wake { ref run, at_ms } => self.wake(run, at_ms),
            TrackingOp::Resolve {
                key,
                run,
                ref note,
                stamp,
            } => self.resolve_by_person(key, run, note, stamp),

            // A task's schedule.
            TrackingOp::Position {
                key,
                expected_ms,
                due_ms,
                restarts_since_ms,
            } => self.set_imported_due_time(key, expected_ms, due_ms, restarts_since_ms),
            TrackingOp::Postpone {
                touch: ref request,
                from_ms,
                count,
            } => self.postpone_past_due_times(request, from_ms, count),
            TrackingOp::Reindex { key, revision } => self.index_as_recurring(key, revision),
        }
    }

    /// Records that every replica is newer than release 0.4.0, and therefore also newer than 0.3.0.
    fn mark_replicas_as_upgraded(&mut self) -> Result<Reply, V::Error> {
        self.put_row(LedgersKept::key([], self.group_key()), &LedgersKept)?;
        self.put_row(CausesKept::row(self.group_key()), &CausesKept)?;
        Ok(Reply::Done)
    }

    /// Stores the stage of a cluster freeze. The stage only advances, so that a delayed request cannot undo a newer
    /// one.
    fn advance_freeze(&mut self, wanted: Freeze) -> Result<Reply, V::Error> {
        let row_key = Freeze::key([], self.group_key());
        let newest = self.row(&row_key)?.map_or(wanted, |known| wanted.max(known));
        self.put_row(row_key, &newest)?;
        Ok(Reply::Done)
    }

    fn set_next_leader_generation_min(&mut self, generation_min: u64) -> Result<Reply, V::Error> {
        let (row_key, old) = self.group_tracking()?;
        self.put_row(row_key, &GroupTracking { generation_min, ..old })?;
        Ok(Reply::Done)
    }

    /// Stops the task's workers from blocking other runs if their next report is overdue at `at_ms`. No report counts
    /// as overdue before `not_before_ms`.
    fn stop_waiting_for_silent_workers(
        &mut self,
        key: TaskKey,
        at_ms: u64,
        not_before_ms: u64,
    ) -> Result<Reply, V::Error> {
        let Some(state) = self.load_state(key)? else {
            return Ok(Reply::Changed);
        };

        state
            .tracking
            .edit_executions(|worker| release(worker, at_ms, not_before_ms));
        Ok(Reply::Done)
    }

    /// Gives an imported task its exported due time, unless its next due time is no longer `expected_ms`.
    /// `restarts_since_ms` is when clients began to restart the task's countdown, if they have.
    fn set_imported_due_time(
        &mut self,
        key: TaskKey,
        expected_ms: Option<u64>,
        due_ms: u64,
        restarts_since_ms: Option<u64>,
    ) -> Result<Reply, V::Error> {
        let (loaded, _) = self.load_task(key)?;
        let is_unchanged = |state: &&mut TaskState| state.life == Life::Pending && state.next_due_ms == expected_ms;
        let Some(state) = loaded.state.as_mut().filter(is_unchanged) else {
            return Ok(Reply::Changed);
        };

        set_position(state, due_ms, restarts_since_ms);
        loaded.refresh_dispatcher();
        Ok(Reply::Done)
    }

    fn index_as_recurring(&mut self, key: TaskKey, revision: u32) -> Result<Reply, V::Error> {
        let (loaded, _) = self.load_task(key)?;
        let Some(state) = loaded.state_at_revision(revision).filter(|state| !state.is_recurring()) else {
            return Ok(Reply::Changed);
        };

        state.extract.labels.push(secondary_index::periodic());
        Ok(Reply::Done)
    }

    fn resolve_by_person(&mut self, key: TaskKey, run: RunRef, note: &str, stamp: Stamp) -> Result<Reply, V::Error> {
        let is_open =
            |state: &&mut TaskState| !is_done(state, stamp) && state.failed.iter().any(|failed| failed.run() == run);
        let Some(state) = self.load_state(key)?.filter(is_open) else {
            return Ok(Reply::Changed);
        };
        state.resolve(run, ResolvedBy::Person, stamp.at_ms, note);
        answered(state, stamp);
        Ok(Reply::Done)
    }

    /// Prepares the task that `op` is about to change, and takes the snapshot that [`Self::track`] needs afterwards.
    /// `None` if `op` needs no tracking, or the group has not started tracking.
    pub(crate) fn snapshot_before(&mut self, op: &Op<'_>) -> Result<Option<TaskSnapshot>, V::Error> {
        let Some(key) = task_to_track(op) else { return Ok(None) };
        if !self.is_tracking()? {
            return Ok(None);
        }

        self.upgrade_ledger_format(key)?;
        Ok(self.load_state(key)?.map(|state| TaskSnapshot::take(key, state)))
    }

    /// Clears a deleted task's tracking state: its record of resolved failures, workers and used-up due times. If the
    /// task was not deleted yet in the snapshot `before`, first saves what is needed to undo the delete.
    fn clear_tracking(&mut self, op: &Op<'_>, before: &TaskSnapshot) -> Result<(), V::Error> {
        let undelete_needs_state = before.life != Life::Deleted
            && self
                .state_mut(before.key)
                .is_some_and(|state| !is_restorable_from_last_outcome(state, before));

        // Release 0.3.0 cannot read the saved state.
        let saves_state = undelete_needs_state && self.replicas_are_newer_than_0_3()?;

        let Some(state) = self.state_mut(before.key) else {
            return Ok(());
        };
        if saves_state {
            // The delete has ended the running jobs. Record their workers, which may still be busy after an undelete.
            track_jobs(state, op, before);

            // The failures of periods are left out, because the task's ledger keeps them.
            let failed = before
                .failed
                .iter()
                .filter(|failed| failed.fire.trigger.period().is_none());
            state.lifecycle.set_saved_for_undelete(Some(Box::new(ClearedState {
                runs: state.outcomes[before.outcome_count..].to_vec(),
                failed: failed.copied().collect(),
                pause: before.pause.clone(),
                tracking: state.tracking.clone(),
                series: before.countdown_restarts,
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
            self.update_retired_ledger(before.key, op, before.outcome_count)?;
        }
        let Some(state) = self.state_mut(before.key) else {
            return Ok(());
        };

        let has_ledger = state.ledger.is_some();
        if state.life == Life::Deleted {
            self.clear_tracking(op, before)?;
            if has_ledger {
                self.advance_ledger(before.key, op, before.outcome_count)?;
            }
            return Ok(());
        }

        // An operation that sets a due time may be wrapped in a precondition on the task's calendar.
        let unwrapped_op = op.bare();
        track_schedule(state, unwrapped_op, before);
        track_jobs(state, op, before);

        // A run that was cancelled while its request was in flight can still succeed, which resolves its failure.
        if let Op::Attempted(attempt, _) = op
            && attempt.result == AttemptResult::Delivered
            && let Some(run) = failed_run_of(state, attempt)
        {
            self.late_success(before.key, run, (attempt.at_ms, attempt.reason), attempt.expire_ms)?;
        }

        // A ledger keeps the failures of its periods itself.
        if has_ledger {
            return self.advance_ledger(before.key, unwrapped_op, before.outcome_count);
        }
        self.track_failures(before.key, &before.failed, before.outcome_count)?;

        if let Some(state) = self.state_mut(before.key) {
            forget_finished_redrives(state);
        }
        Ok(())
    }
}

/// Whether an undelete could restore the task from just the last outcome in its tombstone (the deleted task's state).
/// True for nearly all deletes, which therefore store no extra state.
fn is_restorable_from_last_outcome(tombstone: &TaskState, before: &TaskSnapshot) -> bool {
    !tombstone.is_recurring()
        && tombstone.answered.len() <= 1
        && tombstone.outcomes.len() <= before.outcome_count + 1
        && tombstone.tracking == Tracking::default()
        && before.failed.is_empty()
        && before.jobs.is_empty()
        && before.pause.is_none()
        && before.countdown_restarts.is_none()
}

/// The task whose tracking state must be updated after `op`, if any.
fn task_to_track(op: &Op<'_>) -> Option<TaskKey> {
    match (op, op.bare()) {
        (Op::Pause(pause), _) => Some(pause.key),
        (_, Op::Touch(touch)) => Some(touch.key),
        // An undelete needs no snapshot, because it restores the task's run-tracking state from the tombstone.
        (_, Op::Lifecycle(LifecycleOp::Undelete(_))) => None,
        _ => op.ends_fires_of(),
    }
}

/// The identity of the run to which `attempt` belongs, if that run is recorded as failed.
fn failed_run_of(state: &TaskState, attempt: &Settle) -> Option<RunRef> {
    let revision_in_run_id = state.tracking.id_revision(attempt.of.revision);
    let run = attempt.of.fire.run(revision_in_run_id);

    state.failed.iter().any(|failed| failed.run() == run).then_some(run)
}

/// Drops the failures whose manual retry (redrive) has ended from the list of those being retried.
fn forget_finished_redrives(state: &mut TaskState) {
    if state.tracking.redriven.is_empty() {
        return;
    }

    let unfinished: Vec<_> = state.live.iter().map(|live| state.run(live.fire)).collect();
    state
        .tracking
        .edit(|tracked| tracked.redriven.retain(|failed| unfinished.contains(&failed.run())));
}

/// Builds the `Execution` (the record of one worker's work) for a running job, as yet unclaimed by any worker.
pub(crate) fn execution_of(state: &TaskState, job: &LongJob) -> Execution {
    Execution {
        run: state.run(job.fire),
        fire: job.fire,
        attempt: 0,
        claim: None,
        allowed_silence_ms: job.terms.heartbeat_ms.unwrap_or(STOPPING_SILENCE_MS),
        deadline_ms: job.deadline_ms(),
        is_in_doubt: false,
        status: ExecutionStatus::Running,
    }
}

fn set_position(state: &mut TaskState, due_ms: u64, restarts_since_ms: Option<u64>) {
    let old_ms = state.next_due_ms.replace(due_ms);
    state
        .tracking
        .edit(|tracked| tracked.spent_due_times.extend(old_ms.filter(|old_ms| *old_ms < due_ms)));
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
    // `carried` counts the earlier revisions whose runs continue. A run's id is derived from a revision, which must
    // then stay the same, or receivers could not recognise a retry.
    let keeps_run_ids = state.carried > 0;
    let has_skipped_early_run = skips_early_run(op, before);

    state.tracking.edit(|tracked| {
        let old_revision_in_ids = tracked.id_revision(before.revision);
        tracked.id_revision = keeps_run_ids.then_some(old_revision_in_ids);

        // The skipped run has used up its original due time, so the task must not run then either.
        if has_skipped_early_run {
            tracked.spent_due_times.push(before.moved_from_ms);
        }

        tracked.notes = match op {
            Op::ChangeSchedule(_, change) => change.notes.clone(),
            _ => Vec::new(),
        };
    });
}

/// Whether the edit `op` skips a run that a client had brought forward, because its new time passed during a pause.
fn skips_early_run(op: &Op<'_>, before: &TaskSnapshot) -> bool {
    let (Op::Replace(edit) | Op::ReplaceDelayed(edit, _) | Op::ChangeSchedule(edit, _)) = op else {
        return false;
    };

    let skips_paused_due_times = edit.passed.is_some();
    skips_paused_due_times && before.next_due_ms.is_none_or(|due_ms| due_ms < before.moved_from_ms)
}

/// After the next due time has changed, records the due times that were skipped or run early, so that no later change of
/// the schedule runs them again.
///
/// For example, if a client moves the 18:00 run to 15:00, then 18:00 is spent once the task has gone past that run.
fn track_spent_dues(state: &mut TaskState, op: &Op<'_>, before: &TaskSnapshot) {
    // The due time that the run had before a client moved it, or 0 if it was not moved.
    let original_ms = before.moved_from_ms;
    let is_past_early_run = has_passed_early_run(state, before);
    let is_original_overwritten = has_overwritten_original_due(state, original_ms);

    // A calendar change may have added due times before the one that an early run replaced. Marking the task's calendar
    // version as outdated makes the leader look for them.
    let was_early_run_sent = is_past_early_run && before.next_due_ms.is_some_and(|due_ms| was_just_sent(state, due_ms));
    if was_early_run_sent && state.next_due_ms.is_some() && state.pause.is_none() {
        state.calendar_ms = state.calendar_ms.saturating_sub(1);
    }

    // Replicas must not read a clock, so old entries expire by the time of the latest outcome.
    let latest_outcome_ms = state.outcomes.last().map_or(0, |outcome| outcome.at_ms);
    state.tracking.edit(|tracked| {
        // This record of a schedule edit concerned only the previous due time.
        tracked.shared_due = None;

        let spent = &mut tracked.spent_due_times;
        spent.retain(|due_ms| due_ms.saturating_add(SPENT_MS) > latest_outcome_ms);
        if let Op::SkipNext(skip) = op {
            spent.push(skip.expected_ms);
        }
        if is_original_overwritten {
            spent.push(original_ms);
        }
        if is_past_early_run {
            spent.push(original_ms);
        }

        spent.sort_unstable();
        let excess = spent.len().saturating_sub(SPENT_DUES_MAX);
        spent.drain(..excess);
    });
}

/// Whether the next run had been brought forward, and the schedule has now moved beyond that run's original due time.
fn has_passed_early_run(state: &TaskState, before: &TaskSnapshot) -> bool {
    let original_ms = before.moved_from_ms;
    let was_brought_forward = before.next_due_ms.is_some_and(|due_ms| due_ms < original_ms);

    was_brought_forward && state.next_due_ms.is_none_or(|due_ms| due_ms > original_ms)
}

/// Whether a second move of the next run has overwritten `original_ms`, the due time that the first move replaced. A
/// move back to that time does not count.
fn has_overwritten_original_due(state: &TaskState, original_ms: u64) -> bool {
    original_ms != 0 && original_ms < state.moved_from_ms && state.next_due_ms != Some(original_ms)
}

/// Whether the scheduled run at `due_ms` has made the task's latest attempt, or is running as a job.
fn was_just_sent(state: &TaskState, due_ms: u64) -> bool {
    let fire = FireKey::scheduled(due_ms);
    state.attempts.last().is_some_and(|attempt| attempt.fire == fire) || state.jobs.get(fire).is_some()
}

/// Updates the executions (the records of workers' work) for the jobs that `op` has ended or started, and then the flag
/// that says whether the task's queued runs are blocked.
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

    // If the task allows only one job at a time, a new job makes the workers of other runs stop. Those of the same run
    // are left alone, because a rerun may go to the same worker as before.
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

    let is_held_by_pause = state.pause.is_some() && !state.live.is_empty();
    let blocks_queued_runs = is_held_by_pause || (is_exclusive && state.active_jobs().next().is_some());
    if blocks_queued_runs != state.tracking.blocks_queued_runs {
        state
            .tracking
            .edit(|tracked| tracked.blocks_queued_runs = blocks_queued_runs);
    }
}

/// Records the state of the worker whose job has just ended. The worker may not know of that end, and may go on working.
fn track_ended_job(state: &mut TaskState, worker: &Execution, at_ms: u64) {
    let Some(&ended_job) = state.jobs.ended().iter().rfind(|job| job.fire == worker.fire) else {
        return;
    };
    let status = match ended_job.reason {
        Reason::HeartbeatLost => ExecutionStatus::Silent,
        // The job was ended from outside, so its worker must stop. `Gone` means that an HTTP 410 has ended the task.
        Reason::JobTimeout | Reason::Cancelled | Reason::Updated | Reason::Gone | Reason::Deleted => {
            worker.stopping(at_ms)
        }
        _ => ExecutionStatus::Ended,
    };

    state.tracking.edit(|tracked| {
        // The new record replaces that of the worker which had claimed the job.
        let claim_holder = tracked
            .executions
            .iter()
            .position(|known| known.fire == worker.fire && known.status == ExecutionStatus::Running);
        let claim = claim_holder.and_then(|index| tracked.executions.remove(index).claim);

        // An unclaimed job that its worker has finished needs no record.
        if claim.is_some() || status != ExecutionStatus::Ended {
            tracked.add(Execution {
                attempt: ended_job.attempt,
                claim,
                is_in_doubt: status == ExecutionStatus::Silent,
                status,
                ..*worker
            });
        }
    });
}
