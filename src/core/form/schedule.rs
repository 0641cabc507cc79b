//! Reads when a task is due.

use crate::form::fields::Fields;
use crate::form::invalid::{Fault, Invalid, malformed};
use crate::form::task::{EXCLUSION, INTERVAL_MS_MAX, LISTED, SCHEDULE};
use crate::schedule::{Cron, CronError, Timetable};
use crate::task::{Bounds, Exclusion, Schedule};
use xcron_types::instant::{duration, instant_ms};
use xcron_types::limits::{
    CRON_BYTES_MAX, EXCLUSIONS_MAX, INTERVAL_MS_MIN, JITTER_MS_MAX, SCHEDULES_MAX, TIMEZONE_BYTES_MAX,
};

/// The time zone of a crontab line without one.
pub const TIMEZONE_DEFAULT: &str = "UTC";

/// Reads `schedule` of a task.
pub fn read_schedule(task: &Fields<'_>, now_ms: u64) -> Result<(Schedule, Bounds), Invalid> {
    let missing = "`schedule` must have one of `cron` (a crontab line), `at` (an RFC 3339 instant), `after` and `every` (durations) and \
                   `any` (a list of schedules), and only one of them";
    let fields = task
        .object("schedule", "schedule.", &SCHEDULE)?
        .ok_or_else(|| malformed(missing))?;
    let schedule = read_kind(&fields, now_ms)?.ok_or_else(|| malformed(missing))?;
    let periodic = ["start_at", "end_at", "max_runs", "exclude"];
    if let Some(name) = periodic.iter().find(|name| fields.raw(name).is_some())
        && !schedule.is_periodic()
    {
        return Err(malformed(format!(
            "`schedule.{name}` belongs to `schedule.cron`, `schedule.every` and `schedule.any`"
        )));
    }
    let bounds = Bounds {
        start_ms: fields.instant_ms("start_at")?,
        end_ms: fields.instant_ms("end_at")?,
        runs_max: fields
            .integer("max_runs", 1..=u32::MAX.into())?
            .map_or(0, |runs| u32::try_from(runs).unwrap_or(u32::MAX)),
        exclude: read_exclusions(&fields, &schedule, now_ms)?,
        jitter_ms: fields.duration_ms("jitter", 0..=JITTER_MS_MAX)?.unwrap_or(0),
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

/// Reads a schedule from the one field that says what kind it is, and from those that belong to it. `None` if there is no such
/// field, or if there are several.
fn read_kind(fields: &Fields<'_>, now_ms: u64) -> Result<Option<Schedule>, Invalid> {
    let kinds = ["cron", "at", "after", "every", "any"];
    let mut given = kinds.into_iter().filter(|name| fields.raw(name).is_some());
    let (Some(kind), None) = (given.next(), given.next()) else {
        return Ok(None);
    };
    for (name, owner, hint) in [
        ("timezone", "cron", "; an instant carries its own offset"),
        ("anchor", "every", ""),
    ] {
        if kind != owner && fields.raw(name).is_some() {
            let (name, owner) = (fields.path_of(name), fields.path_of(owner));
            return Err(malformed(format!("`{name}` belongs to `{owner}`{hint}")));
        }
    }
    if let Some(after_ms) = fields.duration_ms("after", 0..=INTERVAL_MS_MAX)? {
        return Ok(Some(Schedule::After { after_ms }));
    }
    if let Some(interval_ms) = fields.duration_ms("every", INTERVAL_MS_MIN..=INTERVAL_MS_MAX)? {
        let anchor_ms = fields.instant_ms("anchor")?;
        return Ok(Some(Schedule::Every { interval_ms, anchor_ms }));
    }
    if let Some(at) = fields.text("at")? {
        let at_ms = instant_ms(&at).ok_or_else(|| {
            let name = fields.path_of("at");
            bad(format!(
                "`{name}` must be an RFC 3339 instant of 1970 to 9999, such as 2026-03-01T08:00:00Z"
            ))
        })?;
        return Ok(Some(Schedule::Once { at_ms }));
    }
    if let Some(list) = fields.objects("any", SCHEDULES_MAX, &LISTED)? {
        let read = |fields: &Fields<'_>| {
            let missing = || malformed(format!("`{}` must have one of `cron`, `every` and `at`", fields.path()));
            read_kind(fields, now_ms)?.ok_or_else(missing)
        };
        return list
            .iter()
            .map(read)
            .collect::<Result<_, _>>()
            .map(Schedule::Any)
            .map(Some);
    }
    let (expression, timezone) = read_crontab(fields, TIMEZONE_DEFAULT, now_ms)?;
    Ok(Some(Schedule::Cron { expression, timezone }))
}

fn read_exclusions(fields: &Fields<'_>, schedule: &Schedule, now_ms: u64) -> Result<Vec<Exclusion>, Invalid> {
    let list = fields
        .objects("exclude", EXCLUSIONS_MAX, &EXCLUSION)?
        .unwrap_or_default();
    let read = |fields: &Fields<'_>| {
        let span = (fields.instant_ms("from")?, fields.instant_ms("to")?);
        let has_zone = fields.raw("timezone").is_some();
        match (fields.raw("cron"), span) {
            (Some(_), (None, None)) => {
                let (expression, timezone) = read_crontab(fields, zone_of(schedule), now_ms)?;
                Ok(Exclusion::Cron { expression, timezone })
            }
            (None, (Some(from_ms), Some(end_ms))) if from_ms < end_ms && !has_zone => {
                Ok(Exclusion::Span { from_ms, end_ms })
            }
            _ => Err(malformed(format!(
                "`{}` must be a `cron` line, or a span `from` one instant `to` a later one",
                fields.path()
            ))),
        }
    };
    list.iter().map(read).collect()
}

