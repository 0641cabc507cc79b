//! The effect of the operations on alerts.

use crate::apply::{Batch, View};
use crate::op::Reply;
use crate::op::alert::AlertOp;
use crate::task::Outcome;
use xcron_types::id::TaskKey;

impl<V: View> Batch<'_, V> {
    pub(super) fn alert(&mut self, op: &AlertOp) -> Result<Reply, V::Error> {
        match *op {}
    }

    /// Writes the events of a new outcome for the rules that match its task.
    pub(super) fn raise_alerts(&mut self, _key: TaskKey, _outcome: &Outcome) -> Result<(), V::Error> {
        Ok(())
    }
}
