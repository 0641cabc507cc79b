//! Receives one snapshot from another node: writes its chunks to the group's spool, in order and each once.

use std::sync::Arc;

use crate::store::commits::GroupMeta;
use crate::store::installing::Installing;
use crate::store::snapshot::{Chunk, ChunkError, Snapshot};
use crate::store::spool::Spools;
use xcron_types::id::{GroupCount, GroupId};

/// A snapshot that is being received.
#[derive(Debug)]
pub struct Receiving {
    spools: Arc<dyn Spools>,
    groups: GroupCount,
    group: GroupId,
    next: u32,
    /// Checksum of the last received chunk.
    last: Option<u32>,
    /// The position in the first chunk. A late one of an earlier try may have begun this transfer.
    meta: Option<GroupMeta>,
    is_complete: bool,
}

impl Receiving {
    /// Starts to receive a snapshot of `group`. Replaces an earlier one.
    pub fn begin(spools: Arc<dyn Spools>, groups: GroupCount, group: GroupId) -> Result<Self, ChunkError> {
        spools.begin(group)?;
        Ok(Self {
            spools,
            groups,
            group,
            next: 0,
            last: None,
            meta: None,
            is_complete: false,
        })
    }

    /// The number of a chunk.
    pub fn number(chunk: &[u8]) -> Result<u32, ChunkError> {
        Ok(Chunk::decode(chunk)?.number)
    }

    /// Stores the next chunk. Ignores the last one if it is repeated, because its sender did not get the answer.
    pub fn take(&mut self, bytes: &[u8]) -> Result<(), ChunkError> {
        let chunk = Chunk::decode(bytes)?;
        let checksum = crc32fast::hash(bytes);
        if Some(chunk.number) == self.next.checked_sub(1) && self.last == Some(checksum) {
            return Ok(());
        }
        self.check(&chunk)?;
        self.spools.add(self.group, bytes)?;
        self.last = Some(checksum);
        self.next += 1;
        (self.meta, self.is_complete) = (Some(chunk.meta), chunk.is_last);
        Ok(())
    }

    /// Ends the transfer. The snapshot is complete and on disk, and can be installed.
    pub(super) fn finish(self, installing: Installing) -> Result<Snapshot, ChunkError> {
        let meta = self.meta.filter(|_| self.is_complete).ok_or(ChunkError::Incomplete)?;
        self.spools.sync(self.group)?;
        let of = (self.groups, self.group);
        Ok(Snapshot::spooled(self.spools, Some(Arc::new(installing)), of, meta))
    }

    fn check(&self, chunk: &Chunk) -> Result<(), ChunkError> {
        if chunk.group != self.group || chunk.groups != self.groups {
            return Err(ChunkError::Group(chunk.group));
        }
        if self.meta.as_ref().is_some_and(|meta| *meta != chunk.meta) {
            return Err(ChunkError::Incomplete);
        }
        if chunk.number != self.next || self.is_complete {
            return Err(ChunkError::Order {
                expected: self.next,
                found: chunk.number,
            });
        }
        Ok(())
    }
}
