//! Carries out a plan. Each write of a task is conditional on what the plan has seen.

use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::apply::manifest::{Body, Kind};
use crate::apply::planner::{AT_ONCE, Action, Step, put};
use crate::complain;
use xcron_client::Client;

/// Stops at the first failure. Deletes come last, so that a renamed task never has a gap.
pub(super) async fn run(client: &Client, steps: &[Step]) -> anyhow::Result<()> {
    let stage = |step: &Step| (step.kind, step.action == Action::Delete);
    for steps in steps.chunk_by(|one, next| stage(one) == stage(next)) {
        // A namespace changes the directory one edit at a time.
        let at_once = if steps[0].kind == Kind::Task { AT_ONCE } else { 1 };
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

async fn write(
    client: &Client,
    Step {
        name, body, revision, ..
    }: &Step,
) -> anyhow::Result<()> {
    match body {
        Some(Body::Calendar(calendar)) => {
            let groups = client.put_calendar(name, calendar).await?.unconfirmed_groups;
            if !groups.is_empty() {
                complain(&format!(
                    "warning: groups {groups:?} get calendar {name} once they have a leader"
                ));
            }
        }
        Some(Body::Flow(limits)) => drop(client.put_flow(name, limits).await?),
        Some(Body::Channel(channel)) => drop(client.put_channel(name, channel).await?),
        Some(Body::Alert(rule)) => drop(client.put_alert_rule(name, rule).await?),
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
