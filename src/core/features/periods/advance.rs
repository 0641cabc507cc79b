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
use xcron_types::failures::ResolvedBy;
use xcron_types::limits::REPLAYS_MAX;

/// Records the task's new outcomes in its period ledger, and starts the next period. Returns the periods that have now
/// succeeded.
///
/// The new outcomes are `state.outcomes[first_new_outcome..]`.
pub(super) fn record_outcomes_and_start_next(
    state: &mut TaskState,
    first_new_outcome: usize,
    at_ms: u64,
    metrics: &mut Tally,
) -> Vec<ClosedPeriod> {
    // Take the ledger out of the state, so that both can be changed at once.
    let Some(mut ledger) = state.ledger.take() else {
        return Vec::new();
    };
    let before = ledger.clone();

    let mut closed = Vec::new();
    for position in first_new_outcome..state.outcomes.len() {
        closed.extend(record_outcome(&mut ledger, state, state.outcomes[position]));
    }
    closed.extend(close_late_successes(&mut ledger, &before, state, at_ms));
    record_running_jobs(&mut ledger, state);
    record_failures_that_may_be_done(&mut ledger, state);

    // Cancel the runs whose periods are done or have a newer run, but let running jobs finish.
    let is_obsolete = |run: &LiveFire| !run.is_running() && is_superseded(&ledger, run.fire);
    cancel_runs(state, is_obsolete, (at_ms, Reason::Cancelled), metrics);

    // A job whose heartbeats have stopped may still be working, so other periods must wait for it.
    ledger.silent_job = blocking_silent_job(&ledger, state, at_ms);
    if state.life != Life::Deleted {
        start_next_period(&mut ledger, state, at_ms);
        state.failed = ledger.failures();
    }

    // Raise the version, so that operations which the leader based on the old ledger are rejected.
    if ledger != before {
        ledger.version = ledger.version.wrapping_add(1);
    }
    state.ledger = Some(ledger);

    finish_or_reopen_task(state, at_ms);
    closed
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
        // The id of a period's run does not depend on the task's revision.
        let any_revision = 0;
        let run_id = entry.fire().run(any_revision);
        let resolution = state.tracking.resolution(run_id);
        if resolution.is_some_and(|resolution| resolution.by == ResolvedBy::LateSuccess) {
            closed.extend(close_period(ledger, entry.run, at_ms));
        }
    }
    closed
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
    for failure in &state.failed {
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
    let Some(run) = outcome.fire.trigger.period() else {
        // An outcome without a period may be a skipped due time. A later due time must then start its periods.
        ensure_due_time_after_skip(state, &outcome);
        return None;
    };

    // Cancelling one run of a backfill cancels the whole backfill.
    if outcome.reason == Reason::Cancelled && run.by == StartedBy::Backfill {
        cancel_waiting_backfill_periods(ledger, outcome.at_ms);
    }

    if outcome.verdict == Verdict::Delivered {
        let is_manual_retry = run.by == StartedBy::Redrive;
        if is_manual_retry {
            state.resolve(outcome.run(), ResolvedBy::Redrive, outcome.at_ms, NO_NOTE);
        }
        return close_period(ledger, run, outcome.at_ms);
    }

    // A failure counts only if this is still the period's current run.
    let entry = entry_mut(ledger, outcome.fire)?;
    if entry.stage == Stage::Live(outcome.fire) {
        entry.stage = Stage::Failed(outcome);
    }
    None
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
fn ensure_due_time_after_skip(state: &mut TaskState, outcome: &Outcome) {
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

    let entry = ledger.mark_succeeded(run.index);
    let (span_ms, note) = entry.map(|entry| (entry.span_ms, entry.note)).unwrap_or_default();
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

/// Finds a period whose job has lost its heartbeat but may still be working. Other periods must wait until that job's
/// deadline.
///
/// A job no longer counts once its period has been retried, because the period then has a different run.
fn blocking_silent_job(ledger: &PeriodLedger, state: &TaskState, at_ms: u64) -> Option<SilentJob> {
    for job in &state.tracking.executions {
        let may_be_working = job.is_in_doubt && job.status == ExecutionStatus::Silent && job.deadline_ms > at_ms;
        if may_be_working
            && let Some(run) = job.fire.trigger.period()
            && let Some(entry) = ledger.entries.get(&run.index)
            && entry.fire() == job.fire
        {
            return Some(SilentJob {
                period_index: entry.run.index,
                deadline_ms: job.deadline_ms,
            });
        }
    }

    None
}

/// Queues a run for the next period that is ready.
///
/// Does nothing if the task is busy: it has too many unfinished runs, another period is about to be sent, or a job may
/// still be working.
fn start_next_period(ledger: &mut PeriodLedger, state: &mut TaskState, at_ms: u64) {
    // Runs of periods have the same limit as other runs for past dates, such as backfills.
    let has_too_many_runs = state.live.len() >= REPLAYS_MAX;
    let is_busy = has_too_many_runs
        || state.live.iter().any(|live| is_about_to_start(state, live, at_ms))
        || state.active_jobs().next().is_some();
    if is_busy || ledger.silent_job.is_some() {
        return;
    }

    let Some(index) = next_ready_period(ledger, state, at_ms) else {
        return;
    };
    let Some(entry) = ledger.entries.at_mut(index) else {
        return;
    };

    // The run is due no earlier than now, so the time spent waiting counts neither as lateness nor toward `max_age`.
    let due_ms = entry.not_before_ms.max(at_ms);
    let fire = entry.run.fire(due_ms, state.next_number());
    entry.stage = Stage::Live(fire);
    queue(state, fire, fire.due_ms);
}

/// The index of the waiting period that can start soonest, ignoring those that a parent task or a pause holds back. If
/// several can start now, the oldest wins.
fn next_ready_period(ledger: &PeriodLedger, state: &TaskState, at_ms: u64) -> Option<u32> {
    // With `in_order`, no period may overtake an unfinished one.
    let last_allowed = if ledger.in_order {
        ledger.oldest_unclosed().unwrap_or(u32::MAX)
    } else {
        u32::MAX
    };

    // A long queue of ready periods has its tail stored in compressed form, as the backlog. There is no need to unpack
    // that, because the head of the queue would be chosen first.
    let next = ledger
        .entries
        .without_backlog()
        .take_while(|entry| entry.run.index <= last_allowed)
        .filter(|entry| matches!(entry.stage, Stage::Waiting(ParentStatus::Met | ParentStatus::Ignored)))
        .filter(|entry| !is_held_by_pause(state, entry.run))
        .min_by_key(|entry| entry.not_before_ms.max(at_ms))?;
    Some(next.run.index)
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
