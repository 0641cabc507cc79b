//! `xcron token`: creates, lists and revokes API tokens, and prints the operator token of a cluster.
//!
//! The operator token is derived from the cluster secret, so it needs the secret's file and no node.

mod leaked;

use std::process::ExitCode;

use clap::Subcommand;
use clap::builder::{PossibleValuesParser, TypedValueParser};

use crate::exit::{CliError, Exit};
use crate::online::{Online, segment};
use crate::output::Show;
use crate::output::table::{Column, Table, rows};
use crate::secret::{SecretFile, cluster_secret};
use crate::{complain, print};
use xcron_client::Error;
use xcron_types::id::Namespace;
use xcron_types::json::Duration;
use xcron_types::tokens::{NewToken, Scope, Token};

const EXAMPLES: &str = "\
Examples:
  export XCRON_TOKEN=$(xcron token operator)             # on a node's machine: full access
  xcron token create deploy --scope write --expires 90d
  xcron token create billing --scope write --namespace billing
  xcron token list
  xcron token revoke deploy
  xcron token revoke admin --leaked --dry-run
  xcron token whoami";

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
    /// Create a token and print it, once; --namespace restricts it to that namespace
    Create {
        /// A name that says who uses the token
        name: String,
        /// read views tasks; write also changes them; operate also manages the cluster; admin also manages tokens
        #[arg(long, value_parser = scope_parser())]
        scope: Scope,
        /// The token's lifetime, such as 90d [default: unlimited, or that of your own token if it is restricted to a namespace]
        #[arg(long, value_name = "DURATION")]
        expires: Option<Duration>,
    },
    /// List tokens, without their secrets
    List,
    /// Revoke a token
    Revoke {
        /// The token's name
        name: String,
        /// Also revoke every token that this admin token may have created: all later ones within its reach, except yours
        #[arg(long)]
        leaked: bool,
        /// Only list the tokens that --leaked would revoke
        #[arg(long, requires = "leaked")]
        dry_run: bool,
    },
    /// Show the name and scope of the current token
    Whoami,
    /// Print the operator token, which is derived from the cluster secret and has full access
    Operator {
        #[command(flatten)]
        file: SecretFile,
    },
}

fn scope_parser() -> impl TypedValueParser<Value = Scope> {
    PossibleValuesParser::new(Scope::ALL.map(Scope::name)).try_map(|name| Scope::parse(&name).ok_or("unknown scope"))
}

const TOKENS: Table<Token> = Table {
    columns: &[
        Column::id("name", |token: &Token| token.name.clone()),
        Column::text("scope", |token: &Token| token.scope.clone()),
        Column::text("namespace", |token: &Token| {
            token.namespace.as_deref().unwrap_or("all").to_owned()
        }),
        Column::time("expires", |token: &Token| {
            token.expires_at.map_or("never".to_owned(), |at| at.to_string())
        }),
        Column::time("created", |token: &Token| token.created_at.to_string()).wide(),
    ],
    id: |token| token.name.clone(),
    if_empty: "no tokens; create one with 'xcron token create NAME --scope read'",
};

pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(execute(args))?;
    Ok(ExitCode::SUCCESS)
}

async fn execute(Args { command, online, show }: Args) -> anyhow::Result<()> {
    match command {
        Command::Create { name, scope, expires } => {
            let api = online.api()?;
            let new = NewToken {
                name,
                scope,
                namespace: api.requested_namespace().map(Namespace::parse).transpose()?,
                expires_in: expires,
            };
            let response = match api.sdk().create_token(&new).send().await {
                Err(error @ Error::Unknown { .. }) => return Err(may_exist(&new.name, error.into())),
                response => response?,
            };
            if !show.is_for_people() {
                return show.one(&response.body, "token");
            }
            print(&format!("{}\n", response.value.token))?;
            complain("save this token: it cannot be shown again. Commands read it from XCRON_TOKEN");
            Ok(())
        }
        Command::List => {
            let api = online.api()?;
            let response = api.narrowed(api.sdk().list_tokens()).raw().await?;
            show.table(&rows(&response.body, "tokens")?, &TOKENS)
        }
        Command::Revoke { name, leaked, dry_run } => {
            let api = online.api()?;
            let request = api.sdk().revoke_token(segment(&name, "token")?);
            if leaked {
                return leaked::revoke(&api, &name, dry_run, show).await;
            }

            let warning = leaked::warning(&api, &name).await;
            let response = api.narrowed(request).raw().await?;
            if let Some(warning) = warning {
                complain(&warning);
            }

            let message = format!("revoked token {name}; all nodes reject it within a second");
            show.done(&name, &response.body, &message)
        }
        Command::Whoami => show.one(&online.api()?.sdk().whoami().raw().await?.body, "name"),
        Command::Operator { file } => {
            // While the secret is being rotated, every node knows the first key.
            let token = cluster_secret(&file)?.operator_tokens().swap_remove(0);
            let body = serde_json::to_vec(&serde_json::json!({ "token": token }))?;
            show.done(&token, &body, &token)
        }
    }
}

/// Explains an `error` that leaves open whether the token `name` was created. No idempotency key helps there, because a
/// node cannot show a token twice.
pub(super) fn may_exist(name: &str, error: anyhow::Error) -> anyhow::Error {
    let text = format!("the token {name} may have been created, although nobody holds it");
    let advice = format!(
        "if 'xcron token list -o wide' shows that it was created just now, run 'xcron token revoke {name}'. Then repeat the command"
    );
    error.context(CliError::new(Exit::Unavailable, text).next(advice))
}
