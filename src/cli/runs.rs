//! `xcron runs`: lists the runs of all tasks, those in progress first.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use crate::complain;
use crate::online::{Api, Online};
use crate::output::Show;
use crate::output::table::{Column, Row, Table, optional};
use crate::output::words::{api_word, for_people, run_state};
use crate::task::failed;
use crate::task::paging::{Items, require_all_groups};
use crate::task::schedule::{in_zone_of, look_up_zone};
use crate::values::{TimeFlag, on_node_clock, past_time};
use xcron_types::common::Label;
use xcron_types::fires::{FailedFilter, FailedVerdict};
use xcron_types::instant::Written;
use xcron_types::json::{Duration, ScheduleTime, Timestamp};
use xcron_types::runs::{Run, RunFilter, RunPage, RunStatus};
use xcron_types::task::Verdict;
use xcron_types::text::escaped;

const EXAMPLES: &str = "\
Examples:
  xcron runs                                     jobs, retries, and the latest results
  xcron runs --failed                            what still needs 'task retry' or 'task resolve'
  xcron runs --since 12h --status failed         what failed last night
  xcron runs --status running                    long jobs, but not requests in flight
  xcron runs --task clearing -o wide
  xcron runs --label team=billing -o json

Runs are kept for 7 days. Timers that succeeded, or were deleted before any attempt, are only counted: see 'xcron stats'.";

/// By default, at most this many running runs, and as many retrying runs, are listed before the finished ones.
const IN_PROGRESS_SHOWN: u32 = 10;

/// Arguments of `xcron runs`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// List the open failures, however old: runs that still need a retry or to be resolved, oldest first
    #[arg(long, conflicts_with_all = ["status", "until"])]
    failed: bool,
    /// With --failed: show the last attempt of each run with its response, error and job output
    #[arg(long, requires = "failed")]
    responses: bool,
    /// Only runs with this status [default: up to 10 running and 10 retrying ones, then the finished ones]
    #[arg(long, value_parser = ["running", "retrying", "finished", "succeeded", "failed", "skipped", "cancelled"])]
    status: Option<String>,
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
    #[arg(long, value_name = "TIMESTAMP|DURATION", value_parser = past_time)]
    since: Option<TimeFlag<ScheduleTime>>,
    /// Only runs that ended before this time, or more than this duration ago
    #[arg(long, value_name = "TIMESTAMP|DURATION", value_parser = past_time)]
    until: Option<TimeFlag<ScheduleTime>>,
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
        Column::text("trigger", |run: &Run| for_people(run.trigger.name()).to_owned()).wide(),
        Column::text("target", |run: &Run| optional(run.target.as_ref())).wide(),
        Column::id("webhook-id", |run: &Run| optional(run.fire_id.as_ref())).wide(),
    ],
    id: |run| optional(run.fire_id.as_ref()),
    if_empty: "no runs; timers that succeeded are only counted: see 'xcron stats'",
};

pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(args.list(&args.online.api()?))?;
    Ok(ExitCode::SUCCESS)
}

/// Converts a flag to a timestamp. A time without an offset is in the task's zone, or in UTC with `--utc`.
pub(super) async fn flag_to_timestamp(
    api: &Api,
    show: Show,
    task: Option<&str>,
    flag: Option<TimeFlag<ScheduleTime>>,
) -> anyhow::Result<Option<Timestamp>> {
    match on_node_clock(api, flag).await? {
        Some(ScheduleTime(Written::Local(ms))) if show.utc => Ok(Some(Timestamp::from_millis(ms))),
        time => in_zone_of(api, task, time).await,
    }
}

/// One request for a list of runs.
struct RunQuery {
    filter: RunFilter,
    limit: u32,
}

impl Args {
    /// The queries to send, in display order. By default, a few running and retrying runs precede the finished ones.
    fn queries_by_status(&self, since: Option<Timestamp>, until: Option<Timestamp>) -> Vec<RunQuery> {
        let mut queries = Vec::new();

        // `--until` selects runs by their end time, so it excludes the runs in progress.
        let includes_in_progress = self.status.is_none() && self.until.is_none();
        if includes_in_progress {
            for status in [RunStatus::Running, RunStatus::Retrying] {
                queries.push(RunQuery {
                    filter: self.in_progress_filter(status),
                    limit: self.limit.min(IN_PROGRESS_SHOWN),
                });
            }
        }

        queries.push(RunQuery {
            filter: self.filter_from_flags(since, until),
            limit: self.limit,
        });
        queries
    }

