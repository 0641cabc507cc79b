//! `xcron token`: makes, lists and revokes the tokens of the API, and prints the operator's token of a cluster.
//!
//! The operator's token is computed from the cluster's secret, so it needs the file of the secret and no node.

use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::cli::online::{Api, Online, segment};
use crate::cli::output::{Column, Listing, Show, text};
use crate::cli::secret::{SecretFile, cluster_secret};
use crate::cli::{complain, print};

const EXAMPLES: &str = "\
Examples:
  export XCRON_TOKEN=$(xcron token operator)             on a node's machine: may do everything
  xcron token create deploy --scope write --expires 90d  a token for a program
  xcron token create billing --scope write --namespace billing
  xcron token list
  xcron token revoke deploy
  xcron token whoami                                     what the token in XCRON_TOKEN allows";

/// Arguments of `xcron token`.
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
    /// Make a token, and print it: it is shown only this once. With --namespace it can use no other
    Create {
        /// A name for people: who uses it
        name: String,
        /// read: see tasks; write: change tasks too; operate: the cluster too; admin: tokens too
        #[arg(long)]
        scope: String,
        /// How long it is valid, such as 90d; without it until it is revoked, or as long as your token of one namespace
        #[arg(long, value_name = "DURATION")]
        expires: Option<String>,
    },
    /// Show the tokens, without their secrets
    List,
    /// Make a token invalid
    Revoke { name: String },
    /// Show what the token of this command allows
    Whoami,
    /// Print the token of whoever has the cluster's secret: it may do everything, and makes the first other token
    Operator {
        #[command(flatten)]
        file: SecretFile,
    },
}

const TOKENS: Listing = Listing {
    columns: &[
        Column::new("name", |token| text(&token["name"])),
        Column::new("scope", |token| text(&token["scope"])),
        Column::new("namespace", |token| {
            token["namespace"].as_str().unwrap_or("all").to_owned()
        }),
        Column::new("expires", |token| {
            token["expires_at"].as_str().unwrap_or("never").to_owned()
        }),
        Column::wide("created", |token| text(&token["created_at"])),
    ],
    id: "name",
    if_empty: "no tokens: 'xcron token create NAME --scope read' makes one",
};

/// Runs the command.
pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    if let Command::Operator { file } = &args.command {
        // While the secret changes, every node knows the first key.
        let token = cluster_secret(file)?.operator_tokens().swap_remove(0);
        print(&format!("{token}\n"))?;
        return Ok(ExitCode::SUCCESS);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (api, show) = (args.online.api()?, args.show);
    runtime.block_on(online(&api, show, args.command))?;
    Ok(ExitCode::SUCCESS)
}

async fn online(api: &Api, show: Show, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Create { name, scope, expires } => {
            let body = json!({"name": name, "scope": scope, "namespace": api.told_namespace(), "expires_in": expires});
            let answer = api.send(Method::POST, "/v1/tokens", body.to_string()).await?;
            if !show.is_for_people() {
                return show.one(&answer, "token");
            }
            let made: Made = serde_json::from_slice(&answer)?;
            print(&format!("{}\n", made.token))?;
            complain("this is the token: keep it, for nobody can read it again. Commands take it from XCRON_TOKEN");
            Ok(())
        }
        Command::List => {
            let answer = api.get("/v1/tokens").await?;
            let listed: Listed = serde_json::from_slice(&answer)?;
            show.list(&listed.tokens, &TOKENS)
        }
        Command::Revoke { name } => {
            segment(&name, "token")?;
            let answer = api
                .send(Method::DELETE, &format!("/v1/tokens/{name}"), String::new())
                .await?;
            show.done(
                &name,
                &answer,
                &format!("the token {name} is revoked: no node takes it from the next second on"),
            )
        }
        Command::Whoami => show.one(&api.get("/v1/whoami").await?, "name"),
        Command::Operator { .. } => unreachable!("it needs no node"),
    }
}

#[derive(Deserialize)]
struct Made {
    token: String,
}

#[derive(Deserialize)]
struct Listed {
    tokens: Vec<Box<RawValue>>,
}
