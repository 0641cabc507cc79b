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
const ROUNDS: [usize; 2] = [PAGE_ROWS_MAX, LIST_OWN_TASKS_MAX];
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
pub(super) fn shared_index(namespace: &str, facet: Option<Facet>, consistency: Consistency) -> Option<Facet> {
    facet
        .or(facet_of(namespace))
        .filter(|_| consistency == Consistency::Stale)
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
fn own_keys(store: &GroupStore, namespace: &str, tasks_max: usize) -> Result<Option<Vec<TaskKey>>, StoreError> {
    if store.facet_count(Facet::pending(namespace))?.tasks > tasks_max as u64 {
        return Ok(None);
    }
    let start = id_text(Some(namespace).filter(|name| *name != DEFAULT), "");
    let Scanned { found, stopped_at } = store.with_ids_bounded(&start, &[], tasks_max + 1)?;
    let is_all = found.len() <= tasks_max && stopped_at.is_none();
    Ok(is_all.then(|| found.into_iter().map(|(_, key)| key).collect()))
}

/// Reads a task's state inside a loop. `number` is the loop index, which is used to yield to other async tasks at
/// regular intervals.
async fn state_of(store: &GroupStore, number: usize, key: TaskKey) -> Result<Option<TaskState>, StoreError> {
    if (number + 1).is_multiple_of(STATES_PER_YIELD) {
        tokio::task::yield_now().await;
    }
    store.state(key)
}

fn has_few_tasks(store: &GroupStore, namespace: &str) -> Result<bool, StoreError> {
    Ok(own_keys(store, namespace, FEW_ROWS)?.is_some())
}

/// The matching rows, and the cursor at which the scan continues (`None` at the end).
type Found = (Vec<TaskRow>, Option<Vec<u8>>);

impl PageOf {
    pub(super) async fn read(&self, store: &GroupStore) -> Result<Rows, Refusal> {
        let mut from = self.from.clone();
        if let Some(keys) = self.few_keys(store)? {
            return Rows::of_states(store, self.among(store, keys, None).await?.0, None);
        }
        for rows in ROUNDS {
            let (wanted, next) = match own_keys(store, &self.namespace, rows)? {
                Some(mut keys) => {
                    keys.retain(|key| key::task(*key)[..] >= from[..]);
                    keys.sort_by_cached_key(|key| key::task(*key));
                    self.among(store, keys, None).await?
                }
                None => self.shared(store, &from, rows).await?,
            };
            match next {
                Some(next) if wanted.is_empty() => from = next,
                next => return Rows::of_states(store, wanted, next),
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

    fn wants(&self, state: &TaskState) -> bool {
        is_in(state, &self.namespace) && (self.facet).is_none_or(|facet| facets_of(state).any(|own| own == facet))
    }

    /// Scans up to `rows` rows for matching tasks. Uses the requested facet's index if there is one, else the
    /// namespace's, else the table of all task states.
    async fn shared(&self, store: &GroupStore, from: &[u8], rows: usize) -> Result<Found, StoreError> {
        for facet in [self.facet, facet_of(&self.namespace)].into_iter().flatten() {
            if let Some(Scanned { mut found, stopped_at }) = store.with_facet_bounded(facet, from, rows + 1)? {
                let next = found.split_off(found.len().min(rows)).pop().map(|(row, _)| row);
                let keys = found.into_iter().map(|(_, key)| key).collect();
                return self.among(store, keys, next.or(stopped_at)).await;
            }
        }
        let (mut states, next) = store.states_bounded(from, rows)?;
        states.retain(|(_, _, state)| self.wants(state));
        Ok((states, next))
    }

    /// Reads the tasks in `keys`, and returns those that match, up to a full page. `next` is the cursor to return if
    /// all keys were read.
    async fn among(&self, store: &GroupStore, keys: Vec<TaskKey>, next: Option<Vec<u8>>) -> Result<Found, StoreError> {
        let mut wanted = Vec::new();
        for (number, key) in keys.into_iter().enumerate() {
            if wanted.len() == PAGE_ROWS_MAX {
                return Ok((wanted, Some(key::task(key).to_vec())));
            }
            let state = state_of(store, number, key).await?.filter(|state| self.wants(state));
            wanted.extend(state.map(|state| (key::task(key).to_vec(), key, state)));
        }
        Ok((wanted, next))
    }
}

impl PlacesOf {
    pub(super) async fn read(&self, store: &GroupStore) -> Result<Dues, Refusal> {
        let (limit, mut dues, mut from) = (self.limit.min(LIST_TASKS_MAX), Vec::new(), self.from);
        // Return early if the failure index is empty, as it is in most groups.
        if self.timeline == Timeline::Failures
            && !has_few_tasks(store, &self.namespace)?
            && self.shared(store, from, 1)? == (Vec::new(), None)
        {
            return Ok(Dues::default());
        }
        // Start with a small scan: if the namespace owns nearly all tasks, the first rows of the index fill the page.
        for rows in [ROUNDS[0].min(limit + 1), ROUNDS[0], ROUNDS[1]] {
            if let Some(keys) = own_keys(store, &self.namespace, rows)? {
                dues.extend(self.own(store, keys, from).await?);
                let known_to = dues.get(limit).copied();
                dues.truncate(limit);
                return Ok(Dues { dues, known_to });
            }
            let (places, known_to) = self.shared(store, from, rows)?;
            for (number, place) in places.into_iter().enumerate() {
                let state = state_of(store, number, place.key).await?;
                if !state.is_some_and(|state| is_in(&state, &self.namespace)) {
                    continue;
                }
                if dues.len() == limit {
                    let known_to = Some(place);
                    return Ok(Dues { dues, known_to });
                }
                dues.push(place);
            }
            match known_to {
                Some(next) => from = next,
                None => return Ok(Dues { dues, known_to }),
            }
        }
        let known_to = Some(from);
        Ok(Dues { dues, known_to })
    }

    /// Reads the given tasks, and returns their next due times or failure times (as `self.timeline` selects) as sorted
    /// cursors, starting at `from`.
    async fn own(&self, store: &GroupStore, keys: Vec<TaskKey>, from: DueCursor) -> Result<Vec<DueCursor>, StoreError> {
        let mut places = Vec::new();
        for (number, key) in keys.into_iter().enumerate() {
            let state = state_of(store, number, key).await?;
            let Some(state) = state.filter(|state| is_in(state, &self.namespace)) else {
                continue;
            };
            let place = |at_ms| DueCursor { at_ms, key };
            match self.timeline {
                Timeline::Dues => {
                    let timers = timers_of(&state).into_iter();
                    let fires = timers.filter(|(_, entry)| entry.kind == TimerKind::Fire);
                    places.extend(fires.map(|(at_ms, _)| place(at_ms)));
                }
                Timeline::Failures => places.extend(state.listed_failures().map(|outcome| place(outcome.at_ms))),
            }
        }
        places.retain(|place| *place >= from && place.at_ms < self.before_ms);
        places.sort_unstable();
        places.dedup();
        Ok(places)
    }

    /// Scans up to `rows` rows of the due index or the failure index (as `self.timeline` selects), which cover all
    /// namespaces. Returns their positions, and the cursor to continue from.
    fn shared(
        &self,
        store: &GroupStore,
        from: DueCursor,
        rows: usize,
    ) -> Result<(Vec<DueCursor>, Option<DueCursor>), StoreError> {
        let place = |(at_ms, key)| DueCursor { at_ms, key };
        let (found, stopped_at): (Vec<(DueCursor, bool)>, _) = match self.timeline {
            Timeline::Dues => {
                let from = from.max(DueCursor::at(store.low_water_ms()));
                let scanned = store.dues_bounded((from.at_ms, from.key), self.before_ms, rows + 1)?;
                let entries = scanned.found.into_iter();
                let found = entries.map(|(at_ms, key, entry)| (place((at_ms, key)), entry.kind == TimerKind::Fire));
                (found.collect(), scanned.stopped_at)
            }
            Timeline::Failures => {
                let scanned = store.failed_fires_bounded((from.at_ms, from.key), self.before_ms, rows + 1)?;
                let found = scanned.found.into_iter().map(|at| (place(at), true));
                (found.collect(), scanned.stopped_at)
            }
        };
        let next = found.get(rows).map(|(next, _)| *next).or(stopped_at.map(place));
        let listed = found.into_iter().take(rows).filter(|(_, is_listed)| *is_listed);
        Ok((listed.map(|(place, _)| place).collect(), next))
    }
}
