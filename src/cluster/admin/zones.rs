//! Works out which zones (failure domains, such as racks) the cluster can lose without stopping tasks, and which nodes
//! lack the disk space to spread the replicas safely over the zones.

use std::collections::{BTreeMap, BTreeSet};

use crate::admin::Cluster;
use crate::admin::status::{Answer, ClusterStatus, DiskUse, GroupStatus, Request, node_text};
use crate::placement::{AskForRoom, current_plan};
use xcron_core::plan::ZONES_MIN;
use xcron_types::cluster::ClusterProblem;
use xcron_types::id::NodeId;

/// Installing a replica needs twice its size on disk: once for the snapshot, and once for the tables built from it.
const COPIES_DURING_INSTALL: u64 = 2;
const BYTES_PER_MIB: u64 = 1 << 20;

/// Returns a sentence that says which zone outages the cluster would survive, given the voters that are running now.
/// If the zone settings look wrong, the sentence says that instead. Returns `None` if no node has a zone.
pub fn zone_summary(status: &ClusterStatus) -> Option<String> {
    if let Some(problem) = zone_setting_problem(status) {
        return Some(problem.to_string());
    }

    let zones = live_zones(status);
    if zones.is_empty() {
        return None;
    }
    // Only a group's leader reports its voters.
    if status.all_groups().any(|group| group.voters.is_empty()) {
        return Some("Zone safety is unknown until every group's leader responds".to_owned());
    }

    let (safe, critical): (Vec<&str>, Vec<&str>) = zones.into_iter().partition(|zone| survives_loss_of(status, zone));
    let safe = safe.join(", ");
    let critical = critical.join(", ");

    let summary = if critical.is_empty() {
        format!("The cluster can lose any one of its zones: {safe}")
    } else if safe.is_empty() {
        format!("Losing any one of these zones would stop tasks: {critical}")
    } else {
        format!("The cluster can lose one of these zones: {safe}. It cannot lose: {critical}")
    };
    Some(summary)
}

/// Whether every group has a majority of running voters outside `zone`.
fn survives_loss_of(status: &ClusterStatus, zone: &str) -> bool {
    let survivors = status
        .nodes
        .iter()
        .filter(|node| node.zone != zone && (node.alive || node.responds))
        .map(|node| &node.id)
        .collect();
    status.all_groups().all(|group| has_majority(group, &survivors))
}

/// Returns a warning if draining node `id` would leave too few zones to survive a zone outage.
pub fn zone_warning_for_drain(status: &ClusterStatus, id: &str) -> Option<String> {
    let (leaving, staying): (Vec<_>, Vec<_>) = status
        .nodes
        .iter()
        .filter(|node| node.is_eligible())
        .partition(|node| node.id == id);

    let zone = &leaving.first()?.zone;
    let is_last = !zone.is_empty() && staying.iter().all(|node| node.zone != *zone);
    (is_last && live_zones(status).len() == ZONES_MIN).then(|| {
        format!("this is the last node of zone {zone}. Until a third zone has a node again, the loss of a zone can stop tasks")
    })
}

/// The named zones that have a node which can hold replicas.
fn live_zones(status: &ClusterStatus) -> BTreeSet<&str> {
    let nodes = status
        .nodes
        .iter()
        .filter(|node| node.is_eligible() && !node.zone.is_empty());
    nodes.map(|node| node.zone.as_str()).collect()
}

/// Returns a problem if the nodes' `zone` settings look wrong: a node has none, or two names differ only in letter
/// case.
fn zone_setting_problem(status: &ClusterStatus) -> Option<ClusterProblem> {
    let zones = live_zones(status);
    for node in status.nodes.iter().filter(|node| node.is_eligible()) {
        // A missing zone is a mistake only if other nodes have one.
        if node.zone.is_empty() && !zones.is_empty() {
            return Some(ClusterProblem::ZoneMissing { node: node.id.clone() });
        }

        for &other in &zones {
            if other != node.zone && other.eq_ignore_ascii_case(&node.zone) {
                return Some(ClusterProblem::ZonesAlike {
                    zone: node.zone.clone(),
                    similar: other.to_owned(),
                });
            }
        }
    }
    None
}

