//! Applies deletes that record whether the callback was sent, re-creations of deleted tasks, and restarts of a task's
//! `after` countdown. These wrap the basic operations in `write.rs`.

use crate::apply::schedule::{has_expected_progress, rebase_edit, state_before_edit};
use crate::apply::write::{is_duplicate_request, queue_scheduled_run, remember_request};
use crate::apply::{Batch, LoadedTask, Tally, View};
use crate::op::{Delete, LifecycleOp, Rearm, Replace, Reply, Stamp, Start};
use crate::task::lifecycle::{Deletion, Restarts};
use crate::task::{Life, TaskState};
use xcron_types::id::TaskKey;
use xcron_types::tasks::Fired;

impl<V: View> Batch<'_, V> {
    /// Applies an operation that creates, deletes or undeletes a task, or restarts its countdown (the delay in
    /// `schedule.after`).
    pub(crate) fn apply_lifecycle_op(&mut self, op: &LifecycleOp<'_>) -> Result<Reply, V::Error> {
        match *op {
            // Creating and deleting a task. A delete also stores whether the task's callback had been sent (`fired`).
            LifecycleOp::Start(ref start) => self.start_task(start),
            LifecycleOp::Delete {
                ref delete,
                request: idempotency_key,
                fired,
                generation: leader_generation,
            } => self.delete_and_remember_response(delete, idempotency_key, fired, leader_generation),
            LifecycleOp::Undelete(ref undelete) => self.undelete(undelete),

            // These requests change nothing: a delete of a deleted task, and a write of what is stored already. They
            // are recorded so that a late retry cannot undo a newer request. A `stamp` is a request's id and time.
            LifecycleOp::DeleteAgain { key, deletion } => self.record_repeated_delete(key, deletion),
            LifecycleOp::Confirm { key, revision, stamp } => self.confirm_unchanged_write(key, revision, stamp),

            // Restarting a countdown. `Postpone` only moves the due time, and `Rearm` also stores a new definition.
            LifecycleOp::Postpone {
                key,
                revision,
                dues_past: expected_past_due_count,
                series: restarts,
                stamp,
            } => self.postpone_countdown(key, revision, expected_past_due_count, restarts, stamp),
            LifecycleOp::Rearm(ref rearm) => self.rearm_countdown(rearm),
        }
    }

    /// Deletes a task, and stores `fired` for the client's response, so that a retry of the request gets the same one.
    ///
    /// `fired` says whether the task's callback was sent: yes, no or maybe. The leader with `leader_generation` has
    /// determined it. Refuses with `Stale` if another leader has taken over since then, because that one may have sent
    /// the callback.
    fn delete_and_remember_response(
        &mut self,
        delete: &Delete,
        idempotency_key: u128,
        fired: Fired,
        leader_generation: u64,
    ) -> Result<Reply, V::Error> {
        if leader_generation != self.group.generation {
            return Ok(Reply::Stale);
        }

        let reply = self.delete(delete)?;
        if let Some(state) = self.state_if_applied(delete.key, reply) {
            let deletion = Deletion {
                request: idempotency_key,
                revision: delete.revision,
                fired: Some(fired),
            };
            record_deletion(state, deletion);
        }
        Ok(reply)
    }

    /// Records a delete of a task that is deleted already, so that its retry cannot delete a re-created task.
    fn record_repeated_delete(&mut self, key: TaskKey, deletion: Deletion) -> Result<Reply, V::Error> {
        let Some(state) = self.tombstone(key, deletion.revision)? else {
            return Ok(Reply::Changed);
        };

        if state.lifecycle.deletion_by(deletion.request).is_none() {
            state.lifecycle.add(deletion);
        }
        Ok(Reply::Done)
    }

    /// Records a write that changes nothing, so that its retry cannot undo a later delete.
    fn confirm_unchanged_write(&mut self, key: TaskKey, revision: u32, request: Stamp) -> Result<Reply, V::Error> {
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

    /// Creates a task. If a deleted task had the same id, the new task replaces its tombstone (its remaining state).
    /// Refuses with `Changed` if that tombstone is no longer the one that the leader read.
    fn start_task(&mut self, op: &Start<'_>) -> Result<Reply, V::Error> {
        let key = op.create.key;
        let expected_tombstone_revision = op.revives;

        let mut tombstone = None;
        if let Some(revision) = expected_tombstone_revision {
            tombstone = self.take_tombstone(key, revision)?;
            if tombstone.is_none() {
                return Ok(Reply::Changed);
            }
        }

        let reply = self.create(&op.create, op.delay_ms)?;
        let Some(state) = self.state_if_applied(key, reply) else {
            return Ok(reply);
        };

        if let Some(tombstone) = tombstone {
            // The stamp is the request's id and time. It is stored so that a retry of the request is recognised. The
            // default stamp stands for no request, and is not stored.
            let create_request = op.create.stamp.unwrap_or_default();
            inherit_from_deleted(state, tombstone, create_request);
        }

        // This is `None` unless the task has a countdown (`schedule.after`) that clients can restart.
        let countdown_restarts = op.series;
        set_countdown_restarts(state, countdown_restarts);

        // The task may have inherited a ledger of finished periods. `Batch::apply` reads `ledger_to_update` after this
        // operation, and adapts the ledger to the new definition.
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

    /// Moves a task's due time to `planned.due_ms`, because a client has restarted its countdown (`schedule.after`).
    /// For example, restarting a five-minute countdown at 10:02 moves the due time from 10:05 to 10:07.
    ///
    /// Refuses with `Changed` if the task was edited or has run since the leader read it. Another restart in between is
    /// no conflict, so that concurrent restarts do not make each other fail.
    fn postpone_countdown(
        &mut self,
        key: TaskKey,
        expected_revision: u32,
        expected_past_due_count: u64,
        planned: Restarts,
        request: Stamp,
    ) -> Result<Reply, V::Error> {
        let (loaded, _metrics) = self.load_task(key)?;
        let Some(state) = state_if_not_edited_or_run(loaded, expected_revision, expected_past_due_count) else {
            return Ok(Reply::Changed);
        };
        if is_duplicate_request(state, request) {
            return Ok(Reply::Done);
        }
        let Some(old_due_ms) = state.next_due_ms else {
            return Ok(Reply::Changed);
        };

        // Restarts may put the run off for at most `max_wait`, counted from the first restart. If the leader has
        // counted from a different time, its planned due time may be wrong.
        if is_based_on_outdated_max_wait_start(state, planned) {
            return Ok(Reply::Changed);
        }

        state.next_due_ms = Some(planned.due_ms);
        set_countdown_restarts(state, Some(planned));
        remember_request(state, request);

        if old_due_ms != planned.due_ms {
            record_moved_due_time(state, old_due_ms);
            refresh_dispatcher_if_no_unfinished_run(loaded);
        }
        Ok(Reply::Done)
    }

    /// Restarts a task's countdown (`schedule.after`), and applies the edit that comes with the restart: a new
    /// definition and due time. Refuses with `Changed` if the task has changed since the leader read it.
    fn rearm_countdown(&mut self, restart: &Rearm<'_>) -> Result<Reply, V::Error> {
        let edit = &restart.replace;

        let (loaded, metrics) = self.load_task(edit.key)?;
        let Some(state) = state_before_edit(loaded, edit) else {
            return Ok(Reply::Changed);
        };

        // The leader chose which runs to keep. That choice is outdated if a run has come due or finished since.
        if keeps_unfinished_runs(edit) && !has_expected_progress(state, edit) {
            return Ok(Reply::Changed);
        }

        let prepared = prepare_task_for_restart(state, restart, metrics);
        let reply = self.replace(&prepared.edit, restart.delay_ms)?;

        // `moved_from_ms` is the old due time, if the restart has postponed its run.
        if let Some(state) = self.state_if_applied(edit.key, reply) {
            record_restart(state, restart, prepared.moved_from_ms);
        }
        Ok(reply)
    }
}

/// Adds `deletion` to the deletes that the task remembers. A deleted task has no countdown, so this also forgets the
/// countdown's restarts.
fn record_deletion(state: &mut TaskState, deletion: Deletion) {
    set_countdown_restarts(state, None);
    state.lifecycle.add(deletion);
}

/// Stores since when clients have been restarting the task's countdown. `max_wait` counts from that time.
fn set_countdown_restarts(state: &mut TaskState, restarts: Option<Restarts>) {
    state.lifecycle.set_series(restarts);
}

/// The task's state, if the task still has this `revision` and has reached exactly `past_due_count` due times.
fn state_if_not_edited_or_run(loaded: &mut LoadedTask, revision: u32, past_due_count: u64) -> Option<&mut TaskState> {
    let state = loaded.state_at_revision(revision)?;
    (state.dues_past == past_due_count).then_some(state)
}

/// Whether the leader's `planned` restart disagrees with the task about when clients first restarted the countdown.
/// `max_wait` counts from that time, so the planned due time may then be wrong.
fn is_based_on_outdated_max_wait_start(state: &TaskState, planned: Restarts) -> bool {
    let first_restart_ms = state.lifecycle.series_since_ms(state.next_due_ms);
    first_restart_ms.is_some_and(|first_restart_ms| first_restart_ms != planned.since_ms)
}

/// Makes the dispatcher read the task's timers again, unless the task has an unfinished run. A refresh drops queued
/// attempts, so frequent restarts could otherwise keep that run from ever being sent.
fn refresh_dispatcher_if_no_unfinished_run(loaded: &mut LoadedTask) {
    let has_unfinished_runs = loaded.state.as_ref().is_some_and(|state| !state.live.is_empty());
    if !has_unfinished_runs {
        loaded.refreshes_dispatcher = true;
    }
}

/// Whether the task's unfinished runs continue after `edit`, instead of being cancelled. The leader signals this by
/// including the task's progress, as it has `seen` it, in the edit.
fn keeps_unfinished_runs(edit: &Replace<'_>) -> bool {
    edit.seen.is_some()
}

/// What is left to do for a countdown restart after [`prepare_task_for_restart`].
struct PreparedRestart<'a> {
    /// The edit that stores the new definition and due time.
    edit: Replace<'a>,
    /// The old due time, if the restart moves its run to a different time.
    moved_from_ms: Option<u64>,
}

