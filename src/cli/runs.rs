//! `xcron runs`: lists the runs of all tasks, those in progress first.

use std::collections::BTreeMap;
use std::process::ExitCode;

use crate::complain;
use crate::online::{Api, Online};
use crate::output::Show;
use crate::output::table::{Column, Row, Table, optional};
use crate::task::failed::since;
use crate::task::paging::{Items, require_all_groups};
use crate::task::schedule::look_up_zone;
use xcron_types::common::Label;
use xcron_types::json::{Duration, Timestamp};
use xcron_types::runs::{Run, RunFilter, RunPage, RunStatus};
use xcron_types::task::Verdict;

const EXAMPLES: &str = "\
Examples:
  xcron runs                                     what is going on, and the latest results
  xcron runs --since 12h --verdict failed        what failed last night
  xcron runs --status running
  xcron runs --task clearing -o wide
  xcron runs --label team=billing -o json

Runs are kept for 7 days. One-shots that were delivered, or deleted before any attempt, are only counted: see 'xcron stats'.";

/// The most running runs, and the most retrying ones, that are shown before the finished ones.
const IN_PROGRESS_SHOWN: u32 = 10;

/// Arguments of `xcron runs`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// Only `running`, `retrying` or `finished` runs [default: up to 10 running and 10 retrying ones, then the finished ones]
    #[arg(long)]
    status: Option<RunStatus>,
    /// Only `delivered`, `failed`, `skipped` or `cancelled` runs
    #[arg(long)]
    verdict: Option<Verdict>,
    /// Only runs of this task
    #[arg(long, value_name = "ID")]
    task: Option<String>,
    /// Only runs of tasks with this label, such as team=billing; can be repeated
    #[arg(long = "label", value_name = "NAME=VALUE")]
    labels: Vec<Label>,
    /// Only runs whose callback has this scheme, host and port
    #[arg(long, value_name = "URL")]
    target: Option<String>,
    /// Only runs that ended since this time, or within this duration, such as 12h
    #[arg(long, value_name = "TIMESTAMP|DURATION", value_parser = since)]
    since: Option<Timestamp>,
    /// Only runs that ended before this time, or more than this duration ago
    #[arg(long, value_name = "TIMESTAMP|DURATION", value_parser = since)]
    until: Option<Timestamp>,
    /// Maximum number of runs to list for each status
    #[arg(long, default_value_t = 50, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(flatten)]
    online: Online,
    #[command(flatten)]
    show: Show,
}

const RUNS: Table<Run> = Table {
    columns: &[
        Column::id("task", |run| run.task.clone()),
        Column::text("status", status),
        Column::text("reason", reason),
        Column::time("due", |run| run.due_at.to_string()),
        Column::text("took", |run| optional(run.duration_ms.map(took))),
        Column::text("attempts", |run: &Run| run.attempts.to_string()).minor(),
        Column::text("response", response),
        Column::time("ended", |run: &Run| optional(run.ended_at)).wide(),
        Column::time("retry at", |run: &Run| optional(run.retry_at)).wide(),
        Column::text("trigger", |run: &Run| run.trigger.to_string()).wide(),
        Column::text("target", |run: &Run| optional(run.target.as_ref())).wide(),
        Column::id("webhook-id", |run: &Run| optional(run.fire_id.as_ref())).wide(),
    ],
    id: |run| optional(run.fire_id.as_ref()),
    if_empty: "no runs; one-shots that were delivered are only counted: see 'xcron stats'",
};

/// Runs the command.
pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(args.list(&args.online.api()?))?;
    Ok(ExitCode::SUCCESS)
}

impl Args {
    /// The lists to print, each with its limit.
    fn lists(&self) -> Vec<(RunFilter, u32)> {
        let asked = RunFilter {
            status: self.status,
            verdict: self.verdict,
            task: self.task.clone(),
            label: self.labels.clone(),
            target: self.target.clone(),
            since: self.since,
            until: self.until,
        };
        // A run in progress ends after any `--since`.
        let in_progress = |status| RunFilter {
            status: Some(status),
            since: None,
            ..asked.clone()
        };
        let has_all = self.status.is_none() && self.verdict.is_none() && self.until.is_none();
        let first = [RunStatus::Running, RunStatus::Retrying]
            .into_iter()
            .filter(|_| has_all);
        let first = first.map(|status| (in_progress(status), self.limit.min(IN_PROGRESS_SHOWN)));
        first.chain([(asked.clone(), self.limit)]).collect()
    }

