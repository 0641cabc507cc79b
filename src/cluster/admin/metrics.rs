//! The metrics of a node's part in the cluster.

use xcron_runtime::metrics::{Gauge, declare};

declare! {
    /// The metrics of a node's part in the cluster.
    pub struct Metrics {
        /// Nodes that gossip hears of, this one included.
        nodes_alive: Gauge = "nodes_alive";
        /// This node's wall clock against the median of its peers, in milliseconds.
        clock_offset_ms: Gauge = "clock_offset_ms";
        /// 1 while a large jump of the wall clock is held that nobody has confirmed.
        clock_held: Gauge = "clock_held";
        /// 1 while only the reserve of the disk is free.
        disk_in_reserve: Gauge = "disk_in_reserve";
        /// 1 while this node applies none of the log entries that wait.
        store_stalled: Gauge = "store_stalled";
        /// Live nodes to which this node has no working TCP connection.
        peers_unreachable: Gauge = "peers_unreachable";
    }
}
