//! The digest by which replicas are compared.

use xxhash_rust::xxh3::xxh3_64;

use xcron_types::id::TaskKey;

/// The part of one row in [`super::GroupState::digest`], which is the wrapping sum over all rows. The sum depends on the rows
/// alone: neither the order of changes nor the size of batches matters, and a scan of the store gives the same value.
pub fn digest_of_row(key: TaskKey, row: &[u8]) -> u64 {
    xxh3_64(&[&key.0, row].concat())
}
