//! Turns a tombstone (the record of a deleted task) back into its task. `features/undelete.rs` has the overview.

use crate::apply::fire::{conclude, finish_if_done};
use crate::apply::write::remember_request;
use crate::apply::{Batch, LoadedTask, Tally, TaskChange, View};
use crate::features::undelete::{cleared_state, is_cancelled_by_delete};
use crate::history::ApplyRule;
use crate::op::{Continuation, LifecycleOp, Op, Reply, Undelete};
use crate::secondary_index::WITH_PERIOD;
use crate::stored::definition_summary_as;
use crate::task::tracking::Tracked;
use crate::task::{DefinitionSummary, Life, Outcome, TaskState, TaskView, Trigger, Verdict};

impl<V: View> Batch<'_, V> {
    /// The task that this operation is about to delete, so that the replay of a backup can export it.
    pub fn task_to_delete(&mut self, op: &Op<'_>) -> Result<Option<TaskView>, V::Error> {
        let (Op::Delete(delete) | Op::Lifecycle(LifecycleOp::Delete { delete, .. })) = op else {
            return Ok(None);
        };
        let state = self.load_task(delete.key)?.0.state.clone();
        let task = self.definition(delete.key)?;
        Ok(task.zip(state).map(|(task, state)| TaskView { task, state }))
    }

    /// Brings a deleted task back, with the next due time and progress that the leader has planned. Refuses with
    /// `Changed` if the task's id was written again since that decision.
    pub(super) fn undelete(&mut self, op: &Undelete<'_>) -> Result<Reply, V::Error> {
        // The state keeps a copy of some fields of the definition, so that most operations need not decode it.
        let cached_fields = self.fields_to_cache_in_state(&op.task)?;

        // The deleted task's ledger of finished periods may not be upgraded yet. Upgrading it
        // changes only how it is stored, so that is harmless even if the undelete is refused.
        self.upgrade_ledger_format(op.key)?;

        let (loaded, metrics) = self.load_task(op.key)?;

        // `checked` identifies the delete that the leader saw when it decided.
        let delete_to_undo = op.checked;
        if !delete_to_undo.is_still_latest_write(loaded.state.as_ref()) {
            return Ok(Reply::Changed);
        }

        restore_task(loaded, op, cached_fields);
        // The metrics have no counter for undeletes, and count one as a creation.
        metrics.created += 1;

        self.record_runs_missed_by_delete(op)?;
        Ok(Reply::Done)
    }

    /// Extracts the fields of an encoded task definition that the task's state keeps a copy of, such as its labels.
    fn fields_to_cache_in_state(&mut self, encoded_task: &[u8]) -> Result<DefinitionSummary, V::Error> {
        Ok(definition_summary_as(encoded_task, self.follows(ApplyRule::TrackRuns)?))
    }

    /// Adds outcomes to a task that was just undeleted, for the runs that the delete interrupted or that came due while
    /// the task was deleted. Finishes the task if it has no work left.
    fn record_runs_missed_by_delete(&mut self, op: &Undelete<'_>) -> Result<(), V::Error> {
        let (loaded, metrics) = self.load_task(op.key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };

        // Only the outcomes from this index on are new, and may raise alerts.
        let first_new_outcome = state.outcomes.len();
        loaded.first_new_outcome = first_new_outcome;

        // The leader has worked out these outcomes, as part of its plan for how the task continues.
        let all_failures = record_outcomes(state, &op.continuation.outcomes, metrics);

        // xcron adds the label `WITH_PERIOD` to every task with `period`. `definition_summary` has a copy of the task's labels.
        let has_period = state.definition_summary.labels.contains(&WITH_PERIOD);
        if has_period {
            // The task's ledger of periods may still have work. `Batch::apply` reads `ledger_to_update` after this
            // operation, and adapts the ledger to the restored definition.
            self.ledger_to_update = Some(op.key);
        } else {
            finish_if_done(state, op.expire_ms);
        }

        // The list of recent failures has a size limit. `track_failures` compares it with `all_failures`, to keep a count
        // of those that did not fit.
        self.track_failures(op.key, &all_failures, first_new_outcome)
    }
}

