//! The stored bytes of values: one version byte, then the postcard encoding of a frozen struct.
//!
//! Owns the layout of values; `store/key.rs` has that of keys. A stored struct never changes. A later addition to a
//! task, its state, the directory or an auxiliary row becomes a section: a number and bytes, written only if it has a
//! value (`sections.rs`). Tests freeze the bytes. `tests/stored-v1.tsv` has the oldest records, which must stay
//! readable.

use std::borrow::Cow;

use serde::{Deserialize, Serialize, Serializer};

use crate::stored::append::append;

pub(crate) mod append;
pub mod as_record;
mod directory;
mod implied;
mod schedule;
mod sections;
mod state;
mod task;

pub use directory::{decode_directory, directory_revision, encode_directory};
pub use sections::Sections;
pub use state::{
    StateOutline, decode_page, decode_state, encode_page, encode_state, is_state_recurring, outline_state,
};
pub(crate) use task::definition_summary_as;
pub use task::{
    DefinitionRecord, decode_task, definition_summary_of, encode_new_task, encode_task, has_rezoned_exclusion,
    is_plain_one_shot,
};

/// The stored bytes cannot be read by this release.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The version byte is unknown, or the value is empty.
    #[error("{what}: version {version} is unknown to this release; start the release that wrote it, or a newer one")]
    Version { what: &'static str, version: u8 },
    /// The record has a section that is newer than this release.
    #[error("{what}: section {section} is unknown to this release; start a newer one")]
    Section { what: &'static str, section: u8 },
    /// The bytes do not decode, or there are more bytes than the record needs.
    #[error("{what}: cannot decode the stored bytes ({reason}); the record is damaged")]
    Damaged { what: &'static str, reason: String },
}

/// Writes a byte slice as one block; serde's default writes it byte by byte.
pub fn raw_bytes<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// [`raw_bytes`] for bytes that may be borrowed.
#[expect(clippy::ptr_arg, reason = "serde gives the field's own type")]
pub fn raw_cow<S: Serializer>(bytes: &Cow<'_, [u8]>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// One version byte, then the postcard of `record`.
pub fn versioned<T: Serialize>(version: u8, record: &T) -> Vec<u8> {
    // Most records fit, so the buffer seldom grows.
    let mut bytes = Vec::with_capacity(192);
    bytes.push(version);
    append(&mut bytes, record);
    bytes
}

/// The reverse of [`versioned`]. Refuses another version, damaged bytes, and surplus bytes.
pub fn decode<'a, T: Deserialize<'a>>(what: &'static str, version: u8, bytes: &'a [u8]) -> Result<T, RecordError> {
    let (record, rest) = decode_start(what, version, bytes)?;
    expect_end(what, rest)?;
    Ok(record)
}

/// Like [`decode`], but returns the bytes that follow the record.
pub(crate) fn decode_start<'a, T: Deserialize<'a>>(
    what: &'static str,
    version: u8,
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), RecordError> {
    let (found, rest) = bytes.split_first().ok_or(RecordError::Version { what, version: 0 })?;
    if *found != version {
        return Err(RecordError::Version { what, version: *found });
    }
    take(what, rest)
}

/// Decodes a record without a version byte. It must use all of the bytes.
pub(super) fn whole<'a, T: Deserialize<'a>>(what: &'static str, bytes: &'a [u8]) -> Result<T, RecordError> {
    let (record, rest) = take(what, bytes)?;
    expect_end(what, rest)?;
    Ok(record)
}

fn take<'a, T: Deserialize<'a>>(what: &'static str, bytes: &'a [u8]) -> Result<(T, &'a [u8]), RecordError> {
    postcard::take_from_bytes(bytes).map_err(|error| RecordError::Damaged {
        what,
        reason: error.to_string(),
    })
}

fn expect_end(what: &'static str, rest: &[u8]) -> Result<(), RecordError> {
    if rest.is_empty() {
        return Ok(());
    }
    let reason = format!("{} bytes are left over", rest.len());
    Err(RecordError::Damaged { what, reason })
}

#[cfg(test)]
mod tests;
