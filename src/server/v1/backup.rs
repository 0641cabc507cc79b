//! `/v1/backup`: reads a snapshot of one group in parts, reads the logs of all, and records finished backups.
//!
//! `core/backup.rs` owns the format.

use std::time::Duration;

use axum::extract::State;
use futures_util::future::BoxFuture;

use crate::http::call::{timed_out, within};
use crate::http::{ApiError, Binary, Context, Json, Operation, Page, QueryFirst, READS, Routes};
use crate::v1::directory::{edit, known};
use crate::{ApiState, Shared};
use xcron_cluster::router::{BackupCursor, CallResult, Failed, NotDone};
use xcron_core::backup::log::LogRead;
use xcron_core::backup::{FINGERPRINT_NAME, fingerprints};
use xcron_core::directory::{Edit, Followed};
use xcron_types::backup::{BackupCompleted, BackupLogRequest, BackupQuery};
use xcron_types::id::{GroupId, NodeHex};
use xcron_types::json::Timestamp;
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

/// Each record of the follower's progress is an edit of the directory, which every node then fetches.
const RECORD_INTERVAL_MS: u64 = 14_000;
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route(&READ, read)
        .route(&COMPLETE, complete)
        .route(&LOG, read_log)
}

static READ: Operation = Operation {
    id: "backup",
    summary: "Read a group for a backup",
    description: "Used by `xcron backup create`. The `Link` header points to the group's next part; it works once, within a minute.",
    scope: Some(Scope::Admin),
    problems: &[READS, &[Code::DeliveryPaused]],
    ..Operation::get("/v1/backup")
};

async fn read(State(api): Shared, QueryFirst(query): QueryFirst<BackupQuery>) -> Result<Page<Binary>, ApiError> {
    refuse_rehearsal(&api)?;
    let bad_cursor = || ApiError::malformed("`cursor` is invalid or has expired; read the group again from the start");
    let cursor = query.cursor.as_deref().map(BackupCursor::parse);
    let cursor = cursor.map(|parsed| parsed.ok_or_else(bad_cursor)).transpose()?;
    let group = query.group.map_or(GroupId::DIRECTORY, GroupId);
    let page = api.tasks.backup(group, cursor).await.map_err(|failed| match failed {
        Failed::NotDone(NotDone::Unavailable(why)) => ApiError::new(Code::Unavailable, why),
        _ => ApiError::new(Code::Unavailable, "failed to read the group; retry"),
    })?;
    let (part, next) = page.ok_or_else(|| match query.cursor {
        Some(_) => bad_cursor(),
        None => ApiError::malformed("`group` must be a group of this cluster"),
    })?;
    let next = next.map(|next| format!("/v1/backup?cursor={}", next.text()));
    Ok(Page(Binary(part.into()), next))
}

static COMPLETE: Operation = Operation {
    id: "completeBackup",
    summary: "Record a finished backup",
    description: "The last step of `xcron backup create`. Sets the metric `xcron_last_backup_timestamp_seconds`.",
    scope: Some(Scope::Admin),
    problems: &[&[Code::Unknown]],
    ..Operation::post("/v1/backup/complete")
};

async fn complete(State(api): Shared, context: Context) -> Result<Json<BackupCompleted>, ApiError> {
    let now_ms = api.clock.wall_ms();
    edit(&api, context.timeout, Edit::backed_up(now_ms)).await?;
    let completed_at = Timestamp::from_millis(now_ms);
    Ok(Json(BackupCompleted { completed_at }))
}

static LOG: Operation = Operation {
    id: "backupLog",
    summary: "Read the new entries of all groups",
    description: "Used by `xcron backup follow`. Sets the metric `xcron_continuous_backup_timestamp_seconds`.",
    scope: Some(Scope::Admin),
    problems: &[READS, &[Code::DeliveryPaused]],
    examples: &["{}"],
    ..Operation::post("/v1/backup/log")
};

async fn read_log(
    State(api): Shared,
    Context { timeout, .. }: Context,
    Json(request): Json<BackupLogRequest>,
) -> Result<Binary, ApiError> {
    refuse_rehearsal(&api)?;
    let (cluster, directory, began_ms) = (format!("{:032x}", api.cluster.id()), known(&api)?, api.clock.wall_ms());
    let (request, last) = (
        Some(request)
            .filter(|request| request.cluster == cluster)
            .unwrap_or_default(),
        directory.followed(),
    );
    let mut marks = Vec::from_iter(request.problem.as_deref().map(Edit::follower_problem));
    if request.stop {
        edit(&api, timeout, Edit::followed(None)).await?;
    } else if let Some(saved_ms) = request.saved_at.map(|at| at.as_millis().min(began_ms))
        && last.is_none_or(|last| last.saved_ms.abs_diff(saved_ms) >= RECORD_INTERVAL_MS)
    {
        let restorable_ms = last
            .filter(|_| !request.restorable)
            .map_or(saved_ms, |last| last.restorable_ms);
        marks.push(Edit::followed(Some(Followed {
            saved_ms,
            restorable_ms,
        })));
        if let Some(node) = api.cluster.own_node() {
            marks.push(Edit::follower_node(&NodeHex(node).to_string()));
        }
        marks.push(Edit::lineage(&directory.lineage().held_by(&cluster, began_ms)));
    }
    for mark in marks {
        if directory
            .edited(&mark)
            .is_some_and(|next| next.revision != directory.revision)
        {
            // The follower repeats these marks, and the other groups must be saved even while the directory has no leader.
            drop(edit(&api, Some(RECORD_TIMEOUT), mark).await);
        }
    }
    let read = await_group_call(
        timeout,
        "could not read the logs",
        api.continuity.read_logs(&request.positions),
    )
    .await?;
    let read = LogRead {
        cluster,
        began_ms,
        ended_ms: api.clock.wall_ms() + 1,
        has_past: last.is_some() || directory.restored().is_some(),
        secrets: cluster_secret_fingerprints(&api),
        ..read
    };
    Ok(Binary(read.encode().into()))
}

/// Fails on a restore rehearsal, so that no client of any release can resume it or write it to a backup location.
pub(super) fn refuse_rehearsal(api: &ApiState) -> Result<(), ApiError> {
    if known(api)?.is_rehearsal() {
        return Err(ApiError::new(
            Code::DeliveryPaused,
            "this cluster is a restore rehearsal, so it cannot run tasks or be backed up; for that, restore without --rehearsal",
        ));
    }
    Ok(())
}

pub(super) fn cluster_secret_fingerprints(api: &ApiState) -> Vec<String> {
    fingerprints(&(api.signing_secrets)(xcron_types::id::DEFAULT, FINGERPRINT_NAME).unwrap_or_default())
}

/// Awaits a call to several groups. `failure` says what holds if it fails.
pub(super) async fn await_group_call<T>(
    limit: Option<Duration>,
    failure: &str,
    call: BoxFuture<'_, CallResult<T>>,
) -> Result<T, ApiError> {
    let why = match within(limit, call)
        .await
        .ok_or_else(|| timed_out(limit, failure, "retry"))?
    {
        Ok(done) => return Ok(done),
        Err(Failed::NotDone(NotDone::Unavailable(why))) => why,
        Err(_) => "a group has not responded".to_owned(),
    };
    Err(ApiError::new(
        Code::Unknown,
        format!("{failure}: {why}. It is safe to retry"),
    ))
}
