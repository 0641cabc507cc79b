//! Tests that a Raft proposal keeps its `DeleteBarrier` guards, which block the callbacks of tasks that are being
//! deleted, even if its caller stops waiting, and releases them when the leadership ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;

use crate::raft::testing::{Cluster, GROUP, eventually};
use crate::raft::{AppliedHook, DeleteBarrier};
use xcron_core::apply::{Changes, GroupState};
use xcron_core::op::{EncodedOps, Op};
use xcron_types::id::{GroupId, TaskKey};

#[derive(Debug, Default)]
struct Lifted(AtomicBool);

impl AppliedHook for Lifted {
    fn applied(&self, _: GroupId, _: &GroupState, _: &Changes) {}

    fn lift(&self, _: GroupId, _: u64, _: TaskKey) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bar_outlasts_a_caller_that_stops_waiting_and_ends_with_the_leadership() {
    let cluster = Cluster::start(3, 3).await;
    let group = cluster.copy(cluster.leader().await);
    let (lifted, key) = (Arc::new(Lifted::default()), TaskKey([1; 16]));
    let hook: Arc<dyn AppliedHook> = lifted.clone();
    let fences = DeleteBarrier::set(&hook, GROUP, 1, key).into_iter().collect();
    cluster.net.only(|_, _, _| false);
    let ops = EncodedOps::one(&Op::Expire { key, at_ms: 0 });
    drop(group.propose_barred(ops, fences).now_or_never());
    let is_lifted = || lifted.0.load(Ordering::SeqCst);
    assert!(!is_lifted() || !group.may_act());
    eventually("the bar is lifted", || is_lifted().then_some(())).await;
    assert!(!group.may_act());
}
