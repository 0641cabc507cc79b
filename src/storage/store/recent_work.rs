//! Remembers, for each namespace, the last few tasks that have failed, begun a retry or a job, or been paused.
//!
//! The indexes of such tasks are shared by all namespaces, so a scan reaches one team's task only after another team's
//! backlog. The health report reads these tasks directly. They are only hints, and a restart forgets them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::Mutex;

use xcron_core::apply::Changes;
use xcron_core::secondary_index::{IndexTerm, WITH_UNFINISHED_PERIOD, index_terms_of};
use xcron_core::stored::decode_state;
use xcron_types::id::TaskKey;

const TASKS_PER_NAMESPACE: usize = 16;
const NAMESPACES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct RecentWork(Mutex<BTreeMap<String, VecDeque<TaskKey>>>);

fn marks_unfinished_work(index_term: IndexTerm) -> bool {
    matches!(
        index_term,
        IndexTerm::Failed
            | IndexTerm::Retrying
            | IndexTerm::Running
            | IndexTerm::Paused
            | IndexTerm::Label(WITH_UNFINISHED_PERIOD)
    )
}

impl RecentWork {
    /// Takes in a batch's changes, which must still have their state rows. Plain creates and deliveries decode nothing.
    pub(super) fn note(&self, changes: &Changes) {
        let relevant = changes
            .index_terms
            .iter()
            .filter(|change| marks_unfinished_work(change.index_term));
        let changed: BTreeSet<TaskKey> = relevant.map(|change| change.key).collect();
        if changed.is_empty() {
            return;
        }

        for (key, row) in &changes.states {
            if changed.contains(key)
                && let Some(Ok(state)) = row.as_deref().map(decode_state)
                && let Some(id) = &state.definition_summary.id
            {
                self.update(id.namespace(), *key, index_terms_of(&state).any(marks_unfinished_work));
            }
        }
    }

    fn update(&self, namespace: &str, key: TaskKey, is_unfinished: bool) {
        let mut by_namespace = self.0.lock();
        let (namespace, mut keys) = by_namespace
            .remove_entry(namespace)
            .unwrap_or_else(|| (namespace.to_owned(), VecDeque::new()));

        keys.retain(|known| *known != key);
        if is_unfinished {
            keys.push_front(key);
            keys.truncate(TASKS_PER_NAMESPACE);
        }

        if !keys.is_empty() {
            if by_namespace.len() >= NAMESPACES_MAX {
                by_namespace.pop_first();
            }
            by_namespace.insert(namespace, keys);
        }
    }

    pub(super) fn tasks(&self, only_namespace: Option<&str>) -> Vec<TaskKey> {
        let by_namespace = self.0.lock();
        match only_namespace {
            Some(namespace) => by_namespace.get(namespace).into_iter().flatten().copied().collect(),
            None => by_namespace.values().flatten().copied().collect(),
        }
    }
}