    async fn list(&self, api: &Api) -> anyhow::Result<()> {
        let (mut rows, mut notes, mut missing_groups) = (Vec::new(), Vec::new(), 0);
        for (filter, limit) in self.lists() {
            let mut truncated = None;
            let note = |page: &RunPage| truncated = truncated.max(page.truncated_before);
            let mut runs = Items::read_with(api.sdk().list_runs(&filter), "runs", limit, note).await?;
            if runs.has_more {
                notes.push(match filter.status.filter(|_| self.status.is_none()) {
                    Some(status) => format!("there may be more {status} runs: use --status {status} to see them"),
                    None => "there may be more: raise --limit to see them".to_owned(),
                });
            }
            let oldest = runs.rows.last().and_then(|row| row.value.ended_at);
            if let Some(before) = truncated.filter(|before| !runs.has_more || oldest < Some(*before)) {
                let before = self.show.times(None).format(before);
                notes.push(format!("some runs that ended before {before} are no longer kept"));
            }
            if filter.status.is_some_and(|status| status != RunStatus::Finished) {
                runs.rows.sort_by_key(|row| std::cmp::Reverse(row.value.due_at));
            }
            missing_groups = missing_groups.max(runs.missing_groups);
            rows.append(&mut runs.rows);
        }
        self.add_zones(api, &mut rows).await;
        self.show.table(&rows, &RUNS)?;
        for note in &notes {
            complain(note);
        }
        require_all_groups(missing_groups)
    }

    async fn add_zones(&self, api: &Api, rows: &mut [Row<Run>]) {
        let mut zones = BTreeMap::new();
        for row in rows {
            let id = &row.value.task;
            if !zones.contains_key(id) {
                zones.insert(id.clone(), look_up_zone(api, self.show, id).await);
            }
            row.zone.clone_from(&zones[id]);
        }
    }
}

fn status(run: &Run) -> String {
    match (run.verdict, run.progress) {
        (Some(verdict), _) if run.dues > 1 => format!("{verdict} ({} runs)", run.dues),
        (Some(verdict), _) => verdict.to_string(),
        (None, Some(progress)) => format!("{} {:.0}%", run.status, progress * 100.0),
        (None, None) => run.status.to_string(),
    }
}

fn reason(run: &Run) -> String {
    let cause = run.cause.as_ref().map(|cause| format!(" ({cause})"));
    optional(run.reason.as_ref()) + &optional(cause)
}

/// On one line. The table escapes control characters.
fn response(run: &Run) -> String {
    let words = run.excerpt.iter().flat_map(|text| text.split_whitespace());
    words.collect::<Vec<_>>().join(" ")
}

/// Milliseconds matter only below ten seconds.
fn took(ms: u64) -> Duration {
    Duration::from_millis(if ms < 10_000 { ms } else { ms - ms % 1_000 })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    fn queries(flags: &str) -> Vec<String> {
        let cli = Cli::try_parse_from(["runs"].into_iter().chain(flags.split_whitespace()));
        let lists = cli.expect("valid").args.lists().into_iter();
        (lists.map(|(filter, limit)| format!("{} {limit}", xcron_types::query::encode(&filter)))).collect()
    }

    #[test]
    fn runs_in_progress_come_first_whenever_they_began() {
        let lists = queries("--since 1970-01-01T00:00:01Z");
        assert_eq!(lists[..2], ["status=running 10", "status=retrying 10"]);
        assert!(
            lists[2].starts_with("since=1970") && lists[2].ends_with(" 50"),
            "{lists:?}"
        );
    }

    #[test]
    fn a_status_a_verdict_or_an_end_selects_one_list() {
        assert_eq!(queries("--status running --limit 70"), ["status=running 70"]);
        assert_eq!(queries("--verdict failed"), ["verdict=failed 50"]);
        assert_eq!(queries("--until 1h").len(), 1);
    }
}
