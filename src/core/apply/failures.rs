//! Maintains a task's open failures: its failed runs that still need attention. A failure stays open until its work is
//! done, or a person marks it as resolved.

use crate::apply::fire::{cancel, conclude, finish_if_done};
use crate::apply::{Batch, Tally, View};
use crate::history::ApplyRule;
use crate::reason::Reason;
use crate::task::{FireKey, Life, LiveFire, Outcome, Phase, RunRef, TaskState, Trigger, Verdict};
use crate::template::uses_last_success;
use xcron_types::id::TaskKey;
use xcron_types::limits::FAILED_MS_MAX;
use xcron_types::v1::ResolvedBy;

/// Only a person who resolves a failure leaves a note.
pub(crate) const NO_NOTE: &str = "";

impl<V: View> Batch<'_, V> {
    /// Updates the task's open failures (failed runs that still need attention) after an operation.
    ///
    /// The operation has already added its own failures to the recent ones. `failures_before` has that list's entries
    /// from before the operation, and for an undelete also the failures that it has added. The outcomes of the runs
    /// that the operation has ended are in `state.outcomes`, from the index `first_new_outcome` on.
    pub(crate) fn track_failures(
        &mut self,
        key: TaskKey,
        failures_before: &[Outcome],
        first_new_outcome: usize,
    ) -> Result<(), V::Error> {
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        let new_outcomes = &state.outcomes[first_new_outcome..];
        let Some(operation_ms) = new_outcomes.last().map(|outcome| outcome.at_ms) else {
            // No run has ended, so nothing has changed.
            return Ok(());
        };

        // A manual retry that has ended either closes its failure or leaves it open.
        self.record_manual_retry_results(key, first_new_outcome, operation_ms)?;
        self.keep_lost_runs(key, first_new_outcome)?;
        if self
            .state_mut(key)
            .is_none_or(|state| state.open_failures().count() == 0)
        {
            return Ok(());
        }

        self.keep_evicted_failures(key, failures_before, first_new_outcome)?;

        // A failure needs no more attention once another run, such as a backfill, has done its work.
        self.close_failures_done_by_other_runs(key, operation_ms)?;
        self.close_failures_before_success(key, first_new_outcome)?;
        self.maintain_failure_ranges(key, operation_ms)
    }

    /// If only the task's newest due time counts, lets a success among the outcomes from `first_new_outcome` on close
    /// the failures of earlier due times. A failure in doubt may have left half of its work behind, so it stays open.
    fn close_failures_before_success(&mut self, key: TaskKey, first_new_outcome: usize) -> Result<(), V::Error> {
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        let is_success = |outcome: &&Outcome| {
            let fire = outcome.fire;
            outcome.verdict == Verdict::Delivered && fire.trigger != Trigger::Result && !fire.has_own_body()
        };
        let Some(&success) = state.outcomes[first_new_outcome..].iter().rfind(is_success) else {
            return Ok(());
        };
        if !self.follows(ApplyRule::FiveRules)? || self.keeps_every_failure(key)? {
            return Ok(());
        }

        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        let is_made_up_for = |failed: &Outcome| {
            failed.run().is_scheduled()
                && failed.fire.due_ms < success.fire.due_ms
                && !failed.is_in_doubt()
                && failed.reason != Reason::Unknown
        };
        for failed in state.failures.take_recent(is_made_up_for) {
            state.resolve(failed.run(), ResolvedBy::LaterRun, success.at_ms, NO_NOTE);
        }
        Ok(())
    }

    /// Handles the manual retries (redrives) that have just ended. Their outcomes start at the index `first_new_outcome`.
    ///
    /// Starting a retry takes the original failure out of the recent ones. If the retry has succeeded, that failure is now
    /// marked as resolved. Otherwise the retry's own outcome takes its place in the list.
    pub(super) fn record_manual_retry_results(
        &mut self,
        key: TaskKey,
        first_new_outcome: usize,
        at_ms: u64,
    ) -> Result<(), V::Error> {
        let knows_own_cancels = self.follows(ApplyRule::FiveRules)?;
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };

        for index in first_new_outcome..state.outcomes.len() {
            let outcome = state.outcomes[index];
            if !outcome.fire.trigger.is_redrive() {
                continue;
            }

            if outcome.verdict == Verdict::Delivered {
                state.resolve(outcome.run(), ResolvedBy::Redrive, at_ms, NO_NOTE);
            } else if !state.failures.recent().contains(&outcome) {
                // The retry was cancelled or skipped. Had it failed, it would have been added to the list when it ended.
                state.failures.open(outcome);

                // Whoever cancels a retry does not want the waiting ones to take its place. But if its run is resolved or in
                // doubt, xcron itself has cancelled it.
                let is_own_cancel =
                    knows_own_cancels && (outcome.has_reported_doubt || state.tracking.is_resolved(outcome.run()));
                if outcome.verdict == Verdict::Cancelled && !is_own_cancel {
                    state.failures.cancel_requested_retries();
                }

                // A failure can be retried for `FAILED_MS_MAX`, so keep a finished task at least that long.
                state.expire_ms = state.expire_ms.map(|expire_ms| expire_ms.max(at_ms + FAILED_MS_MAX));
            }
        }
        Ok(())
    }

    /// Handles the failures that an operation has evicted from the size-limited list of recent ones. A task that keeps
    /// every failure moves them into its ranges, and any other recurring task counts them.
    fn keep_evicted_failures(
        &mut self,
        key: TaskKey,
        failures_before: &[Outcome],
        first_new_outcome: usize,
    ) -> Result<(), V::Error> {
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        let new_outcomes = &state.outcomes[first_new_outcome..];
        let mut evicted: Vec<Outcome> = evicted_failures(state, failures_before, new_outcomes)
            .copied()
            .collect();
        if evicted.is_empty() {
            return Ok(());
        }

        let keeps_every_failure = self.keeps_every_failure(key)?;
        let follows_five_rules = self.follows(ApplyRule::FiveRules)?;
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        if keeps_every_failure {
            for failure in evicted.extract_if(.., |failure| !failure.is_count()) {
                state.failures.open_in_ranges(failure);
            }
        }
        if state.is_recurring() {
            let may_be_closed_by_success = state.has_fixed_delay() || (follows_five_rules && !keeps_every_failure);
            summarise_evicted_failures(state, &evicted, may_be_closed_by_success);
        }
        Ok(())
    }

    /// Records that a failed or cancelled run has succeeded after all: closes its open failure, drops any further
    /// attempt that is waiting, and raises recovery alerts. If the task then has no work left, it finishes and is kept
    /// until `expire_ms`.
    pub(crate) fn record_late_success(
        &mut self,
        key: TaskKey,
        run: RunRef,
        (at_ms, reason): (u64, Reason),
        expire_ms: u64,
    ) -> Result<(), V::Error> {
        let (loaded, metrics) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };

        let earlier_outcome = latest_outcome_of(state, run);
        let has_succeeded_before = earlier_outcome.is_some_and(|outcome| outcome.verdict == Verdict::Delivered);
        if has_succeeded_before || is_resolved_as_late_success(state, run) {
            return Ok(());
        }

        resolve_as_late_success(state, run, at_ms);

        // Later callbacks may report this run as their `{{last_success}}`.
        update_last_success_placeholder(state, run);

        // Another attempt of this run (a rerun) would repeat the work, so end the run as successful. `end_early` also
        // finishes the task if that was its last run.
        if let Some(rerun) = waiting_rerun(state, run) {
            let outcome = successful_outcome(state, &rerun, at_ms, reason);
            end_early(state, outcome, expire_ms, metrics);
        }

        // The dispatcher may have queued the rerun already, and must not send it.
        loaded.refresh_dispatcher();

        // This success may have done the work of other failed runs too.
        self.close_failures_done_by_other_runs(key, at_ms)?;
        self.maintain_failure_ranges(key, at_ms)?;

        if let Some(failure) = earlier_outcome.filter(needs_recovery_alert) {
            self.raise_late_success(key, &failure, at_ms, reason)?;
        }
        Ok(())
    }

    /// Cancels the queued manual retry of `run`, because whoever asked for it did not know that the work may be done.
    /// The retry's outcome becomes the open failure, and is in doubt.
    pub(crate) fn cancel_retry_of_doubtful_run(
        &mut self,
        key: TaskKey,
        run: RunRef,
        at_ms: u64,
    ) -> Result<(), V::Error> {
        let (loaded, metrics) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };

        let was_known = state
            .open_failures()
            .get(run)
            .is_some_and(|failure| failure.outcome.has_reported_doubt);
        if was_known {
            return Ok(());
        }

        let is_unsent_retry = |live: &&LiveFire| {
            live.fire.trigger.is_redrive() && state.run(live.fire) == run && matches!(live.phase, Phase::Queued { .. })
        };
        let Some(&retry) = state.live.iter().find(is_unsent_retry) else {
            return Ok(());
        };

        cancel_queued_retry(state, retry.fire, at_ms, metrics);
        if let Some(cancelled) = state.outcomes.iter_mut().rfind(|outcome| outcome.fire == retry.fire) {
            cancelled.has_reported_doubt = true;
        }

        // The dispatcher may be about to send the retry.
        loaded.refresh_dispatcher();
        Ok(())
    }

    /// Closes the open failures whose work another run has done, such as a backfill of the same due time. A manual
    /// retry of such a failure is cancelled, unless it has started.
    fn close_failures_done_by_other_runs(&mut self, key: TaskKey, at_ms: u64) -> Result<(), V::Error> {
        let success_covers_earlier = self.success_covers_earlier_runs(key)?;
        let (loaded, metrics) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };

        let mut has_cancelled_retry = false;
        for FailedRun { run, queued_retry } in failures_not_being_retried(state) {
            let Some(resolved_by) = find_resolution(state, run, success_covers_earlier, at_ms) else {
                // Nothing has done this run's work yet.
                continue;
            };
            state.resolve(run, resolved_by, at_ms, NO_NOTE);

            if let Some(retry) = queued_retry {
                cancel_queued_retry(state, retry, at_ms, metrics);
                has_cancelled_retry = true;
            }
        }

        // The dispatcher may be about to send a retry that was just cancelled.
        if has_cancelled_retry {
            loaded.refresh_dispatcher();
        }
        Ok(())
    }

    /// Whether a successful run of the task also does the work of the failed runs before it. It does if the callback
    /// has the `{{last_success}}` placeholder, because the receiver then processes everything since that time.
    fn success_covers_earlier_runs(&mut self, key: TaskKey) -> Result<bool, V::Error> {
        // Only templates have placeholders. The state has a copy of that flag, which saves reading the definition.
        let is_template = self
            .state_mut(key)
            .is_some_and(|state| state.definition_summary.is_template);
        if !is_template {
            return Ok(false);
        }

        let task = self.definition(key)?;
        Ok(task.is_some_and(|task| uses_last_success(&task.definition.callback)))
    }
}

