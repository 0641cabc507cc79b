//! `xcron audit`: lists who has changed what, through any node.

use std::process::ExitCode;

use crate::complain;
use crate::exit::{CliError, Exit};
use crate::online::{Api, Online};
use crate::output::Show;
use crate::output::table::{Column, Table, optional};
use crate::runs::flag_to_timestamp;
use crate::task::paging::Items;
use crate::values::{TimeFlag, past_time};
use xcron_types::audit::{AuditEntry, AuditFilter, AuditLog, MissingNode, MissingReason};
use xcron_types::json::ScheduleTime;
use xcron_types::text::escaped;

const EXAMPLES: &str = "\
Examples:
  xcron audit                                    the latest changes
  xcron audit --task clearing --since 30d
  xcron audit --who alice --search delete
  xcron audit --kind refused -o wide

Lists all namespaces, unless you name one. Writes to timers are recorded only with the setting audit_writes.
Each node keeps its own entries, and takes them along when it leaves the cluster.";

/// Arguments of `xcron audit`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// List changes, reads that need the scope admin, or refused requests
    #[arg(long, default_value = "change", value_parser = ["change", "read", "refused", "all"])]
    kind: String,
    /// Only requests whose token or person contains this text
    #[arg(long, value_name = "NAME")]
    who: Option<String>,
    /// Only entries of this task
    #[arg(long, value_name = "ID")]
    task: Option<String>,
    /// Only entries that contain this text, in any case
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only requests to the node with this name or id
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Only entries since this time, or within this duration, such as 30d
    #[arg(long, value_name = "TIMESTAMP|DURATION", value_parser = past_time)]
    since: Option<TimeFlag<ScheduleTime>>,
    /// Only entries before this time, or more than this duration ago
    #[arg(long, value_name = "TIMESTAMP|DURATION", value_parser = past_time)]
    until: Option<TimeFlag<ScheduleTime>>,
    /// Maximum number of entries to list
    #[arg(long, default_value_t = 50, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(flatten)]
    online: Online,
    #[command(flatten)]
    show: Show,
}

const ENTRIES: Table<AuditEntry> = Table {
    columns: &[
        Column::time("time", |entry| entry.at.to_string()),
        Column::text("who", |entry| optional(entry.who.as_ref())),
        Column::text("action", |entry| entry.action.clone()),
        Column::text("namespace", |entry: &AuditEntry| optional(entry.namespace.as_ref())).minor(),
        Column::text("subject", subject),
        Column::text("result", |entry| entry.result.clone()),
        Column::text("node", |entry: &AuditEntry| optional(entry.node.as_ref())).minor(),
        Column::text("details", |entry: &AuditEntry| optional(entry.what.as_ref())).minor(),
        Column::text("from", |entry: &AuditEntry| optional(entry.from.as_ref())).wide(),
        Column::text("call", |entry: &AuditEntry| format!("{} {}", entry.method, entry.path)).wide(),
        Column::id("request", |entry: &AuditEntry| entry.request.clone()).wide(),
    ],
    id: |entry| entry.request.clone(),
    if_empty: "no entries",
};

/// Returns the subject of the request: a task, the filter of a bulk action, or else its path.
fn subject(entry: &AuditEntry) -> String {
    match (&entry.task, entry.filter.as_deref()) {
        (Some(task), _) => task.clone(),
        (None, Some("")) => "all tasks".to_owned(),
        (None, Some(filter)) => filter.to_owned(),
        (None, None) => entry.path.clone(),
    }
}

pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(args.list(&args.online.api()?))?;
    Ok(ExitCode::SUCCESS)
}

impl Args {
    async fn list(&self, api: &Api) -> anyhow::Result<()> {
        let task = self.task.as_deref();
        let filter = AuditFilter {
            // `all` is no kind, and so selects none.
            kind: self.kind.parse().ok(),
            who: self.who.clone(),
            task: self.task.clone(),
            in_namespace: api.namespace.as_ref().map(ToString::to_string),
            search: self.search.clone(),
            node: self.node.clone(),
            since: flag_to_timestamp(api, self.show, task, self.since).await?,
            until: flag_to_timestamp(api, self.show, task, self.until).await?,
        };

        let mut omitted = 0;
        let mut missing_nodes: Vec<MissingNode> = Vec::new();
        let on_page = |page: &AuditLog| {
            omitted = page.omitted;
            for missing in &page.missing_nodes {
                if !missing_nodes.contains(missing) {
                    missing_nodes.push(missing.clone());
                }
            }
        };
        let entries = Items::read_with(api.sdk().audit().query(&filter), "entries", self.limit, on_page).await?;

        self.show.table(&entries.rows, &ENTRIES)?;
        if entries.has_more {
            complain("there may be more: raise --limit to see them");
        } else if omitted > 0 {
            complain(&format!(
                "{omitted} older entries are no longer listed: see audit.log and refused.log in the nodes' data directories"
            ));
        }
        require_all_nodes(&missing_nodes)
    }
}

/// Names the nodes whose entries are missing. Fails unless they have all left the cluster, which nobody can change.
fn require_all_nodes(missing_nodes: &[MissingNode]) -> anyhow::Result<()> {
    for MissingNode { node, reason } in missing_nodes {
        let why = match reason {
            MissingReason::OtherRelease => "it runs another release. Finish the upgrade, or read its audit.log",
            MissingReason::Starting => "it is still reading its files. Try again",
            MissingReason::Unreadable => "it cannot read its files. Its log says why",
            MissingReason::Left => "it has left the cluster",
            MissingReason::NotResponding | MissingReason::Unknown => "it does not respond",
        };
        complain(&escaped(&format!("entries of node {node} are missing: {why}")));
    }

    let has_left = |missing: &MissingNode| missing.reason == MissingReason::Left;
    if missing_nodes.iter().all(has_left) {
        return Ok(());
    }
    let error = CliError::new(Exit::Unavailable, "incomplete result: not every node could be read");
    Err(error.next("'xcron cluster status' shows the nodes").into())
}
