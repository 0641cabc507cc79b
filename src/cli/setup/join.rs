//! `xcron join`: installs a node with the cluster's current settings, and waits until it is a member.

use std::path::Path;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::cluster::wait_until_replicated;
use crate::complain;
use crate::exit::{CliError, Exit, usage};
use crate::installed::SETTINGS;
use crate::online::Api;
use crate::output::Format;
use crate::setup::files::{NewFiles, conflict, has_data, is_locked};
use crate::setup::join_file::{JoinFile, OwnNode, PEER_PORT_OFFSET};
use crate::setup::node::{Machine, NewNode, Services, systemctl};
use crate::setup::retry::retry_while_unavailable;
use crate::setup::running::{GET_CURRENT_FILE, RunningCluster};
use crate::setup::zone;
use xcron_server::config::{Config, load_file};
use xcron_types::cluster::{ClusterStatus, NodeSettings};

/// How long a started node may take to get in contact with its cluster.
const CONTACT_DEADLINE: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// `xcron join`: installs and starts a node on this machine. `replace` names a dead node whose place it takes.
///
/// The node's settings come from the running cluster. If no cluster responds, they come from the join file.
pub(super) async fn run(mut file: JoinFile, machine: &Machine, replace: Option<&str>) -> anyhow::Result<()> {
    let mut own_node = file.find_self(machine.host.as_ref())?;
    // The settings file exists only if a node was installed on this machine before.
    let earlier_config = load_file(&machine.directory.join(SETTINGS)).ok();
    let cluster = RunningCluster::find(&file).await?;

    // If the user repeats the command after it has installed and started the node, only the wait remains to be done.
    if let Some(cluster) = &cluster
        && let Some(earlier) = &earlier_config
        && is_already_running(earlier, &own_node, machine)
    {
        machine
            .format
            .text("this machine already runs a node; nothing was changed\n")?;
        return wait_until_joined(&file, &own_node, cluster).await;
    }

    if let Some(cluster) = &cluster {
        own_node.name = choose_name(&own_node, replace, cluster)?;
        check_keys_and_token(&file, cluster).await?;
        refresh_join_file(&mut file, &own_node, cluster, machine.format)?;
    } else {
        report_no_cluster(&file, &own_node, replace)?;
    }

    let files = prepare_files(machine, earlier_config.as_ref())?;
    let mut node = NewNode::install(machine, &file, &own_node, files)?;
    warn_of_unsuitable_zone(machine, &file, cluster.as_ref());
    node.commit_and_start(&file, Services::NodeOnly)?;

    // Without systemd, the user starts the node later, so there is nothing to wait for.
    if !node.uses_systemd {
        return Ok(());
    }
    match &cluster {
        Some(cluster) => wait_until_joined(&file, &own_node, cluster).await,
        None => wait_for_own_node(&file, &own_node).await,
    }
}

/// Warns if this machine's `--zone` does not fit the zones of the other nodes. Without a running cluster, only the zone
/// in the join file is known.
fn warn_of_unsuitable_zone(machine: &Machine, file: &JoinFile, cluster: Option<&RunningCluster>) {
    let known_zones: Vec<String> = match cluster {
        Some(cluster) => cluster.members().map(|node| node.zone.clone()).collect(),
        None => vec![file.first_zone.clone()],
    };

    if let Some(warning) = zone::warning(machine.zone.as_deref(), &known_zones) {
        complain(&format!(
            "warning: {warning}. To correct this, set `zone` in {SETTINGS} and restart the node"
        ));
    }
}

/// Whether the node of an `earlier` join is running, with the host and the zone that this join would give it.
fn is_already_running(earlier: &Config, own_node: &OwnNode, machine: &Machine) -> bool {
    let zone = machine.zone.as_deref().unwrap_or_default();
    let is_same_node = earlier.host() == own_node.host && earlier.zone == zone;
    is_same_node && has_data(&earlier.data) && is_locked(&earlier.data)
}

/// Waits until the new node on this machine has joined its cluster, by asking that node itself. Only warns if it has
/// not joined in time.
///
/// This is used when `xcron join` has found no cluster on the hosts' API port. The node may still join, because nodes
/// talk to each other on a separate port, which a firewall may leave open.
async fn wait_for_own_node(file: &JoinFile, own_node: &OwnNode) -> anyhow::Result<()> {
    let api = file.connect_as_operator(&own_node.host)?;

    // A node can return the cluster's status only after it has joined.
    let cluster_status = retry_while_unavailable(async || Ok(api.sdk().cluster().await?)).await;
    if cluster_status.is_ok() {
        return wait_until_replicated(&api).await;
    }

    // Finding no cluster is normal when a lost cluster is rebuilt from a backup: the user first starts all the new
    // nodes, and the restore then creates the cluster.
    complain(&format!(
        "warning: the node has not found a cluster, and keeps trying. Unless this is a restore, {}",
        port_advice(file)
    ));
    Ok(())
}

