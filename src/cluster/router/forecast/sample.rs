//! Forecasts a day's runs for the whole cluster, reading a bounded number of rows.
//!
//! Each group first counts what is cheap: all its runs if there are few, or else only those of recurring tasks. The
//! remaining runs are counted in a few groups and extrapolated, which works because tasks are assigned to groups by
//! hash.

use std::collections::{BTreeMap, BTreeSet};

use crate::router::call::Router;
use crate::router::dues::Missing;
use crate::router::forecast::recurring::recurring_keys_if_few;
use crate::router::forecast::{SCAN_ROWS, forecast_from_pages, forecast_from_timers, held};
use crate::router::refusal::Refusal;
use crate::router::rpc::{Route, requests};
use xcron_core::apply::{DueEntry, TimerKind, View, timers_of};
use xcron_core::forecast::{DayCount, Forecast};
use xcron_storage::store::{Due, GroupStore, Scanned, StoreError};
use xcron_types::id::{GroupId, TaskKey};

/// A group with fewer due index entries than this in the forecast day counts them all, without sampling.
const SMALL_DAY_ROWS: usize = 64;
/// The forecast samples no further Raft group once it has read this many due index entries in total.
const SAMPLE_ROWS: usize = 20_000;
const COUNTS_AT_ONCE: usize = 4;

requests! { |replicas, group|
    /// Counts a group's runs for the day if there are few, and otherwise only those of recurring tasks. The bool says
    /// whether uncounted runs remain.
    CountCheaply(id: GroupId, from_ms: u64) -> (Forecast, bool) {
        wire: ([31, 3], [23, 3]),
        to: (Route::Leader, id),
        serve: count_cheaply(group.store(), *from_ms).await?,
    }
    /// Counts the runs that `CountCheaply` has left out. The reply also has the number of rows read.
    CountRest(id: GroupId, from_ms: u64) -> (Forecast, usize) {
        wire: ([31, 4], [23, 4]),
        to: (Route::Leader, id),
        serve: count_rest(group.store(), *from_ms).await?,
    }
}

/// Counts those of a group's runs in the day from `from_ms` that are cheap to count. That is all of them if there are
/// few, and otherwise those of recurring tasks. Also returns whether uncounted runs remain.
async fn count_cheaply(store: &GroupStore, from_ms: u64) -> Result<(Forecast, bool), Refusal> {
    let all_timers = timers_of_day_if_few(store, from_ms)?;
    let has_uncounted_runs = all_timers.is_none();

    let timers = match all_timers {
        Some(timers) => timers,
        None => timers_of_recurring_tasks(store).await?,
    };
    let mut forecast = forecast_from_timers(store, from_ms, &timers).await?;
    forecast.add(held::count(store, from_ms).await?);
    Ok((forecast, has_uncounted_runs))
}

/// A group's timers, keyed by time and task.
type Timers = BTreeMap<(u64, TaskKey), DueEntry>;

/// Reads all of a group's timers in the day from `from_ms`. Returns `None` if one short scan cannot find them all.
fn timers_of_day_if_few(store: &GroupStore, from_ms: u64) -> Result<Option<Timers>, StoreError> {
    // `DayCount` is used only for the day's bounds. `next` returns where a scan continues, which is at first the day's
    // start.
    let day = DayCount::new(from_ms);
    let day_start = day.next();

    // Scan the timers in order of due time, up to `SMALL_DAY_ROWS` of them.
    let scanned = store.dues_bounded(day_start, day.end_ms(), SMALL_DAY_ROWS)?;

    // A scan also stops early if it has skipped many deleted rows.
    let may_have_more = scanned.found.len() == SMALL_DAY_ROWS || scanned.stopped_at.is_some();
    if may_have_more {
        return Ok(None);
    }

    let mut timers = Timers::new();
    for (at_ms, key, timer) in scanned.found {
        timers.insert((at_ms, key), timer);
    }
    Ok(Some(timers))
}

/// Reads the timers of the group's recurring tasks, keyed by time and task. Returns none if there are too many such
/// tasks to list.
async fn timers_of_recurring_tasks(store: &GroupStore) -> Result<Timers, Refusal> {
    let mut timers = BTreeMap::new();
    for key in recurring_keys_if_few(store)?.unwrap_or_default() {
        if let Some(state) = store.state(key)? {
            for (at_ms, timer) in timers_of(&state) {
                timers.insert((at_ms, key), timer);
            }
        }
        tokio::task::consume_budget().await;
    }
    Ok(timers)
}

/// Counts those of a large group's runs in the day from `from_ms` that [`count_cheaply`] has left out. Also returns the
/// number of rows read.
async fn count_rest(store: &GroupStore, from_ms: u64) -> Result<(Forecast, usize), Refusal> {
    let mut scan = TimerScan { store, rows_read: 0 };

    let forecast = match recurring_keys_if_few(store)? {
        // There are few recurring tasks, so `count_cheaply` has counted those.
        Some(recurring_tasks) => scan.count_one_shot_runs(from_ms, &recurring_tasks).await?,
        // There are too many, so `count_cheaply` has counted nothing.
        None => scan.count_all_runs(from_ms).await?,
    };
    Ok((forecast, scan.rows_read))
}

/// Scans a group's timers in order of time, and counts the rows that it reads.
struct TimerScan<'a> {
    store: &'a GroupStore,
    rows_read: usize,
}