/// Returns a problem if the cluster had enough zones to survive a zone outage, but too few of them still have a running
/// node.
///
/// The problem remains after the lost replicas have been rebuilt, because the remaining zones are too few to survive
/// another outage.
fn lost_zones_problem(status: &ClusterStatus) -> Option<ClusterProblem> {
    let live = live_zones(status);
    // Draining nodes are left out, because the operator removes those on purpose.
    let lost: BTreeSet<&str> = status
        .nodes
        .iter()
        .filter(|node| !node.draining && !node.zone.is_empty())
        .map(|node| node.zone.as_str())
        .filter(|zone| !live.contains(zone))
        .collect();

    let has_enough_zones = live.len() >= ZONES_MIN;
    let had_enough_zones = live.len() + lost.len() >= ZONES_MIN;
    if has_enough_zones || !had_enough_zones {
        return None;
    }
    Some(ClusterProblem::ZonesLost {
        zones: lost.into_iter().map(str::to_owned).collect(),
    })
}

/// Returns a problem if the zones themselves cannot protect the cluster, however its replicas are placed.
fn unusable_zones_problem(status: &ClusterStatus) -> Option<ClusterProblem> {
    let has_enough_zones = live_zones(status).len() >= ZONES_MIN;
    if has_enough_zones {
        // A missing or misspelt zone name can make the cluster look safer than it is.
        zone_setting_problem(status)
    } else {
        lost_zones_problem(status)
    }
}

fn has_majority(group: &GroupStatus, nodes: &BTreeSet<&String>) -> bool {
    2 * group.voters.iter().filter(|voter| nodes.contains(voter)).count() > group.voters.len()
}

/// Returns a problem for each zone that holds a majority of some group's voters, although there are enough
/// zones to avoid that.
fn zone_majority_problems(status: &ClusterStatus) -> Vec<ClusterProblem> {
    let zones = live_zones(status);
    if zones.len() < ZONES_MIN {
        return Vec::new();
    }

    let mut problems = Vec::new();
    for zone in zones {
        let nodes = status.nodes.iter().filter(|node| node.zone == zone);
        let node_ids = nodes.map(|node| &node.id).collect();
        // Count the groups that would lose their majority if this zone failed. To survive any outage, a group needs
        // voters in `ZONES_MIN` zones. A group with fewer voters than that is skipped, as no placement can help it.
        let exposed = status
            .groups
            .iter()
            .filter(|group| group.voters.len() >= ZONES_MIN)
            .filter(|group| has_majority(group, &node_ids))
            .count();

        if exposed > 0 {
            problems.push(ClusterProblem::ZoneMajority {
                zone: zone.to_owned(),
                exposed,
                groups: status.groups.len(),
            });
        }
    }
    problems
}

impl Cluster {
    /// Returns the problems that make the cluster vulnerable to a zone outage.
    pub(super) async fn zone_problems(&self, status: &ClusterStatus) -> Vec<ClusterProblem> {
        let mut problems = zone_majority_problems(status);
        let has_zone_with_majority = !problems.is_empty();
        if has_zone_with_majority {
            // A lack of disk space may be the reason why the replicas have not been spread.
            problems.extend(self.disk_space_problems().await);
        } else {
            // No zone holds a majority, but zones may still be lost, or have missing or misspelt names.
            problems.extend(unusable_zones_problem(status));
        }
        problems
    }

    /// Returns a problem for each node that lacks the disk space for the replicas that it should receive.
    async fn disk_space_problems(&self) -> Vec<ClusterProblem> {
        let shortfalls = self.disk_shortfall_by_node().await.into_iter();
        shortfalls
            .filter(|(_, missing_bytes)| *missing_bytes > 0)
            .map(|(node, missing_bytes)| ClusterProblem::ZoneLacksSpace {
                node: node_text(node),
                missing_mib: missing_bytes.div_ceil(BYTES_PER_MIB),
            })
            .collect()
    }

