//! `/flows/target`: one target (a callback's scheme, host and port), with its pause, its limits, and a chart of its
//! errors in the last 24 hours.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use askama::Template;
use futures_util::TryFutureExt;
use futures_util::future::try_join3;

use crate::charts::{Bar, Chart};
use crate::error::PageError;
use crate::fields::with_parameter;
use crate::format::{excerpt, grouped};
use crate::list::List;
use crate::run_list;
use crate::visit::{PageResult, Visit};
use xcron_types::flows::Flow;
use xcron_types::json::Timestamp;
use xcron_types::runs::{Run, RunFilter, RunStatus};
use xcron_types::task::Verdict;
use xcron_types::tokens::Scope;
use xcron_types::v1::RunState;

const BAR_MS: u64 = 30 * 60_000;
const BARS: u64 = 48;
/// Maximum number of failed runs, and of retrying runs, that the page counts.
const RUNS_MAX: usize = 1_000;
const PAGE_SIZE: usize = 250;

#[derive(Template)]
#[template(path = "target.html")]
struct TargetPage<'a> {
    v: &'a Visit,
    target: &'a str,
    /// The target's pause and limits.
    flow: Flow,
    /// The failed runs that are not repaired or resolved.
    failed: List<Run>,
    /// The runs that wait for a retry. With persistent retries, an outage has only these, and no failed run for days.
    retrying: List<Run>,
}

/// The runs whose last attempts have ended for the same reason.
struct Cause<'r> {
    reason: &'r str,
    count: usize,
    latest: &'r Run,
}

/// When a failed run ended, or when a retrying run made its first attempt.
fn time_of(run: &Run) -> Timestamp {
    run.ended_at.or(run.started_at).unwrap_or(run.due_at)
}

pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;
    let Some(target) = visit.fields.given("target") else {
        return Ok(visit.redirect_to("/flows"));
    };

    let failed = RunFilter {
        verdict: Some(Verdict::Failed),
        since: Some(visit.times.ago(BARS * BAR_MS)),
        ..RunFilter::default()
    };
    let retrying = RunFilter {
        status: Some(RunStatus::Retrying),
        ..RunFilter::default()
    };
    let flow = visit.in_namespace(visit.api.get_flow(target)).into_future().err_into();
    let (mut failed, mut retrying, flow) = try_join3(
        read_runs(&visit, target, failed),
        read_runs(&visit, target, retrying),
        flow,
    )
    .await?;

    // A failed run whose manual retry is under way counts as retrying, and only once.
    let is_being_retried = |run: &mut Run| matches!(run.run_state(), RunState::Retrying | RunState::Running);
    retrying.entries.extend(failed.entries.extract_if(.., is_being_retried));
    run_list::remove_repeats(&mut retrying.entries);

    let page = TargetPage {
        v: &visit,
        target,
        flow,
        failed,
        retrying,
    };
    Ok(visit.show(target, &page))
}

async fn read_runs(visit: &Visit, target: &str, mut filter: RunFilter) -> Result<List<Run>, PageError> {
    filter.target = Some(target.to_owned());
    run_list::read(visit, &filter, None, PAGE_SIZE, RUNS_MAX).await
}

impl TargetPage<'_> {
    /// The link to `path`, filtered by the target.
    fn link(&self, path: &str) -> String {
        self.v.link_to(with_parameter(path, "target", self.target))
    }

    fn is_complete(&self) -> bool {
        self.failed.is_complete() && self.retrying.is_complete()
    }

    fn chart(&self) -> Chart {
        let visit = self.v;
        let last_bar = visit.times.now().as_millis() / BAR_MS;
        let first_bar = last_bar.saturating_sub(BARS);
        let count = |runs: &List<Run>, bar: u64| {
            // A run that has been retrying for longer than the chart's day counts in the first bar.
            let bars = runs.entries.iter().map(|run| time_of(run).as_millis() / BAR_MS);
            bars.filter(|own| (*own).clamp(first_bar, last_bar) == bar).count() as u64
        };

        let mut bars = Vec::new();
        for bar in first_bar..=last_bar {
            let at = Timestamp::from_millis(bar * BAR_MS);
            let until = Timestamp::from_millis((bar + 1) * BAR_MS);
            let failed = count(&self.failed, bar);
            let retrying = count(&self.retrying, bar);

            let title = visit.t("{}: {} failed, {} retrying").with(visit.times.absolute(at));
            let runs_path = match failed {
                0 => "/runs?status=retrying".to_owned(),
                _ => format!("/runs?verdict=failed&since={at}&until={until}"),
            };
            bars.push(Bar {
                at,
                parts: vec![("bad", failed), ("warn", retrying)],
                title: title.with(failed).with(retrying).into(),
                link: self.link(&runs_path),
            });
        }
        Chart::new(visit, bars)
    }

    /// The causes of the errors, the most frequent first.
    fn causes(&self) -> Vec<Cause<'_>> {
        let mut by_reason = BTreeMap::new();
        for run in self.failed.entries.iter().chain(&self.retrying.entries) {
            let reason = run.reason.as_deref().unwrap_or_default();
            let cause = by_reason.entry(reason).or_insert(Cause {
                reason,
                count: 0,
                latest: run,
            });
            cause.count += 1;
            if time_of(run) > time_of(cause.latest) {
                cause.latest = run;
            }
        }

        let mut causes: Vec<_> = by_reason.into_values().collect();
        causes.sort_by_key(|cause| Reverse(cause.count));
        causes
    }
}
