//! Applies an edit together with its record (`task/revisions.rs`).

use crate::apply::{Batch, View};
use crate::op::Reply;
use crate::task::revisions::{Revision, Revisions};
use xcron_types::id::TaskKey;

impl<V: View> Batch<'_, V> {
    /// Adds `newer` to the task's record, if the edit that has got `reply` was applied.
    pub(super) fn record_edit(&mut self, key: TaskKey, newer: &[Revision], reply: Reply) -> Result<Reply, V::Error> {
        let Some(state) = self.load_state(key)?.filter(|_| reply == Reply::Done) else {
            return Ok(reply);
        };
        state.has_revisions = true;

        let row = Revisions::row(key);
        let mut revisions: Revisions = self.row(&row)?.unwrap_or_default();
        revisions.add(newer);
        self.put_row(row, &revisions)?;
        Ok(reply)
    }
}
