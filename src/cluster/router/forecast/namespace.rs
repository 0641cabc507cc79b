//! Forecasts the runs of one namespace in one group. The due index (the group's timers, sorted by time) mixes all
//! namespaces, so this reads the namespace's own tasks instead: all of them, or a sample from which it extrapolates.

use std::collections::{BTreeMap, BTreeSet};

use crate::router::forecast::sample::recurring;
use crate::router::forecast::{SCAN_ROWS, count_listed};
use crate::router::refusal::Refusal;
use xcron_core::apply::{DueEntry, View, timers_of};
use xcron_core::forecast::{DayCount, Forecast};
use xcron_core::secondary_index::{self, Facet, id_text};
use xcron_core::task::{Life, TaskState};
use xcron_storage::store::GroupStore;
use xcron_types::id::{DEFAULT, TaskKey};
use xcron_types::limits::{FORECAST_KEYS_MAX, FORECAST_TASKS_MAX};

/// Rows of an index that are read at once.
const INDEX_ROWS: usize = 256;
/// Number of one-shot tasks that are sampled in a large namespace. Small enough for `DayCount` to count them without
/// assuming evenly distributed keys.
const TIMERS_SAMPLED: u64 = 250;
/// Maximum number of task states that are scanned in search of a sample, before falling back on the namespace's index.
const STATE_ROWS_MAX: usize = 2_048;

/// The number of sampled pending tasks, and their entries in the due index.
#[derive(Default)]
struct Sample {
    tasks: u64,
    dues: BTreeMap<(u64, TaskKey), DueEntry>,
}

impl Sample {
    fn add(&mut self, namespace: &str, key: TaskKey, state: &TaskState) {
        if state.life == Life::Pending && state.extract.id.as_ref().is_none_or(|id| id.namespace() == namespace) {
            self.tasks += 1;
            self.dues
                .extend(timers_of(state).into_iter().map(|(at_ms, entry)| ((at_ms, key), entry)));
        }
    }

    async fn of(store: &GroupStore, namespace: &str, keys: Vec<TaskKey>, tasks_max: u64) -> Result<Self, Refusal> {
        let mut sample = Self::default();
        for (read, key) in keys.into_iter().enumerate() {
            if sample.tasks == tasks_max {
                break;
            }
            if read % SCAN_ROWS == 0 {
                tokio::task::yield_now().await;
            }
            if let Some(state) = store.state(key)? {
                sample.add(namespace, key, &state);
            }
        }
        Ok(sample)
    }
}

/// Counts the runs of a namespace's tasks in one Raft group that are due in the day that begins at `from_ms`.
pub(in crate::router) async fn count_of(
    store: &GroupStore,
    namespace: &str,
    from_ms: u64,
) -> Result<Forecast, Refusal> {
    let pending = store.facet_count(Facet::pending(namespace))?.tasks;
    if pending == 0 {
        return Ok(Forecast::default());
    }
    if pending > FORECAST_TASKS_MAX
        && let Some(recurring) = recurring(store)?
    {
        let own = Sample::of(store, namespace, recurring.iter().copied().collect(), u64::MAX).await?;
        let timers = timers(store, namespace, &recurring).await?;
        let mut day = DayCount::new(from_ms);
        let dues = timers
            .dues
            .range(day.next()..)
            .take_while(|((at_ms, _), _)| *at_ms < day.end_ms());
        let dues: Vec<_> = dues.map(|((at_ms, key), entry)| (*at_ms, *key, *entry)).collect();
        day.take(&dues);
        day.add_later_dues(|_| Ok::<_, Refusal>(None))?;
        let mut forecast = day.finish();
        forecast.scale(timers.tasks, pending.saturating_sub(own.tasks));
        forecast.add(count_listed(store, from_ms, &own.dues).await?);
        return Ok(forecast);
    }
    let (keys, is_whole) = shuffled(keys(store, namespace).await?);
    let sample = Sample::of(store, namespace, keys, FORECAST_TASKS_MAX).await?;
    let mut forecast = count_listed(store, from_ms, &sample.dues).await?;
    if (!is_whole || sample.tasks == FORECAST_TASKS_MAX) && sample.tasks < pending {
        forecast.scale(sample.tasks, pending);
    }
    Ok(forecast)
}

/// Samples the namespace's one-shot tasks. States are stored in hash order, so consecutive rows are an unbiased sample,
/// and are cheap to read in a store of any size.
async fn timers(store: &GroupStore, namespace: &str, recurring: &BTreeSet<TaskKey>) -> Result<Sample, Refusal> {
    let (mut sample, mut from) = (Sample::default(), Vec::new());
    for _ in 0..STATE_ROWS_MAX / INDEX_ROWS {
        let (rows, next) = store.states_bounded(&from, INDEX_ROWS)?;
        for (_, key, state) in rows.iter().filter(|(_, key, _)| !recurring.contains(key)) {
            sample.add(namespace, *key, state);
            if sample.tasks == TIMERS_SAMPLED {
                return Ok(sample);
            }
        }
        let Some(next) = next else { return Ok(sample) };
        from = next;
        tokio::task::yield_now().await;
    }
    // The scan found too few tasks for a sample, because the namespace has only a small part of the group's tasks.
    // Sample from the namespace's index instead.
    let (mut keys, _) = shuffled(keys(store, namespace).await?);
    keys.retain(|key| !recurring.contains(key));
    Sample::of(store, namespace, keys, TIMERS_SAMPLED).await
}

/// Sorts task keys by their last bytes. Keys are hashes, so any prefix of the result is an unbiased sample whose first
/// bytes are still evenly distributed, as `DayCount` requires. `is_whole` is passed through.
fn shuffled((mut keys, is_whole): (Vec<TaskKey>, bool)) -> (Vec<TaskKey>, bool) {
    keys.sort_unstable_by_key(|key| u128::from_le_bytes(key.0));
    (keys, is_whole)
}

/// Returns up to `FORECAST_KEYS_MAX` keys of the namespace's tasks, and whether the list is complete.
async fn keys(store: &GroupStore, namespace: &str) -> Result<(Vec<TaskKey>, bool), Refusal> {
    let (mut keys, mut from) = (Vec::new(), Vec::new());
    let other = Some(namespace).filter(|name| *name != DEFAULT);
    for _ in 0..FORECAST_KEYS_MAX / INDEX_ROWS {
        // Prefer the namespace's secondary index: its hash order gives a less biased sample than id order. The
        // `default` namespace has no such index.
        let by_facet = other
            .map(|name| store.with_facet_bounded(Facet::Label(secondary_index::namespace(name)), &from, INDEX_ROWS));
        let rows = match by_facet.transpose()?.flatten() {
            Some(rows) => rows,
            None => store.with_ids_bounded(&id_text(other, ""), &from, INDEX_ROWS)?,
        };
        keys.extend(rows.found.iter().map(|(_, key)| *key));
        from = match (rows.found.get(INDEX_ROWS - 1), rows.stopped_at) {
            (Some((last, _)), _) => [last, &[0][..]].concat(),
            (None, Some(stopped_at)) => stopped_at,
            (None, None) => return Ok((keys, true)),
        };
        tokio::task::yield_now().await;
    }
    Ok((keys, false))
}
