//! Counts the pending tasks of each namespace, from the counters that every group keeps.

use std::collections::BTreeMap;

use crate::router::CallResult;
use crate::router::call::Router;
use crate::router::health::namespaces::list_namespaces;
use crate::router::rpc::{Route, requests};
use xcron_core::secondary_index::{IndexTerm, id_text};
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::{DEFAULT, GroupId};

const NAMESPACES_MAX: usize = 500;

requests! { |replicas, group|
    /// Counts the pending tasks of one namespace, or of the group's first `NAMESPACES_MAX`.
    CountPending(id: GroupId, only: Option<String>) -> Vec<(String, u64)> {
        wire: ([31, 6], [23, 6]),
        to: (Route::Newest, id),
        serve: count_in_group(group.store(), only.as_deref())?,
    }
}

/// The number of pending tasks in each namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PendingTasks {
    pub by_namespace: BTreeMap<String, u64>,
    /// Whether it is known that no other namespace has any.
    pub is_complete: bool,
}

fn count_in_group(store: &GroupStore, only: Option<&str>) -> Result<Vec<(String, u64)>, StoreError> {
    let mut counts = Vec::new();
    for name in list_namespaces(store, only, NAMESPACES_MAX)? {
        let count = store.index_count(IndexTerm::pending(&name))?.tasks;
        counts.push((name, count));
    }
    Ok(counts)
}

impl Router {
    pub(super) async fn count_pending(&self, only: Option<String>) -> CallResult<PendingTasks> {
        let mut by_namespace = BTreeMap::<String, u64>::new();
        let add_group = |_, counts: Vec<(String, u64)>| {
            for (name, count) in counts {
                *by_namespace.entry(name).or_default() += count;
            }
        };
        self.ask_all(|group| CountPending(group, only.clone()), add_group)
            .await?;

        // Only the first names in the order of the index were counted by every group that has them.
        let mut counts: Vec<_> = by_namespace.into_iter().collect();
        let is_complete = counts.len() < NAMESPACES_MAX;
        counts.sort_by_cached_key(|(name, _)| (name != DEFAULT, id_text(Some(name), "")));
        counts.truncate(NAMESPACES_MAX);

        Ok(PendingTasks {
            by_namespace: counts.into_iter().collect(),
            is_complete,
        })
    }
}
