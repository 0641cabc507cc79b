//! Serves the calls for long jobs from this node's replicas.

use crate::router::jobs::{JobsCall, JobsReply};
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;

impl Replicas {
    pub(super) async fn jobs(&self, call: &JobsCall) -> Result<JobsReply, Refusal> {
        match *call {}
    }
}
