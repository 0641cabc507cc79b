//! The auxiliary rows on a real store: their keys, their scans, their verification, and their way through a backup.

use std::sync::Arc;

use super::*;
use crate::store::fjall_kv::FjallKv;
use crate::store::fjall_kv::StoreMemory;
use crate::store::kv::Write;
use crate::store::{GroupMeta, Snapshot};
use xcron_core::apply::Batch;
use xcron_core::auxiliary::AuxKind;
use xcron_core::backup::BackupRow;
use xcron_core::features::runs::testing::{attempt, create, one_shot};
use xcron_core::features::runs::{HourCounts, RunRow, RunUsage, namespace_of};
use xcron_core::op::{AttemptResult, Op};
use xcron_core::secondary_index::IndexTerm;
use xcron_core::task::Verdict;
use xcron_types::id::{GroupCount, GroupId, TaskKey};

struct Rows {
    store: GroupStore,
    meta: GroupMeta,
    _directory: tempfile::TempDir,
}

impl Rows {
    fn empty(groups: u16, group: u16) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let kv = Arc::new(FjallKv::open_sized(directory.path(), StoreMemory::of_cache(8 << 20), 900).expect("opens"));
        let groups = GroupCount::new(groups).expect("a divisor");
        let (store, meta) = GroupStore::open(kv, groups, GroupId(group)).expect("undamaged");
        Self {
            store,
            meta,
            _directory: directory,
        }
    }

    /// One group in which these one-shots have had one attempt, in this order.
    fn of(names: &[&str], result: AttemptResult) -> Self {
        let mut rows = Self::empty(1, 0);
        let mut batch = Batch::new(&rows.store, rows.meta.state);
        for (at_ms, task) in (10..).zip(names.iter().map(|name| one_shot(name))) {
            let ops: [Op<'_>; 2] = [create(&task), attempt(&task, 0, result, at_ms)];
            for op in &ops {
                batch.apply(op).expect("readable");
            }
        }
        let (state, mut changes) = batch.finish();
        rows.meta.state = state;
        rows.store.commit(&rows.meta, &mut changes).expect("writable");
        rows
    }

    fn fault(&self) -> Option<String> {
        let mut chunks = Snapshot::take(&self.store, self.meta.clone()).chunks();
        while chunks.skip_chunk().expect("readable").is_some() {}
        chunks.fault()
    }

    fn write(&self, key: &[u8], value: Option<&[u8]>) {
        let (table, key, value) = (Table::IndexTerm, key.to_vec(), value.map(<[u8]>::to_vec));
        let written = self.store.kv().commit(vec![Write { table, key, value }]);
        written.expect("writable");
    }

    fn all<R: AuxRow>(&self) -> Vec<(AuxKey, R)> {
        self.store.rows_bounded(&[], &[], 1_000).expect("readable").found
    }
}

#[test]
fn the_keys_are_frozen() {
    let (group, home) = (GroupId(258), TaskKey([0xab; 16]));
    for (kind, byte) in AuxKind::ALL.into_iter().zip(0x80..) {
        let order = vec![7, 0, 9];
        let row = AuxKey { kind, order, home };
        let bytes = key::auxiliary(group, &row);
        assert_eq!(bytes, [&[1, 2, byte, 7, 0, 9][..], &[0xab; 16]].concat());
        assert_eq!(key::parse_auxiliary(&bytes), Some(row));
    }
    assert_eq!(
        [AuxKind::Run, AuxKind::RunCounts, AuxKind::RunUsage].map(|kind| kind as u8),
        [2, 3, 4]
    );
    for (index_term, kind) in [(IndexTerm::Running, 8), (IndexTerm::Retrying, 9)] {
        let bytes = key::index_term(group, index_term, home);
        assert_eq!(bytes, [&[1, 2, kind][..], &[0; 8], &key::task(home)].concat());
        assert!(!key::is_auxiliary(&bytes));
    }
}

