//! Maps due times to periods, and periods to their start and end times. Only leaders compute these, because replicas
//! must not depend on time zone data.

use crate::features::periods::holidays::CalendarHistory;
use crate::features::periods::ledger::{Entry, ParentStatus, PeriodLedger, Stage};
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
    /// Prepares the date calculations for `task`. Returns `None` if the task has no `period`, or if its schedule or
    /// time zone cannot be evaluated.
    pub fn of(task: &'t Task) -> Option<Self> {
        let definition = &task.definition;
        let rule = definition.period.as_deref()?;

        // A definition stores only its calendar's name. The caller must have loaded the dates into `attached`.
        let business_calendar = match &definition.bounds.calendar {
            Some(calendar) if rule.unit == Unit::BusinessDay => calendar.attached.as_deref(),
            _ => None,
        };

        // `timetable()` fails if the task names a calendar whose dates have not been loaded. It gives `Ok(None)` for a
        // one-shot.
        let timetable = task.timetable().ok()?;
        let clock = LocalClock::new(definition.timezone().unwrap_or("UTC")).ok()?;

        Some(Self {
            rule,
            timetable,
            clock,
            created_ms: task.created_ms,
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

    /// Returns the first period that lies beyond the end of the task's schedule, and so never needs a run. `None` if
    /// the schedule has not ended, or if that is not known yet.
    pub(super) fn first_period_after_end(&self, ledger: &PeriodLedger, state: &TaskState) -> Option<u32> {
        let timetable = self.timetable.as_ref()?;

        // Until the leader has checked an imported ledger, it is unknown how far the exporting cluster got.
        let awaits_import_check = ledger.is_imported;
        if !state.is_schedule_over() || awaits_import_check {
            return None;
        }

        // The schedule is over, so the period that would have been next never comes due.
        let first_never_due = ledger.next;
        if has_reached_max_runs(timetable, state) {
            return Some(first_never_due);
        }

        // The schedule has reached its end date. A period that has already come due needs a run even if it lies after
        // that date, so never return less than `first_never_due`.
        let first_after_end_date = self.first_period_after_end_date(timetable, ledger);
        Some(first_after_end_date.max(first_never_due))
    }

    /// Returns the first period beyond the date on which the schedule has ended. The schedule ends at `end_at`, or
    /// earlier if it runs out by itself, like a cron expression for a single year.
    fn first_period_after_end_date(&self, timetable: &Timetable, ledger: &PeriodLedger) -> u32 {
        let Some(end_at_ms) = self.end_at_ms else {
            return self.period_after_last_due_date(ledger.next);
        };

        let period_of_end_at = self.period_containing(end_at_ms);
        if runs_out_by_itself(timetable) {
            period_of_end_at.min(self.period_after_last_due_date(ledger.next))
        } else {
            period_of_end_at
        }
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
        !ledger.is_recorded(index) && self.must_process(ledger, index)
    }

    /// Whether `index` is a period of this ledger: it has been opened, or will have to be.
    pub(super) fn has_or_needs_run(&self, ledger: &PeriodLedger, index: u32) -> bool {
        ledger.is_recorded(index) || self.must_process(ledger, index)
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

    /// The index of the period that the run due at `due_ms` processes, using the calendar as it was at `calendar_ms`.
    ///
    /// The run looks back by `periods_back` periods. For example, with business days and one period back, Monday's run
    /// processes Friday.
    fn period_at_as_of(&self, due_ms: u64, calendar_ms: u64) -> u32 {
        let PeriodRule { unit, periods_back, .. } = *self.rule;
        if unit == Unit::Hour {
            return self.period_containing(due_ms).saturating_sub(periods_back.into());
        }

        let date = self.original_due_date(due_ms);
        match self.business_calendar {
            Some(calendar) => unit.index(business_days_back(calendar, calendar_ms, date, periods_back)),
            None => unit.index(date).saturating_sub(periods_back.into()),
        }
    }

    /// The local date of the due time `due_ms`. If the calendar has moved that run from a day off to a business day,
    /// this is the day off.
    fn original_due_date(&self, due_ms: u64) -> Day {
        let business_schedule = self.timetable.as_ref().and_then(Timetable::business);
        let date_before_move = business_schedule.and_then(|schedule| schedule.unmoved_date(due_ms));
        date_before_move.unwrap_or_else(|| self.clock.day(due_ms))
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
    pub(super) fn latest_due_ms_since_ledger_began(&self, ledger: &PeriodLedger, at_ms: u64) -> Option<u64> {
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
        let end = match self.latest_due_ms_since_ledger_began(ledger, now_ms) {
            Some(due_ms) if state.next_due_ms.is_some() => self.period_at(due_ms) + 1,
            _ => 0,
        };
        ledger.next..end
    }

    /// The due time at which the schedule would normally create the run for period `index`. `None` if a bounded search
    /// of the schedule finds none.
    pub(crate) fn scheduled_due_ms(&self, index: u32) -> Option<u64> {
        let table = self.timetable.as_ref()?;
        let from_ms = self.start_ms(index + u32::from(self.rule.periods_back));
        let next_candidate = |due_ms: &u64| table.next_after(self.same_period_until_ms(*due_ms));
        std::iter::successors(table.next_after(from_ms.saturating_sub(1)), next_candidate)
            .take(DUES_SEARCHED)
            .find(|due_ms| self.period_at(*due_ms) >= index)
    }

    /// Like [`Self::scheduled_due_ms`], but also `None` if the search takes too many steps for a thread that must not
    /// block.
    pub(crate) fn due_ms_within_search_budget(&self, index: u32) -> Option<u64> {
        steps::quickly(|| self.scheduled_due_ms(index)).flatten()
    }

    /// The last millisecond up to which later due times are sure to process the same period as `due_ms`: that of its
    /// day, or of its hour if the periods are hours.
    pub(crate) fn same_period_until_ms(&self, due_ms: u64) -> u64 {
        let step = if self.rule.unit == Unit::Hour {
            Unit::Hour
        } else {
            Unit::Day
        };
        step.start_ms(&self.clock, step.index_at(&self.clock, due_ms) + 1) - 1
    }

    /// The index of the period in which `at_ms` lies, regardless of `period.offset` and days off.
    pub(super) fn period_containing(&self, at_ms: u64) -> u32 {
        self.rule.unit.index_at(&self.clock, at_ms)
    }

    /// When the period `index` begins, leaving aside any days off before it.
    pub(crate) fn start_ms(&self, index: u32) -> u64 {
        self.rule.unit.start_ms(&self.clock, index)
    }

    pub(super) fn end_ms(&self, index: u32) -> u64 {
        self.start_ms(index + 1)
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
        // A period begins where the previous one ends. With business days, Monday's period begins on Saturday.
        let first_covered = self
            .previous_period(ledger, index)
            .map_or(index, |previous| previous + 1);
        let end_ms = self.end_ms(index);

        // A run that processes a past period, such as yesterday, must not start before that period is over.
        let processes_past_period = self.rule.periods_back != 0;
        let not_before_ms = if processes_past_period { end_ms } else { 0 };

        Entry {
            run: ledger.first_run(index),
            from: ledger.unit.first_day(first_covered),
            span_ms: (self.start_ms(first_covered), end_ms),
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

    /// Computes the periods that come due at `due_ms`, and which of them get a run or are missed. `due_ms` is `None` if
    /// no due time has passed yet.
    ///
    /// At most `runs_max` get a run. For example, if five have come due during an outage and `runs_max` is 3, the
    /// oldest two are missed.
    pub(super) fn due_periods(&self, ledger: &PeriodLedger, due_ms: Option<u64>, runs_max: usize) -> DuePeriods {
        // Some periods are missed regardless of `due_ms`: days off that became workdays after the schedule passed them.
        let mut due_periods = DuePeriods {
            missed: self.workdays_added_too_late(ledger).collect(),
            ..DuePeriods::default()
        };
        let Some(due_ms) = due_ms else { return due_periods };

        let newest_index = self.period_at(due_ms).min(self.last_known_period());
        let mut left_to_miss = self.count_periods_to_miss(ledger, newest_index, runs_max);

        for entry in self.newly_due_oldest_first(ledger, newest_index, due_ms) {
            // Move the ledger past this period, whether or not it gets a run.
            let index = entry.run.index;
            due_periods.new_position = Some(LedgerPosition {
                next: index + 1,
                end_ms: entry.end_ms(),
            });

            // A client may have run or resolved the period ahead of its due time.
            if ledger.is_recorded(index) {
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

    /// The last period that the calendar covers. Nobody knows yet which later days are business days.
    fn last_known_period(&self) -> u32 {
        let valid_until = self.business_calendar.and_then(|calendar| calendar.days.valid_until);
        valid_until.map_or(u32::MAX, |day| self.rule.unit.index(day))
    }

    /// Of the newly due periods up to `newest_index`, counts those that cannot get a run, because they exceed
    /// `runs_max` or the ledger's limit on unfinished periods.
    fn count_periods_to_miss(&self, ledger: &PeriodLedger, newest_index: u32, runs_max: usize) -> usize {
        let newly_due = ledger.next..=newest_index;
        let runs_needed = newly_due.filter(|index| self.needs_first_run(ledger, *index)).count();

        let free_entries = PERIODS_UNFINISHED_MAX.saturating_sub(ledger.entries.len());
        runs_needed.saturating_sub(runs_max.min(free_entries))
    }

    /// Builds an entry for each newly due period up to `newest_index`, oldest first, skipping days off.
    ///
    /// Each period starts exactly where the previous one ended, even if the task's time zone has changed since.
    fn newly_due_oldest_first(
        &self,
        ledger: &PeriodLedger,
        newest_index: u32,
        due_ms: u64,
    ) -> impl Iterator<Item = Entry> {
        // Leave out the days off, which need no run.
        let newly_due = (ledger.next..=newest_index).filter(move |index| self.has_or_needs_run(ledger, *index));
        let mut previous_end_ms = ledger.end_ms;

        newly_due.map(move |index| {
            let mut entry = self.new_entry(ledger, index, due_ms);
            let is_previous_end_known = previous_end_ms != 0;
            if is_previous_end_known {
                entry.move_start_to(previous_end_ms);
            }
            previous_end_ms = entry.end_ms();
            entry
        })
    }
}

/// Returns the ledger entry of the period that the run `run_key` processes. `None` for a task without `period`.
pub(crate) fn period_of_run(task: &Task, state: &TaskState, run_key: FireKey) -> Option<Entry> {
    match stored_entry_of_run(state, run_key) {
        Some(stored) if stored.has_start_and_end() => Some(stored.clone()),
        // A test call or a preview has no stored entry, and an imported entry lacks its start and end times.
        _ => compute_entry_of_run(task, state, run_key),
    }
}

/// The entry that the task's ledger stores for the period of the run `run_key`, if there is one.
fn stored_entry_of_run(state: &TaskState, run_key: FireKey) -> Option<&Entry> {
    let period = run_key.trigger.period()?;
    state.ledger.as_ref()?.entries.at(period.index)
}

/// Works out from the task's definition which period the run `run_key` processes. The result is a ledger entry, which
/// has that period's dates and time span. `None` for a task without `period`.
fn compute_entry_of_run(task: &Task, state: &TaskState, run_key: FireKey) -> Option<Entry> {
    // `Dates` converts between due times and period indexes.
    let period_dates = Dates::of(task)?;

    // A run that names no period, such as a test call, processes the period of its due time.
    let index = match run_key.trigger.period() {
        Some(period) => period.index,
        None => period_dates.period_at(run_key.due_ms),
    };

    // `new_entry` needs a ledger to find where the previous period ends. A task that is only being previewed may have
    // none, so an empty one stands in.
    let empty_ledger = PeriodLedger::new(period_dates.rule.unit, index);
    let ledger = state.ledger.as_deref().unwrap_or(&empty_ledger);
    Some(period_dates.new_entry(ledger, index, run_key.due_ms))
}

/// The business day that lies `count` business days before `date`, using the calendar as it was at `calendar_ms`. For a
/// count of 0, that is `date` itself, or the previous business day if `date` is a day off.
fn business_days_back(calendar: &Calendar, calendar_ms: u64, date: Day, count: u8) -> Day {
    let version = calendar.as_of(calendar_ms);
    if count == 0 {
        let day_after = Day(date.0 + 1);
        version.shifted(day_after, -1)
    } else {
        version.shifted(date, -i64::from(count))
    }
}

/// Whether the task has started as many scheduled runs as its `max_runs` allows.
fn has_reached_max_runs(timetable: &Timetable, state: &TaskState) -> bool {
    let has_max_runs = timetable.runs_max != 0;
    let runs_started = state.begun;
    has_max_runs && runs_started >= u64::from(timetable.runs_max)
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
