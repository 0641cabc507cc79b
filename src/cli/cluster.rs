//! `xcron cluster`: founds a cluster, shows its state, drains or removes a node, and sets the number of replicas. A client of
//! `/v1/cluster`. Called by `cli.rs`.

mod firing;
mod init;
mod remove;
mod verify;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::Subcommand;
use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use hyper::Method;

use crate::cli::exit::{CliError, Exit, usage};
use crate::cli::online::{Api, Online};
use crate::cli::output::{Form, Show};
use crate::cli::print;
use xcron_cluster::admin::status::{ClusterStatus, GroupStatus};
use xcron_runtime::version;

/// How often `drain --wait` asks for the state.
const WAIT_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// `drain --wait` gives up after this many failed requests in a row.
const FAILURES_MAX: u32 = 30;
/// Digits of an id in tables.
const ID_DIGITS: usize = 8;

/// Arguments of `xcron cluster`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    online: Online,
    #[command(flatten)]
    show: Show,
}

const EXAMPLES: &str = "\
Examples:
  xcron cluster init --api http://10.0.0.1:8000
  xcron cluster status
  xcron cluster status --api http://10.0.0.1:8000 --groups
  xcron cluster verify
  xcron cluster drain 9f3a0c1d5e7b2a48 --wait
  xcron cluster remove 5c01d2e7 --wait
  xcron cluster replicas 5
  xcron cluster moves";

#[derive(Debug, Subcommand)]
enum Command {
    /// Tell one waiting node, once in a cluster's life, to found it; refused where it can reach a node that is in one
    Init {
        /// Do not wait until every group has its copies: until then a lost disk may lose tasks
        #[arg(long)]
        no_wait: bool,
    },
    /// Nodes, who leads how much, how far copies lag, whose clock is off
    Status {
        /// Show every group as well, as -o wide does
        #[arg(long)]
        groups: bool,
    },
    /// Check the data of every replica, compare the replicas, and repair damaged ones from the others
    Verify,
    /// Ask a node to hand everything over to the others and to end
    Drain {
        /// The node's id, or as many of its first digits as tell it apart
        #[arg(value_name = "NODE")]
        node: String,
        /// Wait until it has left, and tell how far it is; ask a node that stays
        #[arg(long)]
        wait: bool,
    },
    /// Remove a dead node for good; its replicas are replaced at once
    Remove {
        /// The node's id, or as many of its first digits as tell it apart
        #[arg(value_name = "NODE")]
        node: String,
        /// Wait until no group counts on it
        #[arg(long)]
        wait: bool,
    },
    /// Set how many copies of every task there are to be; `default`: the most that any node was started with
    Replicas {
        /// 1, 3, 5, 7 or `default`
        #[arg(value_name = "COUNT")]
        count: String,
    },
    /// Start firing after a restore or recovery with --hold-firing
    ResumeFiring,
    /// What groups have yet to move: nodes move them by themselves, this only shows it
    #[command(alias = "rebalance")]
    Moves {
        /// Without effect: nothing is ever moved by this command
        #[arg(long, hide = true)]
        dry_run: bool,
    },
}

/// Runs the command.
pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (api, show) = (args.online.api()?, args.show);
    runtime.block_on(async {
        match args.command {
            Command::Init { no_wait } => init::run(&api, !no_wait).await?,
            Command::Status { groups } => status(&api, show, groups).await?,
            Command::Verify => verify::run(&api, show).await?,
            Command::Drain { node, wait } => drain(&api, show, &node, wait).await?,
            Command::Remove { node, wait } => {
                let status = read(&api.look_up("/v1/cluster").await?)?;
                // A node that was removed before is no longer listed.
                let id = find(&status, &node).or_else(|error| whole_id(&node).ok_or(error))?;
                remove::run(&api, show, id, wait).await?;
            }
            Command::Replicas { count } => replicas(&api, show, &count).await?,
            Command::ResumeFiring => firing::resume(&api, show).await?,
            Command::Moves { .. } if !show.is_for_people() => status(&api, show, false).await?,
            Command::Moves { .. } => print(&moves_table(&read(&api.get("/v1/cluster").await?)?))?,
        }
        Ok(ExitCode::SUCCESS)
    })
}

