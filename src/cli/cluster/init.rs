//! `xcron cluster init`: initializes a cluster on a waiting node, and waits until losing one disk loses no task.
//!
//! At first only that node votes, so an acknowledged write is on a single disk. The command therefore ends when every group has as
//! many replicas and voters as the live nodes allow.

use std::io;
use std::time::Duration;

use anyhow::bail;
use tokio::time::{sleep, timeout};

use crate::complain;
use crate::exit::Exit;
use crate::online::Api;
use crate::output::Show;
use xcron_types::cluster::{ClusterFounded, ClusterStatus};

/// How often the state of the cluster is read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often a node is tried that does not listen.
const START_TRIES: u32 = 20;
/// Longest time that the groups may take: some ten seconds are usual.
const WAIT_MAX: Duration = Duration::from_mins(2);

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("of_backup").args(["until", "history", "rehearsal", "key_file", "groups", "ran_since", "new_secret"]).multiple(true).requires("from_backup")))]
pub(super) struct Args {
    /// Return before all groups are replicated; until they are, losing a disk can lose tasks
    #[arg(long)]
    no_wait: bool,
    /// Start with the contents of this backup, and with runs on hold
    #[arg(long, value_name = "LOCATION")]
    from_backup: Option<String>,
    #[command(flatten)]
    restore: crate::backup::Restore,
    /// Restore although the nodes have another secret than the backup; receivers then need new signing secrets
    #[arg(long)]
    new_secret: bool,
}

pub(super) async fn run(api: &Api, show: Show, args: &Args) -> anyhow::Result<()> {
    let founded = match &args.from_backup {
        Some(location) => args.restore.upload(api, location, args.new_secret, show).await?,
        None => init(api).await?,
    };
    show.text(&describe(&founded))?;
    if !show.is_for_people() {
        show.print_for_programs(&founded.cluster, &serde_json::to_vec(&founded)?)?;
    }

    if !args.no_wait {
        wait_until_replicated(api).await?;
    }
    Ok(())
}

/// Sends the request. A node that was started a moment ago may not be listening yet.
async fn init(api: &Api) -> anyhow::Result<ClusterFounded> {
    let mut tries = 0;
    loop {
        match api.sdk().init_cluster().await.map_err(anyhow::Error::from) {
            Err(error) if tries < START_TRIES && is_refused(&error) => {
                if tries == 0 {
                    complain("waiting for the node to listen");
                }
                tries += 1;
                sleep(POLL_INTERVAL).await;
            }
            result => return result,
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

/// Waits until the cluster is as safe as its nodes allow, and shows the progress.
pub(crate) async fn wait_until_replicated(api: &Api) -> anyhow::Result<()> {
    let mut last = String::new();
    let waited = async {
        loop {
            // The node does not respond while it reads its disk.
            let (line, is_done) = match api.auxiliary_client().cluster().await.map_err(anyhow::Error::from) {
                Ok(status) => progress(&status),
                Err(error) if Exit::of_error(&error) == Exit::Unavailable => ("the node is starting".to_owned(), false),
                Err(error) => (format!("no cluster status yet: {error:#}"), false),
            };
            if line != last {
                complain(&line);
                last = line;
            }
            if is_done {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(WAIT_MAX, waited).await.is_ok() {
        return Ok(());
    }
    let secs = WAIT_MAX.as_secs();
    bail!("the cluster is initialized, but not fully replicated after {secs} s ({last}); see 'xcron cluster status'")
}

/// A line of progress, and whether each group has all replicas that the nodes allow.
fn progress(status: &ClusterStatus) -> (String, bool) {
    let all = status.groups.len();
    let nodes = status.nodes.iter().filter(|node| node.alive).count();
    match (nodes, status.unsettled()) {
        (0 | 1, _) => (
            "no other nodes yet: tasks have one replica until more join".to_owned(),
            true,
        ),
        (_, 0) if all == 1 => (format!("the group is replicated across {nodes} nodes"), true),
        (_, 0) => (format!("all {all} groups are replicated across {nodes} nodes"), true),
        (_, missing) => {
            // The directory may be missing as well.
            let done = all.saturating_sub(missing);
            (
                format!("{done} of {all} groups are replicated across {nodes} nodes"),
                false,
            )
        }
    }
}

fn describe(ClusterFounded { cluster, node, silent }: &ClusterFounded) -> String {
    let line = format!("initialized cluster {cluster} on node {node}; waiting nodes will join automatically\n");
    if silent.is_empty() {
        return line;
    }
    format!(
        "{line}these --join addresses did not respond: {}. If one of them is already in a cluster, there are now two: stop this node \
         and empty its data directory\n",
        silent.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_addresses_that_did_not_respond_are_named() {
        let mut founded = ClusterFounded {
            cluster: "c0".into(),
            node: "a1".into(),
            silent: Vec::new(),
        };
        let text = describe(&founded);
        assert!(
            text.contains("cluster c0") && !text.contains("did not respond"),
            "{text}"
        );
        founded.silent.push("10.0.0.2:8100".into());
        let text = describe(&founded);
        assert!(text.contains("did not respond: 10.0.0.2:8100"), "{text}");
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
        assert_eq!(progress(&status).0, "0 of 1 groups are replicated across 2 nodes");
        status.nodes[1].alive = false;
        assert!(progress(&status).1, "no node to wait for");
    }
}
