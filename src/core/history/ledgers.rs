//! Upgrades the period ledgers (a task's record of which periods are done) of release 0.3.0.
//!
//! Such a ledger has no metadata, and keeps its bytes and its behaviour, so that old logs replay exactly. Once a group
//! follows [`ApplyRule::KeepLedgers`], the next operation on the task upgrades it. The leader's scrub proposes one for each.

use crate::apply::{Batch, View};
use crate::features::periods::define::{calendar_of, end_of};
use crate::features::periods::ledger::LedgerMetadata;
use crate::history::ApplyRule;
use crate::task::{Life, Task, TaskState};
use xcron_types::id::TaskKey;

impl<V: View> Batch<'_, V> {
    /// Upgrades the task's period ledger, if it needs that and the group's rules allow it.
    pub(crate) fn upgrade_ledger_format(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let state = self.load_state(key)?;
        let ledger = state.as_deref().and_then(TaskState::any_ledger);
        let has_old_format = ledger.is_some_and(|ledger| !ledger.is_upgraded());

        if has_old_format && self.follows(ApplyRule::KeepLedgers)? {
            let task = self.definition(key)?;
            if let Some(state) = self.state_mut(key) {
                convert_old_ledger(state, task.as_ref());
            }
        }
        Ok(())
    }
}

/// Converts the task's ledger from the format of release 0.3.0. `task` is `None` for a deleted task.
///
/// The new format adds metadata, and keeps the ledger of a deleted task in the separate field `retired_ledger`.
fn convert_old_ledger(state: &mut TaskState, task: Option<&Task>) {
    // The old format uses `state.ledger` even for a deleted task.
    let Some(mut ledger) = state.ledger.take() else { return };

    // Having metadata is what marks a ledger as converted.
    let metadata = ledger.metadata.get_or_insert_default();
    if let Some(task) = task {
        fill_upgraded_metadata(metadata, task, state);
    }

    if state.life == Life::Deleted {
        state.retired_ledger = Some(ledger);
    } else {
        // The new format derives the task's list of failures from the ledger.
        state.failures.replace_recent(ledger.failures());
        state.ledger = Some(ledger);
    }
}

/// Fills in the metadata of a ledger that is being converted from the format of release 0.3.0.
fn fill_upgraded_metadata(metadata: &mut LedgerMetadata, task: &Task, state: &TaskState) {
    metadata.calendar = calendar_of(&task.definition);

    // The end of a schedule that finished before the upgrade is left out, because it would raise a new alert.
    if !state.is_schedule_over() {
        metadata.unhandled_schedule_end = Some(end_of(&task.definition.bounds));
    }
}
