//! The directory under a flood of edits, and what following it costs.

use futures_util::future::{join, join_all, join3};

use super::*;
use crate::net::{CallError, Lane};
use crate::peer::Call;
use xcron_core::access::{Scope, Token, TokenDigest};
use xcron_core::flow::FlowPause;
use xcron_types::id::Namespace;
use xcron_types::limits::{DIRECTORY_OUTDATED_MS, DIRECTORY_STALE_MS_MAX};

/// Notes the size of each answer.
#[derive(Debug)]
struct Measured(Arc<dyn Call>, Arc<Mutex<Vec<usize>>>);

impl Call for Measured {
    fn call(
        &self,
        to: NodeId,
        service: Service,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let answer = self.0.call(to, service, request, deadline).await?;
            self.1.lock().push(answer.len());
            Ok(answer)
        })
    }

    fn tell(&self, to: NodeId, lane: Lane, notice: Bytes) {
        self.0.tell(to, lane, notice);
    }
}

/// Node 1 has the only replica. Returns followers on the nodes 2 and 3, each with the sizes of the answers that it gets.
async fn followers(cluster: &Cluster, clock: Arc<dyn Clock>) -> [(Arc<DirectoryFollower>, Arc<Mutex<Vec<usize>>>); 2] {
    let (leader, hints) = router(cluster, 1);
    *hints.0.lock() = Some(1);
    eventually("the directory has a leader", || {
        (leader.leader_of(GroupId::DIRECTORY) == Some(1)).then_some(())
    })
    .await;
    [2, 3].map(|node| {
        let sizes = Arc::<Mutex<Vec<usize>>>::default();
        let router = Router::new(RouterParts {
            forwarded: xcron_runtime::metrics::Counters::register(
                &mut xcron_runtime::metrics::Registry::default(),
                "calls",
                "Calls.",
                "result",
            ),
            node,
            replicas: replicas(&cluster.groups[&node], PATIENT),
            call: Arc::new(Measured(Arc::new(Endpoint(cluster.net.clone(), node)), sizes.clone())),
            hints: Arc::new(hints.clone()),
            clock: Arc::new(SystemClock::default()),
        });
        (Arc::new(DirectoryFollower::new(Arc::new(router), clock.clone())), sizes)
    })
}

fn pause(key: &str, at_ms: u64) -> Edit {
    let note = "n".repeat(200);
    Edit::PauseFlow(key.to_owned(), Some(FlowPause { at_ms, note }))
}

/// Repeats an edit until the leader has taken it.
async fn must(follower: &DirectoryFollower, edit: Edit) {
    while follower.edit(edit.clone()).await.is_err() {}
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_edits_delays_neither_a_revocation_nor_another_namespace() {
    const FLOOD: u64 = 200;
    let cluster = Cluster::start(3, 1).await;
    let [(flooded, _), (other, sizes)] = followers(&cluster, Arc::new(SystemClock::default())).await;
    let [a, b] = ["a", "b"].map(|name| Namespace::parse(name).expect("a name"));
    let token = Token {
        digest: TokenDigest::of("t"),
        scope: Scope::Read,
        namespace: Some("a".to_owned()),
        created_ms: 1,
        expire_ms: None,
    };
    must(&other, Edit::AddToken("t".to_owned(), token)).await;
    let flood = join_all((0..FLOOD).map(|at_ms| flooded.edit_for(&a, pause("a/x", at_ms))));
    let revision_after = async |team, edit| {
        assert_eq!(flooded.edit_for(team, edit).await, Ok(Ok(())));
        flooded.known().expect("it was read").revision
    };
    let beside = join(
        revision_after(&a, Edit::RemoveToken("t".to_owned())),
        revision_after(&b, pause("b/x", 0)),
    );
    // This node's copy is out of date by then.
    let elsewhere = async {
        let mut known = flooded.watch();
        let has_begun = known.wait_for(|known| known.as_ref().is_some_and(|known| known.revision > 10));
        drop(has_begun.await);
        sizes.lock().clear();
        assert_eq!(other.edit(pause("c/x", 0)).await, Ok(()));
    };
    let (_, (revoked, paused), ()) = join3(flood, beside, elsewhere).await;
    assert!(revoked.max(paused) < FLOOD / 2, "{revoked} {paused}");
    let sizes = sizes.lock().clone();
    assert_eq!(
        sizes.iter().filter(|bytes| **bytes > 200).count(),
        1,
        "only the result is read: {sizes:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_is_sent_only_if_it_has_changed() {
    let cluster = Cluster::start(3, 1).await;
    let [(editing, _), (following, sizes)] = followers(&cluster, Arc::new(SystemClock::default())).await;
    must(&editing, pause("a/x", 0)).await;
    let _follow = tokio::spawn(following.clone().follow());
    for revision in [1, 2] {
        must(&editing, pause("a/x", revision - 1)).await;
        let is_known = || following.known().filter(|known| known.revision == revision);
        eventually("the edit is known", is_known).await;
        sizes.lock().clear();
        eventually("it has asked again", || (sizes.lock().len() >= 2).then_some(())).await;
        assert!(sizes.lock().iter().all(|bytes| *bytes < 10), "{sizes:?}");
    }
}

#[derive(Debug, Default)]
struct SetClock(Mutex<u64>);

impl Clock for SetClock {
    fn wall_ms(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(*self.0.lock())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_is_not_confirmed_is_reported_and_later_not_trusted() {
    let (cluster, clock) = (Cluster::start(3, 1).await, Arc::<SetClock>::default());
    let [(follower, _), _] = followers(&cluster, clock.clone()).await;
    let age = follower.age();
    let state = || (DirectoryAge::problem(2, age.ms()).is_some(), age.accepts_tokens());
    assert_eq!(state(), (false, false), "it has never been confirmed");
    *clock.0.lock() = 7;
    must(&follower, Edit::Replicas(Some(3))).await;
    for (age_ms, wanted) in [
        (DIRECTORY_OUTDATED_MS - 1, (false, true)),
        (DIRECTORY_OUTDATED_MS, (true, true)),
        (DIRECTORY_STALE_MS_MAX, (true, false)),
    ] {
        *clock.0.lock() = 7 + age_ms;
        assert_eq!(state(), wanted, "{age_ms}");
    }
    must(&follower, Edit::Replicas(Some(3))).await;
    assert_eq!(state(), (false, true), "also without a new revision");
}
