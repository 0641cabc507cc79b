//! Lists, retries and resolves the failed runs of all tasks.

use std::collections::{BTreeMap, BTreeSet};

use clap::ArgGroup;

use crate::exit::{CliError, Exit, usage};
use crate::online::Api;
use crate::output::Show;
use crate::output::table::{Column, Table, optional, rows};
use crate::task::attempts::{excerpt, format_run};
use crate::task::history::open_failure;
use crate::task::paging::{Items, require_all_groups};
use crate::task::retry::{Retry, many, only_unfinished};
use crate::task::schedule::look_up_zone;
use crate::values::{TimeFlag, on_node_clock, past_timestamp, period_label};
use crate::{complain, print};
use xcron_client::Request;
use xcron_types::common::Label;
use xcron_types::failures::{ResolveRequest, RetryRunsRequest};
use xcron_types::fires::{Attempt, FailedPage, Fire, FireRef, RedriveRequest};
use xcron_types::json::Bounded;
use xcron_types::limits::LIST_TASKS_MAX;
use xcron_types::text::escaped;

/// The runs of one task are written one after another, so a larger page could outlast its request on a busy node.
const WRITES_PER_PAGE: u64 = 25;

/// The open failures that `xcron task resolve` closes.
#[derive(Debug, clap::Args)]
pub(super) struct ResolveSelection {
    /// Task id; if the task has several open failures, add a webhook-id from 'xcron runs --failed'
    #[arg(num_args = 1..=2, value_names = ["ID", "WEBHOOK-ID"], required_unless_present = "since", conflicts_with = "since")]
    pub(super) run: Vec<String>,
    #[command(flatten)]
    filter: FilterFlags,
    /// List the runs without resolving them
    #[arg(long)]
    dry_run: bool,
}

/// Arguments of `xcron task retry`: one run of a task, or all unfinished runs that match the selectors.
#[derive(Debug, clap::Args)]
#[command(after_help = RETRY_EXAMPLES)]
#[command(group(ArgGroup::new("runs").required(true).multiple(true).arg("run").args(SELECTORS)))]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(super) struct RetryArgs {
    /// Task id; if the task has several open failures, add a webhook-id from 'xcron runs --failed'
    #[arg(num_args = 1..=2, value_names = ["ID", "WEBHOOK-ID"], conflicts_with_all = SELECTORS)]
    run: Vec<String>,
    /// All waiting runs and open failures of the namespace
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    filter: FilterFlags,
    /// Only open failures from before this time, and waiting runs that were due before it
    #[arg(long, value_name = "TIMESTAMP|DURATION", value_parser = past_timestamp)]
    until: Option<TimeFlag>,
    /// List the runs without retrying them
    #[arg(long)]
    dry_run: bool,
    /// Also retry the selected runs whose work may be done: those in doubt, and at-most-once runs that were sent
    #[arg(long, conflicts_with = "run")]
    in_doubt: bool,
    /// The period to retry, such as 2027-03-02
    #[arg(long, value_name = "LABEL", value_parser = period_label, conflicts_with_all = SELECTORS)]
    period: Option<String>,
    /// Follow the run, print its response or output, and exit with 1 unless it succeeds
    #[arg(long, conflicts_with = "dry_run", conflicts_with_all = SELECTORS)]
    wait: bool,
}

const SELECTORS: [&str; 5] = ["all", "label", "target", "since", "until"];

const RETRY_EXAMPLES: &str = "\
Examples:
  xcron task retry clearing --wait
  xcron task retry clearing --period 2027-03-02
  xcron task retry --label team=billing --dry-run
  xcron task retry --target https://shop.example --since 24h

This sends open failures again, and brings forward runs that are waiting for their next attempt.
Each run keeps its webhook-id. Name the run or its period if its job may have done its work.";

impl RetryArgs {
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        if self.run.is_empty() {
            return self.retry_selected(api, show).await;
        }

