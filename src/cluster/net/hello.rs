//! The first message between two nodes, and the decision whether they may communicate. The decision is a pure function,
//! which gives the same result on both sides.
//!
//! Sent inside the handshake (`session.rs`). Its bytes are frozen: fields may only be added at the end, and a node
//! ignores those that it does not know.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use xcron_types::id::{NodeHex, NodeId, Progress};

/// Lowest protocol version that this build supports.
pub(super) const VERSION_MIN: u16 = 3;
/// Highest protocol version that this build supports.
pub(super) const VERSION_MAX: u16 = 3;
/// Timeout of a handshake, from the connection until both nodes have proved who they are.
pub(super) const HANDSHAKE: Duration = Duration::from_secs(2);

/// Stands for the cluster's id if a node has no cluster yet.
pub(super) const NO_CLUSTER: u128 = 0;

/// The data that one side sends about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    /// Lowest supported protocol version.
    pub version_min: u16,
    /// Highest supported protocol version.
    pub version_max: u16,
    /// The cluster of the sender. [`NO_CLUSTER`] if it has none.
    pub cluster: u128,
    /// The id of the sender.
    pub node: NodeId,
    /// The id of the intended receiver, so that both sides notice a wrong address.
    pub to: NodeId,
    /// The phase of the sender: one of the `PHASE_` numbers.
    pub phase: u8,
    /// The progress of the sender.
    pub progress: Progress,
    /// The last progress of the receiver that the sender knows.
    pub seen: Progress,
}

/// The node serves its peers.
pub(super) const PHASE_SERVES: u8 = 0;
/// The node does not serve yet: it waits for its cluster, or reads its disk.
pub(super) const PHASE_STARTS: u8 = 1;
/// The node has no cluster and was told to found one. It is still checking whether it may.
pub(super) const PHASE_FOUNDS: u8 = 2;

impl Hello {
    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("numbers can be encoded")
    }

    /// Decodes a hello of this version or a later one. `None` for other bytes.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::take_from_bytes(bytes).ok().map(|(hello, _)| hello)
    }
}

/// Why a connection was refused. Both sides compute the reason from the same data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloRefusal {
    /// The secrets differ.
    #[error("it has a different cluster secret: give both nodes the same --secret-file")]
    Secret,
    /// Its bytes are not a handshake.
    #[error("it does not speak the peer protocol: is this the peer port of an xcron node?")]
    Protocol,
    /// It belongs to another cluster.
    #[error("it belongs to cluster {theirs:032x}, this node to {own:032x}: check --join")]
    Cluster { own: u128, theirs: u128 },
    /// One of the two nodes does not serve yet.
    #[error("one of the two nodes is starting or waiting for its cluster")]
    Starting,
    /// The two nodes have no common protocol version.
    #[error("it supports protocol versions {} to {}, this node {} to {}: upgrade one release at a time",
        theirs.0, theirs.1, own.0, own.1)]
    Version {
        /// The lowest and highest version of this node.
        own: (u16, u16),
        theirs: (u16, u16),
    },
    /// Another node answers at this address.
    #[error("found node {} at this address instead of node {}: the address is out of date", NodeHex(*found), NodeHex(*wanted))]
    Node { wanted: NodeId, found: NodeId },
    /// It has this node's own id.
    #[error("it has the same id as this node, {}: was a data directory copied?", NodeHex(*.0))]
    OwnId(NodeId),
    /// A node runs on an older copy of its data directory: its peer knows a later progress.
    #[error(
        "node {0:016x} is running on an older copy of its data directory and must not vote: its peers have seen a \
         later state"
    )]
    Superseded(NodeId),
    /// Another key belongs to this id.
    #[error(
        "it claims to be node {0:016x} but does not have that node's key. Whoever runs it knows the cluster secret: \
         if it is not your node, rotate the secret"
    )]
    Key(NodeId),
    /// The progress of the other node could not be stored, so it is not served.
    #[error("cannot persist its progress: {0}")]
    NotKept(String),
    /// The handshake took too long.
    #[error("handshake timed out after {} ms", HANDSHAKE.as_millis())]
    Deadline,
    /// There are too many connections. Unauthenticated ones are closed first.
    #[error("too many open connections")]
    Crowded,
    /// It was not possible to connect.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The connection ended before the handshake did.
    #[error("connection lost during the handshake: {0}")]
    Broken(String),
}

impl HelloRefusal {
    /// A short name, used as a label in the metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Protocol => "protocol",
            Self::Cluster { .. } => "cluster",
            Self::Starting => "starting",
            Self::Version { .. } => "version",
            Self::Node { .. } => "node",
            Self::OwnId(_) => "own_id",
            Self::Superseded(_) => "superseded",
            Self::Key(_) => "key",
            Self::NotKept(_) => "not_kept",
            Self::Deadline => "deadline",
            Self::Crowded => "crowded",
            Self::Unreachable(_) => "unreachable",
            Self::Broken(_) => "broken",
        }
    }
}

