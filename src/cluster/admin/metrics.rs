//! The metrics of a node's part in the cluster.

use xcron_runtime::metrics::{Gauge, SecondsGauge, declare};

declare! {
    /// The metrics of a node's part in the cluster.
    pub struct Metrics {
        /// Nodes that are alive according to gossip, including this one.
        nodes_alive: Gauge = "nodes_alive";
        /// Offset of this node's wall clock from the median of its peers, in seconds.
        clock_offset: SecondsGauge = "clock_offset_seconds";
        /// 1 while runs are held after a large, unconfirmed wall clock jump.
        clock_held: Gauge = "clock_held";
        /// 1 while only the reserve of the disk is free.
        disk_in_reserve: Gauge = "disk_in_reserve";
        /// 1 while this node is not applying its pending log entries.
        store_stalled: Gauge = "store_stalled";
        /// Live nodes to which this node has no working TCP connection.
        peers_unreachable: Gauge = "peers_unreachable";
    }
}
