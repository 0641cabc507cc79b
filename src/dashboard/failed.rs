//! `/failed`: the open failures, grouped by target and reason. A failure is open until a retry succeeds or somebody
//! resolves it. `/runs` shows the same groups at its top.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use askama::Template;
use axum::http::StatusCode;

use crate::error::PageError;
use crate::fields::with_parameter;
use crate::format::{excerpt, grouped};
use crate::frame::redirect;
use crate::list::{self, List};
use crate::visit::{PageResult, Visit};
use xcron_types::failures::OmissionCause;
use xcron_types::fires::{FailedFilter, FailedFire, FireInProgress, FireRef, RedriveRequest, RefusedFire};
use xcron_types::limits::REDRIVES_MAX;
use xcron_types::query;
use xcron_types::runs::{Run, RunFilter};
use xcron_types::task::Verdict;
use xcron_types::tokens::Scope;
use xcron_types::v1::{Outcome, RetryingRun, Trigger};

/// Maximum number of failed runs that a page fetches. Each has a checkbox, and groups after the first `GROUPS_SHOWN` are folded.
pub(crate) const READ_MAX: usize = 500;
pub(crate) const GROUPS_SHOWN: usize = 6;

#[derive(Default)]
pub(crate) struct Failures {
    pub(crate) list: List<FailedFire>,
    /// The most recent failed runs, fetched for their excerpts of the receivers' responses.
    recent_runs: Vec<Run>,
}

/// Failed runs with the same target and reason.
pub(crate) struct Group<'f> {
    pub(crate) target: &'f str,
    pub(crate) reason: &'f str,
    /// The group's failed runs, latest first.
    pub(crate) fires: Vec<&'f FailedFire>,
    pub(crate) quote: String,
}

#[derive(Template)]
#[template(path = "failed.html")]
struct Failed<'a> {
    v: &'a Visit,
    /// The failed runs. `None` if fetching them failed; the page still shows the filters, so that they can be
    /// corrected.
    failures: Option<Failures>,
}

impl Failures {
    /// Fetches a page of open failures, which are failed runs that still need attention.
    async fn read(
        visit: &Visit,
        filter: &FailedFilter,
        page_token: Option<&str>,
        page_size: usize,
    ) -> Result<Self, PageError> {
        let mut request = visit
            .in_namespace(visit.api.list_open_failures(filter))
            .page_size(page_size);
        if let Some(task) = visit.fields.given("task") {
            request = request.param("task", task);
        }

        // The API can return empty pages. With a label or a target, it also returns short ones that many more follow.
        let is_filtered = !filter.label.is_empty() || filter.target.is_some();
        let wanted_entries = if is_filtered { page_size / 2 } else { 1 };
        let list = list::read(request, page_token, wanted_entries).await?;

        // The entries have no excerpts of the receivers' responses, so get those from the API's list of runs.
        let recent_runs = if list.entries.is_empty() {
            Vec::new()
        } else {
            recent_failed_runs(visit, filter).await
        };
        Ok(Self { list, recent_runs })
    }

    /// Fetches one page of `page_size` open failures that match the visitor's filters.
    pub(crate) async fn matching(visit: &Visit, page_size: usize) -> Result<Self, PageError> {
        // `/runs` shows the failures above its list of runs, whose page token is not theirs.
        let page_token = match visit.section() {
            "/failed" => visit.fields.given("page_token"),
            _ => None,
        };

        let parameters = visit.fields.query(&["label", "target"]);
        let mut filter: FailedFilter = query::parse(&parameters).map_err(PageError::bad_request)?;
        // A failure stays open at any age, so it has no default time range.
        filter.since = visit.instant("since")?;
        let mut failures = Self::read(visit, &filter, page_token, page_size).await?;

        // The API lists failures in the order of their time, so the list ends at the first one after the range.
        let list = &mut failures.list;
        if let Some(until) = visit.instant("until")?
            && list.entries.iter().any(|failure| failure.outcome.at >= until)
        {
            list.entries.retain(|failure| failure.outcome.at < until);
            list.next_page_token = None;
        }
        Ok(failures)
    }

    /// An excerpt of the receiver's response in the latest run that matches `is_wanted`. Empty if there is none.
    pub(crate) fn response_excerpt(&self, is_wanted: impl Fn(&Run) -> bool) -> String {
        let run = self.recent_runs.iter().find(|run| is_wanted(run));
        run.and_then(|run| run.excerpt.as_ref()).map_or_default(excerpt)
    }

