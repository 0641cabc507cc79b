//! The metrics of a node as a whole, and those of all modules. One registry holds them, in the order of `/metrics`.
//!
//! `assemble.rs` passes each module its own metrics.

use std::sync::Arc;

use xcron_cluster::{admin, gossip, net, raft};
use xcron_runtime::metrics::{Counter, Counters, Gauge, Gauges, Registry, declare};
use xcron_runtime::{disk, trusted_clock};
use xcron_storage::wal;
use {crate as api, xcron_fire as fire};

declare! {
    /// The metrics of a node as a whole.
    pub struct Metrics {
        /// 1 while the node serves requests, else 0.
        ready: Gauge = "ready";
        /// Number of Raft groups in the cluster.
        groups: Gauge = "groups";
        /// Groups that this node leads.
        groups_led: Gauge = "groups_led";
        /// Groups with no working leader known to this node. Their tasks do not run.
        groups_without_leader: Gauge = "groups_without_leader";
        /// Groups led by this node that have too few live, caught-up replicas.
        groups_under_replicated: Gauge = "groups_under_replicated";
        /// Log entries by which the slowest replica lags, among the groups led by this node.
        replication_lag: Gauge = "replication_lag_entries";
        /// Time since the directory leader last confirmed this node's cached tokens, flows and quotas.
        directory_age: Gauge = "directory_age_seconds";
        /// Nodes that stopped responding without leaving gracefully.
        nodes_dead: Gauge = "nodes_dead";
        /// Live nodes that are being drained.
        nodes_draining: Gauge = "nodes_draining";
        /// Compaction backlog of the store. Above 0, batches are throttled; at 12, creates are refused.
        store_backlog: Gauge = "store_backlog";
        /// Size of the store's tables in bytes, excluding logs.
        store_bytes: Gauge = "store_bytes";
        /// Failed reloads of a secret, certificate or credentials file.
        reload_failures: Counter = "reload_failures";
        /// Calls for groups that were sent to other nodes, by result.
        forwarded: Counters = "forwarded_calls", "result";
        /// The generation of up to 64 groups that are led here.
        generation: Gauges = "group_generation", "group";
        /// The last applied log entry of up to 64 groups that are led here.
        applied_index: Gauges = "group_applied_index", "group";
        /// The voters of up to 64 groups that are led here.
        voters: Gauges = "group_voters", "group";
        /// The learners of up to 64 groups that are led here.
        learners: Gauges = "group_learners", "group";
    }
}

#[derive(Debug)]
pub struct AllMetrics {
    registry: Registry,
    pub node: Metrics,
    pub fire: Arc<fire::Metrics>,
    pub api: Arc<api::Metrics>,
    pub wal: Arc<wal::Metrics>,
    pub raft: Arc<raft::Metrics>,
    pub net: Arc<net::Metrics>,
    pub membership: Arc<gossip::Metrics>,
    pub cluster: Arc<admin::Metrics>,
    pub trusted_clock: Arc<trusted_clock::Metrics>,
    pub space: Arc<disk::Metrics>,
    pub(super) busy_responses: Counter,
}

impl Default for AllMetrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        let r = &mut registry;
        Self {
            node: Metrics::new(r),
            fire: Arc::new(fire::Metrics::new(r)),
            api: Arc::new(api::Metrics::new(r)),
            wal: Arc::new(wal::Metrics::new(r)),
            raft: Arc::new(raft::Metrics::new(r)),
            net: Arc::new(net::Metrics::new(r)),
            membership: Arc::new(gossip::Metrics::new(r)),
            cluster: Arc::new(admin::Metrics::new(r)),
            trusted_clock: Arc::new(trusted_clock::Metrics::new(r)),
            space: Arc::new(disk::Metrics::new(r)),
            busy_responses: Counter::register(
                r,
                "busy_responses",
                "Requests that a busy receiver declined, and that used up no attempt.",
            ),
            registry,
        }
    }
}

impl AllMetrics {
    /// The text of `/metrics`.
    pub fn encode(&self) -> String {
        self.registry.encode()
    }
}

#[cfg(test)]
mod tests;
