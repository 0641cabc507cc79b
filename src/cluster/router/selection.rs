//! Lists one namespace's tasks in one group, without scanning all tasks of other namespaces.
//!
//! The due index and most secondary indexes (facets) are shared by all namespaces; only the id index keeps a
//! namespace's tasks together. So a namespace with few tasks in the group is read from the id index and sorted in
//! memory. A larger one is read from the shared index, where its tasks are frequent. See doc/design/isolation.md#lists.

use serde::{Deserialize, Serialize};

use crate::router::Consistency;
use crate::router::dues::{DueCursor, Dues};
use crate::router::pages::{PAGE_ROWS_MAX, Rows};
use crate::router::refusal::Refusal;
use xcron_core::apply::{TimerKind, View, timers_of};
use xcron_core::secondary_index;
use xcron_core::secondary_index::{Facet, facets_of, id_text};
use xcron_core::task::{Life, TaskState};
use xcron_storage::store::group::TaskRow;
use xcron_storage::store::{GroupStore, Scanned, StoreError, key};
use xcron_types::id::{DEFAULT, GroupId, TaskId, TaskKey};
use xcron_types::limits::{LIST_OWN_TASKS_MAX, LIST_TASKS_MAX};

/// Maximum rows to read in each round of listing a namespace's tasks. A round tries the namespace's id index, and then
/// the index that all namespaces share. Neither size is known in advance, so growing limits keep the work close to that
/// of the cheaper index.
const SCAN_SIZES: [usize; 2] = [PAGE_ROWS_MAX, LIST_OWN_TASKS_MAX];
/// If an index that all namespaces share has at most this many rows in the group, a listing reads that index instead of
/// the namespace's own tasks, unless the namespace has just as few tasks there.
const FEW_ROWS: usize = 32;
/// Number of task states that are read before yielding, because this code shares its threads with Raft heartbeats.
const STATES_PER_YIELD: usize = 128;

/// Asks one group for a page of a namespace's tasks, in storage order. Sent between nodes, so the format is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PageOf {
    pub(super) group: GroupId,
    pub(super) namespace: String,
    /// If set, only tasks with this secondary index entry, such as a label, are listed.
    pub(super) facet: Option<Facet>,
    pub(super) from: Vec<u8>,
    pub(super) is_linearizable: bool,
}

/// Asks one group for the next due times or the failure times of a namespace's tasks, in time order. Sent between
/// nodes, so the format is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PlacesOf {
    pub(super) group: GroupId,
    pub(super) namespace: String,
    pub(super) timeline: Timeline,
    pub(super) from: DueCursor,
    pub(super) before_ms: u64,
    pub(super) limit: usize,
}

/// The timestamp by which tasks are listed. Sent between nodes, so variants may only be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Timeline {
    /// The start time of each task's next run.
    Dues,
    /// The end times of failed runs.
    Failures,
}

/// Chooses the index to scan when a node of an older release cannot filter by namespace. `None` means scanning all
/// tasks, which a linearizable read always does.
pub(super) fn index_for_older_release(
    namespace: &str,
    facet: Option<Facet>,
    consistency: Consistency,
) -> Option<Facet> {
    match consistency {
        Consistency::Stale => facet.or(facet_of(namespace)),
        Consistency::Linearizable => None,
    }
}

/// Returns the secondary index entry that all tasks of a namespace have. Returns `None` for the `default` namespace,
/// which is not indexed.
fn facet_of(namespace: &str) -> Option<Facet> {
    (namespace != DEFAULT).then(|| Facet::Label(secondary_index::namespace(namespace)))
}

fn is_in(state: &TaskState, namespace: &str) -> bool {
    state.life != Life::Deleted && state.extract.id.as_ref().map_or(DEFAULT, TaskId::namespace) == namespace
}

/// The keys of all tasks of the namespace in the group. `None` if there are more than `tasks_max`.
fn namespace_keys_if_at_most(
    store: &GroupStore,
    namespace: &str,
    tasks_max: usize,
) -> Result<Option<Vec<TaskKey>>, StoreError> {
    if store.facet_count(Facet::pending(namespace))?.tasks > tasks_max as u64 {
        return Ok(None);
    }

    let start = id_text(Some(namespace).filter(|name| *name != DEFAULT), "");
    let Scanned { found, stopped_at } = store.with_ids_bounded(&start, &[], tasks_max + 1)?;
    let is_all = found.len() <= tasks_max && stopped_at.is_none();
    Ok(is_all.then(|| found.into_iter().map(|(_, key)| key).collect()))
}

/// Reads task states, and yields to other async tasks at regular intervals.
struct YieldingReader<'s> {
    store: &'s GroupStore,
    reads: usize,
}

impl<'s> YieldingReader<'s> {
    fn new(store: &'s GroupStore) -> Self {
        Self { store, reads: 0 }
    }

    async fn state(&mut self, key: TaskKey) -> Result<Option<TaskState>, StoreError> {
        self.reads += 1;
        if self.reads.is_multiple_of(STATES_PER_YIELD) {
            tokio::task::yield_now().await;
        }
        self.store.state(key)
    }
}

