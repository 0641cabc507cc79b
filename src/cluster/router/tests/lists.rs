//! Lists of one namespace among the tasks of others: what they find, and how much they read.

use std::ops::Range;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;

use super::*;
use crate::raft::Group;
use crate::router::selection::{TaskPageQuery, Timeline, TimelineQuery};
use xcron_core::op::Create;
use xcron_core::stored;
use xcron_core::target::Target;
use xcron_core::task::Task;
use xcron_core::task::testing::task;
use xcron_storage::store::testing::Failing;
use xcron_storage::store::{GroupStore, key};
use xcron_types::id::{GroupCount, Namespace, TaskKey};
use xcron_types::limits::LIST_OWN_TASKS_MAX;

const DUE_MS: u64 = 1 << 41;

fn namespace(name: &str) -> Namespace {
    Namespace::parse(name).expect("a name")
}

fn labelled() -> IndexTerm {
    IndexTerm::Label(label("env", "prod"))
}

fn task_id(name: &str, number: u64) -> TaskId {
    id(&format!("t{number}")).within(&namespace(name))
}

/// Creates tasks that are due in the order of their numbers. The even ones have a label. Each third one fails, and is not due any more.
async fn add(group: &Group, name: &str, numbers: Range<u64>) {
    let one = async |number: u64| {
        let (id, due_ms) = (task_id(name, number), DUE_MS + number);
        let (key, mut definition) = (id.key(), once(due_ms, "http://x/"));
        definition
            .labels
            .extend(number.is_multiple_of(2).then(|| ("env".into(), "prod".into())));
        let create = Create {
            key,
            task: stored::encode_task(&Task {
                id,
                ..task("t", definition)
            })
            .into(),
            due_ms,
            target: Target::default(),
            stamp: None,
        };
        assert_eq!(group.propose(&Op::Create(create)).await, Ok(Reply::Done));
        if number.is_multiple_of(3) {
            fail(group, key, number).await;
        }
    };
    for some in numbers.collect::<Vec<_>>().chunks(1_000) {
        join_all(some.iter().map(|number| one(*number))).await;
    }
}

async fn fail(group: &Group, key: TaskKey, number: u64) {
    let of = FireRef {
        key,
        generation: group.leads().expect("it leads").generation,
        revision: 1,
        fire: FireKey::scheduled(DUE_MS + number),
        expected_ms: DUE_MS + number,
        skipped: Skipped::default(),
        next_due_ms: None,
    };
    let settle = RecordAttempt {
        took_ms: None,
        of,
        attempt: 1,
        result: AttemptResult::Failed,
        reason: Reason::Http(500),
        is_sent: true,
        at_ms: 1 + number,
        expire_ms: 1 << 42,
    };
    assert_eq!(group.propose(&Op::RecordAttempt(settle)).await, Ok(Reply::Done));
}

/// One group on node 1, and a router on a node without a replica.
async fn two() -> (Cluster, Router, Arc<Hints>) {
    let cluster = Cluster::start(2, 1).await;
    let (router, hints) = router(&cluster, 2);
    *hints.0.lock() = Some(1);
    (cluster, router, hints)
}

fn page_of(name: &str, index_term: Option<IndexTerm>) -> TaskPageQuery {
    TaskPageQuery {
        group: GROUP,
        namespace: name.to_owned(),
        index_term,
        from: Vec::new(),
        is_linearizable: false,
    }
}

fn places_of(name: &str, timeline: Timeline) -> TimelineQuery {
    TimelineQuery {
        group: GROUP,
        namespace: name.to_owned(),
        timeline,
        from: DueCursor::at(0),
        before_ms: u64::MAX,
        limit: 50,
    }
}

