//! `xcron task list`: lists the tasks of the cluster.

use crate::complain;
use crate::online::Api;
use crate::output::Show;
use crate::output::table::{Column, Table, optional};
use crate::task::paging::Items;
use crate::task::schedule;
use xcron_types::common::Label;
use xcron_types::tasks::{Filter, KindFilter, ListOrder};
use xcron_types::timers::key_label;
use xcron_types::v1::{self, Health, StatusFilter, TaskInfo};

#[derive(Debug, clap::Args)]
pub(super) struct List {
    /// Only `pending`, `paused` or `finished` tasks
    #[arg(long)]
    status: Option<StatusFilter>,
    /// Only `scheduled`, `running`, `retrying`, `failing`, `paused`, `succeeded`, `failed` or `skipped` tasks
    #[arg(long)]
    health: Option<Health>,
    /// Only tasks with open failures ('xcron runs --failed' lists the runs)
    #[arg(long)]
    failed: bool,
    /// Only tasks whose id starts with this prefix
    #[arg(long)]
    prefix: Option<String>,
    /// Only tasks whose id or name contains this text
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only the transactional timer with this key; unlike --search, this is fast among millions of tasks
    #[arg(long, value_name = "KEY")]
    timer: Option<String>,
    /// Only tasks with this label, such as team=billing; can be repeated
    #[arg(long = "label", value_name = "NAME=VALUE")]
    labels: Vec<Label>,
    /// Only `periodic` (recurring) or `one_shot` tasks
    #[arg(long)]
    kind: Option<KindFilter>,
    /// Only tasks whose callback has this scheme, host and port
    #[arg(long, value_name = "URL")]
    target: Option<String>,
    /// Only tasks in this flow
    #[arg(long, value_name = "NAME")]
    flow: Option<String>,
    /// Only tasks that 'xcron apply' has made for this owner
    #[arg(long, value_name = "NAME")]
    owner: Option<String>,
    /// Sort by the start of the next run, including jitter; leaves out paused and finished tasks
    #[arg(long)]
    due: bool,
    /// Maximum number of tasks to list
    #[arg(long, default_value_t = 50, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

const TASKS: Table<TaskInfo> = table(&columns(Column::text("status", status)));
/// A terminal gets the health instead of the status. The columns of a pipe are stable.
const TASKS_WITH_HEALTH: Table<TaskInfo> = table(&columns(Column::text("health", health)));

const fn table(columns: &'static [Column<TaskInfo>]) -> Table<TaskInfo> {
    Table {
        columns,
        id: |task| task.id.clone(),
        if_empty: "no tasks",
    }
}

const fn columns(state: Column<TaskInfo>) -> [Column<TaskInfo>; 12] {
    [
        Column::id("id", |task| task.id.clone()),
        state,
        Column::lines("schedule", |task, times| {
            vec![schedule::summary(&task.definition.schedule, times)]
        }),
        Column::time("next due", |task| optional(task.next_due_at)),
        Column::text("delivered", |task: &TaskInfo| task.counts.delivered.to_string()).minor(),
        Column::text("failed", |task| task.counts.failed.to_string()),
        Column::text("skipped", |task: &TaskInfo| task.counts.skipped.to_string()).minor(),
        Column::text("callback", |task: &TaskInfo| task.definition.callback.url.clone()).minor(),
        Column::text("name", |task: &TaskInfo| optional(task.definition.name.as_ref())).wide(),
        Column::text("labels", labels).wide(),
        Column::text("revision", |task: &TaskInfo| task.revision.to_string()).wide(),
        Column::time("created", |task: &TaskInfo| task.created_at.to_string()).wide(),
    ]
}

impl List {
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let mut labels = self.labels;
        if let Some(key) = &self.timer {
            // The server reads the index of the first label.
            labels.insert(0, key_label(key));
        }

        let filter = Filter {
            status: self.status,
            health: self.health,
            id_prefix: self.prefix,
            search: self.search,
            label: labels,
            target: self.target,
            flow: self.flow,
            owner: self.owner,
            kind: self.kind,
            failed: self.failed.then_some(true),
            order: self.due.then_some(ListOrder::Due),
            ..Filter::default()
        };
        let mut tasks = Items::read(api.sdk().tasks().list().query(&filter), "tasks", self.limit).await?;
        for row in &mut tasks.rows {
            row.zone = schedule::zone(&row.value.definition.schedule).map(str::to_owned);
            // With jitter, the due time looks overdue and out of order. Only an unsorted pipe keeps it.
            if self.due || show.is_interactive() {
                row.value.next_due_at = row.value.next_start();
            }
        }
        tasks.print(
            show,
            if show.is_interactive() {
                &TASKS_WITH_HEALTH
            } else {
                &TASKS
            },
        )?;

        if self.timer.is_some() && tasks.rows.is_empty() {
            complain(
                "a cancelled timer is deleted at once, and a finished one after its retention or its history. A timer \
                 that was stored without a label for its key is found only by --search",
            );
        }
        Ok(())
    }
}

fn status(task: &TaskInfo) -> String {
    let status = if task.paused.is_some() {
        "paused"
    } else {
        task.status.name()
    };
    status.to_owned()
}

fn health(task: &TaskInfo) -> String {
    if let Some(state) = task.state_beyond_health() {
        return crate::output::words::state_name(state);
    }

    match task.health {
        v1::Health::Unknown => status(task),
        v1::Health::Failing if task.consecutive_failures > 1 => format!("failing ({}x)", task.consecutive_failures),
        health => health.to_string(),
    }
}

fn labels(task: &TaskInfo) -> String {
    let labels = Some(&task.definition.labels).filter(|labels| !labels.is_empty());
    optional(labels.and_then(|labels| serde_json::to_string(labels).ok()))
}
