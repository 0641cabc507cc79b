//! Which zones the cluster can lose, and which nodes lack the disk space that zone safety needs.

use std::collections::{BTreeMap, BTreeSet};

use crate::admin::Cluster;
use crate::admin::status::{Answer, ClusterStatus, DiskUse, GroupStatus, Request, node_text};
use crate::placement::{AskForRoom, current_plan, zones_come_first};
use xcron_core::plan::ZONES_MIN;
use xcron_types::id::NodeId;

/// A new replica needs its size twice: for the snapshot, and for the tables that are made from it.
const INSTALL_FACTOR: u64 = 2;

/// One sentence on the zones that the cluster can lose now, judged by the voters that run. `None` if no node has a zone.
pub fn zone_summary(status: &ClusterStatus) -> Option<String> {
    let survives = |zone: &&str| {
        let outside = status
            .nodes
            .iter()
            .filter(|node| node.zone != *zone && (node.alive || node.responds));
        let outside = outside.map(|node| &node.id).collect();
        status.all_groups().all(|group| has_majority(group, &outside))
    };
    let (safe, needed): (Vec<&str>, Vec<&str>) = zones(status).into_iter().partition(survives);
    Some(match (&*safe.join(", "), &*needed.join(", ")) {
        ("", "") => return None,
        _ if status.all_groups().any(|group| group.voters.is_empty()) => {
            "Zone safety is unknown until every group's leader responds".to_owned()
        }
        (safe, "") => format!("The cluster can lose any one of its zones: {safe}"),
        ("", needed) => format!("The cluster can lose none of its zones: {needed}"),
        (safe, needed) => format!("The cluster can lose one of these zones: {safe}. It cannot lose: {needed}"),
    })
}

/// The named zones that have a node which can hold replicas.
fn zones(status: &ClusterStatus) -> BTreeSet<&str> {
    let nodes = status
        .nodes
        .iter()
        .filter(|node| node.is_eligible() && !node.zone.is_empty());
    nodes.map(|node| node.zone.as_str()).collect()
}

fn has_majority(group: &GroupStatus, nodes: &BTreeSet<&String>) -> bool {
    2 * group.voters.iter().filter(|voter| nodes.contains(voter)).count() > group.voters.len()
}

/// A problem for each zone that has the majority of some group, although there are enough zones to avoid that.
fn majorities(status: &ClusterStatus) -> Vec<String> {
    let problem = |zone: &&str| {
        let inside = status.nodes.iter().filter(|node| node.zone == *zone);
        let inside = inside.map(|node| &node.id).collect();
        let exposed = status
            .groups
            .iter()
            .filter(|group| group.voters.len() >= ZONES_MIN && has_majority(group, &inside))
            .count();
        (exposed > 0).then(|| format!(
            "Losing zone {zone} would stop {exposed} of {} groups. Wait for 'xcron cluster moves', or add a node to the smallest zone",
            status.groups.len()
        ))
    };
    let zones = zones(status);
    zones
        .iter()
        .filter(|_| zones.len() >= ZONES_MIN)
        .filter_map(problem)
        .collect()
}

impl Cluster {
    /// Empty during a rolling upgrade: the operator waits for a clean check after each node, and replicas move only after the last.
    pub(super) async fn zone_problems(&self, status: &ClusterStatus) -> Vec<String> {
        let directory = self.0.directory.borrow().clone().unwrap_or_default();
        let mut problems = majorities(status);
        if problems.is_empty() || !zones_come_first(&self.0.view.borrow(), &directory) {
            return Vec::new();
        }
        let short = self.missing_bytes().await.into_iter().filter(|(_, bytes)| *bytes > 0);
        problems.extend(short.map(|(node, bytes)| {
            format!(
                "Node {} lacks about {} MiB of disk space for its zone's replicas. Enlarge its disk, or add a node to its zone",
                node_text(node),
                bytes.div_ceil(1 << 20)
            )
        }));
        problems
    }

    /// How placement learns which nodes have room for more replicas.
    pub fn ask_for_room(&self) -> AskForRoom {
        let cluster = self.clone();
        Box::new(move || {
            let cluster = cluster.clone();
            Box::pin(async move {
                let missing = cluster.missing_bytes().await;
                missing.into_iter().map(|(node, bytes)| (node, bytes == 0)).collect()
            })
        })
    }

    pub(super) fn disk_use(&self) -> DiskUse {
        DiskUse {
            spare_bytes: self.0.space.spare_bytes(),
            table_bytes: self.0.groups.kv().table_bytes(),
            replicas: self.0.groups.with_tasks().count() as u64,
        }
    }

    /// The disk space that each responding node lacks for the rest of its share, or for one more replica.
    async fn missing_bytes(&self) -> BTreeMap<NodeId, u64> {
        let parts = &self.0;
        let others = self.ask_all(Request::DiskUse).await.into_iter();
        let others = others.filter_map(|(node, answer)| match answer {
            Answer::DiskUse(disk) => Some((node, disk)),
            _ => None,
        });
        let disks: Vec<_> = others.chain([(parts.node, self.disk_use())]).collect();
        let total = |part: fn(&DiskUse) -> u64| disks.iter().map(|(_, disk)| part(disk)).sum::<u64>();
        let replica_bytes = (total(|disk| disk.table_bytes) / total(|disk| disk.replicas).max(1)).max(1);
        let (view, directory) = (
            parts.view.borrow().clone(),
            parts.directory.borrow().clone().unwrap_or_default(),
        );
        let plan = current_plan(
            &view,
            &directory,
            &parts.groups,
            parts.clock.monotonic_ms(),
            parts.replace_after_ms,
        );
        let missing = |(node, disk): &(NodeId, DiskUse)| {
            let share = parts
                .groups
                .count()
                .iter()
                .filter(|group| plan.replicas(*group).contains(node));
            let to_come = (share.count() as u64).saturating_sub(disk.replicas).max(1);
            (
                *node,
                (INSTALL_FACTOR * to_come * replica_bytes).saturating_sub(disk.spare_bytes),
            )
        };
        disks.iter().map(missing).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::status::NodeStatus;

    /// A cluster with one group. The first letter of a node's id is its zone.
    fn status(nodes: &str, voters: &str) -> ClusterStatus {
        let node = |id: &str| NodeStatus {
            id: id.to_owned(),
            zone: id[..1].to_owned(),
            alive: true,
            ..NodeStatus::default()
        };
        ClusterStatus {
            nodes: nodes.split(' ').map(node).collect(),
            groups: vec![GroupStatus {
                voters: voters.split_whitespace().map(str::to_owned).collect(),
                ..GroupStatus::default()
            }],
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn the_summary_follows_the_voters_that_run() {
        for (voters, expected) in [
            ("a1 b1 c1", "any one of its zones: a, b, c"),
            ("a1 a2 c1", "zones: b, c. It cannot lose: a"),
            ("a1 b1 dead", "zones: c. It cannot lose: a, b"),
            ("", "unknown"),
        ] {
            let summary = zone_summary(&status("a1 a2 b1 c1", voters)).expect("there are zones");
            assert!(summary.contains(expected), "{summary}");
        }
    }

    #[test]
    fn a_majority_is_a_problem_only_with_three_zones_and_three_voters() {
        assert!(majorities(&status("a1 a2 b1 c1", "a1 a2 b1"))[0].starts_with("Losing zone a would stop 1 of 1"));
        assert!(majorities(&status("a1 a2 b1", "a1 a2 b1")).is_empty());
        assert!(majorities(&status("a1 b1 c1", "a1")).is_empty());
    }
}
