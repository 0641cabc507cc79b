//! Makes the changes that `xcron apply` has planned. Task writes are conditional, so they fail if the task has changed
//! since the plan was made.

use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::Method;

use crate::apply::manifest::{Body, Kind};
use crate::apply::planner::{AT_ONCE, Action, Plan, SKIPPED, Step, has_ended, put};
use crate::complain;
use crate::resource::{self, NO_LIMITS, Stored, found};
use xcron_client::{Client, Error};
use xcron_types::json::RawJson;
use xcron_types::problem::Code;

/// Executes the plan's steps, and stops at the first failure. Deletes come last, so that a renamed task exists under
/// its new id before the old one goes. New tasks that turn out to have no future run are skipped, and removed from
/// `plan`.
pub(super) async fn run(client: &Client, plan: &mut Plan) -> anyhow::Result<()> {
    let mut skipped = Vec::new();
    let stage = |step: &Step| (step.kind, step.rank, step.action == Action::Delete);
    for steps in plan.steps.chunk_by(|one, next| stage(one) == stage(next)) {
        // Write resources other than tasks one by one, because the directory (the replicated cluster settings, where
        // they are stored) takes one edit at a time per namespace.
        let at_once = if steps[0].kind == Kind::TASK { AT_ONCE } else { 1 };
        let writes = stream::iter(steps).map(async |step| {
            let stopped = || {
                format!(
                    "the apply has stopped at {} {}; run it again to finish it",
                    step.kind.word(),
                    step.name
                )
            };
            match write(client, step, plan.knows_periods).await {
                // Skip a new task that the node refuses for having no future run. Planning could not detect that if the
                // task's calendar is created by this same apply.
                Err(error)
                    if step.action == Action::Create
                        && error
                            .downcast_ref()
                            .is_some_and(|error: &Error| error.code() != Some(&Code::Past) && has_ended(error)) =>
                {
                    complain(&format!("note: task {}: {SKIPPED}", step.name));
                    Ok(Some(step.name.clone()))
                }
                written => written.map(|()| None).with_context(stopped),
            }
        });
        let results: Vec<_> = writes.buffer_unordered(at_once).try_collect().await?;
        skipped.extend(results.into_iter().flatten());
    }
    plan.steps
        .retain(|step| step.kind != Kind::TASK || !skipped.contains(&step.name));
    Ok(())
}

async fn write(client: &Client, step: &Step, knows_periods: bool) -> anyhow::Result<()> {
    let (word, name, revision) = (step.kind.word(), &step.name, &step.revision);
    match &step.body {
        Some(Body::Resource(_, definition)) => {
            let put = resource::put(client, word, name, definition.as_str());
            let stored: Stored =
                serde_json::from_str(resource::with_owner(put, step.owner.as_deref()).await?.as_str())?;
            if let groups @ [_, ..] = &stored.unconfirmed_groups[..] {
                complain(&format!(
                    "warning: groups {groups:?} get {word} {name} once they have a leader"
                ));
            }
        }
        None if word == "flow" => drop(resource::put(client, word, name, NO_LIMITS).await?),
        None if step.kind != Kind::TASK => drop(found(
            client.resource::<RawJson>(Method::DELETE, word, Some(name)).await,
        )?),
        Some(Body::Task(task)) => {
            let put = put(client, name, task, revision.is_none(), knows_periods)?;
            match revision {
                Some(revision) => put.if_match(*revision).await?,
                None => put.revive().if_absent().await?,
            };
        }
        None => drop(
            client
                .tasks()
                .delete(name)
                .if_match(revision.unwrap_or_default())
                .await?,
        ),
    }
    Ok(())
}
