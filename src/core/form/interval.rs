//! Shows `schedule.every`, and keeps the meaning of a stored interval when a request repeats it.
//!
//! With a time zone, `1d` is a calendar day, and `24h` is elapsed time. But a stored interval of elapsed time may have been
//! created as `1d`, and its author's file or program still says so.

use crate::task::{Definition, Schedule};
use xcron_schedule::{LocalClock, LocalStep};
use xcron_types::json::{Duration, Interval};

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
