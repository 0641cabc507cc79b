//! The digest by which replicas are compared.

use xxhash_rust::xxh3::xxh3_64;

use xcron_types::id::TaskKey;

/// The part of one row in [`super::GroupState::digest`], which is the wrapping sum over all rows. The sum depends on the rows
/// alone: neither the order of changes nor the size of batches matters, and a scan of the store gives the same value.
pub fn digest_of_row(key: TaskKey, row: &[u8]) -> u64 {
    // Most rows fit on the stack.
    let mut small = [0; 256];
    let Some(joined) = small.get_mut(..key.0.len() + row.len()) else {
        return xxh3_64(&[&key.0, row].concat());
    };
    let (start, rest) = joined.split_at_mut(key.0.len());
    start.copy_from_slice(&key.0);
    rest.copy_from_slice(row);
    xxh3_64(joined)
}
