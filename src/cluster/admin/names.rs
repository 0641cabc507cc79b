//! The names of the nodes, for the cluster's status.

use std::collections::BTreeMap;

use crate::admin::status::{ClusterStatus, node_text};
use crate::gossip::ClusterView;
use xcron_types::cluster::ClusterProblem;

/// Returns the name of each node that has one, by node id.
pub(super) fn by_id(view: &ClusterView) -> BTreeMap<String, String> {
    let members = view.members.iter();
    members
        .filter_map(|(node, member)| Some((node_text(*node), member.facts.given_name()?.to_owned())))
        .collect()
}

/// Returns a problem for each name that several running nodes share. Draining nodes, which are leaving the cluster, do
/// not count.
pub(super) fn duplicate_name_problems(view: &ClusterView, status: &ClusterStatus) -> Vec<ClusterProblem> {
    let mut nodes_by_name: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (id, name) in by_id(view) {
        // Check `responds`, because gossip still shows a node as alive just after it was killed.
        let is_running = status
            .nodes
            .iter()
            .any(|node| node.id == id && node.responds && !node.draining);
        if is_running {
            nodes_by_name.entry(name).or_default().push(id);
        }
    }

    nodes_by_name
        .into_iter()
        .filter(|(_, nodes)| nodes.len() > 1)
        .map(|(name, nodes)| ClusterProblem::SharedName { name, nodes })
        .collect()
}
