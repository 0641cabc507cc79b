//! Adds a number to a stored record whose encoding must not change. The record's bytes stay the same as long as the new
//! number is 0.
//!
//! Postcard writes integers of every width as the same varint, so the new number takes the upper half of a widened `u32`.

pub(crate) fn join(old: u32, new: u32) -> u64 {
    u64::from(new) << 32 | u64::from(old)
}

#[expect(clippy::cast_possible_truncation, reason = "each half is wanted")]
pub(crate) fn split(both: u64) -> (u32, u32) {
    (both as u32, (both >> 32) as u32)
}
