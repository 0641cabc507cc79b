//! Selects candidates for `late` alerts from the overdue part of the due index, with an equal budget for each namespace
//! that has such a rule.
//!
//! Each index entry names its flow, and a flow belongs to one namespace, so a backlog can be skipped without reading
//! its tasks.

use std::collections::{BTreeMap, BTreeSet};

use xcron_core::apply::{TimerKind, View};
use xcron_core::target::Target;
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::TaskKey;
use xcron_types::limits::{ALERT_SWEEP_ROWS_PER_TASK, WATCHED_FLOWS_MAX};

/// Number of entries of the due index that are read before yielding to other async tasks.
const ROWS_AT_ONCE: usize = 512;

type Position = (u64, TaskKey);

#[derive(Default)]
pub(super) struct LateRuns {
    /// Where the current pass resumes in the due index. `None` between passes.
    next: Option<Position>,
    /// Where each namespace ran out of budget in the previous pass, and so resumes in this one. `stopped` collects
    /// these positions for the next pass.
    resumed: BTreeMap<String, Position>,
    stopped: BTreeMap<String, Position>,
    owners: BTreeMap<Target, String>,
}

impl LateRuns {
    pub(super) fn has_more(&self) -> bool {
        self.next.is_some() || !self.stopped.is_empty()
    }

    /// Continues the scan, and returns up to about `limit` tasks that were due before `before_ms` and belong to the
    /// `watching` namespaces, those with a `late` alert rule.
    pub(super) async fn step(
        &mut self,
        store: &GroupStore,
        watching: &BTreeSet<&str>,
        before_ms: u64,
        limit: usize,
    ) -> Result<Vec<TaskKey>, StoreError> {
        if self.next.is_none() {
            (self.resumed, self.next) = (
                std::mem::take(&mut self.stopped),
                Some((store.low_water_ms(), TaskKey([0; 16]))),
            );
        }
        if self.owners.len() > WATCHED_FLOWS_MAX {
            self.owners.clear();
        }
        let (share, mut work) = (limit.div_ceil(watching.len().max(1)), 0);
        let mut found = BTreeMap::<&str, Vec<TaskKey>>::new();
        while work < limit * ALERT_SWEEP_ROWS_PER_TASK
            && let Some(from) = self.next.take().filter(|from| from.0 < before_ms)
        {
            // Read one extra entry, at which the next scan starts.
            let dues = store.dues_bounded(from, before_ms, ROWS_AT_ONCE + 1)?;
            self.next = dues
                .found
                .get(ROWS_AT_ONCE)
                .map(|(at_ms, key, _)| (*at_ms, *key))
                .or(dues.stopped_at);
            work += ROWS_AT_ONCE;
            let runs = dues
                .found
                .iter()
                .take(ROWS_AT_ONCE)
                .filter(|(.., entry)| matches!(entry.kind, TimerKind::Fire | TimerKind::Retry));
            for &(at_ms, key, entry) in runs {
                if !self.owners.contains_key(&entry.target) {
                    work += ALERT_SWEEP_ROWS_PER_TASK;
                    let id = store.state(key)?.and_then(|state| state.extract.id);
                    self.owners
                        .extend(id.map(|id| (entry.target, id.namespace().to_owned())));
                }
                let Some(&namespace) = self
                    .owners
                    .get(&entry.target)
                    .and_then(|owner| watching.get(owner.as_str()))
                else {
                    continue;
                };
                if self.stopped.contains_key(namespace) || Some(&(at_ms, key)) < self.resumed.get(namespace) {
                    continue;
                }
                match found.entry(namespace).or_default() {
                    keys if keys.len() < share => keys.push(key),
                    _ => _ = self.stopped.insert(namespace.to_owned(), (at_ms, key)),
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(found.into_values().flatten().collect())
    }
}
