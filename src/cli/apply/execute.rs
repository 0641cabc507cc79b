//! Makes the changes that `xcron apply` has planned. Task writes are conditional, so they fail if the task has changed
//! since the plan was made.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use http::Method;

use crate::apply::compare::{SKIPPED, has_ended, put_task_request};
use crate::apply::manifest::{Body, Kind};
use crate::apply::planner::{AT_ONCE, Action, Plan, Step};
use crate::complain;
use crate::resource::{self, NO_LIMITS, ResourceMetadata, found};
use xcron_client::{Client, Error};
use xcron_types::json::RawJson;
use xcron_types::problem::Code;
use xcron_types::v1::TaskSpec;

/// Executes the plan's steps in order, and stops at the first failure. New tasks that turn out to have no future run
/// are skipped, and removed from `plan`.
pub(super) async fn run(client: &Client, plan: &mut Plan, note: Option<&str>) -> anyhow::Result<()> {
    // Steps with the same `stage` do not depend on each other, so they may run concurrently. The planner has ordered
    // the stages: parent tasks come before the tasks that need them, and deletes come last.
    let stage = |step: &Step| (step.kind, step.ancestor_count, step.action == Action::Delete);

    let mut task_flows = BTreeSet::new();
    for step in &plan.steps {
        if let Some(Body::Task(task)) = &step.body {
            task_flows.extend(task.flow.clone());
        }
    }

    let mut skipped_ids = Vec::new();
    for steps in plan.steps.chunk_by(|step, next| stage(step) == stage(next)) {
        // The cluster accepts only one edit of a namespace's calendars, flows, channels or alert rules at a time.
        let concurrency = if steps[0].kind == Kind::TASK { AT_ONCE } else { 1 };

        let executions = stream::iter(steps).map(|step| execute_step(client, step, &task_flows, note));
        let outcomes: Vec<_> = executions.buffer_unordered(concurrency).try_collect().await?;
        for outcome in outcomes {
            if let StepOutcome::Skipped { task_id } = outcome {
                skipped_ids.push(task_id);
            }
        }
    }

    plan.steps
        .retain(|step| step.kind != Kind::TASK || !skipped_ids.contains(&step.name));
    Ok(())
}

enum StepOutcome {
    Done,
    /// The task was not created, because its schedule has no future run.
    Skipped {
        task_id: String,
    },
}

/// Executes one step. A new task that the node refuses for having no future run is skipped. Any other error stops the
/// apply. `task_flows` are the flows that the tasks of the plan name.
async fn execute_step(
    client: &Client,
    step: &Step,
    task_flows: &BTreeSet<String>,
    note: Option<&str>,
) -> anyhow::Result<StepOutcome> {
    let Err(error) = send_request(client, step, task_flows, note).await else {
        return Ok(StepOutcome::Done);
    };
    let name = &step.name;

    // Planning normally leaves out a task that has no future run. But if this apply creates the task's calendar, the
    // node can compute its runs only now.
    if step.action == Action::Create
        && let Some(Body::Task(task)) = &step.body
        && let Some(refusal) = error.downcast_ref::<Error>()
        && has_no_runs_left(task, refusal)
    {
        complain(&format!("note: task {name}: {SKIPPED}"));
        return Ok(StepOutcome::Skipped { task_id: name.clone() });
    }

    let kind = step.kind.word();
    Err(error.context(format!(
        "the apply has stopped at {kind} {name}; run it again to finish it"
    )))
}

/// Whether the node has refused a task because its schedule has no run left. A due time that has passed since planning
/// (`Code::Past`) does not count: the plan has promised that run, so the apply must fail.
fn has_no_runs_left(task: &TaskSpec, refusal: &Error) -> bool {
    refusal.code() != Some(&Code::Past) && has_ended(&task.schedule, refusal)
}

/// Sends the request that creates, updates or deletes the step's task or resource.
async fn send_request(
    client: &Client,
    step: &Step,
    task_flows: &BTreeSet<String>,
    note: Option<&str>,
) -> anyhow::Result<()> {
    match &step.body {
        Some(Body::Resource(_, definition)) => write_resource(client, step, definition, task_flows).await,
        Some(Body::Task(task)) => write_task(client, step, task, note).await,
        None => Ok(delete(client, step).await?),
    }
}

/// Writes a calendar, flow, channel or alert rule. Warns if some Raft groups have not confirmed the change yet.
async fn write_resource(
    client: &Client,
    step: &Step,
    definition: &RawJson,
    task_flows: &BTreeSet<String>,
) -> anyhow::Result<()> {
    let kind = step.kind.word();
    let name = &step.name;

    let mut request = resource::put(client, kind, name, definition.as_str());
    if let Some(owner) = &step.owner {
        request = request.param("owner", owner);
    }
    // The node would refuse a name that looks like a host, because the flow's tasks are written later.
    if kind == "flow" && task_flows.contains(name) {
        request = request.param("imported", true);
    }
    let response = request.await?;

    // Each Raft group runs a share of the tasks, and keeps using the old definition until it confirms the new one.
    let lagging_groups = serde_json::from_str::<ResourceMetadata>(response.as_str())?.unconfirmed_groups;
    if !lagging_groups.is_empty() {
        complain(&format!(
            "warning: groups {lagging_groups:?} get {kind} {name} once they have a leader"
        ));
    }
    Ok(())
}

/// Writes a task, provided that it is still as the plan found it: absent, or at the same revision.
async fn write_task(client: &Client, step: &Step, task: &TaskSpec, note: Option<&str>) -> anyhow::Result<()> {
    let is_new = step.revision.is_none();
    let mut request = put_task_request(client, &step.name, task, is_new);
    if let Some(note) = note {
        request = request.note(note);
    }

    match step.revision {
        Some(revision) => request.if_match(revision).await?,
        // `revive` allows the id of a deleted task to be reused.
        None => request.revive().if_absent().await?,
    };
    Ok(())
}

/// Deletes the step's task or resource. A task is deleted only if it has not changed since the plan was made.
async fn delete(client: &Client, step: &Step) -> Result<(), Error> {
    let kind = step.kind.word();
    let name = &step.name;

    if step.kind == Kind::TASK {
        // The plan records a revision for every task that it deletes, so the default is never used.
        let revision = step.revision.unwrap_or_default();
        client.tasks().delete(name).if_match(revision).await?;
    } else if kind == "flow" {
        // The API has no delete request for a flow. Clearing its limits removes it.
        resource::put(client, kind, name, NO_LIMITS).await?;
    } else {
        // `found` tolerates a 404, because the resource may already be gone.
        found(client.resource::<RawJson>(Method::DELETE, kind, Some(name)).await)?;
    }
    Ok(())
}
