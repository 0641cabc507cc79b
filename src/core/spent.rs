//! *Spent* due times: those that a client has skipped, or whose run took place at another time. No change of the
//! schedule or the calendar may make one run again.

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

/// Pairs the due times of a task's old and new schedule. Two due times correspond if each is the only one on the same
/// date in its schedule's zone.
pub(crate) struct SameDays {
    old: Timetable,
    new: Timetable,
    old_clock: LocalClock,
    new_clock: LocalClock,
}

/// The due time of one date, before and after an edit.
#[derive(Clone, Copy)]
pub(crate) struct DuePair {
    pub(crate) old_ms: u64,
    pub(crate) new_ms: u64,
}

impl SameDays {
    /// Returns `None` unless both schedules have set times.
    pub(crate) fn of(old: &Task, new: Timetable, new_zone: Option<&str>) -> Option<Self> {
        let clock = |zone: Option<&str>| LocalClock::new(zone.unwrap_or(TIMEZONE_DEFAULT)).ok();
        let old_timetable = old.timetable().ok()??;
        if old_timetable.fixed_delay_ms().is_some() || new.fixed_delay_ms().is_some() {
            return None;
        }

        Some(Self {
            old: old_timetable,
            new,
            old_clock: clock(old.definition.timezone())?,
            new_clock: clock(new_zone)?,
        })
    }

    /// The due times on the date that `at_ms` has in the old schedule's zone.
    pub(crate) fn on_date_of(&self, at_ms: u64) -> Option<DuePair> {
        let day = self.old_clock.day(at_ms);
        Some(DuePair {
            old_ms: only_due_time_on(day, &self.old, &self.old_clock)?,
            new_ms: only_due_time_on(day, &self.new, &self.new_clock)?,
        })
    }

    /// The new schedule's future due times that take the place of spent ones, and are not marked yet.
    pub(crate) fn successors_of_spent(&self, state: &TaskState, now_ms: u64) -> Vec<u64> {
        let mut moved = Vec::new();
        for spent_ms in spent(&self.old, state).filter(|spent_ms| spent_ms + DATE_OVER_MS > now_ms) {
            if let Some(DuePair { old_ms, new_ms }) = self.on_date_of(spent_ms)
                && old_ms == spent_ms
                && new_ms > now_ms
                && !self.is_marked(state, new_ms)
                && !moved.contains(&new_ms)
            {
                moved.push(new_ms);
            }
        }
        moved
    }

    /// Whether this due time of the new schedule is already spent.
    pub(crate) fn is_marked(&self, state: &TaskState, new_ms: u64) -> bool {
        is_spent(&self.new, state, new_ms)
    }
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
