//! Regularly checks whether the node can take requests, and which tasks are not served. Sets `/readyz` and the gauges for alerts.
//! `readiness.rs` has the rules.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::node::metrics::AllMetrics;
use crate::node::newcomer::UnreadyReason;
use xcron_cluster::admin::Cluster;
use xcron_cluster::gossip::{ClusterView, Health};
use xcron_cluster::raft::{Group, Groups};
use xcron_cluster::router::{DirectoryAge, KnownDirectory, Router};
use xcron_core::apply::TimerKind;
use xcron_core::plan::odd;
use xcron_fire::windows::Windows;
use xcron_runtime::clock::Clock;
use xcron_runtime::failure::Failure;
use xcron_runtime::readiness::{Belonging, Judge, Observed, Readiness};
use xcron_runtime::trusted_clock::{Hold, TrustedClock};
use xcron_types::id::{GroupId, NodeId, TaskKey, nodes_text};

/// How often a starting node checks whether every group has a leader.
const STARTING_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often a serving node checks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Most entries of the due index that are counted for a group without a leader. The real number may be higher.
const OVERDUE_COUNTED_MAX: usize = 1_000;
/// The firing loops hang if they have not all run for this long.
const ROUND_MAX: Duration = Duration::from_secs(30);

/// The results of the last check.
pub(super) struct Verdicts {
    /// For `/readyz`.
    pub cluster: watch::Sender<Readiness>,
    /// For `/readyz?scope=node`.
    pub node: watch::Sender<Readiness>,
    /// Why some group cannot fire, as far as this node can tell by itself.
    pub obstacle: Mutex<Option<&'static str>>,
}

impl Verdicts {
    pub(super) fn new(first: Readiness) -> Self {
        Self {
            cluster: watch::Sender::new(first.clone()),
            node: watch::Sender::new(first),
            obstacle: Mutex::new(Some("the node is starting")),
        }
    }
}

/// What is due in groups without a known leader, as far as this node has replicas of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Unserved {
    /// The oldest due time, in milliseconds since the Unix epoch.
    pub oldest_ms: Option<u64>,
    /// Number of due times that have passed.
    pub overdue: usize,
}

/// The parts of the node that are checked.
pub(super) struct Watched {
    pub groups: Groups,
    pub cluster: Cluster,
    pub windows: Windows,
    pub router: Arc<Router>,
    pub view: watch::Receiver<Arc<ClusterView>>,
    pub clock: Arc<dyn Clock>,
    pub trusted_clock: TrustedClock,
    pub metrics: Arc<AllMetrics>,
    pub failure: Failure,
    /// It has no peers, so there can be only one replica.
    pub is_alone: bool,
    /// Number of replicas from the settings. The directory's value takes precedence.
    pub replicas: u8,
    pub directory: KnownDirectory,
    pub directory_age: DirectoryAge,
    pub needs_token: bool,
    pub unserved: Arc<Mutex<Unserved>>,
}

impl Watched {
    /// Runs for as long as it is polled. `ready` is called when the node is ready for the first time.
    pub(super) async fn judge(self, verdicts: &Verdicts, awaited: &UnreadyReason, ready: impl FnOnce()) -> Infallible {
        let (mut judge, mut ready) = (Judge::default(), Some(ready));
        let (mut last_round, mut was_halted) = (self.clock.monotonic(), false);
        loop {
            let (at, rounds) = (self.clock.monotonic(), self.metrics.fire.rounds.get());
            self.windows.count_round();
            if self.metrics.fire.rounds.get() > rounds {
                last_round = at;
            }
            let mut seen = self.look();
            if ready.is_some() {
                seen.unled += self.starting_leaders();
            }
            let halt = self.halt(&seen, at > last_round + ROUND_MAX);
            if was_halted != halt.is_some() {
                was_halted = halt.is_some();
                self.cluster.publish_halted(was_halted);
            }
            *verdicts.obstacle.lock() = halt.or((seen.unled > 0).then_some("a group has no leader"));
            let now = judge.judge(&seen, at);
            verdicts
                .node
                .send_replace(judge.judge_node(&seen, &self.belonging(awaited), at));
            self.metrics.node.ready.set(now == Readiness::Ready);
            if now == Readiness::Ready
                && let Some(ready) = ready.take()
            {
                ready();
            }
            publish(&verdicts.cluster, now, ready.is_none());
            tokio::time::sleep(if ready.is_some() {
                STARTING_POLL_INTERVAL
            } else {
                POLL_INTERVAL
            })
            .await;
        }
    }

    fn belonging(&self, awaited: &UnreadyReason) -> Belonging {
        let mut belonging = Belonging::default();
        (belonging.reached, belonging.members) = self.cluster.contact();
        belonging.awaited.clone_from(&awaited.lock());
        belonging
    }

