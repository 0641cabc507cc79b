//! Serves the calls for the list of runs from this node's replicas.

use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::runs::{RunsCall, RunsReply};

impl Replicas {
    pub(super) async fn runs(&self, call: &RunsCall) -> Result<RunsReply, Refusal> {
        match *call {}
    }
}
