//! Selects candidates for `late` alerts from the overdue part of the due index, with an equal budget for each namespace
//! that has such a rule.
//!
//! Each index entry names its flow, and a flow belongs to one namespace, so a backlog can be skipped without reading
//! its tasks.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use crate::keys::FlowKey;
use xcron_core::apply::{TimerKind, View};
use xcron_storage::store::{Due, GroupStore, StoreError};
use xcron_types::id::TaskKey;
use xcron_types::limits::{ALERT_SWEEP_ROWS_PER_TASK, WATCHED_FLOWS_MAX};

/// Number of entries of the due index that are read before yielding to other async tasks.
const ROWS_AT_ONCE: usize = 512;

/// Sorts before all other task keys.
const LOWEST_KEY: TaskKey = TaskKey([0; 16]);

/// A timer's place in the due index: its time and its task.
type Position = (u64, TaskKey);

#[derive(Default)]
pub(super) struct LateRuns {
    /// Where the current pass resumes in the due index. `None` between passes.
    resume_at: Option<Position>,
    bookmarks: Bookmarks,
    flow_namespaces: FlowNamespaces,
}

impl LateRuns {
    /// Whether the current pass is unfinished, or has left some timers to the next pass.
    pub(super) fn has_more(&self) -> bool {
        self.resume_at.is_some() || !self.bookmarks.stopped_at.is_empty()
    }

    /// Returns up to about `limit` tasks to check for `late` alerts: those of the given `namespaces` that were due
    /// before `before_ms`. The namespaces share `limit` equally.
    ///
    /// A pass reads through all timers before `before_ms`. Each call does a bounded part of it, and the next call
    /// continues from there.
    pub(super) async fn next_candidates(
        &mut self,
        store: &GroupStore,
        namespaces: &BTreeSet<&str>,
        before_ms: u64,
        limit: usize,
    ) -> Result<Vec<TaskKey>, StoreError> {
        let is_between_passes = self.resume_at.is_none();
        if is_between_passes {
            self.start_pass(store);
        }

        // The loop below caches the namespace of each timer's flow, so keep that cache bounded.
        self.flow_namespaces.clear_if_too_large();

        let mut selection = Selection::new(namespaces, limit);
        let mut budget = ReadBudget::enough_for_tasks(limit);
        while !budget.is_used_up()
            && let Some(timers) = self.read_next_page(store, before_ms)?
        {
            budget.charge_page_of_timers();
            self.select_from_page(store, timers, &mut selection, &mut budget)?;
            tokio::task::yield_now().await;
        }

        Ok(selection.into_keys())
    }

    /// Adds the tasks of the `timers` that start an attempt to `selection`, the tasks to check for `late` alerts. Once
    /// a namespace has used up its quota, `self.bookmarks` records where it continues in the next pass.
    fn select_from_page(
        &mut self,
        store: &GroupStore,
        timers: Vec<Due>,
        selection: &mut Selection<'_>,
        budget: &mut ReadBudget,
    ) -> Result<(), StoreError> {
        for (at_ms, key, timer) in timers {
            let starts_attempt = matches!(timer.kind, TimerKind::Fire | TimerKind::Retry);
            if !starts_attempt {
                continue;
            }

            // A timer does not name its namespace. Its `target` identifies the task's flow (queue), which belongs to
            // one namespace.
            let flow = timer.target;
            if let Some(namespace) = self.flow_namespaces.get_or_read(store, flow, key, budget)? {
                selection.add_within_quota(namespace, (at_ms, key), &mut self.bookmarks);
            }
        }
        Ok(())
    }

    /// Starts a pass at the earliest timer. Each namespace resumes where it reached its quota in the last pass.
    fn start_pass(&mut self, store: &GroupStore) {
        self.bookmarks.resume_from = std::mem::take(&mut self.bookmarks.stopped_at);
        let no_timer_before_ms = store.low_water_ms();
        self.resume_at = Some((no_timer_before_ms, LOWEST_KEY));
    }

    /// Reads the next page of the timers that were due before `before_ms`. Returns `None` at the end of the pass.
    fn read_next_page(&mut self, store: &GroupStore, before_ms: u64) -> Result<Option<Vec<Due>>, StoreError> {
        let Some(from) = self.resume_at.take().filter(|(at_ms, _)| *at_ms < before_ms) else {
            return Ok(None);
        };

        // Read one extra row, at which the next page starts, unless the store has stopped before it.
        let mut page = store.dues_bounded(from, before_ms, ROWS_AT_ONCE + 1)?;
        let extra_row = page.found.get(ROWS_AT_ONCE).map(|(at_ms, key, _)| (*at_ms, *key));
        self.resume_at = extra_row.or(page.stopped_at);

        page.found.truncate(ROWS_AT_ONCE);
        Ok(Some(page.found))
    }
}