    /// Builds the API's filter from the command's flags. `since` and `until` are `--since` and `--until` as timestamps.
    fn filter_from_flags(&self, since: Option<Timestamp>, until: Option<Timestamp>) -> RunFilter {
        // `--status` takes either a run's stage, such as `running`, or the verdict of a finished run, such as `failed`.
        // The API has a separate field for each, so try to parse the word as both. Without the flag, both parses fail,
        // and the API lists finished runs by default.
        let word = self.status.as_deref().unwrap_or_default();
        RunFilter {
            status: word.parse().ok(),
            verdict: api_word::<Verdict>(word).ok(),
            task: self.task.clone(),
            label: self.labels.clone(),
            target: self.target.clone(),
            since,
            until,
        }
    }

    /// Selects runs in progress. `--since` is left out, because it filters by end time, and these runs have yet to end.
    fn in_progress_filter(&self, status: RunStatus) -> RunFilter {
        RunFilter {
            status: Some(status),
            task: self.task.clone(),
            label: self.labels.clone(),
            target: self.target.clone(),
            ..RunFilter::default()
        }
    }

    /// Prints the runs that the flags select. Fails after printing if some Raft groups did not respond.
    async fn list(&self, api: &Api) -> anyhow::Result<()> {
        let since = flag_to_timestamp(api, self.show, self.task.as_deref(), self.since).await?;
        let until = flag_to_timestamp(api, self.show, self.task.as_deref(), self.until).await?;
        if self.failed {
            return self.list_open_failures(api, since).await;
        }

        let mut rows = Vec::new();
        let mut notes = Vec::new();
        let mut missing_groups = BTreeSet::new();
        // By default there are three queries: for running, retrying and finished runs.
        for RunQuery { filter, limit } in self.queries_by_status(since, until) {
            let mut runs = self.read_runs(api, &filter, limit, &mut notes).await?;
            missing_groups.append(&mut runs.missing_groups);
            rows.append(&mut runs.rows);
        }

        self.look_up_time_zones(api, &mut rows).await;
        self.show.table(&rows, &RUNS)?;
        for note in &notes {
            complain(note);
        }
        require_all_groups(missing_groups.len())
    }

    /// Reads up to `limit` runs, newest first, and adds to `notes` why the list may be incomplete.
    async fn read_runs(
        &self,
        api: &Api,
        filter: &RunFilter,
        limit: u32,
        notes: &mut Vec<String>,
    ) -> anyhow::Result<Items<Run>> {
        let RunList {
            mut runs,
            discarded_before,
        } = RunList::read(api, filter, limit).await?;

        if runs.has_more {
            notes.push(self.how_to_see_more(filter));
        }
        // The cluster has discarded some runs that ended before `cutoff`. Say so only if the list goes that far back.
        if let Some(cutoff) = discarded_before
            && reaches_back_to(&runs, cutoff)
        {
            notes.push(self.note_on_discarded_runs(cutoff));
        }

        // Runs in progress have no end time, so order them by their due time.
        let is_in_progress = filter.status.is_some_and(|status| status != RunStatus::Finished);
        if is_in_progress {
            runs.rows.sort_by_key(|row| std::cmp::Reverse(row.value.due_at));
        }
        Ok(runs)
    }

    /// The note for a list that lacks old runs, because the cluster has discarded some that ended before `cutoff`.
    fn note_on_discarded_runs(&self, cutoff: Timestamp) -> String {
        // The list may have the runs of many tasks, so no task's time zone applies.
        let task_zone = None;
        let cutoff = self.show.times(task_zone).format(cutoff);
        format!("some runs that ended before {cutoff} are no longer kept")
    }

    /// The note for a list that was cut off at its limit. It names the flag that shows the other runs of `filter`.
    fn how_to_see_more(&self, filter: &RunFilter) -> String {
        match filter.status {
            // Without `--status`, only a few running and retrying runs are listed, however high `--limit` is.
            Some(status) if self.status.is_none() => {
                format!("there may be more {status} runs: use --status {status} to see them")
            }
            _ => "there may be more: raise --limit to see them".to_owned(),
        }
    }

    /// `xcron runs --failed`: prints the failed runs that still need to be retried or resolved.
    async fn list_open_failures(&self, api: &Api, since: Option<Timestamp>) -> anyhow::Result<()> {
        let mut request = api.sdk().list_open_failures(&FailedFilter {
            // The node ignores this field.
            verdict: Some(FailedVerdict::Failed),
            since,
            label: self.labels.clone(),
            target: self.target.clone(),
        });
        if let Some(task) = &self.task {
            request = request.param("task", task);
        }

        failed::list(api, self.show, request, self.limit, self.responses).await?;
        if self.show.is_for_people() {
            self.note_retrying_runs(api).await;
        }
        Ok(())
    }

