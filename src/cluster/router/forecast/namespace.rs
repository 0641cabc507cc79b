//! Forecasts the runs of one namespace in one group. The due index (the group's timers, sorted by time) mixes all
//! namespaces, so this reads the namespace's own tasks instead: all of them, or a sample from which it extrapolates.

use std::collections::{BTreeMap, BTreeSet};

use crate::router::forecast::held::stand_in_timer;
use crate::router::forecast::recurring::recurring_keys_if_few;
use crate::router::forecast::{SCAN_ROWS, forecast_from_timers};
use crate::router::refusal::Refusal;
use crate::router::scan;
use xcron_core::apply::{DueEntry, View, timers_of};
use xcron_core::forecast::{DayCount, Forecast};
use xcron_core::secondary_index::{self, IndexTerm, id_text};
use xcron_core::task::{Life, TaskState};
use xcron_storage::store::{GroupStore, Indexed};
use xcron_types::id::{DEFAULT, TaskKey};
use xcron_types::limits::{FORECAST_KEYS_MAX, FORECAST_TASKS_MAX};

/// Number of index entries or task states that are read at once.
const ROWS_PER_PAGE: usize = 256;
/// Number of one-shot tasks that are sampled in a large namespace. Small enough for `DayCount` to count them without
/// assuming evenly distributed keys.
const ONE_SHOT_SAMPLE_SIZE: u64 = 250;
/// Maximum number of task states that are scanned in search of a sample, before falling back on the namespace's index.
const STATE_ROWS_MAX: usize = 2_048;

/// The timers of a set of pending tasks.
struct TaskTimers {
    /// The beginning of the forecast.
    from_ms: u64,
    task_count: u64,
    timers: BTreeMap<(u64, TaskKey), DueEntry>,
}

impl TaskTimers {
    fn new(from_ms: u64) -> Self {
        Self {
            from_ms,
            task_count: 0,
            timers: BTreeMap::new(),
        }
    }

    /// Adds a task and its timers, if it is pending and in `namespace`.
    fn add_if_pending(&mut self, namespace: &str, key: TaskKey, state: &TaskState) {
        if state.life == Life::Pending
            && state
                .definition_summary
                .id
                .as_ref()
                .is_none_or(|id| id.namespace() == namespace)
        {
            self.task_count += 1;
            for (at_ms, entry) in timers_of(state).into_iter().chain(stand_in_timer(state, self.from_ms)) {
                self.timers.insert((at_ms, key), entry);
            }
        }
    }

    /// Reads the timers of those of `keys` that are pending tasks of `namespace`.
    async fn read_all(
        store: &GroupStore,
        namespace: &str,
        from_ms: u64,
        keys: &BTreeSet<TaskKey>,
    ) -> Result<Self, Refusal> {
        Self::read_up_to(store, namespace, from_ms, keys.iter().copied().collect(), u64::MAX).await
    }

