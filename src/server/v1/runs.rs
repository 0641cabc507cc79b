//! `GET /v1/runs`: the runs of all tasks of a namespace.

use axum::extract::State;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hyper::Uri;

use crate::Shared;
use crate::auth::url_visibility::UrlVisibility;
use crate::http::call::{timed_out, within};
use crate::http::error::read_error;
use crate::http::{ApiError, Context, Json, Operation, Page, Query, READS, Routes, next_page};
use crate::v1::page_tokens::PageTokens;
use crate::v1::paging::{incomplete, target};
use xcron_cluster::router::runs::{ListedRun, RunKind, RunList, RunSelection, RunStage};
use xcron_core::form::show;
use xcron_core::reason::Reason;
use xcron_core::secondary_index;
use xcron_core::task::{FireKey, Outcome, Phase, RunStanding};
use xcron_types::common::{Label, PageQuery};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::json::{Timestamp, one_of};
use xcron_types::runs::{Run, RunFilter, RunPage, RunStatus};

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default().route(&LIST, list)
}

static LIST: Operation = Operation {
    id: "listRuns",
    summary: "List runs",
    description: "The finished runs of the last 7 days, newest first: those of recurring tasks, long jobs, manual retries, and every run \
                  that was not delivered, except for timers that were cancelled before any attempt. With `status`, the runs in progress. A \
                  page may be short or empty before the last one.",
    problems: &[READS],
    ..Operation::get("/v1/runs")
};

/// Lists one page of the namespace's runs that match the filter.
async fn list(
    State(api): Shared,
    Context { timeout, .. }: Context,
    uri: Uri,
    visibility: UrlVisibility,
    namespace: Namespace,
    Query(filter): Query<RunFilter>,
    Query(paging): Query<PageQuery>,
) -> Result<Page<Json<RunPage>>, ApiError> {
    let selection = parse_filter(&namespace, &filter)?;
    // A page token is valid only for the same cluster and selection.
    let token_scope = format!("runs {:x} {selection:?}", api.cluster.id());
    let tokens = PageTokens::new(&api, token_scope);
    let from = match paging.token() {
        Some(token) => tokens.read(token, |position| URL_SAFE_NO_PAD.decode(position).ok())?,
        // An empty position starts the first page.
        None => Vec::new(),
    };

    let list = within(timeout, api.runs.list_runs(&selection, from, paging.size())).await;
    let list = list.ok_or_else(|| timed_out(timeout, "could not read the runs", "retry"))?;
    let RunList {
        found,
        mut standings,
        missing,
    } = list.map_err(|failed| read_error(failed, "task"))?;

    // Runs that ended before `truncated_ms` have been pruned. Tell the client only if it has asked for such runs.
    let is_range_truncated = found.truncated_ms > selection.since_ms;

    let now_ms = api.clock.wall_ms();
    let page = RunPage {
        runs: found
            .runs
            .into_iter()
            .enumerate()
            .map(|(index, run)| to_response(run, standings.remove(&index), visibility, now_ms))
            .collect(),
        next_page_token: found.next.map(|next| tokens.token(&URL_SAFE_NO_PAD.encode(next))),
        truncated_before: is_range_truncated.then(|| Timestamp::from_millis(found.truncated_ms)),
        incomplete: incomplete(&missing),
    };

    let link = page.next_page_token.as_ref().map(|token| next_page(&uri, token));
    Ok(Page(Json(page), link))
}

/// Validates the query's filter, and converts it to the form that is sent to each Raft group.
fn parse_filter(namespace: &Namespace, filter: &RunFilter) -> Result<RunSelection, ApiError> {
    let kind = match (filter.status, filter.verdict) {
        // `status` defaults to `finished`. Only a finished run has a verdict, such as `failed`.
        (None | Some(RunStatus::Finished), verdict) => RunKind::Finished(verdict),
        (Some(RunStatus::Running), None) => RunKind::Running,
        (Some(RunStatus::Retrying), None) => RunKind::Retrying,
        (Some(RunStatus::Unknown), _) => {
            let names = one_of(&RunStatus::ALL.map(|(name, _)| name));
            return Err(ApiError::malformed(format!("invalid `status`: must be {names}")));
        }
        (Some(_), Some(_)) => return Err(ApiError::malformed("`verdict` requires `status=finished`")),
    };

    let since_ms = filter.since.map_or(0, Timestamp::as_millis);
    let until_ms = filter.until.map_or(u64::MAX, Timestamp::as_millis);
    if since_ms > until_ms {
        return Err(ApiError::malformed("`since` must not be after `until`"));
    }

    let task = filter.task.as_deref().map(TaskId::parse).transpose();
    let task = task.map_err(|error| ApiError::malformed(format!("invalid `task`: {error}")))?;

    // The index stores only the hashes of labels.
    let hash = |Label { name, value }: &Label| secondary_index::label(name, value);
    Ok(RunSelection {
        namespace: namespace.to_string(),
        kind,
        task: task.map(|id| id.within(namespace)),
        labels: filter.label.iter().map(hash).collect(),
        target: target(namespace, filter.target.as_deref())?,
        since_ms,
        until_ms,
    })
}

