//! Handles retired ledgers. A ledger is a task's record of which periods are done, and it is retired when the task is
//! deleted or loses its `period`.
//!
//! | From | By | To |
//! |---|---|---|
//! | in use | a delete, or a removal of `period` | retired |
//! | retired | a definition with `period` (`define.rs`) | in use |
//! | retired | a purge, or 90 days as a deleted task with every period closed | gone |
//!
//! A retired ledger starts nothing. It records results that arrive late, periods that a user marks as resolved, and the
//! due times at which the task runs without `period`. For example, if a rollback removes `period` on Monday and a
//! deploy restores it on Wednesday, the periods of the two runs in between are marked as in doubt, because those runs
//! may have done their work.

use crate::apply::failures::cancel_runs;
use crate::apply::{Batch, Tally, View};
use crate::features::periods::advance::{close_period, resolve};
use crate::features::periods::ledger::{Entry, PeriodLedger, Stage};
use crate::op::job::JobTicket;
use crate::op::ledger::Action;
use crate::op::{AttemptResult, Op, Stamp};
use crate::reason::Reason;
use crate::task::{FireKey, Life, LiveFire, Outcome, TaskState, Trigger, Verdict};
use xcron_types::id::TaskKey;
use xcron_types::limits::LEDGER_KEPT_MS;

/// The operation that records a job's result in a retired ledger (that of a task which was deleted or has lost its
/// `period`), if the job's period is unfinished there.
pub fn decide_result(state: &TaskState, ticket: &JobTicket, has_succeeded: bool, at_ms: u64) -> Option<Op<'static>> {
    let fire = ticket.fire;
    let entry = state.retired_entry(fire)?;

    // A failure is recorded once, and only for the period's latest run.
    if !has_succeeded && (entry.fire() != fire || entry.failure()?.reason == Reason::JobFailed) {
        return None;
    }

    Some(Action::Report { fire, has_succeeded }.on(ticket.key, Stamp { request: 0, at_ms }))
}

impl TaskState {
    /// Takes the task's period ledger out of use but keeps it, and cancels the runs of its periods. Does nothing to a
    /// ledger that is not upgraded.
    pub(crate) fn retire_ledger(&mut self, (at_ms, reason): (u64, Reason), metrics: &mut Tally) {
        let Some(mut ledger) = self.ledger.take_if(|ledger| ledger.is_upgraded()) else {
            return;
        };

        self.cancel_period_runs(&mut ledger, at_ms, reason, metrics);

        if let Some(metadata) = &mut ledger.metadata {
            // Remember which write has retired the ledger, so that the reply to that write can explain the effects.
            metadata.activated_or_retired_revision = self.revision;

            // A retired ledger has no schedule. The leader must therefore no longer start its past periods, or report
            // those that the end of the schedule leaves without a run.
            metadata.catches_up_at_once = false;
            metadata.unhandled_schedule_end = None;
        }

        // The other entries were only a copy of the failures in the ledger.
        self.failures.take_recent(|failure| !failure.fire.has_own_body());
        self.retired_ledger = Some(ledger);
    }

    /// Cancels the unfinished runs of the task's periods, and marks each of those periods as failed in `ledger`, so
    /// that it is not forgotten.
    ///
    /// If a receiver may be working on a run, its period is also put *in doubt*: its work may be done, so it is retried
    /// only if a client names it.
    fn cancel_period_runs(&mut self, ledger: &mut PeriodLedger, at_ms: u64, reason: Reason, metrics: &mut Tally) {
        let possibly_at_receiver = self.runs_possibly_at_receiver(at_ms);

        // Cancelling appends one outcome for each run.
        let first_cancelled = self.outcomes.len();
        let is_period_run = |run: &LiveFire| run.fire.trigger.period().is_some();
        cancel_runs(self, is_period_run, (at_ms, reason), metrics);

        for outcome in &mut self.outcomes[first_cancelled..] {
            // This flag puts a failure in doubt. Normally a job sets it, to report that its work may be done.
            outcome.has_reported_doubt = possibly_at_receiver.contains(&outcome.fire);
            mark_running_period_failed(ledger, outcome);
        }
    }

