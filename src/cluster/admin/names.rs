//! The names of the nodes, for the cluster's status.

use std::collections::BTreeMap;

use crate::admin::status::{ClusterStatus, node_text};
use crate::gossip::ClusterView;

pub(super) fn by_id(view: &ClusterView) -> BTreeMap<String, String> {
    let members = view.members.iter();
    members
        .filter_map(|(node, member)| Some((node_text(*node), member.facts.given_name()?.to_owned())))
        .collect()
}

/// Returns a problem message for each name that several running nodes share. Only responding nodes count, because
/// gossip still shows a node as alive just after it was killed.
pub(super) fn shared(view: &ClusterView, status: &ClusterStatus) -> Vec<String> {
    let mut holders: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (id, name) in by_id(view) {
        if status
            .nodes
            .iter()
            .any(|node| node.id == id && node.responds && !node.draining)
        {
            holders.entry(name).or_default().push(id);
        }
    }
    let shared = holders.iter().filter(|(_, ids)| ids.len() > 1);
    shared
        .map(|(name, ids)| format!("Nodes {} are all named {name}. Give each its own name", ids.join(", ")))
        .collect()
}
