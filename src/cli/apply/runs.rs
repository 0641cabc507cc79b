//! Works out which runs of the next 30 days a planned change would move, add or remove.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::Serialize;

use crate::resource::found;
use crate::task::schedule::{is_same_time, zone};
use xcron_client::{Client, Error, Request};
use xcron_schedule::LocalClock;
use xcron_schedule::period::Unit;
use xcron_types::calendars::{CalendarEffect, RunChangeKind};
use xcron_types::json::{Interval, Patch, Timestamp};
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
    /// True if the runs cannot be previewed.
    pub(super) unknown: bool,
    /// Why the runs are `unknown`.
    #[serde(skip)]
    pub(super) why_unknown: String,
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
    pub(super) fn unknown(why: &str) -> Self {
        Self {
            unknown: true,
            why_unknown: why.to_owned(),
            ..Self::default()
        }
    }

    /// Fetches the time zone of each affected task.
    pub(super) async fn add_zones(&mut self, client: &Client) -> Result<(), Error> {
        for id in self.changes.iter().filter_map(|run| run.task.as_ref()) {
            if !self.zones.contains_key(id) {
                let task = found(client.tasks().get(id).await)?;
                self.zones.insert(
                    id.clone(),
                    task.and_then(|task| zone(&task.definition.schedule).map(str::to_owned)),
                );
            }
        }
        Ok(())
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

impl RunChange {
    fn moved(from: Timestamp, to: Timestamp) -> Self {
        Self {
            task: None,
            from: Some(from),
            to: Some(to),
        }
    }

    fn added(due: Timestamp) -> Self {
        Self {
            task: None,
            from: None,
            to: Some(due),
        }
    }

    fn removed(due: Timestamp) -> Self {
        Self {
            task: None,
            from: Some(due),
            to: None,
        }
    }

    pub(super) fn is_moved(&self) -> bool {
        self.from.is_some() && self.to.is_some()
    }

    pub(super) fn is_added(&self) -> bool {
        self.from.is_none() && self.to.is_some()
    }

    pub(super) fn is_removed(&self) -> bool {
        self.from.is_some() && self.to.is_none()
    }

    /// Whether the run's old or new due time is at or before `end_ms`.
    fn is_due_by(&self, end_ms: u64) -> bool {
        self.from.iter().chain(&self.to).any(|due| due.as_millis() <= end_ms)
    }
}

/// Collects the runs that a change of a calendar would move, add or remove, from the result of its dry run.
///
/// A `Kept` run is left out: it would move into the past, so it keeps its time.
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
    // A stored task without a next due time has no upcoming runs, so treat it as absent.
    let pending_old_task = old.filter(|old| old.next_due_at.is_some()).map(|old| &old.definition);
    let old_schedule = pending_old_task.map(|task| &task.schedule);
    let new_schedule = new.map(|task| &task.schedule);

    // A fixed delay counts from the end of each run, so its due times cannot be predicted.
    if old_schedule.is_some_and(is_fixed_delay) || new_schedule.is_some_and(is_fixed_delay) {
        return Ok(Runs::unknown("a fixed delay counts from the end of each run"));
    }

    let created_at = old.map(|old| old.created_at);
    let old_times = match old {
        // A one-shot may have been postponed, which its schedule does not show.
        Some(old) if !old.definition.schedule.is_recurring() => Ok(Vec::from_iter(old.next_due_at)),
        _ => fetch_due_times(client, id, old_schedule, created_at).await?,
    };
    let stored_schedule = old.map(|old| &old.definition.schedule);
    let new_schedule = new_schedule.map(|new| with_kept_interval(new, stored_schedule));
    let new_schedule = new_schedule.as_ref();
    let has_new_start = new_schedule.is_some_and(|new| counts_from_start(new, stored_schedule));
    let decided_times = match old.zip(new) {
        Some((old, new)) => fetch_decided_times(client, id, old, new).await,
        None => Vec::new(),
    };
    let new_origin = if has_new_start {
        None
    } else {
        decided_times.last().copied().or(created_at)
    };
    let new_times = fetch_due_times(client, id, new_schedule, new_origin).await?;
    let (mut old_times, mut new_times) = match (old_times, new_times) {
        (Ok(old_times), Ok(new_times)) => (old_times, new_times),
        (Err(why), _) => return Ok(Runs::unknown(&format!("the stored schedule has no preview: {why}"))),
        (_, Err(why)) => return Ok(Runs::unknown(&format!("the new schedule has no preview: {why}"))),
    };

    // A preview has a limited length, so the lists can be compared only up to the earliest cutoff. A cutoff is
    // recognised by the list's length, so look for it before any due times are removed.
    let truncated_at = earliest_truncation(&old_times, &new_times);

    if let Some(last) = decided_times.last() {
        new_times.retain(|due| due > last);
        new_times.splice(..0, decided_times);
    }

    // A task with a `period` processes each period, such as a day, once. So remove the due times at which it would have
    // no period to process.
    if let Some(task) = pending_old_task {
        keep_runs_of_stored_task(client, id, task, &mut old_times).await?;
    }
    if let Some(task) = new {
        keep_runs_of_planned_task(client, id, task, &mut new_times).await?;
    }

    let zone = new_schedule.or(old_schedule).and_then(zone);
    Ok(compare(&old_times, &new_times, truncated_at, zone, now.as_millis()))
}

