//! Checks the schedule of a task in a request, and converts it.

use crate::form::callback::check_name;
use crate::form::fixed_delay;
use crate::form::range::{duration_within, integer_within};
use crate::task::{Bounds, CalendarUse, Dialect, Exclusion, Schedule};
use xcron_schedule::{
    Cron, CronError, DayChoice, LocalClock, LocalStep, Rhythm, Seed, Series, Timetable, is_classic, split_timezone,
};
use xcron_types::instant::Written;
use xcron_types::json::{Fault, Interval, Invalid, ScheduleTime, malformed, must_be};
use xcron_types::limits::{
    BUSINESS_DAYS_MAX, CRON_BYTES_MAX, EXCLUSIONS_MAX, INSTANT_MS_MAX, INTERVAL_MS_MIN, JITTER_MS_MAX, SCHEDULES_MAX,
    TIMEZONE_BYTES_MAX,
};
use xcron_types::v1 as api;
use xcron_types::v1::OnHoliday;

pub use crate::form::error::{ScheduleEnd, ScheduleError};

/// The time zone of a cron expression without one.
pub const TIMEZONE_DEFAULT: &str = "UTC";
/// Longest `after` and `every`, in milliseconds: about 80 years.
pub const INTERVAL_MS_MAX: u64 = INSTANT_MS_MAX / 100;
/// The longest interval in months, which is about as long as [`INTERVAL_MS_MAX`].
const MONTHS_MAX: u32 = 960;

/// What all parts of one schedule are read with.
#[derive(Clone, Copy)]
struct Reading<'r> {
    dialect: Dialect,
    /// `None` if the client has named none.
    zone: Option<&'r str>,
    start: Option<ScheduleTime>,
    now_ms: u64,
}

/// Checks the field `schedule` of a request.
pub fn from_spec(mut given: api::Schedule, now_ms: u64) -> Result<(Schedule, Bounds), Invalid> {
    if given.fixed_delay == Some(true) {
        fixed_delay::check_schedule(&given)?;
    }
    let exclude = given.exclude.take();
    let mut reading = Reading {
        dialect: given.dialect.unwrap_or_default().into(),
        zone: None,
        start: given.start_at,
        now_ms,
    };
    let schedule = kind(&given, "schedule", reading)?.ok_or_else(|| {
        malformed("`schedule` must have exactly one of `cron`, `at`, `after`, `every`, `any` and `manual`")
    })?;
    let recurring_only = [
        ("start_at", given.start_at.is_some()),
        ("end_at", given.end_at.is_some()),
        ("max_runs", given.max_runs.is_some()),
        ("exclude", exclude.is_some()),
        ("jitter", given.jitter.is_some() && given.manual),
    ];
    if let Some((name, _)) = recurring_only.iter().find(|(_, is_given)| *is_given)
        && (!schedule.is_periodic() || given.manual)
    {
        return Err(malformed(format!(
            "`schedule.{name}` requires a recurring schedule: `cron`, `every` or `any`"
        )));
    }
    reading.zone = named_zone(&given);
    let exclusion = |given, path: &str| exclusion(given, path, reading, &schedule);
    let bounds = Bounds {
        start_ms: instant_ms(given.start_at, "schedule", "start_at", reading.zone)?,
        end_ms: instant_ms(given.end_at, "schedule", "end_at", reading.zone)?,
        runs_max: integer_within("schedule.max_runs", given.max_runs, 1..=u32::MAX)?.unwrap_or(0),
        exclude: exclude.map_or(Ok(Vec::new()), |list| each(list, "exclude", EXCLUSIONS_MAX, exclusion))?,
        jitter_ms: duration_within("schedule.jitter", given.jitter, 0..=JITTER_MS_MAX)?.unwrap_or(0),
        dialect: reading.dialect,
        timezone: given
            .timezone
            .as_deref()
            .filter(|_| given.cron.is_none())
            .map(Into::into),
        calendar: given
            .calendar
            .as_ref()
            .map(|rule| calendar(rule, &schedule, reading.dialect))
            .transpose()?,
    };
    if bounds
        .end_ms
        .is_some_and(|end_ms| end_ms <= bounds.start_ms.unwrap_or(0))
    {
        return Err(bad("`schedule.end_at` must be after `schedule.start_at`"));
    }
    if schedule.is_mixed(&bounds) && !is_in_seconds(&schedule) {
        return Err(bad(
            "with `schedule.any` or `schedule.exclude`, `every` and `at` must be whole seconds",
        ));
    }
    Ok((schedule, bounds))
}

