//! The month view on a task's page, with past and upcoming runs and the holidays of the task's calendar. Dates are in
//! the task's time zone.

use std::collections::BTreeMap;

use jiff::civil::{Date, Weekday};
use jiff::{Span, ToSpan};

use crate::arg::Arg;
use crate::error::PageError;
use crate::list;
use crate::status::tone;
use crate::times::{Times, zone_of};
use crate::visit::Visit;
use xcron_types::calendars::{Calendar, CalendarDefinition};
use xcron_types::instant::read_date;
use xcron_types::json::{Bounded, ScheduleTime, Timestamp};
use xcron_types::task::{Trigger, Verdict};
use xcron_types::v1::{PreviewRequest, Schedule, TaskInfo};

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

/// A summary of one day's finished runs that have the same result.
#[derive(Clone)]
pub(crate) struct PastRuns {
    pub(crate) verdict: Verdict,
    pub(crate) count: u64,
    /// The due time of the latest of these runs.
    pub(crate) due_at: Timestamp,
    pub(crate) link: String,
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

    /// Counts the runs in the latest page of the task's history, by day and by verdict.
    async fn add_past_runs(&mut self, visit: &Visit, task: &TaskInfo) -> Result<(), PageError> {
        if self.first_day > self.times.today() {
            return Ok(());
        }

        let request = visit
            .in_namespace(visit.api.list_fires(&task.id))
            .page_size(HISTORY_RUNS);
        // The API can return empty pages, so read on until there is at least one entry.
        let history = list::read_from_start(request, 1).await?;

        let mut counted_ids = Vec::new();
        let mut oldest_date = None;
        for outcome in history.entries.iter().map(|fire| &fire.outcome) {
            // Count each run once. The history is newest first, so a manual retry's result replaces the original one.
            // `Trigger::Result` marks a notification about a run's result, which is not a run of the schedule.
            let is_counted = outcome.fire_id.is_some() && counted_ids.contains(&&outcome.fire_id);
            if is_counted || outcome.trigger == Trigger::Result {
                continue;
            }
            counted_ids.push(&outcome.fire_id);

            let date = self.times.zoned(outcome.due_at).date();
            oldest_date = Some(date);

            // One outcome can stand for several due times (`dues`), as when a series of them was skipped.
            let past = &mut self.days.entry(date).or_default().past;
            match past.iter_mut().find(|runs| runs.verdict == outcome.verdict) {
                Some(runs) => runs.count += outcome.dues,
                None => past.push(PastRuns {
                    verdict: outcome.verdict,
                    count: outcome.dues,
                    due_at: outcome.due_at,
                    link: visit.run_page(&task.id, outcome.fire_id.as_deref(), outcome.due_at),
                }),
            }
        }

        // The page may have ended in the middle of its oldest day, whose counts are then lower bounds.
        if !history.is_complete()
            && let Some(date) = oldest_date
        {
            self.days.entry(date).or_default().may_have_more_past = true;
        }
        Ok(())
    }

    /// Enters the task's upcoming runs into the days of this month view: first its stored next run, which a user may
    /// have moved, and then the scheduled runs after it.
    async fn add_upcoming_runs(&mut self, visit: &Visit, task: &TaskInfo) -> Result<(), PageError> {
        let Some(next) = task.next_due_at else { return Ok(()) };
        let schedule = &task.definition.schedule;
        let month_end = self.times.start_of(self.first_day_after_months(1));
        self.record_upcoming_run(next, month_end);

        // The extra run is `next`, which was just added. `runs_left` is `None` for a schedule without a limit.
        let runs_used = task.counts.delivered + task.counts.failed + 1;
        let mut runs_left = schedule
            .max_runs
            .map(|max_runs| u64::from(max_runs).saturating_sub(runs_used));
        // With `max_runs`, start at the next run, because runs before this month also use up the limit.
        let start = if runs_left.is_some() {
            next
        } else {
            self.times.start_of(self.first_day)
        };
        let mut from = start.max(Timestamp::from_millis(next.as_millis() + 1));

        // Fetch due times in batches, each starting just after the last known one, until `record_upcoming_run`
        // meets one beyond the month.
        for _ in 0..BATCHES_MAX {
            if self.first_run_after_last_day.is_some() || runs_left == Some(0) {
                return Ok(());
            }

            let batch_size = runs_left.map_or(DUE_TIMES_PER_BATCH, |runs_left| runs_left.min(DUE_TIMES_PER_BATCH));
            let runs = fetch_due_times(visit, task, from, batch_size).await?;
            for at in &runs {
                self.record_upcoming_run(*at, month_end);
            }

            let last = match runs.last() {
                Some(last) if runs.len() as u64 == batch_size => last,
                // A short batch means that the schedule has ended.
                _ => return Ok(()),
            };
            runs_left = runs_left.map(|runs_left| runs_left - batch_size);
            from = Timestamp::from_millis(last.as_millis() + 1);

            // If one day fills a whole batch, skip the rest of that day.
            let date = self.times.zoned(last).date();
            if runs_left.is_none() && self.times.zoned(runs[0]).date() == date {
                self.days.entry(date).or_default().may_have_more_upcoming = true;
                from = self.times.start_of(date.saturating_add(1.day()));
            }
        }

        Err(PageError::bad_request(
            visit.t("The task has too many runs to show them all."),
        ))
    }

