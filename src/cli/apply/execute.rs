//! Carries out a plan. Each write of a task is conditional on what the plan has seen.

use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::Method;

use crate::apply::manifest::{Body, Kind};
use crate::apply::planner::{AT_ONCE, Action, Step, put};
use crate::complain;
use crate::resource::{self, NO_LIMITS, Stored, found};
use xcron_client::Client;
use xcron_types::json::RawJson;

/// Stops at the first failure. Deletes come last, so that a renamed task never has a gap.
pub(super) async fn run(client: &Client, steps: &[Step]) -> anyhow::Result<()> {
    let stage = |step: &Step| (step.kind, step.rank, step.action == Action::Delete);
    for steps in steps.chunk_by(|one, next| stage(one) == stage(next)) {
        // A namespace changes the directory one edit at a time.
        let at_once = if steps[0].kind == Kind::TASK { AT_ONCE } else { 1 };
        let writes = stream::iter(steps).map(async |step| {
            let stopped = || {
                format!(
                    "the apply has stopped at {} {}; run it again to finish it",
                    step.kind.word(),
                    step.name
                )
            };
            write(client, step).await.with_context(stopped)
        });
        writes.buffer_unordered(at_once).try_collect::<()>().await?;
    }
    Ok(())
}

async fn write(client: &Client, step: &Step) -> anyhow::Result<()> {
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
            let put = put(client, name, task, revision.is_none())?;
            match revision {
                Some(revision) => put.if_match(*revision).await?,
                None => put.revive().if_absent().await?,
            };
        }
        None => drop(client.delete_task(name).if_match(revision.unwrap_or_default()).await?),
    }
    Ok(())
}