async fn status(api: &Api, show: Show, groups: bool) -> anyhow::Result<()> {
    let body = api.get("/v1/cluster").await?;
    let form = show.form();
    if matches!(form, Form::Json | Form::Yaml) {
        return show.one(&body, "cluster");
    }
    let status = read(&body)?;
    if form == Form::Id {
        let ids = status.nodes.iter().map(|node| format!("{}\n", node.id));
        return Ok(print(&ids.collect::<String>())?);
    }
    print(&nodes_table(&status))?;
    print(&builds(&status))?;
    if groups || form == Form::Wide {
        print(&groups_table(&status))?;
    }
    Ok(())
}

async fn drain(api: &Api, show: Show, node: &str, wait: bool) -> anyhow::Result<()> {
    let status = read(&api.look_up("/v1/cluster").await?)?;
    let id = find(&status, node)?;
    let answer = api
        .send(Method::POST, &format!("/v1/cluster/nodes/{id}:drain"), String::new())
        .await?;
    let told = format!("node {id} is leaving: its groups move to the others, then its process ends");
    show.done(id, &answer, &told)?;
    if wait {
        wait_until_left(api, id).await?;
    }
    Ok(())
}

async fn replicas(api: &Api, show: Show, count: &str) -> anyhow::Result<()> {
    let replicas = match count {
        "default" => None,
        number => {
            let is_wrong = |_| usage(format!("COUNT is {number:?}: give 1, 3, 5, 7 or 'default'"));
            Some(number.parse::<u8>().map_err(is_wrong)?)
        }
    };
    let body = serde_json::json!({ "replicas": replicas }).to_string();
    let answer = api.send(Method::PUT, "/v1/cluster/replicas", body).await?;
    remove::warn(&answer);
    show.done(
        count,
        &answer,
        "done: 'xcron cluster status' shows when the copies are made",
    )
}

/// Waits until the drained node has left, and shows its progress.
async fn wait_until_left(api: &Api, id: &str) -> anyhow::Result<()> {
    let (mut failures, mut told) = (0, String::new());
    loop {
        tokio::time::sleep(WAIT_POLL_INTERVAL).await;
        let status = match api.look_up("/v1/cluster").await.and_then(|body| read(&body)) {
            Ok(status) => status,
            // The node that answers may be the drained one, or may restart.
            Err(error) if failures >= FAILURES_MAX => {
                return Err(error.context(format!("whether node {id} has left is not known")));
            }
            Err(_) => {
                failures += 1;
                continue;
            }
        };
        failures = 0;
        let Some(node) = status.nodes.iter().find(|node| node.id == id && node.alive) else {
            return Ok(print(&format!("node {id} has left\n"))?);
        };
        let now = format!("it leads {} groups and holds {}", node.led, count(node.replicas));
        if now != told {
            print(&format!("node {id} is leaving: {now}\n"))?;
            told = now;
        }
    }
}

fn count(known: Option<usize>) -> String {
    known.map_or("unknown".to_owned(), |count| count.to_string())
}

pub(super) fn read(body: &[u8]) -> anyhow::Result<ClusterStatus> {
    serde_json::from_slice(body)
        .context("the answer has another form than that of /v1/cluster: does the node run another release?")
}

fn whole_id(node: &str) -> Option<&str> {
    (node.len() == 2 * ID_DIGITS && node.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(node)
}

fn find<'a>(status: &'a ClusterStatus, node: &str) -> anyhow::Result<&'a str> {
    let not_one = |exit, text: String| CliError::new(exit, text).next("'xcron cluster status' lists the nodes");
    if node.is_empty() {
        let text = "name a node by its id, or by the first digits of it";
        return Err(not_one(Exit::Usage, text.to_owned()).into());
    }
    let mut matching = status.node_ids().into_iter().filter(|id| id.starts_with(node));
    match (matching.next(), matching.next()) {
        (Some(found), None) => Ok(found),
        (Some(_), Some(_)) => {
            let text = format!("several nodes begin with {node}: give more digits");
            Err(not_one(Exit::Usage, text).into())
        }
        (None, _) => Err(not_one(Exit::NotFound, format!("no node begins with {node}")).into()),
    }
}

