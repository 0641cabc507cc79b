//! `xcron cluster wait`: waits until it is safe to stop the next node. Unlike `xcron check`, it ignores everything that
//! a restart cannot make worse, such as a calendar that is running out.

use std::time::Duration;

use tokio::time::sleep;

use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::{complain, print};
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

pub(super) async fn run(api: &Api, args: &Args) -> anyhow::Result<()> {
    api.refuse_curl()?;
    let status = wait_until_settled(api, args.timeout).await?;

    let has_spare_voter = status.all_groups().all(|group| group.voters.len() >= 3);
    let message = if has_spare_voter {
        "it is safe to stop one node\n"
    } else {
        "every replica has caught up; with fewer than three, tasks pause while a node is stopped\n"
    };
    Ok(print(message)?)
}

/// Polls the cluster until [`CLEAN_CHECKS`] checks in a row find no obstacle, and returns its last status.
async fn wait_until_settled(api: &Api, timeout_ms: u64) -> anyhow::Result<ClusterStatus> {
    let clock = SystemClock::default();
    let deadline = clock.monotonic() + Duration::from_millis(timeout_ms);
    let mut last_reason = String::new();
    let mut clean_checks = 0;

    loop {
        let reason = match read_status(api).await {
            Ok(status) => match obstacle(&status) {
                Some(reason) => reason,
                None if clean_checks + 1 >= CLEAN_CHECKS => return Ok(status),
                None => {
                    clean_checks += 1;
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
            },
            Err(error) if Exit::of_error(&error) == Exit::Unavailable => format!("{error:#}"),
            Err(error) => return Err(error),
        };
        clean_checks = 0;

        if clock.monotonic() >= deadline {
            let message = format!("it is not safe to stop a node after {}: {reason}", duration(timeout_ms));
            let error = CliError::new(Exit::Failed, message).next("see 'xcron cluster status'");
            return Err(error.into());
        }

        if reason != last_reason {
            complain(&format!("waiting: {reason}"));
            last_reason = reason;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn read_status(api: &Api) -> anyhow::Result<ClusterStatus> {
    api.lookup().ready().raw().await?;
    Ok(api.lookup().cluster().await?)
}

/// Whether the group has fewer caught-up replicas than voters, or their number is unknown.
fn has_too_few_current_replicas(group: &GroupStatus) -> bool {
    group.copies.is_none_or(|caught_up| caught_up < group.voters.len())
}

/// Why stopping a node now could stop tasks. `None` if every member of every group is up, and has caught up.
fn obstacle(status: &ClusterStatus) -> Option<String> {
    let is_up = |id: &String| (status.nodes.iter()).any(|node| node.id == *id && node.alive && node.responds);
    let mut members = status
        .all_groups()
        .flat_map(|group| group.voters.iter().chain(&group.learners));
    if let Some(id) = members.find(|id| !is_up(id)) {
        return Some(format!("node {id} holds replicas, but does not respond"));
    }

    let lacks_leader_or_replicas = status.unsettled() > 0;
    if lacks_leader_or_replicas || status.all_groups().any(has_too_few_current_replicas) {
        return Some("some groups lack a leader, or a replica that has caught up".to_owned());
    }

    // A node is eligible to hold replicas unless it is stopped or draining. If too few eligible nodes are left to
    // replace an absent one, the groups stay smaller than they should be.
    let has_absent_node = status
        .nodes
        .iter()
        .any(|node| !node.is_eligible() && node.replicas != Some(0));
    if has_absent_node && status.eligible_nodes() < status.copies_wanted {
        return Some("a node is missing, and no other can hold its replicas".to_owned());
    }

    // A node "stands down" from leading when it is running but unfit, as with a stalled disk.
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
        ClusterStatus {
            cluster: String::new(),
            problems: vec!["a calendar runs out".to_owned()],
            copies_wanted: 3,
            nodes: ids.iter().map(node).collect(),
            directory: None,
            groups: vec![group],
        }
    }

    #[test]
    fn only_missing_redundancy_is_an_obstacle() {
        assert_eq!(obstacle(&healthy()), None);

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
            assert!(obstacle(&status).is_some(), "{number}");
        }
    }
}