/// Prepares a task for a countdown `restart`, which comes with an edit (`replace`) of its definition and due time.
/// Returns the edit to apply next, and the old due time if its run is postponed (`moved_from_ms`).
fn prepare_task_for_restart<'a>(
    state: &mut TaskState,
    restart: &Rearm<'a>,
    metrics: &mut Tally,
) -> PreparedRestart<'a> {
    let edit = &restart.replace;
    if !keeps_unfinished_runs(edit) {
        // Nothing needs preparing: this edit cancels the task's unfinished runs and its old due time.
        return PreparedRestart {
            edit: edit.clone(),
            moved_from_ms: None,
        };
    }

    // Take the old due time out of the state, so that the edit does not cancel its run.
    let moved_from_ms = detach_old_due_time(state, restart, metrics);

    // The task has just changed, so the edit must expect its new state.
    let edit = rebase_edit(edit, state);
    PreparedRestart { edit, moved_from_ms }
}

/// Records a countdown restart that has been applied. `moved_from_ms` is the old due time, if the restart moved it.
fn record_restart(state: &mut TaskState, restart: &Rearm<'_>, moved_from_ms: Option<u64>) {
    let restarts = Restarts {
        since_ms: restart.since_ms,
        due_ms: restart.replace.due_ms,
    };
    set_countdown_restarts(state, Some(restarts));

    if let Some(old_due_ms) = moved_from_ms {
        record_moved_due_time(state, old_due_ms);
    }
}