fn table(header: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(UTF8_FULL_CONDENSED).set_header(header.to_vec());
    table
}

fn short(id: &str) -> &str {
    id.get(..ID_DIGITS).unwrap_or(id)
}

fn shorts(ids: &[String]) -> String {
    ids.iter().map(|id| short(id)).collect::<Vec<_>>().join(" ")
}

pub(super) fn nodes_table(status: &ClusterStatus) -> String {
    let mut lags: BTreeMap<&str, u64> = BTreeMap::new();
    for group in &status.groups {
        if let Some(leader) = &group.leader {
            let lag = lags.entry(leader.as_str()).or_default();
            *lag = (*lag).max(group.lag);
        }
    }
    let mut table = table(&[
        "node", "api", "peer", "zone", "version", "leads", "copies", "lag", "clock ms", "health",
    ]);
    for node in &status.nodes {
        let health = match (node.alive, node.left, node.draining) {
            (false, true, _) => "left",
            (false, false, _) if node.responds => "no gossip",
            (false, false, _) => "dead",
            (true, _, true) => "leaving",
            (true, _, false) if matches!(&*node.health, "store_behind" | "disk_reserve" | "stalled") => &node.health,
            (true, _, false) => "alive",
        };
        // The offset of a dead node is outdated.
        let clock = node.alive.then(|| node.clock_offset_ms.to_string());
        table.add_row([
            node.id.clone(),
            node.api.clone(),
            node.peer.clone(),
            node.zone.clone(),
            node.version.clone(),
            node.led.to_string(),
            count(node.replicas),
            lags.get(node.id.as_str()).map_or("-".to_owned(), u64::to_string),
            clock.unwrap_or("-".to_owned()),
            health.to_owned(),
        ]);
    }
    let led = status.groups.iter().filter(|group| !group.is_leaderless()).count();
    let problems = status
        .problems
        .iter()
        .fold(String::new(), |told, problem| told + "! " + problem + "\n");
    format!(
        "cluster {}: {} nodes, {led} of {} groups have a leader{}\n{problems}{table}\n",
        status.cluster,
        status.nodes.len(),
        status.groups.len(),
        if problems.is_empty() { ", nothing is wrong" } else { "" }
    )
}

/// One line for each build that live nodes run.
fn builds(status: &ClusterStatus) -> String {
    let mut builds: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for node in status.nodes.iter().filter(|node| node.alive) {
        let build = version::describe(&node.version, node.commit.as_deref(), node.tzdata.as_deref());
        builds.entry(build).or_default().push(node.id.clone());
    }
    let line = |(build, nodes): (&String, &Vec<String>)| match builds.len() {
        1 => format!("all live nodes run {build}\n"),
        _ => format!("{build} runs on {}\n", shorts(nodes)),
    };
    builds.iter().map(line).collect()
}

fn groups_table(status: &ClusterStatus) -> String {
    let mut table = table(&[
        "group",
        "leader",
        "generation",
        "voters",
        "learners",
        "planned",
        "copies",
        "lag",
    ]);
    for group in &status.groups {
        table.add_row([
            group.group.to_string(),
            group
                .leader
                .as_deref()
                .map_or("-".to_owned(), |id| short(id).to_owned()),
            group.generation.to_string(),
            shorts(&group.voters),
            shorts(&group.learners),
            shorts(&group.planned),
            count(group.copies),
            group.lag.to_string(),
        ]);
    }
    format!("{table}\n")
}

