//! Decides which business days a task with `period` must still process when its calendar has changed.
//!
//! Calendars often lose their past holidays when a new year is imported. Such a *former holiday* is a business day in
//! today's calendar, but needs a run only if it is listed in `workdays`. A cluster recognises former holidays by the
//! calendar's earlier versions. An export has only today's version, so each exported ledger lists its own former
//! holidays.

use std::collections::BTreeSet;

use crate::features::periods::ledger::PeriodLedger;
use xcron_schedule::{Calendar, Day, LocalClock};

/// Maximum number of former holidays in a task's exported record of periods. These are past dates that were holidays at
/// the time, but which the calendar no longer lists. A calendar remembers fewer past days than this, so none is lost.
pub(super) const FORMER_HOLIDAYS_MAX: u32 = 500;

const DAY_MS: u64 = 86_400_000;

/// A calendar with its earlier versions, as one task sees it.
pub(super) struct CalendarHistory<'a> {
    pub(super) calendar: &'a Calendar,
    pub(super) clock: &'a LocalClock,
    /// When the task was created, or 0 if the task is deleted or has lost its `period`, so that only its period ledger
    /// remains.
    pub(super) created_ms: u64,
}

impl CalendarHistory<'_> {
    /// Whether the period `index`, which has had no run, needs one. With business days, a period's index is the number
    /// of its calendar day.
    ///
    /// Calendars often lose their past holidays when a new year is imported. A date that was a holiday at the time
    /// therefore needs no run, unless the calendar now lists it explicitly in `workdays`.
    pub(super) fn must_process(&self, ledger: &PeriodLedger, index: u32) -> bool {
        let day = Day(index.into());
        let current = &self.calendar.days;
        let is_business_day_now = current.has(day);
        if !is_business_day_now {
            return false;
        }

        let is_explicit_workday = current.workdays.binary_search(&day).is_ok();
        if is_explicit_workday {
            return true;
        }

        // The schedule has passed this date without giving it a run, so it must have been a day off then.
        if ledger.has_schedule_reached(index) {
            return false;
        }

        // The schedule has not reached the date. But a paused schedule lags behind, so the date may be in the past.
        // Look up what the calendar said on that day.
        self.was_business_day_at_the_time(ledger, index)
    }

    /// Whether the date `index` was a business day in the calendar version that was in force at the end of that date.
    fn was_business_day_at_the_time(&self, ledger: &PeriodLedger, index: u32) -> bool {
        // A business day's index is its number of days since 1970.
        let next_local_midnight_ms = (u64::from(index) + 1) * DAY_MS;
        let day_end_ms = self.clock.instant_ms(next_local_midnight_ms);
        let version = self
            .calendar
            .as_of(day_end_ms.max(self.oldest_relevant_version_ms(ledger)));

        // An import lacks the earlier calendar versions, and lists their holidays instead.
        let was_business_day = version.has(Day(index.into()));
        let was_holiday_before_import = imported_holidays(ledger).binary_search(&index).is_ok();
        was_business_day && !was_holiday_before_import
    }

    /// The time of the oldest calendar version that applies to the task. That is the version at the task's creation,
    /// unless the task continues the ledger of a deleted one, in which case all versions apply.
    fn oldest_relevant_version_ms(&self, ledger: &PeriodLedger) -> u64 {
        if ledger.is_from_earlier_task() {
            0
        } else {
            // `Calendar::as_of` sees only changes before the given time. Add 1 to include one made at the creation.
            self.created_ms + 1
        }
    }
}

fn imported_holidays(ledger: &PeriodLedger) -> &[u32] {
    ledger
        .metadata
        .as_ref()
        .map_or(&[], |metadata| &metadata.former_holidays)
}

/// Lists the ledger's *former holidays* for an export. These dates need no run because they were holidays at the time,
/// although the current calendar makes them business days.
///
/// `history` is `None` unless the task's periods are business days.
pub(super) fn former_holidays(ledger: &PeriodLedger, history: Option<CalendarHistory<'_>>) -> Vec<String> {
    let mut dates: BTreeSet<u32> = imported_holidays(ledger).iter().copied().collect();
    if let Some(history) = history {
        dates.extend(holidays_of_earlier_versions(ledger, &history));
    }

    // The importing cluster needs only the dates that the schedule has not reached yet.
    let unreached = dates.range(ledger.next..).take(FORMER_HOLIDAYS_MAX as usize);
    unreached.map(|index| ledger.unit.label(*index)).collect()
}

/// The recent dates that the schedule has not reached, and that are business days now but were holidays at the time.
fn holidays_of_earlier_versions(ledger: &PeriodLedger, history: &CalendarHistory<'_>) -> impl Iterator<Item = u32> {
    // Only dates up to the calendar's last change can have passed under an earlier version.
    let last_change = ledger.unit.index(Day::at(history.calendar.since_ms));
    let earliest = last_change.saturating_sub(FORMER_HOLIDAYS_MAX).max(ledger.next);

    (earliest..=last_change).filter(move |&index| {
        let is_business_day_now = history.calendar.days.has(Day(index.into()));
        is_business_day_now && !history.must_process(ledger, index)
    })
}
