//! Serves the calls for alerts from this node's replicas.

use crate::router::alerts::{AlertsCall, AlertsReply};
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;

impl Replicas {
    pub(super) async fn alerts(&self, call: &AlertsCall) -> Result<AlertsReply, Refusal> {
        match *call {}
    }
}
