//! Reads what a list wants of one namespace in one group, without walking the tasks of other namespaces.
//!
//! The due index and most facets are shared by all namespaces; only the index of ids has each one's tasks together. So a namespace with
//! few tasks in the group is read from its ids and sorted here. A larger one is read from the shared index, where its tasks are frequent.
//! See doc/decisions/046-lists.md.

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

/// The rows that each way may take, in turn. Neither size is known beforehand, so the work follows the smaller one.
const ROUNDS: [usize; 2] = [PAGE_ROWS_MAX, LIST_OWN_TASKS_MAX];
/// An index with at most so many rows in the group is read first, unless the namespace has no more tasks there.
const FEW_ROWS: usize = 32;
/// After so many states other work has its turn: this runs on the threads that send heartbeats.
const STATES_PER_TURN: usize = 128;

/// Asks for tasks of a namespace, in the order of their rows. Sent between nodes: frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PageOf {
    pub(super) group: GroupId,
    pub(super) namespace: String,
    /// Only the tasks that have it.
    pub(super) facet: Option<Facet>,
    pub(super) from: Vec<u8>,
    pub(super) is_linearizable: bool,
}

/// Asks for positions of a namespace's tasks in time. Sent between nodes: frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PlacesOf {
    pub(super) group: GroupId,
    pub(super) namespace: String,
    pub(super) timeline: Timeline,
    pub(super) from: DueCursor,
    pub(super) before_ms: u64,
    pub(super) limit: usize,
}

/// Which instants of tasks are listed. Sent between nodes: append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Timeline {
    /// The start of the next fire.
    Dues,
    /// The ends of failed fires.
    Failures,
}

/// The best index of a node that cannot be asked for one namespace. `None`: all tasks are read, as they are by a linearizable read.
pub(super) fn shared_index(namespace: &str, facet: Option<Facet>, consistency: Consistency) -> Option<Facet> {
    facet
        .or(facet_of(namespace))
        .filter(|_| consistency == Consistency::Stale)
}

/// The facet of all tasks of a namespace. Those of `default` have none.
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

/// The state of the `number`th task of a series.
async fn state_of(store: &GroupStore, number: usize, key: TaskKey) -> Result<Option<TaskState>, StoreError> {
    if (number + 1).is_multiple_of(STATES_PER_TURN) {
        tokio::task::yield_now().await;
    }
    store.state(key)
}

fn has_few_tasks(store: &GroupStore, namespace: &str) -> Result<bool, StoreError> {
    Ok(own_keys(store, namespace, FEW_ROWS)?.is_some())
}

/// Wanted rows, and the row where the search continues.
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

    /// All tasks with the facet, if it is rare.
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

    /// Looks at `rows` rows of the best index that has any, or else of the states.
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

    /// The wanted ones of these tasks, as many as a page can have. `next` is the row behind them.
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
        // Most groups have no failures.
        if self.timeline == Timeline::Failures
            && !has_few_tasks(store, &self.namespace)?
            && self.shared(store, from, 1)? == (Vec::new(), None)
        {
            return Ok(Dues::default());
        }
        // Where one namespace has nearly all tasks, the first rows of the index are the answer.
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

    /// All positions of these tasks from `from` on, in order.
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

    /// The positions of all namespaces in `rows` rows of the index, and the position behind them.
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
