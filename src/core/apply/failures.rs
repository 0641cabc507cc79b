//! Maintains a task's open failures: its failed runs that still need attention. A failure stays open until its work is
//! done, or a person marks it as resolved.

use crate::apply::fire::{cancel, conclude, finish_if_done, keep_failed};
use crate::apply::{Batch, Tally, View};
use crate::reason::Reason;
use crate::task::{FireKey, Life, LiveFire, Outcome, RunRef, TaskState, Verdict};
use crate::template::uses_last_success;
use xcron_types::failures::ResolvedBy;
use xcron_types::id::TaskKey;
use xcron_types::limits::FAILED_MS_MAX;

/// Only a person who resolves a failure leaves a note.
pub(crate) const NO_NOTE: &str = "";

impl<V: View> Batch<'_, V> {
    /// Updates the task's open failures (failed runs that still need attention) after an operation: closes those whose
    /// work is now done, and keeps a count of those that no longer fit into the size-limited list.
    ///
    /// `open_before` lists the failures that were open before the operation, which has added the outcomes from the
    /// index `first_new` on.
    pub(crate) fn track_failures(
        &mut self,
        key: TaskKey,
        open_before: &[Outcome],
        first_new: usize,
    ) -> Result<(), V::Error> {
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        let Some(at_ms) = state.outcomes[first_new..].last().map(|outcome| outcome.at_ms) else {
            return Ok(());
        };

        record_manual_retry_results(state, first_new, at_ms);
        if state.open_failures() == 0 {
            return Ok(());
        }

        summarise_evicted_failures(state, open_before, first_new);
        self.close_failures_done_by_other_runs(key, at_ms)
    }

    /// Records that a failed or cancelled run has succeeded after all: closes its open failure, drops a pending rerun,
    /// and raises recovery alerts.
    pub(crate) fn late_success(
        &mut self,
        key: TaskKey,
        run: RunRef,
        (at_ms, reason): (u64, Reason),
        expire_ms: u64,
    ) -> Result<(), V::Error> {
        let (loaded, tally) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };

        let resolved_by = state.tracking.resolution(run).map(|resolution| resolution.by);
        let mut outcomes = state.failed.iter().chain(&state.outcomes);
        let recorded_outcome = outcomes.rfind(|outcome| outcome.run() == run).copied();
        let is_duplicate = resolved_by == Some(ResolvedBy::LateSuccess)
            || recorded_outcome.is_some_and(|outcome| outcome.verdict == Verdict::Delivered);
        if is_duplicate {
            return Ok(());
        }

        // Replace any earlier record of why the run's failure was closed with `LateSuccess`, so that a second report of
        // this success is recognised as a duplicate.
        state
            .tracking
            .edit(|tracked| tracked.resolutions.retain(|known| known.run != run));
        state.resolve(run, ResolvedBy::LateSuccess, at_ms, NO_NOTE);

        // Advance the time that the `last_success` placeholder gives to later runs.
        let has_placeholders = state.extract.is_template;
        if has_placeholders && !run.is_backfill() {
            state.templated.note_success(Some(run.due_ms));
        }

        // A rerun that is still waiting would repeat the work.
        if let Some(rerun) = waiting_rerun(state, run) {
            let outcome = successful_outcome(state, &rerun, at_ms, reason);
            end_early(state, outcome, expire_ms, tally);
        }

        // The dispatcher may be about to send that rerun.
        loaded.refresh_dispatcher();

        self.close_failures_done_by_other_runs(key, at_ms)?;

        // Only a run that was recorded as due but unsuccessful has anything to recover from.
        let unsuccessful_outcome = recorded_outcome.filter(Outcome::is_undone);
        if let Some(outcome) = unsuccessful_outcome {
            self.raise_late_success(key, &outcome, at_ms, reason)?;
        }
        Ok(())
    }

    /// Closes the open failures whose work other runs have done, and cancels their redrives (retries that a user
    /// requested) that have not started.
    fn close_failures_done_by_other_runs(&mut self, key: TaskKey, at_ms: u64) -> Result<(), V::Error> {
        // A callback with the `{{last_success}}` placeholder processes all the time since the previous success,
        // including that of failed runs.
        let is_template = self.state_mut(key).is_some_and(|state| state.extract.is_template);
        let success_covers_earlier = is_template
            && self
                .definition(key)?
                .is_some_and(|task| uses_last_success(&task.definition.callback));

        let (loaded, tally) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };
        let mut has_cancelled_retry = false;

        for FailedRun { run, queued_retry } in closable_failures(state) {
            let Some(resolved_by) = covered_by(state, run, success_covers_earlier, at_ms) else {
                continue;
            };
            state.resolve(run, resolved_by, at_ms, NO_NOTE);

            if let Some(retry) = queued_retry {
                cancel_queued_retry(state, retry, at_ms, tally);
                has_cancelled_retry = true;
            }
        }

        if has_cancelled_retry {
            loaded.refresh_dispatcher();
        }
        Ok(())
    }
}

