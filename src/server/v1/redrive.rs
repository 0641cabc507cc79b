//! `POST /v1/fires:redrive` and `:resolve`: sends open failures again or closes them, by id or by filter.

use std::time::Duration;

use axum::extract::State;
use futures_util::{StreamExt, stream};

use crate::http::call::{timed_out, within, write};
use crate::http::{ApiError, Context, IdempotencyKey, Json, Operation, Routes};
use crate::v1::fires::Wanted;
use crate::v1::paging::{due_text, incomplete, read_due};
use crate::v1::writes::{check_note, request_key, task_id, words};
use crate::{ApiState, Shared};
use xcron_cluster::router::{DueCursor, FailedFire, Missing};
use xcron_core::intent::{Condition, Intent};
use xcron_core::reason::Reason;
use xcron_types::failures::{ResolveRequest, ResolveResponse};
use xcron_types::fires::{FailedFilter, FireRef, RedriveRequest, RedriveResponse, RefusedFire};
use xcron_types::id::{FireId, Namespace, TaskId};
use xcron_types::limits::REDRIVES_MAX;
use xcron_types::problem::Code;

/// The default of `limit`.
const LIMIT_DEFAULT: usize = 100;
/// The number of concurrent writes, so that targets and groups get the runs gradually.
const AT_ONCE: usize = 32;
/// After this time, the runs found so far are redriven, and `next_page_token` leads to the rest.
const SEARCH_TIME: Duration = Duration::from_secs(1);

pub(super) fn routes() -> Routes {
    Routes::default().route(&REDRIVE, redrive).route(&RESOLVE, resolve)
}

