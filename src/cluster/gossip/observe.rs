//! Counts and logs every dropped datagram with its reason. Owns the reasons and the limit on log lines.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::gossip::metrics::Metrics;
use xcron_runtime::clock::Clock;
use xcron_runtime::log_limit::LogLimit;

/// How long the reason for refusing a sender is remembered. A refused node tries again several times within this time.
const REFUSAL_KEPT: Duration = Duration::from_mins(1);
const REFUSED_SENDERS_MAX: usize = 256;

/// Why a datagram was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Dropped {
    /// Shorter than a header and its tag.
    Truncated,
    /// Longer than any datagram a node sends.
    TooLarge,
    /// Not an xcron datagram.
    Magic,
    /// It has another version of the format.
    Version,
    /// Sealed with a key that is not in this node's secret.
    UnknownKey,
    /// Sealed by a node of another cluster.
    OtherCluster,
    /// Sealed too long ago, according to this node's clock.
    Stale,
    /// Sealed too far in the future, according to this node's clock.
    Future,
    /// Received before.
    Replayed,
    /// The key is known, but the seal is wrong: the datagram was changed, or made without the key.
    Forged,
    /// Opened, but not a valid message for this version.
    Malformed,
    /// A message of this node is larger than a datagram.
    Oversized,
    /// The system refused to send a datagram of this node.
    NotSent,
    /// The system returned an error while receiving.
    NotReceived,
}

impl Dropped {
    /// Every reason.
    pub const ALL: [Self; 14] = [
        Self::Truncated,
        Self::TooLarge,
        Self::Magic,
        Self::Version,
        Self::UnknownKey,
        Self::OtherCluster,
        Self::Stale,
        Self::Future,
        Self::Replayed,
        Self::Forged,
        Self::Malformed,
        Self::Oversized,
        Self::NotSent,
        Self::NotReceived,
    ];

    /// The label of this reason in the metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Truncated => "truncated",
            Self::TooLarge => "too_large",
            Self::Magic => "magic",
            Self::Version => "version",
            Self::UnknownKey => "unknown_key",
            Self::OtherCluster => "other_cluster",
            Self::Stale => "stale",
            Self::Future => "future",
            Self::Replayed => "replayed",
            Self::Forged => "forged",
            Self::Malformed => "malformed",
            Self::Oversized => "oversized",
            Self::NotSent => "not_sent",
            Self::NotReceived => "not_received",
        }
    }

    /// Why a running node is kept out of the cluster, and the remedy. `None` if this reason concerns only one datagram.
    fn refusal(self) -> Option<&'static str> {
        match self {
            Self::Future => Some("its clock is over 30 s ahead. Synchronise the clocks"),
            Self::Stale => Some("its clock is over 30 s behind. Synchronise the clocks"),
            Self::UnknownKey => Some("it has a different secret. Compare the secret files"),
            Self::OtherCluster => Some("it belongs to another cluster. Check its data directory and --join"),
            Self::Version => Some("it runs an incompatible release. Upgrade one release at a time"),
            _ => None,
        }
    }

    /// Advice for the operator of this node.
    fn advice(self) -> &'static str {
        match self {
            Self::Truncated | Self::TooLarge | Self::Magic => {
                "another program is sending to this port: check who can reach it, and --join on the other nodes"
            }
            Self::Version | Self::Malformed => {
                "the sender runs a different version of xcron: upgrade one release at a time"
            }
            Self::UnknownKey => "the sender has a different secret: compare the secret files",
            Self::OtherCluster => "the sender belongs to another cluster: check --join on both sides",
            Self::Stale | Self::Future => "the nodes' clocks differ: synchronize them",
            Self::Replayed => "duplicate datagram: the network or an attacker is replaying datagrams",
            Self::Forged => "a datagram was corrupted in transit or forged",
            Self::Oversized => "too many nodes or recent restarts: this clears within a few minutes",
            Self::NotSent | Self::NotReceived => "check this machine's network and firewall",
        }
    }
}

/// Counts all datagrams, and logs some of the dropped ones.
#[derive(Debug)]
pub(super) struct Reporter {
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    /// Limits the log lines, so that a sender of bad datagrams cannot fill the disk.
    log: LogLimit<Dropped>,
    /// Why and when each sender was last refused.
    refusals: Mutex<BTreeMap<SocketAddr, (&'static str, Duration)>>,
}

impl Reporter {
    pub(super) fn passed(&self, direction: &'static str, bytes: usize) {
        self.metrics.messages.inc(direction);
        self.metrics.bytes.of(direction).add(bytes as u64);
    }

    pub(super) fn new(metrics: Arc<Metrics>, clock: Arc<dyn Clock>) -> Self {
        Self {
            metrics,
            clock,
            log: LogLimit::default(),
            refusals: Mutex::default(),
        }
    }

    pub(super) fn unreadable(&self, node: &str, from: SocketAddr, error: &dyn Display, is_first: bool) {
        self.metrics.dropped.inc("unreadable");
        if is_first {
            tracing::warn!(%node, %from, %error, "gossip: ignoring a node with unreadable metadata");
        }
    }

    pub(super) fn reopened(&self, error: &dyn Display) {
        self.metrics.dropped.inc("reopened");
        tracing::error!(%error, "gossip failed; restarting it");
    }

    pub(super) fn refusals(&self) -> BTreeMap<SocketAddr, &'static str> {
        let now = self.clock.monotonic();
        let mut refusals = self.refusals.lock();
        refusals.retain(|_, (_, at)| now < *at + REFUSAL_KEPT);
        refusals.iter().map(|(from, (why, _))| (*from, *why)).collect()
    }

    /// Counts a dropped datagram. Returns whether it was logged too.
    pub(super) fn dropped(&self, why: Dropped, peer: Option<SocketAddr>, error: Option<&dyn Display>) -> bool {
        self.metrics.dropped.inc(why.label());
        if let Some((from, refusal)) = peer.zip(why.refusal()) {
            let mut refusals = self.refusals.lock();
            if refusals.len() >= REFUSED_SENDERS_MAX {
                refusals.pop_first();
            }
            refusals.insert(from, (refusal, self.clock.monotonic()));
        }

        let Some(unlogged) = self.log.line(why, self.clock.monotonic()) else {
            return false;
        };
        let peer = peer.map(tracing::field::display);
        let error = error.map(|error| tracing::field::display(error as &dyn Display));
        tracing::warn!(peer, error, unlogged, "gossip dropped: {}: {}", why, why.advice());
        true
    }
}

impl Display for Dropped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}
