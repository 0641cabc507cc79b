//! Runs a feature's background loop in each group that this node leads, for as long as the leadership lasts.
//!
//! A loop stores any progress that must not be lost in the group's rows, so that the next leader can continue from
//! there.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::task::JoinSet;

use crate::peer::BoxFuture;
use crate::raft::{Group, Groups, Leadership};
use xcron_core::op::{Op, Reply};
use xcron_runtime::failure::Failure;
use xcron_runtime::fair_queue::{FairPermit, FairQueue};
use xcron_storage::store::StoreError;
use xcron_types::id::GroupId;

/// A background loop that runs on a group's leader. It returns only on a storage error, which stops the node.
pub type LeaderLoop = BoxFuture<'static, Result<Infallible, StoreError>>;

/// A background loop's handle to the group that this node leads.
#[derive(Clone)]
pub struct LedGroup {
    group: Group,
    work_queue: Arc<FairQueue>,
    led_count: Arc<AtomicUsize>,
}

impl std::ops::Deref for LedGroup {
    type Target = Group;

    fn deref(&self) -> &Group {
        &self.group
    }
}

impl LedGroup {
    /// Waits for permission to do one bounded step of work for a namespace. A feature runs one step at a time on each
    /// node, and namespaces alternate.
    pub async fn turn(&self, namespace: &str) -> FairPermit {
        self.work_queue.acquire(namespace, 1).await
    }

    /// Divides a node-wide budget evenly among the groups that this node leads, and returns one group's share, rounded
    /// up.
    pub fn part_of(&self, budget: usize) -> usize {
        budget.div_ceil(self.led_count.load(Ordering::Relaxed).max(1))
    }

    /// Proposes `op`, and returns whether it is known to have taken effect. There is no need to retry, because a later
    /// round of the loop finds the same work.
    pub async fn commit(&self, op: Op<'_>) -> bool {
        matches!(self.propose_waiting(&op).await, Ok(Reply::Done))
    }
}

/// Starts a loop with `start_loop` whenever this node becomes a group's leader, and cancels it when that leadership
/// ends. A loop's error or panic is reported to `failure`, which stops the node. Runs until the future is dropped.
pub async fn supervise(
    name: &'static str,
    groups: &Groups,
    failure: &Failure,
    start_loop: &(dyn Fn(LedGroup) -> LeaderLoop + Sync),
) {
    // The loops queue for a single permit, so that only one does a step of work at a time.
    let work_queue = Arc::new(FairQueue::new(1));
    // Each loop can see how many groups this node leads, to take only its share of a node-wide limit on work.
    let led_count = Arc::<AtomicUsize>::default();
    let mut tasks = JoinSet::new();
    let mut led_groups = BTreeSet::new();

    loop {
        // Subscribe before looking at the groups, so that a leadership that begins meanwhile is not missed.
        let new_leadership = groups.led_begun();
        for group in groups.with_tasks() {
            if !led_groups.contains(&group.id())
                && let Some(leadership) = group.leads()
            {
                led_groups.insert(group.id());
                let work = start_loop(LedGroup {
                    group: group.clone(),
                    work_queue: work_queue.clone(),
                    led_count: led_count.clone(),
                });
                tasks.spawn(run_while_leading(name, group, leadership, work, failure.clone()));
            }
        }
        led_count.store(led_groups.len(), Ordering::Relaxed);

        tokio::select! {
            biased;
            Some(Ok(ended)) = tasks.join_next() => drop(led_groups.remove(&ended)),
            () = new_leadership => {}
        }
    }
}

/// Runs `work` until the leadership `own` ends, and returns the group's id. A storage error or a panic stops the node.
async fn run_while_leading(
    name: &'static str,
    group: Group,
    own: Leadership,
    work: LeaderLoop,
    failure: Failure,
) -> GroupId {
    let _guard = failure.on_panic(name);
    let mut leadership = group.leadership();

    let has_lost_leadership = async { leadership.wait_for(|current| *current != Some(own)).await.is_ok() };

    tokio::select! {
        biased;
        // A closed channel gives `false`, which disables this branch and leaves `work` running.
        true = has_lost_leadership => return group.id(),
        // `work` is an endless loop, so it can only end with an error.
        Err(error) = work => failure.report(error.to_string()),
    }

    // The node is stopping, so the loop must not start again.
    std::future::pending().await
}