/// Prepares the directories for the new node's files.
///
/// `earlier` is the configuration that a previous `xcron join` has left on this machine, if any. This stops the earlier
/// node if systemd manages it. Fails if that node has ever joined a cluster, or if it keeps running.
fn prepare_files(machine: &Machine, earlier: Option<&Config>) -> anyhow::Result<NewFiles> {
    let Some(earlier) = earlier else {
        return NewFiles::begin(&machine.directory, &machine.data);
    };

    // Check before stopping the node, so that a member of a cluster is left running.
    ensure_no_cluster_data(&[&earlier.data, &machine.data])?;

    if machine.uses_systemd() {
        systemctl(&["stop", "xcron"]);
        // Reset the failure count, because systemd refuses to start a unit after several failed starts.
        systemctl(&["reset-failed", "xcron"]);
    }
    // A running node holds the lock of its data directory. So this also detects a failure of `systemctl stop`.
    if is_locked(&earlier.data) || is_locked(&machine.data) {
        return Err(CliError::new(Exit::Conflict, "the node of an earlier join is running: stop it first").into());
    }

    // Check again, because the node may have joined its cluster just before it stopped.
    ensure_no_cluster_data(&[&earlier.data, &machine.data])?;
    NewFiles::begin_again(&machine.directory, &machine.data)
}

fn ensure_no_cluster_data(data_directories: &[&Path]) -> anyhow::Result<()> {
    match data_directories.iter().find(|data| has_data(data)) {
        Some(data) => Err(conflict(format!("{} has the data of a node", data.display()))),
        None => Ok(()),
    }
}

/// Tells the user that no cluster responds. This is an error only with `--replace`, which needs a running cluster.
///
/// A plain join must work without a cluster, because restoring a lost one starts with joining all its new machines.
fn report_no_cluster(file: &JoinFile, own_node: &OwnNode, replace: Option<&str>) -> anyhow::Result<()> {
    let problem = format!("no cluster responds on port {} of {}", file.port, file.hosts.join(", "));
    if replace.is_some() {
        let error = CliError::new(Exit::Unavailable, format!("cannot replace a node: {problem}"));
        return Err(error.next(GET_CURRENT_FILE).into());
    }

    complain(&format!(
        "{problem}: using the settings in the join file, which may be out of date.\n  \
         If the whole cluster was lost, join every machine, then run 'xcron cluster init --from-backup' (doc/operate/backup.md)."
    ));
    // A list that lacks this machine was written for an earlier set of machines, so it may lack others too.
    if !file.hosts.contains(&own_node.host) {
        complain(
            "  This node looks only for those hosts. If the cluster has other machines now, repeat with --hosts and all of them.",
        );
    }
    Ok(())
}

/// Chooses a name for the new node that no running node has.
///
/// With `--replace`, this is the name of the dead node. The cluster hands a dead node's replicas to an empty node that
/// joins under the same name.
fn choose_name(own_node: &OwnNode, replace: Option<&str>, cluster: &RunningCluster) -> anyhow::Result<String> {
    if let Some(wanted) = replace {
        return name_of_dead_node(wanted, cluster);
    }
    if !is_name_of_running_node(&own_node.name, cluster) {
        return Ok(own_node.name.clone());
    }

    // The name is in use, so append a number. This happens if another machine has replaced an earlier node on this
    // host, and so has inherited its name.
    for number in 2..u16::MAX {
        let name = format!("{}-{number}", own_node.name);
        if !is_name_of_running_node(&name, cluster) {
            return Ok(name);
        }
    }
    anyhow::bail!("no name is free")
}

/// Returns the name of the node whose name or host is `wanted`. Fails if that node is unknown or still running.
fn name_of_dead_node(wanted: &str, cluster: &RunningCluster) -> anyhow::Result<String> {
    for node in &cluster.membership.nodes {
        let Some(name) = cluster.name_of(node) else { continue };
        let is_wanted = name == wanted || cluster.host_of(node).as_deref() == Some(wanted);
        if !is_wanted {
            continue;
        }

        if is_name_of_running_node(name, cluster) {
            let text = format!("node {name} is running");
            let advice = format!("join without --replace, then run 'xcron cluster drain {name}'");
            return Err(CliError::new(Exit::Conflict, text).next(advice).into());
        }
        return Ok(name.to_owned());
    }

    let text = format!("the cluster knows no node {wanted}");
    let advice = "see 'xcron cluster status'. A node that died over ten minutes ago is replaced without --replace";
    Err(CliError::new(Exit::NotFound, text).next(advice).into())
}

