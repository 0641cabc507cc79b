//! The metrics of gossip.

use xcron_runtime::metrics::{Counters, declare};

declare! {
    /// The metrics of gossip.
    pub struct Metrics {
        /// Gossip datagrams dropped before they were read, by reason.
        dropped: Counters = "gossip_dropped", "reason";
        /// Gossip datagrams that were sent or accepted.
        messages: Counters = "gossip_messages", "direction";
        /// Bytes of the gossip datagrams that were sent or accepted.
        bytes: Counters = "gossip_bytes", "direction";
    }
}