    /// Adds a run to its day. Of the runs from the month's `end` on, only the first is remembered.
    fn record_upcoming_run(&mut self, at: Timestamp, end: Timestamp) {
        if at >= end {
            self.first_run_after_last_day.get_or_insert(at);
        } else {
            let date = self.times.zoned(at).date();
            self.days.entry(date).or_default().coming.push(at);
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

    /// A colour class and a sentence that says whether the task runs on the date in `asked`. `None` if no date was
    /// asked about, or the runs could not be loaded.
    pub(crate) fn answer(&self, visit: &Visit) -> Option<(&'static str, String)> {
        if self.error.is_some() {
            return None;
        }
        let date = self.asked?;
        let day = self.day(date);
        let date_text = self.times.date(date);

        if let Some(at) = day.coming.first() {
            let text = visit
                .t("Yes: it runs on {} at {} ({}).")
                .with(date_text)
                .with(self.times.clock(at))
                .with(self.times.zone_name());
            return Some(("good", text.into()));
        }

        if let Some(runs) = day.past.first() {
            let verdict = visit.verdict(runs.verdict).text;
            let text = visit.t("It had a run on {}: {}.").with(date_text).with(verdict);
            return Some((tone(runs.verdict), text.into()));
        }

        let text = if date < self.times.today() {
            visit.t("The history has no run on {}.").with(date_text).into()
        } else {
            self.explain_day_without_run(visit, date)
        };
        Some(("off", text))
    }

    /// Says in the visitor's language why the task does not run on a future date, and when it runs next.
    fn explain_day_without_run(&self, visit: &Visit, date: Date) -> String {
        let date_text = self.times.date(date);
        let reason = match &self.calendar {
            Some(calendar) if self.is_holiday(date) => visit
                .t("No run on {}, a holiday in calendar {}.")
                .with(date_text)
                .with(&calendar.name),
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

/// Fetches up to `count` due times of the task's schedule, starting at `from`.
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

    let request = PreviewRequest::new(remaining_schedule(task, from))
        .with_count(Bounded(count))
        .with_id(&task.id);
    match visit.in_namespace(visit.api.tasks().preview_schedule(&request)).await {
        Ok(preview) => Ok(preview.next.into_iter().map(|run| run.at).collect()),
        // The API rejects a schedule that has no further runs.
        Err(error)
            if error
                .problem()
                .is_some_and(|problem| visit.server.is_end_of_schedule(problem)) =>
        {
            Ok(Vec::new())
        }
        Err(error) => Err(error.into()),
    }
}

/// Rewrites a task's schedule so that a preview, which assumes a new task, lists this task's runs from `from` on.
fn remaining_schedule(task: &TaskInfo, from: Timestamp) -> Schedule {
    let mut schedule = task.definition.schedule.clone();

    // If runs take no time, a fixed delay is an interval that counts from the next run.
    if schedule.fixed_delay.take() == Some(true) {
        schedule.anchor = task.next_due_at.map(Into::into);
    }

    // Anchor intervals at the task's creation, because a preview would count them from now.
    let created = task.created_at.into();
    if schedule.every.is_some() {
        schedule.anchor.get_or_insert(created);
    }
    for entry in schedule.any.iter_mut().flatten().filter(|entry| entry.every.is_some()) {
        entry.anchor.get_or_insert(created);
    }

    let start = schedule.start_at.and_then(ScheduleTime::timestamp).unwrap_or(from);
    schedule.start_at = Some(start.max(from).into());

    // A preview would count `max_runs` from zero. The caller enforces it instead, and counts past runs too.
    schedule.max_runs = None;
    // The caller wants due times, which jitter does not change. A preview would refuse a jitter that is longer than the
    // gap between two of these runs.
    schedule.jitter = None;
    schedule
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
