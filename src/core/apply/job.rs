//! The effect of the operations on long jobs.

use crate::apply::{Batch, View};
use crate::op::Reply;
use crate::op::job::JobOp;

impl<V: View> Batch<'_, V> {
    pub(super) fn job(&mut self, op: &JobOp) -> Result<Reply, V::Error> {
        match *op {}
    }
}
