//! The node names and typed problems of a cluster's status. Validates names, and resolves them to node ids.

use std::collections::BTreeMap;

use crate::cluster::problem::ClusterProblem;
use crate::cluster::status::{ClusterStatus, NodeStatus};
use crate::limits::NODE_NAME_BYTES_MAX;

/// The number of hexadecimal digits in a full node id.
const ID_DIGITS: usize = 16;

/// The error for a name that matches several nodes equally well.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("several nodes are named {name}; use one of their ids: {ids}")]
#[non_exhaustive]
pub struct AmbiguousName {
    name: String,
    ids: String,
}

/// Whether `text` is a valid node name. The rules keep a name from being mistaken for an id, a flag or part of a path.
pub fn is_node_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_id = text.len() == ID_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let begins_well = text.starts_with(|first: char| first.is_ascii_alphanumeric());
    begins_well && text.len() <= NODE_NAME_BYTES_MAX && text.bytes().all(is_allowed) && !is_id
}

impl ClusterStatus {
    /// Sets the names of the nodes, without those of nodes that this status does not list.
    pub fn set_names(&mut self, mut names: BTreeMap<String, String>) {
        names.retain(|id, _| self.nodes.iter().any(|node| node.id == *id));
        self.names = names;
    }

    /// Returns the cluster's problems, most severe first. Those from a node of another release may have only a message.
    pub fn problems(&self) -> Vec<ClusterProblem> {
        self.problem_details
            .iter()
            .cloned()
            .chain(self.untyped_problems())
            .collect()
    }

    /// Appends a problem, and its English message to `problems`.
    pub fn push_problem(&mut self, problem: ClusterProblem) {
        // The two lists are matched by position.
        let untyped = self.untyped_problems();
        self.problem_details.extend(untyped);

        self.problems.push(problem.to_string());
        self.problem_details.push(problem);
    }

    fn untyped_problems(&self) -> Vec<ClusterProblem> {
        let messages = self.problems.iter().skip(self.problem_details.len());
        messages
            .cloned()
            .map(|message| ClusterProblem::Other { message })
            .collect()
    }

    /// Returns the id of the node with this name, or `None` if there is no such node.
    ///
    /// If several nodes share the name, a live one wins if `prefers_alive` is set, and a dead one otherwise. Among dead
    /// nodes, one that may still hold replicas wins. A remaining tie is an error.
    pub fn id_of(&self, name: &str, prefers_alive: bool) -> Result<Option<&str>, AmbiguousName> {
        let has_name = |node: &&NodeStatus| self.names.get(&node.id).is_some_and(|own| own == name);
        let namesakes = self.nodes.iter().filter(has_name);

        let rank = |node: &NodeStatus| NamesakeRank::of(node, prefers_alive);
        let best_rank = namesakes.clone().map(rank).max();
        let ids: Vec<&str> = namesakes
            .filter(|node| Some(rank(node)) == best_rank)
            .map(|node| node.id.as_str())
            .collect();

        if ids.len() > 1 {
            return Err(AmbiguousName {
                name: name.to_owned(),
                ids: ids.join(", "),
            });
        }
        Ok(ids.first().copied())
    }
}

/// Decides between nodes that share a name. The fields are compared in order, and `true` ranks higher.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct NamesakeRank {
    has_preferred_liveness: bool,
    /// Whether the node is alive or may still hold replicas. So two live nodes tie, even if only one has replicas.
    is_in_use: bool,
}

impl NamesakeRank {
    fn of(node: &NodeStatus, prefers_alive: bool) -> Self {
        let may_hold_replicas = node.replicas != Some(0);
        Self {
            has_preferred_liveness: node.alive == prefers_alive,
            is_in_use: node.alive || may_hold_replicas,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a status whose nodes are all named `web`. Each tuple is a node's id, whether it is alive, and its number
    /// of replicas.
    fn namesakes(nodes: &[(&str, bool, usize)]) -> ClusterStatus {
        let mut named = ClusterStatus::default();
        for &(id, alive, replicas) in nodes {
            named.names.insert(id.into(), "web".into());
            named.nodes.push(NodeStatus {
                id: id.into(),
                alive,
                replicas: Some(replicas),
                ..NodeStatus::default()
            });
        }
        named
    }

    #[test]
    fn a_name_means_the_namesake_that_the_action_applies_to() {
        let named = namesakes(&[("a", false, 0), ("b", false, 3), ("c", true, 0)]);
        assert_eq!(named.id_of("web", true), Ok(Some("c")));
        assert_eq!(named.id_of("web", false), Ok(Some("b")));
        assert_eq!(named.id_of("we", true), Ok(None));
    }

    #[test]
    fn two_live_namesakes_are_ambiguous() {
        let error = namesakes(&[("a", true, 0), ("b", true, 3)])
            .id_of("web", true)
            .expect_err("two fit");
        assert_eq!(
            error.to_string(),
            "several nodes are named web; use one of their ids: a, b"
        );
    }
}
