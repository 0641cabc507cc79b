//! The interface to the store of the state: five ordered tables of bytes, atomic batches, and consistent views.
//!
//! Does not know tasks or groups. Every error is final for the node: a store that has failed once is not written again.

use std::fmt::Debug;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::store::fjall_kv::write_batch::WriteBatch;
use crate::store::key::Table;

/// With a little more than this backlog, every commit would wait.
pub const BACKLOG_FULL: usize = 12;
/// How often a wait for a lock looks whether the store is stalled.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A failed read or write. After it, the node acknowledges nothing more and stops.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KvError {
    /// Stored data is damaged or missing.
    #[error("the state in {path} is damaged: {what}. Start with --rejoin to set the directory aside")]
    Damaged { path: String, what: String },
    /// The data is undamaged, but another release has written it with a table that this release does not know.
    #[error(
        "the state in {path} was written by another release and has an unknown table `{table}`; nothing was changed. \
         Start that release again, or move its tasks: `xcron export --data DIR` with that release, `xcron import` \
         with this one"
    )]
    OtherRelease { path: String, table: String },
    /// A disk operation failed, or an earlier error has stopped the store.
    #[error("cannot read or write the state in {path}: {what}")]
    Disk {
        path: String,
        /// The error of the operating system.
        what: String,
    },
    /// Another process has the directory open.
    #[error("the state in {path} is in use by another process; stop it, or choose another data directory")]
    InUse { path: String },
}

/// One change of a row: a put, or a removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The table of the row.
    pub table: Table,
    /// The key of the row.
    pub key: Vec<u8>,
    /// The new value, or `None` to remove the row.
    pub value: Option<Vec<u8>>,
}

impl WriteBatch {
    pub(super) fn to_writes(&self) -> Vec<Write> {
        let writes = self.rows().map(|(table, key, value)| Write {
            table,
            key: key.to_vec(),
            value: value.map(<[u8]>::to_vec),
        });
        writes.collect()
    }
}

/// A row of a scan.
pub type Row = (Bytes, Bytes);

/// What a scan has found within its bound of work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scanned<T, K> {
    pub found: Vec<T>,
    /// Set if the scan has met too many removed rows: nothing is known from this key on. It lies behind the start of the scan.
    pub stopped_at: Option<K>,
}

impl<T, K> Scanned<T, K> {
    /// Decodes the rows, and the key at which the scan has stopped. `None` if one of them cannot be decoded.
    pub(super) fn parse<U, L>(
        self,
        row: impl Fn(T) -> Option<U>,
        key: impl Fn(K) -> Option<L>,
    ) -> Option<Scanned<U, L>> {
        Some(Scanned {
            found: self.found.into_iter().map(row).collect::<Option<_>>()?,
            stopped_at: self.stopped_at.map_or(Some(None), |at| key(at).map(Some))?,
        })
    }
}

/// Reads from one table or view.
pub trait ReadKv: Send + Sync {
    /// The value of a row.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KvError>;
    /// Rows with `from <= key < to` in key order, at most `limit`. It steps over any number of removed rows, so it is not for the
    /// runtime's threads.
    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError>;
    /// The same, but it stops after about `SCAN_SKIPPED_ROWS_MAX` removed or replaced rows.
    fn scan_bounded(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Scanned<Row, Bytes>, KvError> {
        let found = self.scan(table, from, to, limit)?;
        Ok(Scanned {
            found,
            stopped_at: None,
        })
    }
}

/// `(from, to)` for each table.
pub type KeyRanges = [(Vec<u8>, Vec<u8>); Table::ALL.len()];

/// The store of a node.
pub trait Kv: ReadKv + Debug + 'static {
    /// Writes all changes or none. They are visible immediately, but on disk only after [`Kv::persist`] or when the
    /// store writes them itself. Blocks for as long as the store is stalled.
    fn commit(&self, writes: Vec<Write>) -> Result<(), KvError>;
    /// Like [`Kv::commit`], but a store may take over the rows without a copy.
    fn commit_batch(&self, batch: WriteBatch) -> Result<(), KvError> {
        self.commit(batch.to_writes())
    }

    /// Commits one small row, and does not wait for a stalled store. Only for rows of which each group has one, so memory stays bounded.
    fn commit_fact(&self, write: Write) -> Result<(), KvError> {
        self.commit(vec![write])
    }
    /// Syncs the store. When it completes, everything that was committed before the call is on disk.
    fn persist(&self) -> Pin<Box<dyn Future<Output = Result<(), KvError>> + Send>>;
    /// Puts all commits into the files of the tables. Called before a stop. Blocks.
    fn flush(&self) -> Result<(), KvError> {
        Ok(())
    }
    /// Whether the store still accepts writes. This also reports errors of its background work, even if nothing is
    /// written.
    fn check(&self) -> Result<(), KvError>;
    /// Number of rows that were removed since the start, or before it if they may still take space. Always 0 for a store whose removed rows take no space.
    fn removed(&self) -> u64 {
        0
    }
    /// How far the work in the background is behind the commits, from 0 to [`BACKLOG_FULL`].
    fn backlog(&self) -> usize {
        0
    }
    /// Bytes of the tables on disk.
    fn table_bytes(&self) -> u64 {
        0
    }
    /// Bytes that the next merges of the tables may need on the disk for a while. It does no I/O.
    fn merge_bytes(&self) -> u64 {
        0
    }
    /// Frees the disk space of removed rows, as far as this is possible with `free_bytes` of free disk space. Blocks
    /// for a long time.
    fn give_back(&self, _free_bytes: u64) -> Result<(), KvError> {
        Ok(())
    }
    /// Begins to merge away removed rows where they are many, with at most `spare_bytes` of disk space. Called once a second. It does
    /// no I/O.
    fn tidy(&self, _spare_bytes: u64) {}
    /// A view that later commits do not change.
    fn view(&self) -> Arc<dyn ReadKv>;
    /// The same, if only keys with `from <= key < to` will be read of each table. A view keeps merged files on the disk, and this one fewer.
    fn view_within(&self, _ranges: &KeyRanges) -> Arc<dyn ReadKv> {
        self.view()
    }
}

/// Waits for a lock that is held during commits, unless the store stalls: its holder then waits too, and a node has few threads for
/// blocking work.
pub fn lock_unless_stalled<'a, T>(lock: &'a Mutex<T>, kv: &dyn Kv) -> Option<MutexGuard<'a, T>> {
    loop {
        let guard = lock.try_lock_for(STALL_POLL_INTERVAL);
        if guard.is_some() || kv.backlog() >= BACKLOG_FULL {
            return guard;
        }
    }
}
