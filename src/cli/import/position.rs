//! Makes imported tasks continue where the exported ones stopped. Restores each task's next due time, and raises the
//! cluster's generation numbers (sent with callbacks as `xcron-generation`), so that receivers do not reject the new
//! cluster's callbacks as stale.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};

use crate::complain;
use crate::import::parts::Part;
use crate::import::requests::{self, Imported, SINGLE_AT_ONCE, within};
use xcron_client::Client;
use xcron_core::export::{Loss, PlannedTask};

/// Raises the `xcron-generation` header of future callbacks above that of any older cluster, so that receivers that
/// check it do not reject the imported tasks' callbacks as stale. If the node refuses, only a warning is printed,
/// because a token that is limited to a namespace, or a cluster of an older release, cannot do this.
pub(super) async fn raise_generations(client: &Client) {
    if let Err(error) = client.raise_generations().await
        && error.status().is_some()
    {
        complain(&format!(
            "warning: receivers that check xcron-generation may refuse these tasks until an operator calls \
             POST /v1/cluster/generations:raise ({error})"
        ));
    }
}

/// Takes the tasks out of `part`, one batch of an export, and creates them. Then restores their exported next due
/// times. A task for which that fails is added to `part.losses`, the list of what the import could not preserve.
pub(super) async fn create_tasks(client: &Client, part: &mut Part) -> anyhow::Result<Vec<Imported>> {
    // A task has a `position` if the cluster cannot derive its next due time from its definition alone.
    let tasks_to_restore: BTreeMap<_, _> = part
        .tasks
        .iter()
        .filter(|(_, task)| task.position.is_some())
        .cloned()
        .collect();
    let results = requests::create_tasks(client, std::mem::take(&mut part.tasks)).await?;

    let created_tasks_to_restore = results
        .iter()
        .filter(|(_, result)| result.is_ok())
        .filter_map(|(name, _)| tasks_to_restore.get_key_value(name));
    let restorations: Vec<_> = stream::iter(created_tasks_to_restore)
        .map(async |(name, task)| (name, restore_next_due_time(client, task).await))
        .buffered(SINGLE_AT_ONCE)
        .collect()
        .await;

    for (name, is_restored) in restorations {
        if !is_restored {
            part.losses.push((name.clone(), Loss::OtherNextRun));
        }
    }
    Ok(results)
}

/// Sets a task's next due time to the exported one. Returns whether the task is then known to have it.
async fn restore_next_due_time(client: &Client, task: &PlannedTask) -> bool {
    let Some(position) = &task.position else { return true };

    // Ignore errors: an older cluster cannot set a task's next due time, but may have computed the right one itself.
    // The read below checks that.
    drop(within(task, client.position_task(&task.id, position)).await);

    let stored = within(task, client.tasks().get(&task.id)).await;
    stored.is_ok_and(|stored| stored.next_due_at == Some(position.next_due_at))
}
