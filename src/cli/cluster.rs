//! `xcron cluster`: initializes a cluster, shows its status, drains or removes nodes, and sets the number of replicas.

mod holds;
mod init;
mod nodes;
mod tables;
mod verify;
mod wait;

use std::process::ExitCode;

use clap::Subcommand;

use crate::exit::usage;
use crate::online::{Api, Online};
use crate::output::{Form, Show};
use crate::{complain, print};
use xcron_types::cluster::SetReplicas;

pub(super) use init::wait_until_replicated;
pub(super) use tables::nodes_table;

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
  xcron cluster init --from-backup s3://bucket/xcron --until latest
  xcron cluster wait
  xcron cluster verify
  xcron cluster drain xcron-2 --wait
  xcron cluster remove 5c01d2e7 --wait
  xcron cluster replicas 5
  xcron cluster moves";

#[derive(Debug, Subcommand)]
enum Command {
    /// Initialize a new cluster on a waiting node; fails if that node can reach an existing cluster
    Init(init::Args),
    /// Show the nodes, their load and health, and any problems
    Status {
        /// Also list every group, like -o wide
        #[arg(long)]
        groups: bool,
    },
    /// Wait until it is safe to stop the next node, as in a rolling restart
    Wait(wait::Args),
    /// Check and compare all replicas, and repair damaged ones
    Verify,
    /// Move a node's replicas to the other nodes, then stop it
    Drain {
        /// The node's name, its id, or a unique prefix of its id
        #[arg(value_name = "NODE")]
        node: String,
        /// Show progress until the node has left
        #[arg(long)]
        wait: bool,
        /// Drain it although too few nodes are left for its replicas
        #[arg(long)]
        allow_fewer_replicas: bool,
    },
    /// Permanently remove a dead node, and replace its replicas now
    Remove {
        /// The node's name, its id, or a unique prefix of its id
        #[arg(value_name = "NODE")]
        node: String,
        /// Wait until all its replicas are replaced
        #[arg(long)]
        wait: bool,
    },
    /// Set the number of replicas of every task
    Replicas {
        /// 1, 3, 5 or 7, or 'default' for the highest --replicas of any node
        #[arg(value_name = "COUNT")]
        count: String,
    },
    /// Resume runs after a restore or recovery with --hold-runs
    ResumeRuns(holds::Resume),
    /// Hold all runs and refuse writes, so that a backup has everything
    Freeze,
    /// End a freeze
    Unfreeze,
    /// Show pending replica and leader moves; the cluster rebalances automatically
    Moves,
}

pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let api = match args.command {
        Command::Init(_) => args.online.api_of_waiting_node()?,
        _ => args.online.api()?,
    };
    let show = args.show;
    runtime.block_on(async {
        match args.command {
            Command::Init(args) => init::run(&api, show, &args).await,
            Command::Status { groups } => status(&api, show, groups).await,
            Command::Wait(args) => wait::run(&api, show, &args).await,
            Command::Verify => verify::run(&api, show).await,
            Command::Drain {
                node,
                wait,
                allow_fewer_replicas,
            } => nodes::drain(&api, show, &node, wait, allow_fewer_replicas).await,
            Command::Remove { node, wait } => nodes::remove(&api, show, &node, wait).await,
            Command::Replicas { count } => replicas(&api, show, &count).await,
            Command::ResumeRuns(args) => holds::resume(&api, show, &args).await,
            Command::Freeze => holds::freeze(&api, show).await,
            Command::Unfreeze => show.done(
                "cluster",
                &api.sdk().unfreeze().raw().await?.body,
                "unfrozen; overdue tasks follow their misfire policy",
            ),
            Command::Moves if !show.is_for_people() => status(&api, show, false).await,
            Command::Moves => {
                let status = api.sdk().cluster().await?;
                Ok(print(&tables::moves_table(&status, show.form() == Form::Wide))?)
            }
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn status(api: &Api, show: Show, groups: bool) -> anyhow::Result<()> {
    let (request, form) = (api.sdk().cluster(), show.form());
    if matches!(form, Form::Json | Form::Yaml) {
        return show.one(&request.raw().await?.body, "cluster");
    }
    let status = request.await?;
    if form == Form::Id {
        let ids = status.nodes.iter().map(|node| format!("{}\n", node.id));
        return Ok(print(&ids.collect::<String>())?);
    }
    let is_wide = form == Form::Wide;
    print(&nodes_table(&status, &status.names, is_wide))?;
    print(&tables::format_builds(&status))?;
    if let Some(summary) = xcron_cluster::admin::zone_summary(&status) {
        print(&format!("{summary}\n"))?;
    }
    if groups || is_wide {
        print(&tables::GROUPS.render(status.groups, is_wide))?;
    }
    Ok(())
}

async fn replicas(api: &Api, show: Show, count: &str) -> anyhow::Result<()> {
    let invalid = |_| usage(format!("invalid COUNT {count:?}: must be 1, 3, 5, 7 or 'default'"));
    let replicas = (count != "default").then(|| count.parse()).transpose();
    let replicas = replicas.map_err(invalid)?;
    let response = api.sdk().set_replicas(&SetReplicas { replicas }).send().await?;
    if let Some(warning) = &response.value.warning {
        complain(&format!("warning: {warning}"));
    }
    let message = format!("replicas set to {count}; 'xcron cluster status' shows the progress");
    show.done(count, &response.body, &message)
}

#[cfg(test)]
mod tests {
    use xcron_types::cluster::{ClusterStatus, GroupStatus, NodeStatus};

    /// Two nodes, and one group that is planned to move.
    pub(super) fn status() -> ClusterStatus {
        let [first, second] = ["aaaaaaaaaaaaaaaa", "aabbbbbbbbbbbbbb"].map(str::to_owned);
        let node = |id: &String, led| NodeStatus {
            id: id.clone(),
            alive: true,
            led,
            replicas: Some(1),
            responds: true,
            ..NodeStatus::default()
        };
        let group = GroupStatus {
            leader: Some(first.clone()),
            voters: vec![first.clone()],
            planned: vec![second.clone(), first.clone()],
            lag: 7,
            copies: Some(1),
            ..GroupStatus::default()
        };
        let mut status = ClusterStatus::default();
        status.copies_wanted = 1;
        status.nodes = vec![node(&first, 1), node(&second, 0)];
        status.groups = vec![group];
        status
    }
}
