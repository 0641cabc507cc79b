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
///
/// `name` identifies the loop in the report of a panic.
pub async fn supervise(
    name: &'static str,
    groups: &Groups,
    failure: &Failure,
    start_loop: &(dyn Fn(LedGroup) -> LeaderLoop + Sync),
) {
    // All loops share one permit, so that they take turns and only one of them works at a time.
    let work_queue = Arc::new(FairQueue::new(1));
    // Each loop can see how many groups this node leads, to take only its share of a node-wide limit on work.
    let led_count = Arc::<AtomicUsize>::default();
    let mut running_loops = JoinSet::new();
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
                running_loops.spawn(run_while_leading(name, group, leadership, work, failure.clone()));
            }
        }
        led_count.store(led_groups.len(), Ordering::Relaxed);

        // Wait until this node loses or gains the leadership of a group.
        tokio::select! {
            biased;
            // An `Err` is a loop's panic, which `run_while_leading` has reported already.
            Some(Ok(lost_group)) = running_loops.join_next() => {
                led_groups.remove(&lost_group);
            }
            () = new_leadership => {}
        }
    }
}

/// Runs `work` until `own_leadership` of the group ends, and then returns the group's id. If `work` fails or panics,
/// that is reported to `failure_reporter`, which stops the node.
async fn run_while_leading(
    name: &'static str,
    group: Group,
    own_leadership: Leadership,
    work: LeaderLoop,
    failure_reporter: Failure,
) -> GroupId {
    let _panic_guard = failure_reporter.on_panic(name);

    let work_result: Result<Infallible, StoreError> = tokio::select! {
        biased;
        () = wait_until_leadership_ends(&group, own_leadership) => return group.id(),
        result = work => result,
    };

    // `work` is an endless loop, so it can only have ended with an error.
    let Err(error) = work_result;
    failure_reporter.report(error.to_string());

    // The node is stopping. Never return, because the supervisor would then start the loop again.
    std::future::pending().await
}

/// Completes when this node's `own_leadership` of the group has ended.
async fn wait_until_leadership_ends(group: &Group, own_leadership: Leadership) {
    let mut current_leadership = group.leadership();
    let changed = current_leadership.wait_for(|current| *current != Some(own_leadership));

    // A closed channel can announce no change any more, so the leadership is never seen to end.
    let is_channel_closed = changed.await.is_err();
    if is_channel_closed {
        std::future::pending::<()>().await;
    }
}
