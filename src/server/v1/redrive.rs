//! `POST /v1/fires:redrive` and `:resolve`: sends open failures again or closes them, by id or by filter.

use std::time::Duration;

use axum::extract::State;

use crate::auth::audit::Change;
use crate::http::call::{timed_out, within};
use crate::http::output::WithExtension;
use crate::http::{ApiError, Context, IdempotencyKey, Json, Operation, Query, Routes};
use crate::v1::fires::Wanted;
use crate::v1::paging::incomplete;
use crate::v1::redrive::failures::{FailurePosition, now_as_cutoff_ms};
use crate::v1::redrive::writes::RunWrites;
use crate::v1::writes::{check_note, task_id};
use crate::{ApiState, Shared};
use xcron_cluster::router::{FailedFire, Missing};
use xcron_core::reason::Reason;
use xcron_types::failures::{ResolveRequest, ResolveResponse};
use xcron_types::fires::{FailedFilter, FireRef, RedriveRequest, RedriveResponse, RefusedFire};
use xcron_types::id::{FireId, Namespace, TaskId};
use xcron_types::limits::REDRIVES_MAX;
use xcron_types::problem::Code;

mod failures;
mod sweep;
mod unfinished;
mod writes;

/// The default of `limit`.
const LIMIT_DEFAULT: usize = 100;
/// The number of resolved runs that an entry of the audit log names. It counts the rest.
const AUDITED_MAX: usize = 32;

pub(super) fn routes() -> Routes {
    Routes::default()
        .route(&REDRIVE, redrive)
        .route(&RESOLVE, resolve)
        .merge(unfinished::routes())
}

static REDRIVE: Operation = Operation {
    id: "redrive",
    summary: "Retry failed runs",
    description: "Sends failed runs again with their original `webhook-id`. A run that is named by its id and waits for its next attempt gets that attempt now. A filter selects no run that is listed with an `omission`. Each run succeeds or is refused on its own.",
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

/// The parameter of a redrive.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct RedriveQuery {
    /// Let a filter also select the runs whose work may be done: those `in_doubt`, and at-most-once runs that were sent. Defaults to `false`.
    #[schemars(example = true)]
    in_doubt: Option<bool>,
}

async fn redrive(
    State(api): Shared,
    Context { timeout, .. }: Context,
    IdempotencyKey(key): IdempotencyKey,
    namespace: Namespace,
    Query(query): Query<RedriveQuery>,
    Json(request): Json<RedriveRequest>,
) -> Result<Json<RedriveResponse>, ApiError> {
    act(
        &api,
        (timeout, key),
        namespace,
        request,
        None,
        query.in_doubt == Some(true),
    )
    .await
    .map(Json)
}

static RESOLVE: Operation = Operation {
    id: "resolveFires",
    summary: "Resolve open failures",
    description: "Closes open failures without sending anything, because their work was done in another way or is not needed. They \
                  cannot be retried afterwards. Each run succeeds or is refused on its own.",
    problems: &[&[Code::Unknown]],
    examples: &[r#"{"since":"2026-01-01T00:00:00Z","note":"cleared by hand","dry_run":true}"#],
    ..Operation::post("/v1/fires:resolve")
};

async fn resolve(
    State(api): Shared,
    Context { timeout, .. }: Context,
    IdempotencyKey(key): IdempotencyKey,
    namespace: Namespace,
    Json(request): Json<ResolveRequest>,
) -> Result<WithExtension<Json<ResolveResponse>, Change>, ApiError> {
    let (request, note) = request.into_parts();
    check_note(&note, "why no retry is needed")?;
    let is_dry_run = request.dry_run == Some(true);
    let response = act(&api, (timeout, key), namespace, request, Some(note.clone()), true).await?;
    // A write whose result is unknown may have resolved its run too.
    let unknown = response
        .refused
        .iter()
        .filter(|run| run.code == Code::Unknown)
        .map(|run| &run.fire);
    let fires: Vec<_> = response.fires.iter().chain(unknown).collect();
    let what = serde_json::json!({"note": note, "count": fires.len(), "fires": fires[..fires.len().min(AUDITED_MAX)]});
    let change = (!is_dry_run && !fires.is_empty()).then(|| Change::of("resolve", &what));
    Ok(WithExtension(Json(response.into()), change))
}

/// Resolves the selected runs with `note`, or else redrives them.
async fn act(
    api: &ApiState,
    (limit, key): (Option<Duration>, Option<u128>),
    namespace: Namespace,
    request: RedriveRequest,
    note: Option<String>,
    takes_doubts: bool,
) -> Result<RedriveResponse, ApiError> {
    let (is_dry_run, has_filter) = (request.dry_run == Some(true), request.fires.is_none());
    let now_ms = api.clock.wall_ms();
    let takes = |FailedFire {
                     outcome, retry_rules, ..
                 }: &FailedFire| {
        if note.is_some() {
            outcome.reason != Reason::WaitingForParent
        } else {
            retry_rules.omission(outcome, takes_doubts, now_ms).is_none()
        }
    };
    let selection = within(limit, select(api, namespace, request, &takes)).await;
    let selection = selection.ok_or_else(|| timed_out(limit, "could not read the failed runs", "retry"))??;

    let results = if is_dry_run {
        selection.fires.iter().map(|_| Ok(())).collect()
    } else {
        RunWrites {
            timeout: limit,
            key,
            note,
        }
        .send(api, selection.fires.clone())
        .await
    };

    let mut response = RedriveResponse {
        next_page_token: selection.next,
        incomplete: incomplete(&selection.missing),
        ..RedriveResponse::default()
    };
    for ((task, id), result) in selection.fires.into_iter().zip(results) {
        let fire = FireRef {
            task: task.id().to_owned(),
            fire_id: id.to_string(),
        };
        match result.err() {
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

/// `takes` says which of the failures that match a filter are selected.
async fn select(
    api: &ApiState,
    namespace: Namespace,
    request: RedriveRequest,
    takes: &(dyn Fn(&FailedFire) -> bool + Sync),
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
            by_filter(api, &Wanted::new(namespace, &filter)?, limit, page_token, takes).await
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
    takes: &(dyn Fn(&FailedFire) -> bool + Sync),
) -> Result<Selection, ApiError> {
    let tokens = wanted.tokens(api);
    // Runs that fail from now on are left out. Otherwise the pages would never end while the target is down.
    let (start, before_ms) = match token {
        Some(token) => tokens.read(&token, read_position)?,
        None => (FailurePosition::first(wanted), now_as_cutoff_ms(api)),
    };

    let found = failures::search(api, wanted, &start, before_ms, limit, takes).await;
    let id = |fire: &FailedFire| (fire.task.clone(), fire.outcome.run().id(fire.task.key()));
    Ok(Selection {
        fires: found.failures.iter().map(id).collect(),
        next: found
            .next
            .map(|next| tokens.token(&format!("{before_ms}.{}", next.text()))),
        missing: found.unreadable_groups,
    })
}

fn read_position(text: &str) -> Option<(FailurePosition, u64)> {
    let (before_ms, position) = text.split_once('.')?;
    Some((FailurePosition::parse(position)?, before_ms.parse().ok()?))
}
