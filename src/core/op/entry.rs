//! The bytes of operations in the log: one version byte, then a batch of operations. Tests freeze them; they are append-only.

use crate::op::Op;
use crate::stored::append::append;
use crate::stored::{self, RecordError};
use xcron_types::limits::{ENTRY_BYTES_MAX, ENTRY_OPS_MAX};

const ENTRY_V1: u8 = 1;

/// Encoded operations that go into the same log entry, in this order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncodedOps {
    bytes: Vec<u8>,
    count: usize,
}

impl EncodedOps {
    pub fn one(op: &Op<'_>) -> Self {
        // Most operations fit, so the buffer seldom grows.
        let mut bytes = Vec::with_capacity(256);
        append(&mut bytes, op);
        Self { bytes, count: 1 }
    }

    /// Adds an operation. If it does not fit into the same entry, returns it apart.
    pub fn push(&mut self, op: &Op<'_>) -> Option<Self> {
        let before = self.bytes.len();
        append(&mut self.bytes, op);
        self.count += 1;
        if self.count == 1 || self.fits_entry() {
            return None;
        }
        self.count -= 1;
        let bytes = self.bytes.split_off(before);
        Some(Self { bytes, count: 1 })
    }

    /// Adds an operation and its `companion`, which must be in the same entry. If they do not fit, adds neither and
    /// returns `false`.
    pub fn push_with(&mut self, op: &Op<'_>, companion: Option<&Op<'_>>) -> bool {
        let bytes_before = self.bytes.len();
        let count_before = self.count;

        let fits = self.push(op).is_none() && companion.is_none_or(|companion| self.push(companion).is_none());
        if !fits {
            self.bytes.truncate(bytes_before);
            self.count = count_before;
        }
        fits
    }

    /// Whether one log entry can hold all of them.
    pub fn fits_entry(&self) -> bool {
        self.count <= ENTRY_OPS_MAX && self.bytes.len() <= ENTRY_BYTES_MAX
    }

    /// Number of operations.
    pub fn count(&self) -> usize {
        self.count
    }

    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }
}

/// Joins encoded operations into the bytes of one log entry. Each operation was encoded once, by its proposer.
pub fn join<'a>(parts: impl Iterator<Item = &'a EncodedOps> + Clone) -> Vec<u8> {
    let count: usize = parts.clone().map(EncodedOps::count).sum();
    let bytes: usize = parts.clone().map(EncodedOps::bytes).sum();
    let mut entry = Vec::with_capacity(bytes + 11);
    entry.push(ENTRY_V1);
    postcard::to_extend(&count, &mut entry).expect("a number encodes into memory");
    parts.for_each(|part| entry.extend_from_slice(&part.bytes));
    entry
}

/// Decodes the operations of one log entry. The tasks in them borrow from `bytes`.
pub fn decode(bytes: &[u8]) -> Result<Vec<Op<'_>>, RecordError> {
    stored::decode("entry", ENTRY_V1, bytes)
}

#[cfg(test)]
mod tests;
