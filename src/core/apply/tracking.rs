//! Keeps [`crate::task::tracking`] (a task's record of resolved failures, workers on its jobs and used-up due times) up
//! to date, by comparing a task before and after each operation.

use crate::apply::spent::{ScheduleSnapshot, count_queued_run, may_queue_due_run, track_schedule};
use crate::apply::write::{is_duplicate_request, remember_request};
use crate::apply::{Batch, View};
use crate::auxiliary::Freeze;
use crate::auxiliary::{AuxKey, AuxRow, GroupTracking};
use crate::history::ApplyRule;
use crate::op::job::JobOp;
use crate::op::tracking::TrackingOp;
use crate::op::{AttemptResult, LifecycleOp, Op, RecordAttempt, Reply, Stamp};
use crate::reason::Reason;
use crate::secondary_index;
use crate::task::lifecycle::{ClearedState, Restarts};
use crate::task::parked::ParkedRun;
use crate::task::tracking::{Execution, ExecutionStatus, StoredTracking, Tracked, Tracking};
use crate::task::{FireKey, Life, LongJob, Outcome, PauseState, RunRef, TaskState};
use xcron_types::id::TaskKey;
use xcron_types::limits::STOPPING_SILENCE_MS;
use xcron_types::v1::ResolvedBy;

/// A snapshot of a task before an operation, for comparison afterwards. Taking one allocates nothing for an ordinary
/// task.
pub(crate) struct TaskSnapshot {
    pub(super) key: TaskKey,
    /// The parked runs, which are kept out of the state during the operation.
    pub(super) parked: Vec<ParkedRun>,
    schedule: ScheduleSnapshot,
    outcome_count: usize,
    has_retired_ledger: bool,
    failed: Vec<Outcome>,
    jobs: Vec<Execution>,
    life: Life,
    pause: Option<PauseState>,
    countdown_restarts: Option<Restarts>,
}