static REDRIVE: Operation = Operation {
    id: "redrive",
    summary: "Redrive failed runs",
    description: "Sends failed runs again with their original `webhook-id`. Each run succeeds or is refused on its own.",
    problems: &[&[Code::Unknown]],
    examples: &[r#"{"since":"2026-01-01T00:00:00Z","dry_run":true}"#],
    ..Operation::post("/v1/fires:redrive")
};

/// The runs of one request, and where the next request continues.
#[derive(Default)]
struct Selection {
    fires: Vec<(TaskId, FireId)>,
    next: Option<String>,
    missing: Vec<Missing>,
}

async fn redrive(
    State(api): Shared,
    Context { limit, .. }: Context,
    IdempotencyKey(key): IdempotencyKey,
    namespace: Namespace,
    Json(request): Json<RedriveRequest>,
) -> Result<Json<RedriveResponse>, ApiError> {
    act(&api, (limit, key), namespace, request, None).await.map(Json)
}

static RESOLVE: Operation = Operation {
    id: "resolveFires",
    summary: "Resolve open failures",
    description: "Closes open failures without sending anything, because their work was done in another way or is not needed. They \
                  cannot be redriven afterwards. Each run succeeds or is refused on its own.",
    problems: &[&[Code::Unknown]],
    examples: &[r#"{"since":"2026-01-01T00:00:00Z","note":"cleared by hand","dry_run":true}"#],
    ..Operation::post("/v1/fires:resolve")
};

async fn resolve(
    State(api): Shared,
    Context { limit, .. }: Context,
    IdempotencyKey(key): IdempotencyKey,
    namespace: Namespace,
    Json(request): Json<ResolveRequest>,
) -> Result<Json<ResolveResponse>, ApiError> {
    let (request, note) = request.into_parts();
    check_note(&note, "why no redrive is needed")?;
    Ok(Json(
        act(&api, (limit, key), namespace, request, Some(note)).await?.into(),
    ))
}

/// Resolves the selected runs with `note`, or else redrives them.
async fn act(
    api: &ApiState,
    (limit, key): (Option<Duration>, Option<u128>),
    namespace: Namespace,
    request: RedriveRequest,
    note: Option<String>,
) -> Result<RedriveResponse, ApiError> {
    let (is_dry_run, has_filter) = (request.dry_run == Some(true), request.fires.is_none());
    let (name, done) = if note.is_some() {
        ("resolve", "resolved")
    } else {
        ("redrive", "redriven")
    };
    let selection = within(limit, select(api, namespace, request, note.is_some())).await;
    let selection = selection.ok_or_else(|| timed_out(limit, "could not read the failed runs", "retry"))??;
    let words = words(done);
    let writes = selection.fires.into_iter().map(async |(task, id)| {
        let fire = FireRef {
            task: task.id().to_owned(),
            fire_id: id.to_string(),
        };
        if is_dry_run {
            return (fire, None);
        }
        // Each run is a write of its own, with a key of its own.
        let key = request_key(key, name, Condition::None, fire.fire_id.as_bytes());
        let intent = note
            .clone()
            .map_or(Intent::Redrive(id), |note| Intent::Resolve(id, note));
        let written = write(api, limit, key, task, intent, &words).await;
        (fire, written.err())
    });
    let mut response = RedriveResponse {
        next_page_token: selection.next,
        incomplete: incomplete(&selection.missing),
        ..RedriveResponse::default()
    };
    for (fire, error) in stream::iter(writes).buffered(AT_ONCE).collect::<Vec<_>>().await {
        match error {
            None => response.fires.push(fire),
            // A run with a wider window does its work.
            Some(error) if has_filter && error.code == Code::Covered => {}
            Some(ApiError {
                code, message: detail, ..
            }) => response.refused.push(RefusedFire { fire, code, detail }),
        }
    }
    response.redriven = if is_dry_run { 0 } else { response.fires.len() };
    Ok(response)
}

/// `has_counts`: also the counts of failures that are no longer kept, and the periods that a restore has put in doubt.
async fn select(
    api: &ApiState,
    namespace: Namespace,
    request: RedriveRequest,
    has_counts: bool,
) -> Result<Selection, ApiError> {
    let RedriveRequest {
        fires,
        since,
        label,
        target,
        limit,
        page_token,
        dry_run: _,
    } = request;
    match (fires, since) {
        (Some(_), None) if label.is_some() || target.is_some() || limit.is_some() || page_token.is_some() => Err(
            ApiError::malformed("`fires` cannot be combined with `label`, `target`, `limit` or `page_token`"),
        ),
        (Some(fires), None) => by_id(&fires, &namespace),
        (None, Some(_)) => {
            let filter = FailedFilter {
                verdict: None,
                since,
                label: label.into_iter().collect(),
                target,
            };
            let limit = limit.and_then(|limit| limit.0.try_into().ok()).unwrap_or(LIMIT_DEFAULT);
            by_filter(api, &Wanted::new(namespace, &filter)?, limit, page_token, has_counts).await
        }
        _ => Err(ApiError::malformed("`fires` or `since` is required, but not both")),
    }
}

fn by_id(fires: &[FireRef], namespace: &Namespace) -> Result<Selection, ApiError> {
    if !(1..=REDRIVES_MAX).contains(&fires.len()) {
        return Err(ApiError::malformed(format!(
            "`fires` must have 1 to {REDRIVES_MAX} items"
        )));
    }
    let parse = |FireRef { task, fire_id }: &FireRef| {
        let invalid = || format!("invalid `fire_id` {fire_id:?}: must be the `webhook-id` of a failed run");
        let id = FireId::parse(fire_id).ok_or_else(|| ApiError::malformed(invalid()))?;
        Ok((task_id("task", task, namespace)?, id))
    };
    Ok(Selection {
        fires: fires.iter().map(parse).collect::<Result<_, ApiError>>()?,
        ..Selection::default()
    })
}

async fn by_filter(
    api: &ApiState,
    wanted: &Wanted,
    limit: usize,
    token: Option<String>,
    has_counts: bool,
) -> Result<Selection, ApiError> {
    let tokens = wanted.tokens(api);
    // Runs that fail from now on are left out. Otherwise the pages would never end while the target is down.
    let (from, before_ms) = match token {
        Some(token) => tokens.read(&token, read_position)?,
        None => (
            DueCursor::at(wanted.since_ms),
            api.clock.wall_ms() + u64::from(api.test_clock.is_some()),
        ),
    };
    let id = |fire: &FailedFire| {
        let id = fire.outcome.run().id(fire.task.key());
        (fire.task.clone(), id)
    };
    let (began, mut next, mut found) = (api.clock.monotonic(), Some(from), Selection::default());
    // Other tasks may have failed more often than the wanted ones.
    while let Some(from) = next
        && found.fires.len() < limit
        && found.missing.is_empty()
        && api.clock.monotonic().saturating_sub(began) < SEARCH_TIME
    {
        let left = limit - found.fires.len();
        let page = api.tasks.failures_of(&wanted.namespace, from, before_ms, left).await;
        let matching = page.fires.iter().filter(|fire| {
            wanted.includes(fire)
                && !fire.is_redriven
                && fire.outcome.reason != Reason::WaitingForParent
                && (has_counts || !(fire.outcome.is_count() || fire.outcome.reason == Reason::Restored))
        });
        found.fires.extend(matching.map(id));
        (found.missing, next) = (page.missing, page.next);
    }
    found.next = next.map(|next| tokens.token(&format!("{before_ms}.{}", due_text(next))));
    Ok(found)
}

fn read_position(text: &str) -> Option<(DueCursor, u64)> {
    let (before_ms, position) = text.split_once('.')?;
    Some((read_due(position)?, before_ms.parse().ok()?))
}
