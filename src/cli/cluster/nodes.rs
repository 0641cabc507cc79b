//! `xcron cluster drain` and `xcron cluster remove`: take a live or a dead node out of the cluster.

use std::time::Duration;

use anyhow::Context;
use tokio::time::sleep;

use crate::cluster::tables::count_or_unknown;
use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::output::Show;
use crate::{complain, print};
use xcron_cluster::admin::zone_warning_for_drain;
use xcron_types::cluster::{ClusterStatus, NamedStatus};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// `--wait` gives up after this many consecutive polls that fail or cannot determine the node's state.
const FAILED_POLLS_MAX: u32 = 30;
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
pub(super) async fn drain(api: &Api, show: Show, name_or_id: &str, wait: bool) -> anyhow::Result<()> {
    let cluster = api.auxiliary_client().cluster_with_names().await?;
    let id = resolve_node_id(&cluster, name_or_id, Prefer::LiveNode)?;

    let response = api.sdk().drain_node(&id).raw().await?;
    // Warn if too few zones will remain to survive the loss of one. `cluster` is the state before the drain.
    if let Some(warning) = zone_warning_for_drain(&cluster.status, &id) {
        complain(&format!("warning: {warning}"));
    }
    let message = format!("draining node {id}; it exits when its groups have moved");
    show.done(&id, &response.body, &message)?;

    if wait {
        wait_until_left(api, &id).await?;
    }
    Ok(())
}

/// `xcron cluster remove`: removes a dead node, so that the other nodes take over its replicas. If a live and a dead
/// node have the same name, the name means the dead one.
pub(super) async fn remove(api: &Api, show: Show, name_or_id: &str, wait: bool) -> anyhow::Result<()> {
    let cluster = api.auxiliary_client().cluster_with_names().await?;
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
fn resolve_node_id(named: &NamedStatus, text: &str, prefer: Prefer) -> anyhow::Result<String> {
    let prefers_alive = prefer == Prefer::LiveNode;
    match named.id_of(text, prefers_alive) {
        Ok(Some(id)) => Ok(id.to_owned()),
        Ok(None) => find(&named.status, text),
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

/// Polls until the cluster no longer lists the draining node as alive, and prints each change in its progress.
async fn wait_until_left(api: &Api, id: &str) -> anyhow::Result<()> {
    let mut failed_polls = 0;
    let mut printed_line = String::new();

    loop {
        sleep(POLL_INTERVAL).await;
        let status = match api.auxiliary_client().cluster().await {
            // Tolerate errors for a while: the node that answers these polls may itself be the draining one, or may be
            // restarting.
            Err(_) if failed_polls < FAILED_POLLS_MAX => {
                failed_polls += 1;
                continue;
            }
            status => status.with_context(|| format!("cannot confirm that node {id} has left"))?,
        };
        failed_polls = 0;

        let Some(node) = status.nodes.iter().find(|node| node.id == id && node.alive) else {
            return Ok(print(&format!("node {id} has left\n"))?);
        };

        let led_groups = node.led;
        let replicas = count_or_unknown(node.replicas);
        let line = format!("node {id} is draining: leads {led_groups} groups, holds {replicas} replicas\n");
        if line != printed_line {
            print(&line)?;
            printed_line = line;
        }
    }
}

/// Polls until the removed node holds no replicas. Fails if some groups stay without a leader for too long.
async fn wait_until_replicas_moved(api: &Api, show: Show, id: String) -> anyhow::Result<()> {
    let mut leaderless_polls = 0;
    let mut printed_count = None;

    while leaderless_polls < FAILED_POLLS_MAX {
        let status = api.auxiliary_client().cluster().await?;
        if let Some(replicas) = status.replicas_on(&id) {
            leaderless_polls = 0;
            if printed_count != Some(replicas) && show.is_for_people() {
                print(&format!("replicas left on node {id}: {replicas}\n"))?;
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
