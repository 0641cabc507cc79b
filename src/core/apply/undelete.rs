//! Turns a tombstone (the record of a deleted task) back into its task. `features/undelete.rs` has the overview.

use crate::apply::fire::{conclude, finish_if_done};
use crate::apply::write::answered;
use crate::apply::{Batch, TaskChange, View};
use crate::features::undelete::{cleared_state, is_cancelled_by_delete};
use crate::op::{LifecycleOp, Op, Reply, Undelete};
use crate::secondary_index::WITH_PERIOD;
use crate::stored::extract_as;
use crate::task::{Life, TaskState, TaskView, Trigger, Verdict};

impl<V: View> Batch<'_, V> {
    /// The task that this operation is about to delete, so that the replay of a backup can export it.
    pub fn task_to_delete(&mut self, op: &Op<'_>) -> Result<Option<TaskView>, V::Error> {
        let (Op::Delete(delete) | Op::Lifecycle(LifecycleOp::Delete { delete, .. })) = op else {
            return Ok(None);
        };
        let state = self.touch(delete.key)?.0.after.clone();
        Ok(self
            .definition(delete.key)?
            .zip(state)
            .map(|(task, state)| TaskView { task, state }))
    }

    pub(super) fn undelete(&mut self, op: &Undelete<'_>) -> Result<Reply, V::Error> {
        let (extract, plan) = (extract_as(&op.task, self.is_tracking()?), &op.continuation);
        let has_period = extract.labels.contains(&WITH_PERIOD);
        self.upgrade_ledger(op.key)?;
        let (touched, tally) = self.touch(op.key)?;
        if !op.checked.holds_for(touched.after.as_ref()) {
            return Ok(Reply::Changed);
        }
        let state = touched
            .after
            .get_or_insert_with(|| TaskState::new(TaskState::NO_DUE, op.target));
        reopen(state, op.checked.revision);
        (state.target, state.extract, state.delay_ms) = (op.target, extract, op.delay_ms);
        (state.next_due_ms, state.dues_past, state.begun) = (plan.next_due_ms, plan.dues_past, plan.begun);
        (state.is_touched, state.moved_from_ms) = (plan.moved_from_ms.is_some(), plan.moved_from_ms.unwrap_or(0));
        state.pause.clone_from(&plan.pause);
        state.templated.note_success(plan.last_success_ms);
        answered(state, op.stamp);
        let (first, mut failures) = (state.outcomes.len(), state.failed.clone());
        for outcome in &plan.outcomes {
            conclude(state, *outcome, tally);
        }
        failures.extend(
            state.outcomes[first..]
                .iter()
                .filter(|new| new.verdict == Verdict::Failed),
        );
        if !has_period {
            finish_if_done(state, op.expire_ms);
        }
        (touched.task, touched.outcomes_seen) = (TaskChange::Put(op.task.to_vec()), first);
        tally.created += 1;
        self.defined = has_period.then_some(op.key);
        self.track_failures(op.key, &failures, first).map(|()| Reply::Done)
    }
}

/// Makes a tombstone a pending task again: removes the delete's cancellations, and restores the state that the delete
/// cleared.
fn reopen(state: &mut TaskState, deleted_revision: u32) {
    let cleared = cleared_state(state);
    while state.outcomes.pop_if(|last| is_cancelled_by_delete(last)).is_some() {}
    let scheduled = cleared.runs.iter().filter(|run| run.fire.trigger == Trigger::Schedule);
    state.counts.cancelled = state.counts.cancelled.saturating_sub(scheduled.count() as u64);
    (state.life, state.expire_ms) = (Life::Pending, None);
    (state.failed, state.tracking) = (cleared.failed, cleared.tracking);
    state.lifecycle.set_series(cleared.series);
    state.lifecycle.set_cleared(None);
    // The new revision counts as an edit that keeps the schedule, so runs keep their ids and late reports still count.
    (state.revision, state.carried) = (deleted_revision.saturating_add(1), state.carried.saturating_add(1));
    state.tracking.edit(|tracked| {
        tracked.id_revision = Some(tracked.id_revision(deleted_revision));
        (tracked.notes, tracked.redriven, tracked.shared_due) = (Vec::new(), Vec::new(), None);
    });
}
