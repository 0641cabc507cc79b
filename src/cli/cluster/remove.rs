//! `xcron cluster remove`: removes a dead node for good, and waits until no group counts on it.

use std::time::Duration;

use hyper::Method;

use crate::cli::complain;
use crate::cli::exit::{CliError, Exit};
use crate::cli::online::Api;
use crate::cli::output::Show;
use crate::cli::print;
use xcron_cluster::admin::status::ClusterStatus;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// `--wait` gives up after this many polls in a row in which some group had no leader.
const UNLED_POLLS_MAX: u32 = 30;

/// `id` is the whole id of the node.
pub(super) async fn run(api: &Api, show: Show, id: &str, wait: bool) -> anyhow::Result<()> {
    let path = format!("/v1/cluster/nodes/{id}");
    let answer = api.send(Method::DELETE, &path, String::new()).await?;
    warn(&answer);
    show.done(
        id,
        &answer,
        &format!("node {id} is removed: the other nodes take over its replicas"),
    )?;
    if wait {
        wait_until_replaced(api, show, id.to_owned()).await?;
    }
    Ok(())
}

/// Prints the warning of an answer, if it has one.
pub(super) fn warn(answer: &[u8]) {
    let answer: serde_json::Value = serde_json::from_slice(answer).unwrap_or_default();
    if let Some(warning) = answer["warning"].as_str() {
        complain(&format!("warning: {warning}"));
    }
}

async fn wait_until_replaced(api: &Api, show: Show, id: String) -> anyhow::Result<()> {
    let (mut unled, mut told) = (0, None);
    while unled < UNLED_POLLS_MAX {
        let status: ClusterStatus = serde_json::from_slice(&api.look_up("/v1/cluster").await?)?;
        let held = status.replicas_on(&id);
        unled = if held.is_some() { 0 } else { unled + 1 };
        if let Some(groups) = held.filter(|_| held != told && show.is_for_people()) {
            print(&format!("groups that count on node {id}: {groups}\n"))?;
            told = held;
        }
        if held == Some(0) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let text = format!("some groups have no leader, so node {id} cannot be replaced in them");
    let next = "start the missing nodes; if a majority is lost for good, see 'xcron recover --help'";
    Err(CliError::new(Exit::Unavailable, text).next(next).into())
}
