//! Works out which runs of the next 30 days a planned change would move, add or remove.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::task::schedule::zone;
use xcron_client::{Client, Error, Request};
use xcron_schedule::LocalClock;
use xcron_schedule::period::Unit;
use xcron_types::calendars::{CalendarEffect, RunChangeKind};
use xcron_types::json::{Patch, Timestamp};
use xcron_types::v1::{Explanation, OnHoliday, PreviewRequest, Schedule, TaskInfo, TaskSpec};

const DAY_MS: u64 = 86_400_000;
const HORIZON_MS: u64 = 30 * DAY_MS;
/// Maximum number of upcoming runs that are previewed and compared for one task.
const PREVIEWED_RUNS_MAX: usize = 1_000;

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Runs {
    pub(super) changes: Vec<RunChange>,
    /// True if there were too many runs to compare, so `changes` may be incomplete.
    pub(super) truncated: bool,
    /// True if the runs cannot be previewed, because they depend on a calendar that the same plan changes, or because
    /// of `has_fixed_delay`.
    pub(super) unknown: bool,
    /// True if the old or the new schedule is a fixed delay, whose due times depend on how long its runs take.
    #[serde(skip)]
    pub(super) has_fixed_delay: bool,
    /// The number of running jobs and pending retries that the change would cancel.
    pub(super) cancelled: usize,
    /// The time zone in which the run times are displayed. `None` means UTC.
    #[serde(skip)]
    pub(super) zone: Option<String>,
    /// For a calendar change: the display time zone of each affected task, by task id.
    #[serde(skip)]
    pub(super) zones: BTreeMap<String, Option<String>>,
}

impl Runs {
    /// The result for a change whose runs cannot be previewed.
    pub(super) fn unknown() -> Self {
        Self {
            unknown: true,
            ..Self::default()
        }
    }

    /// Fetches the time zone of each affected task. If a task cannot be read, its runs are shown in UTC.
    pub(super) async fn add_zones(&mut self, client: &Client) {
        for id in self.changes.iter().filter_map(|run| run.task.as_ref()) {
            if !self.zones.contains_key(id) {
                let task = client.tasks().get(id).await.ok();
                self.zones.insert(
                    id.clone(),
                    task.and_then(|task| zone(&task.definition.schedule).map(str::to_owned)),
                );
            }
        }
    }
}

/// A run whose due time moves from `from` to `to`. An added run has no `from`, and a removed run has no `to`.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct RunChange {
    /// The id of the run's task. Set only for a calendar change, which can affect many tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) task: Option<String>,
    pub(super) from: Option<Timestamp>,
    pub(super) to: Option<Timestamp>,
}

/// Collects the runs that a change of a calendar would move, add or remove, from the result of its dry run.
pub(super) fn of_calendar(effect: CalendarEffect) -> Runs {
    let changes = effect
        .changes
        .into_iter()
        .filter(|run| run.change != RunChangeKind::Kept)
        .map(|run| RunChange {
            task: Some(run.task),
            from: run.from,
            to: run.to,
        })
        .collect();

    Runs {
        changes,
        truncated: effect.truncated,
        ..Runs::default()
    }
}

/// Compares the upcoming runs of a task before and after a planned change. A create has no `old`, and a delete has no
/// `new`.
pub(super) async fn of_task(
    client: &Client,
    id: &str,
    old: Option<&TaskInfo>,
    new: Option<&TaskSpec>,
    now: Timestamp,
) -> Result<Runs, Error> {
    let pending_old_task = old.filter(|old| old.next_due_at.is_some()).map(|old| &old.definition);
    let old_schedule = pending_old_task.map(|task| &task.schedule);
    let new_schedule = new.map(|task| &task.schedule);

    // A fixed delay counts from the end of each run, so its due times cannot be predicted.
    let mut schedules = old_schedule.into_iter().chain(new_schedule);
    if schedules.any(|schedule| schedule.fixed_delay == Some(true)) {
        return Ok(Runs {
            has_fixed_delay: true,
            ..Runs::unknown()
        });
    }

    let created_at = old.map(|old| old.created_at);
    let old_times = fetch_due_times(client, id, old_schedule, created_at).await?;
    let new_times = fetch_due_times(client, id, new_schedule, created_at).await?;
    let (Some(mut old_times), Some(mut new_times)) = (old_times, new_times) else {
        // The node has refused to preview one of the schedules.
        return Ok(Runs::unknown());
    };
    let truncated_at = earliest_truncation(&old_times, &new_times);

    // A task with a `period` does not run at every due time. The requests here are sent only for such a task.
    if let Some(task) = pending_old_task {
        let first_run_request = client.tasks().explain(id);
        keep_one_time_per_period(&mut old_times, task, first_run_request).await?;
    }
    if let Some(task) = new {
        let first_run_request = dry_run_request(client, id, task);
        keep_one_time_per_period(&mut new_times, task, first_run_request).await?;
    }

    let zone = new_schedule.or(old_schedule).and_then(zone);
    Ok(compare(&old_times, &new_times, truncated_at, zone, now.as_millis()))
}

/// Returns the time after which two previews cannot be compared, because one of them was cut off there at
/// [`PREVIEWED_RUNS_MAX`] due times. `None` if both are shorter.
fn earliest_truncation(old_times: &[Timestamp], new_times: &[Timestamp]) -> Option<Timestamp> {
    [old_times, new_times]
        .into_iter()
        .filter_map(|times| times.get(PREVIEWED_RUNS_MAX - 1).copied())
        .min()
}

/// Builds a dry run of writing `task`, whose response lists the task's next runs.
fn dry_run_request(client: &Client, id: &str, task: &TaskSpec) -> Request<Explanation> {
    // Drop `needs` and `paused`: neither affects due times, and either could make the dry run fail.
    let mut task = task.clone();
    task.needs = None;
    task.paused = Patch::Keep;

    // `revive` allows the id of a deleted task to be reused.
    client.tasks().put(id, &task).revive().dry_run()
}

