//! Applies deletes that record whether the callback was sent, re-creations of deleted tasks, and restarts of a task's
//! `after` countdown. These wrap the basic operations in `write.rs`.

use crate::apply::write::{answered, hold, is_done};
use crate::apply::{Batch, Tally, View};
use crate::op::{LifecycleOp, Rearm, Replace, Reply, Seen, Stamp, Start};
use crate::task::lifecycle::{Deletion, Restarts};
use crate::task::{Life, TaskState};
use xcron_types::id::TaskKey;

impl<V: View> Batch<'_, V> {
    /// Applies an operation that deletes, re-creates or restarts a task. Replies `Changed` if the task is no longer in
    /// the state for which the leader decided the operation.
    pub(crate) fn apply_lifecycle_op(&mut self, op: &LifecycleOp<'_>) -> Result<Reply, V::Error> {
        match *op {
            LifecycleOp::Delete {
                ref delete,
                request,
                fired,
                generation,
            } => {
                // `fired` tells the client whether the callback was sent. If the leader has changed since that was
                // decided, the new leader may have sent it.
                if generation != self.group.generation {
                    return Ok(Reply::Stale);
                }

                let reply = self.delete(delete)?;
                if let Some(state) = self.state_if_done(delete.key, reply) {
                    // Forget the restarts of the task's countdown, if it had any.
                    state.lifecycle.set_series(None);
                    state.lifecycle.add(Deletion {
                        request,
                        revision: delete.revision,
                        fired: Some(fired),
                    });
                }
                Ok(reply)
            }
            // The task is deleted already, so only this further request is recorded.
            LifecycleOp::DeleteAgain { key, deletion } => {
                let Some(state) = self.tombstone(key, deletion.revision)? else {
                    return Ok(Reply::Changed);
                };
                if state.lifecycle.deletion_by(deletion.request).is_none() {
                    state.lifecycle.add(deletion);
                }
                Ok(Reply::Done)
            }
            // A write that changes nothing is recorded too, so that its retry cannot undo a later delete.
            LifecycleOp::Confirm { key, revision, stamp } => {
                let (loaded, _) = self.load_task(key)?;
                let Some(state) = loaded.state_at_revision(revision) else {
                    return Ok(Reply::Changed);
                };
                let is_request_recorded = is_done(state, stamp);
                if !is_request_recorded {
                    answered(state, stamp);
                }
                Ok(Reply::Done)
            }
            LifecycleOp::Start(ref start) => self.start(start),
            LifecycleOp::Postpone {
                key,
                revision,
                dues_past,
                series,
                stamp,
            } => self.postpone(key, revision, dues_past, series, stamp),
            LifecycleOp::Rearm(ref rearm) => self.rearm(rearm),
            LifecycleOp::Undelete(ref undelete) => self.undelete(undelete),
        }
    }

    /// The task's state if `reply` says that the operation succeeded, otherwise `None`.
    fn state_if_done(&mut self, key: TaskKey, reply: Reply) -> Option<&mut TaskState> {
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

    /// Creates a task, replacing the tombstone of a deleted task with the same id if `start.revives` is set. The new
    /// task has an empty history, and inherits only the ledger (the record of which periods are done) and the state
    /// that keeps late requests and reports harmless.
    fn start(&mut self, start: &Start<'_>) -> Result<Reply, V::Error> {
        let key = start.create.key;
        let mut deleted_task = None;
        if let Some(revision) = start.revives {
            deleted_task = self.take_tombstone(key, revision)?;
            if deleted_task.is_none() {
                return Ok(Reply::Changed);
            }
        }

        let reply = self.create(&start.create, start.delay_ms)?;
        let Some(state) = self.state_if_done(key, reply) else {
            return Ok(reply);
        };

        if let Some(old) = deleted_task {
            inherit_from_deleted(state, old, start.create.stamp.unwrap_or_default());
        }

        // For a restartable countdown, this request begins the series of restarts that `max_wait` limits.
        state.lifecycle.set_series(start.series);

        // Have the inherited ledger matched to the new definition after this operation.
        if state.ledger.is_some() {
            self.ledger_to_update = Some(key);
        }
        Ok(reply)
    }

    /// Removes the record of a deleted task with this `revision`, and returns it. `None` if the id has no such record.
    fn take_tombstone(&mut self, key: TaskKey, revision: u32) -> Result<Option<TaskState>, V::Error> {
        self.upgrade_ledger_format(key)?;
        let Some(tombstone) = self.tombstone(key, revision)? else {
            return Ok(None);
        };
        let taken = tombstone.clone();

        // Remove the tombstone by making it expire at once. Detach the ledger first, so that its rows survive for the
        // new task.
        tombstone.ledger = None;
        tombstone.retired_ledger = None;
        tombstone.expire_ms = Some(0);
        self.expire(key, u64::MAX)?;

        Ok(Some(taken))
    }

    /// Moves the due time of a task whose `after` countdown a client has restarted. The task must still have this
    /// `revision` and number of past due times. The old due time is not checked, so that concurrent restarts do not
    /// make each other fail.
    ///
    /// `stamp` has the request's idempotency key, and `series` the new due time.
    fn postpone(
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
        let is_repeated_request = is_done(state, stamp);
        if is_repeated_request {
            return Ok(Reply::Done);
        }

        let Some(old_due_ms) = state.next_due_ms else {
            return Ok(Reply::Changed);
        };

        // Restarts with no run in between form a series, which is identified by the time of its first restart.
        let since_ms = state.lifecycle.series_since_ms(state.next_due_ms);
        let is_other_series = since_ms.is_some_and(|since_ms| since_ms != series.since_ms);
        if is_other_series {
            return Ok(Reply::Changed);
        }

        state.next_due_ms = Some(series.due_ms);
        state.lifecycle.set_series(Some(series));

        // Remember the request, so that a repetition is recognised.
        answered(state, stamp);

        if old_due_ms != series.due_ms {
            record_moved_due_time(state, old_due_ms);
            // Interrupt the dispatcher only if no run is pending. Otherwise frequent restarts could keep that run from
            // ever being sent.
            let is_idle = state.live.is_empty();
            loaded.refreshes_dispatcher |= is_idle;
        }
        Ok(Reply::Done)
    }

    /// Restarts a countdown (a one-shot task with `schedule.after`), and stores its new definition.
    fn rearm(&mut self, rearm: &Rearm<'_>) -> Result<Reply, V::Error> {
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

        // `seen` is the task's progress as the leader saw it. It is set only if the task keeps that progress.
        if let Some(seen) = edit.seen {
            if seen != Seen::of(state) {
                return Ok(Reply::Changed);
            }

            moved_from_ms = take_old_due_time(state, rearm, tally);

            // The state has just changed, so refresh the edit's preconditions. Otherwise `self.replace` would reject
            // the operation after part of it was applied.
            edit.seen = Some(Seen::of(state));

            // With the old due time gone, none is left to skip because of a pause.
            edit.passed = None;
        }

        let reply = self.replace(&edit, rearm.delay_ms)?;
        if let Some(state) = self.state_if_done(key, reply) {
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

fn record_moved_due_time(state: &mut TaskState, from_ms: u64) {
    state.is_touched = true;
    state.moved_from_ms = state.moved_from_ms.max(from_ms);
}

/// Takes a restarted countdown's old due time off the schedule, so that the edit does not cancel it. Queues its run if
/// the leader has decided to keep that. Otherwise the run moves, and the old time is returned if it differs from the
/// new.
fn take_old_due_time(state: &mut TaskState, rearm: &Rearm<'_>, tally: &mut Tally) -> Option<u64> {
    let old_due_ms = state.next_due_ms.take()?;
    if rearm.keeps_due {
        hold(state, old_due_ms, rearm.replace.stamp.at_ms, tally);
        return None;
    }

    (old_due_ms != rearm.replace.due_ms).then_some(old_due_ms)
}

/// Gives a new task the parts of the deleted task `old` that belong to their shared id: the revision count, the record
/// of finished periods, and the memory of requests and jobs that keeps late duplicates harmless.
fn inherit_from_deleted(state: &mut TaskState, old: TaskState, create_request: Stamp) {
    state.revision = old.revision.saturating_add(1);
    if old.any_ledger().is_some() {
        state.retired_ledger = old.retired_ledger;
        state.ledger = old.ledger;
        state.manual_fires = old.manual_fires;
    }

    state.jobs = old.jobs;
    state.lifecycle = old.lifecycle;
    state.lifecycle.set_saved_for_undelete(None);

    // Take over the list of answered requests, and add the one that has created this task.
    state.answered = old.answered;
    answered(state, create_request);
}