    pub(crate) fn run_count(&self) -> u64 {
        run_count(&self.list.entries)
    }

    pub(crate) fn all_groups(&self) -> Vec<Group<'_>> {
        self.groups(|_| true)
    }

    /// Groups the failures that pass `is_wanted` by callback target and failure reason. The group with the latest
    /// failure comes first.
    pub(crate) fn groups(&self, is_wanted: impl Fn(&FailedFire) -> bool) -> Vec<Group<'_>> {
        let mut by_cause: BTreeMap<(&str, &str), Vec<&FailedFire>> = BTreeMap::new();
        // The list is oldest first, so going backwards puts the latest failure at the start of each group.
        for fire in self.list.entries.iter().rev().filter(|fire| is_wanted(fire)) {
            let key = (fire.target.as_deref().unwrap_or_default(), fire.outcome.reason.as_str());
            by_cause.entry(key).or_default().push(fire);
        }

        let mut groups = Vec::new();
        for ((target, reason), fires) in by_cause {
            // The group quotes the response to one of its runs. The API calls a run a "fire".
            let is_in_group = |run: &Run| fires.iter().any(|fire| fire.outcome.fire_id == run.fire_id);
            let quote = self.response_excerpt(is_in_group);
            groups.push(Group {
                target,
                reason,
                fires,
                quote,
            });
        }

        groups.sort_by_key(|group| Reverse(group.fires[0].outcome.at));
        groups
    }
}

/// Fetches recent failed runs that match the visitor's task and `filter`. Returns none if the request fails,
/// because they only supply response excerpts, which a page can do without.
async fn recent_failed_runs(visit: &Visit, filter: &FailedFilter) -> Vec<Run> {
    let run_filter = RunFilter {
        verdict: Some(Verdict::Failed),
        task: visit.fields.given("task").map(str::to_owned),
        label: filter.label.clone(),
        target: filter.target.clone(),
        ..RunFilter::default()
    };
    let page = visit.in_namespace(visit.api.list_runs(&run_filter)).await;
    page.unwrap_or_default().runs
}

/// The number of failed runs in these entries. One entry can stand for several that are too old to retry.
fn run_count<'f>(fires: impl IntoIterator<Item = &'f FailedFire>) -> u64 {
    fires.into_iter().map(|fire| fire.outcome.dues).sum()
}

impl Group<'_> {
    pub(crate) fn run_count(&self) -> u64 {
        run_count(self.fires.iter().copied())
    }

    /// The value that identifies this group in the retry form.
    pub(crate) fn key(&self) -> String {
        format!("{} {}", self.target, self.reason)
    }
}

pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;
    let failures = Failures::matching(&visit, READ_MAX)
        .await
        .map_err(|error| visit.set_page_error(error))
        .ok();
    Ok(visit.show_in_section("/runs", visit.t("Open failures"), &Failed { v: &visit, failures }))
}

/// Retries the failed runs that the visitor has selected, either one by one or as whole groups.
pub(crate) async fn retry(visit: Arc<Visit>) -> PageResult {
    // Each `fire` field holds a task id and a run id, separated by a space.
    let mut selected: Vec<_> = visit
        .fields
        .all("fire")
        .filter_map(|fire| fire.split_once(' '))
        .collect();

    // A `group` field holds only the group's key, so fetch the failures again to find its runs.
    let failures = match visit.fields.given("group") {
        Some(_) => Failures::matching(&visit, READ_MAX).await?,
        None => Failures::default(),
    };
    add_runs_of_selected_groups(&visit, &failures, &mut selected)?;

    selected.sort_unstable();
    selected.dedup();
    if selected.is_empty() {
        return Err(PageError::bad_request(visit.t("Select the runs to retry.")));
    }

    // "Redrive" is the API's word for retrying a failed run.
    let mut sent = 0;
    let mut refused = 0;
    for runs in selected.chunks(REDRIVES_MAX) {
        let response = visit
            .with_idempotency_key(visit.api.redrive(&request_for_runs(runs)))
            .await?;
        sent += response.redriven;
        refused += response.refused.len();
    }

    // Return to the first page of the list, which reports how many retries were started and how many were refused.
    let path = visit.here_without(&["page_token"]);
    let path = with_parameter(&path, "sent", &sent.to_string());
    let path = with_parameter(&path, "refused", &refused.to_string());
    Ok(redirect(&path))
}

