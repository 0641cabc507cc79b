//! The search for a leader, over replicas in one process.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::*;
use crate::net::{Handle, Service};
use crate::raft::Groups;
use crate::raft::testing::{Cluster, Endpoint, GROUP, any_change, create, eventually, has};
use crate::router::directory::requests::EditDirectoryAt;
use crate::router::rpc::GroupRequest;
use xcron_core::directory::{Directory, Edit};
use xcron_core::intent::{Condition, Intent};
use xcron_core::op::{AttemptResult, FireRef, Op, RecordAttempt, Reply, Skipped};
use xcron_core::reason::Reason;
use xcron_core::release::RELEASE;
use xcron_core::secondary_index::{FoundBy, IndexTerm, label};
use xcron_core::target::target_of;
use xcron_core::task::testing::{cron, once};
use xcron_core::task::{Definition, FireKey};
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::disk::Space;
use xcron_types::id::{GroupId, NodeId};

mod batch;
mod directory;
mod lists;

/// The leader that gossip shows.
#[derive(Default)]
struct Hints(Mutex<Option<NodeId>>);

impl LeaderHints for Arc<Hints> {
    fn leader(&self, _: GroupId) -> Option<NodeId> {
        *self.0.lock()
    }

    fn live(&self) -> Vec<NodeId> {
        vec![1, 2, 3, 4]
    }

    fn release(&self) -> u16 {
        RELEASE
    }

    fn knows(&self, _node: NodeId) -> bool {
        true
    }
}

struct Both(Groups, Replicas);

impl Handle for Both {
    fn hear(&self, from: NodeId, notice: &[u8]) {
        self.0.hear(from, notice);
    }

    fn handle(&self, from: NodeId, service: Service, request: Bytes) -> futures_util::future::BoxFuture<'_, Bytes> {
        Box::pin(async move {
            match service {
                Service::Router => self.1.answer(&request).await,
                _ => self.0.answer(from, &request).await,
            }
        })
    }
}

/// The deadline of a call that is expected to succeed. It is long enough for a busy machine.
const PATIENT: Duration = Duration::from_mins(1);

/// The deadline of a call that is expected to run out of time.
const IMPATIENT: Duration = Duration::from_secs(2);

fn replicas(groups: &Groups, deadline: Duration) -> Replicas {
    Replicas::new(ReplicaParts {
        flows: FlowLedgers::default(),
        quotas: Quotas::default(),
        backups: BackupViews::default(),
        jobs: Arc::new(xcron_core::features::jobs::JobDefaults::default()),
        searches: xcron_runtime::searches::Searches::new(groups.blocking().clone()),
        groups: groups.clone(),
        deadline,
        clock: Arc::new(SystemClock::default()),
        space: Space::default(),
        retention_ms: 1_000,
    })
}

/// Lets all nodes serve. Returns a router at `node`, and the hints that it gets from gossip.
fn router(cluster: &Cluster, node: NodeId) -> (Router, Arc<Hints>) {
    let hints = Arc::<Hints>::default();
    for (node, groups) in &cluster.groups {
        let both = Both(groups.clone(), replicas(groups, PATIENT));
        cluster.net.serve(*node, Arc::new(both));
    }
    (router_with(cluster, node, &hints, PATIENT), hints)
}

fn router_with(cluster: &Cluster, node: NodeId, hints: &Arc<Hints>, deadline: Duration) -> Router {
    Router::new(RouterParts {
        forwarded: xcron_runtime::metrics::Counters::register(
            &mut xcron_runtime::metrics::Registry::default(),
            "calls",
            "Calls.",
            "result",
        ),
        node,
        replicas: replicas(&cluster.groups[&node], deadline),
        call: Arc::new(Endpoint(cluster.net.clone(), node)),
        hints: Arc::new(hints.clone()),
        clock: Arc::new(SystemClock::default()),
    })
}

