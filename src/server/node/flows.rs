//! Connects the firing with the ledgers of the flows, which the router finds.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use xcron_cluster::router::{Asked, Replicas, Router};
use xcron_core::flow::{Ask, Grant, Pace};
use xcron_core::target::Target;
use xcron_fire::flows::Ledgers;
use xcron_types::id::NodeId;

pub(super) struct Homes {
    pub(super) node: NodeId,
    pub(super) router: Arc<Router>,
    pub(super) replicas: Replicas,
}

impl Ledgers for Homes {
    fn ask(&self, flow: Target, ask: Ask, pace: Pace, oldest_due_ms: u64) -> BoxFuture<'static, Option<Grant>> {
        let router = self.router.clone();
        let asked = Asked {
            node: self.node,
            ask,
            pace,
        };
        Box::pin(async move { router.ask_flow(flow, asked, oldest_due_ms).await })
    }

    fn led(&self) -> (usize, usize) {
        let count = self.replicas.count();
        (self.replicas.note_led(), count)
    }
}
