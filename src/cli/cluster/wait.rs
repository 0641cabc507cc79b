//! `xcron cluster wait`: waits until it is safe to stop the next node. Unlike `xcron check`, it ignores everything that
//! a restart cannot make worse, such as a calendar that is running out.

use std::time::Duration;

use serde_json::json;
use tokio::time::sleep;

use crate::complain;
use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::output::Show;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_types::cluster::{ClusterStatus, GroupStatus};
use xcron_types::instant::{duration, read_duration};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The number of checks in a row that must find no obstacle, because leaders move back to a node that has returned.
const CLEAN_CHECKS: u32 = 6;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Fail if the cluster is not ready for that within this time
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = read_duration)]
    timeout: u64,
}

pub(super) async fn run(api: &Api, show: Show, args: &Args) -> anyhow::Result<()> {
    api.refuse_curl()?;
    let status = wait_until_settled(api, args.timeout).await?;

    let has_spare_voter = status.all_groups().all(|group| group.voters.len() >= 3);
    let message = if has_spare_voter {
        "it is safe to stop one node"
    } else {
        "every replica has caught up; with fewer than three, tasks pause while a node is stopped"
    };
    let result = json!({ "cluster": status.cluster, "can_stop_one_node": has_spare_voter });
    show.done(&status.cluster, &serde_json::to_vec(&result)?, message)
}

/// Polls the cluster until it is safe to stop a node, and returns the last status. That takes [`CLEAN_CHECKS`] polls
/// in a row that find no obstacle. Prints each new reason for waiting, and fails after `timeout_ms`.
async fn wait_until_settled(api: &Api, timeout_ms: u64) -> anyhow::Result<ClusterStatus> {
    let clock = SystemClock::default();
    let deadline = clock.monotonic() + Duration::from_millis(timeout_ms);
    let mut last_printed_reason = String::new();
    let mut clean_checks = 0;

    loop {
        let obstacle = match read_status(api).await {
            Ok(status) => {
                let obstacle = find_obstacle(&status);
                let is_last_check = clean_checks + 1 >= CLEAN_CHECKS;
                if obstacle.is_none() && is_last_check {
                    return Ok(status);
                }
                obstacle
            }
            // The node that we poll may be restarting, so this is one more reason to wait.
            Err(error) if Exit::of_error(&error) == Exit::Unavailable => Some(format!("{error:#}")),
            Err(error) => return Err(error),
        };

        let Some(reason) = obstacle else {
            clean_checks += 1;
            sleep(POLL_INTERVAL).await;
            continue;
        };
        clean_checks = 0;

        // Only a poll that finds an obstacle can time out, so a series of clean polls may finish after the deadline.
        if clock.monotonic() >= deadline {
            let message = format!("it is not safe to stop a node after {}: {reason}", duration(timeout_ms));
            let error = CliError::new(Exit::Failed, message).next("see 'xcron cluster status'");
            return Err(error.into());
        }

        if reason != last_printed_reason {
            complain(&format!("waiting: {reason}"));
            last_printed_reason = reason;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn read_status(api: &Api) -> anyhow::Result<ClusterStatus> {
    api.client_of_responding_node().await.ready().raw().await?;
    Ok(api.auxiliary_client().cluster().await?)
}

/// Whether the group has fewer caught-up replicas than voters, or their number is unknown.
fn has_too_few_current_replicas(group: &GroupStatus) -> bool {
    group.copies.is_none_or(|caught_up| caught_up < group.voters.len())
}

/// Whether a stopped or draining node may still hold replicas, and too few other nodes remain to take them over.
fn has_irreplaceable_absent_node(status: &ClusterStatus) -> bool {
    // A node is eligible if it is running and not draining.
    let has_absent_node = status
        .nodes
        .iter()
        .any(|node| !node.is_eligible() && node.replicas != Some(0));
    has_absent_node && status.eligible_nodes() < status.copies_wanted
}

/// Returns the id of a node that holds a replica of some group, but is down or does not respond.
fn find_unresponsive_replica_holder(status: &ClusterStatus) -> Option<&String> {
    let is_up = |id: &String| {
        let mut nodes = status.nodes.iter();
        nodes.any(|node| node.id == *id && node.alive && node.responds)
    };
    status
        .all_groups()
        .flat_map(|group| group.voters.iter().chain(&group.learners))
        .find(|id| !is_up(id))
}

/// Returns the reason why it is not safe to stop a node now, or `None` if it is safe.
fn find_obstacle(status: &ClusterStatus) -> Option<String> {
    if let Some(id) = find_unresponsive_replica_holder(status) {
        return Some(format!("node {id} holds replicas, but does not respond"));
    }

    let groups_lacking_leader_or_replicas = status.unsettled();
    if groups_lacking_leader_or_replicas > 0 || status.all_groups().any(has_too_few_current_replicas) {
        return Some("some groups lack a leader, or a replica that has caught up".to_owned());
    }

    if has_irreplaceable_absent_node(status) {
        return Some("a node is missing, and no other can hold its replicas".to_owned());
    }

    // An impaired node is running, but cannot do its share of the work. Either its link to other nodes is broken, or it
    // has "stood down": it has handed its tasks to other nodes because of a fault such as a stalled disk.
    if status.has_impaired_node() {
        return Some("a node has a broken link, or has stood down".to_owned());
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_types::cluster::NodeStatus;

    fn healthy() -> ClusterStatus {
        let ids = ["a", "b", "c"].map(str::to_owned);
        let node = |id: &String| NodeStatus {
            id: id.clone(),
            alive: true,
            responds: true,
            ..NodeStatus::default()
        };
        let group = GroupStatus {
            leader: Some("a".to_owned()),
            voters: ids.to_vec(),
            copies: Some(3),
            ..GroupStatus::default()
        };
        let mut status = ClusterStatus::default();
        status.problems = vec!["a calendar runs out".to_owned()];
        status.copies_wanted = 3;
        status.nodes = ids.iter().map(node).collect();
        status.groups = vec![group];
        status
    }

    #[test]
    fn only_missing_redundancy_is_an_obstacle() {
        assert_eq!(find_obstacle(&healthy()), None);

        let faults: [fn(&mut ClusterStatus); 4] = [
            |status| status.groups[0].copies = Some(2),
            |status| status.groups[0].leader = None,
            |status| status.nodes[2].health = "stalled".into(),
            |status| {
                let node = &mut status.nodes[2];
                (node.alive, node.responds, node.left) = (false, false, true);
                status.groups[0].copies = Some(2);
            },
        ];
        for (number, fault) in faults.into_iter().enumerate() {
            let mut status = healthy();
            fault(&mut status);
            assert!(find_obstacle(&status).is_some(), "{number}");
        }
    }
}
