//! `xcron cluster drain` and `xcron cluster remove`: take a live or a dead node out of the cluster.

use std::time::Duration;

use tokio::time::sleep;

use crate::complain;
use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::output::{Show, print_notes};
use xcron_client::Client;
use xcron_cluster::admin::zone_warning_for_drain;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_types::cluster::ClusterStatus;
use xcron_types::text::counted;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// `remove --wait` gives up after this many consecutive polls that cannot count the node's replicas.
const FAILED_POLLS_MAX: u32 = 30;
/// Well below the two seconds for which a drained node still responds.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// `drain --wait` gives up if it has not seen the node draining for this long.
const DRAIN_DOUBT_MAX: Duration = Duration::from_secs(30);
/// The number of hexadecimal digits in a full node id.
const ID_DIGITS: usize = 16;

/// Which node to choose if a live node and a dead node have the same name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Prefer {
    LiveNode,
    DeadNode,
}

/// `xcron cluster drain`: moves all replicas off a live node, which then exits. If a live and a dead node have the same
/// name, the name means the live one.
pub(super) async fn drain(
    api: &Api,
    show: Show,
    name_or_id: &str,
    wait: bool,
    allows_fewer_replicas: bool,
) -> anyhow::Result<()> {
    let cluster = api.auxiliary_client().cluster().await?;
    let id = resolve_node_id(&cluster, name_or_id, Prefer::LiveNode)?;

    // Learn the other nodes' addresses first, because the node that responds may be the one that leaves.
    let observer = if wait { Some(api.with_failover().await?) } else { None };

    let mut request = api.sdk().drain_node(&id);
    if allows_fewer_replicas {
        request = request.param("allow_fewer_replicas", true);
    }
    let response = request.send().await?;
    print_notes(&response.value.notes);
    // Warn if too few zones will remain to survive the loss of one. `cluster` is the state before the drain.
    if let Some(warning) = zone_warning_for_drain(&cluster, &id) {
        complain(&format!("warning: {warning}"));
    }
    let message = format!("draining node {id}; it exits when its groups have moved");
    show.done(&id, &response.body, &message)?;

    if let Some(client) = observer {
        wait_until_left(&client, show, &id).await?;
    }
    Ok(())
}

/// `xcron cluster remove`: removes a dead node, so that the other nodes take over its replicas. If a live and a dead
/// node have the same name, the name means the dead one.
pub(super) async fn remove(api: &Api, show: Show, name_or_id: &str, wait: bool) -> anyhow::Result<()> {
    let cluster = api.auxiliary_client().cluster().await?;
    let is_full_id = name_or_id.len() == ID_DIGITS && name_or_id.bytes().all(|digit| digit.is_ascii_hexdigit());
    let id = match resolve_node_id(&cluster, name_or_id, Prefer::DeadNode) {
        // Accept a full id that is not listed, because the node may have been removed already.
        Err(_) if is_full_id => name_or_id.to_owned(),
        id => id?,
    };

    let response = api.sdk().remove_node(&id).send().await?;
    if let Some(warning) = &response.value.warning {
        complain(&format!("warning: {warning}"));
    }
    let message = format!("removed node {id}; the other nodes are taking over its replicas");
    show.done(&id, &response.body, &message)?;

    if wait {
        wait_until_replicas_moved(api, show, id).await?;
    }
    Ok(())
}

/// Resolves a node name or an id prefix to the full node id. A matching name takes precedence.
fn resolve_node_id(named: &ClusterStatus, text: &str, prefer: Prefer) -> anyhow::Result<String> {
    let prefers_alive = prefer == Prefer::LiveNode;
    match named.id_of(text, prefers_alive) {
        Ok(Some(id)) => Ok(id.to_owned()),
        Ok(None) => find(named, text),
        Err(error) => Err(CliError::new(Exit::Usage, error.to_string()).into()),
    }
}

/// Returns the node id that starts with `prefix`. Fails unless exactly one does.
fn find(status: &ClusterStatus, prefix: &str) -> anyhow::Result<String> {
    let mut matching = status.node_ids().into_iter().filter(|id| id.starts_with(prefix));
    let error = match (matching.next(), matching.next()) {
        _ if prefix.is_empty() => CliError::new(Exit::Usage, "NODE must be a node id, a prefix of one, or a name"),
        (Some(id), None) => return Ok(id.clone()),
        (Some(_), Some(_)) => CliError::new(Exit::Usage, format!("several nodes match {prefix}; use more digits")),
        (None, _) => CliError::new(Exit::NotFound, format!("no node matches {prefix}")),
    };

    Err(error.next("'xcron cluster status' lists the nodes").into())
}

/// How far the drain of a node has got.
#[derive(Debug, PartialEq, Eq)]
enum DrainState {
    Moving {
        led_groups: usize,
        replicas: Option<usize>,
    },
    /// The node holds nothing any more, and is about to exit.
    Empty,
    Left,
    /// The node has stopped or restarted, and may still hold replicas.
    Interrupted,
}

