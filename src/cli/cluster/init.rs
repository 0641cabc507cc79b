//! `xcron cluster init`: lets a waiting node found a cluster, and waits until the loss of one disk loses no task.
//!
//! At first only the founder votes, so an acknowledged write is on one disk only. The command therefore ends when every group
//! has as many replicas and voters as the live nodes allow. Called by `cluster.rs`.

use std::io;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use hyper::Method;
use tokio::time::{sleep, timeout};

use crate::cli::cluster::read;
use crate::cli::exit::Exit;
use crate::cli::online::Api;
use crate::cli::{complain, print};
use xcron_cluster::admin::status::ClusterStatus;

/// How often the state of the cluster is read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often a node is tried that does not listen.
const START_TRIES: u32 = 20;
/// Longest time that the groups may take: some ten seconds are usual.
const WAIT_MAX: Duration = Duration::from_mins(2);

/// Runs the command.
pub(super) async fn run(api: &Api, is_awaited: bool) -> anyhow::Result<()> {
    let body = ask(api).await?;
    print(&founded(&body)?)?;
    if is_awaited {
        wait_until_replicated(api).await?;
    }
    Ok(())
}

/// Has the node found the cluster. One that was started a moment ago may not listen yet.
async fn ask(api: &Api) -> anyhow::Result<Bytes> {
    let (mut tries, mut is_told) = (START_TRIES, false);
    loop {
        match api.send(Method::POST, "/v1/cluster/init", String::new()).await {
            Err(error) if tries > 0 && is_refused(&error) => {
                tries -= 1;
                if !std::mem::replace(&mut is_told, true) {
                    complain("the node does not listen yet: waiting for it");
                }
                sleep(POLL_INTERVAL).await;
            }
            answered => return answered,
        }
    }
}

fn is_refused(error: &anyhow::Error) -> bool {
    let mut causes = error.chain();
    causes.any(|cause| {
        let io = cause.downcast_ref::<io::Error>();
        io.is_some_and(|io| io.kind() == io::ErrorKind::ConnectionRefused)
    })
}

/// Waits until the cluster is as safe as its nodes allow, and tells how far it is.
async fn wait_until_replicated(api: &Api) -> anyhow::Result<()> {
    let mut last = String::new();
    let waited = async {
        loop {
            // The node does not answer while it reads its disk.
            let seen = api.look_up("/v1/cluster").await.and_then(|body| read(&body));
            let (told, is_whole) = match &seen {
                Ok(status) => progress(status),
                Err(error) if Exit::of_error(error) == Exit::Unavailable => {
                    ("the node starts with its new cluster".to_owned(), false)
                }
                Err(error) => (format!("the node does not show the cluster yet: {error:#}"), false),
            };
            if told != last {
                complain(&told);
                last = told;
            }
            if is_whole {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(WAIT_MAX, waited).await.is_ok() {
        return Ok(());
    }
    let error = anyhow!("{last}");
    Err(error.context(format!(
        "the cluster is founded, but after {} s it is not whole: see xcron cluster status",
        WAIT_MAX.as_secs()
    )))
}

/// The progress as text, and whether each group has all replicas that the nodes allow.
fn progress(status: &ClusterStatus) -> (String, bool) {
    let (all, missing) = (status.groups.len(), status.unsettled());
    let nodes = status.nodes.iter().filter(|node| node.alive).count();
    match (nodes, missing) {
        // No other node to wait for. Nodes that join later get replicas then.
        (0 | 1, _) => (
            "no other node is known yet: tasks have one copy until some join".to_owned(),
            true,
        ),
        (_, 0) => (
            format!("all {all} groups have the copies that {nodes} nodes can hold"),
            true,
        ),
        _ => (
            format!(
                "{} of {all} groups have the copies that {nodes} nodes can hold",
                // The directory may be missing as well.
                all.saturating_sub(missing)
            ),
            false,
        ),
    }
}

/// The answer of the founding node as text.
fn founded(body: &[u8]) -> anyhow::Result<String> {
    #[derive(serde::Deserialize)]
    struct Founded {
        cluster: String,
        node: String,
        silent: Vec<String>,
    }
    let Founded { cluster, node, silent } = serde_json::from_slice(body)
        .context("the answer has another form than that of a waiting node: does the node run another release?")?;
    let said = format!(
        "cluster {cluster} is founded; node {node} is its first. Nodes that wait with --join join it by themselves\n"
    );
    if silent.is_empty() {
        return Ok(said);
    }
    let silent = silent.join(", ");
    Ok(said
        + &format!(
            "these addresses of --join did not answer: {silent}. If one of them is in a cluster already, there are two now: \
             stop this node and empty its data directory\n"
        ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_names_the_addresses_that_were_silent() {
        let answer = |silent| format!(r#"{{"cluster":"c0","node":"a1","silent":[{silent}]}}"#);
        let said = founded(answer("").as_bytes()).expect("an answer");
        assert!(
            said.contains("cluster c0") && !said.contains("did not answer"),
            "{said}"
        );
        let said = founded(answer("\"10.0.0.2:8100\"").as_bytes()).expect("an answer");
        assert!(said.contains("did not answer: 10.0.0.2:8100"), "{said}");
        assert!(founded(b"{}").is_err());
    }

    #[test]
    fn init_waits_until_every_group_has_its_replicas() {
        let mut status = super::super::tests::status();
        status.copies_wanted = 3;
        // With two nodes, one votes in all groups and the other is a learner.
        assert!(!progress(&status).1);
        status.groups[0].copies = Some(2);
        assert!(progress(&status).1);
        status.groups[0].leader = None;
        assert!(!progress(&status).1);
        status.directory = Some(status.groups[0].clone());
        assert_eq!(
            progress(&status).0,
            "0 of 1 groups have the copies that 2 nodes can hold"
        );
        status.nodes[1].alive = false;
        assert!(progress(&status).1, "no node to wait for");
    }
}
