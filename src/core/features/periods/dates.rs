//! Maps due times to periods, and periods to their start and end times. Only leaders compute these, because replicas
//! must not depend on time zone data.

use crate::features::periods::holidays::CalendarHistory;
use crate::features::periods::ledger::{Entry, Mark, ParentStatus, PeriodLedger, Stage};
use crate::features::periods::rule::PeriodRule;
use crate::op::period::{DuePeriods, LedgerPosition};
use crate::task::{FireKey, Task, TaskState};
use xcron_schedule::period::Unit;
use xcron_schedule::{Calendar, Day, LocalClock, Timetable, steps};
use xcron_types::limits::PERIODS_UNFINISHED_MAX;

/// Maximum number of due times to examine when searching for the one that opens a given period.
const DUES_SEARCHED: usize = 64;
/// Maximum number of periods to examine when searching past days off for a business day: a year of days.
pub(super) const PERIODS_SEARCHED: u32 = 366;

pub struct Dates<'t> {
    pub(crate) rule: &'t PeriodRule,
    pub(super) timetable: Option<Timetable>,
    pub(super) clock: LocalClock,
    created_ms: u64,
    /// The task's calendar. `None` unless the periods are business days.
    business_calendar: Option<&'t Calendar>,
    end_at_ms: Option<u64>,
}

impl<'t> Dates<'t> {
    /// Prepares the date calculations for `task`. Returns `None` if the task has no `period`, or if it names a calendar
    /// whose dates the caller has not loaded into the definition's `attached` field.
    pub fn of(task: &'t Task) -> Option<Self> {
        let definition = &task.definition;
        let rule = definition.period.as_deref()?;
        let business_calendar = match &definition.bounds.calendar {
            Some(calendar) if rule.unit == Unit::BusinessDay => calendar.attached.as_deref(),
            _ => None,
        };

        Some(Self {
            rule,
            created_ms: task.created_ms,
            // This fails if the calendar is not loaded.
            timetable: task.timetable().ok()?,
            clock: LocalClock::new(definition.timezone().unwrap_or("UTC")).ok()?,
            business_calendar,
            end_at_ms: definition.bounds.end_ms,
        })
    }

    /// Whether `index` is a period under the current calendar. False only for a day off of a business-day task.
    pub(super) fn is_in_calendar(&self, index: u32) -> bool {
        self.business_calendar
            .is_none_or(|calendar| calendar.days.has(Day(index.into())))
    }

    pub(super) fn is_day_off(&self, index: u32) -> bool {
        !self.is_in_calendar(index)
    }

    /// Whether the period `index`, for which no run has been created yet, needs one. Always true unless the task's
    /// calendar makes it a day off.
    pub(crate) fn must_process(&self, ledger: &PeriodLedger, index: u32) -> bool {
        self.history().is_none_or(|history| history.must_process(ledger, index))
    }