impl TaskSnapshot {
    /// Takes a snapshot of `state` before an operation, to find out afterwards what the operation has changed.
    ///
    /// This also takes the list of parked runs (those in a long backoff) out of `state`, so that the operation need not
    /// handle it. `update_parked_runs` rebuilds the list afterwards.
    fn take(key: TaskKey, state: &mut TaskState) -> Self {
        Self {
            key,
            parked: state.tracking.take_parked(),
            schedule: ScheduleSnapshot::of(state),
            outcome_count: state.outcomes.len(),
            // A retired ledger is the record of finished periods that remains after a delete or the removal of
            // `period`.
            has_retired_ledger: state.retired_ledger.is_some(),
            failed: state.failures.recent().to_vec(),
            life: state.life,
            pause: state.pause.clone(),
            // This is set if clients have restarted the task's delay (`schedule.after`).
            countdown_restarts: state.lifecycle.countdown_restarts(),
            // Each running long job is saved as an `Execution`, which is the record of its worker.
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
    pub(crate) fn group_tracking(&mut self) -> Result<(AuxKey, GroupTracking), V::Error> {
        let key = GroupTracking::key([], self.group_key());
        let row = self.row(&key)?;
        Ok((key, row.unwrap_or_default()))
    }

    /// Passes a [`TrackingOp`] to its handler.
    pub(crate) fn apply_tracking_op(&mut self, op: &TrackingOp) -> Result<Reply, V::Error> {
        match *op {
            // These need no handler. `Batch::apply` turns their rules on before this call, and parks the run after it.
            TrackingOp::Start
            | TrackingOp::KeepCauses
            | TrackingOp::KeepWork
            | TrackingOp::FiveRules
            | TrackingOp::Park(_) => Ok(Reply::Done),

            // A freeze makes the Raft group refuse writes and stop sending callbacks. It proceeds in stages.
            TrackingOp::Freeze(stage) => self.advance_freeze(stage),
            // A generation is a number that rises with each new leader. An import first raises it, because
            // receivers may have seen higher generations from the old cluster.
            TrackingOp::RaiseGeneration(generation_min) => self.raise_next_leader_generation(generation_min),

            // Long jobs: their workers' reports, and the output in those.
            TrackingOp::Report(ref report) => self.apply_job_report(report),
            TrackingOp::SaveOutput {
                key,
                fire,
                at_ms,
                ref output,
            } => self.save_output(key, fire, at_ms, output),
            TrackingOp::DropOutput {
                ref namespace,
                ref attempts,
            } => self.drop_output_of_namespace(namespace, attempts),
            // Stops waiting for workers that no longer report, which releases the runs that are queued behind them.
            TrackingOp::Release {
                key,
                at_ms,
                not_before_ms,
            } => self.give_up_on_silent_workers(key, at_ms, not_before_ms),

            TrackingOp::Begin(ref of) => self.begin_run(of),
            // Retries a run before its long backoff has ended.
            TrackingOp::Wake { ref run, at_ms } => self.wake(run, at_ms),
            // Closes a failed run without retrying it.
            TrackingOp::Resolve {
                key,
                run,
                ref note,
                stamp,
            } => self.resolve_by_person(key, run, note, stamp),

            TrackingOp::Lose(ref lost) => self.lose(lost),
            TrackingOp::ExpireWithFailures { key, at_ms } => self.expire(key, at_ms),

            // The rest change when a task is due, or how it is indexed.
            TrackingOp::Position {
                key,
                expected_ms,
                due_ms,
                restarts_since_ms,
            } => self.set_due_time_of_imported_task(key, expected_ms, due_ms, restarts_since_ms),
            TrackingOp::Postpone {
                touch: ref move_request,
                from_ms: first_skipped_ms,
                count: skipped_count,
            } => self.postpone_and_skip_due_times(move_request, first_skipped_ms, skipped_count),
            TrackingOp::MarkSpent {
                key,
                revision,
                ref dues_ms,
            } => self.mark_spent(key, revision, dues_ms),
            TrackingOp::Reindex { key, revision } => self.reindex_as_recurring(key, revision),
        }
    }

    /// Stores the stage of a cluster freeze. The stage only advances, so that a delayed request cannot undo a newer
    /// one.
    fn advance_freeze(&mut self, wanted: Freeze) -> Result<Reply, V::Error> {
        let row_key = Freeze::key([], self.group_key());
        let newest = self.row(&row_key)?.map_or(wanted, |known| wanted.max(known));
        self.put_row(row_key, &newest)?;
        Ok(Reply::Done)
    }

    fn raise_next_leader_generation(&mut self, generation_min: u64) -> Result<Reply, V::Error> {
        let (row_key, old) = self.group_tracking()?;
        self.put_row(row_key, &GroupTracking { generation_min, ..old })?;
        Ok(Reply::Done)
    }

    /// Gives up on the task's workers whose next report is overdue at `at_ms`, so that they no longer block other runs.
    /// Each worker has one record, its execution. Refuses with `Changed` if the task is gone.
    ///
    /// No report counts as overdue before `not_before_ms`, which gives workers time to reach a new leader.
    fn give_up_on_silent_workers(&mut self, key: TaskKey, at_ms: u64, not_before_ms: u64) -> Result<Reply, V::Error> {
        let Some(state) = self.load_state(key)? else {
            return Ok(Reply::Changed);
        };

        state
            .tracking
            .edit_executions(|execution| give_up_if_overdue(execution, at_ms, not_before_ms));
        Ok(Reply::Done)
    }

    /// Gives an imported task the next due time that it had when it was exported. Refuses with `Changed` unless the
    /// task is still due at `expected_ms`.
    ///
    /// Clients can put off a task with `schedule.after` by restarting its delay, but only for `max_wait` in total.
    /// `restarts_since_ms` is the time from which `max_wait` counts, or `None` if it is not counting.
    fn set_due_time_of_imported_task(
        &mut self,
        key: TaskKey,
        expected_ms: Option<u64>,
        due_ms: u64,
        restarts_since_ms: Option<u64>,
    ) -> Result<Reply, V::Error> {
        let (loaded, _metrics) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(Reply::Changed);
        };
        if state.life != Life::Pending || state.next_due_ms != expected_ms {
            return Ok(Reply::Changed);
        }

        set_next_due_time(state, due_ms, restarts_since_ms);
        loaded.refresh_dispatcher();
        Ok(Reply::Done)
    }

    fn reindex_as_recurring(&mut self, key: TaskKey, revision: u32) -> Result<Reply, V::Error> {
        let (loaded, _) = self.load_task(key)?;
        let Some(state) = loaded.state_at_revision(revision).filter(|state| !state.is_recurring()) else {
            return Ok(Reply::Changed);
        };

        state.definition_summary.labels.push(secondary_index::periodic());
        Ok(Reply::Done)
    }

    fn resolve_by_person(&mut self, key: TaskKey, run: RunRef, note: &str, stamp: Stamp) -> Result<Reply, V::Error> {
        let is_open =
            |state: &&mut TaskState| !is_duplicate_request(state, stamp) && state.failures.has_in_recent_or_ranges(run);
        let Some(state) = self.load_state(key)?.filter(is_open) else {
            return Ok(Reply::Changed);
        };
        state.resolve(run, ResolvedBy::Person, stamp.at_ms, note);
        remember_request(state, stamp);
        self.maintain_failure_ranges(key, stamp.at_ms)?;
        Ok(Reply::Done)
    }

    /// Prepares the task that `op` is about to change, and takes the snapshot that [`Self::track`] needs afterwards.
    /// `None` if `op` needs no tracking, or the group has not started tracking.
    pub(crate) fn snapshot_before(&mut self, op: &Op<'_>) -> Result<Option<TaskSnapshot>, V::Error> {
        let Some(key) = task_to_track(op) else { return Ok(None) };
        if !self.follows(ApplyRule::TrackRuns)? {
            return Ok(None);
        }

        self.upgrade_ledger_format(key)?;
        Ok(self.load_state(key)?.map(|state| TaskSnapshot::take(key, state)))
    }

    /// Clears the tracking state of a deleted task, such as its records of workers and resolved failures. If the
    /// snapshot `before` shows that the task still existed before `op`, first saves what an undelete would need.
    fn track_deleted_task(&mut self, op: &Op<'_>, before: &TaskSnapshot) -> Result<(), V::Error> {
        let must_save = self.must_save_for_undelete(before)?;
        let Some(state) = self.state_mut(before.key) else {
            return Ok(());
        };

        if must_save {
            save_for_undelete(state, op, before);
        }
        state.tracking = Tracking::default();
        state.failures.end_retries_except(&[]);
        state.failures.cancel_requested_retries();

        // A delete normally moves the task's ledger (its record of finished periods) to `retired_ledger`. A ledger that
        // is not upgraded stays in `ledger`, and must be kept up to date there.
        if state.ledger.is_some() {
            self.advance_ledger(before.key, op, before.outcome_count)?;
        }
        Ok(())
    }

    /// Whether a deleted task must store extra state, so that an undelete can restore it to what it was `before`.
    fn must_save_for_undelete(&mut self, before: &TaskSnapshot) -> Result<bool, V::Error> {
        let was_deleted_earlier = before.life == Life::Deleted;
        if was_deleted_earlier {
            return Ok(false);
        }
        let Some(state) = self.state_mut(before.key) else {
            return Ok(false);
        };
        if can_undelete_without_extra_state(state, before) {
            return Ok(false);
        }

        self.follows(ApplyRule::KeepLedgers)
    }

    /// Updates the task's records of its schedule, long jobs and failures after `op`, by comparing the task with the
    /// snapshot `before`.
    pub(crate) fn track(&mut self, op: &Op<'_>, before: &TaskSnapshot) -> Result<(), V::Error> {
        // A ledger records which periods (days, weeks or months) are done. It is retired when its task is deleted or
        // loses its `period`. A run that was in flight at that moment can still succeed, and the ledger must record it.
        if before.has_retired_ledger {
            self.update_retired_ledger(before.key, op, before.outcome_count)?;
        }

        let counts_queued_run = may_queue_due_run(op) && self.follows(ApplyRule::FiveRules)?;
        let Some(state) = self.state_mut(before.key) else {
            return Ok(());
        };
        if state.life == Life::Deleted {
            return self.track_deleted_task(op, before);
        }
        let has_ledger = state.ledger.is_some();

        if counts_queued_run && !has_ledger {
            count_queued_run(state, &before.schedule);
        }
        track_schedule(state, op, &before.schedule);
        track_jobs(state, op, before);

        // A run that was cancelled while its request was in flight can still succeed, which resolves its failure.
        if let Some(attempt) = successful_attempt(op)
            && let Some(run) = failed_run_of(state, attempt)
        {
            self.record_late_success(before.key, run, (attempt.at_ms, attempt.reason), attempt.expire_ms)?;
        }

        // A task with `period` records its results in its ledger. Any other task keeps a list of its failed runs.
        if has_ledger {
            self.track_outcomes_in_ledger(op, before)
        } else {
            self.track_outcomes_in_failure_list(before)
        }
    }

    /// Records the runs that `op` has ended in the task's ledger of periods, and starts the next period if it is ready.
    fn track_outcomes_in_ledger(&mut self, op: &Op<'_>, before: &TaskSnapshot) -> Result<(), V::Error> {
        // A run with its own body is outside the ledger, and is retried like a run of any other task.
        if let Some(state) = self.state_mut(before.key)
            && let Some(new_outcomes) = state.outcomes.get(before.outcome_count..)
            && let Some(at_ms) = new_outcomes
                .iter()
                .find(|ended| ended.fire.has_own_body())
                .map(|ended| ended.at_ms)
        {
            self.record_manual_retry_results(before.key, before.outcome_count, at_ms)?;
            if let Some(state) = self.state_mut(before.key) {
                forget_finished_manual_retries(state);
            }
        }

        // An operation may be wrapped in a precondition on the task's calendar, which does not matter here.
        self.advance_ledger(before.key, op.bare(), before.outcome_count)
    }

    /// Updates the task's list of open failures for the runs that have ended since the snapshot `before`.
    fn track_outcomes_in_failure_list(&mut self, before: &TaskSnapshot) -> Result<(), V::Error> {
        self.track_failures(before.key, &before.failed, before.outcome_count)?;

        if let Some(state) = self.state_mut(before.key) {
            forget_finished_manual_retries(state);
        }
        Ok(())
    }
}

/// Whether an undelete could restore the task from just the last outcome in its tombstone (the deleted task's state).
/// True for nearly all deletes, which therefore store no extra state.
fn can_undelete_without_extra_state(tombstone: &TaskState, before: &TaskSnapshot) -> bool {
    !tombstone.is_recurring()
        && tombstone.idempotency_records.len() <= 1
        && tombstone.outcomes.len() <= before.outcome_count + 1
        && tombstone.tracking == Tracking::default()
        && tombstone.failures.retried().is_empty()
        && before.failed.is_empty()
        && before.jobs.is_empty()
        && before.pause.is_none()
        && before.countdown_restarts.is_none()
}

/// Stores what the delete `op` takes from a task in its `tombstone` (the deleted task's state), for a later undelete.
fn save_for_undelete(tombstone: &mut TaskState, op: &Op<'_>, before: &TaskSnapshot) {
    // The delete has ended the running jobs. Record their workers, which may still be busy after an undelete.
    track_jobs(tombstone, op, before);

    let saved = state_for_undelete(tombstone, before);
    tombstone.lifecycle.set_saved_for_undelete(Some(Box::new(saved)));
}

/// Collects what a delete takes from a task, given its state after the delete (`tombstone`) and `before` it.
fn state_for_undelete(tombstone: &TaskState, before: &TaskSnapshot) -> ClearedState {
    let runs_ended_by_delete = &tombstone.outcomes[before.outcome_count..];
    let is_kept_by_ledger = |failure: &Outcome| failure.fire.trigger.period().is_some();
    let failures = before.failed.iter().filter(|failure| !is_kept_by_ledger(failure));

    ClearedState {
        runs: runs_ended_by_delete.to_vec(),
        failed: failures.copied().collect(),
        pause: before.pause.clone(),
        tracking: StoredTracking::of(&tombstone.tracking, tombstone.failures.retried()).into_owned(),
        series: before.countdown_restarts,
    }
}

/// The task whose tracking state must be updated after `op`, if any.
fn task_to_track(op: &Op<'_>) -> Option<TaskKey> {
    match (op, op.bare()) {
        (Op::Pause(pause), _) => Some(pause.key),
        (_, Op::Touch(touch)) => Some(touch.key),
        // An undelete needs no snapshot, because it restores the task's run-tracking state from the tombstone.
        // Nor does an import, which brings that state along.
        (_, Op::Lifecycle(LifecycleOp::Undelete(_))) | (Op::Import(..), _) => None,
        _ => op.ends_fires_of(),
    }
}

/// The attempt that `op` reports, if it reports a successful one.
fn successful_attempt<'o>(op: &'o Op<'_>) -> Option<&'o RecordAttempt> {
    match op {
        Op::Attempted(attempt, _) if attempt.result == AttemptResult::Delivered => Some(attempt),
        _ => None,
    }
}

/// The identity of the run to which `attempt` belongs, if that run is recorded as failed.
fn failed_run_of(state: &TaskState, attempt: &RecordAttempt) -> Option<RunRef> {
    let revision_in_run_id = state.tracking.id_revision(attempt.of.revision);
    let run = attempt.of.fire.run(revision_in_run_id);

    state.failures.has_in_recent_or_ranges(run).then_some(run)
}

/// Drops the failures whose manual retry (redrive) has ended from the list of those being retried.
fn forget_finished_manual_retries(state: &mut TaskState) {
    if state.failures.retried().is_empty() {
        return;
    }

    let unfinished: Vec<_> = state.live.iter().map(|live| state.run(live.fire)).collect();
    state.failures.end_retries_except(&unfinished);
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

fn set_next_due_time(state: &mut TaskState, due_ms: u64, restarts_since_ms: Option<u64>) {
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
fn give_up_if_overdue(execution: &mut Execution, at_ms: u64, not_before_ms: u64) {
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

/// Updates the task's records of workers after `op`, and whether its queued runs must wait for one of them.
///
/// A worker is the remote process that carries out a long job. It has a record of its own, because it may keep working
/// after xcron has ended the job, for example by a timeout.
fn track_jobs(state: &mut TaskState, op: &Op<'_>, before: &TaskSnapshot) {
    let ended_ms = job_end_ms(state, op);
    for job in &before.jobs {
        // A running job is stored under the key of its run, `fire`.
        let has_ended = state.jobs.get(job.fire).is_none();
        if has_ended {
            track_worker_of_ended_job(state, job, ended_ms);
        }
    }

    // The worker of an ended job may still be busy. If the task forbids overlap, that worker must yield to a new job.
    if allows_only_one_job(state) {
        stop_old_workers_if_job_started(state, before);
    }

    update_blocking_of_queued_runs(state);
}

/// Whether the task has long jobs, and its `overlap` setting forbids running two of them at once.
fn allows_only_one_job(state: &TaskState) -> bool {
    state.definition_summary.has_exclusive_jobs
}

/// If a job has started since the snapshot `before`, supersedes the workers of all other runs, so that they
/// are told to stop. Workers of the same run are left alone, because a rerun may go to the same worker as before.
fn stop_old_workers_if_job_started(state: &mut TaskState, before: &TaskSnapshot) {
    let is_new = |job: &&LongJob| before.jobs.iter().all(|old| old.fire != job.fire);
    let Some(new_job) = state.jobs.running().iter().find(is_new) else {
        return;
    };

    let new_run = state.run(new_job.fire);
    state.tracking.edit_executions(|worker| {
        if worker.run != new_run {
            worker.supersede(new_job.accepted_ms);
        }
    });
}

/// Stores whether the task's queued runs must wait. They must if the task is paused, or if it allows only one job at a
/// time and a worker may still be busy with one.
fn update_blocking_of_queued_runs(state: &mut TaskState) {
    let is_paused_with_runs = state.pause.is_some() && !state.live.is_empty();
    let is_exclusive = allows_only_one_job(state);
    let blocks_queued_runs = is_paused_with_runs || (is_exclusive && state.active_jobs().next().is_some());

    // `edit` may allocate, so call it only for a change.
    if blocks_queued_runs != state.tracking.blocks_queued_runs {
        state
            .tracking
            .edit(|tracked| tracked.blocks_queued_runs = blocks_queued_runs);
    }
}

/// The time at which `op` has ended a job, if it has. Replicas must not read a clock, so this is the time of the latest
/// outcome. A timeout brings its own time, because it leaves no outcome if the run is retried.
fn job_end_ms(state: &TaskState, op: &Op<'_>) -> u64 {
    if let Op::Job(op) = op
        && let JobOp::TimeOut { at_ms, .. } = **op
    {
        return at_ms;
    }

    state.outcomes.last().map_or(0, |outcome| outcome.at_ms)
}

/// Updates the record of a worker whose long job has ended at `at_ms`. The worker is a remote process, so it may not
/// know of the end and may still be working. `worker` is its record from while the job was running.
fn track_worker_of_ended_job(state: &mut TaskState, worker: &Execution, at_ms: u64) {
    // Find the job that this worker was doing. Both carry the key of the same run in `fire`.
    let Some(&ended_job) = state.jobs.ended().iter().rfind(|job| job.fire == worker.fire) else {
        return;
    };

    let status = worker_status_after_job(worker, ended_job.reason, at_ms);
    let updated_worker = Execution {
        attempt: ended_job.attempt,
        // If the worker has stopped reporting, nobody knows whether it did the work.
        is_in_doubt: status == ExecutionStatus::Silent,
        status,
        ..*worker
    };
    state.tracking.edit(|tracked| store_worker(tracked, &updated_worker));
}

/// Stores the record of a `worker` whose job has ended. None is needed if the worker has stopped and had no claim (the
/// exclusive right to run the job).
fn store_worker(tracked: &mut Tracked, worker: &Execution) {
    // A worker with a claim has a record already. The new record replaces it, and takes over the claim.
    let claim = take_claim(tracked, worker.fire);

    if claim.is_some() || worker.status != ExecutionStatus::Ended {
        tracked.add(Execution { claim, ..*worker });
    }
}

/// The status of a `worker` whose job has ended at `at_ms` for this `reason`.
fn worker_status_after_job(worker: &Execution, reason: Reason, at_ms: u64) -> ExecutionStatus {
    match reason {
        Reason::HeartbeatLost => ExecutionStatus::Silent,
        // The job was ended from outside, so its worker must stop. `Gone` means that the receiver has ended the task.
        Reason::JobTimeout | Reason::Cancelled | Reason::Updated | Reason::Gone | Reason::Deleted => {
            worker.stopping(at_ms)
        }
        _ => ExecutionStatus::Ended,
    }
}

/// Removes the record of the worker that is running the job `fire`, and returns its claim: the hash of the worker's
/// name, and its fencing token. Returns `None` if no worker has claimed the job.
fn take_claim(tracked: &mut Tracked, fire: FireKey) -> Option<(u128, u64)> {
    let index = tracked
        .executions
        .iter()
        .position(|worker| worker.fire == fire && worker.status == ExecutionStatus::Running)?;
    tracked.executions.remove(index).claim
}
