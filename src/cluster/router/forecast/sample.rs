//! Forecasts a day's runs for the whole cluster, reading a bounded number of rows.
//!
//! Each group first counts what is cheap: all its runs if there are few, or else only those of recurring tasks. The
//! remaining runs are counted in a few groups and extrapolated, which works because tasks are assigned to groups by
//! hash.

use std::collections::{BTreeMap, BTreeSet};

use crate::router::call::Router;
use crate::router::dues::Missing;
use crate::router::forecast::{SCAN_ROWS, count_dues, count_listed};
use crate::router::refusal::Refusal;
use crate::router::rpc::{Route, requests};
use xcron_core::apply::{DueEntry, TimerKind, View, timers_of};
use xcron_core::forecast::{DayCount, Forecast};
use xcron_core::release::Feature;
use xcron_core::secondary_index::{self, Facet};
use xcron_storage::store::{Due, GroupStore};
use xcron_types::id::{GroupId, TaskKey};

/// A group with fewer due index entries than this in the forecast day counts them all, without sampling.
const SMALL_DAY_ROWS: usize = 64;
/// If a group has this many recurring tasks or more, they are sampled with the other tasks instead of being counted
/// separately.
const RECURRING_MAX: usize = 500;
/// The forecast samples no further Raft group once it has read this many due index entries in total.
const SAMPLE_ROWS: usize = 20_000;
const COUNTS_AT_ONCE: usize = 4;

requests! { |replicas, group|
    /// Counts a group's runs for the day if there are few, and otherwise only those of recurring tasks. The bool says
    /// whether uncounted runs remain.
    CountCheaply(id: GroupId, from_ms: u64) -> (Forecast, bool) {
        wire: ([31, 3], [23, 3], Feature::Continuity),
        to: (Route::Leader, id),
        serve: count_cheaply(group.store(), *from_ms).await?,
    }
    /// Counts the runs that `CountCheaply` has left out. The reply also has the number of rows read.
    CountRest(id: GroupId, from_ms: u64) -> (Forecast, usize) {
        wire: ([31, 4], [23, 4], Feature::Continuity),
        to: (Route::Leader, id),
        serve: count_rest(group.store(), *from_ms).await?,
    }
}

/// Returns the keys of all recurring tasks in the group, or `None` if there are too many to read at once.
pub(super) fn recurring_keys_if_few(store: &GroupStore) -> Result<Option<BTreeSet<TaskKey>>, Refusal> {
    let rows = store.with_facet_bounded(Facet::Label(secondary_index::periodic()), &[], RECURRING_MAX)?;
    let all = rows.filter(|rows| rows.found.len() < RECURRING_MAX && rows.stopped_at.is_none());
    Ok(all.map(|rows| rows.found.into_iter().map(|(_, key)| key).collect()))
}

/// Counts those of a group's runs in the day from `from_ms` that are cheap to count. That is all of them if there are
/// few, and otherwise those of recurring tasks. Also returns whether uncounted runs remain.
async fn count_cheaply(store: &GroupStore, from_ms: u64) -> Result<(Forecast, bool), Refusal> {
    let day = DayCount::new(from_ms);
    let day_start = day.next();
    let first_page = store.dues_bounded(day_start, day.end_ms(), SMALL_DAY_ROWS)?;
    // A scan also stops early if it has skipped many deleted rows.
    let has_more_pages = first_page.found.len() == SMALL_DAY_ROWS || first_page.stopped_at.is_some();

    let mut timers = BTreeMap::new();
    if has_more_pages {
        timers = timers_of_recurring_tasks(store).await?;
    } else {
        for (at_ms, key, timer) in first_page.found {
            timers.insert((at_ms, key), timer);
        }
    }

    let forecast = count_listed(store, from_ms, &timers).await?;
    Ok((forecast, has_more_pages))
}

/// Reads the timers of the group's recurring tasks, keyed by time and task. Returns none if there are too many such
/// tasks to list.
async fn timers_of_recurring_tasks(store: &GroupStore) -> Result<BTreeMap<(u64, TaskKey), DueEntry>, Refusal> {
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

/// Counts a large group's runs in the day that begins at `from_ms`, except those of the recurring tasks that
/// [`count_cheaply`] has counted. Also returns the number of rows read.
async fn count_rest(store: &GroupStore, from_ms: u64) -> Result<(Forecast, usize), Refusal> {
    // `count_cheaply` counts the recurring tasks only if they are few. Otherwise they are counted here, which requires
    // computing their later runs from their schedules.
    let recurring_keys = recurring_keys_if_few(store)?;
    let must_expand_schedules = recurring_keys.is_none();
    let counted_tasks = recurring_keys.unwrap_or_default();

    let mut rows_read = 0;
    let forecast = count_dues(store, from_ms, must_expand_schedules, |from, end_ms| {
        let mut page = store.dues_bounded(from, end_ms, SCAN_ROWS)?;
        // A scan gives up early if it meets many deleted rows. Skipping them is work too, so charge a full page.
        let gave_up_early = page.stopped_at.is_some();
        rows_read += if gave_up_early { SCAN_ROWS } else { page.found.len() };

        exclude_from_forecast(&mut page.found, &counted_tasks);
        Ok(page)
    })
    .await?;
    Ok((forecast, rows_read))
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
    /// A small group counts all its runs. A large one first counts only its recurring tasks; its other runs are
    /// estimated from a sample of the large groups.
    pub(in crate::router) async fn sample_day(&self, from_ms: u64) -> (Forecast, Vec<Missing>) {
        let mut forecast = Forecast::default();
        let mut large_groups = BTreeSet::new();
        let requests = self.groups().count().iter().map(|group| CountCheaply(group, from_ms));
        let add_reply = |group, (counted, has_uncounted_runs)| {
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

    /// Estimates the runs that `CountCheaply` has left out in `large_groups`. Counts them in one group after the other
    /// until `SAMPLE_ROWS` rows have been read, and extrapolates. Adds the groups that do not respond to `missing`.
    async fn estimate_uncounted_runs(
        &self,
        large_groups: &BTreeSet<GroupId>,
        from_ms: u64,
        missing: &mut Vec<Missing>,
    ) -> Forecast {
        let mut estimate = Forecast::default();
        let mut sampled_groups = 0;
        let mut rows_read = 0;
        for &group in large_groups {
            if rows_read >= SAMPLE_ROWS {
                break;
            }

            let request = std::iter::once(CountRest(group, from_ms));
            let add_reply = |_, (counted, rows): (Forecast, usize)| {
                estimate.add(counted);
                sampled_groups += 1;
                rows_read += rows;
            };
            let unresponsive = self.scatter(request, 1, add_reply).await;
            missing.extend(unresponsive);
        }

        // Tasks are spread over the groups by hash, so the sampled groups are representative of the others.
        estimate.scale(sampled_groups, large_groups.len() as u64);
        estimate
    }
}
