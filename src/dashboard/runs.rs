//! `/runs`: the failures that await a retry, followed by the runs of a time range, latest first.

use std::sync::Arc;

use askama::Template;
use futures_util::future::{join, join3};

use crate::charts::Chart;
use crate::error::PageError;
use crate::failed::{Failures, GROUPS_SHOWN, READ_MAX, ROWS_SHOWN};
use crate::format::{elapsed, excerpt, grouped, percent};
use crate::list::{self, List};
use crate::time_range::TimeRange;
use crate::visit::{PageResult, Visit};
use xcron_types::query;
use xcron_types::runs::{Run, RunFilter, RunStatus, Stats};
use xcron_types::task::Verdict;
use xcron_types::tokens::Scope;

const ROWS: usize = 40;
/// At most this many running runs, and as many retrying runs, are listed before the finished ones.
const OPEN_ROWS: usize = 5;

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

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    v.who.as_ref().map_err(Clone::clone)?;
    let mut page = Runs {
        v: &v,
        page: None,
        since: String::new(),
        stats: None,
        failures: None,
    };
    if let Err(error) = Box::pin(page.read()).await {
        v.fail(error);
    }
    Ok(v.show(v.t("Runs"), &page))
}

impl Runs<'_> {
    async fn read(&mut self) -> Result<(), PageError> {
        let (v, period) = (self.v, TimeRange::of(self.v)?);
        let given = v.fields.query(&["status", "verdict", "task", "label", "target"]);
        let given: RunFilter = query::parse(&given).map_err(PageError::bad_request)?;
        let is_first = v.fields.given("page_token").is_none();
        let list = |filter: &RunFilter, token, count| {
            list::read(v.scoped(v.api.list_runs(filter)).page_size(count), token, count)
        };
        let open = async |status| {
            let is_shown = is_first && given.status.is_none() && given.verdict.is_none() && period.until.is_none();
            let filter = RunFilter {
                status: Some(status),
                ..given.clone()
            };
            if is_shown {
                list(&filter, None, OPEN_ROWS).await
            } else {
                Ok(List::default())
            }
        };
        let filter = RunFilter {
            since: given.status.is_none().then_some(period.since),
            until: period.until,
            ..given.clone()
        };
        let stats = async {
            (given.task.is_none() && given.label.is_empty() && given.target.is_none()).then_some(())?;
            v.scoped(v.api.stats(&period.stats(v.times.now()))).await.ok()
        };
        let failures = async {
            // Skip the failures on a live refresh, which leaves that section alone to preserve the visitor's selection.
            let is_shown = is_first
                && !v.is_refresh
                && given.status.is_none()
                && given.verdict.is_none_or(|verdict| verdict == Verdict::Failed);
            if is_shown {
                Some(Failures::matching(v, READ_MAX).await)
            } else {
                None
            }
        };
        let lists = join3(
            list(&filter, v.fields.given("page_token"), ROWS),
            open(RunStatus::Running),
            open(RunStatus::Retrying),
        );
        let ((page, running, retrying), (stats, failures)) = join(lists, join(stats, failures)).await;
        let (mut page, open) = (page?, [running?, retrying?]);
        page.entries.splice(
            ..0,
            open.into_iter()
                .flat_map(|list| list.entries.into_iter().take(OPEN_ROWS)),
        );
        (self.page, self.stats, self.since) = (Some(page), stats, period.since.to_string());
        self.failures = failures.transpose()?;
        Ok(())
    }

    fn is_preset(&self, last: &str) -> bool {
        let fields = &self.v.fields;
        fields.given("since").is_none()
            && fields.given("until").is_none()
            && fields.given("last").unwrap_or("24h") == last
    }
}
