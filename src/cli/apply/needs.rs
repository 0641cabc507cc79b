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

/// The direct parents of each task that has been read so far. `None` if the task does not exist, or has no `period`.
type ParentsById = BTreeMap<String, Option<Vec<String>>>;

/// Counts the ancestors of each task in `items`: the tasks that it `needs`, directly or indirectly. Tasks without any
/// are left out. Fails on a cycle or an unknown parent.
///
/// A parent always has fewer ancestors than its child, so writing tasks in order of this count creates parents first.
pub(super) async fn count_ancestors(client: &Client, items: &[Item]) -> anyhow::Result<BTreeMap<String, usize>> {
    let mut parents_by_id = ParentsById::new();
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

        let count = count_ancestors_of(client, items, item, parent_ids, &mut parents_by_id).await?;
        if count > 0 {
            ancestor_counts.insert(item.name.clone(), count);
        }
    }
    Ok(ancestor_counts)
}

/// Counts the ancestors of the task `child`, starting from its direct parents. An ancestor that `parents_by_id` lacks
/// is fetched from the cluster, and cached there.
async fn count_ancestors_of(
    client: &Client,
    items: &[Item],
    child: &Item,
    parent_ids: Vec<String>,
    parents_by_id: &mut ParentsById,
) -> anyhow::Result<usize> {
    let Ok(valid_parent_ids) = form::parents(parent_ids) else {
        // The list is empty, or has a mistake that the node will report when the task is compared.
        return Ok(0);
    };

    // The search does no I/O. `wanted` names the next ancestor, and `found` is then given that ancestor's parents.
    let mut search = Ancestors::new(&child.name, valid_parent_ids.into_iter());
    let mut count = 0;
    while let Some(ancestor) = search.wanted().cloned() {
        if !parents_by_id.contains_key(&ancestor) {
            parents_by_id.insert(ancestor.clone(), stored_parents(client, &ancestor).await?);
        }

        let mut ancestor_parents = parents_by_id[&ancestor].clone();
        let is_missing = ancestor_parents.is_none();
        if is_missing && is_leftover_parent(client, items, child, &ancestor).await? {
            // A task may keep a parent that was deleted later. Avoid an error by treating that parent as existing.
            ancestor_parents = Some(Vec::new());
        }

        search
            .found(ancestor_parents)
            .map_err(|reason| refusal(&[child.message_at(Some("needs.tasks"), reason)]))?;
        count += 1;
    }
    Ok(count)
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
