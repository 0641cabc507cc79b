//! `xcron join`: installs a node with the cluster's current settings, and waits until it is a member.

use std::time::Duration;

use anyhow::Context;
use tokio::time::{sleep, timeout};

use crate::cluster::wait_until_replicated;
use crate::exit::{CliError, Exit, usage};
use crate::installed::SETTINGS;
use crate::setup::files::{NewFiles, conflict, has_data, is_locked};
use crate::setup::join_file::{JoinFile, OwnNode, PEER_PORT_OFFSET};
use crate::setup::node::{Machine, NewNode, systemctl, until_available};
use crate::setup::running::{GET_CURRENT_FILE, RunningCluster};
use crate::setup::zone;
use crate::{complain, print};
use xcron_server::config::{Config, load_file};
use xcron_types::cluster::{ClusterStatus, NodeSettings, NodeStatus};

/// How long a started node may take to get in contact with its cluster.
const CONTACT_DEADLINE: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn run(mut file: JoinFile, machine: &Machine, replace: Option<&str>) -> anyhow::Result<()> {
    let mut own = file.find_self(machine.host.as_ref())?;
    let earlier = load_file(&machine.directory.join(SETTINGS)).ok();
    let cluster = RunningCluster::find(&file).await?;
    let zones = if let Some(cluster) = &cluster {
        let is_same = |earlier: &&Config| {
            earlier.host() == own.host && earlier.zone == machine.zone.as_deref().unwrap_or_default()
        };
        if earlier
            .as_ref()
            .filter(is_same)
            .is_some_and(|earlier| has_data(&earlier.data) && is_locked(&earlier.data))
        {
            print("this machine already runs a node; nothing was changed\n")?;
            return wait_until_joined(&file, &own, cluster).await;
        }
        own.name = choose_name(&own, replace, cluster)?;
        take_settings(&mut file, &own, cluster).await?;
        cluster.members().map(|node| node.zone.clone()).collect()
    } else {
        explain_silence(&file, &own, replace)?;
        vec![file.first_zone.clone()]
    };
    let mut node = NewNode::write(machine, &file, &own, begin(machine, earlier.as_ref())?)?;
    if let Some(warning) = zone::warning(machine.zone.as_deref(), &zones) {
        complain(&format!(
            "warning: {warning}. To correct this, set `zone` in {SETTINGS} and restart the node"
        ));
    }
    node.start(&file, false)?;
    match &cluster {
        Some(cluster) if node.uses_systemd => wait_until_joined(&file, &own, cluster).await,
        None if node.uses_systemd => {
            // No other host's API responded, so ask the new node whether it has joined. A firewall may block the API
            // port but not the peer port.
            let api = file.connect_as_operator(&own.host)?;
            if until_available(async || Ok(api.sdk().cluster().await?)).await.is_ok() {
                return wait_until_replicated(&api).await;
            }
            complain(&format!(
                "warning: the node has not found a cluster, and keeps trying. Unless this is a restore, {}",
                port_advice(&file)
            ));
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Prepares to write the node's files. If an `earlier` join has left a configuration, its node must be stopped and must
/// never have joined a cluster.
fn begin(machine: &Machine, earlier: Option<&Config>) -> anyhow::Result<NewFiles> {
    let Some(earlier) = earlier else {
        return NewFiles::begin(&machine.directory, &machine.data);
    };
    let check_unused = || match [&earlier.data, &machine.data].into_iter().find(|data| has_data(data)) {
        Some(data) => Err(conflict(format!("{} has the data of a node", data.display()))),
        None => Ok(()),
    };
    check_unused()?;
    if machine.uses_systemd() {
        systemctl(&["stop", "xcron"]);
        // Reset the failure count, because systemd refuses to start a unit after several failed starts.
        systemctl(&["reset-failed", "xcron"]);
    }
    if is_locked(&earlier.data) || is_locked(&machine.data) {
        return Err(CliError::new(Exit::Conflict, "the node of an earlier join is running: stop it first").into());
    }
    // Check again, because the node may have joined its cluster just before it stopped.
    check_unused()?;
    NewFiles::begin_again(&machine.directory, &machine.data)
}

fn explain_silence(file: &JoinFile, own: &OwnNode, replace: Option<&str>) -> anyhow::Result<()> {
    let silence = format!("no cluster responds on port {} of {}", file.port, file.hosts.join(", "));
    if replace.is_some() {
        let error = CliError::new(Exit::Unavailable, format!("cannot replace a node: {silence}"));
        return Err(error.next(GET_CURRENT_FILE).into());
    }
    complain(&format!(
        "{silence}: using the settings in the join file, which may be out of date.\n  \
         If the whole cluster was lost, join every machine, then run 'xcron cluster init --from-backup' (doc/backup.md)."
    ));
    if !file.hosts.contains(&own.host) {
        complain(
            "  This node looks only for those hosts. If the cluster has other machines now, repeat with --hosts and all of them.",
        );
    }
    Ok(())
}

/// Chooses the new node's name: the dead node's name with `--replace`, or else one that no running node has. Nothing
/// more is needed for `--replace`, because an empty node takes over from a dead node of the same name.
fn choose_name(own: &OwnNode, replace: Option<&str>, cluster: &RunningCluster) -> anyhow::Result<String> {
    let nodes = || cluster.named.status.nodes.iter();
    let is_taken = |name: &str| nodes().any(|node| node.responds && cluster.name_of(node) == Some(name));
    let Some(wanted) = replace else {
        // Append a number if the name is in use: another machine may have taken this host's name through `--replace`.
        let mut names =
            std::iter::once(own.name.clone()).chain((2..u16::MAX).map(|number| format!("{}-{number}", own.name)));
        return names.find(|name| !is_taken(name)).context("no name is free");
    };
    let is_meant =
        |node: &&NodeStatus| cluster.name_of(node) == Some(wanted) || cluster.host_of(node).as_deref() == Some(wanted);
    match nodes().filter(is_meant).find_map(|node| cluster.name_of(node)) {
        Some(name) if is_taken(name) => Err(CliError::new(Exit::Conflict, format!("node {name} is running"))
            .next(format!("join without --replace, then run 'xcron cluster drain {name}'"))
            .into()),
        Some(name) => Ok(name.to_owned()),
        None => Err(
            CliError::new(Exit::NotFound, format!("the cluster knows no node {wanted}"))
                .next("see 'xcron cluster status'. A node that died over ten minutes ago is replaced without --replace")
                .into(),
        ),
    }
}

async fn take_settings(file: &mut JoinFile, own: &OwnNode, cluster: &RunningCluster) -> anyhow::Result<()> {
    let outdated = |kind| {
        Some(format!(
            "the join file lacks {}: {GET_CURRENT_FILE}",
            cluster.missing_key(file, kind)?
        ))
    };
    if let Some(why) = outdated(NodeSettings::SECRET).or_else(|| outdated(NodeSettings::HEADER_KEYS)) {
        return Err(usage(why));
    }
    if let Some(why) = outdated(NodeSettings::BACKUP_KEYS) {
        complain(&format!("warning: {why}"));
    }
    if let Err(error) = file.connect(&cluster.host, file.token.clone())?.sdk().whoami().await {
        complain(&format!(
            "warning: commands on this machine will use the join file's token, which has failed: {error}"
        ));
    }
    // If the join file lists this machine, also keep its hosts that are not cluster members yet. They may be joining at
    // the same time, and must find each other after a restore.
    let mut listed = std::mem::take(&mut file.hosts);
    cluster.update(file);
    if listed.contains(&own.host) {
        listed.retain(|host| !file.hosts.contains(host));
        file.hosts.append(&mut listed);
    }
    if cluster.nodes.is_empty() {
        complain(
            "warning: the cluster runs an older release: using the settings in the join file, which may be out of date",
        );
        return Ok(());
    }
    Ok(print(&format!(
        "took the current settings from the cluster at {}\n",
        cluster.host
    ))?)
}

fn port_advice(file: &JoinFile) -> String {
    format!(
        "check that port {} is open between all machines, for TCP and UDP",
        file.port.saturating_add(PEER_PORT_OFFSET)
    )
}

/// Waits until this node has joined and the data is replicated. Fails if this node and the cluster's responding host do
/// not reach each other in time, over both TCP and UDP.
async fn wait_until_joined(file: &JoinFile, own: &OwnNode, cluster: &RunningCluster) -> anyhow::Result<()> {
    let api = file.connect_as_operator(&own.host)?;
    let reached = |status: &ClusterStatus| -> Vec<String> {
        status
            .nodes
            .iter()
            .filter(|node| node.alive && node.responds)
            .map(|node| node.id.clone())
            .collect()
    };
    let contact = async {
        loop {
            if let (Ok(here), Ok(there)) = (api.sdk().cluster().await, cluster.api.sdk().cluster().await)
                && here.nodes.iter().all(|node| node.alive == node.responds)
                && reached(&here) == reached(&there)
            {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(CONTACT_DEADLINE, contact).await.is_err() {
        let text = format!(
            "the cluster responds at {}, but this node could not join it",
            cluster.host
        );
        let next = format!(
            "{}, and see 'journalctl -u xcron'. Then repeat this command",
            port_advice(file)
        );
        return Err(CliError::new(Exit::Unavailable, text).next(next).into());
    }
    wait_until_replicated(&api).await
}
