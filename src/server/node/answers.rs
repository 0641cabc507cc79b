//! Passes the requests of peers to the service that answers them.

use bytes::Bytes;
use futures_util::future::BoxFuture;

use xcron_cluster::admin::Cluster;
use xcron_cluster::net::{self, Service};
use xcron_cluster::raft::Groups;
use xcron_cluster::router::Replicas;
use xcron_types::id::NodeId;

pub(super) struct Answers {
    pub groups: Groups,
    pub replicas: Replicas,
    pub cluster: Cluster,
}

impl net::Handle for Answers {
    fn hear(&self, from: NodeId, notice: &[u8]) {
        self.groups.hear(from, notice);
    }

    fn handle(&self, from: NodeId, service: Service, request: Bytes) -> BoxFuture<'_, Bytes> {
        Box::pin(async move {
            match service {
                Service::Raft => self.groups.answer(from, &request).await,
                Service::Router => self.replicas.answer(&request).await,
                Service::Cluster => self.cluster.answer(from, &request).await,
            }
        })
    }
}
