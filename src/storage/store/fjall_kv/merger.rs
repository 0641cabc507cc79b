//! Merges the files of the tables, on threads of their own, so that no flush waits for a merge. Started by `fjall_kv.rs`.

use std::cmp::Reverse;
use std::sync::{Arc, Weak};

use fjall::compaction::Leveled;
use fjall::{AbstractTree, SeqNo};

use crate::store::fjall_kv::contents::{Contents, Merge};
use crate::store::fjall_kv::errors::translate;
use crate::store::fjall_kv::layers::Layers;
use crate::store::fjall_kv::runs::Runs;
use crate::store::key::Table;
use crate::store::kv::{KvError, ReadKv};

/// New files of a table are merged when there are this many. Keys are hashes, so each such merge rewrites the whole first level.
pub(super) const MERGED_AT_ONCE: u8 = 24;
/// Like [`MERGED_AT_ONCE`], for the secondary index. A list without a match reads each of its new files once for every group.
pub(super) const INDEX_TERMS_MERGED_AT_ONCE: u8 = 8;
/// Size of a merged file, in bytes. The first level has as many as are merged at once, and each further one ten times as many.
const FILE_BYTES: u64 = 32 << 20;

/// What a row takes in a file besides its key and value, at most, in bytes.
const FILE_ROW_BYTES: u64 = 32;
/// Rows that are in memory at the same time while a table is measured.
const ROWS_AT_ONCE: usize = 256;
/// No shard and no group has so high a number.
const ABOVE_ALL_KEYS: [u8; 8] = [0xff; 8];

/// The tables of two threads. The shares have about as many bytes, and as many rows.
pub(super) const SHARES: [&[Table]; 2] = [
    &[Table::Task, Table::IndexTerm],
    &[Table::State, Table::Due, Table::History],
];

/// Merges these tables, one at a time. Runs until the store is closed.
pub(super) fn merge(contents: &Contents, tables: &[Table]) -> Result<(), KvError> {
    // A table is looked at again until there is nothing to merge, and then after its next flush.
    let mut looked_at = Table::ALL.map(|_| Weak::new());
    while let Some(merge) = contents.begin_merge(tables, |layers| most_urgent(layers, tables, &looked_at)) {
        let runs = |table| contents.layers().runs[table as usize].clone();
        match merge {
            Merge::Levels(table) => {
                looked_at[table as usize] = Arc::downgrade(&runs(table));
                merge_levels(contents, table)?;
            }
            // A merge may have dropped the tombstones since they were counted.
            Merge::Whole(table) if runs(table).count().is_worth_a_rewrite() => rewrite(contents, table, u64::MAX)?,
            Merge::Whole(_) => {}
        }
        contents.end_merge();
    }
    Ok(())
}

fn merge_levels(contents: &Contents, table: Table) -> Result<(), KvError> {
    let keyspace = &contents.tables[table as usize];
    let tree = &keyspace.tree;
    let before = tree.current_version().id();
    // No older version of a row is needed: each reader holds its own files.
    (tree.compact(strategy(table), SeqNo::MAX)).map_err(|error| translate(keyspace.path(), error))?;
    if tree.current_version().id() != before {
        contents.read_runs(table, Vec::new());
    }
    Ok(())
}

/// Bytes that the next merge of one of these tables may write before it removes the old files.
pub(super) fn merge_bytes(layers: &Layers, tables: &[Table]) -> u64 {
    // The first level grows beyond its size while the merges are behind. A still larger one is merged in parts.
    let level_bytes_max = 2 * u64::from(MERGED_AT_ONCE) * FILE_BYTES;
    let runs = tables.iter().map(|table| &layers.runs[*table as usize]);
    let bytes = runs.map(|runs| runs.unmerged_bytes + runs.first_level_bytes.min(level_bytes_max));
    bytes.max().unwrap_or(0)
}

fn strategy(table: Table) -> Arc<Leveled> {
    let at_once = match table {
        Table::IndexTerm => INDEX_TERMS_MERGED_AT_ONCE,
        Table::Task | Table::State | Table::Due | Table::History => MERGED_AT_ONCE,
    };
    let leveled = Leveled::default().with_l0_threshold(at_once);
    Arc::new(leveled.with_table_target_size(FILE_BYTES))
}

/// Of the tables that have changed, that with the most unmerged runs.
fn most_urgent(layers: &Layers, tables: &[Table], looked_at: &[Weak<Runs>]) -> Option<Table> {
    let runs = |table: &Table| &layers.runs[*table as usize];
    let has_changed = |table: &Table| Arc::as_ptr(runs(table)) != looked_at[*table as usize].as_ptr();
    let changed = tables.iter().copied().filter(has_changed);
    changed.min_by_key(|table| Reverse(runs(table).unmerged))
}

/// Rewrites a table as a whole, without its removed rows, if the new files take at most `bytes_max`. Blocks for long.
pub(super) fn rewrite(contents: &Contents, table: Table, bytes_max: u64) -> Result<(), KvError> {
    let layers = contents.layers();
    let bytes = layers.runs[table as usize].disk_bytes();
    if bytes == 0 || bytes > bytes_max && !rows_fit(&layers, table, bytes_max)? {
        return Ok(());
    }
    // The old files stay as long as somebody holds them.
    drop(layers);
    let keyspace = &contents.tables[table as usize];
    let tree = &keyspace.tree;
    (tree.major_compact(FILE_BYTES, SeqNo::MAX)).map_err(|error| translate(keyspace.path(), error))?;
    contents.read_runs(table, Vec::new());
    Ok(())
}

/// Whether the rows that were not removed take at most `bytes_max` in files. Reads no more of them than that.
fn rows_fit(layers: &Layers, table: Table, bytes_max: u64) -> Result<bool, KvError> {
    let (mut from, mut bytes) = (Vec::new(), 0);
    while bytes <= bytes_max {
        let rows = layers.scan(table, &from, &ABOVE_ALL_KEYS, ROWS_AT_ONCE)?;
        let Some((last, _)) = rows.last() else { return Ok(true) };
        from = [last, &[0][..]].concat();
        let sizes = rows
            .iter()
            .map(|(key, value)| (key.len() + value.len()) as u64 + FILE_ROW_BYTES);
        bytes += sizes.sum::<u64>();
    }
    Ok(false)
}
