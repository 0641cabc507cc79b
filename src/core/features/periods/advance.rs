//! Updates a task's ledger (its record of which periods are done) after each operation on the task: records the
//! outcomes of runs, and starts the next period.

use crate::apply::Tally;
use crate::apply::failures::{NO_NOTE, cancel_runs};
use crate::apply::fire::finish_if_done;
use crate::apply::write::queue;
use crate::features::periods::ledger::{
    ClosedPeriod, Entry, Mark, ParentStatus, PeriodLedger, SilentJob, Stage, failure_without_attempt,
};
use crate::reason::Reason;
use crate::task::tracking::ExecutionStatus;
use crate::task::{FireKey, Life, LiveFire, Outcome, PeriodRun, Phase, StartedBy, TaskState, Verdict};
use xcron_types::limits::REPLAYS_MAX;
use xcron_types::v1::ResolvedBy;

/// What [`advance_periods`] has done that its caller must follow up on.
#[derive(Default)]
pub(super) struct Progress {
    /// The periods that have now succeeded.
    pub(super) closed: Vec<ClosedPeriod>,
    pub(super) has_cancelled_runs: bool,
}

/// Records the task's new outcomes in its period ledger, cancels the runs that are no longer needed, and starts the
/// next period.
///
/// The new outcomes are `state.outcomes[first_new_outcome..]`.
pub(super) fn advance_periods(
    state: &mut TaskState,
    first_new_outcome: usize,
    at_ms: u64,
    metrics: &mut Tally,
) -> Progress {
    // Take the ledger out of the state, so that both can be changed at once.
    let Some(mut ledger) = state.ledger.take() else {
        return Progress::default();
    };
    // This snapshot shows at the end whether the ledger has changed. `record_results` also iterates over it.
    let before = ledger.clone();
    let outcome_count_before = state.outcomes.len();

    // Record the results first, because they decide which runs are still needed and which period is next. `closed`
    // lists the periods that have just succeeded, for the caller to store.
    let closed = record_results(&mut ledger, &before, state, first_new_outcome, at_ms);
    cancel_superseded_runs(&ledger, state, at_ms, metrics);

    // A job whose heartbeats have stopped may still be working, so the next period must wait for it.
    ledger.silent_job = blocking_silent_job(&ledger, state, at_ms);
    if state.life != Life::Deleted {
        start_next_period(&mut ledger, state, at_ms);
        let recent = state.failures.recent_with_own_body().chain(ledger.failures()).collect();
        state.failures.replace_recent(recent);
    }

    // Raise the version, so that operations which the leader based on the old ledger are rejected.
    if ledger != before {
        ledger.version = ledger.version.wrapping_add(1);
    }
    state.ledger = Some(ledger);

    finish_or_reopen_task(state, at_ms);

    // Each cancelled run has got an outcome, and no other step above adds one.
    let has_cancelled_runs = state.outcomes.len() > outcome_count_before;
    Progress {
        closed,
        has_cancelled_runs,
    }
}

/// Records the latest results in `ledger`, and returns the periods that have now succeeded. A period is processed by a
/// run, which may start a job on the target that reports back later.
///
/// `before` is a copy of `ledger` to iterate over while `ledger` is being changed. The new outcomes are
/// `state.outcomes[first_new_outcome..]`.
fn record_results(
    ledger: &mut PeriodLedger,
    before: &PeriodLedger,
    state: &mut TaskState,
    first_new_outcome: usize,
    at_ms: u64,
) -> Vec<ClosedPeriod> {
    let mut succeeded = Vec::new();
    for position in first_new_outcome..state.outcomes.len() {
        let outcome = state.outcomes[position];
        succeeded.extend(record_outcome(ledger, state, outcome));
    }

    // A job can report success even after its run has been recorded as failed.
    succeeded.extend(close_late_successes(ledger, before, state, at_ms));

    // After a restore, a job that was taken over from the old cluster is not yet marked as running in the ledger.
    record_running_jobs(ledger, state);

    // After its run has failed, a job can also report that the work may be done after all.
    record_failures_that_may_be_done(ledger, state);
    succeeded
}

