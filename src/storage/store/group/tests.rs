//! Tests the group store with a real database in a temporary directory.

use super::*;
use crate::store::Snapshot;
use crate::store::fjall_kv::FjallKv;
use crate::store::fjall_kv::StoreMemory;
use xcron_core::apply::{Batch, TimerKind};
use xcron_core::op::{Create, Delete, Op};
use xcron_core::target::Target;
use xcron_core::task::testing::{once, task};
use xcron_runtime::blocking::{Blocking, Threads};
use xcron_types::id::TaskId;

struct Fixture {
    directory: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        Self {
            directory: tempfile::tempdir().expect("a temporary directory"),
        }
    }

    fn open(&self) -> (GroupStore, GroupMeta) {
        let kv = FjallKv::open_sized(self.directory.path(), StoreMemory::of_cache(8 << 20), 900).expect("opens");
        let groups = GroupCount::new(1).expect("a divisor");
        GroupStore::open(Arc::new(kv), groups, GroupId(0)).expect("undamaged")
    }
}

fn key_of(id: &str) -> TaskKey {
    TaskId::parse(id).expect("valid").key()
}

fn create(store: &GroupStore, meta: &mut GroupMeta, id: &str, due_ms: u64) {
    let op = Op::Create(Create {
        key: key_of(id),
        task: stored::encode_task(&task(id, once(due_ms, "http://x/"))).into(),
        due_ms,
        target: Target([9; 16]),
        stamp: None,
    });
    run(store, meta, &op);
}

fn delete(id: &str, at_ms: u64, expire_ms: u64) -> Op<'static> {
    Op::Delete(Delete {
        key: key_of(id),
        revision: 1,
        passed: None,
        at_ms,
        expire_ms,
    })
}

fn run(store: &GroupStore, meta: &mut GroupMeta, op: &Op<'_>) {
    let mut batch = Batch::new(store, meta.state);
    batch.apply(op).expect("readable");
    let (state, mut changes) = batch.finish();
    meta.state = state;
    meta.applied.push(1);
    store.commit(meta, &mut changes).expect("writable");
}

#[test]
fn committed_changes_survive_a_reopen() {
    let fixture = Fixture::new();
    let (store, mut meta) = fixture.open();
    create(&store, &mut meta, "a", 50);
    drop(store);
    let (store, reopened) = fixture.open();
    assert_eq!(reopened, meta);
    assert_eq!(
        store.state(key_of("a")).expect("readable").expect("there").next_due_ms,
        Some(50)
    );
    assert_eq!(
        store
            .task(key_of("a"))
            .expect("readable")
            .expect("there")
            .definition
            .callback
            .url,
        "http://x/"
    );
    let entry = DueEntry {
        kind: TimerKind::Fire,
        target: Target([9; 16]),
    };
    assert_eq!(
        store.dues((0, TaskKey([0; 16])), 100, 10).expect("readable"),
        [(50, key_of("a"), entry)]
    );
}

#[test]
fn the_low_water_mark_never_passes_an_entry() {
    let fixture = Fixture::new();
    let (store, mut meta) = fixture.open();
    create(&store, &mut meta, "a", 50);
    assert_eq!(store.raise_low_water(40).expect("works"), 40);
    assert_eq!(store.raise_low_water(90).expect("works"), 50, "stops at the entry");
    run(&store, &mut meta, &delete("a", 45, 200));
    assert_eq!(store.raise_low_water(90).expect("works"), 90);
    create(&store, &mut meta, "b", 60);
    assert_eq!(store.low_water_ms(), 60, "an entry below the mark lowers it");
    drop(store);
    assert_eq!(fixture.open().0.low_water_ms(), 60);
}

#[test]
fn a_mark_that_hides_a_due_time_is_lowered() {
    let fixture = Fixture::new();
    let (store, mut meta) = fixture.open();
    create(&store, &mut meta, "a", 50);
    create(&store, &mut meta, "b", 70);
    assert_eq!(store.heal_low_water().expect("readable"), None, "nothing is hidden");
    // The state after an install during which the mark was raised.
    store.kv.commit(vec![store.low_water_write(60)]).expect("writable");
    drop(store);
    let (store, _) = fixture.open();
    assert_eq!(store.low_water_ms(), 60);
    let found = store.heal_low_water().expect("readable").expect("hidden");
    assert_eq!((found.0, found.1), (50, key_of("a")));
    assert_eq!(
        store.heal_low_water().expect("readable"),
        None,
        "the mark was corrected"
    );
    drop(store);
    assert_eq!(fixture.open().0.low_water_ms(), 50, "also on disk");
}

#[tokio::test]
async fn a_snapshot_installs_exactly_the_rows_at_its_time() {
    let (source, target) = (Fixture::new(), Fixture::new());
    let (store, mut meta) = source.open();
    for n in 0..3_000 {
        create(&store, &mut meta, &format!("t{n}"), 10 + n);
    }
    let snapshot = Snapshot::take(&store, meta.clone());
    run(&store, &mut meta, &delete("t0", 1, 9));
    let (other, mut other_meta) = target.open();
    create(&other, &mut other_meta, "gone", 5);
    let (other, threads) = (Arc::new(other), Threads::start().expect("threads"));
    let threads: Arc<dyn Blocking> = Arc::new(threads);
    other.install(&snapshot, &threads).await.expect("installs");
    drop(other);
    let (other, installed) = target.open();
    assert_eq!(installed, snapshot.meta);
    assert_eq!(
        other
            .dues((0, TaskKey([0; 16])), u64::MAX, 9_999)
            .expect("readable")
            .len(),
        3_000
    );
    assert!(other.task(key_of("t0")).expect("readable").is_some());
    assert!(other.state(key_of("gone")).expect("readable").is_none());
}

#[test]
fn a_table_that_lacks_a_commit_is_refused() {
    let fixture = Fixture::new();
    let (store, mut meta) = fixture.open();
    create(&store, &mut meta, "a", 50);
    let key = key::fact(Fact::Applied, GroupId(0)).to_vec();
    store
        .kv()
        .commit(vec![Write {
            table: Table::Due,
            key,
            value: Some(vec![9]),
        }])
        .expect("writable");
    let reopened = GroupStore::open(store.kv().clone(), store.groups(), GroupId(0));
    assert!(matches!(reopened, Err(StoreError::Torn { .. })), "{reopened:?}");
}

mod caches;
mod schedules;

mod long {
    mod stress;
}

#[test]
fn exactly_the_tasks_that_are_asked_for_are_prepared_however_dense_they_are() {
    let fixture = Fixture::new();
    let (store, mut meta) = fixture.open();
    let ids = (0..1_000_000).map(|number| format!("t{number}"));
    let ids: Vec<String> = ids.filter(|id| key_of(id).shard().0 < 2).take(60).collect();
    for id in &ids[..50] {
        create(&store, &mut meta, id, 50);
    }
    for step in [1, 2, 5, 20] {
        store.expire_prepared(u64::MAX);
        let reserve = crate::store::Reserve {
            namespace: "default",
            until_ms: 0,
            bytes_max: 1 << 20,
        };
        let keys = ids.iter().step_by(step).map(|id| key_of(id)).collect();
        store.prepare(keys, reserve).expect("readable");
        for (place, id) in ids.iter().enumerate() {
            let read = store.for_attempt(key_of(id), 0, |task, _, is_prepared| {
                (task.id.as_str().to_owned(), is_prepared)
            });
            let read = read.expect("readable");
            assert_eq!(
                read,
                (place < 50).then(|| (id.clone(), place % step == 0)),
                "every {step}th"
            );
        }
    }
}
