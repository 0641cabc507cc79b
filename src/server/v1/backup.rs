//! `/v1/backup`: reads a snapshot of one group in parts, and records finished backups.
//!
//! `core/backup.rs` owns the format.

use axum::extract::State;

use crate::Shared;
use crate::http::{ApiError, Binary, Context, Json, Operation, Page, QueryFirst, READS, Routes};
use crate::v1::directory::edit;
use xcron_cluster::router::{BackupCursor, Failed, NotDone};
use xcron_core::directory::Edit;
use xcron_types::backup::{BackupCompleted, BackupQuery};
use xcron_types::id::GroupId;
use xcron_types::json::Timestamp;
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

pub(crate) fn routes() -> Routes {
    Routes::default().route(&READ, read).route(&COMPLETE, complete)
}

static READ: Operation = Operation {
    id: "backup",
    summary: "Read a group for a backup",
    description: "Used by `xcron backup create`. The `Link` header points to the group's next part; it works once, within a minute.",
    scope: Some(Scope::Admin),
    problems: &[READS],
    ..Operation::get("/v1/backup")
};

async fn read(State(api): Shared, QueryFirst(query): QueryFirst<BackupQuery>) -> Result<Page<Binary>, ApiError> {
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
    edit(&api, context.limit, Edit::backed_up(now_ms)).await?;
    let completed_at = Timestamp::from_millis(now_ms);
    Ok(Json(BackupCompleted { completed_at }))
}
