//! `xcron alert`: shows, sets and deletes alert rules.

use std::collections::BTreeMap;

use clap::Subcommand;
use serde_json::{Map, Value, json};

use crate::complain;
use crate::exit::usage;
use crate::online::{Api, segment};
use crate::output::Show;
use crate::output::table::{Column, Table, optional, rows};
use crate::resource::found;
use crate::resource_write::{WriteMode, merge_patch};
use xcron_types::alerts::{Alert, AlertConditions, AlertDefinition, AlertMatch, Removed, WhenFailed};
use xcron_types::common::{Label, Page};
use xcron_types::json::Duration;
use xcron_types::problem::Code;
use xcron_types::tasks::Filter;
use xcron_types::text::counted;
use xcron_types::v1::TaskPage;

pub(super) const EXAMPLES: &str = "\
Examples:
  xcron alert set failures --channel chat           # every failed run of the namespace
  xcron alert set billing --label team=billing --channel chat --failed-after 3
  xcron alert set clearing --task clearing --channel chat,mail --failed --no-success-for 26h
  xcron alert set quiet --namespace tests --ignore  # the operator does not hear of it
  xcron alert set failures --no-success-for 26h     # keeps the other conditions
  xcron alert list
  xcron alert delete billing";
const NAME: &str = "The rule's name";
/// The field of a rule that `-o id` prints.
const ID_FIELD: &str = "name";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List alert rules
    List,
    /// Show an alert rule
    Show {
        #[arg(help = NAME)]
        name: String,
    },
    /// Create an alert rule, or change some of its options; --channel and --task replace their lists
    ///
    /// A new rule without a condition reports failed, overdue and lost runs.
    Set(Change),
    /// Like 'set', but fails if the rule does not exist
    Update(Change),
    /// Delete an alert rule
    Delete {
        #[arg(help = NAME)]
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct Change {
    #[arg(help = NAME)]
    name: String,
    #[command(flatten)]
    fields: Fields,
    /// Remove a condition or another option; can be repeated
    #[arg(long, value_name = "OPTION", value_parser = RESETS)]
    reset: Vec<String>,
    #[command(flatten)]
    mode: WriteMode,
}

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(super) struct Fields {
    /// Send to this channel; repeat it or separate names with commas
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    channel: Vec<String>,
    /// Watch only tasks with this label; repeat it to require several [default: all tasks of the namespace]
    #[arg(long, value_name = "NAME=VALUE")]
    label: Vec<Label>,
    /// Watch only this task; repeat it or separate ids with commas
    #[arg(long, value_name = "ID", value_delimiter = ',', conflicts_with = "label")]
    task: Vec<String>,
    /// Report failed runs
    #[arg(long)]
    failed: bool,
    /// Report failed runs from this many consecutive failures of a task on
    #[arg(long, value_name = "COUNT")]
    failed_after: Option<u64>,
    /// Report runs that were skipped or cancelled although nobody asked for that
    #[arg(long)]
    lost: bool,
    /// Report runs and periods that are unfinished after their task's --overdue-after [default: true if failed runs are reported]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    overdue: Option<bool>,
    /// Report skipped runs
    #[arg(long)]
    skipped: bool,
    /// Report runs that start more than this after their due time
    #[arg(long, value_name = "DURATION")]
    late: Option<Duration>,
    /// Report jobs and requests that run longer than this
    #[arg(long, value_name = "DURATION")]
    running_longer_than: Option<Duration>,
    /// Report recurring tasks without a successful run for this long
    #[arg(long, value_name = "DURATION")]
    no_success_for: Option<Duration>,
    /// Also report the problems of the cluster, and work that no other rule reports [default: true for an operator's rule over all tasks of 'default']
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    cluster: Option<bool>,
    /// Send a few messages for each incident, instead of all events [default: true for chats and mail, false for webhooks]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    incidents: Option<bool>,
    /// Report nothing, and keep these tasks out of the rule that covers the cluster
    #[arg(long, conflicts_with = "channel")]
    ignore: bool,
    /// Shortest time between two messages; events in between go into one digest [default: 1m]
    #[arg(long, value_name = "DURATION")]
    digest: Option<Duration>,
}

/// The options that `--reset` accepts.
const RESETS: [&str; 12] = [
    "label",
    "task",
    "failed",
    "lost",
    "overdue",
    "skipped",
    "late",
    "running-longer-than",
    "no-success-for",
    "cluster",
    "incidents",
    "digest",
];

/// The path in a rule's definition of one of the [`RESETS`].
fn path_of(option: String) -> String {
    match option.as_str() {
        "digest" => option,
        "label" | "task" => format!("match.{option}s"),
        _ => format!("when.{option}"),
    }
}

impl Fields {
    /// Builds the alert rule that the flags describe. Fails if a label is given twice.
    fn definition(self) -> anyhow::Result<AlertDefinition> {
        let conditions = self.conditions();

        let mut labels = BTreeMap::new();
        for Label { name, value } in self.label {
            if labels.insert(name.clone(), value).is_some() {
                return Err(usage(format!(
                    "--label {name} is given twice, but a task has one value for it"
                )));
            }
        }
        let tasks = if self.task.is_empty() { None } else { Some(self.task) };

        let mut rule = AlertDefinition::default();
        rule.matches = AlertMatch { labels, tasks };
        rule.channels = self.channel;
        rule.when = conditions;
        rule.digest = self.digest;
        Ok(rule)
    }

    /// The rule's conditions, as the flags set them. `None` if no flag sets any, so that the server's defaults apply.
    fn conditions(&self) -> Option<AlertConditions> {
        let mut conditions = self.reported_run_events();
        conditions.overdue = self.overdue;
        conditions.cluster = self.cluster;
        conditions.incidents = self.incidents;
        conditions.ignore = self.ignore;

        let is_empty = conditions == AlertConditions::default();
        if is_empty { None } else { Some(conditions) }
    }

    /// The conditions that say which events of runs to report, as chosen by flags such as `--failed` and `--late`.
    fn reported_run_events(&self) -> AlertConditions {
        let after = self.failed_after.map(Into::into);
        let reports_failures = self.failed || after.is_some();

        let mut when = AlertConditions::default();
        when.failed = reports_failures.then_some(WhenFailed { after });
        when.skipped = self.skipped;
        when.late = self.late;
        when.running_longer_than = self.running_longer_than;
        when.no_success_for = self.no_success_for;
        when.lost = self.lost;
        when
    }
}

/// For a new rule, `--overdue=false` alone asks for the default events (failed, lost and overdue runs) without the
/// overdue ones. Once `overdue` is set, the server adds no default events, so this sets the other two.
fn add_default_events(when: &mut AlertConditions) {
    let mut without_events = AlertConditions::default();
    without_events.overdue = Some(false);
    without_events.cluster = when.cluster;
    without_events.incidents = when.incidents;

    if *when == without_events {
        when.failed = Some(WhenFailed::default());
        when.lost = true;
    }
}

fn watched(alert: &Alert) -> String {
    let AlertMatch { labels, tasks } = &alert.definition.matches;
    let labels = labels.iter().map(|(name, value)| format!("{name}={value}"));
    let all: Vec<String> = labels.chain(tasks.iter().flatten().cloned()).collect();
    if !all.is_empty() {
        all.join(", ")
    } else if alert.definition.when.is_some_and(|when| when.fallback) {
        "(all others)".to_owned()
    } else {
        "(all)".to_owned()
    }
}

/// Summarises a rule's conditions for a table cell.
fn describe_conditions(alert: &Alert) -> String {
    let when = alert.definition.when.unwrap_or_default();

    let mut parts = Vec::new();
    if let Some(failed) = when.failed {
        let failures_in_a_row = failed.after.map(|count| count.0);
        parts.push(match failures_in_a_row {
            Some(count @ 2..) => format!("failed {count} times"),
            _ => "failed".to_owned(),
        });
    }
    if when.lost {
        parts.push("lost".to_owned());
    }
    // `overdue` is on by default in a rule that reports failures, so show it also when it is turned off.
    match when.overdue {
        Some(true) => parts.push("overdue".to_owned()),
        Some(false) => parts.push("not overdue".to_owned()),
        None => {}
    }
    if when.ignore {
        parts.push("ignored".to_owned());
    }
    if when.skipped {
        parts.push("skipped".to_owned());
    }

    parts.extend(when.late.map(|time| format!("{time} late")));
    parts.extend(when.running_longer_than.map(|time| format!("running for {time}")));
    parts.extend(when.no_success_for.map(|time| format!("no success for {time}")));
    parts.join(", ")
}

const ALERTS: Table<Alert> = Table {
    columns: &[
        Column::id("name", |alert: &Alert| alert.name.clone()),
        Column::text("tasks", watched),
        Column::text("when", describe_conditions),
        Column::text("channels", |alert: &Alert| alert.definition.channels.join(", ")),
        Column::text("digest", |alert: &Alert| optional(alert.definition.digest)).minor(),
    ],
    id: |alert| alert.name.clone(),
    if_empty: "no alert rules; create one with 'xcron alert set NAME --channel CHANNEL'",
};

/// Runs one `xcron alert` subcommand against a node.
pub(super) async fn online(api: &Api, show: Show, command: Command) -> anyhow::Result<()> {
    let client = api.sdk();
    match command {
        Command::List => {
            let response = client.list_alerts().raw().await?;
            show.table(&rows(&response.body, "alerts")?, &ALERTS)
        }
        Command::Show { name } => {
            let response = client.get_alert(checked_name(&name)?).raw().await?;
            show.one(&response.body, ID_FIELD)
        }
        Command::Set(change) => {
            let request = api.auxiliary_client().get_alert(checked_name(&change.name)?);
            let stored = found(request.await)?;
            write_rule(api, show, change, stored.map(|rule| rule.definition)).await
        }
        Command::Update(change) => {
            let stored = api.auxiliary_client().get_alert(checked_name(&change.name)?).await?;
            write_rule(api, show, change, Some(stored.definition)).await
        }
        Command::Delete { name } => {
            let response = client.delete_alert(checked_name(&name)?).raw().await?;
            let removed: Removed = serde_json::from_slice(&response.body)?;

            // A Raft group that has no leader cannot confirm the change, and keeps the old rules until it has one.
            warn_if_groups_use_old_rules(&removed.unconfirmed_groups);
            show.done(&name, &response.body, &format!("deleted {name}"))
        }
    }
}

/// Creates an alert rule or changes the `stored` one, and prints it. Warns if the rule used to cover all tasks and no
/// longer does, or if it names tasks or labels that do not exist.
async fn write_rule(api: &Api, show: Show, change: Change, stored: Option<AlertDefinition>) -> anyhow::Result<()> {
    let given = change.fields.definition()?;
    let covered_all_tasks = stored
        .as_ref()
        .is_some_and(|rule| rule.matches == AlertMatch::default());
    let is_narrowing = covered_all_tasks && given.matches != AlertMatch::default();

    let request = match &stored {
        Some(stored) => api
            .sdk()
            .update_alert(&change.name, &patch_of(&given, &change.reset, stored)?),
        None => api
            .sdk()
            .put_alert(&change.name, &new_rule(given, &change.name, &change.reset)?),
    };
    let response = change.mode.send(request).await?;
    let alert: Alert = serde_json::from_slice(&response.body)?;

    // A Raft group that has no leader cannot confirm the change, and keeps the old rules until it has one.
    warn_if_groups_use_old_rules(&alert.unconfirmed_groups);
    if is_narrowing {
        complain("warning: this rule covered all tasks; nobody hears of the others unless another rule covers them");
    }
    warn_of_unknown_tasks_or_labels(api, alert.definition.matches).await;
    show.written(&response.body, ID_FIELD)
}

fn new_rule(mut given: AlertDefinition, name: &str, resets: &[String]) -> anyhow::Result<AlertDefinition> {
    let is_ignoring = given.when.is_some_and(|when| when.ignore);
    if !resets.is_empty() || (given.channels.is_empty() && !is_ignoring) {
        return Err(usage(format!(
            "there is no alert rule {name} yet: to create it, pass --channel or --ignore, and no --reset"
        )));
    }

    if let Some(when) = &mut given.when {
        add_default_events(when);
    }
    Ok(given)
}

/// Builds the merge patch for the `stored` rule. A rule either ignores its tasks or has channels and conditions, so
/// the one replaces the other.
fn patch_of(given: &AlertDefinition, resets: &[String], stored: &AlertDefinition) -> anyhow::Result<Value> {
    let mut patch = merge_patch(given, resets, path_of)?;

    if given.when.is_some_and(|when| when.ignore) {
        patch["channels"] = json!([]);
        for condition in json!(stored.when).as_object().into_iter().flat_map(Map::keys) {
            // Indexing adds a missing field as null.
            let _ = &mut patch["when"][condition];
        }
    } else if stored.channels.is_empty() && !given.channels.is_empty() {
        match given.when {
            Some(_) => patch["when"]["ignore"] = Value::Null,
            None => patch["when"] = Value::Null,
        }
    }
    Ok(patch)
}

/// Warns if an alert rule names tasks or labels that do not exist. Creating a rule before its tasks is allowed, but a
/// typo would keep the rule silent forever. The check is only advice, so a failed request is ignored.
async fn warn_of_unknown_tasks_or_labels(api: &Api, matches: AlertMatch) {
    for id in matches.tasks.iter().flatten() {
        let task = api.auxiliary_client().tasks().get(id).await;
        if task.is_err_and(|error| error.code() == Some(&Code::TaskNotFound)) {
            complain(&format!("warning: there is no task {id} yet"));
        }
    }

    if matches.labels.is_empty() {
        return;
    }
    let labels = matches.labels.into_iter().map(|(name, value)| Label { name, value });
    let filter = Filter {
        label: labels.collect(),
        ..Filter::default()
    };

    // A page can be empty although more pages follow, so an empty page proves nothing unless it is the last.
    let first_page = api.auxiliary_client().tasks().list().query(&filter).page_size(1).await;
    let is_empty = |page: TaskPage| page.next_page_token().is_none() && page.into_items().is_empty();
    if first_page.is_ok_and(is_empty) {
        complain("warning: no task has these labels yet");
    }
}

fn warn_if_groups_use_old_rules(unconfirmed_groups: &[u16]) {
    if let count @ 1.. = unconfirmed_groups.len() {
        complain(&format!(
            "warning: the change is stored, but the old rules still apply in {} without a leader; see 'xcron cluster status'",
            counted(count as u64, "group")
        ));
    }
}

fn checked_name(name: &str) -> anyhow::Result<&str> {
    segment(name, "alert rule")
}