    /// If the task is deleted, keeps its record, and with it its period ledger, for at least `LEDGER_KEPT_MS` from
    /// `at_ms`.
    pub(super) fn renew_ledger_retention_if_deleted(&mut self, at_ms: u64) {
        if self.life == Life::Deleted {
            self.expire_ms = self.expire_ms.max(Some(at_ms + LEDGER_KEPT_MS));
        }
    }

    /// The unfinished runs that a receiver may be working on at `at_ms`, or may have completed.
    fn runs_possibly_at_receiver(&self, at_ms: u64) -> Vec<FireKey> {
        // Only the leader knows up to which due time it has sent attempts without recording them, so assume any.
        let unrecorded_to_ms = u64::MAX;

        self.live
            .iter()
            .filter(|run| run.is_in_doubt() || self.may_be_in_flight(run, at_ms, unrecorded_to_ms))
            .map(|run| run.fire)
            .collect()
    }

    /// Records that the receiver has reported a failure for the period `index` of the task's retired ledger.
    fn confirm_retired_period_failed(&mut self, index: u32, at_ms: u64) {
        let Some(ledger) = &mut self.retired_ledger else {
            return;
        };

        // Retiring the ledger has cancelled each running period and marked it as failed. A period that is only waiting
        // has no failure to confirm.
        if let Some(entry) = ledger.entries.get_mut(&index)
            && let Stage::Failed(outcome) = &mut entry.stage
        {
            confirm_failure(outcome, at_ms);
        }
    }

    /// The retired ledger's entry for the period of `fire`. `None` if the period is closed, or `fire` belongs to
    /// another round (a different deliberate rerun) of that period.
    fn retired_entry(&self, fire: FireKey) -> Option<&Entry> {
        let entry = self
            .retired_ledger
            .as_ref()?
            .entries
            .get(&fire.trigger.period()?.index)?;
        (entry.fire().run(0) == fire.run(0)).then_some(entry)
    }
}

