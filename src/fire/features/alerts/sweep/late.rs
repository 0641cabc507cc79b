//! Selects candidates for `late` alerts from the overdue part of the due index, with an equal budget for each namespace
//! that has such a rule.
//!
//! Each index entry names its flow, and a flow belongs to one namespace, so a backlog can be skipped without reading
//! its tasks.

use std::collections::btree_map::Entry;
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

    /// Returns up to about `limit` more tasks that were due before `before_ms` and belong to the `watching` namespaces,
    /// those with a `late` alert rule.
    ///
    /// One pass over the stored timers may take many calls. Each namespace gets an equal quota of a call's `limit`. A
    /// namespace that exceeds it sits out the rest of the pass, and continues from that timer in the next pass.
    pub(super) async fn next_candidates(
        &mut self,
        store: &GroupStore,
        watching: &BTreeSet<&str>,
        before_ms: u64,
        limit: usize,
    ) -> Result<Vec<TaskKey>, StoreError> {
        if self.next.is_none() {
            // Start a new pass. Each namespace resumes where it reached its quota in the last one.
            self.resume_from = std::mem::take(&mut self.quota_reached_at);
            let no_timer_before_ms = store.low_water_ms();
            self.next = Some((no_timer_before_ms, TaskKey([0; 16])));
        }
        if self.flow_namespaces.len() > WATCHED_FLOWS_MAX {
            self.flow_namespaces.clear();
        }

        let quota_per_namespace = limit.div_ceil(watching.len().max(1));
        let mut cost_in_rows = 0;
        let mut by_namespace = BTreeMap::<&str, Vec<TaskKey>>::new();

        while cost_in_rows < limit * ALERT_SWEEP_ROWS_PER_TASK {
            let Some(from) = self.next.take().filter(|(at_ms, _)| *at_ms < before_ms) else {
                break;
            };

            // Read one extra entry, at which the next page starts.
            let page = store.dues_bounded(from, before_ms, ROWS_AT_ONCE + 1)?;
            let extra_entry = page.found.get(ROWS_AT_ONCE).map(|(at_ms, key, _)| (*at_ms, *key));
            self.next = extra_entry.or(page.stopped_at);
            cost_in_rows += ROWS_AT_ONCE;

            for &(at_ms, key, entry) in page.found.iter().take(ROWS_AT_ONCE) {
                if !matches!(entry.kind, TimerKind::Fire | TimerKind::Retry) {
                    continue;
                }

                // A timer's `target` is the key of its flow (its task's queue). The namespace is not stored with it, so
                // read one task of each new flow.
                let flow = entry.target;
                if let Entry::Vacant(owner) = self.flow_namespaces.entry(flow) {
                    cost_in_rows += ALERT_SWEEP_ROWS_PER_TASK;
                    if let Some(id) = store.state(key)?.and_then(|state| state.extract.id) {
                        owner.insert(id.namespace().to_owned());
                    }
                }
                let owner = self.flow_namespaces.get(&flow);
                let Some(&namespace) = owner.and_then(|owner| watching.get(owner.as_str())) else {
                    continue;
                };

                let position = (at_ms, key);
                let was_in_earlier_pass = self
                    .resume_from
                    .get(namespace)
                    .is_some_and(|resumed| position < *resumed);
                if was_in_earlier_pass || self.quota_reached_at.contains_key(namespace) {
                    continue;
                }

                let keys = by_namespace.entry(namespace).or_default();
                if keys.len() < quota_per_namespace {
                    keys.push(key);
                } else {
                    self.quota_reached_at.insert(namespace.to_owned(), position);
                }
            }
            tokio::task::yield_now().await;
        }

        Ok(by_namespace.into_values().flatten().collect())
    }
}
