//! Updates a task's ledger (its record of which periods are done) after each operation on the task: records the
//! outcomes of runs, and starts the next period.

use crate::apply::Tally;
use crate::apply::fire::{cancel, finish_if_done};
use crate::apply::write::queue;
use crate::features::periods::ledger::{ClosedPeriod, Mark, Parents, PeriodLedger, Stage, unsent};
use crate::reason::Reason;
use crate::task::tracking::ExecutionStatus;
use crate::task::{Life, LiveFire, Outcome, PeriodRun, Phase, StartedBy, TaskState, Verdict};
use xcron_types::failures::ResolvedBy;
use xcron_types::limits::REPLAYS_MAX;

/// Records an operation's new outcomes in the task's ledger (its record of which periods are done), starts the next
/// period, and returns the periods that have now succeeded. The new outcomes are `state.outcomes[first..]`.
pub(super) fn advance(state: &mut TaskState, first: usize, at_ms: u64, tally: &mut Tally) -> Vec<ClosedPeriod> {
    let Some(mut ledger) = state.ledger.take() else {
        return Vec::new();
    };
    let (before, mut closed) = (ledger.clone(), Vec::new());
    for place in first..state.outcomes.len() {
        closed.extend(record_outcome(&mut ledger, state, state.outcomes[place]));
    }
    let has_late_success = state
        .tracking
        .resolutions
        .iter()
        .any(|known| known.by == ResolvedBy::LateSuccess);
    for entry in has_late_success.then(|| before.entries.values()).into_iter().flatten() {
        if state
            .tracking
            .resolution(entry.fire().run(0))
            .is_some_and(|known| known.by == ResolvedBy::LateSuccess)
        {
            closed.extend(close(&mut ledger, entry.run, at_ms));
        }
    }
    // A period's ledger entry can also change without a new outcome: a restored cluster takes over jobs that the old
    // one started, and a job's report can say that a failed run may have done its work.
    let running = state.jobs.running().iter().map(|job| (job.fire, Stage::Live(job.fire)));
    let doubted = state.failed.iter().filter(|failed| failed.has_reported_doubt);
    for (fire, stage) in running.chain(doubted.map(|failed| (failed.fire, Stage::Failed(*failed)))) {
        let entry = fire
            .trigger
            .period()
            .and_then(|run| ledger.entries.around(run.index).get_mut(&run.index));
        if let Some(entry) = entry.filter(|entry| entry.fire() == fire || stage == Stage::Live(fire)) {
            entry.stage = stage;
        }
    }
    let is_wanted = |live: &LiveFire| {
        live.is_running()
            || live.fire.trigger.period().is_none_or(|run| {
                ledger
                    .entries
                    .at(run.index)
                    .is_some_and(|entry| entry.fire() == live.fire)
            })
    };
    cancel(state, is_wanted, None, (at_ms, Reason::Cancelled), tally);
    ledger.doubt = blocking_silent_job(&ledger, state, at_ms);
    if state.life != Life::Deleted {
        start_next(&mut ledger, state, at_ms);
        state.failed = ledger.failures();
    }
    ledger.version = ledger.version.wrapping_add((ledger != before).into());
    state.ledger = Some(ledger);
    let has_work = state.ledger_has_work() || state.next_due_ms.is_some();
    match state.life {
        Life::Finished if has_work => (state.life, state.expire_ms) = (Life::Pending, None),
        Life::Pending => finish_if_done(state, at_ms),
        Life::Finished | Life::Deleted => {}
    }
    closed
}