impl<V: View> Batch<'_, V> {
    /// Records the effects of `op` in a retired period ledger: one that was kept when its task was deleted or lost its
    /// `period` setting. The outcomes that `op` has added to the task begin at the index `first_new_outcome`.
    pub(crate) fn update_retired_ledger(
        &mut self,
        key: TaskKey,
        op: &Op<'_>,
        first_new_outcome: usize,
    ) -> Result<(), V::Error> {
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        let Some(ledger) = &mut state.retired_ledger else {
            return Ok(());
        };

        // A task that has lost its `period` setting keeps running, and may do a period's work unrecorded. Remember when
        // it ran, so that this work is not repeated if the setting comes back.
        for outcome in state.outcomes.iter().skip(first_new_outcome) {
            if may_have_run_without_period(outcome) {
                remember_due_time(ledger, outcome.fire.due_ms);
            }
        }

        // A request that was in flight when the ledger was retired can still succeed, which completes its period.
        if let Op::Attempted(attempt, _) = op
            && attempt.result == AttemptResult::Delivered
        {
            let delivered_run_key = attempt.of.fire;
            let has_succeeded = true;
            self.record_retired(key, delivered_run_key, has_succeeded, attempt.at_ms)?;
        }
        Ok(())
    }

    /// Records a run's late result in a retired ledger: the record of periods that is kept when a task is deleted or
    /// loses its `period` setting.
    ///
    /// Returns false, and changes nothing, unless the run belongs to an unfinished period of that ledger.
    pub(crate) fn record_retired(
        &mut self,
        key: TaskKey,
        run_key: FireKey,
        has_succeeded: bool,
        at_ms: u64,
    ) -> Result<bool, V::Error> {
        let Some(state) = self.state_mut(key) else {
            return Ok(false);
        };
        let Some(unfinished_period) = state.retired_entry(run_key) else {
            return Ok(false);
        };
        let index = unfinished_period.run.index;

        if has_succeeded {
            // Mark the period as done. Only a period that a person resolves has a note.
            let resolution_note = None;
            self.close_retired(key, index, resolution_note, at_ms)
        } else {
            // Retiring the ledger cancelled the run and presumed it failed. The receiver has now confirmed that.
            state.confirm_retired_period_failed(index, at_ms);
            Ok(true)
        }
    }

    /// Marks a period as done (closed) in a retired ledger: one that was kept when its task was deleted or lost its
    /// `period` setting. With a `resolution_note`, a user has resolved the period. Without one, its run has succeeded.
    ///
    /// Returns false, and changes nothing, if the period is done already or the task has no retired ledger.
    pub(crate) fn close_retired(
        &mut self,
        key: TaskKey,
        index: u32,
        resolution_note: Option<&str>,
        at_ms: u64,
    ) -> Result<bool, V::Error> {
        let Some(state) = self.state_mut(key) else {
            return Ok(false);
        };
        let Some(ledger) = &mut state.retired_ledger else {
            return Ok(false);
        };
        if ledger.is_closed(index) {
            return Ok(false);
        }

        let run = ledger.latest_run(index);
        let closed_period = match resolution_note {
            Some(note) => resolve(ledger, index, note, at_ms),
            None => close_period(ledger, run, at_ms),
        };

        // A deleted task's ledger is kept only for a limited time, which this change restarts.
        state.renew_ledger_retention_if_deleted(at_ms);
        self.store_closed_periods(key, closed_period)?;
        Ok(true)
    }

    /// Removes the task's retired ledger, which was kept when the task was deleted or lost its `period` setting.
    /// Returns whether there was one.
    pub(crate) fn purge_ledger(&mut self, key: TaskKey, at_ms: u64) -> Result<bool, V::Error> {
        let Some(state) = self.state_mut(key) else {
            return Ok(false);
        };
        let Some(ledger) = state.retired_ledger.take() else {
            return Ok(false);
        };

        // A deleted task's record normally expires when the reservation of its id ends. That expiry was postponed to
        // keep the ledger, so restore it.
        if state.life == Life::Deleted {
            state.expire_ms = Some(ledger.id_reserved_until_ms);
            // This removes the record if that time has passed, and otherwise does nothing.
            self.expire(key, at_ms)?;
        }

        // The details of finished periods are in separate rows, which must go too.
        self.drop_ledger(key, &ledger)?;
        Ok(true)
    }
}

/// Marks the period whose current run has ended with `outcome` as failed, if the ledger has such a period.
fn mark_running_period_failed(ledger: &mut PeriodLedger, outcome: &Outcome) {
    let mut entries = ledger.entries.values_mut();
    if let Some(entry) = entries.find(|entry| entry.stage == Stage::Live(outcome.fire)) {
        entry.stage = Stage::Failed(*outcome);
    }
}

/// Records in a retired ledger that its task has made a run, due at `due_ms`, without its `period` setting.
fn remember_due_time(ledger: &mut PeriodLedger, due_ms: u64) {
    // The ledger stores such runs as time ranges, from the first due time to the last, and merges neighbouring ones.
    let range_of_one_run = (due_ms, due_ms);
    let metadata = ledger.metadata.get_or_insert_default();
    metadata.add_runs_without_period(range_of_one_run);
}

/// Turns the `outcome` of a run that was cancelled while the receiver might still have completed it into a certain
/// failure, now that the receiver has reported one.
fn confirm_failure(outcome: &mut Outcome, at_ms: u64) {
    outcome.verdict = Verdict::Failed;
    outcome.reason = Reason::JobFailed;
    outcome.has_reported_doubt = false;
    outcome.at_ms = at_ms;
}

/// Whether the task's callback may have been sent for this outcome, without belonging to a period.
fn may_have_run_without_period(outcome: &Outcome) -> bool {
    // A run that was due when it was cancelled may have had its first request in flight.
    let may_have_run = outcome.attempts > 0 || (outcome.verdict == Verdict::Cancelled && outcome.is_undone());

    may_have_run && !matches!(outcome.fire.trigger, Trigger::Period(_) | Trigger::Result)
}