impl TimerScan<'_> {
    /// Counts the runs of all tasks in the day from `from_ms`.
    async fn count_all_runs(&mut self, from_ms: u64) -> Result<Forecast, Refusal> {
        let store = self.store;
        // A recurring task has a timer only for its next run. Its later runs must be computed from its schedule.
        let expand_schedules = true;
        forecast_from_pages(store, from_ms, expand_schedules, |from, end_ms| {
            self.read_page(from, end_ms)
        })
        .await
    }

    /// Counts the runs in the day from `from_ms` of all tasks but the `recurring_tasks`.
    async fn count_one_shot_runs(
        &mut self,
        from_ms: u64,
        recurring_tasks: &BTreeSet<TaskKey>,
    ) -> Result<Forecast, Refusal> {
        let store = self.store;
        // A one-shot task has no later runs that would have to be computed from its schedule.
        let expand_schedules = false;
        forecast_from_pages(store, from_ms, expand_schedules, |from, end_ms| {
            let mut page = self.read_page(from, end_ms)?;
            exclude_from_forecast(&mut page.found, recurring_tasks);
            Ok(page)
        })
        .await
    }

    /// Reads one page of the timers before `end_ms`, starting at the time and task key `from`.
    fn read_page(&mut self, from: (u64, TaskKey), end_ms: u64) -> Result<Scanned<Due, (u64, TaskKey)>, StoreError> {
        let page = self.store.dues_bounded(from, end_ms, SCAN_ROWS)?;

        // A scan gives up early if it meets many deleted rows. Skipping them is work too, so charge a full page.
        let gave_up_early = page.stopped_at.is_some();
        self.rows_read += if gave_up_early { SCAN_ROWS } else { page.found.len() };
        Ok(page)
    }
}

/// Makes the forecast ignore the timers of `excluded_tasks`, by relabelling them as retries, which it does not count.
///
/// The timers cannot simply be removed from the page, because the scan continues after the page's last timer.
fn exclude_from_forecast(timers: &mut [Due], excluded_tasks: &BTreeSet<TaskKey>) {
    for (_, key, timer) in timers {
        if excluded_tasks.contains(key) {
            timer.kind = TimerKind::Retry;
        }
    }
}

impl Router {
    /// Forecasts the cluster's runs in the day that begins at `from_ms`. Also returns the groups that did not respond.
    ///
    /// A group with few runs in that day counts them all. Any other group is called large, and counts only the runs of
    /// its recurring tasks, or none at all if it has too many such tasks. The uncounted runs are then estimated from a
    /// sample of the large groups.
    pub(in crate::router) async fn sample_day(&self, from_ms: u64) -> (Forecast, Vec<Missing>) {
        let mut forecast = Forecast::default();
        let mut large_groups = BTreeSet::new();
        let group_ids = self.groups().count().iter();
        let requests = group_ids.map(|group| CountCheaply(group, from_ms));
        let add_reply = |group, reply: (Forecast, bool)| {
            let (counted, has_uncounted_runs) = reply;
            forecast.add(counted);
            if has_uncounted_runs {
                large_groups.insert(group);
            }
        };
        let mut missing = self.scatter(requests, COUNTS_AT_ONCE, add_reply).await;

        let uncounted_runs = self.estimate_uncounted_runs(&large_groups, from_ms, &mut missing).await;
        forecast.add(uncounted_runs);
        (forecast, missing)
    }

    /// Estimates the runs in the day from `from_ms` that `large_groups` left out of their replies to `CountCheaply`.
    ///
    /// Counts them in one group after the other until `SAMPLE_ROWS` rows have been read, and extrapolates to the
    /// remaining groups. Adds the groups that do not respond to `missing`.
    async fn estimate_uncounted_runs(
        &self,
        large_groups: &BTreeSet<GroupId>,
        from_ms: u64,
        missing: &mut Vec<Missing>,
    ) -> Forecast {
        let mut estimate = Forecast::default();
        let mut sampled_groups = 0;
        let mut total_rows_read = 0;
        for &group in large_groups {
            if total_rows_read >= SAMPLE_ROWS {
                break;
            }

            match self.ask_for_uncounted_runs(group, from_ms).await {
                Ok((runs, rows_read)) => {
                    estimate.add(runs);
                    sampled_groups += 1;
                    total_rows_read += rows_read;
                }
                Err(unresponsive) => missing.extend(unresponsive),
            }
        }

        // Tasks are spread over the groups by hash, so the sampled groups are representative of the others.
        estimate.scale(sampled_groups, large_groups.len() as u64);
        estimate
    }

    /// Asks one group to count the runs that the first pass of a forecast has left out. Returns them with the number of
    /// rows that the group has read, or else the reason why its reply is missing.
    async fn ask_for_uncounted_runs(&self, group: GroupId, from_ms: u64) -> Result<(Forecast, usize), Vec<Missing>> {
        let request = std::iter::once(CountRest(group, from_ms));
        let requests_at_once = 1;
        let mut reply = None;

        // Unlike a plain `call`, `scatter` describes a failure in the form in which a forecast reports it.
        let missing = self
            .scatter(request, requests_at_once, |_, received: (Forecast, usize)| {
                reply = Some(received);
            })
            .await;
        reply.ok_or(missing)
    }
}
