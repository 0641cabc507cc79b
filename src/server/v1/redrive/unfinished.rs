//! `POST /v1/fires:retry`: retries the open failures and the waiting runs that match a filter, one page per request.

use std::time::Duration;

use axum::extract::State;

use crate::http::call::{random_key, timed_out, within};
use crate::http::{ApiError, Context, IdempotencyKey, Json, Operation, Routes};
use crate::v1::fires::Wanted;
use crate::v1::page_tokens::PageTokens;
use crate::v1::paging::incomplete;
use crate::v1::redrive::failures::{FailurePosition, now_as_cutoff_ms};
use crate::v1::redrive::sweep::{BulkRetry, Candidate, CandidatePage, ResumePoint};
use crate::v1::redrive::writes::{AT_ONCE, RunWrites};
use crate::{ApiState, Shared};
use xcron_types::failures::{OmittedRun, RetryRunsRequest, RetryRunsResponse};
use xcron_types::fires::{FailedFilter, FireRef, RefusedFire};
use xcron_types::id::Namespace;
use xcron_types::problem::Code;

/// After this time a request starts no further writes, so that a busy cluster still responds within a client's timeout.
const WRITE_TIME: Duration = Duration::from_secs(2);

pub(super) fn routes() -> Routes {
    Routes::default().route(&RETRY, retry)
}