fn moves_table(status: &ClusterStatus) -> String {
    let mut table = table(&["group", "to gain a copy", "to lose its copy", "to lead"]);
    let mut moving = 0;
    for group in &status.groups {
        let (gain, lose, lead) = moves(group);
        // A dead node gets no replica before it is back.
        let is_alive = |id: &String| status.nodes.iter().any(|node| node.id == *id && node.alive);
        let lead = lead.filter(is_alive);
        if gain.is_empty() && lose.is_empty() && lead.is_none() {
            continue;
        }
        moving += 1;
        table.add_row([
            group.group.to_string(),
            shorts(&gain),
            shorts(&lose),
            lead.map_or(String::new(), |id| short(&id).to_owned()),
        ]);
    }
    if moving == 0 {
        return format!(
            "every one of the {} groups is where the plan wants it\n",
            status.groups.len()
        );
    }
    format!("{moving} of {} groups have yet to move\n{table}\n", status.groups.len())
}

/// Nodes that will get a replica of the group, nodes that will lose theirs, and the next leader if it changes.
fn moves(group: &GroupStatus) -> (Vec<String>, Vec<String>, Option<String>) {
    let held: Vec<&String> = group.voters.iter().chain(&group.learners).collect();
    let gain = group.planned.iter().filter(|node| !held.contains(node)).cloned();
    let lose = held.iter().filter(|node| !group.planned.contains(node));
    let lead = group.planned.first().filter(|node| group.leader.as_ref() != Some(node));
    (
        gain.collect(),
        lose.map(|node| (*node).clone()).collect(),
        lead.cloned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_cluster::admin::status::NodeStatus;

    pub(super) fn status() -> ClusterStatus {
        let node = |id: &str, led| NodeStatus {
            id: id.to_owned(),
            api: "127.0.0.1:8000".to_owned(),
            peer: "127.0.0.1:8100".to_owned(),
            zone: "a".to_owned(),
            version: "0.1.0".to_owned(),
            commit: None,
            tzdata: None,
            alive: true,
            draining: false,
            left: false,
            successor: None,
            since_secs: 0,
            led,
            replicas: Some(1),
            disk_reserve: false,
            health: "healthy".to_owned(),
            responds: true,
            unreachable: Vec::new(),
            clock_offset_ms: 0,
        };
        let group = GroupStatus {
            gossiped_leader: None,
            group: 0,
            leader: Some("aaaaaaaaaaaaaaaa".to_owned()),
            generation: 3,
            voters: vec!["aaaaaaaaaaaaaaaa".to_owned()],
            learners: vec![],
            planned: vec!["aabbbbbbbbbbbbbb".to_owned(), "aaaaaaaaaaaaaaaa".to_owned()],
            lag: 7,
            copies: Some(1),
        };
        ClusterStatus {
            cluster: "c".repeat(32),
            problems: Vec::new(),
            copies_wanted: 1,
            nodes: vec![node("aaaaaaaaaaaaaaaa", 1), node("aabbbbbbbbbbbbbb", 0)],
            groups: vec![group],
            directory: None,
        }
    }

    #[test]
    fn tables_show_nodes_and_pending_moves() {
        let nodes = nodes_table(&status());
        assert!(nodes.contains("2 nodes, 1 of 1 groups have a leader"), "{nodes}");
        let mut wrong = status();
        wrong.problems.push("no leader for 1 of 1 groups".into());
        (wrong.nodes[0].alive, wrong.nodes[0].responds) = (false, false);
        wrong.nodes[1].replicas = None;
        let shown = nodes_table(&wrong);
        assert_eq!(shown.lines().nth(1), Some("! no leader for 1 of 1 groups"), "{shown}");
        assert!(shown.contains("dead") && shown.contains("unknown"), "{shown}");
        let moves = moves_table(&status());
        assert!(moves.contains("1 of 1 groups have yet to move"), "{moves}");
        assert!(moves.contains("aabbbbbb"), "{moves}");
        assert!(groups_table(&status()).contains("aaaaaaaa"));
    }

    #[test]
    fn a_node_is_found_by_a_prefix_of_its_id() {
        let status = status();
        assert_eq!(find(&status, "aab").expect("one"), "aabbbbbbbbbbbbbb");
        assert!(
            find(&status, "aa")
                .expect_err("two")
                .to_string()
                .contains("more digits")
        );
        assert!(find(&status, "b").expect_err("none").to_string().contains("no node"));
    }
}
