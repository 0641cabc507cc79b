//! The data that a node remembers about another node: its address, its progress and its key. Stored as a list. The fields are
//! frozen: a new field needs a new version of the file. Kept by `server/node/known_peers.rs`.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use xcron_core::stored::{self, RecordError};
use xcron_types::id::{NodeId, Progress, PublicKey};

/// Maximum number of remembered nodes. Above it, the ones without news for the longest time are forgotten.
pub const KNOWN_PEERS_MAX: usize = 1_024;

/// The current version of the file.
pub(super) const VERSION: u8 = 2;
/// Without the keys.
const VERSION_1: u8 = 1;

/// The remembered data of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownPeer {
    pub node: NodeId,
    /// The address of its peer port when it was last alive.
    pub address: Option<SocketAddr>,
    /// Its newest start, and the last known position of its log on its disk.
    pub progress: Progress,
    /// When its start or its address was last received. Wall clock of this node, in milliseconds.
    pub heard_ms: u64,
    /// Its key, once this node has met it.
    pub key: Option<PublicKey>,
}

#[derive(Deserialize)]
struct KnownPeerV1 {
    node: NodeId,
    address: Option<SocketAddr>,
    progress: Progress,
    heard_ms: u64,
}

/// Reads the current version and the one before.
pub(super) fn decode(name: &'static str, body: &[u8]) -> Result<Vec<KnownPeer>, RecordError> {
    if body.first() != Some(&VERSION_1) {
        return stored::decode(name, VERSION, body);
    }
    let peers: Vec<KnownPeerV1> = stored::decode(name, VERSION_1, body)?;
    let peers = peers.into_iter().map(|peer| KnownPeer {
        node: peer.node,
        address: peer.address,
        progress: peer.progress,
        heard_ms: peer.heard_ms,
        key: None,
    });
    Ok(peers.collect())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use xcron_types::id::Start;

    pub(in crate::identity) fn sample() -> KnownPeer {
        KnownPeer {
            node: 7,
            address: Some("10.0.0.7:8100".parse().expect("an address")),
            progress: Progress {
                start: Start { counter: 3, nonce: 9 },
                log: 100,
            },
            heard_ms: 5,
            key: Some([6; 32]),
        }
    }

    #[test]
    fn the_bytes_are_frozen_and_the_first_version_is_read() {
        let peer = sample();
        let first = [1, 1, 7, 1, 0, 10, 0, 0, 7, 164, 63, 3, 9, 100, 5];
        let now = [&[2], &first[1..], &[1], &[6; 32]].concat();
        assert_eq!(stored::versioned(VERSION, &vec![peer.clone()]), now);
        assert_eq!(decode("peers", &now), Ok(vec![peer.clone()]));
        assert_eq!(decode("peers", &first), Ok(vec![KnownPeer { key: None, ..peer }]));
    }
}
