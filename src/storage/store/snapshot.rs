//! A consistent snapshot of one group's rows, divided into chunks for another node.
//!
//! Creating one costs nothing, because it is a view of the store. It is never completely in memory. `install.rs`
//! replaces a group's rows by a snapshot.

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::store::commits::GroupMeta;
use crate::store::error::StoreError;
use crate::store::group::GroupStore;
use crate::store::installing::Installing;
use crate::store::key::{self, Table};
use crate::store::kv::{ReadKv, Row};
use crate::store::spool::{PIECE_BYTES_MAX, Spools};
use crate::store::verify::RowCheck;
use xcron_core::stored;
use xcron_core::verify::Digest;
use xcron_types::id::{GroupCount, GroupId};

/// Number of rows that are read at a time.
pub(super) const SCAN_ROWS: usize = 64;
/// A chunk is closed when it has at least this many bytes.
const CHUNK_BYTES: usize = 256 << 10;
const CHUNK_V1: u8 = 1;

const _: () = assert!(CHUNK_BYTES + xcron_types::limits::ENTRY_BYTES_MAX < PIECE_BYTES_MAX);

/// A view of one group's rows at one moment.
#[derive(Clone)]
pub struct Snapshot {
    pub(super) source: Source,
    groups: GroupCount,
    group: GroupId,
    /// The group's position and replicated facts in this snapshot.
    pub meta: GroupMeta,
}

#[derive(Clone)]
pub(super) enum Source {
    /// This node's own rows.
    View(Arc<dyn ReadKv>),
    /// A snapshot that another node has sent. It is complete and on disk, and cannot be overwritten while this value exists.
    Spool {
        spools: Arc<dyn Spools>,
        installing: Option<Arc<Installing>>,
    },
}

/// One part of a snapshot that is sent to another node.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Chunk {
    /// Number of the chunk, from 0.
    pub number: u32,
    pub groups: GroupCount,
    pub group: GroupId,
    /// The group's position and facts. They are the same in every chunk.
    pub meta: GroupMeta,
    /// Ordinal of the table, and its rows.
    pub table: u8,
    pub rows: Vec<(Bytes, Bytes)>,
    /// Whether this is the last chunk.
    pub is_last: bool,
}

/// Why a chunk of another node was refused.
#[derive(Debug, thiserror::Error)]
pub enum ChunkError {
    /// The bytes are damaged, or from an unknown release.
    #[error("cannot read a snapshot chunk: {0}")]
    Unreadable(String),
    /// The chunk is not the next one.
    #[error("received snapshot chunk {found}, expected {expected}: resend the snapshot from the start")]
    Order { expected: u32, found: u32 },
    /// The chunk belongs to another group or cluster.
    #[error("the snapshot contains a chunk of another group ({0})")]
    Group(GroupId),
    /// A disk operation failed.
    #[error("cannot store the snapshot: {0}")]
    Disk(#[from] io::Error),
    /// An earlier snapshot is being installed.
    #[error("the previous snapshot is still being installed; retry")]
    Installing,
    /// There is nothing to install.
    #[error("the snapshot is incomplete: resend it from the start")]
    Incomplete,
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot")
            .field("group", &self.group)
            .field("meta", &self.meta)
            .finish_non_exhaustive()
    }
}

impl Snapshot {
    /// Takes a view of the group's rows; `meta` is their position.
    pub fn take(store: &GroupStore, meta: GroupMeta) -> Self {
        let ranges = Table::ALL.map(|table| range(store.groups(), store.group(), table));
        Self {
            source: Source::View(store.kv().view_within(&ranges)),
            groups: store.groups(),
            group: store.group(),
            meta,
        }
    }

    /// A snapshot that is complete in `spools`.
    pub(super) fn spooled(
        spools: Arc<dyn Spools>,
        installing: Option<Arc<Installing>>,
        (groups, group): (GroupCount, GroupId),
        meta: GroupMeta,
    ) -> Self {
        Self {
            source: Source::Spool { spools, installing },
            groups,
            group,
            meta,
        }
    }

    /// Counts one more finished step of its install.
    pub(super) fn step(&self) {
        if let Source::Spool {
            installing: Some(installing),
            ..
        } = &self.source
        {
            installing.step();
        }
    }

    /// The snapshot as chunks to send. A snapshot from another node has none.
    pub fn chunks(&self) -> Chunks {
        Chunks {
            snapshot: self.clone(),
            table: 0,
            from: Vec::new(),
            number: 0,
            is_done: false,
            check: Box::new(RowCheck::new(self.group, self.meta.state)),
        }
    }
}

