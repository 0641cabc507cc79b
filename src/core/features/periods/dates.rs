//! Maps due times to periods, and periods to their start and end times. Only leaders compute these, because replicas
//! must not depend on time zone data.

use crate::features::periods::holidays::History;
use crate::features::periods::ledger::{Entry, Mark, Parents, PeriodLedger, Stage};
use crate::features::periods::rule::PeriodRule;
use crate::op::period::Opened;
use crate::task::{FireKey, Task, TaskState};
use xcron_schedule::period::Unit;
use xcron_schedule::{Calendar, Day, LocalClock, Timetable, steps};
use xcron_types::limits::PERIODS_UNFINISHED_MAX;

/// Maximum number of due times to examine when searching for the one that opens a given period.
const DUES_SEARCHED: usize = 64;

pub struct Dates<'t> {
    pub(crate) rule: &'t PeriodRule,
    pub(super) timetable: Option<Timetable>,
    pub(super) clock: LocalClock,
    created_ms: u64,
    /// The task's calendar. `None` unless the periods are business days.
    calendar: Option<&'t Calendar>,
    end_at_ms: Option<u64>,
}

impl<'t> Dates<'t> {
    /// Prepares the date calculations for `task`. Returns `None` if the task has no `period`, or if it names a calendar
    /// whose dates the caller has not loaded into the definition's `attached` field.
    pub fn of(task: &'t Task) -> Option<Self> {
        let (definition, rule) = (&task.definition, task.definition.period.as_deref()?);
        let calendar = definition
            .bounds
            .calendar
            .as_ref()
            .filter(|_| rule.unit == Unit::BusinessDay);
        Some(Self {
            rule,
            created_ms: task.created_ms,
            timetable: task.timetable().ok()?,
            clock: LocalClock::new(definition.timezone().unwrap_or("UTC")).ok()?,
            calendar: calendar.and_then(|used| used.attached.as_deref()),
            end_at_ms: definition.bounds.end_ms,
        })
    }

    /// Whether `index` is a period under the current calendar. False only for a day off of a business-day task.
    pub(super) fn exists(&self, index: u32) -> bool {
        self.calendar
            .is_none_or(|calendar| calendar.days.has(Day(index.into())))
    }

    /// Whether the period `index`, for which no run has been created yet, needs one. Always true unless the task's
    /// calendar makes it a day off.
    pub(crate) fn owes(&self, ledger: &PeriodLedger, index: u32) -> bool {
        self.history().is_none_or(|history| history.owes(ledger, index))
    }

