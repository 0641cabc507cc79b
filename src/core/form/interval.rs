//! Shows `schedule.every`, finds the start and the zone that an interval of days is meant to have, and keeps the meaning
//! of a stored interval when a request repeats it.
//!
//! With a time zone, `1d` is a calendar day, and `24h` is elapsed time. But a stored interval of elapsed time may have been
//! created as `1d`, and its author's file or program still says so.

use crate::form::json::value_at;
use crate::task::{Definition, Schedule};
use xcron_schedule::{Cron, LocalClock, LocalStep, Rhythm, Seed, Series, Timetable, zone_of_offset};
use xcron_types::instant::Written;
use xcron_types::json::{Duration, Fault, Interval, Invalid, ScheduleTime};

/// The start of an interval, as the request states it in `anchor` or `start_at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TypedStart {
    Omitted,
    /// The start of days or months has an offset other than that of UTC.
    WithOffset {
        at_ms: u64,
        minutes: i16,
    },
    Other,
}

impl TypedStart {
    pub(super) fn of(request: &str) -> Self {
        let Some(start) = value_at(request, "schedule.anchor").or_else(|| value_at(request, "schedule.start_at"))
        else {
            return Self::Omitted;
        };

        let every = value_at(request, "schedule.every").map(serde_json::from_str);
        let is_elapsed_time = matches!(every, Some(Ok(Interval::Exact(_))));
        match serde_json::from_str(start) {
            Ok(ScheduleTime(Written::Offset(at_ms, minutes))) if !is_elapsed_time => {
                Self::WithOffset { at_ms, minutes }
            }
            _ => Self::Other,
        }
    }
}

/// Whether the entry is an interval of whole days or months, and no fixed delay.
pub(super) fn counts_days(entry: &Schedule) -> bool {
    let is_whole_days = |length_ms| Interval::whole_days(Duration::from_millis(length_ms)).is_some();
    matches!(entry, Schedule::EveryLocal { .. }) || exact_length_ms(entry).is_some_and(is_whole_days)
}

/// Gives an interval of days or months the zone of its typed start, or else the start of the `stored` schedule.
pub(super) fn take_start(
    new: &mut Definition,
    stored: Option<&Definition>,
    start: TypedStart,
    now_ms: u64,
) -> Result<(), Invalid> {
    if !new.schedule.entries().iter().any(counts_days) {
        return Ok(());
    }

    match (start, stored) {
        (TypedStart::WithOffset { at_ms, minutes }, _) if new.timezone().is_none() => {
            let is_stored_in_utc = stored.is_some_and(|stored| {
                let starts_then = anchor_ms(&stored.schedule).or(stored.bounds.start_ms) == Some(at_ms);
                starts_then && stored.timezone().is_none() && stored.schedule.entries().iter().any(counts_days)
            });
            if !is_stored_in_utc {
                take_zone_of_offset(new, at_ms, minutes)?;
            }
        }
        (TypedStart::Omitted, Some(stored)) => {
            let inherited_ms = inherited_anchor_ms(stored, new, now_ms);
            if let Schedule::Every { anchor_ms, .. } | Schedule::EveryLocal { anchor_ms, .. } = &mut new.schedule {
                *anchor_ms = anchor_ms.or(inherited_ms);
            }
        }
        _ => {}
    }
    Ok(())
}

fn take_zone_of_offset(new: &mut Definition, at_ms: u64, minutes: i16) -> Result<(), Invalid> {
    let Some(zone) = zone_of_offset(minutes, at_ms) else {
        let start = ScheduleTime(Written::Offset(at_ms, minutes));
        let message = format!(
            "`schedule.timezone` is required, because the offset of {start} does not say when the clocks change, and so at \
             which hour later runs are due: name the zone (--tz), such as Europe/Berlin or UTC"
        );
        return Err(Invalid::new(Fault::BadSchedule, message));
    };

    for entry in new.schedule.entries_mut() {
        if let Schedule::EveryLocal { timezone, .. } = entry {
            timezone.get_or_insert_with(|| zone.as_str().into());
        }
    }
    new.bounds.timezone = Some(zone.into());
    Ok(())
}