/// Closes or reopens the failures whose manual retry (redrive) has an outcome at the index `first_new` or later.
/// Starting such a retry takes its failure off the list `state.failed`.
fn record_manual_retry_results(state: &mut TaskState, first_new: usize, at_ms: u64) {
    for index in first_new..state.outcomes.len() {
        let outcome = state.outcomes[index];
        if !outcome.fire.trigger.is_redrive() {
            continue;
        }

        if outcome.verdict == Verdict::Delivered {
            state.resolve(outcome.run(), ResolvedBy::Redrive, at_ms, NO_NOTE);
        } else if !state.failed.contains(&outcome) {
            // A retry that fails is listed when it ends, like any failed run. A cancelled or skipped one is not.
            keep_failed(state, outcome);

            // A finished task must stay for as long as its failure is kept.
            state.expire_ms = state.expire_ms.map(|expire_ms| expire_ms.max(at_ms + FAILED_MS_MAX));
        }
    }
}

struct FailedRun {
    run: RunRef,
    /// The retry that a client has requested, if that has not started yet.
    queued_retry: Option<FireKey>,
}

/// The task's failed runs that a success of another run could close, as a backfill of the same due time does.
fn closable_failures(state: &TaskState) -> Vec<FailedRun> {
    let mut failures = Vec::new();
    for failed in &state.failed {
        // A summary stands for many old failures, whose runs are no longer known.
        let is_summary = failed.is_count();
        if !is_summary {
            failures.push(FailedRun {
                run: failed.run(),
                queued_retry: None,
            });
        }
    }

    // While a client's retry (a redrive) is pending, the run is among the unfinished ones instead. A retry that is
    // under way is left to finish.
    for retry in state.live.iter().filter(|live| live.fire.trigger.is_redrive()) {
        if !is_under_way(state, retry) {
            let original_run = state.run(retry.fire);
            failures.push(FailedRun {
                run: original_run,
                queued_retry: Some(retry.fire),
            });
        }
    }
    failures
}

/// Cancels a manual retry. If that was the task's last run, the task finishes, and is kept as long as a failed one.
fn cancel_queued_retry(state: &mut TaskState, retry: FireKey, at_ms: u64, tally: &mut Tally) {
    cancel_runs(state, |live| live.fire == retry, (at_ms, Reason::Cancelled), tally);
    finish_if_done(state, at_ms.saturating_add(FAILED_MS_MAX));
}

/// Finds out how the work of the failed `run` has been done since. `None` means that its failure stays open.
///
/// `success_covers_earlier` is true if the callback uses the `last_success` placeholder: Tuesday's run then also
/// processes the data of Monday's failed run. `at_ms` is the time of the operation being applied.
fn covered_by(state: &TaskState, run: RunRef, success_covers_earlier: bool, at_ms: u64) -> Option<ResolvedBy> {
    if let Some(resolution) = state.tracking.resolution(run) {
        return Some(resolution.by);
    }
    let successes = || {
        state
            .outcomes
            .iter()
            .filter(|ended| ended.verdict == Verdict::Delivered)
    };

    // A successful backfill of the same due time does the work of a scheduled run. If `run` is itself a backfill, only
    // a success of this very moment counts, because the client asked to repeat any earlier one.
    let mut backfills = successes().filter(|success| success.fire.is_backfill() && success.fire.due_ms == run.due_ms);
    let is_backfilled = if run.is_scheduled() {
        backfills.next().is_some()
    } else {
        run.is_backfill() && backfills.any(|backfill| backfill.at_ms == at_ms)
    };
    if is_backfilled {
        return Some(ResolvedBy::Backfill);
    }

    // If a one-shot task was rescheduled and then delivered, retrying its earlier failure would only repeat that
    // request.
    if is_one_shot_without_placeholders(state)
        && was_rescheduled_since(state, run)
        && successes().any(|success| success.run().is_scheduled() && success.fire.due_ms > run.due_ms)
    {
        return Some(ResolvedBy::LaterRun);
    }

    let is_covered_by_later_success =
        success_covers_earlier && !run.is_backfill() && state.last_success_ms() >= Some(run.due_ms);
    is_covered_by_later_success.then_some(ResolvedBy::LaterRun)
}

/// Whether the task is a one-shot whose runs all send the same request.
fn is_one_shot_without_placeholders(state: &TaskState) -> bool {
    !state.is_recurring() && !state.extract.is_template
}

/// Whether an edit has started the task's schedule afresh since it made `run`. Only such an edit raises the revision
/// from which run ids are derived.
fn was_rescheduled_since(state: &TaskState, run: RunRef) -> bool {
    run.is_scheduled() && state.tracking.id_revision(state.revision) > run.revision()
}

/// Whether a receiver may be working on this run. A receiver that uses claims (it asks for the exclusive right to run
/// each job) starts no work before its first report.
fn is_under_way(state: &TaskState, live: &LiveFire) -> bool {
    if live.is_claimed() {
        return true;
    }
    let Some(job) = state.jobs.get(live.fire) else {
        return false;
    };

    let executions = &state.tracking.executions;
    let uses_claims = executions.iter().any(|execution| execution.claim.is_some());
    job.heard_ms.is_some() || !uses_claims
}

