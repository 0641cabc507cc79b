//! Forecasts the runs of one namespace in one group. The due index (the group's timers, sorted by time) mixes all
//! namespaces, so this reads the namespace's own tasks instead: all of them, or a sample from which it extrapolates.

use std::collections::{BTreeMap, BTreeSet};

use crate::router::forecast::sample::recurring_keys_if_few;
use crate::router::forecast::{SCAN_ROWS, count_listed};
use crate::router::refusal::Refusal;
use xcron_core::apply::{DueEntry, View, timers_of};
use xcron_core::forecast::{DayCount, Forecast};
use xcron_core::secondary_index::{self, Facet, id_text};
use xcron_core::task::{Life, TaskState};
use xcron_storage::store::GroupStore;
use xcron_types::id::{DEFAULT, TaskKey};
use xcron_types::limits::{FORECAST_KEYS_MAX, FORECAST_TASKS_MAX};

/// Number of index entries or task states that are read at once.
const ROWS_PER_PAGE: usize = 256;
/// Number of one-shot tasks that are sampled in a large namespace. Small enough for `DayCount` to count them without
/// assuming evenly distributed keys.
const ONE_SHOT_SAMPLE_SIZE: u64 = 250;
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

    /// Reads the tasks of `keys` in order, until `tasks_max` pending tasks of the namespace are found.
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
///
/// A namespace with more than `FORECAST_TASKS_MAX` pending tasks is sampled, and the count is scaled up.
pub(in crate::router) async fn count_of(
    store: &GroupStore,
    namespace: &str,
    from_ms: u64,
) -> Result<Forecast, Refusal> {
    let pending_tasks = store.facet_count(Facet::pending(namespace))?.tasks;
    if pending_tasks == 0 {
        return Ok(Forecast::default());
    }

    // A sample could miss the few recurring tasks that make most of the runs, so they are counted exactly.
    if pending_tasks > FORECAST_TASKS_MAX
        && let Some(recurring_keys) = recurring_keys_if_few(store)?
    {
        let no_limit = u64::MAX;
        let recurring = Sample::of(store, namespace, recurring_keys.iter().copied().collect(), no_limit).await?;
        let one_shots = sample_one_shots(store, namespace, &recurring_keys).await?;

        let mut forecast = count_one_shots(&one_shots, from_ms)?;
        forecast.scale(one_shots.tasks, pending_tasks.saturating_sub(recurring.tasks));
        forecast.add(count_listed(store, from_ms, &recurring.dues).await?);
        return Ok(forecast);
    }

    // The namespace is small, or the recurring tasks are too many to list. Take one sample of all its tasks.
    let (mut keys, has_all_keys) = task_keys(store, namespace).await?;
    shuffle(&mut keys);
    let sample = Sample::of(store, namespace, keys, FORECAST_TASKS_MAX).await?;

    let mut forecast = count_listed(store, from_ms, &sample.dues).await?;
    let is_partial = !has_all_keys || sample.tasks == FORECAST_TASKS_MAX;
    if is_partial && sample.tasks < pending_tasks {
        forecast.scale(sample.tasks, pending_tasks);
    }
    Ok(forecast)
}

/// Counts the sampled one-shot tasks that are due in the day that begins at `from_ms`.
fn count_one_shots(sample: &Sample, from_ms: u64) -> Result<Forecast, Refusal> {
    let mut day = DayCount::new(from_ms);
    let dues: Vec<_> = sample
        .dues
        .range(day.next()..)
        .take_while(|((at_ms, _), _)| *at_ms < day.end_ms())
        .map(|((at_ms, key), entry)| (*at_ms, *key, *entry))
        .collect();
    day.take(&dues);

    // A one-shot task has no later due times, so no schedule needs to be read.
    day.add_later_dues(|_| Ok::<_, Refusal>(None))?;
    Ok(day.finish())
}

/// Samples the namespace's one-shot tasks. States are stored in hash order, so consecutive rows are an unbiased sample,
/// and are cheap to read in a store of any size.
async fn sample_one_shots(
    store: &GroupStore,
    namespace: &str,
    recurring: &BTreeSet<TaskKey>,
) -> Result<Sample, Refusal> {
    let mut sample = Sample::default();
    let mut from = Vec::new();
    for _ in 0..STATE_ROWS_MAX / ROWS_PER_PAGE {
        let (rows, next) = store.states_bounded(&from, ROWS_PER_PAGE)?;
        for (_, key, state) in rows.iter().filter(|(_, key, _)| !recurring.contains(key)) {
            sample.add(namespace, *key, state);
            if sample.tasks == ONE_SHOT_SAMPLE_SIZE {
                return Ok(sample);
            }
        }

        let Some(next) = next else { return Ok(sample) };
        from = next;
        tokio::task::yield_now().await;
    }

    // The scan found too few tasks for a sample, because the namespace has only a small part of the group's tasks.
    // Sample from the namespace's index instead.
    let (mut keys, _) = task_keys(store, namespace).await?;
    shuffle(&mut keys);
    keys.retain(|key| !recurring.contains(key));
    Sample::of(store, namespace, keys, ONE_SHOT_SAMPLE_SIZE).await
}

/// Sorts task keys by their last bytes. Keys are hashes, so any prefix of the result is an unbiased sample whose first
/// bytes are still evenly distributed, as `DayCount` requires.
fn shuffle(keys: &mut [TaskKey]) {
    keys.sort_unstable_by_key(|key| u128::from_le_bytes(key.0));
}

/// The secondary index of a namespace's tasks, which is stored as a label that they all have.
fn namespace_index(namespace: &str) -> Facet {
    Facet::Label(secondary_index::namespace(namespace))
}

/// Returns up to `FORECAST_KEYS_MAX` keys of the namespace's tasks, and whether the list is complete. An incomplete
/// list serves as a sample, from which the forecast extrapolates.
async fn task_keys(store: &GroupStore, namespace: &str) -> Result<(Vec<TaskKey>, bool), Refusal> {
    let named_namespace = (namespace != DEFAULT).then_some(namespace);
    let mut keys = Vec::new();
    let mut from = Vec::new();

    for _ in 0..FORECAST_KEYS_MAX / ROWS_PER_PAGE {
        // Prefer the namespace's secondary index: its hash order gives a less biased sample than id order. The
        // `default` namespace has no such index.
        let indexed = match named_namespace {
            Some(name) => store.with_facet_bounded(namespace_index(name), &from, ROWS_PER_PAGE)?,
            None => None,
        };
        let rows = match indexed {
            Some(rows) => rows,
            // With an empty id, `id_text` gives the prefix of all ids in the namespace.
            None => store.with_ids_bounded(&id_text(named_namespace, ""), &from, ROWS_PER_PAGE)?,
        };
        keys.extend(rows.found.iter().map(|(_, key)| *key));

        from = match (rows.found.get(ROWS_PER_PAGE - 1), rows.stopped_at) {
            // The page is full. Appending a zero byte gives the first position after its last row.
            (Some((last, _)), _) => [last, &[0][..]].concat(),
            // The scan has stopped early, after skipping many deleted rows.
            (None, Some(stopped_at)) => stopped_at,
            (None, None) => return Ok((keys, true)),
        };
        tokio::task::yield_now().await;
    }
    Ok((keys, false))
}