    /// The task's calendar with its earlier versions. `None` unless the periods are business days.
    pub(super) fn history(&self) -> Option<History<'_>> {
        Some(History {
            calendar: self.calendar?,
            clock: &self.clock,
            created_ms: self.created_ms,
        })
    }

    /// For a schedule that has ended, returns the first period that the task never has to run. `None` while the
    /// schedule continues.
    pub(super) fn owed_before(&self, ledger: &PeriodLedger, state: &TaskState) -> Option<u32> {
        let table = self
            .timetable
            .as_ref()
            .filter(|_| state.is_schedule_over() && !ledger.is_imported)?;
        let endless = Timetable {
            end_ms: u64::MAX,
            ..table.clone()
        };
        if table.runs_max != 0 && state.begun >= table.runs_max.into() {
            return Some(ledger.next);
        }
        let mut end = self
            .end_at_ms
            .map_or(u32::MAX, |end_ms| ledger.unit.index(self.clock.day(end_ms)));
        // A schedule can also run out without `end_at`, like a cron expression for a single year. The task must then
        // run every period up to the one that contains its last due date.
        if self.end_at_ms.is_none() || steps::quickly(|| endless.next_after(table.end_ms - 1)) == Some(None) {
            let behind = (ledger.next..ledger.next + 366).filter(|index| self.exists(*index));
            end = end.min(behind.take(self.rule.lag.into()).last().map_or(0, |last| last + 1));
        }
        Some(end.max(ledger.next))
    }

    /// The periods that never got a run because the schedule ended: their dates lie before the end, but the due times
    /// that would process them lie after it. Empty until the schedule has ended.
    pub(super) fn cut_off(&self, ledger: &PeriodLedger, state: &TaskState, now_ms: u64) -> impl Iterator<Item = u32> {
        let end = self
            .owed_before(ledger, state)
            .filter(|_| self.end_at_ms <= Some(now_ms));
        (ledger.next..end.unwrap_or(0))
            .filter(|index| ledger.mark(*index) == Mark::Unopened && self.owes(ledger, *index))
    }

    /// The index of the period that the run due at `due_ms` processes, taking `period.offset` into account.
    pub(crate) fn period_at(&self, due_ms: u64) -> u32 {
        self.period_at_as_of(due_ms, u64::MAX)
    }

    /// The periods that runs due from `first_ms` to `last_ms` may have processed, under either the current calendar or
    /// the version in force at the time.
    pub(super) fn reached_by(&self, (first_ms, last_ms): (u64, u64)) -> std::ops::RangeInclusive<u32> {
        self.period_at(first_ms).min(self.period_at_as_of(first_ms, first_ms))
            ..=self.period_at(last_ms).max(self.period_at_as_of(last_ms, last_ms))
    }

    fn period_at_as_of(&self, due_ms: u64, at_ms: u64) -> u32 {
        let unmoved = self
            .timetable
            .as_ref()
            .and_then(|table| table.business()?.unmoved_date(due_ms));
        let (date, PeriodRule { unit, lag, .. }) = (unmoved.unwrap_or_else(|| self.clock.day(due_ms)), self.rule);
        match (self.calendar.map(|calendar| calendar.as_of(at_ms)), *lag) {
            (Some(calendar), 0) => unit.index(calendar.shifted(Day(date.0 + 1), -1)),
            (Some(calendar), lag) => unit.index(calendar.shifted(date, -i64::from(lag))),
            (None, lag) => unit.index(date).saturating_sub(lag.into()),
        }
    }

    /// The index of the period that the first due time after `at_ms` processes.
    pub(crate) fn first_after(&self, at_ms: u64) -> u32 {
        self.period_at(
            self.timetable
                .as_ref()
                .and_then(|table| table.next_after(at_ms))
                .unwrap_or(at_ms),
        )
    }

    /// The schedule's latest due time at or before `at_ms`. `at_ms` need not be on the schedule, since a client can
    /// move a run.
    pub(super) fn last_due(&self, at_ms: u64) -> Option<u64> {
        let table = self.timetable.as_ref()?;
        if table.has(at_ms) {
            Some(at_ms)
        } else {
            table.previous(at_ms)
        }
    }

    /// Like [`Self::last_due`], but returns `None` if that due time is not after the task's creation, unless the task's
    /// period ledger already has a past (it has advanced, was imported, or comes from a deleted task).
    pub(super) fn last_owed(&self, ledger: &PeriodLedger, at_ms: u64) -> Option<u64> {
        let is_continued = ledger.next > ledger.first || ledger.reserved_ms != 0 || ledger.is_imported;
        self.last_due(at_ms)
            .filter(|due_ms| is_continued || *due_ms > self.created_ms)
    }

    /// The periods whose due times have passed without a run being created for them, as happens during a pause.
    pub(crate) fn passed(&self, ledger: &PeriodLedger, state: &TaskState, now_ms: u64) -> std::ops::Range<u32> {
        let due_ms = self.last_owed(ledger, now_ms).filter(|_| state.next_due_ms.is_some());
        ledger.next..due_ms.map_or(0, |due_ms| self.period_at(due_ms) + 1)
    }

    /// The due time at which the schedule would normally create the run for period `index`. `None` if a bounded search
    /// of the schedule finds none.
    pub(crate) fn due_of(&self, index: u32) -> Option<u64> {
        let table = self.timetable.as_ref()?;
        let from_ms = self.start_ms(self.rule.unit.first_day(index + u32::from(self.rule.lag)));
        let next_day = |due_ms: &u64| table.next_after(self.start_ms(Day(self.clock.day(*due_ms).0 + 1)) - 1);
        std::iter::successors(table.next_after(from_ms.saturating_sub(1)), next_day)
            .take(DUES_SEARCHED)
            .find(|due_ms| self.period_at(*due_ms) >= index)
    }

    pub fn start_ms(&self, day: Day) -> u64 {
        self.clock.instant_ms(day.0.max(0).unsigned_abs() * 86_400_000)
    }

    pub(super) fn end_ms(&self, index: u32) -> u64 {
        self.start_ms(self.rule.unit.first_day(index + 1))
    }

    pub(super) fn initial_stage(&self) -> Stage {
        Stage::Waiting(if self.rule.needs.is_empty() {
            Parents::Met
        } else {
            Parents::Unasked
        })
    }

    /// Builds the ledger entry for the first run of period `index`, which came due at `due_ms` and is waiting to start.
    pub(super) fn entry(&self, ledger: &PeriodLedger, index: u32, due_ms: u64) -> Entry {
        let is_period = |index: &u32| {
            if *index < ledger.first {
                self.exists(*index)
            } else {
                ledger.mark(*index) != Mark::Unopened || self.owes(ledger, *index)
            }
        };
        let previous = (index.saturating_sub(366)..index).rfind(is_period);
        let (from, end_ms) = (
            ledger.unit.first_day(previous.map_or(index, |previous| previous + 1)),
            self.end_ms(index),
        );
        Entry {
            run: ledger.first_round(index),
            from,
            span_ms: (self.start_ms(from), end_ms),
            due_ms,
            not_before_ms: if self.rule.lag == 0 { 0 } else { end_ms },
            note: String::new(),
            stage: self.initial_stage(),
        }
    }

    /// The dates that were added to the calendar's `workdays` after the task had already moved on to later periods, so
    /// that the schedule will never run them.
    pub(super) fn overlooked(&self, ledger: &PeriodLedger) -> impl Iterator<Item = u32> {
        let behind = self.calendar.map_or(0..0, |_| ledger.first..ledger.next);
        behind.filter(|index| ledger.mark(*index) == Mark::Unopened && self.owes(ledger, *index))
    }

    /// Computes the periods that become due with the due time `due_ms`. At most `most` of them get a run, and older
    /// ones are marked as missed. Without a due time, the result has only the [overlooked](Self::overlooked) dates, as
    /// missed.
    pub(super) fn opened(&self, ledger: &PeriodLedger, due_ms: Option<u64>, most: usize) -> Opened {
        let mut opened = Opened {
            missed: self.overlooked(ledger).collect(),
            ..Opened::default()
        };
        let Some(due_ms) = due_ms else { return opened };
        let reached = (ledger.next..=self.period_at(due_ms))
            .filter(|index| self.owes(ledger, *index) || ledger.mark(*index) != Mark::Unopened);
        let (is_new, mut end_ms) = (|index: &u32| ledger.mark(*index) == Mark::Unopened, ledger.end_ms);
        let room = most.min(PERIODS_UNFINISHED_MAX.saturating_sub(ledger.entries.len()));
        let mut surplus = reached.clone().filter(is_new).count().saturating_sub(room);
        for index in reached {
            let mut entry = self.entry(ledger, index, due_ms);
            // A period starts exactly where the previous one ended, even if the task's time zone has changed since.
            if end_ms != 0 {
                entry.span_ms = (end_ms, entry.span_ms.1.max(end_ms));
            }
            end_ms = entry.span_ms.1;
            opened.reached = Some((index + 1, end_ms));
            if is_new(&index) && surplus > 0 {
                surplus -= 1;
                opened.missed.push(index);
            } else if is_new(&index) {
                opened.entries.push(entry);
            }
        }
        opened
    }
}

/// The ledger entry of the period that `fire` processes. A test call or a preview has no stored entry, so one is
/// computed from its due time. `None` for a task without `period`.
pub(crate) fn entry_of(task: &Task, state: &TaskState, fire: FireKey) -> Option<Entry> {
    let (run, ledger) = (fire.trigger.period(), state.ledger.as_deref());
    let stored = run
        .and_then(|run| ledger?.entries.at(run.index))
        .filter(|entry| entry.span_ms.1 != 0);
    stored.cloned().or_else(|| {
        let dates = Dates::of(task)?;
        let index = run.map_or_else(|| dates.period_at(fire.due_ms), |run| run.index);
        Some(dates.entry(
            ledger.unwrap_or(&PeriodLedger::new(dates.rule.unit, index)),
            index,
            fire.due_ms,
        ))
    })
}
