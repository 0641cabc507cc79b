//! Wakes parked runs, and keeps their index in step with their tasks. `features/recovery.rs` has the overview.

use crate::apply::{Batch, View};
use crate::features::recovery::{ParkedRow, index_keys};
use crate::op::tracking::TrackingOp;
use crate::op::{Op, Reply};
use crate::task::parked::ParkedRun;
use crate::task::{LiveFire, Phase, TaskState};
use xcron_types::id::TaskKey;

/// Delay from an edit or a pause until the task's parked runs are due. Without it, they would appear to have been in
/// flight during that write.
const AFTER_WRITE_MS: u64 = 1_000;

impl<V: View> Batch<'_, V> {
    /// Makes a parked run (one that waits out a long backoff) due at `at_ms`, before that backoff ends.
    ///
    /// Refuses with `Changed` if the run has changed since the leader read it, or would be due no earlier than it is
    /// already. The run then keeps its retry time, and the leader does not try to wake it again.
    pub(super) fn wake(&mut self, run: &ParkedRun, at_ms: u64) -> Result<Reply, V::Error> {
        // Remove the index entry even if the run cannot be woken, or the leader would find it again and again. For
        // example, restoring a backup can leave an entry for a run that no longer exists.
        if self.is_in_parked_index(run)? {
            self.remove_from_index(run)?;
        }

        let (loaded, _metrics) = self.load_task(run.key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(Reply::Changed);
        };
        let was_moved = bring_forward(state, run, at_ms);
        if !was_moved {
            return Ok(Reply::Changed);
        }

        // The dispatcher may be sleeping until the end of the backoff.
        loaded.refresh_dispatcher();
        Ok(Reply::Done)
    }

    fn is_in_parked_index(&mut self, run: &ParkedRun) -> Result<bool, V::Error> {
        // A run's two entries are written and removed together, so one is enough to check.
        let [oldest_first_key, _] = index_keys(run);
        let entry = self.row::<ParkedRow>(&oldest_first_key)?;

        Ok(entry.is_some_and(|entry| entry.run == *run))
    }

    /// Updates the task's parked runs after `op`. A parked run waits out a long backoff, and is listed in an index so
    /// that it can be retried early if its receiver recovers.
    ///
    /// The caller took `parked_before` out of the task's state before `op`, so that operations need not handle parked
    /// runs. Those that can stay parked are put back, and the others are removed from the index.
    pub(super) fn update_parked_runs(
        &mut self,
        key: TaskKey,
        parked_before: &[ParkedRun],
        op: &Op<'_>,
    ) -> Result<(), V::Error> {
        for run in parked_before {
            let is_still_parked = self.state_mut(key).is_some_and(|state| try_to_park(state, run));
            if !is_still_parked {
                self.remove_from_index(run)?;
            }
        }

        // The operation itself may park one more run.
        if let Op::Tracking(op) = op
            && let TrackingOp::Park(run) = **op
            && !parked_before.contains(&run)
        {
            let is_parked = self.state_mut(key).is_some_and(|state| try_to_park(state, &run));
            if is_parked {
                self.add_to_index(&run)?;
            }
        }
        Ok(())
    }

    fn add_to_index(&mut self, run: &ParkedRun) -> Result<(), V::Error> {
        for row in index_keys(run) {
            self.put_row(row, &ParkedRow { run: *run })?;
        }
        Ok(())
    }

    fn remove_from_index(&mut self, run: &ParkedRun) -> Result<(), V::Error> {
        for row in index_keys(run) {
            self.remove_row(row)?;
        }
        Ok(())
    }
}

/// Adds `run` to the task's parked runs: those in a long backoff that the leader retries early if their receiver
/// recovers. Returns whether the run was parked.
///
/// If the task was edited or the run is blocked, the run is not parked, and its backoff ends instead.
fn try_to_park(state: &mut TaskState, run: &ParkedRun) -> bool {
    let Some(waiting_run) = find_if_still_waiting(state, run) else {
        return false;
    };

    // An edit may have fixed the request, so it is worth trying again soon.
    let was_edited = state.revision != run.revision;
    if was_edited {
        end_backoff(state, run);
        return false;
    }

    // A blocked run cannot be retried, so it could miss its receiver's recovery and sit out its whole backoff. End the
    // backoff now, so that the run is retried as soon as it is unblocked.
    if is_blocked_by_pause_or_other_run(state, waiting_run) {
        end_backoff(state, run);
        return false;
    }

    state.tracking.edit(|tracked| tracked.parked.push(*run));
    true
}

/// Finds `run` among the task's unfinished runs. `None` if it has ended, or no longer waits for the same retry.
fn find_if_still_waiting<'s>(state: &'s TaskState, run: &ParkedRun) -> Option<&'s LiveFire> {
    state.live.iter().find(|unfinished| run.describes(unfinished))
}

fn is_blocked_by_pause_or_other_run(state: &TaskState, run: &LiveFire) -> bool {
    state.must_stay(run)
}

/// Makes the next attempt of `run` due shortly after a client's latest write to the task. With an earlier time, the
/// attempt would appear to have been in flight during that write.
fn end_backoff(state: &mut TaskState, run: &ParkedRun) {
    let written_ms = state.last_write_ms().unwrap_or(0);
    bring_forward(state, run, written_ms.saturating_add(AFTER_WRITE_MS));
}

/// Moves the run's next attempt to `wanted_ms`, or as close as is allowed. Returns whether the attempt has moved.
fn bring_forward(state: &mut TaskState, run: &ParkedRun, wanted_ms: u64) -> bool {
    let allowed_ms = wanted_ms.max(run.not_before_ms);
    if let Some(live) = state.live.iter_mut().find(|live| run.describes(live))
        && let Phase::Retrying { at_ms, .. } = &mut live.phase
        && allowed_ms < *at_ms
    {
        *at_ms = allowed_ms;
        return true;
    }
    false
}
