//! Reads and shows `schedule.every`, and keeps the meaning of a stored interval when a request repeats it.
//!
//! With a time zone, `1d` is a calendar day, and `24h` is elapsed time. But a stored interval of elapsed time may have been
//! created as `1d`, and its author's file or program still says so.

use crate::form::range::duration_within;
use crate::form::schedule::{INTERVAL_MS_MAX, bad, clock, instant_ms};
use crate::task::{Definition, Schedule};
use xcron_schedule::{LocalClock, Series, Step};
use xcron_types::instant::Written;
use xcron_types::json::{Duration, Interval, Invalid, ScheduleTime, must_be};
use xcron_types::limits::INTERVAL_MS_MIN;
use xcron_types::v1 as api;

/// The longest interval in months, which is about as long as [`INTERVAL_MS_MAX`].
const MONTHS_MAX: u32 = 960;

/// Reads the interval `every` of the schedule or entry `given` at `path`. `start` is that of the whole schedule.
pub(super) fn read(
    every: Interval,
    given: &api::Schedule,
    path: &str,
    zone: Option<&str>,
    start: Option<ScheduleTime>,
) -> Result<Schedule, Invalid> {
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
        Interval::Days(days) if zone.is_some() => Step::Days(days),
        Interval::Months(1..=MONTHS_MAX) if origin.is_none() => {
            return Err(bad(format!(
                "`{path}.every` counts months from the first run: set `schedule.start_at` (--start-at) to its date and time"
            )));
        }
        Interval::Months(months @ 1..=MONTHS_MAX) => Step::Months(months),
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

/// Shows an interval of elapsed time. It is shown in days unless calendar days in `zone` would differ.
pub(super) fn show_exact(interval_ms: u64, zone: Option<&str>) -> Interval {
    let length = Duration::from_millis(interval_ms);
    match Interval::whole_days(length) {
        Some(days) if !has_clock_changes(zone) => days,
        _ => Interval::Exact(length),
    }
}

pub(super) fn show_step(step: Step) -> Interval {
    match step {
        Step::Days(days) => Interval::Days(days),
        Step::Months(months) => Interval::Months(months),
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

/// Makes `schedule` readable for the previous release, which counts only elapsed time. Fails if that would move a run.
pub fn for_previous_release(schedule: &mut Schedule) -> Result<(), Invalid> {
    for entry in schedule.entries_mut() {
        let Schedule::EveryLocal { timezone, .. } = &*entry else {
            continue;
        };

        match as_exact(entry) {
            Some(exact) if !has_clock_changes(timezone.as_deref()) => *entry = exact,
            _ => {
                return Err(bad(
                    "`schedule.every` can count calendar days and months only after the last node is upgraded: until \
                     then, write hours, such as 24h",
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::form::schedule::from_spec;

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

    #[test]
    fn the_previous_release_gets_only_intervals_that_it_counts_alike() {
        for (every, zone, is_accepted) in [
            ("1d", "Asia/Shanghai", true),
            ("24h", "Europe/Berlin", true),
            ("1d", "Europe/Berlin", false),
            ("1mo", "UTC", false),
        ] {
            let json = format!(r#"{{"every":"{every}","timezone":"{zone}","start_at":"2027-01-01"}}"#);
            let mut schedule = schedule(&json).expect("valid");
            assert_eq!(for_previous_release(&mut schedule).is_ok(), is_accepted, "{json}");
            assert_eq!(schedule.has_local_interval(), !is_accepted, "{json}");
        }
    }
}
