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
pub(super) fn parents(task: &TaskSpec) -> Option<Vec<String>> {
    task.period
        .as_ref()
        .map(|_| task.needs.clone().unwrap_or_default().tasks)
}

/// Counts the ancestors of each task that has any. A parent has fewer than its child, so writing tasks in order of this
/// count creates parents first. Fails on a cycle or an unknown parent.
pub(super) async fn ranks(client: &Client, items: &[Item]) -> anyhow::Result<BTreeMap<String, usize>> {
    let tasks = items.iter().filter_map(|item| {
        if let Body::Task(task) = &item.body {
            Some((item, parents(task)))
        } else {
            None
        }
    });
    let mut known: BTreeMap<_, _> = tasks
        .clone()
        .map(|(item, parents)| (item.name.clone(), parents))
        .collect();
    let mut ranks = BTreeMap::new();
    // Skip tasks with an invalid `needs` list here; the node's dry run reports them.
    for (item, own) in tasks.filter_map(|(item, own)| Some((item, form::parents(own?).ok()?))) {
        let mut walk = Ancestors::new(&item.name, own.into_iter());
        while let Some(name) = walk.wanted().cloned() {
            if !known.contains_key(&name) {
                let stored = found(client.tasks().get(&name).await)?;
                known.insert(name.clone(), stored.and_then(|task| parents(&task.definition)));
            }
            let mut its_parents = known[&name].clone();
            // Accept a missing parent if the stored version of this task already lists it. The API also lets a task
            // keep a parent that has since been deleted or has expired.
            if its_parents.is_none() && !items.iter().any(|other| other.kind == item.kind && other.name == name) {
                let stored = found(client.tasks().get(&item.name).await)?.and_then(|task| parents(&task.definition));
                its_parents = stored.is_some_and(|ids| ids.contains(&name)).then(Vec::new);
            }
            walk.found(its_parents)
                .map_err(|why| refusal(&[item.error(Some("needs.tasks"), why)]))?;
            *ranks.entry(item.name.clone()).or_default() += 1;
        }
    }
    Ok(ranks)
}