/// Gives a deleted task its definition back, and makes it pending with the progress that the leader has planned.
/// `cached_fields` are the fields of the definition that the state keeps a copy of.
fn restore_task(loaded: &mut LoadedTask, op: &Undelete<'_>, cached_fields: DefinitionSummary) {
    loaded.definition = TaskChange::Put(op.task.to_vec());

    // If the record of the deleted task has expired, the task starts from an empty state.
    let empty_state = || TaskState::new(TaskState::NO_DUE, op.target);
    let state = loaded.state.get_or_insert_with(empty_state);

    // `checked` identifies the delete that is being undone.
    let deleted_revision = op.checked.revision;
    reopen(state, deleted_revision);

    state.definition_summary = cached_fields;
    state.target = op.target;
    state.delay_ms = op.delay_ms;

    // `continuation` is the leader's plan, such as the next due time and the pause.
    restore_progress(state, &op.continuation);

    // Store the request's id and time (its stamp), so that a retry of it is recognised.
    remember_request(state, op.stamp);
}

/// Turns the state of a deleted task back into that of a pending one, with the next revision. Restores what the delete
/// had cleared, such as the open failures.
fn reopen(state: &mut TaskState, deleted_revision: u32) {
    let cleared = cleared_state(state);
    remove_cancellations_by_delete(state, &cleared.runs);

    state.life = Life::Pending;
    state.expire_ms = None;
    state.failures.replace_recent(cleared.failed);

    // The delete has cancelled the manual retries.
    state.failures.end_retries_except(&[]);
    (state.tracking, _) = cleared.tracking.into_parts();

    let countdown_restarts = cleared.series;
    state.lifecycle.set_series(countdown_restarts);
    state.lifecycle.set_saved_for_undelete(None);

    begin_revision_keeping_runs(state, deleted_revision);
}

/// Removes the outcomes that a delete has added to the end of the task's history, and takes `cancelled_runs` out of its
/// statistics again. The statistics count only scheduled runs.
fn remove_cancellations_by_delete(state: &mut TaskState, cancelled_runs: &[Outcome]) {
    while state.outcomes.last().is_some_and(is_cancelled_by_delete) {
        state.outcomes.pop();
    }

    let scheduled_runs = cancelled_runs
        .iter()
        .filter(|run| run.fire.trigger == Trigger::Schedule);
    state.counts.cancelled = state.counts.cancelled.saturating_sub(scheduled_runs.count() as u64);
}

/// Gives an undeleted task its next revision. Runs from before the delete keep their ids, and their reports still
/// count.
fn begin_revision_keeping_runs(state: &mut TaskState, deleted_revision: u32) {
    state.revision = deleted_revision.saturating_add(1);

    // `carried` is the number of earlier revisions whose reports are accepted.
    state.carried = state.carried.saturating_add(1);
    state.tracking.edit(|tracked| {
        tracked.keep_run_ids_of(deleted_revision);
        forget_outdated_records(tracked);
    });
}

/// Drops the records about the last edit, which do not survive a delete.
fn forget_outdated_records(tracked: &mut Tracked) {
    tracked.notes.clear();
    tracked.due_time_kept_by_edit = None;
}

/// Gives an undeleted task the next due time, counters and pause that the leader has planned.
fn restore_progress(state: &mut TaskState, plan: &Continuation) {
    state.next_due_ms = plan.next_due_ms;
    state.dues_past = plan.dues_past;
    state.begun = plan.begun;
    state.is_touched = plan.moved_from_ms.is_some();
    state.moved_from_ms = plan.moved_from_ms.unwrap_or(0);
    state.pause.clone_from(&plan.pause);
    state.templated.note_success(plan.last_success_ms);
}

/// Adds `outcomes` to the task's history. Returns its old and new failures, including those that no longer fit into the
/// size-limited list of recent ones.
pub(super) fn record_outcomes(state: &mut TaskState, outcomes: &[Outcome], metrics: &mut Tally) -> Vec<Outcome> {
    let first_new = state.outcomes.len();
    let mut failures = state.failures.recent().to_vec();
    for outcome in outcomes {
        conclude(state, *outcome, metrics);
    }

    let added = &state.outcomes[first_new..];
    failures.extend(added.iter().filter(|outcome| outcome.verdict == Verdict::Failed));
    failures
}
