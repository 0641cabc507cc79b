//! Adds up the activity of all nodes: the JSON of `GET /v1/activity`. Pure; `observe.rs` queries the nodes.
//!
//! It remembers the attempts that each node has told of, so the past of a chart does not change when a node dies.

mod changes;

use std::collections::{BTreeMap, BTreeSet};

use crate::admin::status::{ClusterStatus, node_text};
use xcron_core::activity::{ACTIVITY_SECS, AHEAD_SECS, Attempts, Breaker, FlowActivity, NodeActivity};
use xcron_core::flow::parts_of;
use xcron_types::id::NodeId;
use xcron_types::json::Timestamp;

pub use xcron_types::cluster::{ActiveNamespace, Activity, ClusterChange, DueSoon, NodeDisk, Period};

const NAMESPACES_MAX: usize = 50;
const CHANGES_MAX: usize = 30;
/// After a longer time without a look, in milliseconds, nobody knows when a change has happened.
const WATCHED_MS: u64 = 10_000;

/// What is known of the cluster at one moment.
#[derive(Debug)]
pub struct Observation {
    pub status: ClusterStatus,
    pub activity: Activity,
    /// By the keys of `core/flow.rs`.
    pub flows: BTreeMap<String, FlowActivity>,
}

/// What is kept from one observation to the next.
#[derive(Debug, Default)]
pub struct Observer {
    seconds: BTreeMap<(u64, NodeId), Attempts>,
    last: Option<(u64, ClusterStatus)>,
    changes: Vec<ClusterChange>,
}

impl Observer {
    pub fn observe(
        &mut self,
        now_ms: u64,
        status: ClusterStatus,
        mut nodes: BTreeMap<NodeId, NodeActivity>,
    ) -> Observation {
        let now_secs = now_ms / 1_000;
        let first_secs = now_secs.saturating_sub(ACTIVITY_SECS);
        let mut flows = BTreeMap::<String, FlowActivity>::new();
        let all = nodes.values().flat_map(|node| &node.flows);
        let reached = all.filter(|(_, flow)| flow.attempts > 0 && !flow.is_failing && flow.breaker == Breaker::Closed);
        let reached: BTreeSet<String> = reached.map(|(key, _)| key.clone()).collect();
        for (id, node) in &mut nodes {
            let seconds = std::mem::take(&mut node.seconds).into_iter();
            self.seconds
                .extend(seconds.map(|(second, attempts)| ((second, *id), attempts)));
            for (key, mut flow) in std::mem::take(&mut node.flows) {
                // A node that has stood down keeps its open breaker, but holds up no run.
                if flow.in_flight + flow.waiting == 0 && reached.contains(&key) {
                    flow.breaker = Breaker::Closed;
                }
                flows.entry(key).or_default().add(flow);
            }
        }
        self.seconds
            .retain(|(second, _), _| (first_secs..=now_secs).contains(second));
        let before = self.last.replace((now_ms, status.clone()));
        if let Some((_, before)) = before.filter(|(at_ms, _)| at_ms.abs_diff(now_ms) <= WATCHED_MS) {
            self.changes.splice(0..0, changes::between(&before, &status, now_ms));
            self.changes.truncate(CHANGES_MAX);
        }
        let minute_secs = now_secs.saturating_sub(60);
        let minute = self.sum(minute_secs, now_secs);
        let groups_without_leader = status.groups.iter().filter(|group| group.is_leaderless()).count();
        let due = |(at, within_secs): (usize, u64)| DueSoon {
            within_secs,
            tasks: nodes.values().map(|node| node.ahead[at].tasks).sum(),
            more: status.groups.iter().any(|group| group.copies.is_none())
                || nodes.values().any(|node| node.ahead[at].has_more),
        };
        let disk = |(id, node): (&NodeId, &NodeActivity)| NodeDisk {
            id: node_text(*id),
            disk_free_bytes: node.disk_free_bytes,
            disk_used_bytes: node.disk_used_bytes,
            sync_us: node.sync_us,
        };
        let second = |second| period(second, &self.sum(second, second + 1));
        let activity = Activity {
            at: Timestamp::from_millis(now_ms),
            problems: status.problems.len(),
            groups_without_leader,
            pending: nodes.values().map(|node| node.pending).sum(),
            due: AHEAD_SECS.into_iter().enumerate().map(due).collect(),
            in_flight: nodes.values().map(|node| node.in_flight).sum(),
            waiting: nodes.values().map(|node| node.waiting).sum(),
            minute: period(minute_secs, &minute),
            reasons: minute.reasons,
            seconds: (first_secs..now_secs).map(second).collect(),
            nodes: nodes.iter().map(disk).collect(),
            namespaces: namespaces(&flows),
            changes: self.changes.clone(),
        };
        Observation {
            status,
            activity,
            flows,
        }
    }

