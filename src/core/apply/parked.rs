//! Wakes parked runs, and keeps their index in step with their tasks. `features/recovery.rs` has the overview.

use crate::apply::{Batch, View};
use crate::features::recovery::{ParkedRow, index_keys};
use crate::op::tracking::TrackingOp;
use crate::op::{Op, Reply};
use crate::task::parked::ParkedRun;
use crate::task::{Phase, TaskState};
use xcron_types::id::TaskKey;

/// Delay from an edit or a pause until the task's parked runs are due. Without it, they would appear to have been in
/// flight during that write.
const AFTER_WRITE_MS: u64 = 1_000;

impl<V: View> Batch<'_, V> {
    /// Makes a parked run (one that waits out a long backoff) due at `at_ms`, before that backoff ends. Replies
    /// `Changed` if the run has changed, or cannot be moved any earlier.
    pub(super) fn wake(&mut self, run: &ParkedRun, at_ms: u64) -> Result<Reply, V::Error> {
        // Do this even if the run turns out to be gone, so that the leader does not find a stale entry again. A restore
        // can leave such entries.
        if self.is_in_parked_index(run)? {
            self.remove_from_index(run)?;
        }

        let (loaded, _) = self.load_task(run.key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(Reply::Changed);
        };
        if !bring_forward(state, run, at_ms) {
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

    /// Puts back the task's `parked` runs, which were taken out of its state before `op`, unless `op` has ended their
    /// wait. No other code therefore needs to know of parked runs.
    ///
    /// A parked run is one that waits out a long backoff, and is indexed so that it can be retried as soon as its
    /// receiver recovers.
    pub(super) fn keep_parked(&mut self, key: TaskKey, parked: &[ParkedRun], op: &Op<'_>) -> Result<(), V::Error> {
        for run in parked {
            if !self.state_mut(key).is_some_and(|state| try_to_park(state, run)) {
                self.remove_from_index(run)?;
            }
        }

        // The operation itself may park one more run.
        if let Op::Tracking(op) = op
            && let TrackingOp::Park(run) = **op
            && !parked.contains(&run)
            && self.state_mut(key).is_some_and(|state| try_to_park(state, &run))
        {
            for row in index_keys(&run) {
                self.put_row(row, &ParkedRow { run })?;
            }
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

/// Parks `run`: lets it wait out a long backoff, from which the leader wakes it early if its receiver recovers.
///
/// Returns false if the run has changed. Also returns false, and cuts the backoff short, if the task was edited or
/// something else blocks the run.
fn try_to_park(state: &mut TaskState, run: &ParkedRun) -> bool {
    let Some(live) = state.live.iter().find(|live| run.describes(live)) else {
        return false;
    };

    // An edit may have fixed the request, so it is worth trying again soon.
    let was_edited = state.revision != run.revision;
    // A run that must wait for a pause or another run would miss its wake-up. Without its backoff, it starts as soon as
    // it is free.
    let is_blocked = || state.must_stay(live);
    if was_edited || is_blocked() {
        // Choose a time just after the client's latest write, or the run would seem to have been in flight during it.
        let written_ms = state.last_write_ms().unwrap_or(0);
        bring_forward(state, run, written_ms.saturating_add(AFTER_WRITE_MS));
        return false;
    }

    state.tracking.edit(|tracked| tracked.parked.push(*run));
    true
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