/// Divides a snapshot into chunks, one at a time, and checks its rows on the way.
pub struct Chunks {
    snapshot: Snapshot,
    table: usize,
    from: Vec<u8>,
    number: u32,
    is_done: bool,
    check: Box<RowCheck>,
}

impl Chunks {
    /// The next chunk; `None` after the last.
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, StoreError> {
        Ok(self.read_chunk()?.map(|chunk| chunk.encode()))
    }

    /// Only checks the rows of the next chunk, and returns their bytes; `None` after the last.
    pub fn skip_chunk(&mut self) -> Result<Option<u64>, StoreError> {
        let bytes = |chunk: Chunk| {
            chunk
                .rows
                .iter()
                .map(|(key, value)| (key.len() + value.len()) as u64)
                .sum()
        };
        Ok(self.read_chunk()?.map(bytes))
    }

    /// How the rows contradict each other. It is known as soon as the last chunk is returned.
    pub fn fault(&self) -> Option<String> {
        self.check.fault().filter(|_| self.is_done)
    }

    /// The digest of the rows so far.
    pub fn digest(&self) -> Digest {
        self.check.digest()
    }

    fn read_chunk(&mut self) -> Result<Option<Chunk>, StoreError> {
        let Source::View(view) = &self.snapshot.source else {
            return Ok(None);
        };
        if self.is_done {
            return Ok(None);
        }
        let (table, view) = (Table::ALL[self.table], view.clone());
        let rows = self.rows(view.as_ref(), table)?;
        for (key, value) in &rows {
            self.check.add_row(view.as_ref(), table, key, value)?;
        }
        let is_table_done = rows.is_empty();
        let last_table = self.table + 1 == Table::ALL.len();
        self.is_done = is_table_done && last_table;
        let chunk = Chunk {
            number: self.number,
            groups: self.snapshot.groups,
            group: self.snapshot.group,
            meta: self.snapshot.meta.clone(),
            table: table as u8,
            rows,
            is_last: self.is_done,
        };
        if is_table_done {
            self.table += 1;
            self.from.clear();
        }
        self.number += 1;
        Ok(Some(chunk))
    }

    /// The next rows, about [`CHUNK_BYTES`] in total.
    fn rows(&mut self, view: &dyn ReadKv, table: Table) -> Result<Vec<Row>, StoreError> {
        let (first, end) = range(self.snapshot.groups, self.snapshot.group, table);
        let (mut rows, mut bytes) = (Vec::new(), 0);
        loop {
            let scanned = view.scan(table, self.from.as_slice().max(&first), &end, SCAN_ROWS)?;
            let is_end = scanned.len() < SCAN_ROWS;
            for row in scanned {
                bytes += row.0.len() + row.1.len();
                self.from = [&row.0, &[0][..]].concat();
                rows.push(row);
                if bytes >= CHUNK_BYTES {
                    return Ok(rows);
                }
            }
            if is_end {
                return Ok(rows);
            }
        }
    }
}

impl Chunk {
    pub(super) fn encode(&self) -> Bytes {
        let mut bytes = stored::versioned(CHUNK_V1, self);
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        bytes.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, ChunkError> {
        let unreadable = |what: &str| ChunkError::Unreadable(what.to_owned());
        let (body, crc) = bytes
            .split_last_chunk::<4>()
            .ok_or_else(|| unreadable("it is too short"))?;
        if crc32fast::hash(body) != u32::from_be_bytes(*crc) {
            return Err(unreadable("checksum mismatch"));
        }
        let chunk: Self = stored::decode("chunk", CHUNK_V1, body).map_err(|error| unreadable(&error.to_string()))?;
        if usize::from(chunk.table) >= Table::ALL.len() {
            return Err(unreadable("it belongs to an unknown table"));
        }
        Ok(chunk)
    }
}

/// The first possible key of the group's rows in a table, and the first key after them.
pub(super) fn range(groups: GroupCount, group: GroupId, table: Table) -> (Vec<u8>, Vec<u8>) {
    let range = match table {
        Table::Task | Table::State | Table::History => groups.shards_of(group),
        Table::Due | Table::IndexTerm => group.0..group.0 + 1,
    };
    (key::shard(range.start).to_vec(), key::shard(range.end).to_vec())
}
