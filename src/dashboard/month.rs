//! The month view on a task's page, with past and upcoming runs and the holidays of the task's calendar. Dates are in
//! the task's time zone.

use std::collections::BTreeMap;

use jiff::civil::{Date, Weekday};
use jiff::{Span, ToSpan};

use crate::arg::Arg;
use crate::error::PageError;
use crate::list;
use crate::status::{distinct_runs, tone};
use crate::times::{Times, zone_of};
use crate::visit::Visit;
use xcron_types::calendars::{Calendar, CalendarDefinition};
use xcron_types::fires::Fire;
use xcron_types::instant::read_date;
use xcron_types::json::{Bounded, Interval, ScheduleTime, Timestamp};
use xcron_types::v1::{Outcome, PreviewRequest, RunState, Schedule, TaskInfo};

/// Number of upcoming runs fetched per preview request. For a day with more runs, the count shown is a lower bound.
const DUE_TIMES_PER_BATCH: u64 = 100;
const HISTORY_RUNS: usize = 200;
/// Maximum number of preview requests for one month. Each request covers at least a day, or the rest of one.
const BATCHES_MAX: usize = 64;
/// The names of the days of the week in the API.
pub(crate) const WEEK: [(&str, Weekday); 7] = [
    ("MON", Weekday::Monday),
    ("TUE", Weekday::Tuesday),
    ("WED", Weekday::Wednesday),
    ("THU", Weekday::Thursday),
    ("FRI", Weekday::Friday),
    ("SAT", Weekday::Saturday),
    ("SUN", Weekday::Sunday),
];

pub(crate) struct Month {
    pub(crate) times: Times,
    pub(crate) first_day: Date,
    /// The date in the parameter `day`, for which the visitor wants to know whether the task runs.
    pub(crate) asked: Option<Date>,
    pub(crate) calendar: Option<Calendar>,
    days: BTreeMap<Date, Day>,
    /// The due time of the first run after this month, if there is one.
    first_run_after_last_day: Option<Timestamp>,
    /// The error, if any, that kept some of the month's runs from being loaded.
    pub(crate) error: Option<String>,
}

#[derive(Clone, Default)]
pub(crate) struct Day {
    pub(crate) past: Vec<PastRuns>,
    pub(crate) coming: Vec<Timestamp>,
    /// Whether the day may have more past runs, or more upcoming runs, than were fetched.
    pub(crate) may_have_more_past: bool,
    pub(crate) may_have_more_upcoming: bool,
}

/// A summary of one day's finished runs that have the same state.
#[derive(Clone)]
pub(crate) struct PastRuns {
    pub(crate) state: RunState,
    pub(crate) count: u64,
    /// The due time of the latest of these runs.
    pub(crate) due_at: Timestamp,
    pub(crate) link: String,
}

impl Day {
    /// Adds an outcome to this day's count of runs with the same state. Each count links to the run that was added
    /// first.
    fn add_outcome(&mut self, visit: &Visit, task_id: &str, outcome: &Outcome) {
        // One outcome can cover several consecutive due times that were all skipped.
        let run_count = outcome.dues;

        match self.past.iter_mut().find(|runs| runs.state == outcome.run_state()) {
            Some(runs) => runs.count += run_count,
            None => self.past.push(PastRuns {
                state: outcome.run_state(),
                count: run_count,
                due_at: outcome.due_at,
                link: visit.run_page(task_id, outcome.fire_id.as_deref(), outcome.due_at),
            }),
        }
    }
}

/// Lays out the month that starts on `first` as weeks from Monday to Sunday. Cells outside the month are `None`.
pub(crate) fn weeks(first: impl Arg<Date>) -> Vec<Vec<Option<Date>>> {
    let first = first.value();
    let days_since_monday = first.weekday().to_monday_zero_offset().unsigned_abs();
    let days = first.series(1.day()).take(first.days_in_month().unsigned_abs().into());

    let mut cells = vec![None; days_since_monday.into()];
    cells.extend(days.map(Some));
    cells.resize(cells.len().next_multiple_of(7), None);
    cells.chunks(7).map(<[_]>::to_vec).collect()
}

