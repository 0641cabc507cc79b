//! Forecasts the runs of *held* tasks: recurring tasks that have no next run in the forecast's part of the due index.
//!
//! That happens while the next run waits for an earlier one, which is running or being retried, and while it is
//! overdue. The forecast assumes that the hold ends at once.

use std::collections::BTreeMap;

use crate::router::forecast::forecast_from_timers;
use crate::router::forecast::recurring::recurring_keys_if_few;
use crate::router::refusal::Refusal;
use xcron_core::apply::{DueEntry, TimerKind, View, timers_of};
use xcron_core::forecast::Forecast;
use xcron_core::secondary_index::IndexTerm;
use xcron_core::task::{Life, TaskState, Trigger};
use xcron_storage::store::GroupStore;
use xcron_types::id::TaskKey;

/// Number of running or retrying tasks that are counted at once. Small enough for `DayCount` to count them without
/// assuming evenly distributed keys.
const PAGE_SIZE: usize = 250;
/// Maximum number of pages that are read of each of the two indexes.
const PAGES_MAX: usize = 4;

/// The timer that stands in for a held task's next run, with its time. `None` if the task is not held.
pub(super) fn stand_in_timer(state: &TaskState, from_ms: u64) -> Option<(u64, DueEntry)> {
    if state.life != Life::Pending || !state.is_recurring() || state.pause.is_some() {
        return None;
    }

    let timers = timers_of(state);
    if timers.range(from_ms..).any(|(_, timer)| timer.kind == TimerKind::Fire) {
        return None;
    }

    let timer = DueEntry {
        kind: TimerKind::Fire,
        target: state.lane(Trigger::Schedule),
    };
    Some((state.next_start_ms()?.max(from_ms), timer))
}

/// Counts the runs of a group's held tasks in the day that begins at `from_ms`.
///
/// If the group has too many recurring tasks to read, this reads only the running and the retrying ones. It then misses
/// those that are only overdue, because they have no index.
pub(super) async fn count(store: &GroupStore, from_ms: u64) -> Result<Forecast, Refusal> {
    if let Some(keys) = recurring_keys_if_few(store)? {
        return count_among(store, from_ms, keys.into_iter().collect(), |_| true).await;
    }

    let mut forecast = count_indexed(store, from_ms, IndexTerm::Running, |_| true).await?;
    // A task can be in both indexes, and must count once.
    forecast.add(count_indexed(store, from_ms, IndexTerm::Retrying, |state| !state.is_running()).await?);
    Ok(forecast)
}

/// Counts the runs of the held tasks with `index_term`. If there are too many to read, the result is a lower bound.
async fn count_indexed(
    store: &GroupStore,
    from_ms: u64,
    index_term: IndexTerm,
    is_counted: fn(&TaskState) -> bool,
) -> Result<Forecast, Refusal> {
    let mut forecast = Forecast::default();
    let mut from = Vec::new();

    for _ in 0..PAGES_MAX {
        // Read one extra row, at which the next page starts.
        let Some(page) = store.with_index_term_bounded(index_term, &from, PAGE_SIZE + 1)? else {
            break;
        };
        let keys = page.found.iter().take(PAGE_SIZE).map(|(_, key)| *key).collect();
        forecast.add(count_among(store, from_ms, keys, is_counted).await?);

        let extra_row = page.found.get(PAGE_SIZE).map(|(position, _)| position.clone());
        let Some(next) = extra_row.or(page.stopped_at) else {
            return Ok(forecast);
        };
        from = next;
    }

    forecast.is_estimate = true;
    Ok(forecast)
}

async fn count_among(
    store: &GroupStore,
    from_ms: u64,
    keys: Vec<TaskKey>,
    is_counted: fn(&TaskState) -> bool,
) -> Result<Forecast, Refusal> {
    let mut timers = BTreeMap::new();
    for key in keys {
        if let Some(state) = store.state(key)?
            && is_counted(&state)
            && let Some((at_ms, timer)) = stand_in_timer(&state, from_ms)
        {
            timers.insert((at_ms, key), timer);
        }
        tokio::task::consume_budget().await;
    }
    forecast_from_timers(store, from_ms, &timers).await
}
