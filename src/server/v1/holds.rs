//! The routes that stop and resume all runs: freezing and unfreezing the cluster, and reviewing and resuming runs after
//! a restore.

use std::time::Duration;

use axum::extract::State;
use xcron_types::backup::OverdueRun;
use xcron_types::json::Timestamp;

use crate::http::operation::{Operation, READS};
use crate::http::{ApiError, Context, Json, QueryFirst, Routes};
use crate::v1::backup::{await_group_call, refuse_rehearsal};
use crate::v1::directory::{self, edit};
use crate::{ApiState, Shared};
use xcron_cluster::router::continuity::OverdueCursor;
use xcron_core::directory::{Directory, Edit};
use xcron_types::backup::{FreezeStatus, OverduePage, OverduePolicy, OverdueQuery, ResumeQuery};
use xcron_types::cluster::FiringResumed;
use xcron_types::id::{GroupId, TaskKey};
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

/// The page token for the start of the first group. The format is `group.time.key`.
const FIRST_PAGE_TOKEN: &str = "0.0.0";

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default()
        .route(&FREEZE, freeze)
        .route(&UNFREEZE, unfreeze)
        .route(&OVERDUE, overdue)
        .route(&RESUME_FIRING, resume_firing)
}

static FREEZE: Operation = Operation {
    id: "freeze",
    summary: "Freeze the cluster",
    description: "Holds all runs and refuses writes, but takes outcomes and reports. Once `draining` is 0, a backup has everything.",
    scope: Some(Scope::Operate),
    problems: &[READS],
    ..Operation::post("/v1/cluster/freeze")
};

/// Holds all runs and refuses further writes, so that a backup can capture the cluster's final state.
async fn freeze(State(api): Shared, Context { timeout, .. }: Context) -> Result<Json<FreezeStatus>, ApiError> {
    // Record the freeze first, so that the cluster's status shows it even if this request is cut off.
    record_freeze_in_settings(&api, timeout).await?;
    let groups_with_callbacks_in_flight = freeze_all_groups(&api, timeout).await?;

    let mut status = FreezeStatus::default();
    status.frozen = true;
    status.draining = groups_with_callbacks_in_flight;
    Ok(Json(status))
}

/// Marks the cluster as frozen in its replicated settings.
///
/// Each change of the settings gets a higher revision. If a freeze and an unfreeze race, each Raft group obeys the one
/// with the higher revision.
async fn record_freeze_in_settings(api: &ApiState, timeout: Option<Duration>) -> Result<(), ApiError> {
    // With a random id, even a repeated freeze changes the settings, and so gets a new revision.
    let freeze_id = api.entropy.next_u64();
    edit(api, timeout, Edit::frozen(Some(freeze_id))).await
}

/// Tells every Raft group to refuse writes and start no callbacks. Returns the number of groups that are still waiting
/// for callbacks in flight.
async fn freeze_all_groups(api: &ApiState, timeout: Option<Duration>) -> Result<u32, ApiError> {
    let is_frozen = true;
    let message_on_failure = "the cluster is partly frozen";
    await_group_call(timeout, message_on_failure, api.continuity.freeze(is_frozen)).await
}

static UNFREEZE: Operation = Operation {
    id: "unfreeze",
    summary: "End a freeze",
    description: "Overdue tasks then follow their `misfire` policy.",
    scope: Some(Scope::Operate),
    problems: &[READS],
    ..Operation::post("/v1/cluster/unfreeze")
};

async fn unfreeze(State(api): Shared, Context { timeout, .. }: Context) -> Result<Json<FreezeStatus>, ApiError> {
    await_group_call(timeout, "some groups may still be frozen", api.continuity.freeze(false)).await?;
    edit(&api, timeout, Edit::frozen(None)).await?;
    Ok(Json(FreezeStatus::default()))
}

static OVERDUE: Operation = Operation {
    id: "listOverdue",
    summary: "List the overdue runs of all namespaces",
    description: "While runs are on hold, these are the ones that would start when the hold ends.",
    scope: Some(Scope::Operate),
    problems: &[READS],
    ..Operation::get("/v1/cluster/overdue")
};