/// Finds the latest outcome of `run` in the task's history, or else among its open failures.
fn latest_outcome_of(state: &TaskState, run: RunRef) -> Option<Outcome> {
    let mut outcomes = state.failures.recent().iter().chain(&state.outcomes);
    let latest = outcomes.rfind(|outcome| outcome.run() == run).copied();
    latest.or_else(|| state.failures.ranges().get(run))
}

/// Whether a late success of `run` has been recorded already.
fn is_resolved_as_late_success(state: &TaskState, run: RunRef) -> bool {
    let resolution = state.tracking.resolution(run);
    resolution.is_some_and(|resolution| resolution.by == ResolvedBy::LateSuccess)
}

/// Whether a late success after this `outcome` is a recovery from a failure. It is not if the run was cancelled before
/// it was due or attempted, because nothing had gone wrong then.
fn needs_recovery_alert(outcome: &Outcome) -> bool {
    outcome.is_undone()
}

/// Gives later runs the due time of the successful `run` in their `{{last_success}}` placeholder, unless they have a
/// later time already. Backfills and runs with their own body do not count.
fn update_last_success_placeholder(state: &mut TaskState, run: RunRef) {
    let has_placeholders = state.definition_summary.is_template;
    if has_placeholders && run.continues_last_success() {
        let placeholder_values = &mut state.templated;
        placeholder_values.note_success(Some(run.due_ms));
    }
}