/// Spreads a namespace's backlog of late timers over several passes.
///
/// For example, a namespace with a quota of 100 reaches it at its 101st timer. The rest of this pass skips the
/// namespace, and the next pass skips its first 100 timers.
#[derive(Default)]
struct Bookmarks {
    /// Where each namespace reached its quota in the previous pass, and so resumes in this one.
    resume_from: BTreeMap<String, Position>,
    /// Where each namespace has reached its quota in this pass.
    stopped_at: BTreeMap<String, Position>,
}

impl Bookmarks {
    /// Whether the current pass skips the namespace's timer at `position`.
    fn should_skip(&self, namespace: &str, position: Position) -> bool {
        let resume_position = self.resume_from.get(namespace);
        let was_in_earlier_pass = resume_position.is_some_and(|resumed| position < *resumed);
        let is_left_to_next_pass = self.stopped_at.contains_key(namespace);
        was_in_earlier_pass || is_left_to_next_pass
    }

    /// Leaves the namespace's timers from `position` on to the next pass.
    fn leave_rest_to_next_pass(&mut self, namespace: &str, position: Position) {
        self.stopped_at.insert(namespace.to_owned(), position);
    }
}

/// The late tasks that one call of [`LateRuns::next_candidates`] has selected so far.
struct Selection<'n> {
    /// The namespaces that have a `late` rule.
    namespaces: &'n BTreeSet<&'n str>,
    quota_per_namespace: usize,
    keys_by_namespace: BTreeMap<&'n str, Vec<TaskKey>>,
}

impl<'n> Selection<'n> {
    /// An empty selection, in which the `namespaces` share `limit` equally.
    fn new(namespaces: &'n BTreeSet<&'n str>, limit: usize) -> Self {
        Self {
            namespaces,
            quota_per_namespace: limit.div_ceil(namespaces.len().max(1)),
            keys_by_namespace: BTreeMap::new(),
        }
    }

    /// Selects the task of the timer at `position`, if its namespace wants alerts and is within its quota.
    ///
    /// A namespace's backlog is spread over several passes through the stored timers. If the quota is used up, this
    /// sets a bookmark at the timer, and the namespace continues from there in the next pass.
    fn add_within_quota(&mut self, timer_namespace: &str, position: Position, bookmarks: &mut Bookmarks) {
        // Use the set's own copy of the name, which lives long enough to be a key in `keys_by_namespace`.
        let Some(&namespace) = self.namespaces.get(timer_namespace) else {
            // The namespace has no `late` rule.
            return;
        };
        // Skip the timers before the previous pass's bookmark, and all timers once this pass has set its own.
        if bookmarks.should_skip(namespace, position) {
            return;
        }

        let selected = self.keys_by_namespace.entry(namespace).or_default();
        if selected.len() < self.quota_per_namespace {
            let (_, key) = position;
            selected.push(key);
        } else {
            bookmarks.leave_rest_to_next_pass(namespace, position);
        }
    }

    fn into_keys(self) -> Vec<TaskKey> {
        self.keys_by_namespace.into_values().flatten().collect()
    }
}

/// Bounds the reading that one call does. It counts in timers, and reading a task costs as much as reading
/// `ALERT_SWEEP_ROWS_PER_TASK` of them.
struct ReadBudget {
    timers_left: usize,
}

impl ReadBudget {
    /// A budget that is worth reading `task_count` tasks.
    fn enough_for_tasks(task_count: usize) -> Self {
        Self {
            timers_left: task_count * ALERT_SWEEP_ROWS_PER_TASK,
        }
    }

    fn is_used_up(&self) -> bool {
        self.timers_left == 0
    }

    fn charge_page_of_timers(&mut self) {
        self.timers_left = self.timers_left.saturating_sub(ROWS_AT_ONCE);
    }

    fn charge_task(&mut self) {
        self.timers_left = self.timers_left.saturating_sub(ALERT_SWEEP_ROWS_PER_TASK);
    }
}

/// A cache of the namespace to which each flow belongs.
#[derive(Default)]
struct FlowNamespaces {
    by_flow: BTreeMap<FlowKey, String>,
}

impl FlowNamespaces {
    /// Returns the namespace of `flow`. If it is not cached, learns it by reading `task_of_flow`, and charges that read
    /// to the `budget`. Returns `None` if the task no longer exists.
    fn get_or_read(
        &mut self,
        store: &GroupStore,
        flow: FlowKey,
        task_of_flow: TaskKey,
        budget: &mut ReadBudget,
    ) -> Result<Option<&str>, StoreError> {
        if let Entry::Vacant(uncached) = self.by_flow.entry(flow) {
            budget.charge_task();
            // The state has a copy of the task's id, which is `None` only in tests.
            if let Some(id) = store.state(task_of_flow)?.and_then(|state| state.definition_summary.id) {
                uncached.insert(id.namespace().to_owned());
            }
        }
        Ok(self.by_flow.get(&flow).map(String::as_str))
    }

    fn clear_if_too_large(&mut self) {
        if self.by_flow.len() > WATCHED_FLOWS_MAX {
            self.by_flow.clear();
        }
    }
}