/// The first due times after an edit, as the node decides them. A preview cannot know that a moved run has taken place
/// or keeps its old time, nor from when an interval continues. Empty if the preview must do.
async fn fetch_decided_times(client: &Client, id: &str, old: &TaskInfo, new: &TaskSpec) -> Vec<Timestamp> {
    let has_set_runs = |task: &TaskSpec| task.schedule.is_recurring() && task.period.is_none();
    if old.paused.is_some() || !has_set_runs(&old.definition) || !has_set_runs(new) {
        return Vec::new();
    }

    // The comparison of the definitions has reported any refusal of this write.
    let next = dry_run_request(client, id, new)
        .await
        .map_or_default(|explained| explained.next);
    next.into_iter().map(|run| run.at).collect()
}

/// Returns `new` as the node will store it: days that repeat a `stored` interval of hours keep their 24 hours.
fn with_kept_interval(new: &Schedule, stored: Option<&Schedule>) -> Schedule {
    let mut kept = new.clone();
    let Some(stored) = stored else { return kept };

    let has_same_start = match (new.start_at, stored.start_at) {
        (Some(start), Some(stored_start)) => is_same_time(start, stored_start, stored),
        (start, stored_start) => start == stored_start,
    };
    if has_same_start
        && new.timezone == stored.timezone
        && let Some(Interval::Exact(length)) = stored.every
        && new.every.and_then(Interval::duration) == Some(length)
    {
        kept.every = stored.every;
    }
    kept
}

/// Whether the interval of `new` will count from its `start_at`. It does not if the `stored` task has the same interval
/// and start, and counts from its creation.
fn counts_from_start(new: &Schedule, stored: Option<&Schedule>) -> bool {
    let Some(start) = new.start_at else { return false };

    let keeps_due_times = stored.is_some_and(|stored| {
        let has_same_start = stored.start_at.is_some_and(|time| is_same_time(start, time, stored));
        let length = |schedule: &Schedule| schedule.every.and_then(Interval::duration);
        has_same_start && length(stored) == length(new) && stored.anchor.is_none()
    });
    !keeps_due_times
}

