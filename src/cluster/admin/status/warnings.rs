//! Warnings and refusals for changes that reduce the cluster's fault tolerance.

use xcron_core::plan::odd;
use xcron_types::cluster::ClusterStatus;

/// Describes the fault tolerance of a group with this many voters, for use in a warning.
fn risk(voters: usize) -> String {
    match voters.saturating_sub(1) / 2 {
        0 => "each write is on a single disk: losing it loses tasks permanently, and tasks do not run while their node is down"
            .to_owned(),
        1 => "a group survives the loss of only one node".to_owned(),
        nodes => format!("a group survives the loss of only {nodes} nodes"),
    }
}

/// Returns a warning if the number of replicas is being lowered.
pub fn fewer_replicas(before: usize, after: usize) -> Option<String> {
    (after < before).then(|| {
        format!(
            "replicas lowered from {before} to {after}; the extra replicas will be deleted. From now on {}",
            risk(after)
        )
    })
}

/// Returns a warning if removing the node would leave fewer live nodes than the wanted number of replicas.
pub(crate) fn removal_warning(status: &ClusterStatus, removed: &str) -> Option<String> {
    let others = status.nodes.iter().filter(|node| node.id != removed);
    let left = others.filter(|node| node.alive && !node.draining).count();
    (left < status.copies_wanted).then(|| {
        format!(
            "too few live nodes ({left}) for {} replicas. Until you add a node, {}",
            status.copies_wanted,
            risk(odd(left.max(1)))
        )
    })
}

/// Says why a drain of the node would cost the groups a voter, if it would.
pub fn drain_obstacle(status: &ClusterStatus, id: &str) -> Option<String> {
    status.nodes.iter().find(|node| node.id == id && node.is_eligible())?;
    let left = status.eligible_nodes() - 1;
    let missing = status.nodes.iter().filter(|node| node.is_missing()).count();
    let voters = odd(status.copies_wanted.min(left + 1 + missing));

    (1..voters).contains(&left).then(|| {
        format!(
            "its replicas have nowhere to go, because the other live nodes ({left}) are too few for {voters}: add a \
             node first, or pass `allow_fewer_replicas` (--allow-fewer-replicas), after which {}",
            risk(odd(left))
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fewer_replicas_get_a_warning_and_it_names_the_loss() {
        assert_eq!((fewer_replicas(3, 3), fewer_replicas(3, 5)), (None, None));
        for (before, after, loss) in [
            (3, 1, "loses tasks permanently"),
            (5, 3, "only one node"),
            (7, 5, "only 2 nodes"),
        ] {
            let warning = fewer_replicas(before, after).unwrap_or_default();
            assert!(warning.contains(loss), "{warning}");
        }
    }
}