/// The time zone that the client has named for the schedule, or else for its first cron expression.
pub(super) fn named_zone(given: &api::Schedule) -> Option<&str> {
    fn of_line<'g>(cron: Option<&'g str>, timezone: Option<&'g str>) -> Option<&'g str> {
        cron.and_then(|line| split_timezone(line.trim()).0).or(timezone)
    }
    let first = given.any.iter().flatten().find(|entry| entry.cron.is_some());
    of_line(given.cron.as_deref(), given.timezone.as_deref())
        .or_else(|| of_line(first?.cron.as_deref(), first?.timezone.as_deref()))
}

/// Reads the one field that says what kind of schedule it is, and those that belong to it. `None` if there is no such field, or if
/// there are several.
fn kind(given: &api::Schedule, path: &str, outer: Reading<'_>) -> Result<Option<Schedule>, Invalid> {
    let api::Schedule {
        cron,
        timezone,
        at,
        after,
        every,
        anchor,
        any,
        manual,
        ..
    } = given;
    let kinds = [
        cron.is_some(),
        at.is_some(),
        after.is_some(),
        every.is_some(),
        any.is_some(),
        *manual,
    ];
    if kinds.into_iter().filter(|is_given| *is_given).count() != 1 {
        return Ok(None);
    }
    let reading = Reading {
        zone: timezone.as_deref().or(outer.zone),
        ..outer
    };
    if let Some(zone) = timezone.as_ref().filter(|_| cron.is_none()) {
        clock(zone, path)?;
    }
    if anchor.is_some() && every.is_none() {
        return Err(malformed(format!("`{path}.anchor` requires `{path}.every`")));
    }
    if let Some(after_ms) = duration_within(format_args!("{path}.after"), *after, 0..=INTERVAL_MS_MAX)? {
        return Ok(Some(Schedule::After { after_ms }));
    }
    if let Some(every) = *every {
        return interval(every, given, path, reading).map(Some);
    }
    if let Some(line) = cron {
        let (expression, timezone) = cron_at(path, line, reading, false)?;
        return Ok(Some(Schedule::Cron { expression, timezone }));
    }
    if let Some(list) = any {
        let entry = |entry: api::ScheduleEntry, path: &str| {
            kind(&entry.into(), path, reading)?
                .ok_or_else(|| malformed(format!("`{path}` must have exactly one of `cron`, `every` and `at`")))
        };
        return Ok(Some(Schedule::Any(each(list.clone(), "any", SCHEDULES_MAX, entry)?)));
    }
    let at_ms = instant_ms(*at, path, "at", reading.zone)?;
    Ok(Some(at_ms.map_or(Schedule::Manual, |at_ms| Schedule::Once { at_ms })))
}

/// Reads the interval `every` of the schedule or entry `given` at `path`.
fn interval(every: Interval, given: &api::Schedule, path: &str, reading: Reading<'_>) -> Result<Schedule, Invalid> {
    let Reading { zone, start, .. } = reading;
    let length_ms = duration_within(
        format_args!("{path}.every"),
        every.duration(),
        INTERVAL_MS_MIN..=INTERVAL_MS_MAX,
    )?;
    if given.fixed_delay == Some(true) {
        return Ok(Schedule::Every {
            interval_ms: length_ms.ok_or_else(|| bad("`schedule.fixed_delay` cannot count in months: write days"))?,
            anchor_ms: Some(Series::FLOATING_ANCHOR),
        });
    }

    let anchor_ms = instant_ms(given.anchor, path, "anchor", zone)?;
    let origin = given.anchor.or(start);
    let step = match every {
        Interval::Days(days) if zone.is_some() => LocalStep::Days(days),
        Interval::Months(1..=MONTHS_MAX) if origin.is_none() => {
            return Err(bad(format!(
                "`{path}.every` counts months from the first run: set `schedule.start_at` (--start-at) to its date and time"
            )));
        }
        Interval::Months(months @ 1..=MONTHS_MAX) => LocalStep::Months(months),
        _ => {
            let too_many_months = || {
                must_be(
                    format_args!("{path}.every"),
                    format_args!("from 1 to {MONTHS_MAX} months"),
                )
            };
            let interval_ms = length_ms.ok_or_else(too_many_months)?;
            return Ok(Schedule::Every { interval_ms, anchor_ms });
        }
    };

    // Only the instant is stored, so every run would have the time at which the gap ends.
    if let (Some(time @ ScheduleTime(Written::Local(local_ms))), Some(zone)) = (origin, zone)
        && clock(zone, path)?.skips(local_ms)
    {
        return Err(bad(format!(
            "`{path}.every` cannot count from {time}, which the clocks of {zone} skip: choose another time or date"
        )));
    }
    Ok(Schedule::EveryLocal {
        step,
        anchor_ms,
        timezone: zone.map(Into::into),
    })
}