fn anchor_ms(schedule: &Schedule) -> Option<u64> {
    match schedule {
        Schedule::Every { anchor_ms, .. } | Schedule::EveryLocal { anchor_ms, .. } if counts_days(schedule) => {
            *anchor_ms
        }
        _ => None,
    }
}

/// The time from which an interval counts if it replaces `stored` without a start: the stored anchor, or the latest
/// time of the stored cron expression. So `0 9 * * FRI` stays on Fridays at 09:00 as `every: 2w`.
fn inherited_anchor_ms(stored: &Definition, new: &Definition, now_ms: u64) -> Option<u64> {
    let Some((expression, stored_zone)) = stored.schedule.lines().next() else {
        return anchor_ms(&stored.schedule);
    };

    let zone = new.timezone().unwrap_or(stored_zone);
    let cron = Cron::in_dialect(expression, zone, stored.bounds.dialect, Seed::default()).ok()?;
    Timetable::new(Rhythm::Single(Series::Cron(cron))).previous(now_ms + 1)
}

/// Shows an interval of elapsed time. It is shown in days unless calendar days in `zone` would differ.
pub(super) fn show_exact(interval_ms: u64, zone: Option<&str>) -> Interval {
    let length = Duration::from_millis(interval_ms);
    match Interval::whole_days(length) {
        Some(days) if !has_clock_changes(zone) => days,
        _ => Interval::Exact(length),
    }
}

pub(super) fn show_step(step: LocalStep) -> Interval {
    match step {
        LocalStep::Days(days) => Interval::Days(days),
        LocalStep::Months(months) => Interval::Months(months),
    }
}

fn has_clock_changes(zone: Option<&str>) -> bool {
    zone.is_some_and(|zone| LocalClock::new(zone).is_ok_and(|clock| clock.changes_regularly()))
}

/// Turns an interval of calendar days into one of 24-hour days. `None` for any other entry.
fn as_exact(entry: &Schedule) -> Option<Schedule> {
    let Schedule::EveryLocal { step, anchor_ms, .. } = entry else {
        return None;
    };
    Some(Schedule::Every {
        interval_ms: show_step(*step).duration()?.as_millis(),
        anchor_ms: *anchor_ms,
    })
}

/// The length of an interval that is neither a fixed delay nor counted in the calendar.
fn exact_length_ms(entry: &Schedule) -> Option<u64> {
    match entry {
        Schedule::Every { interval_ms, .. } if !entry.is_fixed_delay() => Some(*interval_ms),
        _ => None,
    }
}

/// Lets days in `new` have 24 hours if they repeat such an interval of the `stored` task, with its start and zone.
pub(super) fn keep_exact_days(new: &mut Definition, stored: &Definition) {
    if new.bounds.start_ms != stored.bounds.start_ms
        || new.bounds.timezone != stored.bounds.timezone
        || stored.schedule.has_local_interval()
    {
        return;
    }

    let stored_ms: Vec<u64> = stored.schedule.entries().iter().filter_map(exact_length_ms).collect();
    for entry in new.schedule.entries_mut() {
        if let Some(exact) = as_exact(entry)
            && exact_length_ms(&exact).is_some_and(|length_ms| stored_ms.contains(&length_ms))
        {
            *entry = exact;
        }
    }
}

/// Restores the calendar days of the `stored` task, if a client has written them back as their length in milliseconds.
pub(super) fn keep_calendar_days(new: &mut Definition, stored: &Definition) {
    if new.bounds.timezone == stored.bounds.timezone && as_exact(&stored.schedule).as_ref() == Some(&new.schedule) {
        new.schedule.clone_from(&stored.schedule);
    }
}
