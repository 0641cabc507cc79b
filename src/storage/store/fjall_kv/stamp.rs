//! Proves that a checkpoint belongs to the tables below it. Written by `flusher.rs`, checked by `open.rs`.
//!
//! An old checkpoint, or one of another node, has a correct checksum, and would hide newer rows. So each checkpoint has a row with two
//! stamps: that of the tables it lies on, and a random one of its own. A flush writes this row like any other, and before all others.
//! The tables therefore have one of the two stamps. To release 0.1.0 the row means nothing.

use std::sync::Arc;

use crate::store::commits;
use crate::store::fjall_kv::errors::damaged;
use crate::store::fjall_kv::layers::Layers;
use crate::store::fjall_kv::memtable::{Memtable, RowKey};
use crate::store::key::{self, Fact, Table};
use crate::store::kv::KvError;
use xcron_runtime::entropy::Entropy;

/// The table with the row. It must be flushed first.
pub(super) const TABLE: Table = Table::State;

/// Tables that were never flushed with a stamp have zeros.
type Stamp = [u8; 8];

/// The stamps of a checkpoint.
pub(super) struct Stamps {
    below: Stamp,
    own: Stamp,
}

impl Stamps {
    /// Before the first checkpoint on the files of these layers.
    pub(super) fn new(layers: &Layers) -> Result<Self, KvError> {
        of_files(layers).map(|below| Self { below, own: below })
    }

    /// A new checkpoint is written.
    pub(super) fn renew(&mut self, entropy: &dyn Entropy) {
        self.own = entropy.next_u64().to_be_bytes();
    }

    /// The rows of the checkpoint are in the files now.
    pub(super) fn flushed(&mut self) {
        self.below = self.own;
    }

    /// These memtables with the row of the stamps on top.
    pub(super) fn above(&self, sealed: &[Arc<Memtable>]) -> Vec<Arc<Memtable>> {
        let (mut row, stamps) = (Memtable::default(), [self.below, self.own]);
        row.put(TABLE, RowKey::new(&key::STAMP), Some(stamps.as_flattened().into()));
        [&[Arc::new(row)], sealed].concat()
    }
}

fn of_files(layers: &Layers) -> Result<Stamp, KvError> {
    let row = layers.runs[TABLE as usize].get(&key::STAMP)?;
    Ok(row.and_then(|row| row.last_chunk().copied()).unwrap_or_default())
}

/// Refuses a checkpoint that was not written on the files of these layers.
pub(super) fn check(checkpoint: &Memtable, layers: &Layers) -> Result<(), KvError> {
    let belongs = match checkpoint.get(TABLE, &RowKey::new(&key::STAMP)) {
        Some(Some(stamps)) => stamps.as_chunks().0.contains(&of_files(layers)?),
        _ => !has_older_commit(checkpoint, layers)?,
    };
    let what = "it does not match the tables next to it; was one directory copied over another?";
    belongs
        .then_some(())
        .ok_or_else(|| damaged(&layers.path.join("checkpoint"), &what))
}

/// A checkpoint of release 0.1.0 has no stamp. It is old if the files have a later commit of one of its groups.
fn has_older_commit(checkpoint: &Memtable, layers: &Layers) -> Result<bool, KvError> {
    let facts = checkpoint.rows(Table::State, &RowKey::new(&key::RESERVED.to_be_bytes()));
    for (key, row) in facts {
        let (Some(group), Some(row)) = (key::parse_fact(Fact::Applied, &key.bytes), row) else {
            continue;
        };
        // After a snapshot, and after a removal of the replica, commits are counted from 1 again. Both write this row.
        let installing = RowKey::new(&key::fact(Fact::Installing, group));
        let stored = layers.runs[Table::State as usize].get(&key.bytes)?;
        let is_older = stored.is_some_and(|stored| commits::last(row) < commits::last(&stored));
        if is_older && checkpoint.get(Table::State, &installing).is_none() {
            return Ok(true);
        }
    }
    Ok(false)
}