/// The entry of `run` among the task's unfinished runs, if it was attempted before and now waits for another attempt.
fn waiting_rerun(state: &TaskState, run: RunRef) -> Option<LiveFire> {
    let is_waiting_rerun = |live: &LiveFire| live.attempts > 0 && !is_under_way(state, live);
    state
        .live
        .iter()
        .copied()
        .find(|live| state.run(live.fire) == run && is_waiting_rerun(live))
}

/// For a recurring task, replaces the failures that no longer fit into the size-limited list `state.failed` with one
/// outcome that counts them.
///
/// `open_before` is that list before the current operation, and `first_new` is the index of the first outcome that the
/// operation added.
fn summarise_evicted_failures(state: &mut TaskState, open_before: &[Outcome], first_new: usize) {
    if !state.is_recurring() {
        return;
    }

    // Some cancelled runs count as failures. One operation can cancel so many that the first are evicted at once.
    let cancelled = state.outcomes[first_new..]
        .iter()
        .filter(|outcome| is_cancellation_kept_as_failure(outcome));
    let mut dropped = open_before
        .iter()
        .chain(cancelled)
        .filter(|failed| is_dropped(state, failed));
    let Some(&oldest) = dropped.next() else { return };

    // Only a task with a fixed delay between its runs has its summary closed by a later success.
    let closes_on_later_success = state.has_fixed_delay();
    let summary = summary_of(oldest, dropped, closes_on_later_success);

    // The summary is kept in addition to the list's limit.
    state.failed.insert(0, summary);
}

/// Merges failed runs into one outcome that counts them.
fn summary_of<'o>(oldest: Outcome, later: impl Iterator<Item = &'o Outcome>, closes_on_later_success: bool) -> Outcome {
    // A failure with no attempts is how the list marks a summary (see `Outcome::is_count`).
    let mut summary = Outcome {
        attempts: 0,
        verdict: Verdict::Failed,
        ..oldest
    };
    let mut is_any_in_doubt = oldest.is_in_doubt();
    for failed in later {
        summary.count += failed.count;
        summary.at_ms = summary.at_ms.max(failed.at_ms);
        is_any_in_doubt |= failed.is_in_doubt();
    }

    // If the result of any run is unknown (in doubt), a person must check it. This flag marks the whole summary as in
    // doubt, which stops a later success from closing it.
    summary.has_reported_doubt |= is_any_in_doubt && closes_on_later_success;
    summary
}

/// Whether `outcome` cancels a redrive, or a backfill because of an edit. Either leaves an open failure.
fn is_cancellation_kept_as_failure(outcome: &Outcome) -> bool {
    let is_edited_backfill = outcome.reason == Reason::Updated && outcome.fire.is_backfill();
    outcome.verdict == Verdict::Cancelled && (outcome.fire.trigger.is_redrive() || is_edited_backfill)
}

/// Whether a failure has left the task's list without being resolved.
fn is_dropped(state: &TaskState, failed: &Outcome) -> bool {
    let is_listed = state.failed.iter().any(|open| open.run() == failed.run());
    !is_listed && (failed.is_count() || state.tracking.resolution(failed.run()).is_none())
}

/// Builds the outcome of a run that was sent and fails at `at_ms`.
pub(crate) fn failure(state: &TaskState, fire: FireKey, attempts: u16, (at_ms, reason): (u64, Reason)) -> Outcome {
    Outcome {
        fire,
        revision: state.revision,
        count: 1,
        attempts,
        verdict: Verdict::Failed,
        reason,
        is_sent: true,
        at_ms,
        edits: state.revision - state.tracking.id_revision(state.revision),
        has_reported_doubt: false,
    }
}

/// Builds the outcome of a run that succeeds at `at_ms`.
fn successful_outcome(state: &TaskState, run: &LiveFire, at_ms: u64, reason: Reason) -> Outcome {
    Outcome {
        verdict: Verdict::Delivered,
        ..failure(state, run.fire, run.attempts, (at_ms, reason))
    }
}

/// Ends an unfinished run with `outcome` instead of attempting it again.
pub(crate) fn end_early(state: &mut TaskState, outcome: Outcome, expire_ms: u64, tally: &mut Tally) {
    debug_assert_eq!(state.life, Life::Pending);
    state.live.retain(|live| live.fire != outcome.fire);
    state.end_job(outcome.fire, outcome.attempts, outcome.reason);
    conclude(state, outcome, tally);
    finish_if_done(state, expire_ms);
}

/// Cancels the selected ones of the task's unfinished runs. The schedule's next due time stays.
pub(crate) fn cancel_runs(
    state: &mut TaskState,
    is_selected: impl Fn(&LiveFire) -> bool,
    (at_ms, reason): (u64, Reason),
    tally: &mut Tally,
) {
    cancel(state, |run| !is_selected(run), None, (at_ms, reason), tally);
}