fn record_outcome(ledger: &mut PeriodLedger, state: &mut TaskState, outcome: Outcome) -> Option<ClosedPeriod> {
    let (run, at_ms) = (outcome.fire.trigger.period(), outcome.at_ms);
    // Cancelling one run of a backfill also cancels the backfill's waiting periods.
    let ends_backfill = outcome.reason == Reason::Cancelled && run.is_some_and(|run| run.by == StartedBy::Backfill);
    for entry in ends_backfill.then(|| ledger.entries.values_mut()).into_iter().flatten() {
        if matches!(entry.stage, Stage::Waiting(_)) && entry.run.by == StartedBy::Backfill {
            entry.stage = Stage::Failed(unsent(entry.run, Reason::Cancelled, at_ms));
        }
    }
    let Some(run) = run else {
        // The schedule's final due time was skipped, so no later due time would start the periods that it covered. Add
        // an extra due time for them.
        if matches!(outcome.reason, Reason::Paused | Reason::Asked)
            && state.next_due_ms.is_none()
            && state.life != Life::Deleted
        {
            (state.next_due_ms, state.is_touched) = (Some(at_ms.max(outcome.fire.due_ms) + 1), true);
        }
        return None;
    };
    if outcome.verdict == Verdict::Delivered {
        if run.by == StartedBy::Redrive {
            state.resolve(outcome.run(), ResolvedBy::Redrive, at_ms, "");
        }
        return close(ledger, run, at_ms);
    }
    let entry = ledger
        .entries
        .around(run.index)
        .get_mut(&run.index)
        .filter(|entry| entry.stage == Stage::Live(outcome.fire))?;
    entry.stage = Stage::Failed(outcome);
    None
}

/// Marks the run's period as succeeded. Returns `None` and changes nothing if the period is already closed (succeeded
/// or marked as resolved), or if the run belongs to a different round than the period's entry. A new round begins each
/// time a closed period is run again.
pub(super) fn close(ledger: &mut PeriodLedger, run: PeriodRun, at_ms: u64) -> Option<ClosedPeriod> {
    if ledger.is_closed(run.index)
        || ledger
            .entries
            .at(run.index)
            .is_some_and(|entry| entry.run.round != run.round)
    {
        return None;
    }
    ledger.set(run.index, Mark::Opened);
    let (span_ms, note) = ledger
        .entries
        .around(run.index)
        .remove(&run.index)
        .map(|entry| (entry.span_ms, entry.note))
        .unwrap_or_default();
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
    let closed = close(ledger, ledger.latest_round(index), at_ms);
    ledger.set(index, Mark::Resolved);
    closed.map(|closed| ClosedPeriod {
        note: note.to_owned(),
        ..closed
    })
}

/// Finds a period whose job has lost its heartbeat, and returns the period's index and the job's deadline.
///
/// The job may still be working, so other periods must wait until that deadline. Retrying the period gives it a new
/// run, which ends the wait.
fn blocking_silent_job(ledger: &PeriodLedger, state: &TaskState, at_ms: u64) -> Option<(u32, u64)> {
    let mut silent = state
        .tracking
        .executions
        .iter()
        .filter(|job| job.is_in_doubt && job.status == ExecutionStatus::Silent && job.deadline_ms > at_ms);
    silent.find_map(|job| {
        let entry = ledger.entries.get(&job.fire.trigger.period()?.index)?;
        (entry.fire() == job.fire).then_some((entry.run.index, job.deadline_ms))
    })
}

/// Queues a run for the oldest period that is ready. Does nothing while another period is about to be sent, a job is
/// running or in doubt, or the task has too many unfinished runs.
fn start_next(ledger: &mut PeriodLedger, state: &mut TaskState, at_ms: u64) {
    let is_paused = state.pause.is_some();
    let is_held = |run: PeriodRun| is_paused && run.by == StartedBy::Schedule;
    let is_about_to_start = |live: &LiveFire| {
        matches!(live.phase, Phase::Queued { .. })
            && live.at_ms() <= at_ms
            && live.fire.trigger.period().is_some_and(|run| !is_held(run))
    };
    if state.live.len() >= REPLAYS_MAX
        || state.live.iter().any(is_about_to_start)
        || state.at_work().next().is_some()
        || ledger.doubt.is_some()
    {
        return;
    }
    let last = ledger.oldest_unclosed().filter(|_| ledger.in_order).unwrap_or(u32::MAX);
    let ready = ledger
        .entries
        .front()
        .take_while(|entry| entry.run.index <= last)
        .filter(|entry| matches!(entry.stage, Stage::Waiting(Parents::Met | Parents::Ignored)) && !is_held(entry.run));
    let next = ready
        .min_by_key(|entry| entry.not_before_ms.max(at_ms))
        .map(|entry| entry.run.index);
    let Some(entry) = next.and_then(|index| ledger.entries.around(index).get_mut(&index)) else {
        return;
    };
    // The run is due no earlier than now, so the time spent waiting counts neither as lateness nor toward `max_age`.
    let fire = entry.run.fire(entry.not_before_ms.max(at_ms), state.next_number());
    entry.stage = Stage::Live(fire);
    queue(state, fire, fire.due_ms);
}
