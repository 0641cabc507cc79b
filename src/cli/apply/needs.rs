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

/// The ids of the tasks that this task `needs`. Only a task with a `period` can have any.
pub(super) fn parents_of(task: &TaskSpec) -> Vec<String> {
    parents_if_has_period(task).unwrap_or_default()
}

/// Counts the ancestors of each task in `items`: the tasks that it `needs`, directly or indirectly. Tasks without any
/// are left out. Fails on a cycle or an unknown parent.
///
/// A parent always has fewer ancestors than its child, so writing tasks in order of this count creates parents first.
pub(super) async fn count_ancestors(client: &Client, items: &[Item]) -> anyhow::Result<BTreeMap<String, usize>> {
    let mut graph = DependencyGraph::of_files(client, items);

    let mut ancestor_counts = BTreeMap::new();
    for item in items {
        let Body::Task(task) = &item.body else { continue };
        let parent_ids = parents_of(task);
        if parent_ids.is_empty() {
            continue;
        }

        // The count is 0 only if `needs` is malformed, which the node reports later.
        let count = graph.count_ancestors_of(item, parent_ids).await?;
        if count > 0 {
            ancestor_counts.insert(item.name.clone(), count);
        }
    }
    Ok(ancestor_counts)
}

/// Which task needs which after the apply. Tasks that the files do not define are fetched from the cluster on demand.
struct DependencyGraph<'a> {
    client: &'a Client,
    items: &'a [Item],
    /// The direct parents of each task that has been read so far. `None` if the task cannot be a parent itself, because
    /// it does not exist or has no `period`.
    parents_by_id: BTreeMap<String, Option<Vec<String>>>,
}

impl<'a> DependencyGraph<'a> {
    /// Starts with the tasks in the files, which take precedence over their stored versions.
    fn of_files(client: &'a Client, items: &'a [Item]) -> Self {
        let mut parents_by_id = BTreeMap::new();
        for item in items {
            if let Body::Task(task) = &item.body {
                parents_by_id.insert(item.name.clone(), parents_if_has_period(task));
            }
        }
        Self {
            client,
            items,
            parents_by_id,
        }
    }

    /// Counts the ancestors of the task `child`, starting from its direct parents. Fails on a cycle or an unknown
    /// parent.
    async fn count_ancestors_of(&mut self, child: &Item, parent_ids: Vec<String>) -> anyhow::Result<usize> {
        let Ok(parent_ids) = form::parents(parent_ids) else {
            // The list is too long, or has an invalid id. The node reports that later, in the dry run of this task.
            return Ok(0);
        };

        // The walk does no I/O. `wanted` names the next ancestor to look up, and `found` takes that ancestor's parents.
        let mut walk = Ancestors::new(&child.name, parent_ids.into_iter());
        let mut count = 0;
        while let Some(ancestor) = walk.wanted().cloned() {
            let parents = self.parents_of_ancestor(&ancestor, child).await?;
            if let Err(reason) = walk.found(parents) {
                return Err(refusal(&[child.message_at(Some("needs.tasks"), reason)]));
            }
            count += 1;
        }
        Ok(count)
    }

    /// The direct parents of `ancestor`, a task that `child` depends on. Returns `None` if `ancestor` does not exist,
    /// or has no `period`, which a task must have in order to be needed.
    async fn parents_of_ancestor(&mut self, ancestor: &String, child: &Item) -> anyhow::Result<Option<Vec<String>>> {
        if !self.parents_by_id.contains_key(ancestor) {
            let stored = stored_parents(self.client, ancestor).await?;
            self.parents_by_id.insert(ancestor.clone(), stored);
        }

        let parents = self.parents_by_id[ancestor].clone();
        let is_missing = parents.is_none();
        if is_missing && is_leftover_parent(self.client, self.items, child, ancestor).await? {
            // A task may keep a parent that was deleted later. Treat that parent as existing, without parents.
            return Ok(Some(Vec::new()));
        }
        Ok(parents)
    }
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