    /// Why this node would fire nothing in a group that it leads.
    fn halt(&self, seen: &Observed, is_hung: bool) -> Option<&'static str> {
        let is_held = (self.directory.borrow().as_ref()).is_some_and(|directory| directory.holds_firing());
        let causes = [
            (seen.lacks_directory, "this node has not loaded the cluster directory"),
            (is_held, "runs are on hold"),
            (
                self.trusted_clock.distrust().is_some(),
                "this node does not trust its clock",
            ),
            (seen.is_stalled, "this node's store is stalled"),
            (is_hung, "this node's scheduling loops hang"),
        ];
        causes.into_iter().find_map(|(holds, cause)| holds.then_some(cause))
    }

    fn look(&self) -> Observed {
        let view = self.view.borrow().clone();
        let count = self.groups.count();
        let unled: Vec<GroupId> = count.iter().filter(|group| !self.is_led(*group)).collect();
        let now_ms = self.trusted_clock.best_ms();
        let unserved = unled.iter().filter_map(|group| self.groups.get(*group));
        *self.unserved.lock() = unserved.fold(Unserved::default(), |sum, group| self.add(sum, &group, now_ms));
        let led: Vec<Group> = self
            .groups
            .with_tasks()
            .filter(|group| group.leads().is_some())
            .collect();
        let wanted = self
            .directory
            .borrow()
            .as_ref()
            .and_then(|directory| directory.replicas);
        let copies = match wanted {
            _ if self.is_alone => 1,
            wanted => wanted.unwrap_or(self.replicas).into(),
        };
        let (mut under, mut lag) = (0, 0);
        for group in &led {
            let members = group.members().members;
            let is_here = |node: &u64| view.members.get(node).is_some_and(|member| member.is_alive);
            let whole = members
                .iter()
                .filter(|(node, member)| member.is_caught_up() && is_here(node));
            let voters = members.values().filter(|member| member.is_voter).count();
            under += usize::from(whole.count() < copies || voters < odd(copies));
            lag = members
                .values()
                .filter_map(|member| member.lag)
                .max()
                .unwrap_or(0)
                .max(lag);
        }
        let metrics = &self.metrics.node;
        metrics.groups.set(count.get());
        metrics.groups_led.set(led.len());
        metrics.groups_without_leader.set(unled.len());
        metrics.groups_under_replicated.set(under);
        metrics.replication_lag.set(lag);
        metrics.directory_age.set(self.directory_age.ms() / 1_000);
        let known = view.members.values().filter(|member| !member.has_left);
        let has_others = |group: &Group| group.members().members.len() > 1;
        let unreached = self.unreached_leaders();
        Observed {
            unreached: unreached.len(),
            unreached_leaders: nodes_text(&BTreeSet::from_iter(unreached)),
            is_stalled: self.cluster.health() == Health::Stalled,
            lacks_peer_port: self.is_alone && !unled.is_empty() && self.groups.iter().any(|group| has_others(&group)),
            lacks_directory: self.directory.borrow().is_none(),
            refuses_tokens: self.needs_token && !self.directory_age.accepts_tokens(),
            groups: count.get().into(),
            unled: unled.len(),
            nodes: known.clone().count(),
            silent: known.filter(|member| !member.is_alive).count(),
            clock: self.trusted_clock.hold().map(|hold| held(&hold)),
        }
    }

    /// The number of groups that this node leads, but does not fire yet. A new leader first turns on this release's rules,
    /// and until then even a new cluster would refuse the writes that need them.
    fn starting_leaders(&self) -> usize {
        let is_starting = |group: &Group| {
            let is_firing = self.windows.of(group.id()).with(|_| ()).is_some();
            group.leads().is_some() && group.may_act() && !is_firing
        };
        self.groups.with_tasks().filter(is_starting).count()
    }

    /// The leader of each group whose calls cannot reach it.
    fn unreached_leaders(&self) -> Vec<NodeId> {
        let reachable = self.cluster.reachable();
        let leaders = self
            .groups
            .count()
            .iter()
            .filter_map(|group| self.router.leader_of(group));
        leaders.filter(|leader| !reachable.contains(leader)).collect()
    }

    /// Whether the group has a leader that can act. A leader on this node that has no majority cannot.
    fn is_led(&self, group: GroupId) -> bool {
        let own = self.groups.get(group).filter(|own| own.leads().is_some());
        own.map_or_else(|| self.router.is_led(group), |own| own.may_act())
    }

    /// Adds the overdue entries in this node's replica of a group without a leader.
    fn add(&self, sum: Unserved, group: &Group, now_ms: u64) -> Unserved {
        let store = group.store();
        let from = (store.low_water_ms(), TaskKey([0; 16]));
        match store.dues_bounded(from, now_ms.saturating_add(1), OVERDUE_COUNTED_MAX) {
            Ok(dues) => {
                let fires = dues.found.iter().filter(|(.., entry)| entry.kind != TimerKind::Expire);
                let oldest_ms = fires.clone().map(|(at_ms, ..)| *at_ms).min();
                Unserved {
                    oldest_ms: sum.oldest_ms.into_iter().chain(oldest_ms).min(),
                    overdue: sum.overdue + fires.count(),
                }
            }
            Err(error) => {
                self.failure.report(error.to_string());
                sum
            }
        }
    }
}

/// The reason that is shown while a clock jump is held.
fn held(hold: &Hold) -> String {
    let way = if hold.moved_ms > 0 { "ahead" } else { "back" };
    format!(
        "the wall clock jumped {} s {way}: runs that are due only by the new time are held for another {} s. The hold \
         ends earlier if the clock is corrected, if peers confirm it, or with 'xcron clock accept'",
        hold.moved_ms.unsigned_abs() / 1_000,
        hold.left.as_secs()
    )
}

/// Publishes a change. Logs it if the node has been ready before.
fn publish(readiness: &watch::Sender<Readiness>, now: Readiness, has_served: bool) {
    readiness.send_if_modified(|shown| {
        let (was, is) = (*shown == Readiness::Ready, now == Readiness::Ready);
        if has_served && was != is {
            if let Some(reason) = now.reason() {
                tracing::warn!(reason, "this node is no longer ready");
            } else {
                tracing::info!("this node is ready");
            }
        }
        let is_new = *shown != now;
        *shown = now;
        is_new
    });
}
