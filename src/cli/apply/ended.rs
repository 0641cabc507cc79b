//! The plan of `xcron apply` skips tasks whose schedule has already ended. This file checks that no new task depends on
//! a skipped task that the cluster does not have.

use std::collections::BTreeSet;

use crate::apply::manifest::{Body, Kind, refusal};
use crate::apply::needs::parents_if_has_period;
use crate::apply::planner::{Action, Plan};
use crate::resource::found;
use xcron_client::Client;

/// Fails if a new task `needs` a parent task that is neither in the plan nor in the cluster. Otherwise the node would
/// refuse the new task halfway through the apply.
///
/// Planning has already refused unknown parents. So a parent that is missing here is in the files, but got no step
/// because its schedule has ended.
pub(super) async fn check_parents_exist(client: &Client, plan: &Plan) -> anyhow::Result<()> {
    const REASON: &str = "which has ended and is not in this cluster: import it first, or remove it from `needs`";

    let steps = plan.steps.iter().filter(|step| step.kind == Kind::TASK);
    let mut known_ids: BTreeSet<_> = steps.clone().map(|step| step.name.clone()).collect();

    for step in steps.filter(|step| step.action == Action::Create) {
        let Some(Body::Task(task)) = &step.body else { continue };
        for parent in parents_if_has_period(task).unwrap_or_default() {
            if known_ids.contains(&parent) {
                continue;
            }

            let stored = found(client.tasks().get(&parent).await)?;
            if stored.is_none() {
                return Err(refusal(&[format!("task {} needs {parent}, {REASON}", step.name)]));
            }
            known_ids.insert(parent);
        }
    }
    Ok(())
}