fn is_fixed_delay(schedule: &Schedule) -> bool {
    schedule.fixed_delay == Some(true)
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

/// Asks the node for the next due times of `schedule`. Returns an empty list if there is no schedule, and the node's
/// reason if it rejects the schedule. `created_at` is when the task was created, if it exists already.
async fn fetch_due_times(
    client: &Client,
    id: &str,
    schedule: Option<&Schedule>,
    created_at: Option<Timestamp>,
) -> Result<Result<Vec<Timestamp>, String>, Error> {
    let Some(mut schedule) = schedule.cloned() else {
        return Ok(Ok(Vec::new()));
    };

    // An `every` schedule without an anchor counts its intervals from the task's creation. The preview does not know
    // that time, so pass it as the anchor.
    if schedule.every.is_some()
        && let Some(created_at) = created_at
    {
        schedule.anchor.get_or_insert(created_at.into());
    }

    // The due times can depend on the task's id, which determines the value of `~` in a cron expression.
    let request = PreviewRequest::new(schedule)
        .with_count(PREVIEWED_RUNS_MAX as u64)
        .with_id(id);
    match client.tasks().preview_schedule(&request).await {
        Ok(preview) => Ok(Ok(preview.next.iter().map(|run| run.at).collect())),
        Err(error) => match error.problem() {
            Some(problem) if problem.status == 422 => Ok(Err(problem.detail.clone())),
            _ => Err(error),
        },
    }
}

/// Removes the due times at which the stored task `id` will not run because of its `period`, if it has one.
async fn keep_runs_of_stored_task(
    client: &Client,
    id: &str,
    task: &TaskSpec,
    due_times: &mut Vec<Timestamp>,
) -> Result<(), Error> {
    if let Some(filter) = PeriodFilter::of(task) {
        let explanation = client.tasks().explain(id).await?;
        filter.keep_actual_runs(due_times, &explanation);
    }
    Ok(())
}

/// Removes the due times at which `task`, once written under `id`, will not run because of its `period`, if it has one.
async fn keep_runs_of_planned_task(
    client: &Client,
    id: &str,
    task: &TaskSpec,
    due_times: &mut Vec<Timestamp>,
) -> Result<(), Error> {
    if let Some(filter) = PeriodFilter::of(task) {
        let explanation = dry_run_request(client, id, task).await?;
        filter.keep_actual_runs(due_times, &explanation);
    }
    Ok(())
}

/// Picks the due times at which a task with a `period` really runs. For example, a task with a daily schedule and a
/// monthly period runs only once a month.
struct PeriodFilter {
    /// The task runs at most once in each period of this length.
    unit: Unit,
    time_zone: LocalClock,
}

impl PeriodFilter {
    /// Returns `None` if the task has no `period`. Also returns `None` if this program does not know the task's time
    /// zone, because it then cannot tell which due times share a period.
    fn of(task: &TaskSpec) -> Option<Self> {
        let period_unit = period_unit_of(task)?;
        let time_zone = LocalClock::new(zone(&task.schedule).unwrap_or("UTC")).ok()?;

        // A holiday can move January's run from 31 January to 1 February. February then has two runs, and both are
        // real. So for such a task, only due times on the same day are duplicates.
        let unit = if period_unit != Unit::Hour && moves_runs_off_holidays(&task.schedule) {
            Unit::Day
        } else {
            period_unit
        };
        Some(Self { unit, time_zone })
    }

    /// Keeps the first due time in each period, starting at the task's next run according to the node's `explanation`.
    fn keep_actual_runs(&self, due_times: &mut Vec<Timestamp>, explanation: &Explanation) {
        match explanation.next.first() {
            Some(next_run) => due_times.retain(|due| *due >= next_run.at),
            None => due_times.clear(),
        }
        due_times.dedup_by_key(|due| self.unit.index_at(&self.time_zone, due.as_millis()));
    }
}

/// The length of the task's periods, as the scheduler's type. `None` if the task has no `period`.
fn period_unit_of(task: &TaskSpec) -> Option<Unit> {
    // The API's enum and the scheduler's list the units in the same order.
    let position = task.period.as_ref()?.unit as usize;
    Some(Unit::ALL[position])
}

fn moves_runs_off_holidays(schedule: &Schedule) -> bool {
    let on_holiday = schedule.calendar.as_ref().and_then(|rule| rule.on_holiday);
    matches!(on_holiday, Some(OnHoliday::Next | OnHoliday::Previous))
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
    // Only the due times are known here, so a task with at most one in each list is treated as a one-shot.
    let is_recurring = old.len() > 1 || new.len() > 1;

    // A one-shot's run counts as moved whatever its new date, and a recurring run only within the same local date.
    let pairing = if is_recurring {
        Pairing::same_date_in(zone)
    } else {
        Pairing::AnyDate
    };
    let mut changes = diff_due_times(old, new, &pairing);

    // List recurring runs for the next 30 days only. A one-shot's run is listed however far ahead it is.
    let horizon_ms = now_ms + HORIZON_MS;
    if is_recurring {
        changes.retain(|run| run.is_due_by(horizon_ms));
    }
    if let Some(cutoff) = truncated_at {
        changes.retain(|run| run.is_due_by(cutoff.as_millis()));
    }

    // A cutoff beyond those 30 days loses nothing that would have been listed.
    let truncated = truncated_at.is_some_and(|cutoff| cutoff.as_millis() < horizon_ms);
    Runs {
        changes,
        truncated,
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

impl Pairing {
    /// Pairs runs by their date in `zone`, which defaults to UTC. If the zone is unknown, pairs runs of any dates.
    fn same_date_in(zone: Option<&str>) -> Self {
        match LocalClock::new(zone.unwrap_or("UTC")) {
            Ok(time_zone) => Self::SameDateIn(time_zone),
            Err(_) => Self::AnyDate,
        }
    }

    /// Returns `Equal` if the two due times form a pair. Otherwise orders them by date.
    fn compare(&self, first: Timestamp, second: Timestamp) -> Ordering {
        match self {
            Self::AnyDate => Ordering::Equal,
            Self::SameDateIn(time_zone) => {
                let first_date = time_zone.day(first.as_millis());
                let second_date = time_zone.day(second.as_millis());
                first_date.cmp(&second_date)
            }
        }
    }
}

/// Lists the due times that are removed from `old` or added in `new`. Both lists must be sorted. A removed and an added
/// time that `pairing` matches are combined into one moved run.
fn diff_due_times(old: &[Timestamp], new: &[Timestamp], pairing: &Pairing) -> Vec<RunChange> {
    let mut removed = difference(old, new).peekable();
    let mut added = difference(new, old).peekable();

    // Merge the two lists by date, as in a merge sort.
    let mut changes = Vec::new();
    while let (Some(&from), Some(&to)) = (removed.peek(), added.peek()) {
        match pairing.compare(from, to) {
            Ordering::Less => {
                changes.push(RunChange::removed(from));
                removed.next();
            }
            Ordering::Greater => {
                changes.push(RunChange::added(to));
                added.next();
            }
            Ordering::Equal => {
                changes.push(RunChange::moved(from, to));
                removed.next();
                added.next();
            }
        }
    }

    changes.extend(removed.map(RunChange::removed));
    changes.extend(added.map(RunChange::added));
    changes
}

/// The entries of `times` that are not in `other`, which must be sorted.
fn difference(times: &[Timestamp], other: &[Timestamp]) -> impl Iterator<Item = Timestamp> {
    times
        .iter()
        .copied()
        .filter(move |time| other.binary_search(time).is_err())
}