fn clock(zone: &str, path: &str) -> Result<LocalClock, Invalid> {
    LocalClock::new(zone).map_err(|error| bad(format!("`{path}.timezone`: {error}")))
}

/// The field `name` of the object at `path`.
fn instant_ms(given: Option<ScheduleTime>, path: &str, name: &str, zone: Option<&str>) -> Result<Option<u64>, Invalid> {
    match (given.map(|time| time.0), zone) {
        (None, _) => Ok(None),
        (Some(Written::Absolute(at_ms) | Written::Offset(at_ms, _)), _) => Ok(Some(at_ms)),
        (Some(Written::Local(local_ms)), Some(zone)) => Ok(Some(clock(zone, path)?.instant_ms(local_ms))),
        (Some(Written::Local(_)), None) => {
            let advice = "set `schedule.timezone`, or add an offset as in 2027-01-01T08:00:00+08:00";
            let fault = if name == "at" {
                Fault::BadSchedule
            } else {
                Fault::Malformed
            };
            Err(Invalid::new(
                fault,
                format!("`{path}.{name}` has no offset, and the schedule has no time zone: {advice}"),
            ))
        }
    }
}

fn calendar(given: &api::CalendarRule, schedule: &Schedule, dialect: Dialect) -> Result<Box<CalendarUse>, Invalid> {
    let name = given
        .name
        .clone()
        .ok_or_else(|| malformed("`schedule.calendar.name` is required"))?;
    check_name("schedule.calendar.name", &name)?;
    let line = |(expression, zone)| Cron::in_dialect(expression, zone, dialect, Seed::default()).ok();
    let lines: Vec<Cron> = schedule.lines().filter_map(line).collect();
    if lines.len() < schedule.entries().len() {
        return Err(bad(
            "`schedule.calendar` requires cron expressions, which give each run a date",
        ));
    }
    let choice = match (given.business_day, given.on_holiday) {
        (None, None | Some(OnHoliday::Skip)) => DayChoice::Same,
        (None, Some(OnHoliday::Next)) => DayChoice::Next,
        (None, Some(OnHoliday::Previous)) => DayChoice::Previous,
        (None, Some(other)) => return Err(bad(format!("`schedule.calendar.on_holiday` does not support {other}"))),
        (Some(_), Some(_)) => {
            return Err(bad(
                "`schedule.calendar.business_day` cannot be combined with `on_holiday`",
            ));
        }
        (Some(_), None) if !lines.iter().all(Cron::has_every_day) => {
            return Err(bad(
                "`schedule.calendar.business_day` requires * in both day fields, as in \"0 1 * * *\"",
            ));
        }
        (Some(nth), None) => match i8::try_from(nth) {
            Ok(nth) if nth != 0 && (-BUSINESS_DAYS_MAX..=BUSINESS_DAYS_MAX).contains(&nth) => DayChoice::Nth(nth),
            _ => {
                let range =
                    format_args!("from 1 to {BUSINESS_DAYS_MAX}, or from -1 for the last to -{BUSINESS_DAYS_MAX}");
                return Err(must_be("schedule.calendar.business_day", range));
            }
        },
    };
    Ok(Box::new(CalendarUse {
        name,
        choice,
        attached: None,
    }))
}

