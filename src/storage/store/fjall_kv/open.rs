//! Opens or creates fjall's directory, checks it, and takes over what release 0.1.0 has left in its journals.

use std::path::Path;
use std::sync::Arc;

use fjall::compaction::Leveled;
use fjall::config::{BloomConstructionPolicy, FilterPolicy, FilterPolicyEntry, PartitioningPolicy};
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, SeqNo};

use crate::store::fjall_kv::contents::Contents;
use crate::store::fjall_kv::creation::Creation;
use crate::store::fjall_kv::errors::{damaged, refused, translate};
use crate::store::fjall_kv::journal::{self, JournalError};
use crate::store::fjall_kv::{checkpoint, stamp, verify};
use crate::store::key::Table;
use crate::store::kv::KvError;

/// The size of a memtable without a memory budget.
pub(super) const MEMTABLE_BYTES: u64 = 64 << 20;
/// Smallest number of open table files that fjall accepts.
const TABLES_OPEN_MIN: usize = 10;
/// One of a hundred reads of a file that lacks the row gets past such a filter.
const FILTER_BITS_PER_KEY: f32 = 10.0;

/// The sizes of the block cache, and of each of three memtables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreMemory {
    pub cache_bytes: u64,
    pub memtable_bytes: u64,
}

impl StoreMemory {
    pub fn of_cache(cache_bytes: u64) -> Self {
        Self {
            cache_bytes,
            memtable_bytes: cache_bytes.min(MEMTABLE_BYTES),
        }
    }
}

/// Up to `whole_bytes_max` of the files are checked as a whole.
pub(super) fn open(
    path: &Path,
    StoreMemory {
        cache_bytes,
        memtable_bytes,
    }: StoreMemory,
    tables_open_max: u32,
    whole_bytes_max: u64,
) -> Result<Contents, KvError> {
    let fail = |error: std::io::Error| refused(path, &error);
    let creation = Creation::begin(path).map_err(fail)?;
    let mut checkpoint = match creation {
        Some(_) => None,
        None => checkpoint::read(path, &verify::check(path, whole_bytes_max)?)?,
    };
    let has_batches = journal::check(path).map_err(|error| match error {
        JournalError::Io { .. } => refused(path, &error),
        JournalError::OutOfLine { .. } | JournalError::Damaged { .. } | JournalError::Missing { .. } => {
            damaged(path, &error)
        }
    })?;
    let (database, tables) = open_tables(path, creation.is_some(), cache_bytes, tables_open_max)?;
    // fjall does not sync the new directories. And a process that was killed may have left names that are not on disk.
    sync_directories(path).map_err(fail)?;
    creation.map_or(Ok(()), Creation::finish).map_err(fail)?;
    let highest = tables.iter().filter_map(|table| table.tree.get_highest_seqno()).max();
    database.supervisor.seqno.fetch_max(highest.map_or(0, |last| last + 1));
    if has_batches {
        // That release has gone on from the tables, without the checkpoint.
        checkpoint = None;
        checkpoint::remove(path).map_err(fail)?;
        for table in &tables {
            (table.tree.flush_active_memtable(SeqNo::MAX)).map_err(|error| translate(path, error))?;
        }
        journal::clear(path).map_err(|error| refused(path, &error))?;
    }
    let memtable_bytes = usize::try_from(memtable_bytes).expect("the bound fits");
    let checkpoint = checkpoint.filter(|rows| !rows.is_empty());
    let contents = Contents::new(path, (database, tables), checkpoint, memtable_bytes);
    let layers = contents.layers();
    layers.sealed.iter().try_for_each(|rows| stamp::check(rows, &layers))?;
    Ok(contents)
}

pub(super) fn open_tables(
    path: &Path,
    is_new: bool,
    cache_bytes: u64,
    tables_open_max: u32,
) -> Result<(Database, [Keyspace; Table::ALL.len()]), KvError> {
    let fail = |error| translate(path, error);
    let database = Database::builder(path)
        .cache_size(cache_bytes)
        .worker_threads_unchecked(0)
        .max_cached_files(Some((tables_open_max as usize).max(TABLES_OPEN_MIN)))
        .open()
        .map_err(fail)?;
    let mut stored = database.list_keyspace_names().into_iter();
    if let Some(other) = stored.find(|name| Table::ALL.iter().all(|table| table.name() != &**name)) {
        return Err(KvError::OtherRelease {
            path: path.display().to_string(),
            table: other.to_string(),
        });
    }
    if let Some(lost) = (Table::ALL.iter()).find(|table| !is_new && !database.keyspace_exists(table.name())) {
        return Err(damaged(path, &format!("the table `{}` is missing", lost.name())));
    }
    let open = |table: Table| database.keyspace(table.name(), || options(table)).map_err(fail);
    let tables = [
        open(Table::Task)?,
        open(Table::State)?,
        open(Table::Due)?,
        open(Table::History)?,
        open(Table::IndexTerm)?,
    ];
    Ok((database, tables))
}

/// The settings of a new table. A policy has a value for each level; the last one also stands for all further levels.
fn options(table: Table) -> KeyspaceCreateOptions {
    let filter = FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(FILTER_BITS_PER_KEY));
    let options = KeyspaceCreateOptions::default()
        .filter_policy(FilterPolicy::all(filter))
        // The first levels hold tens of millions of tasks.
        .data_block_compression_policy(fjall::config::CompressionPolicy::all(fjall::CompressionType::Lz4))
        // In a merged file, a read that misses the cache loads a few kilobytes, and not a megabyte of filter or index.
        .filter_block_partitioning_policy(PartitioningPolicy::new([false, true]))
        .index_block_partitioning_policy(PartitioningPolicy::new([false, true]))
        // These two have no effect, because xcron flushes and merges by itself. They are stored with the directory.
        .max_memtable_size(16 << 20)
        .compaction_strategy(Arc::new(Leveled::default().with_l0_threshold(u8::MAX)));
    match table {
        // It is only scanned, and a scan uses no filter.
        Table::Due => options.filter_policy(FilterPolicy::disabled()),
        // Only the definitions of tasks with a state are read.
        Table::Task => options.expect_point_read_hits(true),
        Table::State | Table::History | Table::IndexTerm => options,
    }
}

/// Syncs all directories in `path` and `path` itself, so that the names in them are durable.
fn sync_directories(path: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_directories(&entry.path())?;
        }
    }
    std::fs::File::open(path)?.sync_all()
}