    fn sum(&self, from_secs: u64, end_secs: u64) -> Attempts {
        let mut sum = Attempts::default();
        for (_, attempts) in self.seconds.range((from_secs, 0)..(end_secs, 0)) {
            sum.add(attempts);
        }
        sum
    }
}

fn namespaces(flows: &BTreeMap<String, FlowActivity>) -> Vec<ActiveNamespace> {
    let mut all = BTreeMap::<&str, bool>::new();
    for (key, flow) in flows {
        *all.entry(parts_of(key).0).or_default() |= flow.is_failing;
    }
    let (failing, well): (Vec<_>, Vec<_>) = all.into_iter().partition(|(_, failing)| *failing);
    let shown = failing.into_iter().chain(well).take(NAMESPACES_MAX);
    shown
        .map(|(name, failing)| ActiveNamespace {
            name: name.to_owned(),
            failing,
        })
        .collect()
}

fn period(from_secs: u64, attempts: &Attempts) -> Period {
    Period {
        from_secs,
        fires: attempts.fires(),
        p50_ms: attempts.lateness_ms(50),
        p99_ms: attempts.lateness_ms(99),
        max_ms: attempts.lateness_ms(100),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::status::GroupStatus;

    fn led_by(leader: Option<&str>) -> ClusterStatus {
        let group = |group| GroupStatus {
            group,
            leader: leader.map(str::to_owned),
            voters: leader.map(str::to_owned).into_iter().collect(),
            ..GroupStatus::default()
        };
        let mut status = ClusterStatus::default();
        status.groups = vec![group(0), group(1)];
        status
    }

    #[test]
    fn the_attempts_of_a_dead_node_stay_and_none_is_counted_twice() {
        let mut node = NodeActivity {
            pending: 5,
            ..NodeActivity::default()
        };
        node.seconds.entry(999).or_default().count("http_200", Some(7));
        let mut observer = Observer::default();
        let mut observe = |now_ms, ids: &[NodeId]| {
            let nodes = ids.iter().map(|id| (*id, node.clone())).collect();
            let activity = observer.observe(now_ms, led_by(None), nodes).activity;
            (activity.minute.fires, activity.minute.max_ms, activity.pending)
        };
        assert_eq!(observe(1_000_000, &[1, 2]), (2, Some(7), 10));
        assert_eq!(observe(1_001_000, &[1]), (2, Some(7), 5));
        assert_eq!(observe(1_200_000, &[1]), (0, None, 5));
        assert!(observer.seconds.is_empty());
    }

    #[test]
    fn an_idle_breaker_does_not_count_while_another_node_reaches_the_target() {
        let node = |breaker, attempts, waiting| {
            let flow = FlowActivity {
                attempts,
                waiting,
                breaker,
                ..FlowActivity::default()
            };
            NodeActivity {
                flows: [("default/f".to_owned(), flow)].into(),
                ..NodeActivity::default()
            }
        };
        for (waiting, attempts, expected) in [(0, 5, Breaker::Closed), (1, 5, Breaker::Open), (0, 0, Breaker::Open)] {
            let nodes = [
                (1, node(Breaker::Open, 0, waiting)),
                (2, node(Breaker::Closed, attempts, 0)),
            ];
            let observed = Observer::default().observe(1_000_000, led_by(None), nodes.into());
            assert_eq!(observed.flows["default/f"].breaker, expected);
        }
    }

    #[test]
    fn an_election_is_no_move_and_unwatched_changes_are_not_told() {
        let mut observer = Observer::default();
        for (now_ms, leader) in [
            (0, Some("a")),
            (1_000, None),
            (2_000, Some("a")),
            (3_000, Some("b")),
            (60_000, None),
        ] {
            observer.observe(now_ms, led_by(leader), BTreeMap::new());
        }
        assert!(observer.changes.iter().all(|change| change.groups == [0, 1]));
        let told: Vec<_> = observer
            .changes
            .iter()
            .map(|change| (change.change.as_str(), change.node.as_str()))
            .collect();
        assert_eq!(
            told,
            [
                ("added", "b"),
                ("leads", "b"),
                ("removed", "a"),
                ("leads", "a"),
                ("no_leader", "a")
            ]
        );
    }
}
