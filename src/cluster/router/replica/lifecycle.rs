//! Serves the calls for deleting and reviving tasks from this node's replicas.

use crate::router::lifecycle::{LifecycleCall, LifecycleReply};
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;

impl Replicas {
    pub(super) async fn lifecycle(&self, call: &LifecycleCall) -> Result<LifecycleReply, Refusal> {
        match *call {}
    }
}