fn has_few_tasks(store: &GroupStore, namespace: &str) -> Result<bool, StoreError> {
    Ok(namespace_keys_if_at_most(store, namespace, FEW_ROWS)?.is_some())
}

/// The matching rows, and the cursor at which the scan continues (`None` at the end).
type MatchingRows = (Vec<TaskRow>, Option<Vec<u8>>);

impl PageOf {
    /// Reads a page of the namespace's tasks from whichever index is cheapest. An empty page with a cursor means that
    /// the scan has reached its limit without a match.
    pub(super) async fn read(&self, store: &GroupStore) -> Result<Rows, Refusal> {
        // If the filter's index has only a few tasks left, they make the last page, which has no next cursor.
        if let Some(keys) = self.few_keys(store)? {
            let (matches, _) = self.read_matching(store, keys, None).await?;
            return Rows::of_states(store, matches, None);
        }

        let mut from = self.from.clone();
        for rows_max in SCAN_SIZES {
            let (matches, next) = match namespace_keys_if_at_most(store, &self.namespace, rows_max)? {
                // The namespace is small. Put its tasks into storage order, which the cursor refers to.
                Some(mut keys) => {
                    keys.retain(|key| key::task(*key)[..] >= from[..]);
                    keys.sort_by_cached_key(|key| key::task(*key));
                    self.read_matching(store, keys, None).await?
                }
                // The namespace has more than `rows_max` tasks, so a scan is likely to meet some.
                None => self.scan_for_matches(store, &from, rows_max).await?,
            };

            // Go on with a larger scan only if this one found nothing, and rows remain.
            match next {
                Some(next) if matches.is_empty() => from = next,
                next => return Rows::of_states(store, matches, next),
            }
        }
        Rows::of_states(store, Vec::new(), Some(from))
    }

    /// Returns the keys of all tasks with the requested facet (a secondary index entry, such as a label), if there are
    /// at most `FEW_ROWS`. Returns `None` if this shortcut does not apply.
    fn few_keys(&self, store: &GroupStore) -> Result<Option<Vec<TaskKey>>, StoreError> {
        let Some(facet) = self.facet else { return Ok(None) };
        if has_few_tasks(store, &self.namespace)? {
            return Ok(None);
        }

        let indexed = store.with_facet_bounded(facet, &self.from, FEW_ROWS + 1)?;
        let all = indexed.filter(|indexed| indexed.found.len() <= FEW_ROWS && indexed.stopped_at.is_none());
        Ok(all.map(|all| all.found.into_iter().map(|(_, key)| key).collect()))
    }

    fn matches_filter(&self, state: &TaskState) -> bool {
        is_in(state, &self.namespace) && (self.facet).is_none_or(|facet| facets_of(state).any(|own| own == facet))
    }

    /// Scans up to `rows_max` rows for matching tasks. Uses the requested facet's index if there is one, else the
    /// namespace's, else the table of all task states.
    ///
    /// A facet is a property by which tasks are indexed, such as a label.
    async fn scan_for_matches(
        &self,
        store: &GroupStore,
        from: &[u8],
        rows_max: usize,
    ) -> Result<MatchingRows, StoreError> {
        for facet in [self.facet, facet_of(&self.namespace)].into_iter().flatten() {
            let Some(Scanned { mut found, stopped_at }) = store.with_facet_bounded(facet, from, rows_max + 1)? else {
                // So many tasks have this facet that the store keeps no index for it.
                continue;
            };

            // The next scan begins at the extra row, or where this one gave up after skipping many deleted rows.
            let extra_row = found.split_off(found.len().min(rows_max)).pop();
            let next = extra_row.map(|(row, _)| row).or(stopped_at);
            let keys = found.into_iter().map(|(_, key)| key).collect();
            return self.read_matching(store, keys, next).await;
        }

        let (mut states, next) = store.states_bounded(from, rows_max)?;
        states.retain(|(_, _, state)| self.matches_filter(state));
        Ok((states, next))
    }

    /// Reads the tasks in `keys`, and returns those that match, up to a full page. `next` is the cursor to return if
    /// all keys were read.
    async fn read_matching(
        &self,
        store: &GroupStore,
        keys: Vec<TaskKey>,
        next: Option<Vec<u8>>,
    ) -> Result<MatchingRows, StoreError> {
        let mut matches = Vec::new();
        let mut reader = YieldingReader::new(store);
        for key in keys {
            if matches.len() == PAGE_ROWS_MAX {
                return Ok((matches, Some(key::task(key).to_vec())));
            }
            if let Some(state) = reader.state(key).await?
                && self.matches_filter(&state)
            {
                let storage_key = key::task(key).to_vec();
                matches.push((storage_key, key, state));
            }
        }
        Ok((matches, next))
    }
}

/// Builds a page of due times or failure times. `next` is where the next page begins, if there is one.
fn page(entries: Vec<DueCursor>, next: Option<DueCursor>) -> Dues {
    Dues {
        dues: entries,
        known_to: next,
    }
}

