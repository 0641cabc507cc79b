//! Asks the home of a flow for callbacks that may begin.

use crate::router::call::Router;
use crate::router::flows::{Asked, home_of};
use crate::router::wire::{GroupCall, GroupReply};
use xcron_core::flow::Grant;
use xcron_core::target::Target;

impl Router {
    /// Asks the home of a flow for callbacks. `None`: there was no answer.
    pub async fn ask_flow(&self, flow: Target, asked: Asked) -> Option<Grant> {
        let home = home_of(self.groups(), flow);
        match self.search(home, &GroupCall::Begin(flow, asked)).await {
            Ok(GroupReply::Granted(grant)) => Some(grant),
            _ => None,
        }
    }
}
