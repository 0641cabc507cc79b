//! Selects candidates for `late` alerts from the overdue part of the due index, with an equal budget for each namespace
//! that has such a rule.
//!
//! Each index entry names its flow, and a flow belongs to one namespace, so a backlog can be skipped without reading
//! its tasks.

use std::collections::{BTreeMap, BTreeSet};

use xcron_core::apply::{TimerKind, View};
use xcron_core::target::Target;
use xcron_storage::store::{Due, GroupStore, StoreError};
use xcron_types::id::TaskKey;
use xcron_types::limits::{ALERT_SWEEP_ROWS_PER_TASK, WATCHED_FLOWS_MAX};

/// Number of entries of the due index that are read before yielding to other async tasks.
const ROWS_AT_ONCE: usize = 512;

/// Sorts before all other task keys.
const LOWEST_KEY: TaskKey = TaskKey([0; 16]);

type Position = (u64, TaskKey);

#[derive(Default)]
pub(super) struct LateRuns {
    /// Where the current pass resumes in the due index. `None` between passes.
    next: Option<Position>,
    /// Where each namespace reached its quota of tasks in the previous pass, and so resumes in this one.
    resume_from: BTreeMap<String, Position>,
    /// Where each namespace has reached its quota in this pass.
    quota_reached_at: BTreeMap<String, Position>,
    flow_namespaces: BTreeMap<Target, String>,
}

impl LateRuns {
    pub(super) fn has_more(&self) -> bool {
        self.next.is_some() || !self.quota_reached_at.is_empty()
    }

    /// Returns up to about `limit` more tasks of the given `namespaces` that were due before `before_ms`.
    ///
    /// One pass over the stored timers may take many calls. The namespaces share `limit` equally. A namespace that
    /// exceeds its quota is skipped for the rest of the pass, and continues from that timer in the next pass.
    pub(super) async fn next_candidates(
        &mut self,
        store: &GroupStore,
        namespaces: &BTreeSet<&str>,
        before_ms: u64,
        limit: usize,
    ) -> Result<Vec<TaskKey>, StoreError> {
        if self.next.is_none() {
            self.start_pass(store);
        }
        // Bound the size of this cache.
        if self.flow_namespaces.len() > WATCHED_FLOWS_MAX {
            self.flow_namespaces.clear();
        }

        let quota_per_namespace = limit.div_ceil(namespaces.len().max(1));
        let mut by_namespace = BTreeMap::<&str, Vec<TaskKey>>::new();

        // Bound the work of one call. Reading a task costs as much as reading `ALERT_SWEEP_ROWS_PER_TASK` timers.
        let mut cost = 0;
        while cost < limit * ALERT_SWEEP_ROWS_PER_TASK
            && let Some(timers) = self.read_next_page(store, before_ms)?
        {
            cost += ROWS_AT_ONCE;

            for (at_ms, key, timer) in timers {
                if !matches!(timer.kind, TimerKind::Fire | TimerKind::Retry) {
                    continue;
                }

                // A timer names its flow (its task's queue), but not its namespace.
                let flow = timer.target;
                if !self.flow_namespaces.contains_key(&flow) {
                    cost += ALERT_SWEEP_ROWS_PER_TASK;
                    self.cache_flow_namespace(store, flow, key)?;
                }

                let position = (at_ms, key);
                if let Some(namespace) = self.namespace_to_check(flow, position, namespaces) {
                    let keys = by_namespace.entry(namespace).or_default();
                    if keys.len() < quota_per_namespace {
                        keys.push(key);
                    } else {
                        self.quota_reached_at.insert(namespace.to_owned(), position);
                    }
                }
            }
            tokio::task::yield_now().await;
        }

        Ok(by_namespace.into_values().flatten().collect())
    }

    /// Starts a pass at the earliest timer. Each namespace resumes where it reached its quota in the last pass.
    fn start_pass(&mut self, store: &GroupStore) {
        self.resume_from = std::mem::take(&mut self.quota_reached_at);
        let no_timer_before_ms = store.low_water_ms();
        self.next = Some((no_timer_before_ms, LOWEST_KEY));
    }

    /// Reads the next page of the timers that were due before `before_ms`. Returns `None` at the end of the pass.
    fn read_next_page(&mut self, store: &GroupStore, before_ms: u64) -> Result<Option<Vec<Due>>, StoreError> {
        let Some(from) = self.next.take().filter(|(at_ms, _)| *at_ms < before_ms) else {
            return Ok(None);
        };

        // Read one extra row, at which the next page starts, unless the store has stopped before it.
        let mut page = store.dues_bounded(from, before_ms, ROWS_AT_ONCE + 1)?;
        let extra_row = page.found.get(ROWS_AT_ONCE).map(|(at_ms, key, _)| (*at_ms, *key));
        self.next = extra_row.or(page.stopped_at);

        page.found.truncate(ROWS_AT_ONCE);
        Ok(Some(page.found))
    }

    /// Caches the namespace of `flow`, by reading one of its tasks.
    fn cache_flow_namespace(&mut self, store: &GroupStore, flow: Target, task: TaskKey) -> Result<(), StoreError> {
        if let Some(id) = store.state(task)?.and_then(|state| state.extract.id) {
            self.flow_namespaces.insert(flow, id.namespace().to_owned());
        }
        Ok(())
    }

    /// Returns the namespace of the flow's timer at `position`, or `None` if this pass skips that timer. It does so
    /// outside `namespaces`, if an earlier pass has covered the timer, or if the namespace has used up its quota.
    fn namespace_to_check<'n>(
        &self,
        flow: Target,
        position: Position,
        namespaces: &BTreeSet<&'n str>,
    ) -> Option<&'n str> {
        let flow_namespace = self.flow_namespaces.get(&flow)?;
        let namespace = *namespaces.get(flow_namespace.as_str())?;

        let resume_position = self.resume_from.get(namespace);
        let was_in_earlier_pass = resume_position.is_some_and(|resumed| position < *resumed);
        if was_in_earlier_pass || self.quota_reached_at.contains_key(namespace) {
            return None;
        }
        Some(namespace)
    }
}
