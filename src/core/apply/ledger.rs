//! Applies a [`LedgerOp`], which concerns a task's ledger (its record of which periods are done). Also keeps the ledger
//! when its task expires.

use crate::apply::failures::cancel_runs;
use crate::apply::fire::finish_if_done;
use crate::apply::write::{is_duplicate_request, remember_request};
use crate::apply::{Batch, TaskChange, View};
use crate::op::ledger::{Action, LedgerOp};
use crate::op::{Reply, Stamp};
use crate::reason::Reason;
use crate::task::{Life, LiveFire, Phase, TaskState};
use xcron_types::id::TaskKey;
use xcron_types::limits::LEDGER_KEPT_MS;
use xcron_types::v1::ResolvedBy;

impl<V: View> Batch<'_, V> {
    /// Applies an operation on a task's ledger: its record of which periods (days, weeks or months) are done. Refuses
    /// with `Changed` if the request was applied already, or the task has changed since the leader read it.
    pub(super) fn apply_ledger_op(&mut self, op: &LedgerOp) -> Result<Reply, V::Error> {
        // An operation without a task only marks the Raft group as supporting ledgers. `Batch::apply` has stored that
        // mark already, as it does for every ledger operation.
        let Some(key) = op.key else { return Ok(Reply::Done) };

        let state = self.load_state(key)?;
        if state.is_some_and(|state| is_duplicate_request(state, op.stamp)) {
            return Ok(Reply::Changed);
        }

        let was_performed = self.perform_ledger_action(key, &op.action, op.stamp)?;
        if !was_performed {
            return Ok(Reply::Changed);
        }

        if let Some(state) = self.state_mut(key) {
            remember_request(state, op.stamp);
        }
        Ok(Reply::Done)
    }

    /// Passes `action` to its handler. Returns false if the task's current state does not allow the action.
    fn perform_ledger_action(&mut self, key: TaskKey, action: &Action, stamp: Stamp) -> Result<bool, V::Error> {
        let at_ms = stamp.at_ms;
        match action {
            // Nothing is left to do: `Batch::apply` upgrades a ledger's storage format before it runs an operation.
            Action::Upgrade => Ok(true),

            // These two act on a run that is waiting for a retry.
            Action::RetryNow(run) => self.retry_now(key, run, stamp),
            Action::ResolveWaiting { run, note, expire_ms } => {
                self.resolve_waiting_run(key, run, note, at_ms, *expire_ms)
            }

            // A ledger is retired when its task is deleted or loses its `period`. A person can still resolve one of its
            // periods, and a run that was in flight can still report its result.
            Action::ResolveRetired(period_index, note) => self.close_retired(key, *period_index, Some(note), at_ms),
            Action::Report { fire, has_succeeded } => self.record_retired(key, *fire, *has_succeeded, at_ms),

            // These two store or remove the whole ledger.
            Action::Import(id, ledger) => self.import_ledger(id, ledger.unpack(), at_ms),
            Action::Purge => self.purge_ledger(key, at_ms),
        }
    }

    /// Cancels a run that is waiting for a retry, and records that a person has resolved it. If the task has no other
    /// work, it finishes and is kept until `expire_ms`.
    ///
    /// Returns false, and does nothing, if the run has changed since the leader read it.
    fn resolve_waiting_run(
        &mut self,
        key: TaskKey,
        waiting_run: &LiveFire,
        note: &str,
        at_ms: u64,
        expire_ms: u64,
    ) -> Result<bool, V::Error> {
        let (loaded, metrics) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(false);
        };
        let is_still_waiting = state.live.contains(waiting_run);
        if !is_still_waiting {
            return Ok(false);
        }

        mark_as_resolved_by_person(state, waiting_run, note, at_ms);
        cancel_runs(state, |run| run == waiting_run, (at_ms, Reason::Cancelled), metrics);
        finish_if_done(state, expire_ms);

        // The dispatcher may be about to send the retry.
        loaded.refresh_dispatcher();
        Ok(true)
    }

    /// Makes the next attempt of a waiting `run` due now, at a client's request. `stamp` has that request's id and
    /// time. Returns false if the run has changed since the leader read it.
    fn retry_now(&mut self, key: TaskKey, run: &LiveFire, stamp: Stamp) -> Result<bool, V::Error> {
        let (loaded, _) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(false);
        };
        let Some(stored_run) = state.live.iter_mut().find(|stored_run| *stored_run == run) else {
            return Ok(false);
        };

        // An attempt that is due already may be in flight, and is left alone. The request succeeds all the same.
        let mut has_moved = false;
        if let Phase::Retrying { at_ms, .. } = &mut stored_run.phase
            && *at_ms > stamp.at_ms
        {
            *at_ms = stamp.at_ms;
            has_moved = true;
        }

        // The response is built later from the stored state, and must name the day, week or month that is retried.
        let retried_period = run.fire.trigger.period();
        state.remember_period_for_response(stamp, retried_period);

        if has_moved {
            loaded.refresh_dispatcher();
        }
        Ok(true)
    }

    /// Keeps a retired ledger from being removed along with its task, if that task has expired by `at_ms`. Returns true
    /// if the caller must not remove the task's state.
    ///
    /// A ledger records which periods are done. It is retired when its task is deleted or loses its `period`, and is
    /// stored as part of the task's state.
    pub(super) fn keep_expiring_task_for_ledger(&mut self, key: TaskKey, at_ms: u64) -> Result<bool, V::Error> {
        // A deleted task's ledger is in `retired_ledger` only once it is upgraded.
        self.upgrade_ledger_format(key)?;

        let (loaded, _metrics) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(false);
        };
        let has_expired = state.expire_ms.is_some_and(|expire_ms| expire_ms <= at_ms);
        if !has_expired || state.retired_ledger.is_none() {
            return Ok(false);
        }

        if state.life == Life::Deleted {
            // The task is gone already, so it is the ledger that expires now. Keep it while a period is unfinished.
            let must_keep = has_unfinished_retired_period(state);
            if must_keep {
                state.expire_ms = None;
            }
            Ok(must_keep)
        } else {
            // The task itself expires now. Drop only its definition, and leave the ledger behind as a delete would.
            mark_as_deleted_keeping_ledger(state, at_ms);
            loaded.definition = TaskChange::Drop;
            Ok(true)
        }
    }
}

/// Records that a person has resolved an unfinished run, and left this `note`.
fn mark_as_resolved_by_person(state: &mut TaskState, unfinished_run: &LiveFire, note: &str, at_ms: u64) {
    // `fire` identifies the run only within one revision of the task. Resolutions are stored under its permanent id.
    let run_id = state.run(unfinished_run.fire);
    state.resolve(run_id, ResolvedBy::Person, at_ms, note);
}

fn has_unfinished_retired_period(state: &TaskState) -> bool {
    let ledger = state.retired_ledger.as_ref();
    ledger.is_some_and(|ledger| ledger.oldest_unclosed().is_some())
}

/// Turns a task that has expired at `at_ms` into a deleted one, whose state keeps the retired ledger for another
/// `LEDGER_KEPT_MS`. The task's open failures are dropped, as in any delete.
fn mark_as_deleted_keeping_ledger(state: &mut TaskState, at_ms: u64) {
    state.life = Life::Deleted;
    state.failures.replace_recent(Vec::new());
    state.expire_ms = Some(at_ms + LEDGER_KEPT_MS);

    // A deleted task normally reserves its id for a while. This one has expired, so its id is free at once.
    if let Some(ledger) = &mut state.retired_ledger {
        ledger.id_reserved_until_ms = at_ms;
    }
}
