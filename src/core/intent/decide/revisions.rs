//! Adds the record of an edit to the leader's decision (`features/revisions.rs`).

use crate::apply::View;
use crate::auxiliary::AuxRow;
use crate::features::revisions::of_edit;
use crate::intent::Intent;
use crate::intent::decide::{Decided, Decider, Decision, Undecided};
use crate::op::Op;
use crate::stored;
use crate::task::revisions::Revisions;
use crate::task::{Life, Task, TaskState};

impl<V: View> Decider<'_, V> {
    /// Wraps the operation in an [`Op::Recorded`], if it edits a task that remembers its edits.
    pub(super) fn with_record_of_edit(&self, decision: Decision, state: Option<&TaskState>) -> Decided<V> {
        let (op, written, state) = match (decision, state) {
            (Decision::Propose(op, written), Some(state)) if state.life != Life::Deleted => (op, written, state),
            (decision, _) => return Ok(decision),
        };
        let Some(new) = self.task_to_record(&op, state) else {
            return Ok(Decision::Propose(op, written));
        };

        let editor = self.request.intent.editor().cloned().unwrap_or_default();
        let row = self
            .view
            .auxiliary(&Revisions::row(self.key))
            .map_err(Undecided::View)?;
        let known = row.and_then(|bytes| Revisions::decode(&bytes).ok()).unwrap_or_default();
        let revisions = of_edit(&known, &self.read_task(state)?, &new, editor, self.at.now_ms);
        Ok(Decision::Propose(
            Op::Recorded(self.key, revisions, Box::new(op)),
            written,
        ))
    }

    /// The task as `op` stores it. `None` unless the request is an edit, and the task is, becomes or was recurring.
    fn task_to_record(&self, op: &Op<'_>, state: &TaskState) -> Option<Task> {
        if !matches!(
            self.request.intent.bare(),
            Intent::Put(..) | Intent::Arm(..) | Intent::Patch(..)
        ) {
            return None;
        }

        let bytes = op.task()?;
        let remembers_edits = state.has_revisions || state.is_recurring();
        if !remembers_edits && stored::is_plain_one_shot(bytes) {
            return None;
        }

        let task = stored::decode_task(bytes).ok()?;
        (remembers_edits || task.definition.schedule.is_periodic()).then_some(task)
    }
}
