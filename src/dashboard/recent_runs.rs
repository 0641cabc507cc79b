//! A recurring task's latest runs on its page: a chart of their durations and failures, and their jobs' output as one
//! text that continues from run to run.

use std::fmt::Write;

use crate::charts::{Bar, Chart};
use crate::error::PageError;
use crate::format::lines;
use crate::run_times::RunDuration;
use crate::status::{Total, count_runs, distinct_runs, is_run};
use crate::times::Times;
use crate::visit::Visit;
use xcron_types::fires::{Attempt, Fire, FireInProgress};
use xcron_types::job_output::{LiveOutput, tail};
use xcron_types::json::Timestamp;
use xcron_types::task::Verdict;
use xcron_types::tokens::Scope;
use xcron_types::v1::TaskInfo;

const RUNS: usize = 30;
const OUTPUT_BYTES_MAX: usize = 32 * 1024;
const DAY_MS: u64 = 24 * 3_600_000;

#[derive(Default)]
pub(crate) struct RecentRuns {
    /// The entries of the history that have made an attempt, oldest first.
    finished: Vec<Fire>,
    /// The end of the jobs' output. Empty if there is none, or if the visitor may not read it.
    pub(crate) output: String,
}

impl RecentRuns {
    pub(crate) async fn read(visit: &Visit, task: &TaskInfo) -> Result<Self, PageError> {
        let request = visit.in_namespace(visit.api.list_fires(&task.id)).page_size(RUNS);
        let history = request.await?;

        let mut finished = history.fires;
        finished.retain(|fire| !fire.log.is_empty() && is_run(&fire.outcome));
        finished.reverse();

        let mut live = Vec::new();
        if !task.running.is_empty() && visit.may(Scope::Write) {
            // Without the live output, the text has a gap until the next refresh.
            let jobs = visit.in_namespace(visit.api.get_live_output(&task.id)).await;
            live = jobs.unwrap_or_default().jobs;
        }

        let times = visit.times.of(&task.definition.schedule);
        let output = joined_output(visit, &times, &finished, &history.in_progress, &live);
        Ok(Self { finished, output })
    }

    /// One entry for each run, oldest first.
    pub(crate) fn runs(&self) -> Vec<&Fire> {
        let mut runs = distinct_runs(self.finished.iter().rev(), |fire| &fire.outcome);
        runs.reverse();
        runs
    }

    pub(crate) fn totals(&self, visit: &Visit) -> Vec<Total> {
        let runs = self.runs();
        visit.totals(|state| count_runs(runs.iter().map(|fire| &fire.outcome), state))
    }

    pub(crate) fn median_duration(&self) -> String {
        let mut durations: Vec<_> = self.runs().into_iter().filter_map(RunDuration::of_fire).collect();
        durations.sort_unstable_by_key(|duration| duration.ms);
        let median = durations.get(durations.len() / 2);
        median.map_or_default(ToString::to_string)
    }

    pub(crate) fn chart(&self, visit: &Visit, task: &TaskInfo) -> Chart {
        let times = visit.times.of(&task.definition.schedule);

        let mut bars = Vec::new();
        for fire in self.runs() {
            let run = &fire.outcome;
            let Some(duration) = RunDuration::of_fire(fire) else {
                continue;
            };
            let state = visit.outcome_state(run);
            bars.push(Bar {
                at: run.at,
                // A bar without a height would hide its run.
                parts: vec![(state.tone, duration.ms.max(1))],
                title: format!("{}: {}, {duration}", times.absolute(run.due_at), state.text),
                link: visit.run_page(&task.id, run.fire_id.as_deref(), run.due_at),
            });
        }

        let spans_days = bars.first().is_some_and(|oldest| oldest.at < times.ago(DAY_MS));
        Chart::of_durations(bars, |at: Timestamp| {
            if spans_days {
                times.date(times.zoned(at).date())
            } else {
                times.clock(at)
            }
        })
    }
}

/// The output that an attempt's job has reported. A late report is newer than the other.
fn reported_output(attempt: &Attempt) -> Option<&str> {
    let mut newest_first = attempt.late_report.iter().chain(&attempt.report);
    newest_first.find_map(|report| report.output.as_deref())
}

/// Joins the output of finished runs and of runs in progress. A line with the time precedes each attempt's output, and
/// one with the reason follows that of a failed run.
///
/// `assets/output.js` finds a reader's place by the lines with the times.
fn joined_output(
    visit: &Visit,
    times: &Times,
    finished: &[Fire],
    in_progress_newest_first: &[FireInProgress],
    live: &[LiveOutput],
) -> String {
    let mut text = String::new();

    for fire in finished {
        let length_before = text.len();
        for attempt in &fire.log {
            append_output(&mut text, times, attempt, reported_output(attempt));
        }

        let has_output = text.len() > length_before;
        if has_output && fire.outcome.verdict == Verdict::Failed {
            writeln!(text, "✕ {}", visit.reason(&fire.outcome.reason)).expect("a string takes any text");
        }
    }

    for run in in_progress_newest_first.iter().rev() {
        for attempt in &run.log {
            let job = live
                .iter()
                .find(|job| job.fire_id == run.fire_id && job.attempt == attempt.attempt);
            let live_output = job.and_then(|job| job.output.as_deref());
            append_output(&mut text, times, attempt, live_output.or(reported_output(attempt)));
        }
    }
    tail(&text, OUTPUT_BYTES_MAX).into_owned()
}

fn append_output(text: &mut String, times: &Times, attempt: &Attempt, output: Option<&str>) {
    let output = lines(output.unwrap_or_default());
    if !output.is_empty() {
        let started = times.absolute(attempt.started_at);
        writeln!(text, "── {started}\n{}", output.trim_end_matches('\n')).expect("a string takes any text");
    }
}