/// Clears the task's next due time before a countdown restart, so that the edit does not cancel its run. If the leader
/// has decided that the old due time still gets a run, queues that run.
///
/// Returns the old due time if the restart moves it to a different time instead.
fn detach_old_due_time(state: &mut TaskState, restart: &Rearm<'_>, metrics: &mut Tally) -> Option<u64> {
    let old_due_ms = state.next_due_ms.take()?;
    if restart.keeps_due {
        queue_scheduled_run(state, old_due_ms, restart.replace.stamp.at_ms, metrics);
        return None;
    }

    (old_due_ms != restart.replace.due_ms).then_some(old_due_ms)
}

fn record_moved_due_time(state: &mut TaskState, from_ms: u64) {
    state.is_touched = true;
    state.moved_from_ms = state.moved_from_ms.max(from_ms);
}

/// Lets a re-created task continue from the deleted task `old` that had its id.
fn inherit_from_deleted(state: &mut TaskState, old: TaskState, create_request: Stamp) {
    state.revision = old.revision.saturating_add(1);

    // A ledger records which periods (days, weeks or months) are done, so that they do not run again. It is either in
    // use, or retired: kept after its task was deleted or lost its `period`.
    if old.any_ledger().is_some() {
        state.ledger = old.ledger;
        state.retired_ledger = old.retired_ledger;

        // The ledger continues the old task's history, so the numbering of manual runs continues too.
        state.manual_fires = old.manual_fires;
    }

    // Keep the records of past jobs, requests (`answered`) and deletes (`lifecycle`), in order to recognise late
    // duplicates of them.
    state.jobs = old.jobs;
    state.idempotency_records = old.idempotency_records;
    state.lifecycle = old.lifecycle;
    state.has_revisions = old.has_revisions;
    remember_request(state, create_request);

    // The last delete can no longer be undone.
    state.lifecycle.set_saved_for_undelete(None);
}