/// Closes the failure of `run` with the reason `LateSuccess`. This replaces any earlier reason, so that a second report
/// of the same success is recognised as a duplicate.
fn resolve_as_late_success(state: &mut TaskState, run: RunRef, at_ms: u64) {
    state
        .tracking
        .edit(|tracked| tracked.resolutions.retain(|known| known.run != run));
    state.resolve(run, ResolvedBy::LateSuccess, at_ms, NO_NOTE);
}

struct FailedRun {
    run: RunRef,
    /// The retry that a client has requested, if that has not started yet.
    queued_retry: Option<FireKey>,
}

/// Lists the failed runs that no receiver is working on: the open failures, and those whose manual retry (redrive) is
/// still queued.
fn failures_not_being_retried(state: &TaskState) -> Vec<FailedRun> {
    let mut failures = Vec::new();
    for failed in state.failures.recent() {
        // A summary stands for many old failures, whose runs are no longer known.
        let is_summary = failed.is_count();
        if !is_summary {
            failures.push(FailedRun {
                run: failed.run(),
                queued_retry: None,
            });
        }
    }

    // Of the many failures in ranges, only those that a backfill has repeated can have been done.
    let backfills = successes(state).filter(|success| success.fire.is_backfill());
    for failed in backfills.filter_map(|backfill| state.failures.ranges().get_scheduled(backfill.fire.due_ms)) {
        failures.push(FailedRun {
            run: failed.run(),
            queued_retry: None,
        });
    }

    // A run that is being retried has left the recent failures, and is among the unfinished runs.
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
fn cancel_queued_retry(state: &mut TaskState, retry: FireKey, at_ms: u64, metrics: &mut Tally) {
    cancel_runs(state, |live| live.fire == retry, (at_ms, Reason::Cancelled), metrics);
    finish_if_done(state, at_ms.saturating_add(FAILED_MS_MAX));
}

/// Returns the reason for which the failure of `run` can be closed at `at_ms`, or `None` if it must stay open.
///
/// `success_covers_earlier` means that a successful run also does the work of the failed runs before it. For example,
/// Tuesday's run processes Monday's data too.
fn find_resolution(state: &TaskState, run: RunRef, success_covers_earlier: bool, at_ms: u64) -> Option<ResolvedBy> {
    // The record of an earlier resolution also closes a later failure of the same run.
    if let Some(resolution) = state.tracking.resolution(run) {
        return Some(resolution.by);
    }
    if run.has_own_body() {
        return None;
    }
    if is_done_by_backfill(state, run, at_ms) {
        return Some(ResolvedBy::Backfill);
    }
    if is_done_by_rescheduled_one_shot(state, run) {
        return Some(ResolvedBy::LaterRun);
    }

    // A backfill repeats one particular due time on request, so a later run does not replace it.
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
    !state.is_recurring() && !state.definition_summary.is_template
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

/// Keeps a count of the failures that an operation has evicted from the size-limited list of recent ones, by adding one
/// summary entry for them.
fn summarise_evicted_failures(state: &mut TaskState, evicted: &[Outcome], may_be_closed_by_success: bool) {
    let Some(mut summary) = merge_failures(evicted.iter()) else {
        return;
    };

    // A success closes only the failures that are not marked as in doubt.
    if summary.includes_run_in_doubt && may_be_closed_by_success {
        summary.entry.has_reported_doubt = true;
    }

    state.failures.open_summary(summary.entry);
}

/// Lists the failures that an operation has evicted from the size-limited list of recent ones, oldest first.
fn evicted_failures<'a>(
    state: &'a TaskState,
    failures_before: &'a [Outcome],
    new_outcomes: &'a [Outcome],
) -> impl Iterator<Item = &'a Outcome> {
    // One operation can cancel more runs than fit into the list, and so evict failures that it has just added.
    let just_added = new_outcomes
        .iter()
        .filter(|outcome| is_cancellation_kept_as_failure(outcome));

    let candidates = failures_before.iter().chain(just_added);
    candidates.filter(move |failure| was_evicted(state, failure))
}

