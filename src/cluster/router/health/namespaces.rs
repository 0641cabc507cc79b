//! Finds a group's namespaces, and those that are small enough for the health report to read all their tasks.

use std::collections::{BTreeMap, BTreeSet};

use crate::router::scan;
use xcron_core::secondary_index::{IndexTerm, id_text, retired_ledgers};
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::{DEFAULT, TaskKey};

/// Maximum number of namespaces per group that a report on all namespaces considers one by one.
const NAMESPACES_MAX: usize = 128;
/// All small namespaces together may have this many times the tasks that one of them may have.
const SHARED_BUDGET_FACTOR: usize = 4;

/// A group's namespaces, divided by whether a report can read all their tasks.
#[derive(Default)]
pub(super) struct NamespaceSizes {
    /// All tasks of each small namespace.
    pub(super) small: BTreeMap<String, BTreeSet<TaskKey>>,
    /// The other namespaces. `None` if the group has too many namespaces to list them.
    pub(super) large: Option<BTreeSet<String>>,
}

impl NamespaceSizes {
    /// A namespace is small if it has up to `tasks_max` tasks. If there are many such namespaces, the smallest win.
    pub(super) async fn read(
        store: &GroupStore,
        only_namespace: Option<&str>,
        tasks_max: usize,
    ) -> Result<Self, StoreError> {
        let names = list_namespaces(store, only_namespace, NAMESPACES_MAX)?;
        let mut candidates = Vec::new();
        for name in &names {
            tokio::task::yield_now().await;
            candidates.extend(all_tasks(store, name, tasks_max)?.map(|keys| (name.clone(), keys)));
        }
        candidates.sort_by_key(|(_, keys)| keys.len());

        let mut small = BTreeMap::new();
        let mut task_count = 0;
        for (name, keys) in candidates {
            task_count += keys.len();
            if task_count <= SHARED_BUDGET_FACTOR * tasks_max {
                small.insert(name, keys);
            }
        }

        let has_all_names = names.len() < NAMESPACES_MAX;
        let large = has_all_names.then(|| names.into_iter().filter(|name| !small.contains_key(name)).collect());
        Ok(Self { small, large })
    }

    pub(super) fn is_small(&self, namespace: Option<&str>) -> bool {
        namespace.is_some_and(|name| self.small.contains_key(name))
    }
}

/// Returns the namespace's tasks, including deleted ones that still have periods. `None` if it has more than `limit`.
fn all_tasks(store: &GroupStore, namespace: &str, limit: usize) -> Result<Option<BTreeSet<TaskKey>>, StoreError> {
    let prefix = id_text((namespace != DEFAULT).then_some(namespace), "");
    let listed = store.with_ids_bounded(&prefix, &scan::START, limit + 1)?;
    if listed.found.len() > limit || listed.stopped_at.is_some() {
        return Ok(None);
    }

    let retired = IndexTerm::Label(retired_ledgers(Some(namespace)));
    let retired = scan::tasks_with_index_term(store, retired, &scan::START, limit)?;
    let Some(retired) = retired.filter(|page| page.next.is_none()) else {
        return Ok(None);
    };
    Ok(Some(
        listed
            .found
            .into_iter()
            .map(|(_, key)| key)
            .chain(retired.rows)
            .collect(),
    ))
}

/// Returns the first entry of the index of ids at or after `from`, or `None` at its end. If the scan gives up after
/// skipping many deleted entries, returns the one at which it has stopped.
fn seek_id(store: &GroupStore, from: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    let any_prefix = "";
    let rows = store.with_ids_bounded(any_prefix, from, 1)?;
    let first_id = rows.found.into_iter().next().map(|(id, _)| id);
    Ok(first_id.or(rows.stopped_at))
}

/// Returns the namespaces that have pending tasks in the group. With `only_namespace`, considers only that one.
pub(super) fn namespaces_with_pending_tasks(
    store: &GroupStore,
    only_namespace: Option<&str>,
) -> Result<BTreeSet<String>, StoreError> {
    let mut with_tasks = BTreeSet::new();
    for name in list_namespaces(store, only_namespace, NAMESPACES_MAX)? {
        if store.index_count(IndexTerm::pending(&name))?.tasks > 0 {
            with_tasks.insert(name);
        }
    }
    Ok(with_tasks)
}

/// Lists `only_namespace`, or else the default one and those in the group's index of task ids, up to `names_max` names.
///
/// The index has sorted entries of the form `namespace/id`, so reading one entry per namespace is enough.
pub(in crate::router) fn list_namespaces(
    store: &GroupStore,
    only_namespace: Option<&str>,
    names_max: usize,
) -> Result<Vec<String>, StoreError> {
    if let Some(name) = only_namespace {
        return Ok(vec![name.to_owned()]);
    }

    // The index omits the default namespace's name, as in `/id`, so add that name here.
    let mut names = vec![DEFAULT.to_owned()];
    let mut from = Vec::new();

    while names.len() < names_max {
        let Some(entry) = seek_id(store, &from)? else {
            break;
        };
        let name = entry.split(|byte| *byte == b'/').next().unwrap_or_default();
        if !name.is_empty() {
            names.push(String::from_utf8_lossy(name).into_owned());
        }

        // Skip the rest of this namespace. In ASCII, "0" follows "/", so "shop0" sorts after every "shop/...".
        from = [name, b"0"].concat();
    }
    Ok(names)
}
