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

/// A calendar with its earlier versions, as one task sees it.
pub(super) struct CalendarHistory<'a> {
    pub(super) calendar: &'a Calendar,
    pub(super) clock: &'a LocalClock,
    /// When the task was created, or 0 if the task is deleted or has lost its `period`, so that only its period ledger
    /// remains.
    pub(super) created_ms: u64,
}

impl CalendarHistory<'_> {
    /// Whether the task must still process the date `index`, which has no period in the ledger yet. Considers both the
    /// current calendar and the version in force on that date.
    pub(super) fn must_process(&self, ledger: &PeriodLedger, index: u32) -> bool {
        let day = Day(index.into());
        let current = &self.calendar.days;
        let is_business_day_now = current.has(day);
        if !is_business_day_now {
            return false;
        }

        // Once the task has moved past a date, only listing it in `workdays` makes it owed.
        if current.workdays.binary_search(&day).is_ok() {
            return true;
        }
        if index < ledger.next {
            return false;
        }

        // A new ledger judges past dates by the calendar as it was when the task was created. A re-created task
        // continues an older ledger, so earlier calendar versions still count.
        let began_ms = if ledger.is_from_earlier_task() {
            0
        } else {
            // `as_of` sees only the changes before the given time, so add 1 to include one made at the creation.
            self.created_ms + 1
        };
        let local_midnight_ms = (u64::from(index) + 1) * 86_400_000;
        let day_end_ms = self.clock.instant_ms(local_midnight_ms);

        let was_business_day = self.calendar.as_of(day_end_ms.max(began_ms)).has(day);
        let was_holiday_before_import = imported_holidays(ledger).binary_search(&index).is_ok();
        was_business_day && !was_holiday_before_import
    }
}

fn imported_holidays(ledger: &PeriodLedger) -> &[u32] {
    ledger
        .metadata
        .as_ref()
        .map_or(&[], |metadata| &metadata.former_holidays)
}

/// Lists, for an export, the dates that need no run because they were holidays at the time, although the current
/// calendar makes them business days. Omits dates before `ledger.next`, which the task has already moved past.
///
/// Only a task whose periods are business days has a calendar `history`, so each period index here is a day number.
pub(super) fn former_holidays(ledger: &PeriodLedger, history: Option<CalendarHistory<'_>>) -> Vec<String> {
    let mut dates: BTreeSet<u32> = imported_holidays(ledger).iter().copied().collect();

    if let Some(history) = history {
        // Only dates up to the calendar's last change can have passed under an earlier version.
        let last_change = ledger.unit.index(Day::at(history.calendar.since_ms));
        let earliest = last_change.saturating_sub(FORMER_HOLIDAYS_MAX).max(ledger.next);
        for index in earliest..=last_change {
            let is_business_day_now = history.calendar.days.has(Day(index.into()));
            if is_business_day_now && !history.must_process(ledger, index) {
                dates.insert(index);
            }
        }
    }

    let ahead = dates.range(ledger.next..).take(FORMER_HOLIDAYS_MAX as usize);
    ahead.map(|index| ledger.unit.label(*index)).collect()
}