#[test]
fn a_scan_keeps_to_its_kind_its_prefix_and_its_limit() {
    let rows = Rows::of(&["n/a", "n/b", "n/c", "nn/d", "m/e"], AttemptResult::Failed);
    let scan = |prefix: &[u8], from: &[u8], limit| {
        let found = rows
            .store
            .rows_bounded::<RunRow>(prefix, from, limit)
            .expect("readable")
            .found;
        found.iter().map(|(_, row)| row.summary.task.id()).collect::<String>()
    };
    let second = key::auxiliary_position(&rows.all::<RunRow>()[2].0);
    assert_eq!(scan(b"", b"", 9), "ecbad");
    assert_eq!(scan(b"n\0", b"", 9), "cba");
    assert_eq!(scan(b"n\0", b"", 2), "cb");
    assert_eq!(scan(b"n\0", &second, 9), "ba");
    assert_eq!(scan(b"n\0", b"z", 9), "");
    assert_eq!(scan(&[0xff, 0xff], b"", 9), "");
    let before = rows.store.rows_between::<RunRow>(b"n\0", &second, 9).expect("readable");
    assert_eq!(before.found.len(), 1);
}

#[test]
fn verification_finds_a_lost_a_changed_and_an_extra_row() {
    let rows = Rows::of(&["a"], AttemptResult::Failed);
    let stored = rows
        .store
        .kv()
        .scan(Table::IndexTerm, &[0, 0, 0x80], &[0, 1], 100)
        .expect("readable");
    assert_eq!((stored.len(), rows.fault()), (4, None));
    for (key, value) in stored {
        let other = [&key[..3], b"x", &key[3..]].concat();
        for (key, wrong, right) in [
            (&key[..], None, Some(&value[..])),
            (&key[..], Some(&b"changed"[..]), Some(&value[..])),
            (&other[..], Some(&value[..]), None),
        ] {
            rows.write(key, wrong);
            assert!(rows.fault().is_some(), "{key:?} {wrong:?}");
            rows.write(key, right);
        }
    }
    assert_eq!(rows.fault(), None);
}

#[test]
fn verification_expects_the_index_of_retries() {
    let rows = Rows::of(&["a"], AttemptResult::Retry { at_ms: 99 });
    assert_eq!(rows.fault(), None);
    rows.write(
        &key::index_term(GroupId(0), IndexTerm::Retrying, one_shot("a").id.key()),
        None,
    );
    assert!(rows.fault().is_some());
}

#[test]
fn after_a_restore_into_more_groups_each_counts_the_runs_that_it_holds() {
    let names = (0..40)
        .map(|number| format!("{}/t{number}", ["m", "n"][number % 2]))
        .collect::<Vec<_>>();
    let old = Rows::of(
        &names.iter().map(String::as_str).collect::<Vec<_>>(),
        AttemptResult::Failed,
    );
    let backup = old.store.backup_view(0, old.meta.state).part(&[]).expect("readable");
    let (mut runs, mut hours) = (0, 0);
    for group in 0..2 {
        let mut new = Rows::empty(2, group);
        let is_here = |row: &&BackupRow| match row {
            BackupRow::Auxiliary(key, _) => new.store.groups().group_of(key.home.shard()) == GroupId(group),
            _ => false,
        };
        let rows = backup.rows.iter().filter(is_here).cloned().collect();
        new.store.restore(&mut new.meta, rows).expect("writable");
        new.store.recount_runs(&mut new.meta).expect("writable");
        assert_eq!((new.all::<RunUsage>().len(), new.fault()), (2, None));
        for (key, usage) in new.all::<RunUsage>() {
            let is_own = |(row, _): &(AuxKey, RunRow)| namespace_of(row) == namespace_of(&key);
            let held = new.all::<RunRow>().into_iter().filter(is_own).count() as u64;
            assert_eq!(
                (key.home, usage.lists[Verdict::Failed as usize].runs),
                (new.store.home(), held)
            );
            (runs, hours) = (runs + held, hours + usage.hours);
        }
    }
    assert_eq!((runs, hours), (40, old.all::<HourCounts>().len() as u64));
}
