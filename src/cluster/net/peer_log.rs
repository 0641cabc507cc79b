//! Limits how often the same problem with the same peer is logged.

use std::net::IpAddr;

use xcron_runtime::log_limit::LogLimit;
use xcron_types::id::NodeId;

/// The peer that a problem is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Who {
    Node(NodeId),
    Address(IpAddr),
}

/// Limits the log lines per peer and kind of problem.
pub(super) type PeerLog = LogLimit<(Who, &'static str)>;