impl DrainState {
    fn of(status: &ClusterStatus, id: &str) -> Self {
        let replicas = status.replicas_on(&id.to_owned());
        match status.nodes.iter().find(|node| node.id == id && node.alive) {
            None if replicas == Some(0) => Self::Left,
            Some(node) if node.draining && replicas == Some(0) => Self::Empty,
            Some(node) if node.draining => Self::Moving {
                led_groups: node.led,
                replicas,
            },
            _ => Self::Interrupted,
        }
    }
}

/// Polls until the draining node has left, and prints each change in its progress.
async fn wait_until_left(client: &Client, show: Show, id: &str) -> anyhow::Result<()> {
    let clock = SystemClock::default();
    let mut is_empty = false;
    let mut seen_draining_at = clock.monotonic();
    let mut printed_line = String::new();

    loop {
        sleep(DRAIN_POLL_INTERVAL).await;
        let is_in_doubt_too_long = clock.monotonic().saturating_sub(seen_draining_at) > DRAIN_DOUBT_MAX;

        let (led_groups, replicas) = match client.cluster().await.map(|status| DrainState::of(&status, id)) {
            Ok(DrainState::Left) => break,
            // Through a proxy or a tunnel only one node can be asked, and that may be the one that has just exited.
            Err(_) if is_empty => break,
            Ok(DrainState::Moving { led_groups, replicas }) => (led_groups, replicas),
            Ok(DrainState::Empty) => (0, Some(0)),
            Ok(DrainState::Interrupted) if is_in_doubt_too_long => {
                let text = format!("node {id} has stopped draining, and may still hold replicas");
                let advice = "start the node if it is down, and repeat the command";
                return Err(CliError::new(Exit::Failed, text).next(advice).into());
            }
            Err(error) if is_in_doubt_too_long => {
                return Err(anyhow::Error::new(error).context(format!("cannot confirm that node {id} has left")));
            }
            // Gossip may lag, a group may be electing a leader, or the node that responds may be restarting.
            Ok(DrainState::Interrupted) | Err(_) => continue,
        };
        is_empty = replicas == Some(0);
        seen_draining_at = clock.monotonic();

        let led_groups = counted(led_groups as u64, "group");
        let replicas = match replicas {
            Some(count) => counted(count as u64, "replica"),
            None => "an unknown number of replicas".to_owned(),
        };
        let line = format!("node {id} is draining: leads {led_groups}, holds {replicas}\n");
        if line != printed_line {
            show.text(&line)?;
            printed_line = line;
        }
    }

    Ok(show.text(&format!("node {id} has left\n"))?)
}

/// Polls until the removed node holds no replicas. Fails if some groups stay without a leader for too long.
async fn wait_until_replicas_moved(api: &Api, show: Show, id: String) -> anyhow::Result<()> {
    let mut leaderless_polls = 0;
    let mut printed_count = None;

    while leaderless_polls < FAILED_POLLS_MAX {
        let status = api.auxiliary_client().cluster().await?;
        if let Some(replicas) = status.replicas_on(&id) {
            leaderless_polls = 0;
            if printed_count != Some(replicas) {
                show.text(&format!("replicas left on node {id}: {replicas}\n"))?;
                printed_count = Some(replicas);
            }
            if replicas == 0 {
                return Ok(());
            }
        } else {
            // The replicas cannot be counted while a Raft group has no leader.
            leaderless_polls += 1;
        }

        sleep(POLL_INTERVAL).await;
    }

    let message = format!("cannot replace node {id}: some groups have no leader");
    let advice = "restart the missing nodes; if a majority is permanently lost, see 'xcron recover --help'";
    Err(CliError::new(Exit::Unavailable, message).next(advice).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::status;

    #[test]
    fn a_node_that_stops_with_replicas_has_not_left() {
        let mut status = status();
        for node in &mut status.nodes {
            node.alive = false;
        }

        assert_eq!(DrainState::of(&status, "aaaaaaaaaaaaaaaa"), DrainState::Interrupted);
        assert_eq!(DrainState::of(&status, "aabbbbbbbbbbbbbb"), DrainState::Left);
    }

    #[test]
    fn a_node_is_found_by_a_unique_prefix_of_its_id() {
        assert_eq!(find(&status(), "aab").expect("one"), "aabbbbbbbbbbbbbb");
    }

    #[test]
    fn an_empty_ambiguous_or_unknown_prefix_is_an_error() {
        for (prefix, exit, part) in [
            ("", Exit::Usage, "must be a node id"),
            ("aa", Exit::Usage, "more digits"),
            ("b", Exit::NotFound, "no node"),
        ] {
            let error = find(&status(), prefix).expect_err(prefix);
            assert!(
                Exit::of_error(&error) == exit && error.to_string().contains(part),
                "{error}"
            );
        }
    }
}
