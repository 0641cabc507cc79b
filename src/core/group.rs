//! The state of a group as a whole, and the digest by which its replicas are compared.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use xcron_types::id::{NodeId, TaskKey};

/// The replicated state of a group as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupState {
    /// Raised by every new leader. Receivers and replicas use it to reject an old leader.
    pub generation: u64,
    pub leader: Option<NodeId>,
    /// Number of tasks in [`crate::task::Life::Pending`].
    pub pending: u64,
    /// Digest of all states, the auxiliary rows and the directory. It is equal on all replicas at the same log position, whatever batches they applied.
    pub digest: u64,
}

/// The part of one row in [`GroupState::digest`], which is the wrapping sum over all rows. The sum depends on the rows
/// alone: neither the order of changes nor the size of batches matters, and a scan of the store gives the same value.
pub fn digest_of_row(key: TaskKey, row: &[u8]) -> u64 {
    hash_joined([&key.0, row])
}

/// Hashes the concatenation of `parts`, on the stack if it is as short as most rows are.
pub(crate) fn hash_joined<const N: usize>(parts: [&[u8]; N]) -> u64 {
    let mut joined = [0; 256];
    let mut length = 0;
    for part in parts {
        let Some(free) = joined.get_mut(length..length + part.len()) else {
            return xxh3_64(&parts.concat());
        };
        free.copy_from_slice(part);
        length += part.len();
    }
    xxh3_64(&joined[..length])
}
