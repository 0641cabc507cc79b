//! The key pair that belongs to the id of a node. Without the private key, nobody can act as that node.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The private key of a node (X25519), created together with its id. Never leaves the data directory.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeKey(pub [u8; 32]);

impl fmt::Debug for NodeKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("NodeKey")
    }
}

/// The public key of a node, by which other nodes recognise it.
pub type PublicKey = [u8; 32];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_key_is_never_shown() {
        assert_eq!(format!("{:?}", NodeKey([7; 32])), "NodeKey");
    }
}
