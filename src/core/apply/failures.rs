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
    /// Updates the task's open failures (failed runs that still need attention) after an operation. Closes those whose
    /// work is now done, and summarises those that no longer fit into the list.
    ///
    /// `open_before` is the list before the operation. The operation's own outcomes are `state.outcomes[first_new..]`.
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
    pub(crate) fn record_late_success(
        &mut self,
        key: TaskKey,
        run: RunRef,
        (at_ms, reason): (u64, Reason),
        expire_ms: u64,
    ) -> Result<(), V::Error> {
        let (loaded, tally) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };

        let resolved_by = state.tracking.resolution(run).map(|resolution| resolution.by);
        let recorded_outcome = latest_outcome_of(state, run);
        let is_duplicate_report = resolved_by == Some(ResolvedBy::LateSuccess)
            || recorded_outcome.is_some_and(|outcome| outcome.verdict == Verdict::Delivered);
        if is_duplicate_report {
            return Ok(());
        }

        resolve_as_late_success(state, run, at_ms);

        // Later runs get this run's due time in their `{{last_success}}` placeholder.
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

        // A run that was cancelled before it was due or attempted has not failed, so it needs no recovery alert.
        let unsuccessful_outcome = recorded_outcome.filter(Outcome::is_undone);
        if let Some(outcome) = unsuccessful_outcome {
            self.raise_late_success(key, &outcome, at_ms, reason)?;
        }
        Ok(())
    }

    /// Closes the open failures whose work other runs have done. Also cancels their manual retries, unless those have
    /// started.
    fn close_failures_done_by_other_runs(&mut self, key: TaskKey, at_ms: u64) -> Result<(), V::Error> {
        // A callback with the `{{last_success}}` placeholder processes everything since the previous success. Its
        // success therefore also does the work of the failed runs before it.
        let is_template = self.state_mut(key).is_some_and(|state| state.extract.is_template);
        let success_covers_earlier = is_template
            && self
                .definition(key)?
                .is_some_and(|task| uses_last_success(&task.definition.callback));

        let (loaded, tally) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };
        let mut has_cancelled_retry = false;

        for FailedRun { run, queued_retry } in closable_failures(state) {
            let Some(resolved_by) = find_resolution(state, run, success_covers_earlier, at_ms) else {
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

/// Finds the latest outcome of `run` in the task's history, or else among its open failures.
fn latest_outcome_of(state: &TaskState, run: RunRef) -> Option<Outcome> {
    let mut outcomes = state.failed.iter().chain(&state.outcomes);
    outcomes.rfind(|outcome| outcome.run() == run).copied()
}

/// Closes the failure of `run` with the reason `LateSuccess`. This replaces any earlier reason, so that a second report
/// of the same success is recognised as a duplicate.
fn resolve_as_late_success(state: &mut TaskState, run: RunRef, at_ms: u64) {
    state
        .tracking
        .edit(|tracked| tracked.resolutions.retain(|known| known.run != run));
    state.resolve(run, ResolvedBy::LateSuccess, at_ms, NO_NOTE);
}

/// Handles the manual retries (redrives) that have just ended, whose outcomes are in `state.outcomes[first_new..]`.
///
/// Starting a retry takes the failure out of `state.failed`. If the retry has succeeded, the failure is now marked as
/// resolved. Otherwise it goes back into that list.
fn record_manual_retry_results(state: &mut TaskState, first_new: usize, at_ms: u64) {
    for index in first_new..state.outcomes.len() {
        let outcome = state.outcomes[index];
        if !outcome.fire.trigger.is_redrive() {
            continue;
        }

        if outcome.verdict == Verdict::Delivered {
            state.resolve(outcome.run(), ResolvedBy::Redrive, at_ms, NO_NOTE);
        } else if !state.failed.contains(&outcome) {
            // The retry was cancelled or skipped. One that has failed is in the list already, like any failed run.
            keep_failed(state, outcome);

            // A finished task must not expire before its failure does.
            state.expire_ms = state.expire_ms.map(|expire_ms| expire_ms.max(at_ms + FAILED_MS_MAX));
        }
    }
}

struct FailedRun {
    run: RunRef,
    /// The retry that a client has requested, if that has not started yet.
    queued_retry: Option<FireKey>,
}

/// Lists the failed runs that another run's success could close: the open failures, and those whose manual retry
/// (redrive) has not started yet.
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

    // A run that is being retried has moved from `state.failed` to `state.live`, the list of unfinished runs.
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

/// Returns the reason for which the failure of `run` can be closed at `at_ms`, or `None` if it must stay open.
///
/// `success_covers_earlier` means that a successful run also does the work of the failed runs before it. For example,
/// Tuesday's run processes Monday's data too.
fn find_resolution(state: &TaskState, run: RunRef, success_covers_earlier: bool, at_ms: u64) -> Option<ResolvedBy> {
    if let Some(resolution) = state.tracking.resolution(run) {
        return Some(resolution.by);
    }
    if is_done_by_backfill(state, run, at_ms) {
        return Some(ResolvedBy::Backfill);
    }
    if is_done_by_rescheduled_one_shot(state, run) {
        return Some(ResolvedBy::LaterRun);
    }

    let is_covered_by_later_success =
        success_covers_earlier && !run.is_backfill() && state.last_success_ms() >= Some(run.due_ms);
    is_covered_by_later_success.then_some(ResolvedBy::LaterRun)
}

/// Whether a successful backfill of the same due time has done the work of the failed `run`. `at_ms` is the time of the
/// current operation.
fn is_done_by_backfill(state: &TaskState, run: RunRef, at_ms: u64) -> bool {
    let mut backfills =
        successes(state).filter(|success| success.fire.is_backfill() && success.fire.due_ms == run.due_ms);
    if run.is_scheduled() {
        return backfills.next().is_some();
    }

    // A client starts a backfill in order to repeat earlier work. An old success therefore does not close a failed
    // backfill: only one that has just happened does.
    run.is_backfill() && backfills.any(|backfill| backfill.at_ms == at_ms)
}

/// Whether the task is a one-shot that was rescheduled after `run`, and has then succeeded. Retrying `run` would only
/// send the same request again.
fn is_done_by_rescheduled_one_shot(state: &TaskState, run: RunRef) -> bool {
    is_one_shot_without_placeholders(state)
        && was_rescheduled_since(state, run)
        && successes(state).any(|success| success.run().is_scheduled() && success.fire.due_ms > run.due_ms)
}

fn successes(state: &TaskState) -> impl Iterator<Item = &Outcome> {
    state
        .outcomes
        .iter()
        .filter(|outcome| outcome.verdict == Verdict::Delivered)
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

/// Adds one summary entry to a recurring task's `state.failed`, which counts the failures that the current operation
/// has evicted from that size-limited list.
///
/// `open_before` is the list before the operation. The operation's own outcomes are `state.outcomes[first_new..]`.
fn summarise_evicted_failures(state: &mut TaskState, open_before: &[Outcome], first_new: usize) {
    if !state.is_recurring() {
        return;
    }

    // Some cancelled runs count as failures. An operation that cancels many can evict some of those too.
    let cancelled = state.outcomes[first_new..]
        .iter()
        .filter(|outcome| is_cancellation_kept_as_failure(outcome));
    let mut evicted = open_before
        .iter()
        .chain(cancelled)
        .filter(|failed| was_evicted(state, failed));
    let Some(&oldest) = evicted.next() else { return };

    // If the task has a fixed delay between its runs, its next success closes the summary.
    let closes_on_later_success = state.has_fixed_delay();
    let summary = merge_failures(oldest, evicted, closes_on_later_success);

    // Insert directly, because the summary may exceed the list's size limit.
    state.failed.insert(0, summary);
}

/// Merges failed runs into one summary outcome, which has their total count and the time of the latest.
///
/// `closes_on_later_success` says whether the task's next success would close the summary automatically.
fn merge_failures<'o>(
    oldest: Outcome,
    later: impl Iterator<Item = &'o Outcome>,
    closes_on_later_success: bool,
) -> Outcome {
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

    // A run is in doubt if nobody knows whether it did its work, so a person must check it. Marking the summary as in
    // doubt prevents it from being closed automatically.
    if is_any_in_doubt && closes_on_later_success {
        summary.has_reported_doubt = true;
    }
    summary
}

/// Whether `outcome` cancels a redrive, or a backfill because of an edit. Either leaves an open failure.
fn is_cancellation_kept_as_failure(outcome: &Outcome) -> bool {
    let is_edited_backfill = outcome.reason == Reason::Updated && outcome.fire.is_backfill();
    outcome.verdict == Verdict::Cancelled && (outcome.fire.trigger.is_redrive() || is_edited_backfill)
}

/// Whether a failure has left the task's list without being resolved.
fn was_evicted(state: &TaskState, failed: &Outcome) -> bool {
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