        let (id, run_id_or_period) = match (&self.run[..], self.period) {
            ([id], period) => (id.clone(), period),
            ([id, name], None) => (id.clone(), Some(period_label(name).unwrap_or_else(|_| name.clone()))),
            _ => return Err(usage("name one run, by its webhook-id or by --period")),
        };
        Retry {
            id,
            run_id_or_period,
            wait: self.wait,
            dry_run: self.dry_run,
        }
        .run(api, show)
        .await
    }

    async fn retry_selected(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let mut request = RetryRunsRequest::default();
        request.all = self.all;
        request.label.clone_from(&self.filter.label);
        request.target.clone_from(&self.filter.target);
        request.since = on_node_clock(api, self.filter.since).await?;
        request.until = on_node_clock(api, self.until).await?;
        request.in_doubt = self.in_doubt;
        request.dry_run = self.dry_run;

        let first_page = api.sdk().retry_runs(&request).send().await?;
        many::follow(api, show, request, first_page).await
    }
}

#[derive(Debug, clap::Args)]
struct FilterFlags {
    /// Only runs that failed since this time, or within this duration, such as 24h
    #[arg(long, value_name = "TIMESTAMP|DURATION", value_parser = past_timestamp)]
    since: Option<TimeFlag>,
    /// Only runs of tasks with this label, such as team=billing
    #[arg(long, value_name = "NAME=VALUE")]
    label: Option<Label>,
    /// Only runs whose callback has this scheme, host and port
    #[arg(long, value_name = "URL")]
    target: Option<String>,
}

type FailedFire = xcron_types::fires::FailedFire;

const FAILED: Table<FailedFire> = Table {
    columns: &[
        Column::id("task", |run| run.task.clone()),
        Column::time("due", |run: &FailedFire| run.outcome.due_at.to_string()).minor(),
        Column::text("reason", reason),
        Column::text("attempts", |run: &FailedFire| run.outcome.attempts.to_string()).minor(),
        Column::time("failed", |run: &FailedFire| run.outcome.at.to_string()).minor(),
        Column::id("webhook-id", |run| optional(run.outcome.fire_id.as_ref())),
        Column::text("trigger", |run: &FailedFire| run.outcome.trigger.to_string()).wide(),
        Column::text("revision", |run: &FailedFire| run.outcome.revision.to_string()).wide(),
    ],
    id: |run| optional(run.outcome.fire_id.as_ref()),
    if_empty: "no failed runs",
};

/// A failed run, and the start of its last response.
type Explained = (FailedFire, String);

/// For a terminal.
const WITH_RESPONSES: Table<Explained> = Table {
    columns: &[
        Column::id("task", |(run, _)| run.task.clone()),
        Column::time("due", |(run, _): &Explained| run.outcome.due_at.to_string()),
        Column::text("reason", |(run, _)| reason(run)),
        Column::text("attempts", |(run, _): &Explained| run.outcome.attempts.to_string()).minor(),
        Column::time("failed", |(run, _): &Explained| run.outcome.at.to_string()).minor(),
        Column::id("webhook-id", |(run, _): &Explained| {
            optional(run.outcome.fire_id.as_ref())
        })
        .minor(),
        Column::text("trigger", |(run, _): &Explained| run.outcome.trigger.to_string()).wide(),
        Column::text("revision", |(run, _): &Explained| run.outcome.revision.to_string()).wide(),
        Column::text("response", |(_, response)| response.clone()),
    ],
    id: |(run, _)| optional(run.outcome.fire_id.as_ref()),
    if_empty: "no failed runs",
};

const RESOLVED: Table<FireRef> = Table {
    columns: &[
        Column::id("task", |run| run.task.clone()),
        Column::id("webhook-id", |run| run.fire_id.clone()),
    ],
    id: |run| run.fire_id.clone(),
    if_empty: "no failed runs",
};

fn reason(FailedFire { outcome, .. }: &FailedFire) -> String {
    let doubt = if outcome.in_doubt { ", in doubt" } else { "" };
    let reason = format!("{}{doubt}", outcome.reason);

    if let Some(period) = &outcome.period {
        format!("{reason} (period {period})")
    } else if outcome.dues > 1 {
        format!("{reason} and {} more", outcome.dues - 1)
    } else {
        reason
    }
}