/// The time zone of the first crontab line. Exclusions without one of their own have it too.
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
            "the schedule never fires again"
        } else {
            "`schedule.exclude` passes over every due time that the schedule has left"
        };
        why.to_owned()
    })?;
    if bounds.jitter_ms > 0
        && let Some(gap_ms) = timetable
            .shortest_gap_ms(due_ms)
            .filter(|gap_ms| *gap_ms <= bounds.jitter_ms)
    {
        return Err(format!(
            "`schedule.jitter` must be shorter than the time between two due times, which is {} here",
            duration(gap_ms)
        ));
    }
    Ok(due_ms)
}

/// Line and time zone of the fields `cron` and `timezone`.
fn read_crontab(fields: &Fields<'_>, zone: &str, now_ms: u64) -> Result<(String, String), Invalid> {
    let names = ScheduleNames {
        line: &fields.path_of("cron"),
        zone: &fields.path_of("timezone"),
    };
    let line = fields.text("cron")?.unwrap_or_default();
    if line.is_empty() {
        return Err(bad(format!("`{}` must be a crontab line", names.line)));
    }
    let timezone = fields.text("timezone")?;
    crontab(&line, timezone.as_deref().or(Some(zone)), &names, now_ms)
}

fn bad(message: impl Into<String>) -> Invalid {
    Invalid::new(Fault::BadSchedule, message)
}

/// The names of the fields of a crontab schedule, for error texts: `/xcron/` and `/v1/` differ in them.
pub struct ScheduleNames<'a> {
    pub line: &'a str,
    pub zone: &'a str,
}

/// Checks a crontab line, which must match after `now_ms`, and its time zone. Returns both.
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
        // A time zone in the crontab line has priority over the field.
        let field = match &error {
            CronError::UnknownTimezone { name } if name == timezone => zone,
            _ => line,
        };
        bad(format!("`{field}`: {error}"))
    })?;
    // What `~` stands for is known only with the id of the task: the leader checks such a line.
    if !expression.contains('~') && cron.next_after(now_ms).is_none() {
        return Err(bad(format!("`{line}` never fires: no date has this day and month")));
    }
    Ok((expression.to_owned(), timezone.to_owned()))
}