pub(crate) fn is_weekend(calendar: &CalendarDefinition, day: impl Arg<Weekday>) -> bool {
    let day = day.value();
    let Some(weekend) = &calendar.weekend else {
        return matches!(day, Weekday::Saturday | Weekday::Sunday);
    };

    let (name, _) = WEEK[usize::from(day.to_monday_zero_offset().unsigned_abs())];
    weekend.iter().any(|weekend_day| weekend_day == name)
}

pub(crate) fn is_day_off(calendar: &CalendarDefinition, date: impl Arg<Date>) -> bool {
    let date = xcron_types::json::Date(date.value());
    calendar.holidays.contains(&date) || (is_weekend(calendar, date.0.weekday()) && !calendar.workdays.contains(&date))
}

fn date_parameter(visit: &Visit, name: &str) -> Result<Option<Date>, PageError> {
    let date = visit.fields.given(name).map(read_date).transpose();
    date.map_err(|error| PageError::bad_request(format!("`{name}` {error}")))
}

impl Month {
    /// Loads the task's runs for the month selected by the parameter `day` or `month`, or else for the current month.
    pub(crate) async fn read(visit: &Visit, task: &TaskInfo) -> Result<Self, PageError> {
        let times = visit.times.in_zone(zone_of(&task.definition.schedule));

        // `day` is set if the visitor has asked whether the task runs on a certain date. `month` holds a full date,
        // such as `2027-03-01`.
        let asked_day = date_parameter(visit, "day")?;
        let selected = asked_day.or(date_parameter(visit, "month")?);
        let first_day = selected.unwrap_or(times.today()).first_of_month();

        let mut month = Self {
            times,
            first_day,
            asked: asked_day,
            calendar: None,
            days: BTreeMap::new(),
            first_run_after_last_day: None,
            error: None,
        };

        // After an error, the page still shows the runs that were loaded.
        if let Err(error) = month.load(visit, task).await {
            month.error = Some(error.detail);
        }
        Ok(month)
    }

    async fn load(&mut self, visit: &Visit, task: &TaskInfo) -> Result<(), PageError> {
        if let Some(rule) = &task.definition.schedule.calendar
            && let Some(name) = &rule.name
        {
            self.calendar = Some(visit.in_namespace(visit.api.get_calendar(name)).await?);
        }
        self.add_past_runs(visit, task).await?;
        self.add_upcoming_runs(visit, task).await
    }

    /// Adds the task's past runs to the days on which they were due. Reads only the latest page of the task's history.
    async fn add_past_runs(&mut self, visit: &Visit, task: &TaskInfo) -> Result<(), PageError> {
        let is_future_month = self.first_day > self.times.today();
        if is_future_month {
            return Ok(());
        }

        let request = visit
            .in_namespace(visit.api.list_fires(&task.id))
            .page_size(HISTORY_RUNS);
        // The API can return empty pages, so keep reading until there is an entry.
        let wanted_entries = 1;
        let history = list::read_from_start(request, wanted_entries).await?;

        let mut oldest_date = None;
        for Fire { outcome, .. } in distinct_runs(&history.entries, |fire| &fire.outcome) {
            let date = self.times.zoned(outcome.due_at).date();
            self.days.entry(date).or_default().add_outcome(visit, &task.id, outcome);
            // The history lists the newest outcome first, so this ends as the date of the oldest one.
            oldest_date = Some(date);
        }

        // If only part of the history was read, the oldest day may have more runs than were counted.
        if !history.is_complete()
            && let Some(date) = oldest_date
        {
            self.days.entry(date).or_default().may_have_more_past = true;
        }
        Ok(())
    }

