//! How many fires the next day will have: reads the due index of one group.
//!
//! `core/forecast.rs` owns what is counted and what is estimated, `timeline.rs` asks the groups.

use std::collections::BTreeMap;

use crate::router::dues::Missing;
use crate::router::refusal::Refusal;
use xcron_core::apply::{DueEntry, View};
use xcron_core::forecast::{DayCount, Forecast, TargetForecast};
use xcron_schedule::{Rhythm, Series};
use xcron_storage::store::{Due, GroupStore, Scanned, StoreError};
use xcron_types::id::TaskKey;

pub(super) mod exact;
mod held;
mod namespace;
mod recurring;
pub(super) mod sample;

pub(super) use namespace::count_of;

/// Entries of the due index that are read at once.
const SCAN_ROWS: usize = 64;

/// The forecast of the cluster, or of one namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outlook {
    pub forecast: Forecast,
    /// The busiest targets, each with its key as in `core/flow.rs`.
    pub targets: Vec<(String, TargetForecast)>,
    /// The groups whose fires are missing.
    pub missing: Vec<Missing>,
}

/// Forecasts the runs in the day that begins at `from_ms` from timers that are already in memory.
async fn forecast_from_timers(
    store: &GroupStore,
    from_ms: u64,
    dues: &BTreeMap<(u64, TaskKey), DueEntry>,
) -> Result<Forecast, Refusal> {
    forecast_from_pages(store, from_ms, true, |from, end_ms| {
        let found = dues
            .range(from..)
            .take(SCAN_ROWS)
            .filter(|((at_ms, _), _)| *at_ms < end_ms);
        Ok(Scanned {
            found: found.map(|((at_ms, key), entry)| (*at_ms, *key, *entry)).collect(),
            stopped_at: None,
        })
    })
    .await
}

/// Forecasts the runs in the day that begins at `from_ms`. `dues(from, end_ms)` reads a page of timers, in order.
///
/// A timer gives only a task's next run. With `may_recur`, the task's later runs are computed from its schedule.
async fn forecast_from_pages(
    store: &GroupStore,
    from_ms: u64,
    may_recur: bool,
    mut dues: impl FnMut((u64, TaskKey), u64) -> Result<Scanned<Due, (u64, TaskKey)>, StoreError>,
) -> Result<Forecast, Refusal> {
    let mut day = DayCount::new(from_ms);
    let mut from = day.next();
    loop {
        let entries = dues(from, day.end_ms())?;
        if entries.found.is_empty() && entries.stopped_at.is_none() {
            break;
        }
        day.take(&entries.found);
        from = day.next().max(entries.stopped_at.unwrap_or(from));
        // The count may take a tenth of a second.
        tokio::task::yield_now().await;
    }
    let timetable_of = |key| {
        if !may_recur {
            return Ok(None);
        }
        let Some(task) = store.task(key)? else { return Ok(None) };
        let runs = match task.definition.bounds.runs_max {
            0 => u64::MAX,
            runs_max => {
                let begun = store.state(key)?.map_or(0, |state| state.begun);
                u64::from(runs_max).saturating_sub(begun + 1)
            }
        };
        // A schedule that this release cannot read has no later due times here.
        let mut timetable = task.timetable().ok().flatten();

        // A fixed delay is forecast as if its runs took no time.
        if let Some(timetable) = &mut timetable
            && let Some(interval_ms) = timetable.fixed_delay_ms()
        {
            let anchor_ms = store.state(key)?.and_then(|state| state.next_due_ms).unwrap_or(0);
            timetable.rhythm = Rhythm::Single(Series::Every { interval_ms, anchor_ms });
        }
        Ok::<_, Refusal>(timetable.map(|timetable| (timetable, runs)))
    };
    while !day.add_some_later_dues(timetable_of)? {
        tokio::task::yield_now().await;
    }
    Ok(day.finish())
}
