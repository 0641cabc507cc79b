//! What a node does with a store that stalls, with many removed rows, and with a history that fills the disk.

use super::*;
use crate::node::disk_monitor::trim;
use xcron_cluster::gossip::{ClusterView, Health};
use xcron_cluster::router::{Cursor, DueCursor, EndedFire};
use xcron_core::secondary_index::{FoundBy, IndexTerm};
use xcron_runtime::disk::Space;
use xcron_storage::store::key::{self, Table};
use xcron_storage::store::kv::Write;
use xcron_storage::store::testing::Failing;
use xcron_storage::store::{BACKLOG_FULL, Kv};
use xcron_types::id::{GroupId, TaskKey};
use xcron_types::limits::SCAN_SKIPPED_ROWS_MAX;

const GROUP: GroupId = GroupId(0);
/// Only a thread that is blocked takes so long.
const PATIENCE: Duration = Duration::from_secs(30);

/// A node with one group, whose store is never tidied.
async fn start(fixture: &Fixture) -> (Node, Arc<Failing>) {
    let config = Config {
        data: fixture.directory.path().to_owned(),
        groups: GroupCount::new(1).expect("a divisor"),
        ..Config::default()
    };
    let mut world = open(&config).await.expect("opens");
    let kv = Failing::new(world.kv);
    world.kv = kv.clone();
    world.deliver = Arc::new(ToTargets(fixture.targets.clone()));
    let node = Node::start(config, world).await.expect("starts");
    node.all_led().await;
    (node, kv)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_store_blocks_only_the_thread_that_applies() {
    let fixture = Fixture::new();
    let (node, kv) = start(&fixture).await;
    create(&node.router, "a", fixture.task("a", 1_000_000, "ok")).await;
    let (group, metrics) = (node.groups.get(GROUP).expect("hosted"), node.metrics_text());
    let (router, reader) = (node.router.clone(), node.router.clone());
    let (done, is_done) = std::sync::mpsc::channel();
    // This thread is none of the runtime's workers.
    let (deleted, answers) = {
        let _stall = kv.stall.lock();
        kv.backlog.store(BACKLOG_FULL, Ordering::SeqCst);
        let deleted = tokio::spawn(async move { write(&router, "a", Intent::Delete(Condition::None)).await });
        let mut polls = 0;
        while kv.stalled.load(Ordering::SeqCst) == 0 {
            polls += 1;
            assert!(polls < 24_000, "the write never reached the store");
            std::thread::sleep(Duration::from_millis(5));
        }
        tokio::spawn(async move {
            let dues = Tasks::next_dues(reader.as_ref(), DueCursor::at(0), u64::MAX, 5);
            drop(tokio::time::timeout(Duration::from_millis(200), dues).await);
            let store = group.store();
            let is_mark_kept = store.raise_low_water(u64::MAX) == Ok(store.low_water_ms());
            let has_metrics = metrics().contains("xcron_store_backlog 12");
            done.send([is_mark_kept, has_metrics, group.backup_view().await.is_none()])
        });
        (deleted, is_done.recv_timeout(PATIENCE))
    };
    assert_eq!(answers, Ok([true; 3]));
    deleted.await.expect("no panic").expect("it is done after the stall");
}

/// Puts more tombstones than two scans step over before the rows of tasks, in the states, the due index, the ids and a label.
fn add_tombstones(kv: &dyn Kv, due_ms: u64, label: IndexTerm) {
    let rows = (0..=2 * SCAN_SKIPPED_ROWS_MAX as u128).flat_map(|number| {
        let low = TaskKey(number.to_be_bytes());
        let state = [&key::shard(0)[..], &low.0].concat();
        [
            (
                Table::IndexTerm,
                [&key::index_term_start(GROUP, label)[..], &state].concat(),
            ),
            (Table::IndexTerm, key::id(GROUP, &id_of(&format!("a{number}")))),
            (Table::Due, key::due(GROUP, due_ms, low).to_vec()),
            (Table::State, state),
        ]
    });
    let removals = rows.map(|(table, key)| Write {
        table,
        key,
        value: None,
    });
    kv.commit(removals.collect()).expect("there is room");
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_the_forecast_find_a_task_behind_many_removed_rows() {
    let fixture = Fixture::new();
    let (node, kv) = start(&fixture).await;
    let (tasks, label): (&dyn Tasks, _) = (
        node.router.as_ref(),
        IndexTerm::Label(xcron_core::secondary_index::label("k", "v")),
    );
    let mut task = fixture.task("z", 1_000_000, "ok");
    task.labels = [("k".to_owned(), "v".to_owned())].into();
    create(&node.router, "z", task).await;
    add_tombstones(kv.as_ref(), fixture.now_ms() + 500_000, label);
    for index in [
        None,
        Some(FoundBy::IndexTerm(label)),
        Some(FoundBy::Ids("/".to_owned())),
    ] {
        let (mut next, mut sizes) = (Some(Cursor::default()), Vec::new());
        while let Some(from) = next {
            let page = match index.clone() {
                Some(index) => tasks.find(index, from).await,
                None => tasks.page(from, Consistency::Stale).await,
            };
            let page = page.expect("readable");
            sizes.push(page.tasks.len());
            next = page.next;
        }
        assert_eq!(sizes, [0, 0, 1], "{index:?}");
    }
    assert_eq!(tasks.next_dues(DueCursor::at(0), u64::MAX, 5).await.tasks.len(), 1);
    assert_eq!(tasks.forecast(fixture.now_ms()).await.targets.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_behind_many_removed_due_times_fires_after_a_start() {
    let fixture = Fixture::new();
    let (node, kv) = start(&fixture).await;
    let due_ms = fixture.now_ms() + 2_000;
    create(&node.router, "z", fixture.task("z", 2_001, "ok")).await;
    add_tombstones(kv.as_ref(), due_ms, IndexTerm::Paused);
    stop(node).await;
    drop(kv);
    let _started = fixture.start().await;
    let fired = tokio::time::timeout(PATIENCE, fixture.wait_for_attempts(1)).await;
    assert!(fired.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_of_large_tasks_from_all_groups_ends_at_its_bytes() {
    let fixture = Fixture::new();
    let (_node, router) = fixture.start().await;
    for number in 0..100 {
        let mut task = fixture.task("t", 1_000_000, "ok");
        task.callback.body = vec![b'1'; xcron_types::limits::BODY_BYTES_MAX];
        create(&router, &format!("t{number}"), task).await;
    }
    let (mut next, mut sizes) = (Some(DueCursor::at(0)), Vec::new());
    while let Some(from) = next {
        let page = Tasks::next_dues(router.as_ref(), from, u64::MAX, 1_000).await;
        sizes.push(page.tasks.len());
        next = page.next;
    }
    // 64 bodies alone would fill a page.
    assert!(
        matches!(sizes[..], [first @ 56..64, rest] if first + rest == 100),
        "{sizes:?}"
    );
}

async fn fires(node: &Node, id: &str) -> Vec<EndedFire> {
    let fires = Tasks::fires(node.router.as_ref(), id_of(id), u64::MAX, 100).await;
    fires.expect("there").fires
}

/// Creates a task with four pages of four fires, and three fires in its state.
async fn with_history(fixture: &Fixture, node: &Node, id: &str) {
    create(&node.router, id, fixture.task(id, 1_000_000, "ok")).await;
    for runs in 1..=19 {
        write(&node.router, id, Intent::Run).await.expect("accepted");
        let recorded = async {
            while fires(node, id).await.len() < runs {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        in_time("the run is recorded", Box::pin(recorded)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_removes_the_older_half_of_the_history_of_each_task() {
    let fixture = Fixture::new();
    let (node, _) = start(&fixture).await;
    for id in ["a", "b", "c"] {
        with_history(&fixture, &node, id).await;
    }
    let (group, before) = (node.groups.get(GROUP).expect("hosted"), fires(&node, "c").await);
    for (pages, left) in [(2, 11), (1, 7), (1, 3), (0, 3)] {
        assert_eq!(trim::halve_task_histories(&group).await, Ok(3 * pages));
        assert_eq!(fires(&node, "a").await.len(), left);
        assert_eq!(fires(&node, "c").await, before[..left]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn history_is_trimmed_once_gossip_tells_of_a_replica_in_its_reserve() {
    let (fixture, interval) = (Fixture::new(), Duration::from_millis(1));
    let (node, _) = start(&fixture).await;
    let mut facts = node.view.borrow().own().facts.clone();
    let (gossip, view) = watch::channel(Arc::new(ClusterView::alone(facts.clone())));
    let (groups, failure) = (node.groups.clone(), node.failure.clone());
    tokio::spawn(trim::run(groups, Space::default(), view, failure, interval));
    with_history(&fixture, &node, "a").await;
    tokio::time::sleep(20 * interval).await;
    assert_eq!(fires(&node, "a").await.len(), 19, "there is space");
    facts.health = Health::DiskReserve;
    gossip.send_replace(Arc::new(ClusterView::alone(facts)));
    let trimmed = async {
        while fires(&node, "a").await.len() > 3 {
            tokio::time::sleep(interval).await;
        }
    };
    assert!(tokio::time::timeout(PATIENCE, trimmed).await.is_ok());
}