    /// The task's calendar with its earlier versions. `None` unless the periods are business days.
    pub(super) fn history(&self) -> Option<CalendarHistory<'_>> {
        Some(CalendarHistory {
            calendar: self.business_calendar?,
            clock: &self.clock,
            created_ms: self.created_ms,
        })
    }

    /// For a schedule that has ended, returns the index of the first period that the task never has to run.
    ///
    /// `None` while the schedule continues, and until the leader has checked a newly imported ledger.
    pub(super) fn first_period_after_end(&self, ledger: &PeriodLedger, state: &TaskState) -> Option<u32> {
        let timetable = self.timetable.as_ref()?;
        if !state.is_schedule_over() || ledger.is_imported {
            return None;
        }

        // The periods that a due time has reached must be run in any case.
        let first_unreached = ledger.next;
        let has_reached_max_runs = timetable.runs_max != 0 && state.begun >= timetable.runs_max.into();
        if has_reached_max_runs {
            return Some(first_unreached);
        }

        let mut end_index = match self.end_at_ms {
            Some(end_ms) => ledger.unit.index(self.clock.day(end_ms)),
            None => u32::MAX,
        };

        // A schedule can also run out by itself, like a cron expression for a single year. The task must then run every
        // period up to the one that contains its last due date.
        if self.end_at_ms.is_none() || runs_out_by_itself(timetable) {
            end_index = end_index.min(self.period_after_last_due_date(first_unreached));
        }

        Some(end_index.max(first_unreached))
    }

    /// The index after that of the period which contains an ended schedule's last due date. `first_unreached` is the
    /// first period that no due time has reached.
    ///
    /// For example, if each run processes the previous day and the last was due on 31 December, that day itself is
    /// unreached, and the result is 1 January.
    fn period_after_last_due_date(&self, first_unreached: u32) -> u32 {
        let unreached =
            (first_unreached..first_unreached + PERIODS_SEARCHED).filter(|index| self.is_in_calendar(*index));
        let last_required = unreached.take(self.rule.periods_back.into()).last();
        last_required.map_or(first_unreached, |last| last + 1)
    }

    /// The periods that never got a run because the schedule ended: their dates lie before the end, but the due times
    /// that would process them lie after it. Empty until the schedule has ended.
    pub(super) fn periods_cut_off_by_end(
        &self,
        ledger: &PeriodLedger,
        state: &TaskState,
        now_ms: u64,
    ) -> impl Iterator<Item = u32> {
        let end = match self.first_period_after_end(ledger, state) {
            Some(end) if self.end_at_ms.is_none_or(|end_ms| end_ms <= now_ms) => end,
            _ => 0,
        };
        (ledger.next..end).filter(|index| self.needs_first_run(ledger, *index))
    }

    /// Whether the period `index` needs a run, and has not been opened yet.
    pub(super) fn needs_first_run(&self, ledger: &PeriodLedger, index: u32) -> bool {
        ledger.mark(index) == Mark::Unopened && self.must_process(ledger, index)
    }

    /// Whether `index` is a period of this ledger: it has been opened, or will have to be.
    pub(super) fn has_or_needs_run(&self, ledger: &PeriodLedger, index: u32) -> bool {
        ledger.mark(index) != Mark::Unopened || self.must_process(ledger, index)
    }

    /// The index of the period that the run due at `due_ms` processes, taking `period.offset` into account.
    pub(crate) fn period_at(&self, due_ms: u64) -> u32 {
        self.period_at_as_of(due_ms, u64::MAX)
    }

    /// The periods that runs due from `first_ms` to `last_ms` may have processed, under either the current calendar or
    /// the version in force at the time.
    pub(super) fn periods_processed_between(&self, first_ms: u64, last_ms: u64) -> std::ops::RangeInclusive<u32> {
        let first = self.period_at(first_ms).min(self.period_at_as_of(first_ms, first_ms));
        let last = self.period_at(last_ms).max(self.period_at_as_of(last_ms, last_ms));
        first..=last
    }

    /// The index of the period that the run due at `due_ms` processes, under the calendar as it was at `at_ms`.
    ///
    /// The run looks back by `periods_back` periods. For example, with business days and one period back, Monday's run
    /// processes Friday.
    fn period_at_as_of(&self, due_ms: u64, at_ms: u64) -> u32 {
        // A run that the calendar has moved still processes the period of its original date.
        let business = self.timetable.as_ref().and_then(Timetable::business);
        let original_date = business.and_then(|business| business.unmoved_date(due_ms));
        let date = original_date.unwrap_or_else(|| self.clock.day(due_ms));

        let PeriodRule { unit, periods_back, .. } = *self.rule;

        // Only a task whose periods are business days has a calendar here.
        let Some(calendar) = self.business_calendar else {
            return unit.index(date).saturating_sub(periods_back.into());
        };

        let calendar = calendar.as_of(at_ms);
        let business_day = if periods_back == 0 {
            // This is `date` itself, or the business day before it if `date` is a day off.
            calendar.shifted(Day(date.0 + 1), -1)
        } else {
            calendar.shifted(date, -i64::from(periods_back))
        };
        unit.index(business_day)
    }

    /// The index of the period that the first due time after `at_ms` processes.
    pub(crate) fn first_after(&self, at_ms: u64) -> u32 {
        let due_ms = self.timetable.as_ref().and_then(|table| table.next_after(at_ms));
        self.period_at(due_ms.unwrap_or(at_ms))
    }

    /// The schedule's latest due time at or before `at_ms`. `at_ms` need not be on the schedule, since a client can
    /// move a run.
    pub(super) fn latest_due_ms(&self, at_ms: u64) -> Option<u64> {
        let table = self.timetable.as_ref()?;
        if table.has(at_ms) {
            Some(at_ms)
        } else {
            table.previous(at_ms)
        }
    }

    /// Like [`Self::latest_due_ms`], but returns `None` if that due time is not after the task's creation, unless the
    /// task's period ledger already has a past (it has advanced, was imported, or comes from a deleted task).
    pub(super) fn latest_due_ms_in_lifetime(&self, ledger: &PeriodLedger, at_ms: u64) -> Option<u64> {
        let is_continued = ledger.next > ledger.first || ledger.is_from_earlier_task() || ledger.is_imported;
        self.latest_due_ms(at_ms)
            .filter(|due_ms| is_continued || *due_ms > self.created_ms)
    }

    /// The periods whose due times have passed without a run being created for them, as happens during a pause.
    pub(crate) fn due_without_run(
        &self,
        ledger: &PeriodLedger,
        state: &TaskState,
        now_ms: u64,
    ) -> std::ops::Range<u32> {
        let end = match self.latest_due_ms_in_lifetime(ledger, now_ms) {
            Some(due_ms) if state.next_due_ms.is_some() => self.period_at(due_ms) + 1,
            _ => 0,
        };
        ledger.next..end
    }

    /// The due time at which the schedule would normally create the run for period `index`. `None` if a bounded search
    /// of the schedule finds none.
    pub(crate) fn scheduled_due_ms(&self, index: u32) -> Option<u64> {
        let table = self.timetable.as_ref()?;
        let from_ms = self.start_ms(self.rule.unit.first_day(index + u32::from(self.rule.periods_back)));
        let next_day = |due_ms: &u64| table.next_after(self.start_ms(Day(self.clock.day(*due_ms).0 + 1)) - 1);
        std::iter::successors(table.next_after(from_ms.saturating_sub(1)), next_day)
            .take(DUES_SEARCHED)
            .find(|due_ms| self.period_at(*due_ms) >= index)
    }

    /// Like [`Self::scheduled_due_ms`], but also `None` if the search takes too many steps for a thread that must not
    /// block.
    pub(crate) fn due_ms_within_search_budget(&self, index: u32) -> Option<u64> {
        steps::quickly(|| self.scheduled_due_ms(index)).flatten()
    }

    pub fn start_ms(&self, day: Day) -> u64 {
        self.clock.instant_ms(day.0.max(0).unsigned_abs() * 86_400_000)
    }

    pub(super) fn end_ms(&self, index: u32) -> u64 {
        self.start_ms(self.rule.unit.first_day(index + 1))
    }

    pub(super) fn initial_stage(&self) -> Stage {
        Stage::Waiting(if self.rule.needs.is_empty() {
            ParentStatus::Met
        } else {
            ParentStatus::Unchecked
        })
    }

    /// Builds the ledger entry for the first run of period `index`, which came due at `due_ms` and is waiting to start.
    pub(super) fn new_entry(&self, ledger: &PeriodLedger, index: u32, due_ms: u64) -> Entry {
        // A period begins where the previous one ends, so a business day includes the days off before it.
        let previous = self.previous_period(ledger, index);
        let from = ledger.unit.first_day(previous.map_or(index, |previous| previous + 1));
        let end_ms = self.end_ms(index);

        // A run that looks back at a period must wait until that period is over.
        let not_before_ms = if self.rule.periods_back == 0 { 0 } else { end_ms };

        Entry {
            run: ledger.first_run(index),
            from,
            span_ms: (self.start_ms(from), end_ms),
            due_ms,
            not_before_ms,
            note: String::new(),
            stage: self.initial_stage(),
        }
    }

    /// The index of the last period before `index`, skipping days off.
    fn previous_period(&self, ledger: &PeriodLedger, index: u32) -> Option<u32> {
        (index.saturating_sub(PERIODS_SEARCHED)..index).rfind(|&earlier| {
            // The ledger knows nothing of the dates before its first period, so the current calendar decides those.
            if earlier < ledger.first {
                self.is_in_calendar(earlier)
            } else {
                self.has_or_needs_run(ledger, earlier)
            }
        })
    }

    /// The dates that were added to the calendar's `workdays` after the task had already moved on to later periods, so
    /// that the schedule will never run them.
    pub(super) fn workdays_added_too_late(&self, ledger: &PeriodLedger) -> impl Iterator<Item = u32> {
        let passed = if self.business_calendar.is_some() {
            ledger.first..ledger.next
        } else {
            0..0
        };
        passed.filter(|index| self.needs_first_run(ledger, *index))
    }

    /// Computes the periods that become due with the due time `due_ms`. At most `runs_max` of them get a run, and older
    /// ones are missed. For example, if five have come due during an outage and `runs_max` is 3, the oldest two are
    /// missed.
    ///
    /// Past days off that have since become workdays are always listed as missed, even without a due time.
    pub(super) fn due_periods(&self, ledger: &PeriodLedger, due_ms: Option<u64>, runs_max: usize) -> DuePeriods {
        let mut due_periods = DuePeriods {
            missed: self.workdays_added_too_late(ledger).collect(),
            ..DuePeriods::default()
        };
        let Some(due_ms) = due_ms else { return due_periods };

        let due_indexes = (ledger.next..=self.period_at(due_ms)).filter(|index| self.has_or_needs_run(ledger, *index));
        let without_run = due_indexes
            .clone()
            .filter(|index| ledger.mark(*index) == Mark::Unopened);
        let room = runs_max.min(PERIODS_UNFINISHED_MAX.saturating_sub(ledger.entries.len()));
        let mut left_to_miss = without_run.count().saturating_sub(room);

        let mut previous_end_ms = ledger.end_ms;
        for index in due_indexes {
            // A period starts exactly where the previous one ended, even if the task's time zone has changed since.
            let mut entry = self.new_entry(ledger, index, due_ms);
            if previous_end_ms != 0 {
                entry.span_ms = (previous_end_ms, entry.span_ms.1.max(previous_end_ms));
            }
            previous_end_ms = entry.span_ms.1;
            due_periods.new_position = Some(LedgerPosition {
                next: index + 1,
                end_ms: previous_end_ms,
            });

            // A client may have run or resolved the period ahead of its due time.
            if ledger.mark(index) != Mark::Unopened {
                continue;
            }

            if left_to_miss > 0 {
                left_to_miss -= 1;
                due_periods.missed.push(index);
            } else {
                due_periods.entries.push(entry);
            }
        }

        due_periods
    }
}

