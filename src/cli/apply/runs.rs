//! Works out which runs of the next 30 days a planned change would move, add or remove.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::task::schedule::zone;
use xcron_client::{Client, Error, Request};
use xcron_schedule::LocalClock;
use xcron_schedule::period::Unit;
use xcron_types::calendars::{CalendarEffect, RunChangeKind};
use xcron_types::json::Timestamp;
use xcron_types::v1::{Explanation, OnHoliday, PreviewRequest, Schedule, TaskInfo, TaskSpec};

const DAY_MS: u64 = 86_400_000;
const HORIZON_MS: u64 = 30 * DAY_MS;
/// Maximum number of upcoming runs that are previewed and compared for one task.
const COUNT: usize = 1_000;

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

/// Collects the changed runs from a calendar's dry run, including those more than 30 days ahead.
pub(super) fn of_calendar(effect: CalendarEffect) -> Runs {
    let changed = effect
        .changes
        .into_iter()
        .filter(|run| run.change != RunChangeKind::Kept);
    Runs {
        changes: changed
            .map(|run| RunChange {
                task: Some(run.task),
                from: run.from,
                to: run.to,
            })
            .collect(),
        truncated: effect.truncated,
        ..Runs::default()
    }
}

pub(super) async fn of_task(
    client: &Client,
    id: &str,
    old: Option<&TaskInfo>,
    new: Option<&TaskSpec>,
    now: Timestamp,
) -> Result<Runs, Error> {
    let preview = async |schedule: Option<&Schedule>| {
        let Some(mut schedule) = schedule.cloned() else {
            return Ok(Some(Vec::new()));
        };
        // Without an anchor, `every` counts from the task's creation, even after an update.
        if let (Some(_), Some(old)) = (schedule.every, old) {
            schedule.anchor.get_or_insert(old.created_at.into());
        }
        let request = PreviewRequest::new(schedule).with_count(COUNT as u64).with_id(id);
        match client.tasks().preview_schedule(&request).await {
            Ok(preview) => Ok(Some(preview.next.iter().map(|run| run.at).collect())),
            Err(error) if error.problem().is_some_and(|problem| problem.status == 422) => Ok(None),
            Err(error) => Err(error),
        }
    };
    let pending = old.filter(|old| old.next_due_at.is_some()).map(|old| &old.definition);
    let [old_schedule, new_schedule] = [pending, new].map(|task| task.map(|task| &task.schedule));
    let mut schedules = old_schedule.into_iter().chain(new_schedule);
    if schedules.any(|schedule| schedule.fixed_delay == Some(true)) {
        return Ok(Runs {
            unknown: true,
            has_fixed_delay: true,
            ..Runs::default()
        });
    }

    let (Some(mut old_runs), Some(mut new_runs)) = (preview(old_schedule).await?, preview(new_schedule).await?) else {
        return Ok(Runs {
            unknown: true,
            ..Runs::default()
        });
    };
    let known_until = [&old_runs, &new_runs]
        .into_iter()
        .filter_map(|runs| runs.get(COUNT - 1).copied())
        .min();
    if let Some(task) = pending {
        keep_openings(&mut old_runs, task, client.tasks().explain(id)).await?;
    }
    if let Some(mut task) = new.cloned() {
        // Drop `needs` and `paused`: neither affects due times, and either could make the dry run fail.
        (task.needs, task.paused) = Default::default();
        keep_openings(&mut new_runs, &task, client.tasks().put(id, &task).revive().dry_run()).await?;
    }
    let zone = new_schedule.or(old_schedule).and_then(zone);
    Ok(compare(&old_runs, &new_runs, known_until, zone, now.as_millis()))
}

/// For a task with `period`, removes from `dues` the due times that would start no run, because each period (such as a
/// day or a month) is run only once. `explanation` is a request whose response gives the first due time that does start
/// a run.
async fn keep_openings(
    dues: &mut Vec<Timestamp>,
    task: &TaskSpec,
    explanation: Request<Explanation>,
) -> Result<(), Error> {
    let (Some(period), Ok(clock)) = (&task.period, LocalClock::new(zone(&task.schedule).unwrap_or("UTC"))) else {
        return Ok(());
    };
    let next = explanation.await?.next;
    dues.retain(|due| next.first().is_some_and(|first| first.at <= *due));
    // Keep one due time per period. If holidays can move runs, keep one per day instead: a run that is moved into
    // another week or month still processes its original period, so it is no duplicate of the run already there.
    let may_move = task
        .schedule
        .calendar
        .iter()
        .any(|rule| matches!(rule.on_holiday, Some(OnHoliday::Next | OnHoliday::Previous)));
    let unit = if may_move {
        Unit::Day
    } else {
        Unit::ALL[period.unit as usize]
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
    let is_one_shot = old.len() <= 1 && new.len() <= 1;
    let end_ms = known_until.map_or(u64::MAX, Timestamp::as_millis).min(if is_one_shot {
        u64::MAX
    } else {
        now_ms + HORIZON_MS
    });
    let only_in = |runs: &[Timestamp], others: &[Timestamp]| {
        let runs = runs.iter().copied().filter(|run| others.binary_search(run).is_err());
        runs.collect::<Vec<_>>().into_iter().peekable()
    };
    let (mut vanishing, mut appearing) = (only_in(old, new), only_in(new, old));
    let clock = LocalClock::new(zone.unwrap_or("UTC")).ok().filter(|_| !is_one_shot);
    let date = |time: &Timestamp| clock.as_ref().map(|clock| clock.day(time.as_millis()));
    let changes = std::iter::from_fn(|| {
        let first = vanishing.peek().into_iter().chain(appearing.peek()).map(date).min()?;
        let (from, to) = (
            vanishing.next_if(|time| date(time) == first),
            appearing.next_if(|time| date(time) == first),
        );
        Some(RunChange { task: None, from, to })
    });
    // Drop the changes after `end_ms` only now that removed and added runs are paired. Otherwise a run that moves
    // across `end_ms` would be shown as removed or added.
    let changes = changes.filter(|run| {
        [run.from, run.to]
            .into_iter()
            .flatten()
            .any(|time| time.as_millis() <= end_ms)
    });
    Runs {
        changes: changes.collect(),
        truncated: end_ms < now_ms + HORIZON_MS,
        zone: zone.map(str::to_owned),
        ..Runs::default()
    }
}
