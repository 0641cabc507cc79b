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
    /// Applies an operation on a task's ledger: its record of which periods (days, weeks or months) are done. Refuses
    /// with `Changed` if the request was applied already, or the task has changed since the leader read it.
    pub(super) fn apply_ledger_op(&mut self, op: &LedgerOp) -> Result<Reply, V::Error> {
        // An operation without a task only marks the group as upgraded, which the caller has done.
        let Some(key) = op.key else { return Ok(Reply::Done) };
        let state = self.load_state(key)?;
        if state.is_some_and(|state| is_done(state, op.stamp)) {
            return Ok(Reply::Changed);
        }

        let at_ms = op.stamp.at_ms;
        let has_applied = match &op.action {
            // `snapshot_before` has already converted the ledger to the current storage format.
            Action::Upgrade => true,
            Action::RetryNow(run) => self.retry_now(key, run, op.stamp)?,
            Action::ResolveWaiting { run, note, expire_ms } => {
                self.resolve_waiting_run(key, run, note, at_ms, *expire_ms)?
            }
            // These two update a period in a retired ledger: one whose task was deleted or has lost its `period`.
            Action::ResolveRetired(index, note) => self.close_retired(key, *index, Some(note), at_ms)?,
            Action::Report { fire, has_succeeded } => self.record_retired(key, *fire, *has_succeeded, at_ms)?,
            Action::Import(id, ledger) => self.import_ledger(id, ledger.unpack(), at_ms)?,
            Action::Purge => self.purge_ledger(key, at_ms)?,
        };
        if !has_applied {
            return Ok(Reply::Changed);
        }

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

        // The response to the client names the retried run. It is built later from the stored state, so store which
        // period (day, week or month) this request was about.
        state.remember_period_for_response(stamp, run.fire.trigger.period());

        if has_moved {
            loaded.refresh_dispatcher();
        }
        Ok(true)
    }

    /// Keeps an expiring task as a tombstone (the record of a deleted task), to preserve its retired ledger (the record
    /// of its past periods). Returns true if it does so, and the caller must then not remove the task.
    ///
    /// A finished task with such a ledger always gets another `LEDGER_KEPT_MS`. A task that is a tombstone already
    /// stays for as long as one of its periods is unfinished.
    pub(super) fn keep_expiring_task_for_ledger(&mut self, key: TaskKey, at_ms: u64) -> Result<bool, V::Error> {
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

        if state.life != Life::Deleted {
            state.life = Life::Deleted;
            state.failed = Vec::new();
            state.expire_ms = Some(at_ms + LEDGER_KEPT_MS);
            loaded.definition = TaskChange::Drop;

            // The reservation ends now, so that a new task can take the id at once.
            ledger.id_reserved_until_ms = at_ms;
            return Ok(true);
        }

        let has_unclosed_period = ledger.oldest_unclosed().is_some();
        if has_unclosed_period {
            state.expire_ms = None;
        }
        Ok(has_unclosed_period)
    }
}
