//! Makes imported tasks continue where the exported ones stopped. Restores each task's next due time, and raises the
//! cluster's generation numbers (sent with callbacks as `xcron-generation`), so that receivers do not reject the new
//! cluster's callbacks as stale.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};

use crate::complain;
use crate::import::parts::Part;
use crate::import::requests::{self, CONCURRENT_REQUESTS_MAX, TaskResult, within};
use xcron_client::Client;
use xcron_core::export::{Loss, PlannedTask};

type TasksByName = BTreeMap<String, PlannedTask>;

/// Raises the `xcron-generation` header of future callbacks above that of any older cluster, so that receivers that
/// check it do not reject the imported tasks' callbacks as stale. If the node refuses, only a warning is printed,
/// because a token that is limited to a namespace cannot do this.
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
pub(super) async fn create_tasks(client: &Client, part: &mut Part) -> anyhow::Result<Vec<TaskResult>> {
    let tasks = std::mem::take(&mut part.tasks);
    let tasks_to_restore = copy_tasks_with_own_due_time(&tasks);
    let results = requests::create_tasks(client, tasks).await?;

    let names_with_wrong_due_time = restore_next_due_times(client, &tasks_to_restore, &results).await;
    for name in names_with_wrong_due_time {
        // This loss makes the import warn that the task's next run differs from the exported one.
        part.losses.push((name, Loss::OtherNextRun));
    }
    Ok(results)
}

/// Copies the tasks whose next due time the cluster cannot derive from their definition. The export has that time in
/// their `position`.
fn copy_tasks_with_own_due_time(named_tasks: &[(String, PlannedTask)]) -> TasksByName {
    named_tasks
        .iter()
        .filter(|(_name, task)| task.position.is_some())
        .cloned()
        .collect()
}

/// Gives each successfully created task in `tasks` the next due time that it had in the export, several at a time.
/// Returns the names of the tasks for which that fails.
async fn restore_next_due_times(client: &Client, tasks: &TasksByName, creations: &[TaskResult]) -> Vec<String> {
    let created_tasks = creations
        .iter()
        .filter(|creation| creation.result.is_ok())
        .filter_map(|creation| tasks.get_key_value(&creation.name));
    let restorations: Vec<(&String, bool)> = stream::iter(created_tasks)
        .map(async |(name, task)| (name, restore_next_due_time(client, task).await))
        .buffered(CONCURRENT_REQUESTS_MAX)
        .collect()
        .await;

    let mut failed_names = Vec::new();
    for (name, is_restored) in restorations {
        if !is_restored {
            failed_names.push(name.clone());
        }
    }
    failed_names
}

/// Sets a task's next due time to the exported one. Returns whether the task is then known to have it.
async fn restore_next_due_time(client: &Client, task: &PlannedTask) -> bool {
    let Some(position) = &task.position else { return true };

    // Ignore errors: the task may have the right due time anyway. The read below checks that.
    drop(within(task, client.position_task(&task.id, position)).await);

    let stored = within(task, client.tasks().get(&task.id)).await;
    stored.is_ok_and(|stored| stored.next_due_at == Some(position.next_due_at))
}