    /// Adds the task's upcoming runs to the days on which they are due, and notes the first run after this month.
    async fn add_upcoming_runs(&mut self, visit: &Visit, task: &TaskInfo) -> Result<(), PageError> {
        // Take the next run from the task and not from its schedule, because a user may have moved that run.
        let Some(next) = task.next_due_at else { return Ok(()) };
        self.record_upcoming_runs(&[next]);

        let from = just_after(next);
        match runs_allowed_after_next(task) {
            Some(runs_left) => self.add_limited_runs(visit, task, from, runs_left).await,
            None => self.add_unlimited_runs(visit, task, from).await,
        }
    }

    /// Adds the runs from `from` to the month's end, for a task that may run only `runs_left` more times. Runs before
    /// the displayed month are fetched too, because they count towards that limit.
    async fn add_limited_runs(
        &mut self,
        visit: &Visit,
        task: &TaskInfo,
        mut from: Timestamp,
        mut runs_left: u64,
    ) -> Result<(), PageError> {
        for _ in 0..BATCHES_MAX {
            if runs_left == 0 || self.has_recorded_run_after_month() {
                return Ok(());
            }

            let batch_size = runs_left.min(DUE_TIMES_PER_BATCH);
            let due_times = fetch_due_times(visit, task, from, batch_size).await?;
            self.record_upcoming_runs(&due_times);

            let has_schedule_ended = due_times.len() as u64 != batch_size;
            if has_schedule_ended {
                return Ok(());
            }
            from = just_after(due_times[due_times.len() - 1]);
            runs_left -= batch_size;
        }
        Err(too_many_runs(visit))
    }

    /// Adds the displayed month's runs that are not before `earliest`, for a task without a limit on its runs.
    async fn add_unlimited_runs(
        &mut self,
        visit: &Visit,
        task: &TaskInfo,
        earliest: Timestamp,
    ) -> Result<(), PageError> {
        let month_start = self.times.start_of(self.first_day);
        let mut from = earliest.max(month_start);

        for _ in 0..BATCHES_MAX {
            // Due times arrive in order, so a run after the month means that the month is complete.
            if self.has_recorded_run_after_month() {
                return Ok(());
            }

            let due_times = fetch_due_times(visit, task, from, DUE_TIMES_PER_BATCH).await?;
            self.record_upcoming_runs(&due_times);

            let has_schedule_ended = due_times.len() as u64 != DUE_TIMES_PER_BATCH;
            if has_schedule_ended {
                return Ok(());
            }
            // If a single day has filled the batch, this skips the rest of that day.
            from = self.advance_past_batch(&due_times);
        }
        Err(too_many_runs(visit))
    }

    /// Returns the time from which to fetch runs after a full `batch` of due times.
    ///
    /// If one day fills the whole batch, as for a task that runs every minute, the rest of that day is skipped. The day
    /// is then marked as having more runs than it shows.
    fn advance_past_batch(&mut self, batch: &[Timestamp]) -> Timestamp {
        let last_run = batch[batch.len() - 1];
        let first_date = self.times.zoned(batch[0]).date();
        let last_date = self.times.zoned(last_run).date();
        if first_date != last_date {
            return just_after(last_run);
        }

        self.days.entry(last_date).or_default().may_have_more_upcoming = true;
        self.times.start_of(last_date.saturating_add(1.day()))
    }

    fn has_recorded_run_after_month(&self) -> bool {
        self.first_run_after_last_day.is_some()
    }

    /// Adds each run to the day on which it is due. Of the runs after the displayed month, only the first is kept.
    fn record_upcoming_runs(&mut self, due_times: &[Timestamp]) {
        let month_end = self.times.start_of(self.first_day_after_months(1));
        for &at in due_times {
            if at >= month_end {
                self.first_run_after_last_day.get_or_insert(at);
            } else {
                let date = self.times.zoned(at).date();
                self.days.entry(date).or_default().coming.push(at);
            }
        }
    }