fn counted_store(cluster: &Cluster) -> (GroupStore, Arc<Failing>) {
    let kv = Failing::new(cluster.disks[&1].kv.clone());
    let opened = GroupStore::open(kv.clone(), GroupCount::new(1).expect("a divisor"), GROUP);
    (opened.expect("undamaged").0, kv)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_namespace_reads_no_row_of_another() {
    let cluster = Cluster::start(1, 1).await;
    let mut rows_read = Vec::new();
    for name in ["default", "small"] {
        add(&cluster.copy(1), name, 6_000..6_006).await;
    }
    for others in [0..0, 0..900] {
        add(&cluster.copy(1), "large", others).await;
        let (store, kv) = counted_store(&cluster);
        kv.rows_read.store(0, Ordering::SeqCst);
        for name in ["default", "small"] {
            let target = IndexTerm::target(Target::default());
            for (index_term, count) in [
                (None, 6),
                (Some(labelled()), 3),
                (Some(IndexTerm::Failed), 2),
                (Some(target), 6),
            ] {
                let rows = page_of(name, index_term).read(&store).await.expect("readable");
                assert_eq!((rows.tasks.len(), rows.next), (count, None), "{name} {index_term:?}");
            }
            for (timeline, count) in [(Timeline::Dues, 4), (Timeline::Failures, 2)] {
                let found = places_of(name, timeline).read(&store).await.expect("readable");
                assert_eq!((found.dues.len(), found.known_to), (count, None), "{name} {timeline:?}");
            }
        }
        rows_read.push(kv.rows_read.load(Ordering::SeqCst));
    }
    assert_eq!(rows_read[0], rows_read[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn up_to_its_bound_a_namespace_has_no_empty_page_behind_another() {
    let cluster = Cluster::start(1, 1).await;
    let (group, max) = (cluster.copy(1), LIST_OWN_TASKS_MAX as u64);
    add(&group, "early", 0..2 * max).await;
    add(&group, "late", 2 * max..3 * max).await;
    let asked = places_of("late", Timeline::Dues);
    assert_eq!(asked.read(group.store()).await.expect("readable").dues.len(), 50);
    add(&group, "late", 3 * max..3 * max + 1).await;
    let found = asked.read(group.store()).await.expect("readable");
    assert!(
        found.dues.is_empty() && found.known_to > Some(asked.from),
        "the work is bounded: {found:?}"
    );
}

async fn all_stored(
    router: &dyn Tasks,
    name: &str,
    index_term: Option<IndexTerm>,
    consistency: Consistency,
) -> Vec<TaskView> {
    let (mut all, mut next) = (Vec::new(), Some(Cursor::default()));
    while let Some(from) = next {
        let page = router
            .page_of(&namespace(name), index_term, from, consistency)
            .await
            .expect("it answers");
        all.extend(page.tasks);
        next = page.next;
    }
    all
}

/// The pages of tasks by their due times.
async fn all_due(router: &dyn Tasks, name: &str, limit: usize) -> Vec<Vec<TaskView>> {
    let (mut pages, mut next) = (Vec::new(), Some(DueCursor::at(0)));
    while let Some(from) = next {
        let page = router.next_dues_of(&namespace(name), from, u64::MAX, limit).await;
        assert_eq!(page.missing, []);
        pages.push(page.tasks);
        next = page.next;
    }
    pages
}

async fn all_failed(router: &dyn Tasks, name: &str) -> Vec<TaskId> {
    let (mut all, mut next) = (Vec::new(), Some(DueCursor::at(0)));
    while let Some(from) = next {
        let page = router.failures_of(&namespace(name), from, u64::MAX, 90).await;
        all.extend(page.fires.into_iter().map(|fire| fire.task));
        next = page.next;
    }
    all
}

fn ids(views: Vec<TaskView>) -> Vec<TaskId> {
    views.into_iter().map(|view| view.task.id).collect()
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn each_way_finds_each_task_once_and_in_order() {
        let (cluster, router, _) = two().await;
        let large = LIST_OWN_TASKS_MAX as u64 + 1;
        let namespaces = [
            ("default", 0..large),
            ("large", 500..500 + large),
            ("medium", 1_000..1_300),
            ("small", 9..99),
        ];
        for (name, numbers) in namespaces.clone() {
            add(&cluster.copy(1), name, numbers).await;
        }
        for (name, numbers) in namespaces {
            let those = |has: fn(&u64) -> bool| -> Vec<TaskId> {
                numbers
                    .clone()
                    .filter(has)
                    .map(|number| task_id(name, number))
                    .collect()
            };
            let by_row = |mut ids: Vec<TaskId>| {
                ids.sort_by_cached_key(|id| key::task(id.key()));
                ids
            };
            for (index_term, consistency, wanted) in [
                (None, Consistency::Linearizable, those(|_| true)),
                (Some(labelled()), Consistency::Stale, those(|number| number % 2 == 0)),
            ] {
                assert!(
                    ids(all_stored(&router, name, index_term, consistency).await) == by_row(wanted),
                    "{name} {index_term:?}"
                );
            }
            assert!(
                ids(all_due(&router, name, 400).await.concat()) == those(|number| number % 3 != 0),
                "{name}"
            );
            assert!(
                all_failed(&router, name).await == those(|number| number % 3 == 0),
                "{name}"
            );
        }
    }
}

#[test]
fn the_calls_for_one_namespace_are_frozen() {
    let page = reads::ListNamespaceTasks(TaskPageQuery {
        from: b"r".to_vec(),
        is_linearizable: true,
        ..page_of("a", Some(IndexTerm::Label(7)))
    });
    let places = reads::ListNamespaceTimeline(TimelineQuery {
        before_ms: 9,
        ..places_of("a", Timeline::Failures)
    });
    for (call, bytes) in [
        (page.encode(), vec![1, 23, 0, 1, b'a', 1, 0, 7, 1, b'r', 1]),
        (
            places.encode(),
            [&[1, 24, 0, 1, b'a', 1, 0][..], &[0; 16], &[9, 50]].concat(),
        ),
    ] {
        assert_eq!(call, bytes);
    }
}