/// Cancels the runs whose periods are done or have a newer run. Running jobs are left to finish.
fn cancel_superseded_runs(ledger: &PeriodLedger, state: &mut TaskState, at_ms: u64, metrics: &mut Tally) {
    let should_cancel = |run: &LiveFire| !run.is_running() && is_superseded(ledger, run.fire);
    cancel_runs(state, should_cancel, (at_ms, Reason::Cancelled), metrics);
}

/// Finishes a task that has no work left. Makes a finished task pending again if it has new work, such as a retried
/// period.
fn finish_or_reopen_task(state: &mut TaskState, at_ms: u64) {
    let has_work = state.ledger_has_work() || state.next_due_ms.is_some();
    match state.life {
        Life::Finished if has_work => {
            state.life = Life::Pending;
            state.expire_ms = None;
        }
        Life::Pending => finish_if_done(state, at_ms),
        Life::Finished | Life::Deleted => {}
    }
}

/// Closes and returns the periods whose jobs reported success late, after they had been recorded as failed or
/// cancelled.
///
/// `before` is a copy of the ledger from the start of this update. The loop reads it, so that it can change `ledger`.
fn close_late_successes(
    ledger: &mut PeriodLedger,
    before: &PeriodLedger,
    state: &TaskState,
    at_ms: u64,
) -> Vec<ClosedPeriod> {
    // Late successes are rare, and the loop below has to decompress all entries, so check first.
    let mut resolutions = state.tracking.resolutions.iter();
    if !resolutions.any(|resolution| resolution.by == ResolvedBy::LateSuccess) {
        return Vec::new();
    }

    let mut closed = Vec::new();
    for entry in before.entries.values() {
        if has_succeeded_late(state, entry) {
            closed.extend(close_period(ledger, entry.run, at_ms));
        }
    }
    closed
}

/// Whether the job of this period has reported success after its run was recorded as failed or cancelled.
fn has_succeeded_late(state: &TaskState, period: &Entry) -> bool {
    let latest_run: FireKey = period.fire();

    // The id of a period's run does not depend on the task's revision.
    let any_revision = 0;
    let run_id = latest_run.run(any_revision);

    let resolution = state.tracking.resolution(run_id);
    resolution.is_some_and(|resolution| resolution.by == ResolvedBy::LateSuccess)
}

/// Marks the period of each running job as running. Most are already, but not those whose jobs a restored cluster has
/// taken over from the old one.
fn record_running_jobs(ledger: &mut PeriodLedger, state: &TaskState) {
    for job in state.jobs.running() {
        if let Some(entry) = entry_mut(ledger, job.fire) {
            entry.stage = Stage::Live(job.fire);
        }
    }
}

/// Copies to the ledger the failures whose workers have since reported that the work may be done. A period that has a
/// newer run by now is left alone.
fn record_failures_that_may_be_done(ledger: &mut PeriodLedger, state: &TaskState) {
    for failure in state.failures.recent() {
        if failure.has_reported_doubt
            && let Some(entry) = entry_mut(ledger, failure.fire)
            && entry.fire() == failure.fire
        {
            entry.stage = Stage::Failed(*failure);
        }
    }
}

/// The entry of the period that the run `fire` processes.
fn entry_mut(ledger: &mut PeriodLedger, fire: FireKey) -> Option<&mut Entry> {
    let index = fire.trigger.period()?.index;
    ledger.entries.at_mut(index)
}

/// Whether `fire` processes a period that has since been closed, or been given another run.
fn is_superseded(ledger: &PeriodLedger, fire: FireKey) -> bool {
    let Some(run) = fire.trigger.period() else {
        return false;
    };
    ledger.entries.at(run.index).is_none_or(|entry| entry.fire() != fire)
}

/// Records how a run ended in the ledger entry of its period. Returns the period if the run's success has completed it.
fn record_outcome(ledger: &mut PeriodLedger, state: &mut TaskState, outcome: Outcome) -> Option<ClosedPeriod> {
    let Some(period) = outcome.fire.trigger.period() else {
        // This outcome belongs to no period, but it may record a skipped due time. The periods of a skipped due time
        // start at the next one, so there must be a next one.
        add_due_time_if_last_was_skipped(state, &outcome);
        return None;
    };

    // Cancelling one run of a backfill cancels the whole backfill.
    if outcome.reason == Reason::Cancelled && period.by == StartedBy::Backfill {
        cancel_waiting_backfill_periods(ledger, outcome.at_ms);
    }

    // `Delivered` is the verdict of a run that has succeeded.
    if outcome.verdict == Verdict::Delivered {
        resolve_failure_if_retried(state, period, &outcome);
        return close_period(ledger, period, outcome.at_ms);
    }

    mark_period_failed(ledger, outcome);
    None
}