/// The ledger entry of the period that `fire` processes. A test call or a preview has no stored entry, so one is
/// computed from its due time. `None` for a task without `period`.
pub(crate) fn period_of_run(task: &Task, state: &TaskState, fire: FireKey) -> Option<Entry> {
    let period = fire.trigger.period();

    // An imported entry has no start and end times, so it is computed too.
    if let Some(period) = period
        && let Some(ledger) = &state.ledger
        && let Some(stored) = ledger.entries.at(period.index)
        && stored.has_start_and_end()
    {
        return Some(stored.clone());
    }

    let dates = Dates::of(task)?;
    let index = match period {
        Some(period) => period.index,
        None => dates.period_at(fire.due_ms),
    };

    let empty_ledger = PeriodLedger::new(dates.rule.unit, index);
    let ledger = state.ledger.as_deref().unwrap_or(&empty_ledger);
    Some(dates.new_entry(ledger, index, fire.due_ms))
}

/// Whether the schedule would have no further due time even if its end were lifted. False if a short search cannot
/// tell.
fn runs_out_by_itself(timetable: &Timetable) -> bool {
    let endless = Timetable {
        end_ms: u64::MAX,
        ..timetable.clone()
    };

    steps::quickly(|| endless.next_after(timetable.end_ms - 1)) == Some(None)
}
