//! Applies a [`LedgerOp`], which concerns a task's ledger (its record of which periods are done). Also keeps the ledger
//! when its task expires.

use crate::apply::failures::cancel_runs;
use crate::apply::fire::finish_if_done;
use crate::apply::write::{is_duplicate_request, remember_request};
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
        let is_duplicate = state.is_some_and(|state| is_duplicate_request(state, op.stamp));
        if is_duplicate {
            return Ok(Reply::Changed);
        }

        let at_ms = op.stamp.at_ms;
        let has_applied = match &op.action {
            // Nothing is left to do: a ledger is converted to the current format before the operation runs.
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

        // Remember the request, so that a duplicate of it is recognised.
        if let Some(state) = self.state_mut(key) {
            remember_request(state, op.stamp);
        }
        Ok(Reply::Done)
    }

    /// Cancels a run that is waiting for a retry, and records that a person has resolved it. If the task has no other
    /// work, it finishes and is kept until `expire_ms`.
    ///
    /// Returns false, and does nothing, if the run has changed since the leader read it.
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

        // The response is built later from the stored state, and must name the day, week or month that is retried.
        state.remember_period_for_response(stamp, run.fire.trigger.period());

        if has_moved {
            loaded.refresh_dispatcher();
        }
        Ok(true)
    }

    /// Stops a task from expiring at `at_ms` if it has a retired ledger: a record of finished periods that outlives the
    /// task's `period` setting. Returns true if the caller must keep the task.
    ///
    /// - A finished task becomes a deleted one, and is kept for another `LEDGER_KEPT_MS`.
    /// - A deleted task is kept for as long as one of its periods is unfinished.
    pub(super) fn keep_expiring_task_for_ledger(&mut self, key: TaskKey, at_ms: u64) -> Result<bool, V::Error> {
        // Release 0.3.0 did not store a deleted task's ledger in `retired_ledger`. The upgrade moves it there.
        self.upgrade_ledger_format(key)?;
        let (loaded, _) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(false);
        };
        let Some(ledger) = &mut state.retired_ledger else {
            return Ok(false);
        };
        let has_expired = state.expire_ms.is_some_and(|expire_ms| expire_ms <= at_ms);
        if !has_expired {
            return Ok(false);
        }

        if state.life != Life::Deleted {
            state.life = Life::Deleted;
            state.failed = Vec::new();
            state.expire_ms = Some(at_ms + LEDGER_KEPT_MS);
            loaded.definition = TaskChange::Drop;

            // A deleted task normally reserves its id for a while. This one has expired, so its id is free at once.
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
