//! Checks the dependencies (`needs`) between tasks for cycles and unknown parents, and orders parents before their
//! children.

use std::collections::BTreeMap;

use crate::apply::manifest::{Body, Item, refusal};
use crate::resource::found;
use xcron_client::Client;
use xcron_core::features::periods::form;
use xcron_core::features::periods::needs::Ancestors;
use xcron_types::v1::TaskSpec;

/// The ids of the tasks that this task `needs`. `None` if the task has no `period`.
pub(super) fn parents_if_has_period(task: &TaskSpec) -> Option<Vec<String>> {
    task.period
        .as_ref()
        .map(|_| task.needs.clone().unwrap_or_default().tasks)
}

/// Counts the ancestors of each task that has any. A parent has fewer than its child, so writing tasks in order of this
/// count creates parents first. Fails on a cycle or an unknown parent.
///
/// A task's parents are the tasks that it `needs`. Only tasks with a `period` can be parents or have any.
pub(super) async fn count_ancestors(client: &Client, items: &[Item]) -> anyhow::Result<BTreeMap<String, usize>> {
    let mut parents_by_id = BTreeMap::new();
    for item in items {
        if let Body::Task(task) = &item.body {
            parents_by_id.insert(item.name.clone(), parents_if_has_period(task));
        }
    }

    let mut ancestor_counts = BTreeMap::new();
    for item in items {
        let Body::Task(task) = &item.body else { continue };
        let Some(parent_ids) = parents_if_has_period(task) else {
            continue;
        };
        let validated_ids = form::parents(parent_ids);
        let Ok(direct_parents) = validated_ids else {
            // The list is empty, or has a mistake that the node's dry run will report.
            continue;
        };

        // The walk does no I/O: it names one ancestor at a time, and is given that ancestor's parents. `None` tells it
        // that the ancestor does not exist, or has no `period`.
        let mut walk = Ancestors::new(&item.name, direct_parents.into_iter());
        while let Some(ancestor) = walk.wanted().cloned() {
            if !parents_by_id.contains_key(&ancestor) {
                parents_by_id.insert(ancestor.clone(), stored_parents(client, &ancestor).await?);
            }

            let mut ancestor_parents = parents_by_id[&ancestor].clone();
            if ancestor_parents.is_none() && is_leftover_parent(client, items, item, &ancestor).await? {
                // A stored task may go on listing a parent that has since been deleted.
                ancestor_parents = Some(Vec::new());
            }

            walk.found(ancestor_parents)
                .map_err(|reason| refusal(&[item.message_at(Some("needs.tasks"), reason)]))?;
            *ancestor_counts.entry(item.name.clone()).or_default() += 1;
        }
    }
    Ok(ancestor_counts)
}

/// The parents of the stored task `id`. `None` if it does not exist, or has no `period`.
async fn stored_parents(client: &Client, id: &str) -> anyhow::Result<Option<Vec<String>>> {
    let stored = found(client.tasks().get(id).await)?;
    Ok(stored.and_then(|task| parents_if_has_period(&task.definition)))
}

/// Whether the stored version of `child` already lists a `parent` that the files lack. The API lets a task keep a
/// parent that has since been deleted or has expired.
async fn is_leftover_parent(client: &Client, items: &[Item], child: &Item, parent: &String) -> anyhow::Result<bool> {
    let is_in_files = items.iter().any(|item| item.kind == child.kind && item.name == *parent);
    if is_in_files {
        return Ok(false);
    }

    let stored = stored_parents(client, &child.name).await?;
    Ok(stored.is_some_and(|ids| ids.contains(parent)))
}