/// Several failed runs, merged into one entry for the list of open failures.
struct FailureSummary {
    entry: Outcome,
    /// Whether any of the runs may have done its work after all, so that a person must check it.
    includes_run_in_doubt: bool,
}

/// Merges `failures` into one summary, which has their total count and the time of the latest. `None` if there are no
/// failures.
fn merge_failures<'o>(mut failures: impl Iterator<Item = &'o Outcome>) -> Option<FailureSummary> {
    let oldest = failures.next()?;
    let mut summary = FailureSummary {
        entry: to_summary_entry(oldest),
        includes_run_in_doubt: oldest.is_in_doubt(),
    };

    for failure in failures {
        summary.entry.count += failure.count;
        summary.entry.at_ms = summary.entry.at_ms.max(failure.at_ms);
        summary.includes_run_in_doubt |= failure.is_in_doubt();
    }
    Some(summary)
}

/// Returns a copy of `failure` that is marked as a summary entry. The stored format has no flag for that, so a summary
/// is stored as a failure with no attempts. [`Outcome::is_count`] tests for this.
fn to_summary_entry(failure: &Outcome) -> Outcome {
    Outcome {
        attempts: 0,
        verdict: Verdict::Failed,
        ..*failure
    }
}

/// Whether `outcome` cancels a redrive, or a backfill because of an edit. Either leaves an open failure.
fn is_cancellation_kept_as_failure(outcome: &Outcome) -> bool {
    let is_edited_backfill = outcome.reason == Reason::Updated && outcome.fire.is_backfill();
    outcome.verdict == Verdict::Cancelled && (outcome.fire.trigger.is_redrive() || is_edited_backfill)
}

/// Whether a failure has left the task's list without being resolved.
fn was_evicted(state: &TaskState, failed: &Outcome) -> bool {
    let is_listed = state.failures.recent().iter().any(|open| open.run() == failed.run());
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
pub(crate) fn end_early(state: &mut TaskState, outcome: Outcome, expire_ms: u64, metrics: &mut Tally) {
    debug_assert_eq!(state.life, Life::Pending);
    state.live.retain(|live| live.fire != outcome.fire);
    state.end_job(outcome.fire, outcome.attempts, outcome.reason);
    conclude(state, outcome, metrics);
    finish_if_done(state, expire_ms);
}

/// Cancels the selected ones of the task's unfinished runs. The schedule's next due time stays.
pub(crate) fn cancel_runs(
    state: &mut TaskState,
    is_selected: impl Fn(&LiveFire) -> bool,
    (at_ms, reason): (u64, Reason),
    metrics: &mut Tally,
) {
    cancel(state, |run| !is_selected(run), None, (at_ms, reason), metrics);
}
