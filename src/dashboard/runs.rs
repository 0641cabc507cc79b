//! `/runs`: the failures that await a retry, followed by the runs of a time range, latest first.

use std::sync::Arc;

use askama::Template;
use futures_util::future::join5;

use crate::charts::Chart;
use crate::error::PageError;
use crate::failed::{Failures, GROUPS_SHOWN, READ_MAX};
use crate::format::{excerpt, grouped, percent};
use crate::list::{self, List};
use crate::run_list;
use crate::run_times::RunDuration;
use crate::time_range::TimeRange;
use crate::visit::{PageResult, Visit};
use xcron_types::query;
use xcron_types::runs::{Run, RunFilter, RunStatus, Stats};
use xcron_types::task::Verdict;
use xcron_types::tokens::Scope;

const ROWS: usize = 40;
/// At most this many running runs, and as many retrying runs, are listed before the finished ones.
const IN_PROGRESS_ROWS_MAX: usize = 5;

#[derive(Template)]
#[template(path = "runs.html")]
struct Runs<'a> {
    v: &'a Visit,
    /// The runs to list. `None` if fetching them failed; the page still shows the filters, so that they can be
    /// corrected.
    page: Option<List<Run>>,
    /// The start of the time range. Paging links must repeat it, because a page token is valid only with the same
    /// `since`.
    since: String,
    /// Run counts for the chart. They cover the whole namespace, so this is `None` with a task, label or target filter.
    stats: Option<Stats>,
    failures: Option<Failures>,
}

/// Lists the runs of all tasks. If they cannot be loaded, the page is still shown, with the error.
pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;

    let mut runs_page = Runs::empty(&visit);
    if let Err(error) = Box::pin(runs_page.load_sections()).await {
        visit.set_page_error(error);
    }
    Ok(visit.show(visit.t("Runs"), &runs_page))
}

impl<'a> Runs<'a> {
    fn empty(visit: &'a Visit) -> Self {
        Self {
            v: visit,
            page: None,
            since: String::new(),
            stats: None,
            failures: None,
        }
    }

    /// Loads the page's sections concurrently, and stores them in `self`: the list of runs, the chart's statistics, and
    /// the failed runs that still need attention.
    async fn load_sections(&mut self) -> Result<(), PageError> {
        let visit = self.v;
        let range = TimeRange::of(visit)?;
        let parameters = visit.fields.query(&["status", "verdict", "task", "label", "target"]);
        let filter: RunFilter = query::parse(&parameters).map_err(PageError::bad_request)?;

        let (listed, running, retrying, stats, failures) = join5(
            read_listed_runs(visit, &filter, &range),
            read_in_progress(visit, &filter, &range, RunStatus::Running),
            read_in_progress(visit, &filter, &range, RunStatus::Retrying),
            read_stats(visit, &filter, &range),
            read_failures(visit, &filter),
        )
        .await;

        // Runs in progress go above the finished ones.
        let mut listed = listed?;
        let in_progress = running?.into_iter().chain(retrying?);
        listed.entries.splice(..0, in_progress);
        run_list::remove_repeats(&mut listed.entries);

        self.page = Some(listed);
        // If the statistics could not be read, they are `None`, and the page shows no error.
        self.stats = stats;
        self.since = range.since.to_string();

        // This error is checked last, so that the page shows the runs even if the failures could not be read.
        self.failures = failures?;
        Ok(())
    }

    fn is_preset(&self, last: &str) -> bool {
        let fields = &self.v.fields;
        let has_own_range = fields.given("since").is_some() || fields.given("until").is_some();
        !has_own_range && fields.given("last").unwrap_or("24h") == last
    }
}

async fn read_listed_runs(visit: &Visit, filter: &RunFilter, range: &TimeRange) -> Result<List<Run>, PageError> {
    let mut filter = filter.clone();
    filter.until = range.until;
    // A run in progress is listed however long ago it began.
    if filter.status.is_none() {
        filter.since = Some(range.since);
    }

    run_list::read(visit, &filter, visit.fields.given("page_token"), ROWS, ROWS).await
}

/// Fetches the first few runs with `wanted_status` (running or retrying), to show above the finished ones. The result
/// is empty if the visitor is looking at older runs, or has asked for a particular status or verdict.
async fn read_in_progress(
    visit: &Visit,
    filter: &RunFilter,
    range: &TimeRange,
    wanted_status: RunStatus,
) -> Result<Vec<Run>, PageError> {
    let shows_latest = visit.fields.given("page_token").is_none() && range.until.is_none();
    // The status is running, retrying or finished. The verdict says how a finished run ended.
    let is_filtered_by_state = filter.status.is_some() || filter.verdict.is_some();
    if !shows_latest || is_filtered_by_state {
        return Ok(Vec::new());
    }

    let mut filter = filter.clone();
    filter.status = Some(wanted_status);
    let request = visit
        .in_namespace(visit.api.list_runs(&filter))
        .page_size(IN_PROGRESS_ROWS_MAX);

    // `read_from_start` reads whole pages, so it can return more runs than were asked for.
    let mut runs = list::read_from_start(request, IN_PROGRESS_ROWS_MAX).await?.entries;
    runs.truncate(IN_PROGRESS_ROWS_MAX);
    Ok(runs)
}

async fn read_stats(visit: &Visit, filter: &RunFilter, range: &TimeRange) -> Option<Stats> {
    if filter.task.is_some() || !filter.label.is_empty() || filter.target.is_some() {
        return None;
    }
    visit
        .in_namespace(visit.api.stats(&range.stats(visit.times.now())))
        .await
        .ok()
}

async fn read_failures(visit: &Visit, filter: &RunFilter) -> Result<Option<Failures>, PageError> {
    let is_first_page = visit.fields.given("page_token").is_none();
    let includes_failures = filter.status.is_none() && matches!(filter.verdict, None | Some(Verdict::Failed));

    if !is_first_page || !includes_failures {
        return Ok(None);
    }
    Failures::matching(visit, READ_MAX).await.map(Some)
}
