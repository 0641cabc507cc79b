//! Makes the changes that `xcron apply` has planned. Task writes are conditional, so they fail if the task has changed
//! since the plan was made.

use futures_util::{StreamExt, TryStreamExt, stream};
use http::Method;

use crate::apply::compare::{SKIPPED, has_ended, put};
use crate::apply::manifest::{Body, Kind};
use crate::apply::planner::{AT_ONCE, Action, Plan, Step};
use crate::complain;
use crate::resource::{self, NO_LIMITS, Stored, found};
use xcron_client::{Client, Error};
use xcron_types::json::RawJson;
use xcron_types::problem::Code;

/// Executes the plan's steps in order, and stops at the first failure. New tasks that turn out to have no future run
/// are skipped, and removed from `plan`.
pub(super) async fn run(client: &Client, plan: &mut Plan) -> anyhow::Result<()> {
    // The planner has put parent tasks before the tasks that need them, and deletes last. The steps of one stage do
    // not depend on each other.
    let stage = |step: &Step| (step.kind, step.ancestor_count, step.action == Action::Delete);

    let mut skipped = Vec::new();
    for steps in plan.steps.chunk_by(|step, next| stage(step) == stage(next)) {
        // Write resources other than tasks one by one, because the directory (the replicated cluster settings, where
        // they are stored) takes one edit at a time per namespace.
        let concurrency = if steps[0].kind == Kind::TASK { AT_ONCE } else { 1 };

        let writes = stream::iter(steps).map(|step| write_or_skip(client, step, plan.node_supports_periods));
        let skipped_ids: Vec<_> = writes.buffer_unordered(concurrency).try_collect().await?;
        skipped.extend(skipped_ids.into_iter().flatten());
    }

    plan.steps
        .retain(|step| step.kind != Kind::TASK || !skipped.contains(&step.name));
    Ok(())
}

/// Executes one step. Returns the task's id if the step was skipped.
async fn write_or_skip(client: &Client, step: &Step, node_supports_periods: bool) -> anyhow::Result<Option<String>> {
    let Err(error) = write(client, step, node_supports_periods).await else {
        return Ok(None);
    };
    let name = &step.name;

    // Skip a new task that the node refuses for having no future run. Planning could not detect that if the task's
    // calendar is created by this same apply.
    if step.action == Action::Create
        && let Some(refusal) = error.downcast_ref::<Error>()
        && has_no_runs_left(refusal)
    {
        complain(&format!("note: task {name}: {SKIPPED}"));
        return Ok(Some(name.clone()));
    }

    let kind = step.kind.word();
    Err(error.context(format!(
        "the apply has stopped at {kind} {name}; run it again to finish it"
    )))
}

/// Whether the node has refused a task because its schedule has no run left. A due time that has passed since planning
/// (`Code::Past`) does not count: the plan has promised that run, so the apply must fail.
fn has_no_runs_left(refusal: &Error) -> bool {
    refusal.code() != Some(&Code::Past) && has_ended(refusal)
}

/// Sends the request of one step. A task is written only if it is still as the plan found it: absent, or at the same
/// revision.
async fn write(client: &Client, step: &Step, node_supports_periods: bool) -> anyhow::Result<()> {
    let kind = step.kind.word();
    let name = &step.name;

    match &step.body {
        Some(Body::Resource(_, definition)) => {
            let request = resource::put(client, kind, name, definition.as_str());
            // The owner (`--owner`) names the set of files that manages this resource.
            let response = resource::with_owner(request, step.owner.as_deref()).await?;

            let lagging_groups = serde_json::from_str::<Stored>(response.as_str())?.unconfirmed_groups;
            if !lagging_groups.is_empty() {
                complain(&format!(
                    "warning: groups {lagging_groups:?} get {kind} {name} once they have a leader"
                ));
            }
        }
        Some(Body::Task(task)) => {
            let is_new = step.revision.is_none();
            // For an older node, the request leaves out the task's field `period`.
            let request = put(client, name, task, is_new, node_supports_periods)?;
            match step.revision {
                Some(revision) => request.if_match(revision).await?,
                // `revive` allows the id of a deleted task to be reused.
                None => request.revive().if_absent().await?,
            };
        }
        None => delete(client, step).await?,
    }
    Ok(())
}

/// Deletes the step's resource, or its task if that is still at the revision that the plan found.
async fn delete(client: &Client, step: &Step) -> Result<(), Error> {
    let kind = step.kind.word();
    let name = &step.name;

    if step.kind == Kind::TASK {
        let revision = step.revision.unwrap_or_default();
        client.tasks().delete(name).if_match(revision).await?;
    } else if kind == "flow" {
        // Flows have no delete request.
        resource::put(client, kind, name, NO_LIMITS).await?;
    } else {
        // A resource that is already gone is no error.
        found(client.resource::<RawJson>(Method::DELETE, kind, Some(name)).await)?;
    }
    Ok(())
}
