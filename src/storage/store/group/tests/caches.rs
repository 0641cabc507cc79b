//! Tests that the markers and index counts that a group's store caches always agree with its rows.

use std::ops::Range;

use super::*;
use crate::store::departure;
use crate::store::testing::Failing;
use xcron_core::apply::IndexChange;
use xcron_core::history::begin_current_rules;
use xcron_core::secondary_index::IndexTerm;
use xcron_types::limits::TARGET_ROWS_MAX;

const TARGET: IndexTerm = IndexTerm::Target(7);

fn threads() -> Arc<dyn Blocking> {
    Arc::new(Threads::start().expect("threads"))
}

/// Whether the store's group applies operations by the current rules. Asking fills the store's cache.
fn has_current_rules(store: &GroupStore) -> bool {
    xcron_core::history::has_current_rules(store).expect("readable")
}

/// Commits one batch that adds the tasks with these numbers to [`TARGET`], or removes them from it.
fn change_target(store: &GroupStore, numbers: Range<u64>, is_there: bool) {
    let mut changes = Changes::default();
    for number in numbers {
        let key = key_of(&format!("t{number}"));
        changes.index_terms.push(IndexChange {
            index_term: TARGET,
            key,
            is_there,
        });
    }
    store.commit(&GroupMeta::default(), &mut changes).expect("writable");
}

fn stored_count(store: &GroupStore) -> u64 {
    store.index_count(TARGET).expect("readable").tasks
}

/// Installs a snapshot that has no marker, and in which [`TARGET`] has five tasks.
async fn install_five_tasks(store: GroupStore) -> Arc<GroupStore> {
    let fixture = Fixture::new();
    let (source, meta) = fixture.open();
    change_target(&source, 0..5, true);
    let snapshot = Snapshot::take(&source, meta);

    let store = Arc::new(store);
    store.install(&snapshot, &threads()).await.expect("installs");
    store
}

#[test]
fn a_marker_that_exists_is_read_only_once() {
    let fixture = Fixture::new();
    let (store, mut meta) = fixture.open();
    run(&store, &mut meta, &begin_current_rules());
    let kv = Failing::new(store.kv().clone());
    let counted = GroupStore::unchecked(kv.clone(), store.groups(), store.group());

    for _ in 0..3 {
        assert!(has_current_rules(&counted));
    }

    assert_eq!(kv.rows_read.load(Ordering::SeqCst), 1);
}

#[test]
fn a_discarded_batch_leaves_no_marker() {
    let fixture = Fixture::new();
    let (store, meta) = fixture.open();

    let mut batch = Batch::new(&store, meta.state);
    batch.apply(&begin_current_rules()).expect("readable");
    drop(batch.finish());

    assert!(!has_current_rules(&store));
}

#[test]
fn markers_are_found_after_a_restart() {
    let fixture = Fixture::new();
    let (store, mut meta) = fixture.open();
    run(&store, &mut meta, &begin_current_rules());
    drop(store);

    let (store, _) = fixture.open();
    assert!(has_current_rules(&store));
}

#[tokio::test]
async fn markers_that_a_snapshot_lacks_are_forgotten() {
    let fixture = Fixture::new();
    let (store, mut meta) = fixture.open();
    run(&store, &mut meta, &begin_current_rules());
    assert!(has_current_rules(&store));

    let store = install_five_tasks(store).await;

    assert!(!has_current_rules(&store));
}

#[test]
fn a_count_follows_consecutive_batches_through_zero() {
    let fixture = Fixture::new();
    let (store, _) = fixture.open();

    for (numbers, is_there, count) in [(0..2, true, 2), (2..3, true, 3), (0..3, false, 0), (0..1, true, 1)] {
        change_target(&store, numbers, is_there);
        assert_eq!(stored_count(&store), count);
    }
}

#[test]
fn a_count_continues_after_a_restart() {
    let fixture = Fixture::new();
    let (store, _) = fixture.open();
    change_target(&store, 0..2, true);
    drop(store);

    let (store, _) = fixture.open();
    change_target(&store, 2..3, true);

    assert_eq!(stored_count(&store), 3);
}

#[tokio::test]
async fn a_count_continues_from_an_installed_snapshot() {
    let fixture = Fixture::new();
    let (store, _) = fixture.open();
    change_target(&store, 0..2, true);

    let store = install_five_tasks(store).await;
    change_target(&store, 5..6, true);

    assert_eq!(stored_count(&store), 6);
}

#[tokio::test]
async fn a_common_target_is_counted_again_if_it_is_rare_in_a_snapshot() {
    let fixture = Fixture::new();
    let (store, _) = fixture.open();
    let too_many = TARGET_ROWS_MAX + 1;
    change_target(&store, 0..too_many, true);
    // The writer adds a target to its common index terms only in the following batch.
    change_target(&store, 0..1, false);

    let store = install_five_tasks(store).await;
    change_target(&store, 5..6, true);

    assert_eq!(stored_count(&store), 6);
}

#[tokio::test]
async fn a_new_replica_inherits_nothing_from_a_removed_one() {
    let fixture = Fixture::new();
    let (old, mut meta) = fixture.open();
    run(&old, &mut meta, &begin_current_rules());
    change_target(&old, 0..2, true);
    assert!(has_current_rules(&old));

    old.close();
    departure::remove(old.kv(), old.groups(), old.group(), &threads())
        .await
        .expect("writable");
    let (store, _) = GroupStore::open(old.kv().clone(), old.groups(), old.group()).expect("undamaged");
    change_target(&store, 0..1, true);

    assert!(!has_current_rules(&store));
    assert_eq!(stored_count(&store), 1);
}