impl PlacesOf {
    /// Reads a page of the namespace's next due times or failure times, in time order, from whichever index is
    /// cheapest. Each entry is a position in the index: a time and a task's key.
    pub(super) async fn read(&self, store: &GroupStore) -> Result<Dues, Refusal> {
        let limit = self.limit.min(LIST_TASKS_MAX);
        let mut from = self.from;

        // Return early if the failure index is empty, as it is in most groups. A namespace with few tasks skips this
        // look at the index of all namespaces, because reading its own tasks is cheap anyway.
        if self.timeline == Timeline::Failures
            && !has_few_tasks(store, &self.namespace)?
            && self.is_index_empty_from(store, from)?
        {
            return Ok(Dues::default());
        }

        // Start with a small scan: if the namespace owns nearly all tasks, the first rows of the index fill the page.
        let scan_sizes = [SCAN_SIZES[0].min(limit + 1), SCAN_SIZES[0], SCAN_SIZES[1]];
        let mut entries = Vec::new();
        for rows_max in scan_sizes {
            // If the namespace has no more tasks than the scan would read, read those tasks instead.
            if let Some(keys) = namespace_keys_if_at_most(store, &self.namespace, rows_max)? {
                entries.extend(self.positions_of(store, keys, from).await?);
                let next = entries.get(limit).copied();
                entries.truncate(limit);
                return Ok(page(entries, next));
            }

            // Otherwise scan the index of all namespaces, and keep this namespace's entries.
            let (positions, next) = self.scan_all_namespaces(store, from, rows_max)?;
            let mut reader = YieldingReader::new(store);
            for position in positions {
                let state = reader.state(position.key).await?;
                if !state.is_some_and(|state| is_in(&state, &self.namespace)) {
                    continue;
                }
                if entries.len() == limit {
                    return Ok(page(entries, Some(position)));
                }
                entries.push(position);
            }

            match next {
                Some(next) => from = next,
                None => return Ok(page(entries, None)),
            }
        }

        Ok(page(entries, Some(from)))
    }

    /// Whether the index of all namespaces is known to have no entry in the requested range, starting at `from`.
    fn is_index_empty_from(&self, store: &GroupStore, from: DueCursor) -> Result<bool, StoreError> {
        let (positions, next) = self.scan_all_namespaces(store, from, 1)?;
        Ok(positions.is_empty() && next.is_none())
    }

    /// Reads the given tasks, and returns their next due times or failure times (as `self.timeline` selects) as sorted
    /// cursors, starting at `from`.
    async fn positions_of(
        &self,
        store: &GroupStore,
        keys: Vec<TaskKey>,
        from: DueCursor,
    ) -> Result<Vec<DueCursor>, StoreError> {
        let mut positions = Vec::new();
        let mut reader = YieldingReader::new(store);
        for key in keys {
            let state = reader.state(key).await?;
            let Some(state) = state.filter(|state| is_in(state, &self.namespace)) else {
                continue;
            };

            let position = |at_ms| DueCursor { at_ms, key };
            match self.timeline {
                Timeline::Dues => {
                    let timers = timers_of(&state).into_iter();
                    let run_starts = timers.filter(|(_, entry)| entry.kind == TimerKind::Fire);
                    positions.extend(run_starts.map(|(at_ms, _)| position(at_ms)));
                }
                Timeline::Failures => positions.extend(state.listed_failures().map(|outcome| position(outcome.at_ms))),
            }
        }

        positions.retain(|position| *position >= from && position.at_ms < self.before_ms);
        positions.sort_unstable();
        positions.dedup();
        Ok(positions)
    }

    /// Scans up to `rows_max` rows of the due index or the failure index (as `self.timeline` selects), which cover all
    /// namespaces. Returns their positions, and the cursor to continue from.
    fn scan_all_namespaces(
        &self,
        store: &GroupStore,
        from: DueCursor,
        rows_max: usize,
    ) -> Result<(Vec<DueCursor>, Option<DueCursor>), StoreError> {
        // Each scan reads one extra row, which is where the next scan begins.
        let cursor = |(at_ms, key)| DueCursor { at_ms, key };
        match self.timeline {
            Timeline::Dues => {
                // The due index has no timer below its low-water mark.
                let from = from.max(DueCursor::at(store.low_water_ms()));
                let scanned = store.dues_bounded((from.at_ms, from.key), self.before_ms, rows_max + 1)?;
                let extra_row = scanned.found.get(rows_max).map(|&(at_ms, key, _)| (at_ms, key));
                let next = extra_row.or(scanned.stopped_at).map(cursor);

                // The index also has other timers, such as those of retries.
                let mut positions = Vec::new();
                for (at_ms, key, entry) in scanned.found.into_iter().take(rows_max) {
                    if entry.kind == TimerKind::Fire {
                        positions.push(DueCursor { at_ms, key });
                    }
                }
                Ok((positions, next))
            }
            Timeline::Failures => {
                let scanned = store.failed_fires_bounded((from.at_ms, from.key), self.before_ms, rows_max + 1)?;
                let extra_row = scanned.found.get(rows_max).copied();
                let next = extra_row.or(scanned.stopped_at).map(cursor);

                let positions = scanned.found.into_iter().take(rows_max).map(cursor).collect();
                Ok((positions, next))
            }
        }
    }
}
