//! `xcron namespace`: shows and sets the quotas of namespaces.

use std::convert::identity;

use clap::Subcommand;

use crate::online::Api;
use crate::output::Show;
use crate::output::table::{Column, Table, optional, rows};
use crate::resource_write::{WriteMode, merge_patch};
use xcron_types::id::Namespace;
use xcron_types::namespaces::{NamespaceStatus, SetQuota};

pub(super) const EXAMPLES: &str = "\
Examples:
  xcron namespace set billing --pending 1000000 --creates-per-second 500
  xcron namespace set billing --pending 2000000    # keeps the other limits
  xcron namespace show billing
  xcron namespace set billing --reset pending
  xcron namespace set-default --attempts-per-second 500 --callbacks-in-flight 200
  xcron task list --namespace billing";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List namespaces with quotas, or your token's namespace, and the limits in effect
    List,
    /// Show a namespace's quota and usage
    Show {
        /// The namespace's name
        name: Namespace,
    },
    /// Set some limits of a namespace's quota, and keep the others
    Set(NamedChange),
    /// Change some limits of a namespace's quota, as 'set' does
    Update(NamedChange),
    /// Show the default quota
    ShowDefault,
    /// Set some of the limits for namespaces that do not set their own, and keep the others
    SetDefault(Change),
    /// Change some limits of the default quota, as 'set-default' does
    UpdateDefault(Change),
}

#[derive(Debug, clap::Args)]
pub(super) struct NamedChange {
    /// The namespace's name
    name: Namespace,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, clap::Args)]
pub(super) struct Change {
    #[command(flatten)]
    limits: Limits,
    /// Remove a limit; can be repeated
    #[arg(long, value_name = "OPTION", value_parser = LIMIT_NAMES)]
    reset: Vec<String>,
    #[command(flatten)]
    mode: WriteMode,
}

const LIMIT_NAMES: [&str; 5] = [
    "pending",
    "creates-per-second",
    "task-bytes",
    "attempts-per-second",
    "callbacks-in-flight",
];

#[derive(Debug, clap::Args)]
pub(super) struct Limits {
    /// Maximum pending tasks
    #[arg(long, value_name = "COUNT")]
    pending: Option<u64>,
    /// Maximum tasks created per second
    #[arg(long, value_name = "COUNT")]
    creates_per_second: Option<u64>,
    /// Maximum size of a task, including its URL, headers and body
    #[arg(long, value_name = "BYTES", value_parser = xcron_types::units::read_bytes)]
    task_bytes: Option<u64>,
    /// Maximum attempts started per second, across the cluster
    #[arg(long, value_name = "COUNT")]
    attempts_per_second: Option<u64>,
    /// Maximum concurrent callbacks, across the cluster; each node's share is rounded up
    #[arg(long, value_name = "COUNT")]
    callbacks_in_flight: Option<u64>,
}

impl From<Limits> for SetQuota {
    fn from(limits: Limits) -> Self {
        Self {
            pending: limits.pending.map(Into::into),
            creates_per_second: limits.creates_per_second.map(Into::into),
            task_bytes: limits.task_bytes.map(Into::into),
            attempts_per_second: limits.attempts_per_second.map(Into::into),
            callbacks_in_flight: limits.callbacks_in_flight.map(Into::into),
        }
    }
}

const NAMESPACES: Table<NamespaceStatus> = Table {
    columns: &[
        Column::id("name", |space| space.name.clone()),
        Column::text("pending", |space| optional(space.pending)),
        Column::text("most pending", |space| optional(space.limits().pending)),
        Column::text("creates/s", |space| optional(space.limits().creates_per_second)),
        Column::text("bytes a task", |space| optional(space.limits().task_bytes)),
        Column::text("most attempts/s", |space| optional(space.limits().attempts_per_second)),
        Column::text("most in flight", |space| optional(space.limits().callbacks_in_flight)),
    ],
    id: |space| space.name.clone(),
    if_empty: "no namespace has a quota or a pending task; set a quota with 'xcron namespace set NAME --pending 1000000', or see 'xcron namespace show-default'",
};

pub(super) async fn online(api: &Api, show: Show, command: Command) -> anyhow::Result<()> {
    let client = api.sdk();
    match command {
        Command::List => {
            let response = api
                .narrowed(client.list_namespaces().param("count", true))
                .raw()
                .await?;
            show.table(&rows(&response.body, "namespaces")?, &NAMESPACES)
        }
        Command::Show { name } => {
            let response = api.narrowed(client.get_namespace(name.as_str())).raw().await?;
            show.one(&response.body, "name")
        }
        Command::Set(NamedChange { name, change }) | Command::Update(NamedChange { name, change }) => {
            let patch = merge_patch(&SetQuota::from(change.limits), &change.reset, identity)?;
            let response = change.mode.send(client.update_namespace(name.as_str(), &patch)).await?;
            show.written(&response.body, "name")
        }
        Command::ShowDefault => {
            api.refuse_namespace_for_default()?;
            show.one(&client.get_default_quota().raw().await?.body, "quota")
        }
        Command::SetDefault(change) | Command::UpdateDefault(change) => {
            api.refuse_namespace_for_default()?;
            let patch = merge_patch(&SetQuota::from(change.limits), &change.reset, identity)?;
            let response = change.mode.send(client.update_default_quota(&patch)).await?;
            show.written(&response.body, "quota")
        }
    }
}
