//! Checks the schedule of a task in a request, and converts it.

use crate::form::range::{duration_within, integer_within};
use crate::schedule::{Cron, CronError, Timetable};
use crate::task::{Bounds, Exclusion, Schedule};
use xcron_types::instant::duration;
use xcron_types::json::{Fault, Invalid, Timestamp, malformed, must_be};
use xcron_types::limits::{
    CRON_BYTES_MAX, EXCLUSIONS_MAX, INSTANT_MS_MAX, INTERVAL_MS_MIN, JITTER_MS_MAX, SCHEDULES_MAX, TIMEZONE_BYTES_MAX,
};
use xcron_types::task as api;

/// The time zone of a cron expression without one.
pub const TIMEZONE_DEFAULT: &str = "UTC";
/// Longest `after` and `every`, in milliseconds: about 80 years.
pub const INTERVAL_MS_MAX: u64 = INSTANT_MS_MAX / 100;

/// Checks the field `schedule` of a request.
pub fn read(given: api::Schedule, now_ms: u64) -> Result<(Schedule, Bounds), Invalid> {
    let schedule = kind(&given, "schedule", now_ms)?
        .ok_or_else(|| malformed("`schedule` must have exactly one of `cron`, `at`, `after`, `every` and `any`"))?;
    let api::Schedule {
        cron: _,
        timezone: _,
        at: _,
        after: _,
        every: _,
        anchor: _,
        any: _,
        start_at,
        end_at,
        max_runs,
        exclude,
        jitter,
    } = given;
    let recurring_only = [
        ("start_at", start_at.is_some()),
        ("end_at", end_at.is_some()),
        ("max_runs", max_runs.is_some()),
        ("exclude", exclude.is_some()),
    ];
    if let Some((name, _)) = recurring_only.iter().find(|(_, is_given)| *is_given)
        && !schedule.is_periodic()
    {
        return Err(malformed(format!(
            "`schedule.{name}` requires a recurring schedule: `cron`, `every` or `any`"
        )));
    }
    let exclusion = |given, path: &str| exclusion(given, path, zone_of(&schedule), now_ms);
    let bounds = Bounds {
        start_ms: start_at.map(Timestamp::as_millis),
        end_ms: end_at.map(Timestamp::as_millis),
        runs_max: integer_within("schedule.max_runs", max_runs, 1..=u32::MAX)?.unwrap_or(0),
        exclude: exclude.map_or(Ok(Vec::new()), |list| each(list, "exclude", EXCLUSIONS_MAX, exclusion))?,
        jitter_ms: duration_within("schedule.jitter", jitter, 0..=JITTER_MS_MAX)?.unwrap_or(0),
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

/// Reads the one field that says what kind of schedule it is, and those that belong to it. `None` if there is no such field, or if
/// there are several.
fn kind(given: &api::Schedule, path: &str, now_ms: u64) -> Result<Option<Schedule>, Invalid> {
    let api::Schedule {
        cron,
        timezone,
        at,
        after,
        every,
        anchor,
        any,
        ..
    } = given;
    let kinds = [
        cron.is_some(),
        at.is_some(),
        after.is_some(),
        every.is_some(),
        any.is_some(),
    ];
    if kinds.into_iter().filter(|is_given| *is_given).count() != 1 {
        return Ok(None);
    }
    if timezone.is_some() && cron.is_none() {
        return Err(malformed(format!(
            "`{path}.timezone` requires `{path}.cron`; a timestamp has its own offset"
        )));
    }
    if anchor.is_some() && every.is_none() {
        return Err(malformed(format!("`{path}.anchor` requires `{path}.every`")));
    }
    if let Some(after_ms) = duration_within(format_args!("{path}.after"), *after, 0..=INTERVAL_MS_MAX)? {
        return Ok(Some(Schedule::After { after_ms }));
    }
    if let Some(interval_ms) = duration_within(format_args!("{path}.every"), *every, INTERVAL_MS_MIN..=INTERVAL_MS_MAX)?
    {
        let anchor_ms = anchor.map(Timestamp::as_millis);
        return Ok(Some(Schedule::Every { interval_ms, anchor_ms }));
    }
    if let Some(line) = cron {
        let (expression, timezone) = cron_at(path, line, timezone.as_deref(), now_ms)?;
        return Ok(Some(Schedule::Cron { expression, timezone }));
    }
    if let Some(list) = any {
        let entry = |entry: api::ScheduleEntry, path: &str| {
            kind(&entry.into(), path, now_ms)?
                .ok_or_else(|| malformed(format!("`{path}` must have exactly one of `cron`, `every` and `at`")))
        };
        return Ok(Some(Schedule::Any(each(list.clone(), "any", SCHEDULES_MAX, entry)?)));
    }
    Ok(at.map(|at| Schedule::Once { at_ms: at.as_millis() }))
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

fn exclusion(given: api::Exclusion, path: &str, zone: &str, now_ms: u64) -> Result<Exclusion, Invalid> {
    let api::Exclusion {
        cron,
        timezone,
        from,
        to,
    } = given;
    match (cron, from, to) {
        (Some(line), None, None) => {
            let (expression, timezone) = cron_at(path, &line, timezone.as_deref().or(Some(zone)), now_ms)?;
            Ok(Exclusion::Cron { expression, timezone })
        }
        (None, Some(from), Some(to)) if from < to && timezone.is_none() => Ok(Exclusion::Span {
            from_ms: from.as_millis(),
            end_ms: to.as_millis(),
        }),
        _ => Err(malformed(format!(
            "`{path}` must have either `cron`, or `from` and a later `to`"
        ))),
    }
}

/// Checks `cron` and `timezone` of the object at this path.
fn cron_at(path: &str, line: &str, timezone: Option<&str>, now_ms: u64) -> Result<(String, String), Invalid> {
    let names = ScheduleNames {
        line: &[path, ".cron"].concat(),
        zone: &[path, ".timezone"].concat(),
    };
    if line.is_empty() {
        return Err(bad(format!("`{}` must be a cron expression", names.line)));
    }
    crontab(line, timezone, &names, now_ms)
}

/// The time zone of the first cron expression. Exclusions without one of their own have it too.
fn zone_of(schedule: &Schedule) -> &str {
    match schedule {
        Schedule::Cron { timezone, .. } => timezone,
        Schedule::Any(list) => {
            let crontab = list.iter().find(|one| matches!(one, Schedule::Cron { .. }));
            crontab.map_or(TIMEZONE_DEFAULT, zone_of)
        }
        _ => TIMEZONE_DEFAULT,
    }
}

fn is_in_seconds(schedule: &Schedule) -> bool {
    let is_whole = |ms: &u64| ms.is_multiple_of(1_000);
    match schedule {
        Schedule::Once { at_ms } => is_whole(at_ms),
        // An anchor is rounded down.
        Schedule::Every { interval_ms, .. } => is_whole(interval_ms),
        Schedule::Any(list) => list.iter().all(is_in_seconds),
        Schedule::Cron { .. } | Schedule::After { .. } => true,
    }
}

/// The first due time after `after_ms`. Refuses a schedule without one, and a jitter that is not below the shortest interval.
pub fn first_due(timetable: Option<&Timetable>, bounds: &Bounds, after_ms: u64) -> Result<u64, String> {
    let first = timetable.and_then(|timetable| Some((timetable, timetable.next_after(after_ms)?)));
    let (timetable, due_ms) = first.ok_or_else(|| {
        let why = if bounds.exclude.is_empty() {
            "the schedule has no future runs"
        } else {
            "`schedule.exclude` excludes all future runs"
        };
        why.to_owned()
    })?;
    if bounds.jitter_ms > 0
        && let Some(gap_ms) = timetable
            .shortest_gap_ms(due_ms)
            .filter(|gap_ms| *gap_ms <= bounds.jitter_ms)
    {
        return Err(format!(
            "`schedule.jitter` must be shorter than the time between two runs, which is {}",
            duration(gap_ms)
        ));
    }
    Ok(due_ms)
}

fn bad(message: impl Into<String>) -> Invalid {
    Invalid::new(Fault::BadSchedule, message)
}

/// The names of the fields of a cron schedule, for messages: `/xcron/` and `/v1/` differ in them.
pub struct ScheduleNames<'a> {
    pub line: &'a str,
    pub zone: &'a str,
}

/// Checks a cron expression, which must match after `now_ms`, and its time zone. Returns both.
pub fn crontab(
    expression: &str,
    timezone: Option<&str>,
    names: &ScheduleNames<'_>,
    now_ms: u64,
) -> Result<(String, String), Invalid> {
    let ScheduleNames { line, zone } = names;
    if expression.len() > CRON_BYTES_MAX {
        return Err(bad(format!("`{line}` must have at most {CRON_BYTES_MAX} bytes")));
    }
    let timezone = timezone.unwrap_or(TIMEZONE_DEFAULT);
    if timezone.is_empty() || timezone.len() > TIMEZONE_BYTES_MAX {
        return Err(bad(format!("`{zone}` must have 1 to {TIMEZONE_BYTES_MAX} bytes")));
    }
    let cron = Cron::parse(expression, timezone).map_err(|error| {
        // A time zone in the cron expression has priority over the field.
        let field = match &error {
            CronError::UnknownTimezone { name } if name == timezone => zone,
            _ => line,
        };
        bad(format!("`{field}`: {error}"))
    })?;
    // What `~` stands for is known only with the id of the task: the leader checks such a line.
    if !expression.contains('~') && cron.next_after(now_ms).is_none() {
        return Err(bad(format!("`{line}` never matches: no date has this day and month")));
    }
    Ok((expression.to_owned(), timezone.to_owned()))
}