/// Asks the node for the next due times of `schedule`. Returns an empty list if there is no schedule, and `None` if the
/// node rejects the schedule as invalid. `created_at` is when the task was created, if it exists already.
async fn fetch_due_times(
    client: &Client,
    id: &str,
    schedule: Option<&Schedule>,
    created_at: Option<Timestamp>,
) -> Result<Option<Vec<Timestamp>>, Error> {
    let Some(mut schedule) = schedule.cloned() else {
        return Ok(Some(Vec::new()));
    };

    // An `every` schedule without an anchor counts its intervals from the task's creation. The preview does not know
    // that time, so pass it as the anchor.
    if schedule.every.is_some()
        && let Some(created_at) = created_at
    {
        schedule.anchor.get_or_insert(created_at.into());
    }

    let request = PreviewRequest::new(schedule)
        .with_count(PREVIEWED_RUNS_MAX as u64)
        .with_id(id);
    match client.tasks().preview_schedule(&request).await {
        Ok(preview) => Ok(Some(preview.next.iter().map(|run| run.at).collect())),
        Err(error) if error.problem().is_some_and(|problem| problem.status == 422) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Removes the due times at which a task with a `period` would not run. For example, a task with a daily schedule and a
/// monthly period runs only once a month. Does nothing for a task without a `period`.
///
/// `first_run_request` is an unsent request for the task's next runs. Due times before the first of those are removed.
async fn keep_one_time_per_period(
    due_times: &mut Vec<Timestamp>,
    task: &TaskSpec,
    first_run_request: Request<Explanation>,
) -> Result<(), Error> {
    let Some(period) = &task.period else { return Ok(()) };
    let Ok(clock) = LocalClock::new(zone(&task.schedule).unwrap_or("UTC")) else {
        return Ok(());
    };

    match first_run_request.await?.next.first() {
        Some(first_run) => due_times.retain(|due| *due >= first_run.at),
        None => due_times.clear(),
    }

    // A run that is moved off a holiday may land in another week or month, but still processes its original period. So
    // if holidays can move runs, only due times on the same day are duplicates.
    let on_holiday = task.schedule.calendar.as_ref().and_then(|rule| rule.on_holiday);
    let unit = match on_holiday {
        Some(OnHoliday::Next | OnHoliday::Previous) => Unit::Day,
        // Convert the API's enum of units to the scheduler's, which has the same order.
        _ => Unit::ALL[period.unit as usize],
    };
    due_times.dedup_by_key(|due| unit.index(clock.day(due.as_millis())));
    Ok(())
}

/// Lists the runs that move, appear or vanish when a task's due times change from `old` to `new`.
///
/// `truncated_at` is the time at which either list was cut off, if one was. Later changes are left out.
pub(super) fn compare(
    old: &[Timestamp],
    new: &[Timestamp],
    truncated_at: Option<Timestamp>,
    zone: Option<&str>,
    now_ms: u64,
) -> Runs {
    let horizon_ms = now_ms + HORIZON_MS;
    let mut end_ms = truncated_at.map_or(u64::MAX, Timestamp::as_millis);
    let mut pairing = Pairing::AnyDate;

    // A one-shot's run is listed however far ahead it is, and counts as moved whatever its new date. Recurring runs are
    // listed only up to the horizon, and count as moved only within the same local date.
    let is_recurring = old.len() > 1 || new.len() > 1;
    if is_recurring {
        end_ms = end_ms.min(horizon_ms);
        if let Ok(time_zone) = LocalClock::new(zone.unwrap_or("UTC")) {
            pairing = Pairing::SameDateIn(time_zone);
        }
    }

    // Drop the changes after `end_ms` only once removed and added runs are paired. Otherwise a run that moves across
    // `end_ms` would be shown as removed or added.
    let mut changes = diff_due_times(old, new, &pairing);
    changes.retain(|run| run.from.iter().chain(&run.to).any(|time| time.as_millis() <= end_ms));

    Runs {
        changes,
        truncated: end_ms < horizon_ms,
        zone: zone.map(str::to_owned),
        ..Runs::default()
    }
}

/// The condition under which a removed run and an added run count as one moved run.
enum Pairing {
    AnyDate,
    /// Both are due on the same date in this time zone.
    SameDateIn(LocalClock),
}

/// Lists the due times that are removed from `old` or added in `new`. Both lists must be sorted. A removed and an added
/// time that `pairing` matches are combined into one moved run.
fn diff_due_times(old: &[Timestamp], new: &[Timestamp], pairing: &Pairing) -> Vec<RunChange> {
    let mut removed = old
        .iter()
        .copied()
        .filter(|time| new.binary_search(time).is_err())
        .peekable();
    let mut added = new
        .iter()
        .copied()
        .filter(|time| old.binary_search(time).is_err())
        .peekable();
    let date_of = |time: &Timestamp| match pairing {
        // All times get the same key, so any two can be paired.
        Pairing::AnyDate => None,
        Pairing::SameDateIn(time_zone) => Some(time_zone.day(time.as_millis())),
    };

    // Merge the two lists by date. Each change takes the next removed time, the next added time, or both if their dates
    // are equal.
    let mut changes = Vec::new();
    loop {
        let next_times = removed.peek().into_iter().chain(added.peek());
        let Some(earliest_date) = next_times.map(date_of).min() else {
            return changes;
        };

        let from = removed.next_if(|time| date_of(time) == earliest_date);
        let to = added.next_if(|time| date_of(time) == earliest_date);
        changes.push(RunChange { task: None, from, to });
    }
}