/// If `success` is the outcome of a client's retry of `period`, marks the failure that was retried as resolved.
fn resolve_failure_if_retried(state: &mut TaskState, period: PeriodRun, success: &Outcome) {
    let is_manual_retry = period.by == StartedBy::Redrive;
    if is_manual_retry {
        // A retry has the same id as the run that failed.
        let failed_run_id = success.run();
        state.resolve(failed_run_id, ResolvedBy::Redrive, success.at_ms, NO_NOTE);
    }
}

/// Marks the period of an unsuccessful run as failed. Does nothing unless that is still the period's current run.
fn mark_period_failed(ledger: &mut PeriodLedger, failure: Outcome) {
    if let Some(entry) = entry_mut(ledger, failure.fire)
        && entry.stage == Stage::Live(failure.fire)
    {
        entry.stage = Stage::Failed(failure);
    }
}

/// Marks the periods of a backfill that have not started yet as failed, with the reason `Cancelled`.
fn cancel_waiting_backfill_periods(ledger: &mut PeriodLedger, at_ms: u64) {
    for entry in ledger.entries.values_mut() {
        if matches!(entry.stage, Stage::Waiting(_)) && entry.run.by == StartedBy::Backfill {
            entry.stage = Stage::Failed(failure_without_attempt(entry.run, Reason::Cancelled, at_ms));
        }
    }
}

/// Adds an extra due time if `outcome` skipped the schedule's final one, because no later due time would start the
/// periods that it covered.
fn add_due_time_if_last_was_skipped(state: &mut TaskState, outcome: &Outcome) {
    let was_skipped = matches!(outcome.reason, Reason::Paused | Reason::Asked);
    if was_skipped && state.next_due_ms.is_none() && state.life != Life::Deleted {
        state.next_due_ms = Some(outcome.at_ms.max(outcome.fire.due_ms) + 1);
        state.is_touched = true;
    }
}

/// Marks the period of `run` as succeeded, and returns its details. Returns `None` and changes nothing if the period is
/// already closed, or if `run` is outdated.
pub(super) fn close_period(ledger: &mut PeriodLedger, run: PeriodRun, at_ms: u64) -> Option<ClosedPeriod> {
    if ledger.is_closed(run.index) {
        return None;
    }

    // Running a closed period again begins a new round. A run from another round must not close it.
    if let Some(entry) = ledger.entries.at(run.index)
        && entry.run.round != run.round
    {
        return None;
    }

    // The period may have no entry, for example if it was missed. Its time span and note then stay empty.
    let entry = ledger.mark_succeeded(run.index);
    let (span_ms, note) = entry.map_or_default(|entry| (entry.span_ms, entry.note));
    Some(ClosedPeriod {
        run,
        span_ms,
        at_ms,
        note,
    })
}

/// Marks a period as resolved by a user, which closes it (counts it as done) without a successful run. Returns `None`
/// if it was already closed.
pub(super) fn resolve(ledger: &mut PeriodLedger, index: u32, note: &str, at_ms: u64) -> Option<ClosedPeriod> {
    let closed = close_period(ledger, ledger.latest_run(index), at_ms);
    ledger.set(index, Mark::Resolved);
    closed.map(|closed| ClosedPeriod {
        note: note.to_owned(),
        ..closed
    })
}

/// Finds a period's job that has stopped sending heartbeats but may still be working. Other periods must wait until
/// that job's deadline.
fn blocking_silent_job(ledger: &PeriodLedger, state: &TaskState, at_ms: u64) -> Option<SilentJob> {
    for job in &state.tracking.executions {
        // `is_in_doubt` means that the job has lost its heartbeat and sent no final report, so its result is unknown.
        let may_be_working = job.is_in_doubt && job.status == ExecutionStatus::Silent && job.deadline_ms > at_ms;
        if !may_be_working {
            continue;
        }

        // The job blocks nothing once its period is done or has been retried.
        if let Some(period_index) = period_index_if_latest_run(ledger, job.fire) {
            return Some(SilentJob {
                period_index,
                deadline_ms: job.deadline_ms,
            });
        }
    }

    None
}

