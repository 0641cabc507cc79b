//! The plan of `xcron apply` skips tasks whose schedule has already ended. This file checks that no new task depends on
//! a skipped task that the cluster does not have.

use std::collections::BTreeSet;

use crate::apply::manifest::{Body, Kind, refusal};
use crate::apply::needs::parents_of;
use crate::apply::planner::{Action, Plan};
use crate::resource::found;
use xcron_client::Client;

/// Fails if a new task `needs` a parent task that is neither in the plan nor in the cluster. Without this check, the
/// node would refuse the new task halfway through the apply.
///
/// For example, the files define a parent whose `end_at` has passed. It has no future run, so the plan skips it.
pub(super) async fn check_parents_exist(client: &Client, plan: &Plan) -> anyhow::Result<()> {
    const REASON: &str = "which has ended and is not in this cluster: import it first, or remove it from `needs`";

    let task_steps = plan.steps.iter().filter(|step| step.kind == Kind::TASK);
    let mut known_ids: BTreeSet<_> = task_steps.clone().map(|step| step.name.clone()).collect();

    for step in task_steps.filter(|step| step.action == Action::Create) {
        let Some(Body::Task(task)) = &step.body else { continue };
        for parent in parents_of(task) {
            if known_ids.contains(&parent) {
                continue;
            }

            // `found` turns a 404 into `None`.
            let is_in_cluster = found(client.tasks().get(&parent).await)?.is_some();
            if !is_in_cluster {
                return Err(refusal(&[format!("task {} needs {parent}, {REASON}", step.name)]));
            }
            known_ids.insert(parent);
        }
    }
    Ok(())
}
