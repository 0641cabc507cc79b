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
const NO_NOTE: &str = "";

impl<V: View> Batch<'_, V> {
    /// Updates the task's open failures (failed runs that still need attention) after an operation. `open_before` lists
    /// the failures that were open before it, and `first_new` is the index of the first outcome that it added.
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

        // A redrive (a retry that a user requested) closes its failure if it succeeds, and reopens it otherwise.
        for index in first_new..state.outcomes.len() {
            let outcome = state.outcomes[index];
            if !outcome.fire.trigger.is_redrive() {
                continue;
            }

            if outcome.verdict == Verdict::Delivered {
                state.resolve(outcome.run(), ResolvedBy::Redrive, at_ms, NO_NOTE);
            } else if !state.failed.contains(&outcome) {
                keep_failed(state, outcome);
                state.expire_ms = state.expire_ms.map(|expire_ms| expire_ms.max(at_ms + FAILED_MS_MAX));
            }
        }

        if state.open_failures() == 0 {
            return Ok(());
        }
        count_dropped(state, open_before, first_new);
        self.close_covered(key, at_ms)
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
        let (touched, tally) = self.touch(key)?;
        let Some(state) = &mut touched.after else { return Ok(()) };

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
        if state.extract.is_template && !run.is_backfill() {
            state.templated.note_success(Some(run.due_ms));
        }

        // A rerun that is still waiting would repeat the work.
        let rerun = state
            .live
            .iter()
            .find(|live| state.run(live.fire) == run && live.attempts > 0 && !has_started(state, live));
        if let Some(&rerun) = rerun {
            let outcome = Outcome {
                verdict: Verdict::Delivered,
                ..failure(state, rerun.fire, rerun.attempts, (at_ms, reason))
            };
            end_early(state, outcome, expire_ms, tally);
        }

        // Withdraw the task's queued attempts, unless an at-most-once attempt is already committed to being sent.
        touched.is_cancelled |= state.claimed().is_none();

        self.close_covered(key, at_ms)?;
        if let Some(outcome) = recorded_outcome
            && outcome.is_undone()
        {
            self.raise_late_success(key, &outcome, at_ms, reason)?;
        }
        Ok(())
    }

    /// Closes the open failures whose work other runs have done, and cancels their redrives (retries that a user
    /// requested) that have not started.
    fn close_covered(&mut self, key: TaskKey, at_ms: u64) -> Result<(), V::Error> {
        // A run that uses `last_success` covers all the time since the previous success, including that of failed runs.
        let is_template = self.state_mut(key).is_some_and(|state| state.extract.is_template);
        let success_covers_earlier = is_template
            && self
                .definition(key)?
                .is_some_and(|task| uses_last_success(&task.definition.callback));

        let (touched, tally) = self.touch(key)?;
        let Some(state) = &mut touched.after else { return Ok(()) };

        for (run, redrive) in closable_failures(state) {
            let Some(resolved_by) = covered_by(state, run, success_covers_earlier, at_ms) else {
                continue;
            };
            state.resolve(run, resolved_by, at_ms, NO_NOTE);

            if let Some(fire) = redrive {
                let is_kept = |live: &LiveFire| live.fire != fire;
                cancel(state, is_kept, None, (at_ms, Reason::Cancelled), tally);
                finish_if_done(state, at_ms.saturating_add(FAILED_MS_MAX));

                // Withdraw the task's queued attempts, unless an at-most-once attempt is already committed.
                touched.is_cancelled |= state.claimed().is_none();
            }
        }
        Ok(())
    }
}

/// The failed runs that another run can close, each with its waiting redrive if it has one.
fn closable_failures(state: &TaskState) -> Vec<(RunRef, Option<FireKey>)> {
    let mut failures = Vec::new();
    for failed in &state.failed {
        if !failed.is_count() {
            failures.push((failed.run(), None));
        }
    }

    for live in &state.live {
        if live.fire.trigger.is_redrive() && !has_started(state, live) {
            failures.push((state.run(live.fire), Some(live.fire)));
        }
    }
    failures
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

    // A failed backfill is resolved only by one that succeeds now. An earlier success does not count, because the
    // client asked for this due time again.
    let is_backfilled = successes()
        .filter(|success| success.fire.is_backfill() && success.fire.due_ms == run.due_ms)
        .any(|backfill| run.is_scheduled() || (run.is_backfill() && backfill.at_ms == at_ms));
    if is_backfilled {
        return Some(ResolvedBy::Backfill);
    }

    // If a one-shot task was rescheduled and then delivered, a redrive of its earlier failure would only repeat that
    // request.
    let is_plain_timer = !state.is_recurring() && !state.extract.is_template;
    let was_rescheduled = run.is_scheduled() && state.tracking.id_revision(state.revision) > run.revision();
    if is_plain_timer
        && was_rescheduled
        && successes().any(|success| success.run().is_scheduled() && success.fire.due_ms > run.due_ms)
    {
        return Some(ResolvedBy::LaterRun);
    }

    let is_covered_by_later_success =
        success_covers_earlier && !run.is_backfill() && state.last_success_ms() >= Some(run.due_ms);
    is_covered_by_later_success.then_some(ResolvedBy::LaterRun)
}

/// Whether a receiver may be working on this run. A receiver that uses claims (it asks for the exclusive right to run
/// each job) starts no work before its first report.
fn has_started(state: &TaskState, live: &LiveFire) -> bool {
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

/// For a recurring task, replaces the failures that no longer fit into the size-limited list `state.failed` with one
/// outcome that counts them.
///
/// `open_before` is that list before the current operation, and `first_new` is the index of the first outcome that the
/// operation added.
fn count_dropped(state: &mut TaskState, open_before: &[Outcome], first_new: usize) {
    if !state.is_recurring() {
        return;
    }

    let cancelled = state.outcomes[first_new..]
        .iter()
        .filter(|outcome| is_cancelled_replay(outcome));
    let mut dropped = open_before
        .iter()
        .chain(cancelled)
        .filter(|failed| is_dropped(state, failed));
    let Some(&oldest) = dropped.next() else { return };

    // A failure with no attempts is how the list marks a summary (see `Outcome::is_count`).
    let mut summary = Outcome {
        attempts: 0,
        verdict: Verdict::Failed,
        ..oldest
    };
    let mut is_any_in_doubt = oldest.is_in_doubt();
    for failed in dropped {
        summary.count += failed.count;
        summary.at_ms = summary.at_ms.max(failed.at_ms);
        is_any_in_doubt |= failed.is_in_doubt();
    }

    // With a fixed delay, a later success closes the count unless the count is in doubt.
    summary.has_reported_doubt |= is_any_in_doubt && state.has_fixed_delay();
    state.failed.insert(0, summary);
}

/// Whether `outcome` cancels a redrive, or a backfill because of an edit. Either leaves an open failure.
fn is_cancelled_replay(outcome: &Outcome) -> bool {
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

/// Ends an unfinished run with `outcome` instead of attempting it again.
pub(crate) fn end_early(state: &mut TaskState, outcome: Outcome, expire_ms: u64, tally: &mut Tally) {
    debug_assert_eq!(state.life, Life::Pending);
    state.live.retain(|live| live.fire != outcome.fire);
    state.end_job(outcome.fire, outcome.attempts, outcome.reason);
    conclude(state, outcome, tally);
    finish_if_done(state, expire_ms);
}