/// Converts 1 to `max` items of the array `schedule.name`. `convert` gets each with its path.
fn each<T, U>(
    list: Vec<T>,
    name: &str,
    max: usize,
    convert: impl Fn(T, &str) -> Result<U, Invalid>,
) -> Result<Vec<U>, Invalid> {
    if !(1..=max).contains(&list.len()) {
        return Err(must_be(
            format_args!("schedule.{name}"),
            format_args!("an array of 1 to {max} objects"),
        ));
    }
    let items = list.into_iter().enumerate();
    items
        .map(|(index, item)| convert(item, &format!("schedule.{name}[{index}]")))
        .collect()
}

fn exclusion(given: api::Exclusion, path: &str, outer: Reading<'_>, schedule: &Schedule) -> Result<Exclusion, Invalid> {
    let api::Exclusion {
        cron,
        timezone,
        from,
        to,
        ..
    } = given;
    let zone = timezone.as_deref().or(outer.zone);
    if let Some(zone) = timezone.as_ref().filter(|_| cron.is_none()) {
        clock(zone, path)?;
    }
    match (
        cron,
        instant_ms(from, path, "from", zone)?,
        instant_ms(to, path, "to", zone)?,
    ) {
        (Some(line), None, None) => {
            let zone = zone.or(schedule.timezone());
            let (expression, timezone) = cron_at(path, &line, Reading { zone, ..outer }, true)?;
            Ok(Exclusion::Cron { expression, timezone })
        }
        (None, Some(from_ms), Some(end_ms)) if from_ms < end_ms => Ok(Exclusion::Span { from_ms, end_ms }),
        _ => Err(malformed(format!(
            "`{path}` must have either `cron`, or `from` and a later `to`"
        ))),
    }
}

/// Checks `cron` and `timezone` of the object at this path. Returns both.
fn cron_at(path: &str, line: &str, reading: Reading<'_>, is_exclusion: bool) -> Result<(String, String), Invalid> {
    let names = ScheduleNames {
        line: &[path, ".cron"].concat(),
        zone: &[path, ".timezone"].concat(),
    };
    if line.is_empty() {
        return Err(bad(format!("`{}` must be a cron expression", names.line)));
    }
    let (series, timezone) = series(line, &names, reading)?;
    if is_exclusion && !matches!(series, Series::Cron(_)) {
        return Err(bad(format!(
            "`{}` must be a cron expression, not an interval or a single time",
            names.line
        )));
    }
    Ok((line.to_owned(), timezone.to_owned()))
}

fn is_in_seconds(schedule: &Schedule) -> bool {
    let is_whole = |ms: &u64| ms.is_multiple_of(1_000);
    match schedule {
        Schedule::Once { at_ms } => is_whole(at_ms),
        // An anchor is rounded down.
        Schedule::Every { interval_ms, .. } => is_whole(interval_ms),
        Schedule::Any(list) => list.iter().all(is_in_seconds),
        Schedule::Cron { .. } | Schedule::EveryLocal { .. } | Schedule::After { .. } | Schedule::Manual => true,
    }
}

/// The first due time after `after_ms`. Refuses a schedule without one, and a jitter that is not below the shortest interval.
pub fn find_first_due(timetable: Option<&Timetable>, bounds: &Bounds, after_ms: u64) -> Result<u64, ScheduleError> {
    let ended = || ScheduleError::Ended(cause_of_end(timetable, bounds, after_ms));
    let timetable = timetable.ok_or_else(ended)?;
    let due_ms = timetable.next_after(after_ms).ok_or_else(ended)?;

    if bounds.jitter_ms > 0
        && let Some(gap_ms) = timetable.shortest_gap_ms(due_ms)
        && gap_ms <= bounds.jitter_ms
    {
        return Err(ScheduleError::JitterTooLong { gap_ms });
    }
    Ok(due_ms)
}

/// Like [`find_first_due`], with the error as text.
pub fn first_due(timetable: Option<&Timetable>, bounds: &Bounds, after_ms: u64) -> Result<u64, String> {
    find_first_due(timetable, bounds, after_ms).map_err(|error| error.to_string())
}