    /// The first day of the month that is `months` away from the displayed one.
    pub(crate) fn first_day_after_months(&self, months: i8) -> Date {
        self.first_day.saturating_add(Span::new().months(months))
    }

    pub(crate) fn day(&self, date: impl Arg<Date>) -> Day {
        self.days.get(&date.value()).cloned().unwrap_or_default()
    }

    pub(crate) fn is_off(&self, date: impl Arg<Date>) -> bool {
        (self.calendar.as_ref()).is_some_and(|calendar| is_day_off(&calendar.definition, date))
    }

    pub(crate) fn is_holiday(&self, date: impl Arg<Date>) -> bool {
        let date = xcron_types::json::Date(date.value());
        (self.calendar.as_ref()).is_some_and(|calendar| calendar.definition.holidays.contains(&date))
    }

    /// Answers the visitor's question "Does it run on this date?" with a colour class and a sentence. Returns `None` if
    /// the visitor has not asked about a date, or the runs could not be loaded.
    pub(crate) fn answer(&self, visit: &Visit) -> Option<(&'static str, String)> {
        if self.error.is_some() {
            return None;
        }
        let date = self.asked?;
        let day = self.day(date);
        let date_text = self.times.date(date);

        if let Some(upcoming_run) = day.coming.first() {
            let text = visit
                .t("Yes: it runs on {} at {} ({}).")
                .with(date_text)
                .with(self.times.clock(upcoming_run))
                .with(self.times.zone_name());
            return Some(("good", text.into()));
        }

        // `past` groups the day's runs by state. The first group has the latest run.
        if let Some(runs) = day.past.first() {
            let state_text = visit.run_state(runs.state).text;
            let text = visit.t("It had a run on {}: {}.").with(date_text).with(state_text);
            return Some((tone(runs.state), text.into()));
        }

        let text = if date < self.times.today() {
            visit.t("The history has no run on {}.").with(date_text).into()
        } else {
            self.explain_day_without_run(visit, date)
        };
        Some(("off", text))
    }

    /// Says in the visitor's language why the task does not run on `date`, and when it runs next.
    fn explain_day_without_run(&self, visit: &Visit, date: Date) -> String {
        let date_text = self.times.date(date);
        let reason = match &self.calendar {
            Some(calendar) if self.is_holiday(date) => visit
                .t("No run on {}, a holiday in calendar {}.")
                .with(date_text)
                .with(&calendar.name),
            // A day off that is not a holiday is a weekend day.
            Some(calendar) if self.is_off(date) => visit
                .t("No run on {}, a weekend day in calendar {}.")
                .with(date_text)
                .with(&calendar.name),
            _ => visit.t("No run on {}.").with(date_text),
        };

        let next_in_month = self.days.range(date..).find_map(|(_, day)| day.coming.first().copied());
        let next_run_text = match next_in_month.or(self.first_run_after_last_day) {
            Some(at) => visit
                .t("The next one after that is on {}.")
                .with(self.times.absolute(at))
                .into(),
            None => String::new(),
        };
        format!("{reason} {next_run_text}")
    }

    /// The calendar's `valid_until` date, if the displayed month extends beyond it.
    pub(crate) fn expired(&self) -> Option<Date> {
        let last_day = self.calendar.as_ref()?.definition.valid_until?.0;
        (last_day < self.first_day.last_of_month()).then_some(last_day)
    }
}

fn too_many_runs(visit: &Visit) -> PageError {
    PageError::bad_request(visit.t("The task has too many runs to show them all."))
}

/// Returns how many more runs the schedule's `max_runs` allows after the task's next run. `None` if there is no limit.
fn runs_allowed_after_next(task: &TaskInfo) -> Option<u64> {
    let max_runs = task.definition.schedule.max_runs?;
    let finished_runs = task.counts.delivered + task.counts.failed;
    let runs_including_next = finished_runs + 1;
    Some(u64::from(max_runs).saturating_sub(runs_including_next))
}