/// Returns the highest common version, or the reason why the two nodes must not communicate.
pub(super) fn judge(own: &Hello, theirs: &Hello) -> Result<u16, HelloRefusal> {
    if own.cluster == NO_CLUSTER || theirs.cluster == NO_CLUSTER {
        return Err(HelloRefusal::Starting);
    }
    if own.cluster != theirs.cluster {
        return Err(HelloRefusal::Cluster {
            own: own.cluster,
            theirs: theirs.cluster,
        });
    }
    let version = own.version_max.min(theirs.version_max);
    if version < own.version_min.max(theirs.version_min) {
        return Err(HelloRefusal::Version {
            own: (own.version_min, own.version_max),
            theirs: (theirs.version_min, theirs.version_max),
        });
    }
    if own.node == theirs.node {
        return Err(HelloRefusal::OwnId(own.node));
    }
    if own.phase != PHASE_SERVES || theirs.phase != PHASE_SERVES {
        return Err(HelloRefusal::Starting);
    }
    for (meant, is) in [(own, theirs), (theirs, own)] {
        if meant.to != is.node {
            return Err(HelloRefusal::Node {
                wanted: meant.to,
                found: is.node,
            });
        }
    }
    for (node, progress, seen) in [
        (own.node, own.progress, theirs.seen),
        (theirs.node, theirs.progress, own.seen),
    ] {
        if progress.is_behind(seen) {
            return Err(HelloRefusal::Superseded(node));
        }
    }
    Ok(version)
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_types::id::Start;

    const fn at(counter: u64) -> Progress {
        Progress {
            start: Start {
                counter,
                nonce: counter * 10,
            },
            log: counter * 100,
        }
    }

    const ONE: Hello = Hello {
        version_min: 1,
        version_max: 3,
        cluster: 0x00c0_ffee,
        node: 1,
        to: 2,
        phase: PHASE_SERVES,
        progress: at(3),
        seen: at(0),
    };
    const TWO: Hello = Hello { node: 2, to: 1, ..ONE };

    /// Checks that both sides refuse for the same reason. Returns the reason of the first side.
    fn refusal(one: &Hello, two: &Hello) -> HelloRefusal {
        let other = judge(two, one).expect_err("the other side refuses too");
        let refusal = judge(one, two).expect_err("refused");
        assert_eq!(refusal.name(), other.name());
        refusal
    }

    #[test]
    fn the_bytes_are_frozen_and_later_fields_are_ignored() {
        let hello = Hello {
            version_min: 1,
            version_max: 300,
            cluster: 0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10,
            node: 7,
            to: u64::MAX,
            phase: PHASE_FOUNDS,
            progress: at(1),
            seen: at(2),
        };
        let golden = [
            1, 172, 2, 144, 158, 184, 232, 192, 225, 130, 133, 137, 144, 156, 176, 208, 128, 193, 129, 130, 2, 7, 255,
            255, 255, 255, 255, 255, 255, 255, 255, 1, 2, 1, 10, 100, 2, 20, 200, 1,
        ];
        assert_eq!(hello.encode(), golden);
        let later = [&golden[..], &[9, 9]].concat();
        assert_eq!(Hello::decode(&later), Some(hello));
        assert_eq!(Hello::decode(&golden[..golden.len() - 1]), None);
    }

    #[test]
    fn the_highest_common_version_is_spoken() {
        assert_eq!(judge(&ONE, &TWO), Ok(3));
        let next = Hello {
            version_min: 2,
            version_max: 4,
            ..TWO
        };
        assert_eq!(judge(&ONE, &next), Ok(3));
        assert_eq!(judge(&next, &ONE), Ok(3));
    }

    #[test]
    fn both_sides_refuse_for_the_same_reason() {
        let later = Hello {
            version_min: 4,
            version_max: 5,
            ..TWO
        };
        let versions = HelloRefusal::Version {
            own: (1, 3),
            theirs: (4, 5),
        };
        assert_eq!(refusal(&ONE, &later), versions);
        let foreign = Hello { cluster: 5, ..later };
        assert_eq!(
            refusal(&ONE, &foreign),
            HelloRefusal::Cluster {
                own: 0x00c0_ffee,
                theirs: 5
            }
        );
        let waiting = Hello {
            cluster: NO_CLUSTER,
            ..later
        };
        assert_eq!(refusal(&ONE, &waiting), HelloRefusal::Starting);
        let starting = Hello {
            phase: PHASE_STARTS,
            ..TWO
        };
        assert_eq!(refusal(&ONE, &starting), HelloRefusal::Starting);
        let knowing = Hello { seen: at(3), ..TWO };
        assert_eq!(judge(&ONE, &knowing), Ok(3), "its progress is the known one");
        let knowing = Hello { seen: at(4), ..TWO };
        assert_eq!(refusal(&ONE, &knowing), HelloRefusal::Superseded(1));
        let moved = Hello { node: 3, ..TWO };
        assert_eq!(refusal(&ONE, &moved), HelloRefusal::Node { wanted: 2, found: 3 });
        let copy = Hello { node: 1, ..TWO };
        assert_eq!(refusal(&ONE, &copy), HelloRefusal::OwnId(1));
    }
}
