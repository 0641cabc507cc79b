//! Reads one task from a group's rows: the definition and the state, both of the same revision.

use crate::raft::Group;
use crate::router::refusal::Refusal;
use xcron_core::apply::View;
use xcron_core::task::{Life, TaskView};
use xcron_storage::store::GroupStore;
use xcron_types::id::TaskId;

/// How often the two rows are read until their revisions match.
pub(super) const READS_MAX: u32 = 100;

/// The task from the group's rows; `None` if it does not exist or was deleted.
pub(super) fn look_up(group: &Group, id: &TaskId) -> Result<Option<TaskView>, Refusal> {
    look_up_in(group.store(), id)
}

pub(super) fn look_up_in(store: &GroupStore, id: &TaskId) -> Result<Option<TaskView>, Refusal> {
    for _ in 0..READS_MAX {
        let state = store.state(id.key())?;
        let task = store.task(id.key())?;
        match (task, state) {
            // The key is a hash of the id, so the id itself is compared too.
            (Some(task), Some(state)) if task.id == *id && state.life != Life::Deleted => {
                // If they differ, a replacement came between the two reads.
                if task.revision == state.revision {
                    return Ok(Some(TaskView { task, state }));
                }
            }
            _ => return Ok(None),
        }
    }
    Err(Refusal::Failed("too many concurrent updates; retry".into()))
}
