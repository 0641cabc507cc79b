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
use xcron_types::json::{Bounded, Timestamp};
use xcron_types::problem::Code;
use xcron_types::task::{Trigger, Verdict};
use xcron_types::v1::{PreviewRequest, Schedule, TaskInfo};

/// Number of upcoming runs fetched per preview request. For a day with more runs, the count shown is a lower bound.
const PREVIEW_RUNS: u64 = 100;
const HISTORY_RUNS: usize = 200;
/// Maximum number of preview requests for one month. Each request covers at least a day, or the rest of one.
const PREVIEWS_MAX: usize = 64;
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
    pub(crate) first: Date,
    /// The date in the parameter `day`, for which the visitor wants to know whether the task runs.
    pub(crate) asked: Option<Date>,
    pub(crate) calendar: Option<Calendar>,
    days: BTreeMap<Date, Day>,
    /// The due time of the first run after this month, if there is one.
    later: Option<Timestamp>,
    /// The error, if any, that kept some of the month's runs from being loaded.
    pub(crate) error: Option<String>,
}

#[derive(Clone, Default)]
pub(crate) struct Day {
    pub(crate) past: Vec<PastRuns>,
    pub(crate) coming: Vec<Timestamp>,
    /// Whether the day may have more past runs than were fetched. `has_later` means the same for upcoming runs.
    pub(crate) has_earlier: bool,
    pub(crate) has_later: bool,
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
    let mut cells = vec![None; first.weekday().to_monday_zero_offset().unsigned_abs().into()];
    cells.extend(
        first
            .series(1.day())
            .take(first.days_in_month().unsigned_abs().into())
            .map(Some),
    );
    cells.resize(cells.len().next_multiple_of(7), None);
    cells.chunks(7).map(<[_]>::to_vec).collect()
}

pub(crate) fn is_weekend(calendar: &CalendarDefinition, day: impl Arg<Weekday>) -> bool {
    let (name, _) = WEEK[usize::from(day.value().to_monday_zero_offset().unsigned_abs())];
    (calendar.weekend.as_ref()).map_or(name.starts_with('S'), |days| days.iter().any(|day| day == name))
}

pub(crate) fn is_day_off(calendar: &CalendarDefinition, date: impl Arg<Date>) -> bool {
    let date = xcron_types::json::Date(date.value());
    calendar.holidays.contains(&date) || (is_weekend(calendar, date.0.weekday()) && !calendar.workdays.contains(&date))
}

impl Month {
    /// Loads the task's runs for the month selected by the parameter `day` or `month`, or else for the current month.
    pub(crate) async fn read(v: &Visit, task: &TaskInfo) -> Result<Self, PageError> {
        let date = |name| {
            let read = v.fields.given(name).map(read_date).transpose();
            read.map_err(|error| PageError::bad_request(format!("`{name}` {error}")))
        };
        let (times, asked) = (v.times.in_zone(zone_of(&task.definition.schedule)), date("day")?);
        let first = asked.or(date("month")?).unwrap_or(times.today()).first_of_month();
        let mut month = Self {
            times,
            first,
            asked,
            calendar: None,
            days: BTreeMap::new(),
            later: None,
            error: None,
        };
        let read = async {
            if let Some(name) = (task.definition.schedule.calendar.as_ref()).and_then(|rule| rule.name.as_ref()) {
                month.calendar = Some(v.scoped(v.api.get_calendar(name)).await?);
            }
            month.add_past(v, task).await?;
            month.add_coming(v, task).await
        };
        month.error = read.await.err().map(|error| error.detail);
        Ok(month)
    }

    async fn add_past(&mut self, v: &Visit, task: &TaskInfo) -> Result<(), PageError> {
        if self.first > self.times.today() {
            return Ok(());
        }
        let history = list::read(v.scoped(v.api.list_fires(&task.id)).page_size(HISTORY_RUNS), None, 1).await?;
        let (mut seen, mut oldest) = (Vec::new(), None);
        for outcome in history.entries.iter().map(|fire| &fire.outcome) {
            // Count each run once. The history is newest first, so a manual retry's result replaces the original one.
            if outcome.trigger == Trigger::Result || (outcome.fire_id.is_some() && seen.contains(&&outcome.fire_id)) {
                continue;
            }
            seen.push(&outcome.fire_id);
            let date = *oldest.insert(self.times.zoned(outcome.due_at).date());
            let past = &mut self.days.entry(date).or_default().past;
            match past.iter_mut().find(|runs| runs.verdict == outcome.verdict) {
                Some(runs) => runs.count += outcome.dues,
                None => past.push(PastRuns {
                    verdict: outcome.verdict,
                    count: outcome.dues,
                    due_at: outcome.due_at,
                    link: v.run_page(&task.id, outcome.fire_id.as_deref(), outcome.due_at),
                }),
            }
        }
        if let Some(date) = oldest.filter(|_| !history.is_complete()) {
            self.days.entry(date).or_default().has_earlier = true;
        }
        Ok(())
    }

