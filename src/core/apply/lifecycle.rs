//! Applies deletes that record whether the callback was sent, re-creations of deleted tasks, and restarts of a task's
//! `after` countdown. These wrap the basic operations in `write.rs`.

use crate::apply::schedule::refresh_preconditions;
use crate::apply::write::{is_duplicate_request, queue_scheduled_run, remember_request};
use crate::apply::{Batch, Tally, View};
use crate::op::{Delete, LifecycleOp, Rearm, Replace, Reply, Seen, Stamp, Start};
use crate::task::lifecycle::{Deletion, Restarts};
use crate::task::{Life, TaskState};
use xcron_types::id::TaskKey;
use xcron_types::tasks::Fired;

impl<V: View> Batch<'_, V> {
    /// Applies an operation that deletes or re-creates a task, or restarts its countdown (the delay in
    /// `schedule.after`).
    pub(crate) fn apply_lifecycle_op(&mut self, op: &LifecycleOp<'_>) -> Result<Reply, V::Error> {
        match *op {
            LifecycleOp::Delete {
                ref delete,
                request,
                fired,
                generation,
            } => self.delete_and_remember_response(delete, request, fired, generation),
            LifecycleOp::DeleteAgain { key, deletion } => self.remember_further_delete(key, deletion),
            LifecycleOp::Confirm { key, revision, stamp } => self.remember_unchanged_write(key, revision, stamp),
            LifecycleOp::Start(ref start) => self.create_or_recreate(start),
            LifecycleOp::Postpone {
                key,
                revision,
                dues_past,
                series: restarts,
                stamp,
            } => self.restart_countdown(key, revision, dues_past, restarts, stamp),
            LifecycleOp::Rearm(ref rearm) => self.restart_countdown_with_edit(rearm),
            LifecycleOp::Undelete(ref undelete) => self.undelete(undelete),
        }
    }

    /// Deletes a task, and stores whether its callback `was_sent`, so that a retry of the request gets the same answer.
    ///
    /// The leader with `leader_generation` has determined `was_sent`. Refuses with `Stale` if another leader has taken
    /// over since then, because that one may have sent the callback.
    fn delete_and_remember_response(
        &mut self,
        delete: &Delete,
        idempotency_key: u128,
        was_sent: Fired,
        leader_generation: u64,
    ) -> Result<Reply, V::Error> {
        if leader_generation != self.group.generation {
            return Ok(Reply::Stale);
        }

        let reply = self.delete(delete)?;
        if let Some(state) = self.state_if_applied(delete.key, reply) {
            // Forget any series of restarts of the task's `after` countdown.
            state.lifecycle.set_series(None);
            state.lifecycle.add(Deletion {
                request: idempotency_key,
                revision: delete.revision,
                fired: Some(was_sent),
            });
        }
        Ok(reply)
    }

    /// Records a delete of a task that is deleted already, so that its retry cannot delete a re-created task.
    fn remember_further_delete(&mut self, key: TaskKey, deletion: Deletion) -> Result<Reply, V::Error> {
        let Some(state) = self.tombstone(key, deletion.revision)? else {
            return Ok(Reply::Changed);
        };

        if state.lifecycle.deletion_by(deletion.request).is_none() {
            state.lifecycle.add(deletion);
        }
        Ok(Reply::Done)
    }

    /// Records a write that changes nothing, so that its retry cannot undo a later delete.
    fn remember_unchanged_write(&mut self, key: TaskKey, revision: u32, request: Stamp) -> Result<Reply, V::Error> {
        let (loaded, _) = self.load_task(key)?;
        let Some(state) = loaded.state_at_revision(revision) else {
            return Ok(Reply::Changed);
        };

        if !is_duplicate_request(state, request) {
            remember_request(state, request);
        }
        Ok(Reply::Done)
    }

    /// The task's state if `reply` says that the operation succeeded, otherwise `None`.
    fn state_if_applied(&mut self, key: TaskKey, reply: Reply) -> Option<&mut TaskState> {
        if reply == Reply::Done {
            self.state_mut(key)
        } else {
            None
        }
    }

    fn tombstone(&mut self, key: TaskKey, revision: u32) -> Result<Option<&mut TaskState>, V::Error> {
        let state = self.load_state(key)?;
        Ok(state.filter(|state| state.life == Life::Deleted && state.revision == revision))
    }

    /// Creates a task, possibly in place of a deleted task with the same id. Refuses with `Changed` if the record of
    /// that deleted task (its tombstone) is no longer the one that the leader read.
    fn create_or_recreate(&mut self, start: &Start<'_>) -> Result<Reply, V::Error> {
        let key = start.create.key;
        let mut deleted_task = None;
        if let Some(deleted_revision) = start.revives {
            deleted_task = self.take_tombstone(key, deleted_revision)?;
            if deleted_task.is_none() {
                return Ok(Reply::Changed);
            }
        }

        let reply = self.create(&start.create, start.delay_ms)?;
        let Some(state) = self.state_if_applied(key, reply) else {
            return Ok(reply);
        };

        if let Some(old) = deleted_task {
            let create_request = start.create.stamp.unwrap_or_default();
            inherit_from_deleted(state, old, create_request);
        }

        // If clients can restart the task's `after` countdown, record when the series of restarts began.
        state.lifecycle.set_series(start.series);

        // The task may have inherited a ledger of finished periods. Have the caller adapt it to the new definition.
        if state.ledger.is_some() {
            self.ledger_to_update = Some(key);
        }
        Ok(reply)
    }

    /// Removes and returns the tombstone (the remaining state) of a deleted task, so that a new task can take its id.
    /// Returns `None` if the id has no tombstone with this `revision`.
    fn take_tombstone(&mut self, key: TaskKey, revision: u32) -> Result<Option<TaskState>, V::Error> {
        // A new task will inherit the ledger (the record of which periods are done), so convert an old format first.
        self.upgrade_ledger_format(key)?;
        let Some(tombstone) = self.tombstone(key, revision)? else {
            return Ok(None);
        };
        let taken = tombstone.clone();

        // Detach the ledger, or its stored rows would be removed with the tombstone.
        tombstone.ledger = None;
        tombstone.retired_ledger = None;

        // Reuse the code for expiry to remove the tombstone, with times that make it count as expired.
        tombstone.expire_ms = Some(0);
        self.expire(key, u64::MAX)?;

        Ok(Some(taken))
    }

    /// Moves a task's due time to `series.due_ms`, because a client has restarted its `after` countdown. `stamp` has
    /// the request's idempotency key.
    ///
    /// Refuses with `Changed` unless the task still has this `revision` and number of past due times. The old due time
    /// is not checked, so that concurrent restarts do not make each other fail.
    fn restart_countdown(
        &mut self,
        key: TaskKey,
        revision: u32,
        dues_past: u64,
        series: Restarts,
        stamp: Stamp,
    ) -> Result<Reply, V::Error> {
        let (loaded, _) = self.load_task(key)?;
        let Some(state) = loaded
            .state_at_revision(revision)
            .filter(|state| state.dues_past == dues_past)
        else {
            return Ok(Reply::Changed);
        };
        let is_duplicate = is_duplicate_request(state, stamp);
        if is_duplicate {
            return Ok(Reply::Done);
        }

        let Some(old_due_ms) = state.next_due_ms else {
            return Ok(Reply::Changed);
        };

        // Restarts with no run in between form a series. The leader computed the new due time for the series that began
        // at `series.since_ms`, so the task must not be in a different one.
        let since_ms = state.lifecycle.series_since_ms(state.next_due_ms);
        let is_other_series = since_ms.is_some_and(|since_ms| since_ms != series.since_ms);
        if is_other_series {
            return Ok(Reply::Changed);
        }

        state.next_due_ms = Some(series.due_ms);
        state.lifecycle.set_series(Some(series));

        // Remember the request, so that a duplicate of it is recognised.
        remember_request(state, stamp);

        if old_due_ms != series.due_ms {
            record_moved_due_time(state, old_due_ms);

            // A refresh makes the dispatcher drop the task's queued attempts. Skip it while a run is unfinished, or
            // frequent restarts could keep that run from ever being sent.
            let has_unfinished_runs = !state.live.is_empty();
            if !has_unfinished_runs {
                loaded.refreshes_dispatcher = true;
            }
        }
        Ok(Reply::Done)
    }

    /// Restarts a countdown (a one-shot task with `schedule.after`), and stores its new definition. Refuses with
    /// `Changed` if the task has changed since the leader read it.
    fn restart_countdown_with_edit(&mut self, rearm: &Rearm<'_>) -> Result<Reply, V::Error> {
        let Replace {
            key, revision, due_ms, ..
        } = rearm.replace;

        // `revision` is that of the new definition, so the task must still have the one before it.
        let (loaded, tally) = self.load_task(key)?;
        let Some(state) = loaded.state_at_revision(revision.saturating_sub(1)) else {
            return Ok(Reply::Changed);
        };

        let mut edit = rearm.replace.clone();
        let mut moved_from_ms = None;

        // `seen` is the task's progress as the leader read it. It is set only if the task's runs are to continue.
        // Without it, `replace` cancels them all.
        if let Some(expected_progress) = edit.seen {
            if expected_progress != Seen::of(state) {
                return Ok(Reply::Changed);
            }

            moved_from_ms = detach_old_due_time(state, rearm, tally);
            refresh_preconditions(&mut edit, state);
        }

        let reply = self.replace(&edit, rearm.delay_ms)?;
        if let Some(state) = self.state_if_applied(key, reply) {
            // Remember when this series of consecutive restarts began, because `max_wait` counts from then.
            let since_ms = rearm.since_ms;
            state.lifecycle.set_series(Some(Restarts { since_ms, due_ms }));
            if let Some(old_due_ms) = moved_from_ms {
                record_moved_due_time(state, old_due_ms);
            }
        }
        Ok(reply)
    }
}

