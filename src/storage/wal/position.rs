//! The position of an entry: 12 bytes for each live entry, and the types with which the writer and readers exchange
//! positions.
//!
//! Does not own the list of entries; `index.rs` does.

use std::sync::Arc;

use bytes::Bytes;

use crate::wal::files::LogFile;
use crate::wal::frame::RECORD_BYTES;
use crate::wal::ledger::NO_SEGMENT;

/// Segment number of an entry that is not written yet. The other fields then hold its ticket.
const PENDING: u32 = u32::MAX;

/// The position of an entry's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// Number of the segment.
    pub segment: u32,
    /// Start of the record in the segment, in bytes.
    pub offset: u32,
    /// Size of the entry in bytes, without the record's header.
    pub bytes: u32,
}

impl Position {
    /// The position of an entry that was submitted with this ticket and is not written yet.
    pub fn pending(ticket: u64) -> Self {
        let [offset, bytes] = [ticket >> 32, ticket & 0xffff_ffff].map(|half| u32::try_from(half).unwrap_or(u32::MAX));
        Self {
            segment: PENDING,
            offset,
            bytes,
        }
    }

    /// Whether the entry is on disk.
    pub(crate) fn is_placed(self) -> bool {
        self.segment != PENDING && self.segment != NO_SEGMENT
    }

    /// Bytes that the record takes on disk.
    pub(crate) fn live_bytes(self) -> u64 {
        if self.is_placed() {
            u64::from(self.bytes) + RECORD_BYTES as u64
        } else {
            0
        }
    }
}

/// The position of an entry before it was written. If the entry is no longer there, it was replaced or deleted.
#[derive(Debug, Clone, Copy)]
pub enum PreviousPosition {
    /// Not written: it was submitted with this ticket.
    Pending(u64),
    /// In this old segment.
    In(u32),
}

impl PreviousPosition {
    /// Whether the entry still has this position.
    pub fn matches(self, position: Position) -> bool {
        match self {
            Self::Pending(ticket) => position == Position::pending(ticket),
            Self::In(segment) => position.segment == segment,
        }
    }
}

/// Consecutive entries that have been written.
#[derive(Debug)]
pub struct Placed {
    /// Their group.
    pub group: u16,
    pub first_index: u64,
    /// The position of each entry before.
    pub previous: PreviousPosition,
    /// Number of the segment.
    pub segment: u32,
    /// Start of the first record in the segment, in bytes.
    pub offset: u32,
    /// Size of each entry, in bytes.
    pub lengths: Vec<u32>,
}

/// One entry of a read.
#[derive(Debug)]
pub enum Piece {
    /// An entry from the cache.
    Cached(Bytes),
    /// An entry that must be read from the disk.
    Disk {
        index: u64,
        position: Position,
        /// The file of that segment.
        file: Arc<dyn LogFile>,
    },
}

impl Piece {
    /// Bytes of the entry.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Cached(entry) => entry.len(),
            Self::Disk { position, .. } => usize::try_from(position.bytes).unwrap_or(usize::MAX),
        }
    }
}