    /// Adds the upcoming runs: the task's stored next run, which a user may have moved, and then the scheduled runs
    /// after it.
    async fn add_coming(&mut self, v: &Visit, task: &TaskInfo) -> Result<(), PageError> {
        let Some(next) = task.next_due_at else { return Ok(()) };
        let (schedule, end) = (&task.definition.schedule, self.times.start_of(self.shifted(1)));
        self.add(next, end);
        let used = task.counts.delivered + task.counts.failed + 1;
        let mut left = schedule.max_runs.map(|most| u64::from(most).saturating_sub(used));
        // With `max_runs`, start at the next run, because runs before this month also use up the limit.
        let start = if left.is_some() {
            next
        } else {
            self.times.start_of(self.first)
        };
        let mut from = start.max(Timestamp::from_millis(next.as_millis() + 1));
        for _ in 0..PREVIEWS_MAX {
            if self.later.is_some() || left == Some(0) {
                return Ok(());
            }
            let count = left.map_or(PREVIEW_RUNS, |left| left.min(PREVIEW_RUNS));
            let runs = preview(v, task, from, count).await?;
            for at in &runs {
                self.add(*at, end);
            }
            let Some(last) = runs.last().filter(|_| runs.len() as u64 == count) else {
                return Ok(());
            };
            left = left.map(|left| left - count);
            let date = self.times.zoned(last).date();
            from = Timestamp::from_millis(last.as_millis() + 1);
            if left.is_none() && self.times.zoned(runs[0]).date() == date {
                self.days.entry(date).or_default().has_later = true;
                from = self.times.start_of(date.saturating_add(1.day()));
            }
        }
        Err(PageError::bad_request(
            v.t("The task has too many runs to show them all."),
        ))
    }

    fn add(&mut self, at: Timestamp, end: Timestamp) {
        if at >= end {
            self.later.get_or_insert(at);
        } else {
            self.days
                .entry(self.times.zoned(at).date())
                .or_default()
                .coming
                .push(at);
        }
    }

    /// The first day of the month that is `months` away from the displayed one.
    pub(crate) fn shifted(&self, months: i8) -> Date {
        self.first.saturating_add(Span::new().months(months))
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
    pub(crate) fn answer(&self, v: &Visit) -> Option<(&'static str, String)> {
        let date = self.asked.filter(|_| self.error.is_none())?;
        let (day, name) = (self.day(date), self.times.date(date));
        if let Some(at) = day.coming.first() {
            let text = v
                .t("Yes: it runs on {} at {} ({}).")
                .with(name)
                .with(self.times.clock(at));
            return Some(("good", text.with(self.times.zone_name()).into()));
        }
        if let Some(runs) = day.past.first() {
            return Some((
                tone(runs.verdict),
                v.t("It had a run on {}: {}.")
                    .with(name)
                    .with(v.verdict(runs.verdict).text)
                    .into(),
            ));
        }
        if date < self.times.today() {
            return Some(("off", v.t("The history has no run on {}.").with(name).into()));
        }
        let why = match &self.calendar {
            Some(calendar) if self.is_holiday(date) => v
                .t("No run on {}, a holiday in calendar {}.")
                .with(name)
                .with(&calendar.name),
            Some(calendar) if self.is_off(date) => v
                .t("No run on {}, a weekend day in calendar {}.")
                .with(name)
                .with(&calendar.name),
            _ => v.t("No run on {}.").with(name),
        };
        let next = self
            .days
            .range(date..)
            .find_map(|(_, day)| day.coming.first().copied())
            .or(self.later);
        let next = next.map(|at| {
            v.t("The next one after that is on {}.")
                .with(self.times.absolute(at))
                .to_string()
        });
        Some(("off", format!("{why} {}", next.unwrap_or_default())))
    }

    /// The calendar's `valid_until` date, if the displayed month extends beyond it.
    pub(crate) fn expired(&self) -> Option<Date> {
        let last_day = self.calendar.as_ref()?.definition.valid_until?.0;
        (last_day < self.first.last_of_month()).then_some(last_day)
    }
}

/// Fetches up to `count` due times of the task's schedule, starting at `from`.
async fn preview(v: &Visit, task: &TaskInfo, from: Timestamp, count: u64) -> Result<Vec<Timestamp>, PageError> {
    let mut schedule: Schedule = task.definition.schedule.clone();
    let has_ended = schedule
        .end_at
        .and_then(xcron_types::json::ScheduleTime::timestamp)
        .is_some_and(|end| end <= from);
    if has_ended || !schedule.is_recurring() || schedule.manual {
        return Ok(Vec::new());
    }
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
    let start = schedule.start_at.and_then(xcron_types::json::ScheduleTime::timestamp);
    (schedule.start_at, schedule.max_runs) = (Some(start.map_or(from, |start| start.max(from)).into()), None);
    let request = PreviewRequest::new(schedule)
        .with_count(Bounded(count))
        .with_id(&task.id);
    match v.scoped(v.api.tasks().preview_schedule(&request)).await {
        Ok(preview) => Ok(preview.next.into_iter().map(|run| run.at).collect()),
        // The stored schedule is valid, so this error means that it has no runs after `from`.
        Err(error)
            if error
                .problem()
                .is_some_and(|problem| problem.code == Code::BadSchedule && !problem.detail.contains("`count`")) =>
        {
            Ok(Vec::new())
        }
        Err(error) => Err(error.into()),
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