fn cause_of_end(timetable: Option<&Timetable>, bounds: &Bounds, after_ms: u64) -> ScheduleEnd {
    if let Some(timetable) = timetable
        && let Rhythm::Single(Series::Cron(cron)) = &timetable.rhythm
        && cron.next_after(after_ms).is_none()
        && cron.next_after(0).is_some()
    {
        ScheduleEnd::YearsOver
    } else if bounds.calendar.is_some() {
        ScheduleEnd::NoBusinessDay
    } else if bounds.exclude.is_empty() {
        ScheduleEnd::NoRunLeft
    } else {
        ScheduleEnd::AllExcluded
    }
}

fn bad(message: impl Into<String>) -> Invalid {
    Invalid::new(Fault::BadSchedule, message)
}

/// The names of the fields of a cron schedule, for messages: `/xcron/` and `/v1/` differ in them.
pub struct ScheduleNames<'a> {
    pub line: &'a str,
    pub zone: &'a str,
}

/// Checks a cron expression of the original API, and its time zone. Returns both.
pub fn crontab(
    expression: &str,
    timezone: Option<&str>,
    names: &ScheduleNames<'_>,
    now_ms: u64,
) -> Result<(String, String), Invalid> {
    let reading = Reading {
        dialect: Dialect::Linux,
        zone: timezone,
        start: None,
        now_ms,
    };
    let (_, timezone) = series(expression, names, reading)?;
    if !is_classic(expression) {
        return Err(bad(format!(
            "`{}` must be a Linux crontab line in ASCII, with steps only after * or a range, as in 5-59/15; /v1/tasks accepts more",
            names.line
        )));
    }
    Ok((expression.to_owned(), timezone.to_owned()))
}

/// Reads an expression that matches at some time, and returns it with its time zone. That time may be past, because a stored
/// definition must stay readable. [`first_due`] refuses a new schedule that has no future run as a whole.
fn series<'r>(expression: &str, names: &ScheduleNames<'_>, reading: Reading<'r>) -> Result<(Series, &'r str), Invalid> {
    let (
        ScheduleNames { line, zone },
        Reading {
            dialect,
            zone: timezone,
            now_ms,
            ..
        },
    ) = (names, reading);
    if expression.len() > CRON_BYTES_MAX {
        return Err(bad(format!("`{line}` must have at most {CRON_BYTES_MAX} bytes")));
    }
    let timezone = timezone.unwrap_or(TIMEZONE_DEFAULT);
    if timezone.is_empty() || timezone.len() > TIMEZONE_BYTES_MAX {
        return Err(bad(format!("`{zone}` must have 1 to {TIMEZONE_BYTES_MAX} bytes")));
    }
    let series = Series::parse(expression, timezone, dialect, Seed::default(), now_ms).map_err(|error| {
        // A time zone in the cron expression has priority over the field.
        let field = match &error {
            CronError::UnknownTimezone { name } if name == timezone => zone,
            _ => line,
        };
        bad(format!("`{field}`: {error}"))
    })?;
    // What `~` stands for is known only with the id of the task: the leader checks such a line.
    if let Series::Cron(cron) = &series
        && !expression.contains('~')
        && cron.next_after(now_ms).is_none()
        && cron.next_after(0).is_none()
    {
        return Err(bad(format!("`{line}` never matches: no date has this day and month")));
    }
    Ok((series, timezone))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(json: &str) -> Result<Schedule, Invalid> {
        from_spec(serde_json::from_str(json).expect("a schedule"), 0).map(|(schedule, _)| schedule)
    }

    #[test]
    fn an_interval_that_cannot_be_counted_is_refused_with_its_cause() {
        for (json, cause) in [
            (r#"{"every":"1mo"}"#, "--start-at"),
            (r#"{"any":[{"every":"1mo"}]}"#, "--start-at"),
            (r#"{"every":"1mo","fixed_delay":true}"#, "cannot count in months"),
            (r#"{"every":"81y","start_at":"2027-01-01T00:00:00Z"}"#, "960 months"),
            (r#"{"every":"40000d","timezone":"UTC"}"#, "a duration from 1s"),
            (
                r#"{"every":"1d","timezone":"Europe/Berlin","start_at":"2027-03-28 02:30"}"#,
                "skip",
            ),
        ] {
            let message = schedule(json).expect_err(json).message;
            assert!(message.contains(cause), "{json}: {message}");
        }
    }
}
