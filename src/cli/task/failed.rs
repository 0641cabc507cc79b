//! `xcron task failed` and `redrive`: lists the failed runs of all tasks, and retries them.

use std::collections::BTreeMap;

use crate::cli::complain;
use crate::cli::exit::{CliError, Exit};
use crate::cli::online::Api;
use crate::cli::output::Show;
use crate::cli::output::table::{Column, Table, optional, rows};
use crate::cli::task::paging::{Items, require_all_groups};
use crate::cli::task::schedule::look_up_zone;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_types::common::Label;
use xcron_types::fires::{FailedFilter, FailedFire, FailedVerdict, FireRef, RedriveRequest};
use xcron_types::json::{Duration, Timestamp};
use xcron_types::text::escaped;

#[derive(Debug, clap::Args)]
pub(super) struct Failed {
    #[command(flatten)]
    filter: FilterFlags,
    /// Maximum number of runs to list
    #[arg(long, default_value_t = 50, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

#[derive(Debug, clap::Args)]
pub(super) struct Redrive {
    /// A single run: its task id and its webhook-id, as 'xcron task failed' lists them
    #[arg(num_args = 2, value_names = ["ID", "WEBHOOK-ID"], required_unless_present = "since", conflicts_with = "since")]
    run: Vec<String>,
    #[command(flatten)]
    filter: FilterFlags,
    /// List the runs without retrying them
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
struct FilterFlags {
    /// Only runs that failed since this time, or within this duration, such as 24h
    #[arg(long, value_name = "TIMESTAMP|DURATION", value_parser = since)]
    since: Option<Timestamp>,
    /// Only runs of tasks with this label, such as team=billing
    #[arg(long, value_name = "NAME=VALUE")]
    label: Option<Label>,
    /// Only runs whose callback has this scheme, host and port
    #[arg(long, value_name = "URL")]
    target: Option<String>,
}

const FAILED: Table<FailedFire> = Table {
    columns: &[
        Column::id("task", |run| run.task.clone()),
        Column::time("due", |run: &FailedFire| run.outcome.due_at.to_string()).minor(),
        Column::text("reason", |run| run.outcome.reason.clone()),
        Column::text("attempts", |run: &FailedFire| run.outcome.attempts.to_string()).minor(),
        Column::time("failed", |run: &FailedFire| run.outcome.at.to_string()).minor(),
        Column::id("webhook-id", |run| optional(run.outcome.fire_id.as_ref())),
        Column::text("trigger", |run: &FailedFire| run.outcome.trigger.to_string()).wide(),
        Column::text("revision", |run: &FailedFire| run.outcome.revision.to_string()).wide(),
    ],
    id: |run| optional(run.outcome.fire_id.as_ref()),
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

fn since(text: &str) -> Result<Timestamp, &'static str> {
    match text.parse::<Duration>() {
        Ok(ago) => Ok(Timestamp::from_millis(
            SystemClock::default().wall_ms().saturating_sub(ago.as_millis()),
        )),
        Err(_) => {
            (text.parse()).map_err(|_| "must be a duration such as 24h, or a timestamp such as 2027-01-01T08:00:00Z")
        }
    }
}

impl Failed {
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let filter = FailedFilter {
            verdict: Some(FailedVerdict::Failed),
            since: self.filter.since,
            label: Vec::from_iter(self.filter.label),
            target: self.filter.target,
        };
        let mut runs = Items::read(api.sdk().list_failed(&filter), "fires", self.limit).await?;
        let mut zones = BTreeMap::new();
        for run in &mut runs.rows {
            let id = &run.value.task;
            if !zones.contains_key(id) {
                zones.insert(id.clone(), look_up_zone(api, show, id).await);
            }
            run.zone.clone_from(&zones[id]);
        }
        runs.print(show, &FAILED)
    }
}

impl Redrive {
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let single = <[String; 2]>::try_from(self.run).ok();
        let mut request = RedriveRequest {
            fires: single.map(|[task, fire_id]| vec![FireRef { task, fire_id }]),
            since: self.filter.since,
            label: self.filter.label,
            target: self.filter.target,
            dry_run: Some(self.dry_run),
            ..RedriveRequest::default()
        };
        let (mut redriven, mut refused, mut missing_groups) = (Vec::new(), 0, 0);
        loop {
            let response = api.sdk().redrive(&request).send().await?;
            let page = response.value;
            for run in &page.refused {
                complain(&escaped(&format!("{}: {}", run.fire.task, run.detail)));
            }
            refused += page.refused.len();
            missing_groups += page.incomplete.len();
            redriven.extend(rows(&response.body, "fires")?);
            request.page_token = page.next_page_token;
            if request.page_token.is_none() {
                break;
            }
        }
        show.table(&redriven, &REDRIVEN)?;
        if refused > 0 {
            return Err(CliError::new(Exit::Conflict, format!("{refused} runs could not be redriven")).into());
        }
        require_all_groups(missing_groups)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_takes_a_timestamp_or_a_duration() {
        assert_eq!(since("1970-01-01T00:00:01Z"), Ok(Timestamp::from_millis(1_000)));
        assert!(since("24h").expect("a duration") < since("0s").expect("a duration"));
        assert!(since("yesterday").is_err());
    }
}
