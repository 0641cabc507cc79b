//! Lists, retries and resolves the failed runs of all tasks. The superseded `task failed` and `task redrive` are also here.

use std::collections::{BTreeMap, BTreeSet};

use clap::ArgGroup;
use futures_util::TryStreamExt;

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
use xcron_types::failures::{ResolveRequest, RetryRunsRequest, TrackedOutcome};
use xcron_types::fires::{Attempt, FailedFilter, FailedPage, FailedVerdict, Fire, FireRef, RedriveRequest};
use xcron_types::json::Bounded;
use xcron_types::json::Timestamp;
use xcron_types::limits::LIST_TASKS_MAX;
use xcron_types::problem::Code;
use xcron_types::runs::{RunFilter, RunStatus};
use xcron_types::task::Verdict;
use xcron_types::text::escaped;

/// The runs of one task are written one after another, so a larger page could outlast its request on a busy node.
const WRITES_PER_PAGE: u64 = 25;

#[derive(Debug, clap::Args)]
pub(super) struct Failed {
    #[command(flatten)]
    filter: FilterFlags,
    /// Maximum number of runs to list
    #[arg(long, default_value_t = 50, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Show the last attempt of each run with its response, error and job output
    #[arg(long)]
    responses: bool,
    /// List all open failures: also runs that an edit has cancelled, and the count of those that are too old to retry
    #[arg(long)]
    open: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Redrive {
    /// Task id; if the task has several open failures, add a webhook-id from 'xcron runs --failed'
    #[arg(num_args = 1..=2, value_names = ["ID", "WEBHOOK-ID"], required_unless_present = "since", conflicts_with = "since")]
    pub(super) run: Vec<String>,
    #[command(flatten)]
    filter: FilterFlags,
    /// List the runs without retrying them
    #[arg(long)]
    dry_run: bool,
    /// With --since, also retry the runs that are in doubt, whose work may be done already
    #[arg(long, requires = "since")]
    in_doubt: bool,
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
    /// Also retry the selected runs that are in doubt, whose work may be done already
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

        match api.sdk().retry_runs(&request).send().await {
            Err(error) if error.code() == Some(&Code::NotFound) => self.retry_through_older_node(api, show).await,
            first => many::follow(api, show, request, first?).await,
        }
    }

