//! The secondary index with a real database: order, pages, targets of many tasks, and failed fires.

use std::sync::Arc;

use super::*;
use crate::store::GroupMeta;
use crate::store::fjall_kv::FjallKv;
use crate::store::fjall_kv::StoreMemory;
use xcron_core::apply::Changes;
use xcron_types::id::{GroupCount, GroupId};

const TARGET: IndexTerm = IndexTerm::Target(7);

fn store(directory: &tempfile::TempDir) -> GroupStore {
    let kv = FjallKv::open_sized(directory.path(), StoreMemory::of_cache(8 << 20), 900).expect("opens");
    let groups = GroupCount::new(2).expect("a divisor");
    let (store, _) = GroupStore::open(Arc::new(kv), groups, GroupId(0)).expect("undamaged");
    store
}

fn keys(count: u128) -> impl Iterator<Item = TaskKey> {
    // The last bytes decide the shard, so the order of the states is another one than that of the keys.
    (0..count).map(|number| TaskKey((number.reverse_bits() + number * 3).to_be_bytes()))
}

fn change(store: &GroupStore, index_term: IndexTerm, keys: impl Iterator<Item = TaskKey>, is_there: bool) {
    let mut changes = Changes {
        index_terms: keys
            .map(|key| IndexChange {
                index_term,
                key,
                is_there,
            })
            .collect(),
        ..Changes::default()
    };
    store.commit(&GroupMeta::default(), &mut changes).expect("writable");
}

fn found(store: &GroupStore, index_term: IndexTerm) -> Option<usize> {
    let found = store
        .with_index_term_bounded(index_term, &[], usize::MAX)
        .expect("readable");
    found.map(|keys| keys.found.len())
}

#[test]
fn the_tasks_of_a_label_are_paged_in_the_order_of_their_states() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = store(&directory);
    change(&store, IndexTerm::Label(1), keys(9), true);
    change(&store, IndexTerm::Label(2), keys(3), true);
    change(&store, IndexTerm::Label(1), keys(2), false);
    let mut wanted: Vec<_> = keys(9).skip(2).map(key::task).collect();
    wanted.sort_unstable();
    let (mut seen, mut from) = (Vec::new(), Vec::new());
    loop {
        let page = store
            .with_index_term_bounded(IndexTerm::Label(1), &from, 3)
            .expect("readable");
        let page = page.expect("labels always have rows").found;
        let Some((last, _)) = page.last() else { break };
        from = [&last[..], &[0]].concat();
        seen.extend(page.into_iter().map(|(_, key)| key::task(key)));
    }
    assert_eq!(seen, wanted);
    assert_eq!(found(&store, IndexTerm::Label(2)), Some(3));
}

#[test]
fn a_target_that_has_had_many_tasks_has_no_rows() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = store(&directory);
    let most = usize::try_from(TARGET_ROWS_MAX).expect("a small number");
    change(&store, TARGET, keys(TARGET_ROWS_MAX.into()), true);
    change(&store, IndexTerm::Target(8), keys(1), true);
    assert_eq!(found(&store, TARGET), Some(most));
    change(&store, TARGET, keys(u128::from(TARGET_ROWS_MAX) + 1).skip(most), true);
    assert_eq!(found(&store, TARGET), None);
    let rows = store
        .kv()
        .scan(Table::IndexTerm, &[0, 0, 1], &[0, 1], 10)
        .expect("readable");
    assert_eq!(rows.len(), 1, "only the other target has a row");
    change(&store, TARGET, keys(u128::from(TARGET_ROWS_MAX) + 1), false);
    change(&store, TARGET, keys(2), true);
    assert_eq!(found(&store, TARGET), None, "it is not counted any more");
}

#[test]
fn failed_fires_are_in_the_order_of_their_instants() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = store(&directory);
    for (at_ms, key) in [3, 1, 2].into_iter().zip(keys(3)) {
        change(&store, IndexTerm::FailedAt(at_ms), [key].into_iter(), true);
    }
    let instants = |from_ms, to_ms, limit| -> Vec<u64> {
        let found = store.failed_fires_bounded((from_ms, TaskKey([0; 16])), to_ms, limit);
        found
            .expect("readable")
            .found
            .into_iter()
            .map(|(at_ms, _)| at_ms)
            .collect()
    };
    assert_eq!(instants(0, u64::MAX, 9), [1, 2, 3]);
    assert_eq!(instants(2, 3, 9), [2]);
    assert_eq!(instants(0, u64::MAX, 2), [1, 2]);
}
