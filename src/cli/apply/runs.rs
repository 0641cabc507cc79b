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
    let old_if_pending = old.filter(|old| old.next_due_at.is_some()).map(|old| &old.definition);
    let old_schedule = old_if_pending.map(|task| &task.schedule);
    let new_schedule = new.map(|task| &task.schedule);

    // A fixed delay counts from the end of each run, so its due times cannot be predicted.
    let mut schedules = old_schedule.into_iter().chain(new_schedule);
    if schedules.any(|schedule| schedule.fixed_delay == Some(true)) {
        return Ok(Runs {
            unknown: true,
            has_fixed_delay: true,
            ..Runs::default()
        });
    }

    let created_at = old.map(|old| old.created_at);
    let old_runs = due_times(client, id, old_schedule, created_at).await?;
    let new_runs = due_times(client, id, new_schedule, created_at).await?;
    let (Some(mut old_runs), Some(mut new_runs)) = (old_runs, new_runs) else {
        return Ok(Runs {
            unknown: true,
            ..Runs::default()
        });
    };

    // A preview of the maximum length may have been cut short, so runs after its last one cannot be compared.
    let known_until = [&old_runs, &new_runs]
        .into_iter()
        .filter_map(|runs| runs.get(PREVIEWED_RUNS_MAX - 1).copied())
        .min();

    // A task with `period` runs once per period (such as a month), so drop its other due times from both lists. That
    // takes a request for the task's first run, which is passed unsent because other tasks do not need it.
    if let Some(task) = old_if_pending {
        retain_period_starts(&mut old_runs, task, client.tasks().explain(id)).await?;
    }
    if let Some(mut task) = new.cloned() {
        // Drop `needs` and `paused`: neither affects due times, and either could make the dry run fail.
        task.needs = None;
        task.paused = Patch::Keep;
        // With `revive`, the node accepts the id even if a deleted task still reserves it.
        let dry_run = client.tasks().put(id, &task).revive().dry_run();
        retain_period_starts(&mut new_runs, &task, dry_run).await?;
    }

    let zone = new_schedule.or(old_schedule).and_then(zone);
    Ok(compare(&old_runs, &new_runs, known_until, zone, now.as_millis()))
}

/// Asks the node for the next due times of a schedule. `None` if the node refuses the schedule.
async fn due_times(
    client: &Client,
    id: &str,
    schedule: Option<&Schedule>,
    created_at: Option<Timestamp>,
) -> Result<Option<Vec<Timestamp>>, Error> {
    let Some(mut schedule) = schedule.cloned() else {
        return Ok(Some(Vec::new()));
    };

    // Without an anchor, `every` counts from the task's creation, even after an update.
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

/// For a task with `period`, removes from `dues` the due times that would start no run, because each period (such as a
/// day or a month) is run only once. `explanation` is a request whose response gives the first due time that does start
/// a run.
async fn retain_period_starts(
    dues: &mut Vec<Timestamp>,
    task: &TaskSpec,
    explanation: Request<Explanation>,
) -> Result<(), Error> {
    let Some(period) = &task.period else { return Ok(()) };
    let Ok(clock) = LocalClock::new(zone(&task.schedule).unwrap_or("UTC")) else {
        return Ok(());
    };

    match explanation.await?.next.first() {
        Some(first_run) => dues.retain(|due| *due >= first_run.at),
        None => dues.clear(),
    }

    // Keep one due time per period. If holidays can move runs, keep one per day instead: a run that is moved into
    // another week or month still processes its original period, so it is no duplicate of the run already there.
    let unit = match task.schedule.calendar.as_ref().and_then(|rule| rule.on_holiday) {
        Some(OnHoliday::Next | OnHoliday::Previous) => Unit::Day,
        _ => Unit::ALL[period.unit as usize],
    };
    dues.dedup_by_key(|due| unit.index(clock.day(due.as_millis())));
    Ok(())
}

/// Compares the due times before and after a change. A removed and an added run count as one moved run if they share a
/// local date, or if both schedules have only one run. `known_until` is the time at which either list was truncated.
pub(super) fn compare(
    old: &[Timestamp],
    new: &[Timestamp],
    known_until: Option<Timestamp>,
    zone: Option<&str>,
    now_ms: u64,
) -> Runs {
    let horizon_ms = now_ms + HORIZON_MS;
    let mut end_ms = known_until.map_or(u64::MAX, Timestamp::as_millis);
    let mut pairing = Pairing::AnyDate;

    // A single run is listed however far ahead it is, and may move to any date.
    let is_recurring = old.len() > 1 || new.len() > 1;
    if is_recurring {
        end_ms = end_ms.min(horizon_ms);
        if let Ok(time_zone) = LocalClock::new(zone.unwrap_or("UTC")) {
            pairing = Pairing::SameDateIn(time_zone);
        }
    }

    // Drop the changes after `end_ms` only once removed and added runs are paired. Otherwise a run that moves across
    // `end_ms` would be shown as removed or added.
    let mut changes = pair_by_date(old, new, &pairing);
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

/// Lists the differences between two sorted lists of due times, and pairs a removed time with an added one where
/// `pairing` allows it.
fn pair_by_date(old: &[Timestamp], new: &[Timestamp], pairing: &Pairing) -> Vec<RunChange> {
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
