//! Read access to the replicated state of a group. The store implements it, and decisions and operations read through it.

use std::sync::Arc;

use bytes::Bytes;

use crate::auxiliary::{AuxKey, AuxRow};
use crate::directory::Directory;
use crate::features::alerts::rules::RuleSet;
use crate::group::digest_of_row;
use crate::history::KnownRules;
use crate::stored::{RecordError, encode_state};
use crate::task::{HistoryPage, Task, TaskState};
use xcron_types::id::TaskKey;

/// Read access to the state before the batch.
pub trait View {
    type Error;
    /// The state of the task, if the task exists.
    fn state(&self, key: TaskKey) -> Result<Option<TaskState>, Self::Error>;
    /// The state of the task, with its part in the group's digest. A view that has the stored row can hash that row,
    /// instead of encoding the state again.
    fn state_with_digest(&self, key: TaskKey) -> Result<Option<(TaskState, u64)>, Self::Error> {
        let Some(state) = self.state(key)? else {
            return Ok(None);
        };
        let digest = digest_of_row(key, &encode_state(&state));
        Ok(Some((state, digest)))
    }
    /// The definition of the task; a deleted task has none.
    fn task(&self, key: TaskKey) -> Result<Option<Task>, Self::Error>;
    /// A page of the task's history.
    fn page(&self, _key: TaskKey, _number: u32) -> Result<Option<HistoryPage>, Self::Error> {
        Ok(None)
    }
    /// The directory. Only the group of the directory has one; elsewhere it stays at its default.
    fn directory(&self) -> Result<Directory, Self::Error> {
        Ok(Directory::default())
    }
    /// The value of an auxiliary row.
    fn auxiliary(&self, _key: &AuxKey) -> Result<Option<Bytes>, Self::Error> {
        Ok(None)
    }

    /// Decodes the row of the alert rules. A view may return a copy that it has decoded earlier.
    fn decode_alert_rules(&self, bytes: &[u8]) -> Result<Arc<RuleSet>, RecordError> {
        RuleSet::decode(bytes).map(Arc::new)
    }

    /// A cache of the rules by which the group applies operations, if the view keeps one.
    fn known_rules(&self) -> Option<&KnownRules> {
        None
    }

    /// A key in this group: the home of the auxiliary rows that are about the whole group.
    fn home(&self) -> TaskKey {
        TaskKey([0; 16])
    }
    /// The error for a row that cannot be decoded. `None` for a view that cannot fail.
    fn unreadable(&self, _error: RecordError) -> Option<Self::Error> {
        None
    }
}
