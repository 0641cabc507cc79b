//! Finds the namespace of a window's lane. The due index names only the lane, so the namespace comes from one of the
//! lane's tasks. All groups share the result, because a flow's tasks are spread over all of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::window::DuePosition;
use xcron_core::apply::{View, timers_of};
use xcron_core::target::Target;
use xcron_core::task::TaskState;
use xcron_runtime::fast_map::FastMap;
use xcron_storage::store::{Due, GroupStore, StoreError};
use xcron_types::id::{DEFAULT, TaskId, TaskKey};

/// At this number of lanes, all are forgotten. That costs only further reads.
const REMEMBERED_MAX: usize = 32_768;

#[derive(Default)]
pub(crate) struct LaneOwners {
    namespaces: Mutex<FastMap<Target, Arc<str>>>,
}

impl LaneOwners {
    /// Groups lanes by namespace, and keeps their order. Omits a new lane if no task is left at its position.
    pub(crate) fn sort_by_namespace(
        &self,
        store: &GroupStore,
        lanes: Vec<(DuePosition, Target)>,
    ) -> Result<BTreeMap<Arc<str>, Vec<Target>>, StoreError> {
        let mut by_namespace = BTreeMap::<_, Vec<_>>::new();
        for ((_, task), lane) in lanes {
            if let Some(namespace) = self.namespace_of(store, lane, task)? {
                by_namespace.entry(namespace).or_default().push(lane);
            }
        }
        Ok(by_namespace)
    }

    /// Removes the timers that are known to belong to another namespace.
    pub(crate) fn remove_foreign(&self, namespace: &str, timers: &mut Vec<Due>) {
        let namespaces = self.namespaces.lock();
        timers.retain(|(.., entry)| namespaces.get(&entry.target).is_none_or(|owner| **owner == *namespace));
    }

    fn namespace_of(&self, store: &GroupStore, lane: Target, task: TaskKey) -> Result<Option<Arc<str>>, StoreError> {
        if let Some(namespace) = self.namespaces.lock().get(&lane) {
            return Ok(Some(namespace.clone()));
        }

        // The position may be a mark, which can lie at another lane's task.
        let state = store.state(task)?;
        let is_of_lane = |state: &TaskState| timers_of(state).values().any(|timer| timer.target == lane);
        let Some(state) = state.filter(is_of_lane) else {
            return Ok(None);
        };
        let namespace: Arc<str> = state
            .definition_summary
            .id
            .as_ref()
            .map_or(DEFAULT, TaskId::namespace)
            .into();

        let mut namespaces = self.namespaces.lock();
        if namespaces.len() >= REMEMBERED_MAX {
            namespaces.clear();
        }
        namespaces.insert(lane, namespace.clone());
        Ok(Some(namespace))
    }
}
