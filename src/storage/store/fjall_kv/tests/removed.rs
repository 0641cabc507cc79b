//! A scan steps over a bounded number of removed rows, and they are merged away.

use super::*;
use crate::store::fjall_kv::tombstones::TOMBSTONES_MIN;

/// All rows of a table, by scans that step over at most `skipped_max` rows, and the number of these scans.
pub(super) fn in_steps(kv: &FjallKv, table: Table, skipped_max: usize) -> (Vec<Row>, usize) {
    let (mut rows, mut next, mut scans) = (Vec::new(), Some(Bytes::new()), 0);
    while let Some(from) = next {
        let scanned = kv.contents.scan(table, (&from, &[99]), (usize::MAX, skipped_max));
        let Scanned { found, stopped_at } = scanned.expect("readable");
        assert!(stopped_at.as_ref().is_none_or(|at| *at > from));
        rows.extend(found);
        (next, scans) = (stopped_at, scans + 1);
    }
    (rows, scans)
}

/// A store with one row behind so many removed ones.
fn emptied(path: &Path, removed: u64) -> FjallKv {
    let kv = FjallKv::open_sized(path, StoreMemory::of_cache(64 << 20), 100).expect("it opens");
    kv.commit((0..=removed).map(|row| write(row, Some(vec![7]))).collect())
        .expect("there is room");
    kv.flush().expect("there is room");
    kv.commit((0..removed).map(|row| write(row, None)).collect())
        .expect("there is room");
    kv
}

#[test]
fn a_scan_stops_among_removed_rows_in_memory_and_in_files() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kv = emptied(directory.path(), 2 * SCAN_SKIPPED_ROWS_MAX as u64);
    for _memory_then_files in 0..2 {
        let scanned = kv.scan_bounded(Table::Task, &[], &[9], 1).expect("readable");
        // Each key has its tombstone and the row below it.
        let stop = (SCAN_SKIPPED_ROWS_MAX as u64 / 2).to_be_bytes();
        assert_eq!(
            (scanned.found.len(), scanned.stopped_at.as_deref()),
            (0, Some(&stop[..]))
        );
        let (rows, scans) = in_steps(&kv, Table::Task, SCAN_SKIPPED_ROWS_MAX);
        assert_eq!((rows.len(), scans), (1, 5));
        kv.flush().expect("there is room");
    }
}

#[test]
fn removed_rows_are_merged_away_without_further_writes() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kv = emptied(directory.path(), TOMBSTONES_MIN);
    assert!(eventually(|| {
        kv.tidy(u64::MAX);
        kv.contents.poll(Table::Task).rows.all == 1
    }));
    let (rows, scans) = in_steps(&kv, Table::Task, 1);
    assert_eq!((rows.len(), scans), (1, 1));
}
