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

impl<V: View> Batch<'_, V> {
    /// Updates the task's open failures (failed runs that still need attention) after an operation. `before` lists the
    /// failures that were open before it, and `first` is the index of the first outcome that it added.
    pub(crate) fn track_failures(&mut self, key: TaskKey, before: &[Outcome], first: usize) -> Result<(), V::Error> {
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        let Some(at_ms) = state.outcomes[first..].last().map(|outcome| outcome.at_ms) else {
            return Ok(());
        };
        for place in first..state.outcomes.len() {
            let outcome = state.outcomes[place];
            if outcome.fire.trigger.is_redrive() && outcome.verdict == Verdict::Delivered {
                state.resolve(outcome.run(), ResolvedBy::Redrive, at_ms, "");
            } else if outcome.fire.trigger.is_redrive() && !state.failed.contains(&outcome) {
                keep_failed(state, outcome);
                state.expire_ms = state.expire_ms.map(|expire_ms| expire_ms.max(at_ms + FAILED_MS_MAX));
            }
        }
        if state.open_failures() == 0 {
            return Ok(());
        }
        count_dropped(state, before, first);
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
        let is_known = state
            .tracking
            .resolution(run)
            .is_some_and(|known| known.by == ResolvedBy::LateSuccess);
        let ended = state
            .failed
            .iter()
            .chain(&state.outcomes)
            .rfind(|ended| ended.run() == run)
            .copied();
        if is_known || ended.is_some_and(|ended| ended.verdict == Verdict::Delivered) {
            return Ok(());
        }
        // Replace any earlier record of why the run's failure was closed with `LateSuccess`, so that a second report of
        // this success is recognised as a duplicate.
        state
            .tracking
            .edit(|tracked| tracked.resolutions.retain(|known| known.run != run));
        state.resolve(run, ResolvedBy::LateSuccess, at_ms, "");
        if state.extract.is_template && !run.is_backfill() {
            state.templated.note_success(Some(run.due_ms));
        }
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
        touched.is_cancelled |= state.claimed().is_none();
        self.close_covered(key, at_ms)?;
        ended
            .filter(Outcome::is_undone)
            .map_or(Ok(()), |ended| self.raise_late_success(key, &ended, at_ms, reason))
    }

    /// Closes the open failures whose work other runs have done, and cancels their redrives (retries that a user
    /// requested) that have not started.
    fn close_covered(&mut self, key: TaskKey, at_ms: u64) -> Result<(), V::Error> {
        let is_template = self.state_mut(key).is_some_and(|state| state.extract.is_template);
        let has_window = is_template
            && self
                .definition(key)?
                .is_some_and(|task| uses_last_success(&task.definition.callback));
        let (touched, tally) = self.touch(key)?;
        let Some(state) = &mut touched.after else { return Ok(()) };
        let redrives = state
            .live
            .iter()
            .filter(|live| live.fire.trigger.is_redrive() && !has_started(state, live));
        let redrives: Vec<_> = redrives.map(|live| (state.run(live.fire), Some(live.fire))).collect();
        let failed = state.failed.iter().filter(|failed| !failed.is_count());
        for (run, redrive) in failed
            .map(|failed| (failed.run(), None))
            .chain(redrives)
            .collect::<Vec<_>>()
        {
            let Some(by) = covered_by(state, run, has_window, at_ms) else {
                continue;
            };
            state.resolve(run, by, at_ms, "");
            if let Some(fire) = redrive {
                cancel(state, |live| live.fire != fire, None, (at_ms, Reason::Cancelled), tally);
                finish_if_done(state, at_ms.saturating_add(FAILED_MS_MAX));
                touched.is_cancelled |= state.claimed().is_none();
            }
        }
        Ok(())
    }
}

fn covered_by(state: &TaskState, run: RunRef, has_window: bool, at_ms: u64) -> Option<ResolvedBy> {
    // A failed backfill is resolved only by one that succeeds now. An earlier success does not count, because the
    // client asked for this due time again.
    let is_backfill_of = |ended: &Outcome| {
        ended.verdict == Verdict::Delivered
            && ended.fire.is_backfill()
            && ended.fire.due_ms == run.due_ms
            && (run.is_scheduled() || (run.is_backfill() && ended.at_ms == at_ms))
    };
    // If a one-shot task was rescheduled and then delivered, a redrive of its earlier failure would only repeat that
    // request.
    let is_same_request = |ended: &Outcome| {
        ended.verdict == Verdict::Delivered && ended.run().is_scheduled() && ended.fire.due_ms > run.due_ms
    };
    let is_plain_timer = !state.is_recurring()
        && !state.extract.is_template
        && state.tracking.id_revision(state.revision) > run.revision();
    if let Some(known) = state.tracking.resolution(run) {
        Some(known.by)
    } else if state.outcomes.iter().any(is_backfill_of) {
        Some(ResolvedBy::Backfill)
    } else if is_plain_timer && run.is_scheduled() && state.outcomes.iter().any(is_same_request) {
        Some(ResolvedBy::LaterRun)
    } else {
        (has_window && !run.is_backfill() && state.last_success_ms() >= Some(run.due_ms))
            .then_some(ResolvedBy::LaterRun)
    }
}

/// Whether a receiver may be working on this run. A receiver that uses claims (it asks for the exclusive right to run
/// each job) starts no work before its first report.
fn has_started(state: &TaskState, live: &LiveFire) -> bool {
    let uses_claims = state
        .tracking
        .executions
        .iter()
        .any(|execution| execution.claim.is_some());
    live.is_claimed()
        || state
            .jobs
            .get(live.fire)
            .is_some_and(|job| job.heard_ms.is_some() || !uses_claims)
}

/// For a recurring task, replaces the failures that no longer fit into the size-limited list `state.failed` with one
/// outcome that counts them.
fn count_dropped(state: &mut TaskState, before: &[Outcome], first: usize) {
    let is_cut_off = |new: &&Outcome| {
        new.verdict == Verdict::Cancelled
            && (new.fire.trigger.is_redrive() || (new.reason == Reason::Updated && new.fire.is_backfill()))
    };
    let is_dropped = |old: &&Outcome| {
        !state.failed.iter().any(|open| open.run() == old.run())
            && (old.is_count() || state.tracking.resolution(old.run()).is_none())
    };
    let mut dropped = before
        .iter()
        .chain(state.outcomes[first..].iter().filter(is_cut_off))
        .filter(is_dropped);
    let count = dropped.clone().map(|old| old.count).sum();
    let at_ms = dropped.clone().map(|old| old.at_ms).max().unwrap_or(0);
    // With a fixed delay, a later success closes the count unless the count is in doubt.
    let hides_doubt = state.has_fixed_delay() && dropped.clone().any(Outcome::is_in_doubt);
    if let Some(&oldest) = dropped.next().filter(|_| state.is_recurring()) {
        state.failed.insert(
            0,
            Outcome {
                count,
                at_ms,
                attempts: 0,
                verdict: Verdict::Failed,
                has_reported_doubt: oldest.has_reported_doubt || hides_doubt,
                ..oldest
            },
        );
    }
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