/// Adds to `selected` the task id and the run id of the failures in each group that the visitor has selected.
fn add_runs_of_selected_groups<'f>(
    visit: &Visit,
    failures: &'f Failures,
    selected: &mut Vec<(&'f str, &'f str)>,
) -> Result<(), PageError> {
    // Leave out runs that failed after the page was rendered, because the visitor has not seen them. The form always
    // sends that time as `shown`.
    let rendered_at = visit.instant("shown")?.unwrap_or_default();
    let may_retry =
        |fire: &FailedFire| fire.outcome.at <= rendered_at && omission(fire).is_none() && !fire.outcome.redriving;

    for group in failures.groups(may_retry) {
        let is_selected = visit.fields.all("group").any(|key| key == group.key());
        if !is_selected {
            continue;
        }
        for fire in group.fires {
            if let Some(fire_id) = &fire.outcome.fire_id {
                selected.push((&fire.task, fire_id));
            }
        }
    }
    Ok(())
}

/// Why a failure is retried only if the visitor selects it by itself, rather than with its group.
pub(crate) fn omission(failure: &FailedFire) -> Option<OmissionCause> {
    match failure.omission {
        _ if failure.outcome.in_doubt => Some(OmissionCause::InDoubt),
        Some(cause @ (OmissionCause::InDoubt | OmissionCause::Grace)) => Some(cause),
        _ => None,
    }
}

/// The open failures of one task, oldest first.
pub(crate) async fn open_failures_of(visit: &Visit, id: &str) -> Result<Vec<Outcome>, PageError> {
    let page = visit
        .in_namespace(visit.api.list_open_failures(&FailedFilter::default()))
        .param("task", id)
        .await?;
    Ok(page.fires.into_iter().map(|fire| fire.outcome).collect())
}

/// Whether this is a run between two attempts. A call to `on_result` is not a run, and cannot be retried by hand.
pub(crate) fn is_waiting(run: &FireInProgress) -> bool {
    run.retry_at.is_some() && run.trigger != Trigger::Result
}

/// Whether a task's `retrying` field has a scheduled run. Its unnumbered entries may be calls to `on_result`.
pub(crate) fn has_scheduled_run(retrying: &[RetryingRun]) -> bool {
    retrying.iter().any(|waiting| waiting.run > 0)
}

/// The runs of one task that are waiting for their next attempt, newest first.
pub(crate) async fn runs_awaiting_retry(visit: &Visit, id: &str) -> Result<Vec<FireInProgress>, PageError> {
    let mut runs = visit
        .in_namespace(visit.api.list_fires(id))
        .page_size(1)
        .await?
        .in_progress;
    runs.retain(is_waiting);
    Ok(runs)
}

/// Whether `run` is waiting for a rerun because its job went silent, so that its work may be done. `retrying` is the
/// task's field of that name, which has the reasons.
pub(crate) fn may_have_done_its_work(run: &FireInProgress, retrying: &[RetryingRun]) -> bool {
    retrying
        .iter()
        .any(|retry| retry.due_at == run.due_at && retry.reason == "heartbeat_lost")
}

/// Whether this entry is only a count of failures that are too old to retry, rather than a single run.
pub(crate) fn is_summary_of_old_failures(failure: &Outcome) -> bool {
    failure.verdict == Verdict::Failed && failure.attempts == 0 && failure.period.is_none()
}

/// Turns the first refusal, if any, into a page error.
pub(crate) fn fail_if_refused(refused: &[RefusedFire]) -> Result<(), PageError> {
    let Some(first) = refused.first() else {
        return Ok(());
    };
    let status = StatusCode::from_u16(first.code.status()).unwrap_or(StatusCode::CONFLICT);
    Err(PageError::new(status, &first.detail))
}

/// Builds the request to retry these runs, each given as a task id and a `webhook-id`.
pub(crate) fn request_for_runs(runs: &[(&str, &str)]) -> RedriveRequest {
    let fire = |&(task, fire_id): &(&str, &str)| FireRef {
        task: task.to_owned(),
        fire_id: fire_id.to_owned(),
    };
    RedriveRequest {
        fires: Some(runs.iter().map(fire).collect()),
        ..RedriveRequest::default()
    }
}