fn id(text: &str) -> TaskId {
    TaskId::parse(text).expect("valid")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_replica_gives_no_hint_about_the_leader() {
    let mut cluster = Cluster::start(4, 4).await;
    let (router, hints) = router(&cluster, 4);
    assert!(create(&cluster.copy(1), "t").await);
    // From here on node 4 receives nothing from other replicas, and always takes node 1 for the leader.
    cluster.net.only(|_, to, request| to != 4 || request.is_none());
    cluster
        .copy(1)
        .set_voters([1, 2, 3].into(), &any_change())
        .await
        .expect("a majority is there");
    cluster.copy(1).remove_learners([4].into()).await.expect("node 1 leads");
    cluster.net.lose(1);
    cluster.groups.remove(&1).expect("node 1 was running").shutdown().await;
    let leader = cluster.leader().await;
    *hints.0.lock() = Some(leader);
    for _ in 0..3 {
        let found = read(&router, Consistency::Linearizable).await;
        assert_eq!(found.map(|view| view.task.id), Ok(id("t")));
    }
    assert!(router.is_led(GROUP));
    *hints.0.lock() = None;
    // The last known leader counts for a moment. A leader that is only on the disk of the replica does not count.
    let unled = || (!router.is_led(GROUP)).then_some(());
    eventually("the old leader is forgotten", unled).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_read_needs_a_replica_and_no_leader() {
    let cluster = Cluster::start(4, 3).await;
    let (with_copy, _) = router(&cluster, 3);
    let (without, _) = router(&cluster, 4);
    let impatient = |node| router_with(&cluster, node, &Arc::default(), IMPATIENT);
    assert!(create(&cluster.copy(1), "t").await);
    eventually("every replica has it", || {
        let has = |node| has(&cluster.copy(node), "t");
        (has(2) && has(3)).then_some(())
    })
    .await;
    // The replicas cannot reach each other, so none of them leads for long.
    cluster.net.only(|_, _, request| request.is_none());
    let gone = async || read(&impatient(3), Consistency::Linearizable).await.is_err();
    while !gone().await {}
    for router in [&with_copy, &without] {
        let found = read(router, Consistency::Stale).await;
        assert_eq!(found.map(|view| view.task.id), Ok(id("t")));
        let none = Tasks::read(router, id("other"), Consistency::Stale).await;
        assert_eq!(none, Err(Failed::Rejected(Rejection::NotFound)));
    }
    let refused = Tasks::page(&impatient(3), Cursor::default(), Consistency::Linearizable).await;
    assert!(
        matches!(&refused, Err(Failed::NotDone(NotDone::Unavailable(why))) if why.contains("group 0")),
        "it names the group: {refused:?}"
    );
    cluster.net.only(|_, _, _| false);
    let refused = read(&impatient(4), Consistency::Stale).await;
    assert!(
        matches!(refused, Err(Failed::NotDone(NotDone::Unavailable(_)))),
        "{refused:?}"
    );
}

async fn read(router: &Router, consistency: Consistency) -> CallResult<TaskView> {
    Tasks::read(router, id("t"), consistency).await
}

/// Does a write with this key. Returns the revision of the task after it.
async fn write(router: &Router, key: u128, intent: Intent) -> CallResult<u32> {
    let request = Request {
        id: id("t"),
        key,
        received_ms: SystemClock::default().wall_ms(),
        intent,
    };
    let written = Tasks::write(router, request).await;
    written.map(|written| written.revision)
}

fn to(url: &str) -> Definition {
    once(1 << 41, url)
}

fn put(url: &str, condition: Condition) -> Intent {
    Intent::Put(to(url), condition)
}

/// A cluster of three with one task. Returns the leader, and a router at another node.
async fn three() -> (Cluster, NodeId, Router, Arc<Hints>) {
    let cluster = Cluster::start(3, 3).await;
    let leader = cluster.leader().await;
    let (router, hints) = router(&cluster, if leader == 2 { 3 } else { 2 });
    assert!(create(&cluster.copy(leader), "t").await);
    (cluster, leader, router, hints)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_write_does_not_undo_later_ones() {
    let (_cluster, _, router, _) = three().await;
    let first = || put("http://y/", Condition::None);
    assert_eq!(write(&router, 1, first()).await, Ok(2));
    assert_eq!(write(&router, 2, put("http://z/", Condition::None)).await, Ok(3));
    assert_eq!(
        write(&router, 1, first()).await,
        Ok(2),
        "the first answer again, and no further change"
    );
    let outdated = Err(Failed::Rejected(Rejection::Outdated { revision: 3 }));
    assert_eq!(
        write(&router, 3, put("http://y/", Condition::Revision(1))).await,
        outdated
    );
    let url = read(&router, Consistency::Linearizable)
        .await
        .map(|view| view.task.definition.callback.url);
    assert_eq!(url, Ok("http://z/".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_are_each_done_once() {
    let (_cluster, _, router, _) = three().await;
    let urls: Vec<String> = (0..6).map(|n| format!("http://{n}/")).collect();
    let writes = urls
        .iter()
        .zip(1..)
        .map(|(url, key)| write(&router, key, put(url, Condition::None)));
    let revisions = futures_util::future::join_all(writes).await;
    let mut revisions: Vec<_> = revisions.into_iter().map(|done| done.expect("done")).collect();
    revisions.sort_unstable();
    assert_eq!(revisions, [2, 3, 4, 5, 6, 7]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_begins_after_the_last_fired_due() {
    let (cluster, leader, router, _) = three().await;
    let hourly = |url| Intent::Put(cron("@hourly", url), Condition::None);
    assert_eq!(write(&router, 1, hourly("http://y/")).await, Ok(2));
    let next_due = async || {
        let view = read(&router, Consistency::Linearizable).await;
        view.expect("there").state.next_due_ms.expect("hourly")
    };
    let due_ms = next_due().await;
    // Fired by an earlier leader whose clock was ahead.
    let group = cluster.copy(leader);
    let of = FireRef {
        key: id("t").key(),
        generation: group.leads().expect("it leads").generation,
        revision: 2,
        fire: FireKey::scheduled(due_ms),
        expected_ms: due_ms,
        skipped: Skipped::default(),
        next_due_ms: Some(due_ms + 3_600_000),
    };
    let settle = RecordAttempt {
        took_ms: None,
        of,
        attempt: 1,
        result: AttemptResult::Delivered,
        reason: Reason::Http(200),
        is_sent: true,
        at_ms: due_ms,
        expire_ms: 0,
    };
    let done = group.propose(&Op::RecordAttempt(settle)).await;
    assert_eq!(done, Ok(Reply::Done));
    assert_eq!(write(&router, 2, hourly("http://z/")).await, Ok(3));
    assert_eq!(next_due().await, due_ms + 3_600_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_dues_are_read_at_the_leader() {
    let (_cluster, _, router, _) = three().await;
    let found = Tasks::next_dues(&router, DueCursor::at(0), u64::MAX, 5).await;
    let ids: Vec<_> = found.tasks.iter().map(|view| view.task.id.clone()).collect();
    assert_eq!((ids, found.next, found.missing), (vec![id("t")], None, vec![]));
    let due_ms = found.tasks[0].state.next_due_ms.expect("it is due once");
    for span in [(DueCursor::at(due_ms + 1), u64::MAX), (DueCursor::at(0), due_ms)] {
        assert_eq!(Tasks::next_dues(&router, span.0, span.1, 5).await.tasks, []);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_are_found_by_label_target_and_failed_fires() {
    let (cluster, leader, router, _) = three().await;
    let mut labelled = once(1 << 41, "http://y/");
    labelled.labels = vec![("team".to_owned(), "a".to_owned())];
    assert_eq!(write(&router, 1, Intent::Put(labelled, Condition::None)).await, Ok(2));
    assert!(create(&cluster.copy(leader), "u").await);
    let found = async |index| -> Vec<String> {
        let page = Tasks::find(&router, index, Cursor::default())
            .await
            .expect("it answers");
        assert_eq!(page.next, None);
        page.tasks.iter().map(|view| view.task.id.to_string()).collect()
    };
    let find = async |index_term| found(FoundBy::IndexTerm(index_term)).await;
    for (start, ids) in [("/", &["t", "u"][..]), ("/t", &["t"]), ("/tt", &[]), ("t", &[])] {
        assert_eq!(found(FoundBy::Ids(start.to_owned())).await, ids, "{start}");
    }
    assert_eq!(find(IndexTerm::Label(label("team", "a"))).await, ["t"]);
    assert_eq!(find(IndexTerm::Label(label("team", "b"))).await, [""; 0]);
    assert_eq!(find(IndexTerm::target(target_of("http://y/other"))).await, ["t"]);
    assert_eq!(find(IndexTerm::Failed).await, [""; 0]);
    let group = cluster.copy(leader);
    let of = FireRef {
        key: id("t").key(),
        generation: group.leads().expect("it leads").generation,
        revision: 2,
        fire: FireKey::scheduled(1 << 41),
        expected_ms: 1 << 41,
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
        at_ms: 7,
        expire_ms: 1 << 42,
    };
    assert_eq!(group.propose(&Op::RecordAttempt(settle)).await, Ok(Reply::Done));
    assert_eq!(find(IndexTerm::Failed).await, ["t"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_learns_what_one_has_changed_in_the_directory() {
    let cluster = Cluster::start(4, 1).await;
    // Only node 1 has a replica.
    let routers = [1, 4].map(|node| {
        let (router, hints) = router(&cluster, node);
        *hints.0.lock() = Some(1);
        router
    });
    let followers = routers.map(|router| {
        let follower = Arc::new(DirectoryFollower::new(
            Arc::new(router),
            Arc::new(SystemClock::default()),
        ));
        tokio::spawn(follower.clone().follow());
        follower
    });
    for replicas in [Some(5), None] {
        let edited = followers[1].edit(Edit::Replicas(replicas)).await;
        assert_eq!(edited, Ok(()));
        let known = followers[1].known().expect("it was read");
        assert!(
            known.replicas == replicas && followers[1].is_confirmed(),
            "the node that was asked knows it at once"
        );
        for follower in &followers {
            let mut known = follower.watch();
            let is_there =
                |known: &Option<Arc<Directory>>| known.as_ref().is_some_and(|known| known.replicas == replicas);
            known.wait_for(is_there).await.expect("the directory is followed");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_that_arrives_again_does_not_undo_a_later_one() {
    let cluster = Cluster::start(1, 1).await;
    let router = Arc::new(router(&cluster, 1).0);
    let has_leader = || router.is_led(GroupId::DIRECTORY).then_some(());
    crate::raft::testing::eventually("the directory has a leader", has_leader).await;
    let follower = || DirectoryFollower::new(router.clone(), cluster.disks[&1].clock.clone());
    let first = || EditDirectoryAt(Edit::Replicas(Some(3)), 0);
    assert_eq!(first().encode(), [1, 20, 0, 1, 3, 0][..]);
    let send = async || router.call(first()).await;
    assert_eq!(send().await, Ok(None));
    // It does not know the first edit yet, and has to try again.
    assert_eq!(follower().edit(Edit::Replicas(Some(5))).await, Ok(()));
    let late = send().await;
    assert!(matches!(&late, Ok(Some(now)) if now.replicas == Some(5)), "{late:?}");
}