/// Returns the time one millisecond after `at`.
fn just_after(at: Timestamp) -> Timestamp {
    Timestamp::from_millis(at.as_millis() + 1)
}

/// Fetches up to `count` due times of the task's schedule, starting at `from`, through the API's schedule preview.
/// The list is empty if the schedule has ended, or if the task is one-shot or runs only by hand.
async fn fetch_due_times(
    visit: &Visit,
    task: &TaskInfo,
    from: Timestamp,
    count: u64,
) -> Result<Vec<Timestamp>, PageError> {
    let schedule = &task.definition.schedule;
    let end = schedule.end_at.and_then(ScheduleTime::timestamp);
    let has_ended = end.is_some_and(|end| end <= from);
    if has_ended || !schedule.is_recurring() || schedule.manual {
        return Ok(Vec::new());
    }

    // The preview needs the task's id, which determines the value of `~` in a cron expression.
    let request = PreviewRequest::new(remaining_schedule(task, from))
        .with_count(Bounded(count))
        .with_id(&task.id);
    match visit.in_namespace(visit.api.tasks().preview_schedule(&request)).await {
        Ok(preview) => Ok(preview.next.into_iter().map(|run| run.at).collect()),
        // The API refuses to preview a schedule that has no further runs.
        Err(error) if is_end_of_schedule(visit, &error) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

/// Whether the API rejected a preview because the schedule has no further runs.
fn is_end_of_schedule(visit: &Visit, error: &xcron_client::Error) -> bool {
    error
        .problem()
        .is_some_and(|problem| visit.server.is_end_of_schedule(problem))
}

/// Returns a schedule whose preview lists the due times of `task`, beginning at `from`.
///
/// The API previews a schedule as if its task were created now, so an existing task's schedule needs adjusting.
fn remaining_schedule(task: &TaskInfo, from: Timestamp) -> Schedule {
    let mut schedule = task.definition.schedule.clone();
    replace_fixed_delay_with_interval(&mut schedule, task);
    set_missing_interval_anchors(&mut schedule, task);

    let start = match schedule.start_at.and_then(ScheduleTime::timestamp) {
        Some(configured_start) => configured_start.max(from),
        None => from,
    };
    schedule.start_at = Some(start.into());

    // A preview would not count past runs towards `max_runs`, so `add_limited_runs` enforces that limit instead.
    schedule.max_runs = None;
    // Jitter does not change due times, and a preview would reject a jitter that is longer than the gap between runs.
    schedule.jitter = None;
    schedule
}

/// Approximates a fixed delay by a plain interval that counts from the task's next run. A fixed delay counts from the
/// end of each run, which cannot be predicted.
fn replace_fixed_delay_with_interval(schedule: &mut Schedule, task: &TaskInfo) {
    if schedule.fixed_delay == Some(true) {
        schedule.anchor = task.next_due_at.map(Into::into);
        schedule.every = schedule.every.and_then(Interval::duration).map(Into::into);
    }
    schedule.fixed_delay = None;
}

/// Gives each interval an `anchor`, the time from which it counts, unless it has one. The default is the task's
/// creation time, but a preview would use the current time instead.
fn set_missing_interval_anchors(schedule: &mut Schedule, task: &TaskInfo) {
    let created = task.created_at.into();
    if schedule.every.is_some() {
        schedule.anchor.get_or_insert(created);
    }

    // `any` holds the parts of a combined schedule, which can be intervals too.
    for part in schedule.any.iter_mut().flatten().filter(|part| part.every.is_some()) {
        part.anchor.get_or_insert(created);
    }
}

#[cfg(test)]
mod tests {
    use jiff::civil::date;

    use super::*;

    #[test]
    fn a_week_begins_on_monday() {
        let weeks = weeks(date(2027, 10, 1));
        assert_eq!(weeks[0][3..5], [None, Some(date(2027, 10, 1))]);
        assert_eq!((weeks.len(), weeks[4][6]), (5, Some(date(2027, 10, 31))));
    }
}