/// What is known about a run, whether it has finished or is in progress.
struct RunFacts {
    /// Identifies the run within its task, by its due time and what has triggered it.
    key: FireKey,
    /// The revision of the task from which the run's id is derived. It need not be the current one.
    id_revision: u32,
    attempts: u16,
    status: RunStatus,
    /// `None` while the run is in progress.
    outcome: Option<Outcome>,
    /// Why the run has ended, or why it waits for a retry.
    reason: Option<Reason>,
    retry_ms: Option<u64>,
    /// The progress that a long job has reported, from 0 to 1.
    progress: Option<f64>,
}

impl RunFacts {
    /// Extracts the same set of facts from a finished run or from one in progress.
    fn of(stage: RunStage) -> Self {
        match stage {
            RunStage::Finished(outcome) => Self {
                // `fire` identifies the run within its task.
                key: outcome.fire,
                // The run's public id is computed from this revision of the task.
                id_revision: outcome.id_revision(),
                attempts: outcome.attempts,
                status: RunStatus::Finished,
                outcome: Some(outcome),
                reason: Some(outcome.reason),
                retry_ms: None,
                progress: None,
            },
            RunStage::InProgress {
                live,
                revision,
                progress,
            } => {
                let (status, reason, retry_ms) = match live.phase {
                    Phase::Retrying { at_ms, reason, .. } => (RunStatus::Retrying, Some(reason), Some(at_ms)),
                    _ => (RunStatus::Running, None, None),
                };
                Self {
                    key: live.fire,
                    id_revision: revision,
                    attempts: live.attempts,
                    status,
                    outcome: None,
                    reason,
                    retry_ms,
                    progress: progress.map(|millionths| f64::from(millionths) / 1e6),
                }
            }
        }
    }

    /// Returns the id with which the run is sent to its receiver. `None` if it has ended without an attempt, because
    /// then no receiver has seen that id.
    fn public_id(&self, task: &TaskId) -> Option<String> {
        if self.outcome.is_some() && self.attempts == 0 {
            return None;
        }
        Some(self.key.id(task.key(), self.id_revision).to_string())
    }
}

/// Converts a finished or unfinished run for the response.
fn to_response(
    ListedRun { summary, stage, .. }: ListedRun,
    standing: Option<RunStanding>,
    visibility: UrlVisibility,
    now_ms: u64,
) -> Run {
    let run = RunFacts::of(stage);

    let state = run.outcome.and_then(|outcome| {
        let state = standing.as_ref().map_or(outcome.own_state(), |known| known.state);
        state.unless_implied_by(outcome.verdict)
    });

    let ended_ms = run.outcome.map(|outcome| outcome.at_ms);
    let until_ms = ended_ms.unwrap_or(now_ms);
    let duration_ms = summary.started_ms.map(|start_ms| until_ms.saturating_sub(start_ms));

    // One outcome can stand for several due times, as when a series of them was skipped.
    let due_time_count = run.outcome.map_or(1, |outcome| outcome.count);
    let shows_excerpt = visibility.shows_text() && !summary.excerpt.is_empty();

    Run {
        task: summary.task.id().to_owned(),
        namespace: summary.task.namespace().to_owned(),
        status: run.status,
        verdict: run.outcome.map(|outcome| outcome.verdict),
        state,
        superseded: standing.as_ref().is_some_and(|known| known.is_superseded),
        resolution: standing
            .and_then(|known| known.resolution)
            .as_ref()
            .map(show::resolution),
        reason: run.reason.map(|reason| reason.name().into_owned()),
        cause: run.reason.and_then(|reason| reason.cause().map(str::to_owned)),
        fire_id: run.public_id(&summary.task),
        trigger: run.key.trigger.into(),
        dues: due_time_count,
        attempts: run.attempts,
        due_at: Timestamp::from_millis(run.key.due_ms),
        started_at: summary.started_ms.map(Timestamp::from_millis),
        ended_at: ended_ms.map(Timestamp::from_millis),
        duration_ms,
        retry_at: run.retry_ms.map(Timestamp::from_millis),
        progress: run.progress,
        // The API calls the scheme, host and port of a callback its target.
        target: summary.origin,
        excerpt: shows_excerpt.then_some(summary.excerpt),
    }
}
