//! The effect of the operations on the list of runs.

use crate::apply::{Batch, View};
use crate::op::Reply;
use crate::op::runs::RunsOp;
use crate::task::Outcome;
use xcron_types::id::TaskKey;

impl<V: View> Batch<'_, V> {
    pub(super) fn runs(&mut self, op: &RunsOp) -> Result<Reply, V::Error> {
        match *op {}
    }

    /// Lists and counts a new outcome.
    pub(super) fn list_run(&mut self, _key: TaskKey, _outcome: &Outcome) -> Result<(), V::Error> {
        Ok(())
    }
}