    /// Returns the callback with which placement asks which nodes have disk space for more replicas.
    pub fn ask_for_room(&self) -> AskForRoom {
        let cluster = self.clone();
        Box::new(move || {
            let cluster = cluster.clone();
            Box::pin(async move {
                let missing = cluster.disk_shortfall_by_node().await;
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

    /// Estimates how many bytes of disk space each responding node lacks. 0 means that it has enough.
    ///
    /// A node needs space for the replicas that the placement plan has yet to move to it, and always for at least one.
    async fn disk_shortfall_by_node(&self) -> BTreeMap<NodeId, u64> {
        let this_node = &self.0;
        let mut disks = BTreeMap::new();
        for (node, answer) in self.ask_all(Request::DiskUse).await {
            if let Answer::DiskUse(disk) = answer {
                disks.insert(node, disk);
            }
        }
        disks.insert(this_node.node, self.disk_use());

        // Assume that every new replica has the cluster's average size.
        let total_bytes: u64 = disks.values().map(|disk| disk.table_bytes).sum();
        let total_replicas: u64 = disks.values().map(|disk| disk.replicas).sum();
        let bytes_per_replica = (total_bytes / total_replicas.max(1)).max(1);

        let view = this_node.view.borrow().clone();
        let directory = this_node.directory.borrow().clone().unwrap_or_default();
        let now_ms = this_node.clock.monotonic_ms();
        let plan = current_plan(&view, &directory, &this_node.groups, now_ms, this_node.replace_after_ms);

        let group_count = this_node.groups.count();
        let mut shortfalls = BTreeMap::new();
        for (node, disk) in disks {
            let group_ids = group_count.iter();
            let planned_replicas = group_ids.filter(|group| plan.replicas(*group).contains(&node)).count() as u64;
            let incoming_replicas = planned_replicas.saturating_sub(disk.replicas).max(1);
            // An incoming replica is on disk both as a snapshot and as the tables built from it.
            let needed_bytes = COPIES_DURING_INSTALL * incoming_replicas * bytes_per_replica;
            shortfalls.insert(node, needed_bytes.saturating_sub(disk.spare_bytes));
        }
        shortfalls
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
        let mut status = ClusterStatus::default();
        status.nodes = nodes.split(' ').map(node).collect();
        status.groups = vec![GroupStatus {
            voters: voters.split_whitespace().map(str::to_owned).collect(),
            ..GroupStatus::default()
        }];
        status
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
    fn safety_is_unknown_while_a_zone_is_missing_or_misspelt() {
        for (zone, cause) in [("", "node a2 has no zone"), ("A", "zones a and A differ")] {
            let mut status = status("a1 a2 b1 c1", "a1 a2 b1");
            status.nodes[1].zone = zone.to_owned();
            assert!(zone_summary(&status).is_some_and(|summary| summary.contains(cause)));
        }
    }

    #[test]
    fn a_dead_third_zone_is_a_problem_unless_it_was_drained() {
        let mut status = status("a1 a2 b1 c1", "a1 a2 b1");
        assert_eq!(lost_zones_problem(&status), None);
        status.nodes[3].alive = false;
        assert!(lost_zones_problem(&status).is_some_and(|problem| problem.to_string().contains("zone c,")));
        status.nodes[3].draining = true;
        assert_eq!(lost_zones_problem(&status), None);
    }

    #[test]
    fn only_draining_the_last_node_of_the_third_zone_warns() {
        let warns = |nodes, id| zone_warning_for_drain(&status(nodes, ""), id).is_some();
        assert!(warns("a1 a2 b1 c1", "c1"));
        assert!(!warns("a1 a2 b1 c1", "a1"));
        assert!(!warns("a1 b1 c1 d1", "c1"));
    }

    #[test]
    fn a_majority_is_a_problem_only_with_three_zones_and_three_voters() {
        assert!(
            zone_majority_problems(&status("a1 a2 b1 c1", "a1 a2 b1"))[0]
                .to_string()
                .starts_with("Losing zone a would stop 1 of 1")
        );
        assert!(zone_majority_problems(&status("a1 a2 b1", "a1 a2 b1")).is_empty());
        assert!(zone_majority_problems(&status("a1 b1 c1", "a1")).is_empty());
    }
}
