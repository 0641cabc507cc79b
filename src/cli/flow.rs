//! `xcron flow`: shows and sets the limits of flows, and pauses them.

use std::convert::identity;
use std::time::Duration;

use clap::Subcommand;

use crate::complain;
use crate::exit::usage;
use crate::online::Api;
use crate::output::Show;
use crate::output::table::{Column, Table, optional, rows};
use crate::resource_write::{WriteMode, merge_patch};
use crate::values::{TimeFlag, future_time, on_node_clock};
use xcron_types::flows::{Flow, FlowActivity, FlowLimits, FlowList, FlowListQuery, PauseFlow};
use xcron_types::json::{ScheduleTime, Timestamp};

pub(super) const EXAMPLES: &str = "\
Examples:
  xcron flow set billing-api --rate 100/s --concurrency 20
  xcron flow set https://api.example --rate 10/m    # tasks with this target and no flow
  xcron flow set billing-api --concurrency 40       # keeps the rate
  xcron flow set billing-api --reset rate
  xcron flow set 'customer-*' --concurrency 2       # each matching flow separately
  xcron flow pause https://api.example --until 2h --note 'maintenance'
  xcron flow resume https://api.example
  xcron flow list
  xcron task list --flow billing-api";
const NAME: &str = "The flow's name, a pattern such as 'customer-*', or a target such as https://api.example:8443";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List flows with limits or recent callbacks, and their activity
    List,
    /// Show a flow's limits
    Show {
        #[arg(help = NAME)]
        name: String,
    },
    /// Set some of a flow's limits, and keep the others
    Set(Change),
    /// Change some of a flow's limits, as 'set' does
    Update(Change),
    /// Pause a flow, or all calls of a target; due runs wait until it is resumed
    Pause {
        #[arg(help = NAME)]
        name: String,
        /// The reason for the pause
        #[arg(long)]
        note: Option<String>,
        /// Resume automatically after a duration such as 2h, or at a time such as 2100-01-01T08:00:00Z; work becomes overdue only after that
        #[arg(long, value_name = "TIMESTAMP|DURATION", value_parser = future_time)]
        until: Option<TimeFlag<ScheduleTime>>,
    },
    /// Resume a paused flow
    Resume {
        #[arg(help = NAME)]
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct Change {
    #[arg(help = NAME)]
    name: String,
    #[command(flatten)]
    limits: Limits,
    /// Remove a limit; can be repeated
    #[arg(long, value_name = "OPTION", value_parser = ["rate", "concurrency"])]
    reset: Vec<String>,
    #[command(flatten)]
    mode: WriteMode,
}

#[derive(Debug, clap::Args)]
pub(super) struct Limits {
    /// Maximum callbacks per second, minute, hour or day: 100/s, 10/m, 5/h, 1/d
    #[arg(long)]
    rate: Option<String>,
    /// Maximum concurrent callbacks
    #[arg(long, value_name = "COUNT")]
    concurrency: Option<u64>,
}

impl From<Limits> for FlowLimits {
    fn from(limits: Limits) -> Self {
        Self {
            rate: limits.rate,
            concurrency: limits.concurrency.map(Into::into),
        }
    }
}

fn activity(flow: &Flow, cell: fn(&FlowActivity) -> String) -> String {
    optional(flow.activity.as_ref().map(cell))
}

/// The flow's adaptive limit, unless a `concurrency` replaces it.
fn adaptive_limit(flow: &Flow) -> Option<usize> {
    if flow.concurrency.is_some() && flow.pattern.is_none() {
        return None;
    }
    Some(flow.learned?.connect_limit)
}

const LEARNED: Table<Flow> = Table {
    columns: &[
        Column::id("flow", |flow: &Flow| flow.name.clone()),
        Column::text("connect limit per node", |flow: &Flow| optional(adaptive_limit(flow))),
        Column::text("batch bytes", |flow: &Flow| {
            optional(flow.learned.and_then(|learned| learned.batch_bytes))
        }),
    ],
    id: |flow| flow.name.clone(),
    if_empty: "",
};

const FLOWS: Table<Flow> = Table {
    columns: &[
        Column::id("name", |flow: &Flow| flow.name.clone()),
        Column::text("rate", |flow: &Flow| optional(flow.rate.as_ref())),
        Column::text("concurrency", |flow: &Flow| optional(flow.concurrency)),
        // `{:?}` keeps the `.0` of a whole number, as JSON does.
        Column::text("per second", |flow: &Flow| {
            activity(flow, |now| format!("{:?}", now.per_second))
        })
        .minor(),
        Column::text("in flight", |flow: &Flow| {
            activity(flow, |now| now.in_flight.to_string())
        })
        .minor(),
        Column::text("waiting", |flow: &Flow| activity(flow, |now| now.waiting.to_string())),
        Column::text("breaker", |flow: &Flow| activity(flow, |now| now.breaker.clone())).minor(),
        Column::time("paused", |flow: &Flow| {
            optional(flow.paused.as_ref().map(|pause| pause.at))
        }),
        Column::time("until", |flow: &Flow| {
            optional(flow.paused.as_ref().and_then(|pause| pause.until))
        }),
        Column::text("note", |flow: &Flow| {
            optional(flow.paused.as_ref().map(|pause| &pause.note))
        })
        .minor(),
    ],
    id: |flow| flow.name.clone(),
    if_empty: "no flows; set a limit with 'xcron flow set NAME --rate 100/s'",
};

pub(super) async fn online(api: &Api, show: Show, command: Command) -> anyhow::Result<()> {
    let client = api.sdk();
    match command {
        Command::List => {
            let query = FlowListQuery { activity: Some(true) };
            let response = client.list_flows().query(&query).raw().await?;
            show.table(&rows(&response.body, "flows")?, &FLOWS)?;
            let FlowList { mut flows } = serde_json::from_slice(&response.body)?;
            flows.retain(|flow| {
                adaptive_limit(flow)
                    .or(flow.learned.and_then(|it| it.batch_bytes))
                    .is_some()
            });
            if show.is_for_people() && !flows.is_empty() {
                crate::print(&LEARNED.render(flows, false))?;
            }
            Ok(())
        }
        Command::Show { name } => show.one(&client.get_flow(&name).raw().await?.body, "name"),
        Command::Set(change) | Command::Update(change) => {
            let patch = merge_patch(&FlowLimits::from(change.limits), &change.reset, identity)?;
            let response = change.mode.send(client.update_flow(&change.name, &patch)).await?;
            note_if_unused(api, &change.name).await;
            show.written(&response.body, "name")
        }
        Command::Pause { name, note, until } => {
            let until = on_node_clock(api, until).await?.map(absolute).transpose()?;
            let response = client.pause_flow(&name, &PauseFlow { note, until }).raw().await?;
            note_if_unused(api, &name).await;

            // A flow that was paused already keeps its end.
            let flow: Flow = serde_json::from_slice(&response.body)?;
            let message = match flow.paused.and_then(|pause| pause.until) {
                Some(until) => format!("paused {name}; due runs wait until {until}"),
                None => format!("paused {name}; due runs wait until 'xcron flow resume {name}'"),
            };
            show.done(&name, &response.body, &message)
        }
        Command::Resume { name } => {
            let response = client.resume_flow(&name).raw().await?;
            show.done(&name, &response.body, &format!("resumed {name}"))
        }
    }
}

fn absolute(time: ScheduleTime) -> anyhow::Result<Timestamp> {
    let message = "a flow has no time zone: add an offset to --until, as in 2100-01-01T08:00:00+08:00";
    time.timestamp().ok_or_else(|| usage(message))
}

/// A limit or a pause for a misspelled name would hold nothing back.
async fn note_if_unused(api: &Api, name: &str) {
    if xcron_core::flow::is_pattern(name) {
        return;
    }

    let request = api
        .auxiliary_client()
        .tasks()
        .list()
        .param(if name.contains("://") { "target" } else { "flow" }, name);
    let listed = tokio::time::timeout(Duration::from_secs(1), request.page_size(1).send()).await;
    if matches!(listed, Ok(Ok(page)) if page.value.tasks.is_empty() && page.value.incomplete.is_empty() && page.value.next_page_token.is_none())
    {
        complain(&format!(
            "note: no task uses the flow {name:?} yet; 'xcron flow list' shows those in use"
        ));
    }
}
