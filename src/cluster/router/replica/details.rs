//! Serves the calls for the responses of attempts from this node's replicas.

use crate::router::details::{DetailsCall, DetailsReply};
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;

impl Replicas {
    pub(super) async fn details(&self, call: &DetailsCall) -> Result<DetailsReply, Refusal> {
        match *call {}
    }
}