    /// Goes through `keys` in order, and reads the timers of each pending task of `namespace`. Stops after `tasks_max`
    /// such tasks.
    async fn read_up_to(
        store: &GroupStore,
        namespace: &str,
        from_ms: u64,
        keys: Vec<TaskKey>,
        tasks_max: u64,
    ) -> Result<Self, Refusal> {
        let mut found = Self::new(from_ms);
        for (keys_read, key) in keys.into_iter().enumerate() {
            if found.task_count == tasks_max {
                break;
            }
            if keys_read % SCAN_ROWS == 0 {
                tokio::task::yield_now().await;
            }

            if let Some(state) = store.state(key)? {
                found.add_if_pending(namespace, key, &state);
            }
        }
        Ok(found)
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
    let pending_tasks = store.index_count(IndexTerm::pending(namespace))?.tasks;
    if pending_tasks == 0 {
        return Ok(Forecast::default());
    }

    // A sample could miss the few recurring tasks that make most of the runs, so count those exactly if possible.
    let needs_sampling = pending_tasks > FORECAST_TASKS_MAX;
    if needs_sampling && let Some(recurring_keys) = recurring_keys_if_few(store)? {
        return count_recurring_and_sample_rest(store, namespace, from_ms, &recurring_keys, pending_tasks).await;
    }
    count_from_one_sample(store, namespace, from_ms, pending_tasks).await
}

/// Forecasts a large namespace's day. Counts the runs of its recurring tasks exactly, and estimates those of its
/// one-shot tasks from a sample, unless few are due that day. `pending_tasks` is the number of tasks of both kinds.
async fn count_recurring_and_sample_rest(
    store: &GroupStore,
    namespace: &str,
    from_ms: u64,
    recurring_keys: &BTreeSet<TaskKey>,
    pending_tasks: u64,
) -> Result<Forecast, Refusal> {
    if let Some(mut keys) = keys_of_day_if_few(store, from_ms)? {
        keys.extend(recurring_keys);
        let tasks = TaskTimers::read_all(store, namespace, from_ms, &keys).await?;
        return forecast_from_timers(store, from_ms, &tasks.timers).await;
    }

    let recurring = TaskTimers::read_all(store, namespace, from_ms, recurring_keys).await?;
    let total_one_shots = pending_tasks.saturating_sub(recurring.task_count);

    let one_shot_sample = sample_one_shots(store, namespace, from_ms, recurring_keys).await?;
    let mut forecast = count_one_shots(&one_shot_sample, from_ms)?;
    // Scale the sample's runs up to all one-shot tasks.
    forecast.scale(one_shot_sample.task_count, total_one_shots);

    let recurring_runs = forecast_from_timers(store, from_ms, &recurring.timers).await?;
    forecast.add(recurring_runs);
    Ok(forecast)
}

/// Returns the tasks of all namespaces that have a timer in the day from `from_ms`, or `None` if there are many.
fn keys_of_day_if_few(store: &GroupStore, from_ms: u64) -> Result<Option<BTreeSet<TaskKey>>, Refusal> {
    let day = DayCount::new(from_ms);
    let page = scan::due_index(store, day.next(), day.end_ms(), ROWS_PER_PAGE)?;
    if page.next.is_some() {
        return Ok(None);
    }
    Ok(Some(page.rows.into_iter().map(|(_, key, _)| key).collect()))
}

/// Forecasts a namespace's day from a sample of its tasks. If the sample does not cover all its `pending_tasks`, scales
/// the forecast up.
async fn count_from_one_sample(
    store: &GroupStore,
    namespace: &str,
    from_ms: u64,
    pending_tasks: u64,
) -> Result<Forecast, Refusal> {
    let Sample { tasks, is_cut_short } = sample_pending_tasks(store, namespace, from_ms).await?;
    let mut forecast = forecast_from_timers(store, from_ms, &tasks.timers).await?;

    if is_cut_short && tasks.task_count < pending_tasks {
        forecast.scale(tasks.task_count, pending_tasks);
    }
    Ok(forecast)
}

/// Some or all of a namespace's pending tasks.
struct Sample {
    tasks: TaskTimers,
    /// Whether sampling has stopped at a limit, and so may have left out some tasks.
    is_cut_short: bool,
}

/// Samples a namespace's pending tasks, in two steps that each have a limit. First lists up to `FORECAST_KEYS_MAX` task
/// keys, which include those of finished tasks. Then reads tasks until `FORECAST_TASKS_MAX` pending ones are found.
async fn sample_pending_tasks(store: &GroupStore, namespace: &str, from_ms: u64) -> Result<Sample, Refusal> {
    let (mut keys, has_listed_all_keys) = task_keys(store, namespace).await?;
    shuffle(&mut keys);

    let tasks = TaskTimers::read_up_to(store, namespace, from_ms, keys, FORECAST_TASKS_MAX).await?;
    let has_reached_task_limit = tasks.task_count == FORECAST_TASKS_MAX;
    Ok(Sample {
        tasks,
        is_cut_short: !has_listed_all_keys || has_reached_task_limit,
    })
}

/// Counts the sampled one-shot tasks that are due in the day that begins at `from_ms`.
fn count_one_shots(sample: &TaskTimers, from_ms: u64) -> Result<Forecast, Refusal> {
    let mut day = DayCount::new(from_ms);
    let dues: Vec<_> = sample
        .timers
        .range(day.next()..)
        .take_while(|((at_ms, _), _)| *at_ms < day.end_ms())
        .map(|((at_ms, key), entry)| (*at_ms, *key, *entry))
        .collect();
    day.take(&dues);

    // A one-shot task has no later due times, so no schedule needs to be read.
    day.add_later_dues(|_| Ok::<_, Refusal>(None))?;
    Ok(day.finish())
}

/// Samples the namespace's pending one-shot tasks, which are those not in `recurring`.
///
/// Tries the group's first `STATE_ROWS_MAX` task states, which are cheap to read. They are an unbiased sample, because
/// states are stored in hash order. If too few of them qualify, samples from the namespace's task keys instead.
async fn sample_one_shots(
    store: &GroupStore,
    namespace: &str,
    from_ms: u64,
    recurring: &BTreeSet<TaskKey>,
) -> Result<TaskTimers, Refusal> {
    let mut sample = TaskTimers::new(from_ms);
    let mut from = Vec::new();
    for _ in 0..STATE_ROWS_MAX / ROWS_PER_PAGE {
        let (rows, next) = store.states_bounded(&from, ROWS_PER_PAGE)?;
        for (_, key, state) in rows.iter().filter(|(_, key, _)| !recurring.contains(key)) {
            sample.add_if_pending(namespace, *key, state);
            if sample.task_count == ONE_SHOT_SAMPLE_SIZE {
                return Ok(sample);
            }
        }

        // Without a next page, the scan has seen every task of the group.
        let Some(next) = next else { return Ok(sample) };
        from = next;
        tokio::task::yield_now().await;
    }

    // The scan found too few tasks for a sample, because the namespace has only a small part of the group's tasks.
    // Sample from the namespace's index instead. For a sample, the list of keys need not be complete.
    let (mut keys, _) = task_keys(store, namespace).await?;
    shuffle(&mut keys);
    keys.retain(|key| !recurring.contains(key));
    TaskTimers::read_up_to(store, namespace, from_ms, keys, ONE_SHOT_SAMPLE_SIZE).await
}

/// Sorts task keys by their last bytes. Keys are hashes, so any prefix of the result is an unbiased sample whose first
/// bytes are still evenly distributed, as `DayCount` requires.
fn shuffle(keys: &mut [TaskKey]) {
    keys.sort_unstable_by_key(|key| u128::from_le_bytes(key.0));
}

/// The secondary index of a namespace's tasks, which is stored as a label that they all have.
fn namespace_index(namespace: &str) -> IndexTerm {
    IndexTerm::Label(secondary_index::namespace(namespace))
}

/// Returns up to `FORECAST_KEYS_MAX` keys of the namespace's tasks, and whether the list is complete. An incomplete
/// list serves as a sample, from which the forecast extrapolates.
async fn task_keys(store: &GroupStore, namespace: &str) -> Result<(Vec<TaskKey>, bool), Refusal> {
    let mut keys = Vec::new();
    let mut from = Vec::new();

    for _ in 0..FORECAST_KEYS_MAX / ROWS_PER_PAGE {
        let page = read_key_page(store, namespace, &from)?;
        keys.extend(page.found.iter().map(|(_, key)| *key));

        let Some(next) = next_page_start(page) else {
            return Ok((keys, true));
        };
        from = next;
        tokio::task::yield_now().await;
    }
    Ok((keys, false))
}

/// Reads up to `ROWS_PER_PAGE` keys of the namespace's tasks, starting at the index position `from`.
fn read_key_page(store: &GroupStore, namespace: &str, from: &[u8]) -> Result<Indexed, Refusal> {
    let non_default_name = if namespace == DEFAULT { None } else { Some(namespace) };

    // Prefer the namespace's own index, because its hash order gives a less biased sample than the order of ids. The
    // default namespace has no such index.
    if let Some(name) = non_default_name
        && let Some(page) = store.with_index_term_bounded(namespace_index(name), from, ROWS_PER_PAGE)?
    {
        return Ok(page);
    }

    let id_prefix = id_text(non_default_name, "");
    Ok(store.with_ids_bounded(&id_prefix, from, ROWS_PER_PAGE)?)
}

/// Returns the index position at which the page after `page` begins, or `None` if `page` is the last.
fn next_page_start(page: Indexed) -> Option<Vec<u8>> {
    match page.found.get(ROWS_PER_PAGE - 1) {
        // The page is full. Appending a zero byte gives the first position after its last row.
        Some((last_position, _)) => Some([last_position, &[0][..]].concat()),
        // A short page is the last, unless the scan has stopped early after skipping many deleted rows.
        None => page.stopped_at,
    }
}
