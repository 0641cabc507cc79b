//! *Spent* due times: those that a client has skipped or run ahead of time. No change of the schedule or the calendar
//! may make one run again.

use crate::form::schedule::TIMEZONE_DEFAULT;
use crate::reason::Reason;
use crate::task::{Task, TaskState};
use xcron_schedule::{Day, LocalClock, Timetable};

const DAY_MS: u64 = 86_400_000;
/// A due time that is older than this has its date behind it in every zone.
const DATE_OVER_MS: u64 = 3 * DAY_MS;

/// Whether a client has already skipped this due time of `timetable`, or run it early.
pub(crate) fn is_spent(timetable: &Timetable, state: &TaskState, due_ms: u64) -> bool {
    spent(timetable, state).any(|spent_ms| spent_ms == due_ms)
}

/// The first due time from `due_ms` on that a client has neither skipped nor run early.
pub(crate) fn skip_spent_due_times(timetable: &Timetable, state: &TaskState, due_ms: Option<u64>) -> Option<u64> {
    let spent: Vec<u64> = spent(timetable, state).collect();

    let mut due_ms = due_ms?;
    while spent.contains(&due_ms) {
        due_ms = timetable.next_after(due_ms)?;
    }
    Some(due_ms)
}

/// The future due times of a `new` timetable that take the place of spent ones of the task `old`, and are not marked
/// yet. Two due times correspond if each is the only one on the same date in its schedule's zone.
pub(crate) fn moved_within_their_days(
    old: &Task,
    new: &Timetable,
    new_zone: Option<&str>,
    state: &TaskState,
    now_ms: u64,
) -> Vec<u64> {
    let clock = |zone: Option<&str>| LocalClock::new(zone.unwrap_or(TIMEZONE_DEFAULT));
    let (Ok(Some(old_timetable)), Ok(old_clock), Ok(new_clock)) =
        (old.timetable(), clock(old.definition.timezone()), clock(new_zone))
    else {
        return Vec::new();
    };
    if old_timetable.fixed_delay_ms().is_some() || new.fixed_delay_ms().is_some() {
        return Vec::new();
    }

    let marked: Vec<u64> = spent(new, state).collect();
    let mut moved = Vec::new();
    for spent_ms in spent(&old_timetable, state).filter(|spent_ms| spent_ms + DATE_OVER_MS > now_ms) {
        let day = old_clock.day(spent_ms);
        if only_due_time_on(day, &old_timetable, &old_clock) == Some(spent_ms)
            && let Some(due_ms) = only_due_time_on(day, new, &new_clock)
            && due_ms > now_ms
            && !marked.contains(&due_ms)
            && !moved.contains(&due_ms)
        {
            moved.push(due_ms);
        }
    }
    moved
}

fn only_due_time_on(day: Day, timetable: &Timetable, clock: &LocalClock) -> Option<u64> {
    let midnight_ms = u64::try_from(day.0).ok()? * DAY_MS;
    let end_ms = clock.instant_ms(midnight_ms + DAY_MS);

    let due_ms = timetable.next_between(clock.instant_ms(midnight_ms).saturating_sub(1), end_ms)?;
    timetable.next_between(due_ms, end_ms).is_none().then_some(due_ms)
}

fn spent(timetable: &Timetable, state: &TaskState) -> impl Iterator<Item = u64> {
    // Before run tracking, skipped due times were recorded only as outcomes, so check those too.
    let skipped = state.outcomes.iter().filter(|ended| ended.reason == Reason::Asked);
    let all = skipped
        .map(|ended| ended.fire.due_ms)
        .chain(state.tracking.spent_due_times.iter().copied());
    all.filter_map(|due_ms| match timetable.business() {
        Some(business) if !timetable.has(due_ms) => business.moved_to_ms(due_ms),
        _ => Some(due_ms),
    })
}
