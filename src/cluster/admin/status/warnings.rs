//! What an operator gives up with a change of the cluster, in words.

use crate::admin::status::ClusterStatus;
use xcron_core::plan::odd;

/// What groups with this many voters survive.
fn risk(voters: usize) -> String {
    match voters.saturating_sub(1) / 2 {
        0 => "a write is acknowledged by a single disk, whose loss loses tasks for good, and tasks do not fire while their node is \
              down"
            .to_owned(),
        1 => "a group survives the loss of only one node".to_owned(),
        nodes => format!("a group survives the loss of only {nodes} nodes"),
    }
}

/// The warning for a change of the number of replicas, if it is lowered.
pub fn fewer_replicas(before: usize, after: usize) -> Option<String> {
    (after < before).then(|| {
        format!(
            "replicas are lowered from {before} to {after}, and the others are deleted: {}",
            risk(after)
        )
    })
}

impl ClusterStatus {
    /// The warning for the removal of a node, if too few others are left to replace it.
    pub fn removal_warning(&self, removed: &str) -> Option<String> {
        let others = self.nodes.iter().filter(|node| node.id != removed);
        let left = others.filter(|node| node.alive && !node.draining).count();
        (left < self.copies_wanted).then(|| {
            format!(
                "too few live nodes are left for {} replicas ({left}). Until you add a node, {}",
                self.copies_wanted,
                risk(odd(left.max(1)))
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fewer_replicas_get_a_warning_and_it_names_the_loss() {
        assert_eq!((fewer_replicas(3, 3), fewer_replicas(3, 5)), (None, None));
        for (before, after, loss) in [
            (3, 1, "loses tasks for good"),
            (5, 3, "only one node"),
            (7, 5, "only 2 nodes"),
        ] {
            let warning = fewer_replicas(before, after).unwrap_or_default();
            assert!(warning.contains(loss), "{warning}");
        }
    }
}