    /// A node before release 0.5.0 selects only open failures. Retries those, and fails if that leaves waiting runs.
    async fn retry_through_older_node(mut self, api: &Api, show: Show) -> anyhow::Result<()> {
        let too_old = |what: &str| {
            CliError::new(Exit::Unavailable, format!("{what}: this node is older than 0.5.0"))
                .next("repeat the command with the --api of an upgraded node, which reaches the whole cluster")
        };
        if self.until.is_some() {
            return Err(too_old("--until is not supported").into());
        }

        // Look first, because a redriven failure may become a waiting run.
        let may_have_waiting_runs = self.filter.may_match_waiting_runs(api).await;

        self.filter.since.get_or_insert(TimeFlag::At(Timestamp::default()));
        let failures = Redrive {
            run: Vec::new(),
            filter: self.filter,
            dry_run: self.dry_run,
            in_doubt: self.in_doubt,
        };
        failures.run(api, show, None).await?;

        if may_have_waiting_runs {
            return Err(too_old("runs that wait for their next attempt were left out").into());
        }
        Ok(())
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

impl FilterFlags {
    /// Returns false only if it is certain that no run with this label and target is waiting for its next attempt.
    async fn may_match_waiting_runs(&self, api: &Api) -> bool {
        let filter = RunFilter {
            status: Some(RunStatus::Retrying),
            label: Vec::from_iter(self.label.clone()),
            target: self.target.clone(),
            ..RunFilter::default()
        };

        let mut pages = api.auxiliary_client().list_runs(&filter).pages();
        loop {
            match pages.try_next().await {
                Ok(None) => return false,
                Ok(Some(page)) if page.value.runs.is_empty() && page.value.incomplete.is_empty() => {}
                _ => return true,
            }
        }
    }
}

type FailedFire = xcron_types::fires::FailedFire<TrackedOutcome>;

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

const REDRIVEN: Table<FireRef> = Table {
    columns: &[
        Column::id("task", |run| run.task.clone()),
        Column::id("webhook-id", |run| run.fire_id.clone()),
    ],
    id: |run| run.fire_id.clone(),
    if_empty: "no failed runs",
};

fn reason(FailedFire { outcome, .. }: &FailedFire) -> String {
    if let Some(period) = &outcome.period {
        format!("{} (period {period})", outcome.reason)
    } else if outcome.dues > 1 {
        format!("{} and {} more", outcome.reason, outcome.dues - 1)
    } else {
        outcome.reason.clone()
    }
}

impl Failed {
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let filter = FailedFilter {
            verdict: Some(FailedVerdict::Failed),
            since: on_node_clock(api, self.filter.since).await?,
            label: Vec::from_iter(self.filter.label),
            target: self.filter.target,
        };
        let request = if self.open {
            api.sdk().list_open_failures(&filter)
        } else {
            api.sdk().list_failed(&filter).decode_as()
        };
        if !self.open {
            note_open(
                api,
                &filter,
                |open| open.verdict != Verdict::Failed || (open.attempts == 0 && open.period.is_none()),
                "has an open failure that only --open lists",
            )
            .await;
        }
        list(api, show, request, self.limit, self.responses).await
    }
}

/// Prints the failed runs that `request` lists.
pub(crate) async fn list(
    api: &Api,
    show: Show,
    request: Request<FailedPage<TrackedOutcome>>,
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

/// Names the tasks with such failures among the first open ones. An older node has no such list.
async fn note_open(api: &Api, filter: &FailedFilter, is_meant: fn(&TrackedOutcome) -> bool, text: &str) {
    if api.refuse_curl().is_err() {
        return;
    }
    let fires = api
        .auxiliary_client()
        .list_open_failures(filter)
        .await
        .into_iter()
        .flat_map(|page| page.fires);
    for task in fires
        .filter(|fire| is_meant(&fire.outcome))
        .map(|fire| fire.task)
        .collect::<BTreeSet<_>>()
    {
        complain(&format!("note: {task} {text}"));
    }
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
    if let Some(found) = latest.iter().find(|other| other.outcome == run.outcome.outcome) {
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

impl Redrive {
    async fn warn_of_runs_in_doubt(&self, api: &Api, since: Option<Timestamp>) {
        let filter = FailedFilter {
            verdict: None,
            since,
            label: Vec::from_iter(self.filter.label.clone()),
            target: self.filter.target.clone(),
        };
        let text =
            "has runs in doubt, whose work may be done: they are retried only if you name them or pass --in-doubt";
        note_open(api, &filter, |open| open.in_doubt, text).await;
    }

    /// With `note` it resolves the runs instead.
    pub(super) async fn run(mut self, api: &Api, show: Show, note: Option<&str>) -> anyhow::Result<()> {
        if let ([task], Some(_)) = (&self.run[..], note) {
            self.run.push(only_unfinished(api, task, "resolve").await?.fire_id);
        }
        if self.run.len() == 1 {
            return Err(usage(
                "give the run's webhook-id after the task id, as 'xcron runs --failed' lists it, or use --since",
            ));
        }

        let since = on_node_clock(api, self.filter.since).await?;
        if note.is_none() && self.run.is_empty() && !self.in_doubt {
            self.warn_of_runs_in_doubt(api, since).await;
        }
        let single = <[String; 2]>::try_from(self.run).ok();
        let mut request = RedriveRequest {
            limit: (single.is_none() && !self.dry_run).then_some(Bounded(WRITES_PER_PAGE)),
            fires: single.map(|[task, fire_id]| vec![FireRef { task, fire_id }]),
            since,
            label: self.filter.label,
            target: self.filter.target,
            dry_run: Some(self.dry_run),
            ..RedriveRequest::default()
        };
        let (mut redriven, mut refused, mut missing_groups) = (Vec::new(), 0, BTreeSet::new());
        loop {
            let (page, body) = if let Some(note) = note {
                let response = api
                    .sdk()
                    .resolve_fires(&ResolveRequest::new(request.clone(), note))
                    .send()
                    .await?;
                (response.value, response.body)
            } else {
                let redrive = api.sdk().redrive(&request);
                let redrive = if self.in_doubt {
                    redrive.param("in_doubt", true)
                } else {
                    redrive
                };
                let response = redrive.send().await?;
                (response.value.into(), response.body)
            };
            for run in &page.refused {
                complain(&escaped(&format!("{}: {}", run.fire.task, run.detail)));
            }
            refused += page.refused.len();
            missing_groups.extend(page.incomplete.iter().map(|missing| missing.group));
            redriven.extend(rows(&body, "fires")?);
            request.page_token = page.next_page_token;
            if request.page_token.is_none() {
                break;
            }
        }
        // An empty table would claim that no run has failed.
        if !redriven.is_empty() || (refused == 0 && missing_groups.is_empty()) {
            show.table(&redriven, &REDRIVEN)?;
        }
        if note.is_some() && !self.dry_run && show.is_interactive() {
            complain(&format!("resolved: {}", redriven.len()));
        }
        if refused > 0 {
            let done = note.map_or("retried", |_| "resolved");
            return Err(CliError::new(Exit::Conflict, format!("{refused} runs could not be {done}")).into());
        }
        require_all_groups(missing_groups.len())
    }
}
