//! Applies a [`LedgerOp`], which concerns a task's ledger (its record of which periods are done). Also keeps the ledger
//! when its task expires.

use crate::apply::fire::{cancel, finish_if_done};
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
    pub(super) fn ledger(&mut self, op: &LedgerOp) -> Result<Reply, V::Error> {
        let Some(key) = op.key else { return Ok(Reply::Done) };
        let (touched, _) = self.touch(key)?;
        if touched.after.as_ref().is_some_and(|state| is_done(state, op.stamp)) {
            return Ok(Reply::Changed);
        }

        let at_ms = op.stamp.at_ms;
        let has_applied = match &op.action {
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
        let (touched, tally) = self.touch(key)?;
        let Some(state) = touched.after.as_mut().filter(|state| state.live.contains(run)) else {
            return Ok(false);
        };

        state.resolve(state.run(run.fire), ResolvedBy::Person, at_ms, note);
        let is_kept = |live: &LiveFire| live != run;
        cancel(state, is_kept, None, (at_ms, Reason::Cancelled), tally);
        finish_if_done(state, expire_ms);

        // Withdraw the task's queued attempts, unless an at-most-once attempt is already committed to being sent.
        touched.is_cancelled |= state.claimed().is_none();
        Ok(true)
    }

    /// Makes the next attempt of a waiting run due now. Returns false if the run has changed since the decision.
    fn retry_now(&mut self, key: TaskKey, run: &LiveFire, stamp: Stamp) -> Result<bool, V::Error> {
        let (touched, _) = self.touch(key)?;
        let Some(state) = &mut touched.after else {
            return Ok(false);
        };
        let Some(live) = state.live.iter_mut().find(|live| *live == run) else {
            return Ok(false);
        };

        // An attempt that is due already may be in flight, and is left alone.
        if let Phase::Retrying { at_ms, .. } = &mut live.phase
            && *at_ms > stamp.at_ms
        {
            *at_ms = stamp.at_ms;

            // Withdraw what was queued for the old time, unless an at-most-once attempt is already committed.
            touched.is_cancelled |= state.claimed().is_none();
        }

        state.note_started_period(stamp, run.fire.trigger.period());
        Ok(true)
    }

    /// Keeps an expiring task as a tombstone (the record of a deleted task) if its retired ledger (the record of its
    /// past periods) is still needed. Returns true in that case, and the caller must not remove the task.
    pub(super) fn outlive_expiry(&mut self, key: TaskKey, at_ms: u64) -> Result<bool, V::Error> {
        self.upgrade_ledger(key)?;
        let (touched, _) = self.touch(key)?;
        let Some(state) = &mut touched.after else {
            return Ok(false);
        };
        let Some(ledger) = &mut state.retired_ledger else {
            return Ok(false);
        };
        if state.expire_ms.is_none_or(|expire_ms| expire_ms > at_ms) {
            return Ok(false);
        }

        // A finished task becomes a tombstone.
        if state.life != Life::Deleted {
            state.life = Life::Deleted;
            state.failed = Vec::new();
            state.expire_ms = Some(at_ms + LEDGER_KEPT_MS);
            ledger.reserved_ms = at_ms;
            touched.task = TaskChange::Drop;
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