fn is_name_of_running_node(name: &str, cluster: &RunningCluster) -> bool {
    let mut nodes = cluster.membership.nodes.iter();
    nodes.any(|node| node.responds && cluster.name_of(node) == Some(name))
}

/// Checks that the join file has the keys that the cluster currently uses, and that the cluster accepts its API token.
async fn check_keys_and_token(file: &JoinFile, cluster: &RunningCluster) -> anyhow::Result<()> {
    // Nodes authenticate each other with the secret, and encrypt the secret HTTP headers of tasks with the header keys.
    for key_file in [NodeSettings::SECRET, NodeSettings::HEADER_KEYS] {
        if let Some(missing_key) = cluster.describe_missing_key(file, key_file) {
            return Err(usage(format!("the join file lacks {missing_key}: {GET_CURRENT_FILE}")));
        }
    }

    // A node can run without the backup key and the token, so these are only warnings.
    if let Some(missing_key) = cluster.describe_missing_key(file, NodeSettings::BACKUP_KEYS) {
        complain(&format!(
            "warning: the join file lacks {missing_key}: {GET_CURRENT_FILE}"
        ));
    }
    if let Err(error) = file.connect(&cluster.host, file.token.clone())?.sdk().whoami().await {
        complain(&format!(
            "warning: commands on this machine will use the join file's token, which has failed: {error}"
        ));
    }
    Ok(())
}

/// Updates the hosts and settings in the join file from the running cluster, and tells the user.
fn refresh_join_file(
    file: &mut JoinFile,
    own_node: &OwnNode,
    cluster: &RunningCluster,
    format: Format,
) -> anyhow::Result<()> {
    let previous_hosts = std::mem::take(&mut file.hosts);
    cluster.update_join_file(file);

    // `file.hosts` now lists only the cluster's current members. An old list that names this machine is taken to be a
    // list of machines to install, as in `xcron setup A B C`. Some of them may not have joined yet, so keep them.
    if previous_hosts.contains(&own_node.host) {
        append_missing_hosts(&mut file.hosts, previous_hosts);
    }

    format.text(&format!(
        "took the current settings from the cluster at {}\n",
        cluster.host
    ))?;
    Ok(())
}

/// Appends those of `other_hosts` that are not in `hosts` yet.
fn append_missing_hosts(hosts: &mut Vec<String>, mut other_hosts: Vec<String>) {
    other_hosts.retain(|host| !hosts.contains(host));
    hosts.append(&mut other_hosts);
}

fn port_advice(file: &JoinFile) -> String {
    format!(
        "check that port {} is open between all machines, for TCP and UDP",
        file.port.saturating_add(PEER_PORT_OFFSET)
    )
}

/// Waits until the new node can reach the same nodes as the existing member at `cluster.host`. Then waits until the
/// data is replicated. Fails if the first step takes longer than [`CONTACT_DEADLINE`].
async fn wait_until_joined(file: &JoinFile, own_node: &OwnNode, cluster: &RunningCluster) -> anyhow::Result<()> {
    let own_api = file.connect_as_operator(&own_node.host)?;
    let wait_for_contact = async {
        while !see_same_nodes(&own_api, &cluster.api).await {
            sleep(POLL_INTERVAL).await;
        }
    };

    if timeout(CONTACT_DEADLINE, wait_for_contact).await.is_err() {
        let text = format!(
            "the cluster responds at {}, but this node could not join it",
            cluster.host
        );
        let advice = format!(
            "{}, and see 'journalctl -u xcron'. Then repeat this command",
            port_advice(file)
        );
        return Err(CliError::new(Exit::Unavailable, text).next(advice).into());
    }

    wait_until_replicated(&own_api).await
}

/// Whether the new node and a member reach the same nodes, both by gossip (`alive`) and by request (`responds`).
async fn see_same_nodes(new_node: &Api, member: &Api) -> bool {
    let new_view = new_node.sdk().cluster().await;
    let member_view = member.sdk().cluster().await;
    let (Ok(new_view), Ok(member_view)) = (new_view, member_view) else {
        return false;
    };

    let protocols_agree = new_view.nodes.iter().all(|node| node.alive == node.responds);
    protocols_agree && reachable_ids(&new_view).eq(reachable_ids(&member_view))
}

fn reachable_ids(status: &ClusterStatus) -> impl Iterator<Item = &String> {
    status
        .nodes
        .iter()
        .filter(|node| node.alive && node.responds)
        .map(|node| &node.id)
}
