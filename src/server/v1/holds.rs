//! The routes that stop and resume all runs: freezing and unfreezing the cluster, and reviewing and resuming runs after
//! a restore.

use axum::extract::State;
use xcron_types::backup::OverdueRun;
use xcron_types::json::Timestamp;

use crate::Shared;
use crate::http::operation::{Operation, READS};
use crate::http::{ApiError, Context, Json, QueryFirst, Routes};
use crate::v1::backup::{of_groups, refuse_rehearsal};
use crate::v1::directory::{self, edit};
use xcron_cluster::router::continuity::OverdueCursor;
use xcron_core::directory::Edit;
use xcron_core::release::Feature;
use xcron_types::backup::{FreezeStatus, OverduePage, OverduePolicy, OverdueQuery, ResumeQuery};
use xcron_types::cluster::FiringResumed;
use xcron_types::id::{GroupId, TaskKey};
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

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
async fn freeze(State(api): Shared, Context { limit: timeout, .. }: Context) -> Result<Json<FreezeStatus>, ApiError> {
    let can_all_nodes_freeze = api.tasks.supports(Feature::Continuity);
    if !can_all_nodes_freeze {
        return Err(ApiError::new(
            Code::Unavailable,
            "nothing was frozen: upgrade every node, and remove `allow_downgrade` and `downgrade_to`",
        ));
    }

    // Storing a random number makes even a repeated freeze raise the revision of the settings. The Raft groups use that
    // revision to order competing freezes and unfreezes.
    let freeze_id = api.entropy.next_u64();

    // Record the freeze in the directory (the replicated cluster settings) before freezing the Raft groups; an unfreeze
    // clears that record last. If either request is interrupted, the cluster's status therefore still shows a freeze.
    edit(&api, timeout, Edit::frozen(Some(freeze_id))).await?;
    let message_on_failure = "the cluster is partly frozen";
    let freeze_all_groups = api.continuity.freeze(true);
    let draining = of_groups(timeout, message_on_failure, freeze_all_groups).await?;

    let mut status = FreezeStatus::default();
    status.frozen = true;
    status.draining = draining;
    Ok(Json(status))
}

static UNFREEZE: Operation = Operation {
    id: "unfreeze",
    summary: "End a freeze",
    description: "Overdue tasks then follow their `misfire` policy.",
    scope: Some(Scope::Operate),
    problems: &[READS],
    ..Operation::post("/v1/cluster/unfreeze")
};

async fn unfreeze(State(api): Shared, Context { limit: timeout, .. }: Context) -> Result<Json<FreezeStatus>, ApiError> {
    of_groups(timeout, "some groups may still be frozen", api.continuity.freeze(false)).await?;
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
    Context { limit: timeout, .. }: Context,
    QueryFirst(query): QueryFirst<OverdueQuery>,
) -> Result<Json<OverduePage>, ApiError> {
    // A token is `group.time.key`, so all zeros is the start of the first group.
    let token = query.page_token.as_deref().unwrap_or("0.0.0");
    let from = parse_cursor(token)
        .filter(|(group, ..)| group.0 < api.tasks.group_count())
        .ok_or_else(|| ApiError::malformed("`page_token` is invalid; start again without it"))?;

    // The record of the restore, in this node's copy of the cluster settings, decides which runs are withheld.
    let restore_record = directory::known(&api)?.restored().unwrap_or_default();
    let read_from_raft_groups = api.continuity.overdue(from, restore_record);
    let message_on_failure = "could not list the runs";
    let (runs, next) = of_groups(timeout, message_on_failure, read_from_raft_groups).await?;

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

/// Ends the hold on all runs that follows a restore from a backup, or a recovery (a rebuild of the cluster from a
/// surviving node's disk). With `overdue=fail`, the restored runs that should have started by now become failures
/// instead of being sent.
async fn resume_firing(
    State(api): Shared,
    Context { limit: timeout, .. }: Context,
    QueryFirst(query): QueryFirst<ResumeQuery>,
) -> Result<Json<FiringResumed>, ApiError> {
    // A cluster that was restored only to test a backup must never send callbacks.
    refuse_rehearsal(&api)?;

    if query.overdue == Some(OverduePolicy::Fail) {
        let directory = directory::known(&api)?;
        if let Some(held_since_ms) = directory.firing_held_ms {
            // Runs are on hold after a restore or a recovery. Only a restore stores a `Restored` record, so use the
            // default record if there is none.
            let mut restored = directory.restored().unwrap_or_default();
            // Only tasks created before `at_ms` are affected. After a recovery, that time is 0 or that of an earlier
            // restore, so advance it to the start of this hold.
            restored.at_ms = restored.at_ms.max(held_since_ms);
            restored.fail_before_ms = api.clock.wall_ms();
            edit(&api, timeout, Edit::restored(&restored)).await?;
        }
    }

    let end_hold = Edit::HoldFiring(None);
    edit(&api, timeout, end_hold).await?;
    Ok(Json(FiringResumed { firing_held: false }))
}