/// Lists one page of the overdue runs of all namespaces. After a restore, these start once an operator resumes the
/// cluster. The exception is a `withheld` run: it may have been done before the restore, so it waits for a person's
/// decision.
async fn overdue(
    State(api): Shared,
    Context { timeout, .. }: Context,
    QueryFirst(query): QueryFirst<OverdueQuery>,
) -> Result<Json<OverduePage>, ApiError> {
    // The token encodes where to continue: a Raft group, which must exist, and a time and a task within it.
    let token = query.page_token.as_deref().unwrap_or(FIRST_PAGE_TOKEN);
    let from = parse_cursor(token)
        .filter(|(GroupId(number), ..)| *number < api.tasks.group_count())
        .ok_or_else(|| ApiError::malformed("`page_token` is invalid; start again without it"))?;

    // The record of the restore, in this node's copy of the cluster settings, decides which runs are withheld.
    let restore_record = directory::known(&api)?.restored().cloned().unwrap_or_default();
    // `continuity` is the service that deals with restores. It reads the overdue runs from the Raft groups.
    let read_from_raft_groups = api.continuity.overdue(from, restore_record);
    let message_on_failure = "could not list the runs";
    let (runs, next) = await_group_call(timeout, message_on_failure, read_from_raft_groups).await?;

    let mut page = OverduePage::default();
    for (id, due_ms, withheld) in runs {
        page.runs.push(OverdueRun {
            namespace: id.namespace().to_owned(),
            task: id.id().to_owned(),
            due_at: Timestamp::from_millis(due_ms),
            withheld,
        });
    }
    page.next_page_token = next.map(format_cursor);
    Ok(Json(page))
}

fn format_cursor(cursor: OverdueCursor) -> String {
    let (GroupId(group), at_ms, TaskKey(key)) = cursor;
    format!("{group}.{at_ms}.{}", u128::from_be_bytes(key))
}

fn parse_cursor(token: &str) -> Option<OverdueCursor> {
    let (group, rest) = token.split_once('.')?;
    let (at_ms, key) = rest.split_once('.')?;
    Some((
        GroupId(group.parse().ok()?),
        at_ms.parse().ok()?,
        TaskKey(key.parse::<u128>().ok()?.to_be_bytes()),
    ))
}

static RESUME_FIRING: Operation = Operation {
    id: "resumeFiring",
    summary: "Resume runs after a restore or recovery",
    description: "Overdue tasks then follow their `misfire` policy. Has no effect unless runs are on hold.",
    scope: Some(Scope::Operate),
    problems: &[&[Code::Unknown, Code::DeliveryPaused]],
    ..Operation::post("/v1/cluster/resume-firing")
};

/// Resumes all runs, which are on hold after a restore from a backup, or a recovery from a surviving node's disk.
///
/// With `overdue=fail`, the runs that should have started by now become failures instead of being sent.
async fn resume_firing(
    State(api): Shared,
    Context { timeout, .. }: Context,
    QueryFirst(query): QueryFirst<ResumeQuery>,
) -> Result<Json<FiringResumed>, ApiError> {
    // A cluster that was restored only to test a backup must never send callbacks.
    refuse_rehearsal(&api)?;

    if query.overdue == Some(OverduePolicy::Fail) {
        let directory = directory::known(&api)?;
        // `firing_held_ms` is when the hold began. It is `None` if runs are not on hold.
        if let Some(held_since_ms) = directory.firing_held_ms {
            let fail_overdue_runs = edit_that_fails_overdue_runs(&directory, held_since_ms, api.clock.wall_ms());
            edit(&api, timeout, fail_overdue_runs).await?;
        }
    }

    // End the hold last, because the overdue runs would otherwise start before they could be failed.
    let end_hold = Edit::HoldFiring(None);
    edit(&api, timeout, end_hold).await?;
    Ok(Json(FiringResumed { firing_held: false }))
}

/// Builds the edit that fails the runs due before `now_ms`, for all tasks created before the hold on runs began.
///
/// Both times are stored in the directory's record of the last restore. If there was no restore, the edit creates it.
#[inline]
fn edit_that_fails_overdue_runs(directory: &Directory, held_since_ms: u64, now_ms: u64) -> Edit {
    let mut restored = directory.restored().cloned().unwrap_or_default();
    // Only tasks created before `at_ms` are affected. A recovery does not set that time, so advance it here.
    restored.at_ms = restored.at_ms.max(held_since_ms);
    restored.fail_before_ms = now_ms;
    Edit::restored(&restored)
}
