//! What has changed between two statuses of the cluster.

use std::collections::BTreeMap;

use xcron_types::cluster::{ClusterChange, ClusterStatus};
use xcron_types::json::Timestamp;

/// One change for all groups to which the same has happened.
pub(super) fn between(before: &ClusterStatus, after: &ClusterStatus, now_ms: u64) -> Vec<ClusterChange> {
    let mut found = BTreeMap::<(&str, &String), Vec<u16>>::new();
    for node in &after.nodes {
        let was_alive = before.nodes.iter().any(|old| old.id == node.id && old.alive);
        let change = match (was_alive, node.alive) {
            (false, true) => "alive",
            (true, false) if node.left => "left",
            (true, false) => "lost",
            _ => continue,
        };
        found.insert((change, &node.id), Vec::new());
    }
    for (old, new) in before.groups.iter().zip(&after.groups) {
        let mut note = |change, node| found.entry((change, node)).or_default().push(new.group);
        match (&old.leader, &new.leader) {
            (Some(node), None) => note("no_leader", node),
            (_, Some(node)) if old.leader != new.leader => note("leads", node),
            _ => {}
        }
        // Only a leader tells the members of its group.
        if !old.voters.is_empty() && !new.voters.is_empty() {
            for (change, with, without) in [("added", new, old), ("removed", old, new)] {
                let members = with.voters.iter().chain(&with.learners);
                members
                    .filter(|node| !without.holds(node))
                    .for_each(|node| note(change, node));
            }
        }
    }
    let change = |((change, node), groups): ((&str, &String), _)| ClusterChange {
        at: Timestamp::from_millis(now_ms),
        node: node.clone(),
        change: change.to_owned(),
        groups,
    };
    found.into_iter().map(change).collect()
}