/// The index of the unfinished period whose latest run is `run_key`. `None` if there is no such period.
fn period_index_if_latest_run(ledger: &PeriodLedger, run_key: FireKey) -> Option<u32> {
    let period = run_key.trigger.period()?;
    let entry = ledger.entries.get(&period.index)?;

    let latest_run_key = entry.fire();
    (latest_run_key == run_key).then_some(entry.run.index)
}

/// Queues a run for the next period that is ready, unless the task is busy.
fn start_next_period(ledger: &mut PeriodLedger, state: &mut TaskState, at_ms: u64) {
    if is_busy(ledger, state, at_ms) {
        return;
    }

    let Some(index) = next_ready_period(ledger, state, at_ms) else {
        return;
    };
    let Some(entry) = ledger.entries.at_mut(index) else {
        return;
    };

    // The run is due no earlier than now, so the period's wait counts neither as lateness nor toward the run's age
    // limit (`max_age`).
    let due_ms = entry.not_before_ms.max(at_ms);
    let run_number = state.next_number();

    // A `FireKey` identifies one run. Link the period to the new run, and queue that for its due time.
    let run_key: FireKey = entry.run.fire(due_ms, run_number);
    entry.stage = Stage::Live(run_key);
    queue(state, run_key, run_key.due_ms);
}

/// Whether the task must not start another period now: it has too many unfinished runs, a period is about to be sent,
/// or a job may still be working.
fn is_busy(ledger: &PeriodLedger, state: &TaskState, at_ms: u64) -> bool {
    // Periods share the limit on replays, which are backfills and manual retries.
    let has_too_many_runs = state.live.len() >= REPLAYS_MAX;
    if has_too_many_runs || state.live.iter().any(|run| is_about_to_start(state, run, at_ms)) {
        return true;
    }

    let has_running_job = state.active_jobs().next().is_some();
    let has_job_without_heartbeat = ledger.silent_job.is_some();
    has_running_job || has_job_without_heartbeat
}

/// The index of the ready period that can start soonest. If several can start now, the oldest wins.
fn next_ready_period(ledger: &PeriodLedger, state: &TaskState, at_ms: u64) -> Option<u32> {
    // With `in_order`, no period may overtake one that is not closed yet (has neither succeeded nor been resolved).
    let last_allowed = if ledger.in_order {
        ledger.oldest_unclosed().unwrap_or(u32::MAX)
    } else {
        u32::MAX
    };

    // The ledger compresses the tail of a long queue (the backlog). None of those periods can be next, because they all
    // wait behind the last uncompressed one.
    let oldest_first = ledger.entries.without_backlog();
    let ready = oldest_first
        .take_while(|entry| entry.run.index <= last_allowed)
        .filter(|entry| is_ready(state, entry));

    // All periods that can start now tie at `at_ms`, and `min_by_key` returns the first of a tie.
    let next = ready.min_by_key(|entry| entry.not_before_ms.max(at_ms))?;
    Some(next.run.index)
}

/// Whether a period is waiting to start, and neither a parent task nor a pause holds it back.
fn is_ready(state: &TaskState, entry: &Entry) -> bool {
    let parents_allow_start = matches!(entry.stage, Stage::Waiting(ParentStatus::Met | ParentStatus::Ignored));
    parents_allow_start && !is_held_by_pause(state, entry.run)
}

fn is_about_to_start(state: &TaskState, live: &LiveFire, at_ms: u64) -> bool {
    let Some(run) = live.fire.trigger.period() else {
        return false;
    };
    matches!(live.phase, Phase::Queued { .. }) && live.at_ms() <= at_ms && !is_held_by_pause(state, run)
}

/// A pause holds the periods that the schedule started, but not those that a client asked for.
fn is_held_by_pause(state: &TaskState, run: PeriodRun) -> bool {
    state.pause.is_some() && run.by == StartedBy::Schedule
}
