//! The metrics of the connections between nodes.

use xcron_runtime::metrics::{Counters, Gauge, declare};

declare! {
    /// The metrics of the connections between nodes.
    pub struct Metrics {
        /// Open connections between nodes.
        connections: Gauge = "peer_connections";
        /// Peer connections and messages refused or dropped, by reason.
        refusals: Counters = "peer_refusals", "reason";
    }
}
