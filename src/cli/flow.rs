//! `xcron flow`: shows and sets the limits of flows, and pauses them.

use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::cli::online::{Api, Online};
use crate::cli::output::{Column, Listing, Show, text};

const EXAMPLES: &str = "\
Examples:
  xcron flow set billing-api --rate 100/s --concurrency 20
  xcron flow set https://api.example --rate 10/m    all tasks that call it and name no flow
  xcron flow pause billing-api --note 'the receiver is repaired'
  xcron flow resume billing-api
  xcron flow list
  xcron task list --flow billing-api";

/// Arguments of `xcron flow`.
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
    /// Show the flows that have limits or had callbacks lately, and what they do
    List,
    /// Show the limits of one flow
    Show {
        /// What tasks have in their field `flow`, or a target: scheme, host and port
        name: String,
    },
    /// Set the limits of a flow; a limit that is not given is removed
    Set {
        name: String,
        /// Most callbacks in a second, minute, hour or day: 100/s, 10/m, 5/h, 1/d
        #[arg(long)]
        rate: Option<String>,
        /// Most callbacks at the same time
        #[arg(long, value_name = "COUNT")]
        concurrency: Option<u32>,
    },
    /// Let no callback of a flow begin; what is due waits
    Pause {
        name: String,
        /// Why, for people
        #[arg(long)]
        note: Option<String>,
    },
    /// Let its callbacks begin again
    Resume { name: String },
}

const FLOWS: Listing = Listing {
    columns: &[
        Column::new("name", |flow| text(&flow["name"])),
        Column::new("rate", |flow| text(&flow["rate"])),
        Column::new("concurrency", |flow| text(&flow["concurrency"])),
        Column::new("per second", |flow| text(&flow["activity"]["per_second"])),
        Column::new("in flight", |flow| text(&flow["activity"]["in_flight"])),
        Column::new("waiting", |flow| text(&flow["activity"]["waiting"])),
        Column::new("breaker", |flow| text(&flow["activity"]["breaker"])),
        Column::new("paused", |flow| text(&flow["paused"]["at"])),
        Column::new("note", |flow| text(&flow["paused"]["note"])),
    ],
    id: "name",
    if_empty: "no flow has limits or callbacks: 'xcron flow set NAME --rate 100/s' sets limits",
};

/// Runs the command.
pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (api, show) = (args.online.api()?, args.show);
    runtime.block_on(online(&api, show, args.command))?;
    Ok(ExitCode::SUCCESS)
}

/// The path of a flow. The slashes of a target are no parts of it.
fn path(name: &str) -> String {
    let name: String = url::form_urlencoded::byte_serialize(name.as_bytes()).collect();
    format!("/v1/flows/{name}")
}

async fn online(api: &Api, show: Show, command: Command) -> anyhow::Result<()> {
    match command {
        Command::List => {
            let answer = api.get("/v1/flows?activity=true").await?;
            let listed: Listed = serde_json::from_slice(&answer)?;
            show.list(&listed.flows, &FLOWS)
        }
        Command::Show { name } => show.one(&api.get(&path(&name)).await?, "name"),
        Command::Set {
            name,
            rate,
            concurrency,
        } => {
            let body = json!({"rate": rate, "concurrency": concurrency}).to_string();
            let answer = api.send(Method::PUT, &path(&name), body).await?;
            show.one(&answer, "name")
        }
        Command::Pause { name, note } => {
            let body = json!({"note": note}).to_string();
            let answer = api.send(Method::POST, &format!("{}/pause", path(&name)), body).await?;
            let told = format!("{name} is paused: what is due waits until 'xcron flow resume {name}'");
            show.done(&name, &answer, &told)
        }
        Command::Resume { name } => {
            let answer = api
                .send(Method::POST, &format!("{}/resume", path(&name)), String::new())
                .await?;
            show.done(&name, &answer, &format!("{name} goes on"))
        }
    }
}

#[derive(Deserialize)]
struct Listed {
    flows: Vec<Box<RawValue>>,
}