/// Clears the task's next due time before a countdown restart, so that the edit does not cancel its run. If the leader
/// has decided that the old due time still gets a run, queues that run.
///
/// Returns the old due time if the restart moves it to a different time instead.
fn detach_old_due_time(state: &mut TaskState, restart: &Rearm<'_>, tally: &mut Tally) -> Option<u64> {
    let old_due_ms = state.next_due_ms.take()?;
    if restart.keeps_due {
        queue_scheduled_run(state, old_due_ms, restart.replace.stamp.at_ms, tally);
        return None;
    }

    (old_due_ms != restart.replace.due_ms).then_some(old_due_ms)
}

fn record_moved_due_time(state: &mut TaskState, from_ms: u64) {
    state.is_touched = true;
    state.moved_from_ms = state.moved_from_ms.max(from_ms);
}

/// Lets a re-created task continue from the deleted task `old` that had its id. It takes over the revision number and
/// the ledger of finished periods. It also takes over the past requests and jobs, to recognise late duplicates of them.
fn inherit_from_deleted(state: &mut TaskState, old: TaskState, create_request: Stamp) {
    state.revision = old.revision.saturating_add(1);
    if old.any_ledger().is_some() {
        state.retired_ledger = old.retired_ledger;
        state.ledger = old.ledger;

        // The ledger continues the old task's history, so the numbering of manual runs continues too.
        state.manual_fires = old.manual_fires;
    }

    state.jobs = old.jobs;

    // Keep the record of past deletes. The last one can no longer be undone.
    state.lifecycle = old.lifecycle;
    state.lifecycle.set_saved_for_undelete(None);

    // Take over the list of answered requests, and add the one that has created this task.
    state.answered = old.answered;
    remember_request(state, create_request);
}
