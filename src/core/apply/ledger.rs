//! Applies a [`LedgerOp`], which concerns a task's ledger (its record of which periods are done). Also keeps the ledger
//! when its task expires.

use crate::apply::failures::cancel_runs;
use crate::apply::fire::finish_if_done;
use crate::apply::write::{answered, is_done};
use crate::apply::{Batch, TaskChange, View};
use crate::op::ledger::{Action, LedgerOp};
use crate::op::{Reply, Stamp};
use crate::reason::Reason;
use crate::task::{Life, LiveFire, Phase};
use xcron_types::failures::ResolvedBy;
use xcron_types::id::TaskKey;
use xcron_types::limits::LEDGER_KEPT_MS;

impl<V: View> Batch<'_, V> {
    /// Applies `op`. Replies `Changed` if its request was applied already, or the task has changed since the decision.
    pub(super) fn apply_ledger_op(&mut self, op: &LedgerOp) -> Result<Reply, V::Error> {
        // An operation without a task only marks the group as upgraded, which the caller has done.
        let Some(key) = op.key else { return Ok(Reply::Done) };
        let is_repeated_request = self.load_state(key)?.is_some_and(|state| is_done(state, op.stamp));
        if is_repeated_request {
            return Ok(Reply::Changed);
        }

        let at_ms = op.stamp.at_ms;
        let has_applied = match &op.action {
            // A ledger is upgraded before any operation on its runs, so nothing is left to do.
            Action::Upgrade => true,
            Action::RetryNow(run) => self.retry_now(key, run, op.stamp)?,
            Action::ResolveWaiting { run, note, expire_ms } => {
                self.resolve_waiting_run(key, run, note, at_ms, *expire_ms)?
            }
            Action::ResolveRetired(index, note) => self.close_retired(key, *index, Some(note), at_ms)?,
            Action::Report { fire, has_succeeded } => self.record_retired(key, *fire, *has_succeeded, at_ms)?,
            Action::Import(id, ledger) => self.import_ledger(id, ledger.unpack(), at_ms)?,
            Action::Purge => self.purge_ledger(key, at_ms)?,
        };
        if !has_applied {
            return Ok(Reply::Changed);
        }

        // Remember the request, so that a repetition is not applied again.
        if let Some(state) = self.state_mut(key) {
            answered(state, op.stamp);
        }
        Ok(Reply::Done)
    }

    /// Ends a run that waits for a retry, because a person has resolved it. Returns false if the run has changed.
    fn resolve_waiting_run(
        &mut self,
        key: TaskKey,
        run: &LiveFire,
        note: &str,
        at_ms: u64,
        expire_ms: u64,
    ) -> Result<bool, V::Error> {
        let (loaded, tally) = self.load_task(key)?;
        let Some(state) = loaded.state.as_mut().filter(|state| state.live.contains(run)) else {
            return Ok(false);
        };

        let run_id = state.run(run.fire);
        state.resolve(run_id, ResolvedBy::Person, at_ms, note);
        cancel_runs(state, |other| other == run, (at_ms, Reason::Cancelled), tally);
        finish_if_done(state, expire_ms);

        // The dispatcher may be about to send the retry.
        loaded.refresh_dispatcher();
        Ok(true)
    }

    /// Makes the next attempt of a waiting run due now, at a client's request. Returns false if the run has changed
    /// since the leader read it.
    fn retry_now(&mut self, key: TaskKey, run: &LiveFire, stamp: Stamp) -> Result<bool, V::Error> {
        let (loaded, _) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(false);
        };
        let Some(live) = state.live.iter_mut().find(|live| *live == run) else {
            return Ok(false);
        };

        // An attempt that is due already may be in flight, and is left alone.
        let mut has_moved = false;
        if let Phase::Retrying { at_ms, .. } = &mut live.phase
            && *at_ms > stamp.at_ms
        {
            *at_ms = stamp.at_ms;
            has_moved = true;
        }

        state.remember_period_for_response(stamp, run.fire.trigger.period());
        if has_moved {
            loaded.refresh_dispatcher();
        }
        Ok(true)
    }

    /// Keeps an expiring task as a tombstone (the record of a deleted task) if its retired ledger (the record of its
    /// past periods) is still needed. Returns true in that case, and the caller must not remove the task.
    pub(super) fn outlive_expiry(&mut self, key: TaskKey, at_ms: u64) -> Result<bool, V::Error> {
        // The upgrade moves a deleted task's ledger to `retired_ledger`, if release 0.3.0 wrote it.
        self.upgrade_ledger_format(key)?;
        let (loaded, _) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(false);
        };
        let Some(ledger) = &mut state.retired_ledger else {
            return Ok(false);
        };
        if state.expire_ms.is_none_or(|expire_ms| expire_ms > at_ms) {
            return Ok(false);
        }

        // A finished task becomes a tombstone: its definition is dropped and its id is free, but its state stays.
        if state.life != Life::Deleted {
            state.life = Life::Deleted;
            state.failed = Vec::new();
            state.expire_ms = Some(at_ms + LEDGER_KEPT_MS);
            ledger.id_reserved_until_ms = at_ms;
            loaded.definition = TaskChange::Drop;
            return Ok(true);
        }

        // A tombstone stays for as long as one of its periods is unfinished.
        let has_unclosed_period = ledger.oldest_unclosed().is_some();
        if has_unclosed_period {
            state.expire_ms = None;
        }
        Ok(has_unclosed_period)
    }
}