    /// Prints a note that names the tasks whose runs are still being retried. The list of failures omits such runs,
    /// although their attempts may have been failing for hours.
    async fn note_retrying_runs(&self, api: &Api) {
        const ADVICE: &str = "see 'xcron runs --status retrying'";

        let request = api
            .auxiliary_client()
            .list_runs(&self.in_progress_filter(RunStatus::Retrying));
        let runs = match Items::read(request, "runs", IN_PROGRESS_SHOWN).await {
            Ok(runs) if !runs.rows.is_empty() => runs,
            // The tasks are spread over several Raft groups. Every group has responded, and none has such a run.
            Ok(runs) if runs.missing_groups.is_empty() => return,
            // The request has failed, or a group that did not respond may have such runs.
            _ => {
                complain(&format!(
                    "note: could not check for runs that are still being retried; {ADVICE}"
                ));
                return;
            }
        };

        let tasks: BTreeSet<&str> = runs.rows.iter().map(|row| row.value.task.as_str()).collect();
        let names = Vec::from_iter(tasks).join(", ");
        let others = if runs.has_more { ", ..." } else { "" };
        complain(&escaped(&format!(
            "note: runs of {names}{others} are still being retried; {ADVICE}"
        )));
    }

    async fn look_up_time_zones(&self, api: &Api, rows: &mut [Row<Run>]) {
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

/// The runs that match a filter.
struct RunList {
    runs: Items<Run>,
    /// If set, the cluster has discarded some runs that ended before this time.
    discarded_before: Option<Timestamp>,
}

impl RunList {
    /// Reads up to `limit` runs, page by page.
    async fn read(api: &Api, filter: &RunFilter, limit: u32) -> anyhow::Result<Self> {
        // Each page may say that older runs were discarded. If pages name different times, the list is certainly
        // complete only after the latest one.
        let mut discarded_before: Option<Timestamp> = None;
        let on_page = |page: &RunPage| {
            if let Some(cutoff) = page.truncated_before {
                discarded_before = Some(discarded_before.map_or(cutoff, |so_far| so_far.max(cutoff)));
            }
        };

        let json_field = "runs";
        let runs = Items::read_with(api.sdk().list_runs(filter), json_field, limit, on_page).await?;
        Ok(Self { runs, discarded_before })
    }
}

/// Whether runs that ended before `time` would appear in this list, which has the newest run first. They would not if
/// the list was cut off at its limit before it got that far back.
fn reaches_back_to(runs: &Items<Run>, time: Timestamp) -> bool {
    let oldest_end = runs.rows.last().and_then(|row| row.value.ended_at);
    !runs.has_more || oldest_end.is_none_or(|end| end < time)
}

fn status(run: &Run) -> String {
    match (run.verdict.map(|verdict| run_state(verdict, run.state)), run.progress) {
        (Some(verdict), _) if run.dues > 1 => format!("{verdict} ({} runs)", run.dues),
        (Some(verdict), _) => verdict,
        (None, Some(progress)) => format!("{} {:.0}%", run.status, progress * 100.0),
        (None, None) => run.status.to_string(),
    }
}

fn reason(run: &Run) -> String {
    let cause = run.cause.as_ref().map(|cause| format!(" ({cause})"));
    optional(run.reason.as_ref()) + &optional(cause)
}

/// The excerpt of the receiver's response, collapsed to one line. The table escapes control characters later.
fn response(run: &Run) -> String {
    let words = run.excerpt.iter().flat_map(|text| text.split_whitespace());
    words.collect::<Vec<_>>().join(" ")
}

/// A run's duration for display, rounded down to whole seconds from ten seconds on.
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
        let args = cli.expect("valid").args;
        let [since, until] = [args.since, args.until].map(|time| time?.relative_to(Timestamp::default()).timestamp());
        let lists = args.queries_by_status(since, until).into_iter();
        (lists.map(|RunQuery { filter, limit }| format!("{} {limit}", xcron_types::query::encode(&filter)))).collect()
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
        assert_eq!(queries("--status failed"), ["verdict=failed 50"]);
        assert_eq!(queries("--status succeeded"), ["verdict=delivered 50"]);
        assert_eq!(queries("--until 1h").len(), 1);
    }
}
