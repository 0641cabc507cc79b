//! The check of a group's rows, on a real store.

use std::sync::Arc;

use super::*;
use crate::store::fjall_kv::FjallKv;
use crate::store::fjall_kv::StoreMemory;
use crate::store::kv::Write;
use crate::store::snapshot::range;
use crate::store::{GroupMeta, GroupStore, Snapshot};
use xcron_core::apply::Batch;
use xcron_core::op::{Create, Delete, Op};
use xcron_core::target::Target;
use xcron_core::task::testing::{once, task};
use xcron_types::id::GroupCount;
use xcron_types::limits::TARGET_ROWS_MAX;

const GROUP: GroupId = GroupId(0);

struct Rows {
    store: GroupStore,
    meta: GroupMeta,
    _directory: tempfile::TempDir,
}

fn create(number: u64, url: &str) -> Op<'static> {
    let task = task(&format!("task-{number}"), once(1_000 + number, url));
    Op::Create(Create {
        key: task.id.key(),
        task: stored::encode_task(&task).into(),
        due_ms: 1_000 + number,
        target: Target::default(),
        stamp: None,
    })
}

fn delete(number: u64) -> Op<'static> {
    Op::Delete(Delete {
        key: task(&format!("task-{number}"), once(0, "http://x/")).id.key(),
        revision: 1,
        passed: None,
        at_ms: 5,
        expire_ms: 9_000,
    })
}

impl Rows {
    fn of(ops: &[Op<'_>], batch_ops: usize) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let kv = Arc::new(FjallKv::open_sized(directory.path(), StoreMemory::of_cache(8 << 20), 900).expect("opens"));
        let groups = GroupCount::new(1).expect("a divisor");
        let (store, mut meta) = GroupStore::open(kv, groups, GROUP).expect("undamaged");
        for ops in ops.chunks(batch_ops) {
            let mut batch = Batch::new(&store, meta.state);
            for op in ops {
                batch.apply(op).expect("readable");
            }
            let (state, mut changes) = batch.finish();
            meta.state = state;
            store.commit(&meta, &mut changes).expect("writable");
        }
        Self {
            store,
            meta,
            _directory: directory,
        }
    }

    fn sample() -> Self {
        Self::of(&[create(1, "http://x/"), create(2, "http://x/"), delete(2)], 1)
    }

    fn check(&self) -> (Digest, Option<String>) {
        let mut chunks = Snapshot::take(&self.store, self.meta.clone()).chunks();
        while chunks.skip_chunk().expect("readable").is_some() {}
        (chunks.digest(), chunks.fault())
    }

    fn write(&self, table: Table, key: &[u8], value: Option<&[u8]>) {
        let (key, value) = (key.to_vec(), value.map(<[u8]>::to_vec));
        self.store
            .kv()
            .commit(vec![Write { table, key, value }])
            .expect("writable");
    }
}

#[test]
fn every_lost_row_is_found() {
    let (rows, mut lost) = (Rows::sample(), 0);
    for table in Table::ALL {
        let (from, to) = range(rows.store.groups(), GROUP, table);
        for (key, value) in rows.store.kv().scan(table, &from, &to, 100).expect("readable") {
            rows.write(table, &key, None);
            assert!(rows.check().1.is_some(), "{table:?} {key:?}");
            rows.write(table, &key, Some(&value));
            lost += 1;
        }
    }
    assert_eq!((lost, rows.check().1), (9, None));
}

#[test]
fn a_row_that_should_be_gone_is_found_in_every_table() {
    let (rows, earlier) = (Rows::sample(), Rows::of(&[create(3, "http://x/")], 1));
    earlier.write(Table::History, &key::page(TaskKey([1; 16]), 0), Some(b"page"));
    for table in Table::ALL {
        let (from, to) = range(rows.store.groups(), GROUP, table);
        let (key, value) = (earlier
            .store
            .kv()
            .scan(table, &from, &to, 100)
            .expect("readable")
            .into_iter())
        .find(|(key, _)| rows.store.kv().get(table, key).expect("readable").is_none())
        .expect("a row of task 3");
        rows.write(table, &key, Some(&value));
        let fault = rows.check().1.expect("it is found");
        assert!(fault.starts_with(&format!("table `{}`", table.name())), "{fault}");
        rows.write(table, &key, None);
    }
}

#[test]
fn another_content_of_a_task_changes_the_digest() {
    let check = |url| Rows::of(&[create(1, url)], 1).check();
    let ((one, no_fault), (other, _)) = (check("http://x/a"), check("http://x/b"));
    assert_eq!(no_fault, None);
    assert_ne!(one, other);
}

#[test]
fn the_size_of_batches_does_not_change_the_digest() {
    // Only the replica with small batches sees the target with many tasks.
    let creates = (0..=TARGET_ROWS_MAX).map(|number| create(number, "http://x/"));
    let ops: Vec<_> = creates.chain([delete(1), delete(2)]).collect();
    let (small, large) = (Rows::of(&ops, 1), Rows::of(&ops, ops.len()));
    let is_common = |rows: &Rows| {
        let count = rows.store.index_count(IndexTerm::target(Target::default()));
        count.expect("readable").is_common
    };
    assert!(is_common(&small) && !is_common(&large));
    assert_eq!(small.check(), (large.check().0, None));
    assert_eq!(large.check().1, None);
}

#[test]
fn the_digest_is_frozen() {
    assert_eq!(
        Rows::sample().check().0,
        Digest {
            version: 1,
            sum: 9_532_768_081_347_860_644
        }
    );
}
