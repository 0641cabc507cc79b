//! `xcron namespace`: shows and sets the quotas of namespaces.

use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::cli::online::{Api, Online, segment};
use crate::cli::output::{Column, Listing, Show, text};

const EXAMPLES: &str = "\
Examples:
  xcron namespace set billing --pending 1000000 --creates-per-second 500
  xcron namespace show billing
  xcron namespace set billing                     without a quota again
  xcron namespace set-default --attempts-per-second 500 --callbacks-in-flight 200
  xcron task list --namespace billing";

/// Arguments of `xcron namespace`.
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

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the namespaces that have quotas, or that of your token, with the limits that hold
    List,
    /// Show the quota of one namespace, and how much of it is used
    Show { name: String },
    /// Set the quota of a namespace; a limit that is not given is removed
    Set {
        name: String,
        #[command(flatten)]
        limits: Limits,
    },
    /// Show the default quota
    ShowDefault,
    /// Set the default quota: each of its limits holds for the namespaces that lack it; a limit that is not given is removed
    SetDefault {
        #[command(flatten)]
        limits: Limits,
    },
}

/// The body of a request. Release 0.1.0 refuses the limits on callbacks, even as null.
#[derive(Debug, clap::Args, Serialize)]
struct Limits {
    /// Most tasks that wait for a due time
    #[arg(long, value_name = "COUNT")]
    pending: Option<u64>,
    /// Most tasks that are created in a second
    #[arg(long, value_name = "COUNT")]
    creates_per_second: Option<u64>,
    /// Most bytes of one task, with its URL, headers and body
    #[arg(long, value_name = "BYTES")]
    task_bytes: Option<u64>,
    /// Most attempts that begin in a second, in the whole cluster
    #[arg(long, value_name = "COUNT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    attempts_per_second: Option<u64>,
    /// Most callbacks at the same time, in the whole cluster; each node takes its part, rounded up
    #[arg(long, value_name = "COUNT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    callbacks_in_flight: Option<u64>,
}

/// A limit that holds. Release 0.1.0 has no default quota.
fn limit(space: &Value, name: &str) -> String {
    text(&space.get("effective").unwrap_or(&space["quota"])[name])
}

const NAMESPACES: Listing = Listing {
    columns: &[
        Column::new("name", |space| text(&space["name"])),
        Column::new("pending", |space| text(&space["pending"])),
        Column::new("most pending", |space| limit(space, "pending")),
        Column::new("creates/s", |space| limit(space, "creates_per_second")),
        Column::new("bytes a task", |space| limit(space, "task_bytes")),
        Column::new("most attempts/s", |space| limit(space, "attempts_per_second")),
        Column::new("most in flight", |space| limit(space, "callbacks_in_flight")),
    ],
    id: "name",
    if_empty: "no namespace has a quota: 'xcron namespace set NAME --pending 1000000' sets one, and 'xcron namespace show-default' shows what holds without",
};

/// Runs the command.
pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (api, show) = (args.online.api()?, args.show);
    runtime.block_on(online(&api, show, args.command))?;
    Ok(ExitCode::SUCCESS)
}

async fn online(api: &Api, show: Show, command: Command) -> anyhow::Result<()> {
    let path = |name: &str| segment(name, "namespace").map(|name| format!("/v1/namespaces/{name}"));
    if matches!(command, Command::ShowDefault | Command::SetDefault { .. }) {
        api.refuse_namespace_for_default()?;
    }
    match command {
        Command::List => {
            let answer = api.get("/v1/namespaces").await?;
            let listed: Listed = serde_json::from_slice(&answer)?;
            show.list(&listed.namespaces, &NAMESPACES)
        }
        Command::Show { name } => show.one(&api.get(&path(&name)?).await?, "name"),
        Command::ShowDefault => show.one(&api.get("/v1/default-quota").await?, "quota"),
        Command::SetDefault { limits } => {
            let body = serde_json::to_string(&limits)?;
            show.one(&api.send(Method::PUT, "/v1/default-quota", body).await?, "quota")
        }
        Command::Set { name, limits } => {
            let body = serde_json::to_string(&limits)?;
            let answer = api.send(Method::PUT, &path(&name)?, body).await?;
            show.one(&answer, "name")
        }
    }
}

#[derive(Deserialize)]
struct Listed {
    namespaces: Vec<Box<RawValue>>,
}