static RETRY: Operation = Operation {
    id: "retryRuns",
    summary: "Retry all unfinished runs",
    description: "Retries the matching open failures, and makes the next attempt of the matching waiting runs due now. Each run \
                  keeps its `webhook-id`. Repeat the request with `next_page_token` until that is null.",
    problems: &[&[Code::Unknown]],
    examples: &[r#"{"label":"team=billing","dry_run":true}"#],
    ..Operation::post("/v1/fires:retry")
};

/// The content of a page token.
struct Progress {
    began_ms: u64,
    /// The idempotency key that all pages share.
    key: u128,
    resume_at: ResumePoint,
}

impl Progress {
    /// The progress of a bulk retry that begins now, at the oldest failure that `filter` allows.
    fn begin(api: &ApiState, filter: &Wanted, client_key: Option<u128>) -> Self {
        Self {
            began_ms: now_as_cutoff_ms(api),
            key: client_key.unwrap_or_else(|| random_key(api.entropy.as_ref())),
            resume_at: ResumePoint::InFailures(FailurePosition::first(filter)),
        }
    }

    fn text(&self) -> String {
        let stage = match &self.resume_at {
            ResumePoint::InFailures(position) => format!("f.{}", position.text()),
            ResumePoint::InWaitingRuns(cursor) => format!("w.{cursor}"),
        };
        format!("{}.{:x}.{stage}", self.began_ms, self.key)
    }

    /// Parses the output of [`Self::text`]: the start time, the key in hexadecimal and the stage, separated by dots.
    fn parse(text: &str) -> Option<Self> {
        let (began_ms, rest) = text.split_once('.')?;
        let (key, stage) = rest.split_once('.')?;
        // The stage is where to resume: `f` for the failures or `w` for the waiting runs, then a position among them.
        let stage = match stage.split_once('.')? {
            ("f", position) => ResumePoint::InFailures(FailurePosition::parse(position)?),
            ("w", cursor) => ResumePoint::InWaitingRuns(cursor.parse().ok()?),
            _ => return None,
        };

        Some(Self {
            began_ms: began_ms.parse().ok()?,
            key: u128::from_str_radix(key, 16).ok()?,
            resume_at: stage,
        })
    }
}

/// Retries one page of the failed and waiting runs that match the filter, and returns a token for the rest.
///
/// The token carries the start time and idempotency key of the first request, so that later pages can skip the runs
/// that have been retried already.
async fn retry(
    State(api): Shared,
    Context { timeout, .. }: Context,
    IdempotencyKey(client_key): IdempotencyKey,
    namespace: Namespace,
    Json(request): Json<RetryRunsRequest>,
) -> Result<Json<RetryRunsResponse>, ApiError> {
    let filter = parse_filter(namespace, &request)?;
    let tokens = page_tokens(&api, &filter, &request);
    let mut progress = match &request.page_token {
        Some(token) => tokens.read(token, Progress::parse)?,
        None => Progress::begin(&api, &filter, client_key),
    };

    let writes = RunWrites {
        timeout,
        key: Some(progress.key),
        // With a note, the writes would close the failures instead of retrying them.
        note: None,
    };
    let bulk_retry = BulkRetry {
        api: &api,
        request: &request,
        filter: &filter,
        writes: &writes,
        began_ms: progress.began_ms,
    };
    let Some(page) = within(timeout, bulk_retry.read_page(progress.resume_at)).await else {
        return Err(timed_out(timeout, "could not read the unfinished runs", "retry"));
    };

    let mut response = RetryRunsResponse::default();
    response.incomplete = incomplete(&page.unreadable_groups);

    let next_page_start = retry_page(&bulk_retry, page, &mut response).await;
    if let Some(resume_at) = next_page_start {
        progress.resume_at = resume_at;
        response.next_page_token = Some(tokens.token(&progress.text()));
    }
    Ok(Json(response))
}

/// Retries the runs of `page` batch by batch for up to `WRITE_TIME`, and adds the results to `response`. Returns where
/// the next page starts, or `None` if the bulk retry is complete.
async fn retry_page(
    bulk_retry: &BulkRetry<'_>,
    page: CandidatePage,
    response: &mut RetryRunsResponse,
) -> Option<ResumePoint> {
    let clock = &bulk_retry.api.clock;
    let deadline = clock.monotonic() + WRITE_TIME;

    let mut remaining_runs = &page.runs[..];
    while !remaining_runs.is_empty() {
        let (batch, later) = remaining_runs.split_at(batch_len(remaining_runs));
        retry_batch(bulk_retry, batch, response).await;
        remaining_runs = later;
        if clock.monotonic() >= deadline {
            break;
        }
    }

    match remaining_runs.first() {
        // The time has run out.
        Some(first_unhandled) => Some(first_unhandled.resume_at.clone()),
        None => page.next,
    }
}

/// How many of the runs to write together. A batch ends only where the next page could begin.
fn batch_len(runs: &[Candidate]) -> usize {
    let end = (AT_ONCE..runs.len()).find(|&index| runs[index].resume_at != runs[index - 1].resume_at);
    end.unwrap_or(runs.len())
}

/// Retries `runs` concurrently, as one step of `bulk_retry`. The response lists them under `fires` (retried),
/// `omitted` (not tried) or `refused` (tried, but with an error). A dry run lists them without retrying any.
///
/// A run that turns out to need no retry is not listed.
async fn retry_batch(bulk_retry: &BulkRetry<'_>, runs: &[Candidate], response: &mut RetryRunsResponse) {
    let mut selected = Vec::new();
    let mut ids = Vec::new();
    for run in runs {
        match run.omission {
            Some(cause) => response.omitted.push(OmittedRun::new(run.to_response(), cause)),
            None if bulk_retry.request.dry_run => response.fires.push(run.to_response()),
            None => {
                selected.push(run);
                ids.push((run.task.clone(), run.id));
            }
        }
    }

    let retry_results = bulk_retry.writes.send(bulk_retry.api, ids).await;
    for (run, result) in selected.into_iter().zip(retry_results) {
        add_result(response, run, result);
    }
}

/// Validates the request's filter. An empty one needs `all`, so that nobody retries everything by mistake.
///
/// Returns the conditions that a failed run must meet: namespace, label, target and `since`. `until` is only validated
/// here, because [`BulkRetry`] reads it from the request itself.
fn parse_filter(namespace: Namespace, request: &RetryRunsRequest) -> Result<Wanted, ApiError> {
    let filter = FailedFilter {
        // A bulk retry does not select runs by how they ended.
        verdict: None,
        since: request.since,
        label: Vec::from_iter(request.label.clone()),
        target: request.target.clone(),
    };

    let is_empty = filter == FailedFilter::default() && request.until.is_none();
    if is_empty && !request.all {
        return Err(ApiError::malformed(
            r#"select runs with `label`, `target`, `since` or `until`, or send {"all": true}"#,
        ));
    }
    if let (Some(since), Some(until)) = (request.since, request.until)
        && since >= until
    {
        return Err(ApiError::malformed("`since` must be before `until`"));
    }
    Wanted::new(namespace, &filter)
}

/// Binds tokens to the whole request. A retry that began at a dry run's token would silently miss the earlier pages.
fn page_tokens<'a>(api: &'a ApiState, wanted: &Wanted, request: &RetryRunsRequest) -> PageTokens<'a> {
    let RetryRunsRequest { in_doubt, dry_run, .. } = request;
    let until_ms = request.until.unwrap_or_default().as_millis();
    let cluster = api.cluster.id();
    PageTokens::new(
        api,
        format!("retry {cluster:x} {wanted:?} {until_ms} {in_doubt} {dry_run}"),
    )
}

/// Adds the result of one run's retry to the response.
fn add_result(response: &mut RetryRunsResponse, run: &Candidate, result: Result<(), ApiError>) {
    let run = run.to_response();
    match result {
        // The API calls runs "fires". This list has the ones that were retried.
        Ok(()) => response.fires.push(run),
        // These errors are not reported, because nothing is left to retry. Either a later run covers this run's work,
        // or the run or its task has changed since it was read.
        Err(error) if matches!(error.code, Code::Covered | Code::NotFailed | Code::TaskNotFound) => {}
        Err(error) => response.refused.push(RefusedFire {
            fire: FireRef {
                task: run.task,
                fire_id: run.fire_id,
            },
            code: error.code,
            detail: error.message,
        }),
    }
}