/// Prints the failed runs that `request` lists.
pub(crate) async fn list(
    api: &Api,
    show: Show,
    request: Request<FailedPage>,
    limit: u32,
    responses: bool,
) -> anyhow::Result<()> {
    let mut runs = Items::read(request, "fires", limit).await?;
    let mut zones = BTreeMap::new();
    for run in &mut runs.rows {
        let id = &run.value.task;
        if !zones.contains_key(id) {
            zones.insert(id.clone(), look_up_zone(api, show, id).await);
        }
        run.zone.clone_from(&zones[id]);
    }
    if runs.rows.is_empty() || !(responses || show.is_interactive()) {
        return runs.print(show, &FAILED);
    }
    let mut histories = BTreeMap::new();
    let mut rows = Vec::new();
    for run in std::mem::take(&mut runs.rows) {
        let id = &run.value.task;
        if !histories.contains_key(id) {
            histories.insert(id.clone(), latest_runs(api, id).await);
        }
        let last = Vec::from_iter(last_attempt(api, &run.value, &histories[id]).await);
        if !show.is_for_people() {
            rows.push(run.map(|run| (run, String::new())).with_field("log", &last)?);
        } else if responses {
            let (times, outcome) = (show.times(run.zone.as_deref()), &run.value.outcome);
            let heading = format!(
                "{id}, run due {}: failed ({})",
                times.format(outcome.due_at),
                outcome.reason
            );
            print(&format_run(&heading, &last, &times))?;
        } else {
            rows.push(run.map(|run| (run, excerpt(&last))));
        }
    }
    if !rows.is_empty() {
        show.table(&rows, &WITH_RESPONSES)?;
    }
    runs.finish()
}

/// The list of failed runs has no responses, so they come from each task's history. Without it the runs are still listed.
async fn latest_runs(api: &Api, id: &str) -> Vec<Fire> {
    match api.sdk().list_fires(id).page_size(LIST_TASKS_MAX).await {
        Ok(page) => page.fires,
        Err(error) => {
            complain(&escaped(&format!("cannot read the responses of {id}: {error}")));
            Vec::new()
        }
    }
}

/// The last attempt of a failed run. It is requested separately if the run is older than its task's `latest` runs.
async fn last_attempt(api: &Api, run: &FailedFire, latest: &[Fire]) -> Option<Attempt> {
    // A retried run has several outcomes with one id.
    let failure = &run.outcome;
    let is_same = |Fire { outcome, .. }: &&Fire| {
        outcome.fire_id == failure.fire_id
            && outcome.due_at == failure.due_at
            && outcome.at == failure.at
            && outcome.trigger == failure.trigger
    };
    if let Some(found) = latest.iter().find(is_same) {
        return found.log.last().cloned();
    }

    match open_failure(api.auxiliary_client(), &run.task, run.outcome.fire_id.as_ref()?).await {
        Ok(found) => found?.log.pop(),
        Err(error) => {
            complain(&escaped(&format!("cannot read a response of {}: {error}", run.task)));
            None
        }
    }
}

impl ResolveSelection {
    pub(super) async fn resolve(mut self, api: &Api, show: Show, note: &str) -> anyhow::Result<()> {
        if let [task] = &self.run[..] {
            self.run.push(only_unfinished(api, task, "resolve").await?.fire_id);
        }

        let single = <[String; 2]>::try_from(self.run).ok();
        let mut selection = RedriveRequest {
            limit: (single.is_none() && !self.dry_run).then_some(Bounded(WRITES_PER_PAGE)),
            fires: single.map(|[task, fire_id]| vec![FireRef { task, fire_id }]),
            since: on_node_clock(api, self.filter.since).await?,
            label: self.filter.label,
            target: self.filter.target,
            dry_run: Some(self.dry_run),
            ..RedriveRequest::default()
        };

        let mut resolved = Vec::new();
        let mut refused = 0;
        let mut missing_groups = BTreeSet::new();
        loop {
            let request = ResolveRequest::new(selection.clone(), note);
            let response = api.sdk().resolve_fires(&request).send().await?;
            let page = response.value;
            for run in &page.refused {
                complain(&escaped(&format!("{}: {}", run.fire.task, run.detail)));
            }
            refused += page.refused.len();
            missing_groups.extend(page.incomplete.iter().map(|missing| missing.group));
            resolved.extend(rows(&response.body, "fires")?);

            selection.page_token = page.next_page_token;
            if selection.page_token.is_none() {
                break;
            }
        }

        // An empty table would claim that no run has failed.
        if !resolved.is_empty() || (refused == 0 && missing_groups.is_empty()) {
            show.table(&resolved, &RESOLVED)?;
        }
        if !self.dry_run && show.is_interactive() {
            complain(&format!("resolved: {}", resolved.len()));
        }
        if refused > 0 {
            return Err(CliError::new(Exit::Conflict, format!("{refused} runs could not be resolved")).into());
        }
        require_all_groups(missing_groups.len())
    }
}
