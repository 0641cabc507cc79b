//! Lists a task's periods and their states for the API.

use std::ops::Range;

use crate::auxiliary::AuxKey;
use crate::features::calendars::waits_for_calendar;
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{ClosedPeriod, Entry, Mark, ParentStatus, PeriodLedger, Stage};
use crate::features::periods::request::no_period;
use crate::intent::Rejection;
use crate::task::{FireKey, LiveFire, StartedBy, TaskState, TaskView};
use xcron_schedule::Day;
use xcron_schedule::period::Unit;
use xcron_types::id::TaskKey;
use xcron_types::json::{Bounded, Timestamp, malformed};
use xcron_types::periods::{PeriodList, PeriodQuery, PeriodState, PeriodStatus, PeriodWait};

const DEFAULT_PAGE_SIZE: usize = 50;

/// Returns one page of the task's periods (days, weeks or months), newest first. `read_details` reads the times and
/// note of a finished period from storage, given the key of their row.
pub fn list_periods(
    TaskView { task, state }: &TaskView,
    query: &PeriodQuery,
    now_ms: u64,
    read_details: &dyn Fn(&AuxKey) -> Option<ClosedPeriod>,
) -> Result<PeriodList, Rejection> {
    let ledger = state.ledger.as_deref().ok_or_else(no_period)?;
    let dates = Dates::of(task).ok_or_else(no_period)?;

    // The ledger may lag behind the schedule. During a pause, for example, periods come due but get no run yet.
    let due_without_run = dates.due_without_run(ledger, state, now_ms);
    // It may also lack periods that the schedule will never run. Those are listed as missed.
    let missed_but_unrecorded = periods_that_will_never_run(&dates, ledger, state, now_ms);

    let listing = Listing {
        key: task.id.key(),
        state,
        ledger,
        dates: Some(&dates),
        due_without_run,
        missed_but_unrecorded,
        now_ms,
        read_details,
    };
    listing.page(query)
}

/// The periods that need a run but will never get one from the schedule, and that the ledger has yet to mark as missed.
fn periods_that_will_never_run(dates: &Dates<'_>, ledger: &PeriodLedger, state: &TaskState, now_ms: u64) -> Vec<u32> {
    // For example, last Saturday, if it was made a workday after the schedule had passed it.
    let mut periods: Vec<u32> = dates.workdays_added_too_late(ledger).collect();

    // For example, 31 December, if it would be processed on 1 January but the schedule has ended at midnight.
    periods.extend(dates.periods_cut_off_by_end(ledger, state, now_ms));
    periods
}

/// Returns one page of the periods that a task has left behind when it was deleted or lost its `period`, newest first.
/// `read_details` reads the times and note of a finished period from storage, given the key of their row.
pub fn list_retired(
    (key, state): (TaskKey, &TaskState),
    query: &PeriodQuery,
    read_details: &dyn Fn(&AuxKey) -> Option<ClosedPeriod>,
) -> Result<PeriodList, Rejection> {
    // Such a ledger is normally in `state.retired_ledger`, but one that is not upgraded stays in
    // `state.ledger`.
    let ledger = state.any_ledger().ok_or(Rejection::NotFound)?;

    Listing::without_schedule(key, state, ledger, read_details).page(query)
}

/// A task's periods at one moment, including those that its ledger does not record yet.
struct Listing<'a> {
    key: TaskKey,
    state: &'a TaskState,
    ledger: &'a PeriodLedger,
    /// `None` for a task that is deleted or has lost its `period`.
    dates: Option<&'a Dates<'a>>,
    /// The periods whose due times have passed without opening them.
    due_without_run: Range<u32>,
    /// The periods that count as missed although the ledger does not mark them yet, in ascending order.
    missed_but_unrecorded: Vec<u32>,
    now_ms: u64,
    /// Reads the stored details of a closed period.
    read_details: &'a dyn Fn(&AuxKey) -> Option<ClosedPeriod>,
}

impl<'a> Listing<'a> {
    /// A listing of only the periods that `ledger` has recorded, for a task that no longer has a schedule for them.
    fn without_schedule(
        key: TaskKey,
        state: &'a TaskState,
        ledger: &'a PeriodLedger,
        read_details: &'a dyn Fn(&AuxKey) -> Option<ClosedPeriod>,
    ) -> Self {
        Self {
            key,
            state,
            ledger,
            read_details,
            // Without a schedule, no further period can come due or be missed, so these fields are left empty.
            dates: None,
            due_without_run: 0..0,
            missed_but_unrecorded: Vec::new(),
            now_ms: 0,
        }
    }

    /// The page of periods that `query` asks for, newest first.
    fn page(&self, query: &PeriodQuery) -> Result<PeriodList, Rejection> {
        // Periods are numbered in date order, and `unit` converts such an index to a label, such as `2027-03-02`.
        let unit = self.ledger.unit;

        // The page token names the newest period of the page.
        let newest_index = match &query.page_token {
            Some(token) => self.parse_page_token(token)?,
            None => u32::MAX,
        };

        let mut list = PeriodList::default();
        list.first = unit.label(self.ledger.first);
        list.open = self.count_open_failures();

        let mut matching = self
            .periods_back_from(newest_index)
            .filter(|(_, state)| query.state.is_empty() || query.state.contains(state));
        for (index, state) in matching.by_ref().take(page_size(query)) {
            list.periods.push(self.status(index, state));
        }

        list.next_page_token = matching.next().map(|(index, _)| unit.label(index));
        Ok(list)
    }

    /// Reads a page token. That is a period's label, or a date, which stands for the last period that overlaps it.
    fn parse_page_token(&self, token: &str) -> Result<u32, Rejection> {
        let unit = self.ledger.unit;
        let Ok(day) = Unit::Day.parse(token) else {
            let invalid = |error| Rejection::Invalid(malformed(format!("`page_token` {error}")));
            return unit.parse(token).map_err(invalid);
        };

        Ok(match (unit, self.dates) {
            (Unit::Hour, Some(dates)) => dates.period_containing(Unit::Day.start_ms(&dates.clock, day + 1) - 1),
            // Without a definition, the zone is unknown.
            (Unit::Hour, None) => unit.index(Day(i64::from(day) + 1)) - 1,
            _ => unit.index(Day(day.into())),
        })
    }

    /// The index and state of each period from `newest_index` backwards. Leaves out days off and periods that are not
    /// due yet, because those have no state.
    fn periods_back_from(&self, newest_index: u32) -> impl Iterator<Item = (u32, PeriodState)> {
        self.indexes()
            .rev()
            .filter(move |index| *index <= newest_index)
            .filter_map(move |index| self.state_of(index).map(|state| (index, state)))
    }

    /// The number of failed and missed periods. Includes those that the ledger has yet to mark as missed, as just after
    /// a calendar change.
    fn count_open_failures(&self) -> u64 {
        let recorded_failures = self.ledger.open().count();
        (recorded_failures + self.missed_but_unrecorded.len()) as u64
    }

    /// The indexes that may have a period to list, in ascending order.
    fn indexes(&self) -> impl DoubleEndedIterator<Item = u32> {
        // A client can run a period from before the ledger's first one.
        let ledger = self.ledger;
        let before_first = ledger.entries.range(..ledger.first).map(|(index, _)| *index);

        let missed_end = self.missed_but_unrecorded.last().map_or(0, |last| last + 1);
        let end = ledger
            .recorded_indexes()
            .end
            .max(self.due_without_run.end)
            .max(missed_end);
        before_first.chain(ledger.first..end)
    }

    /// The state of the period `index`. `None` for a day off, and for a period that is not due yet.
    fn state_of(&self, index: u32) -> Option<PeriodState> {
        if let Some(entry) = self.ledger.entries.get(&index) {
            return Some(self.state_of_entry(entry));
        }

        match self.ledger.mark(index) {
            // The period has had a run, and is no longer among the unfinished entries above.
            Mark::Opened => Some(PeriodState::Succeeded),
            Mark::Resolved => Some(PeriodState::Resolved),
            Mark::Missed => Some(PeriodState::Missed),
            Mark::Unopened => self.state_of_unrecorded(index),
        }
    }

    /// The state of a period that the ledger does not record yet. `None` if it is a day off, or is not due.
    fn state_of_unrecorded(&self, index: u32) -> Option<PeriodState> {
        if self.due_without_run.contains(&index) && self.dates?.must_process(self.ledger, index) {
            Some(PeriodState::Waiting)
        } else if self.missed_but_unrecorded.binary_search(&index).is_ok() {
            Some(PeriodState::Missed)
        } else {
            None
        }
    }

    fn state_of_entry(&self, entry: &Entry) -> PeriodState {
        if entry.is_missed() {
            PeriodState::Missed
        } else if entry.failure().is_some() {
            PeriodState::Failed
        } else if wait_reason(self.ledger, self.state, entry, self.now_ms).is_some() {
            PeriodState::Waiting
        } else {
            PeriodState::Running
        }
    }

    /// Describes the period `index` for the API.
    fn status(&self, index: u32, period_state: PeriodState) -> PeriodStatus {
        let mut status = PeriodStatus::new(self.ledger.unit.label(index), period_state);
        self.add_times_run_id_and_note(&mut status, index);

        // An hour's label does not show its local time, so an hour without stored times gets those of today's zone.
        if let (Unit::Hour, None, Some(dates)) = (self.ledger.unit, status.start, self.dates) {
            status.start = Some(Timestamp::from_millis(dates.start_ms(index)));
            status.end = Some(Timestamp::from_millis(dates.end_ms(index)));
        }

        // A period has an entry from the creation of its run until it is done.
        if let Some(entry) = self.ledger.entries.get(&index) {
            self.add_failure_and_retry(&mut status, entry, period_state);
            status.waits_for = wait_reason(self.ledger, self.state, entry, self.now_ms);
        } else if period_state == PeriodState::Waiting {
            status.waits_for = Some(wait_for(self.cause_of_missing_run()));
        } else if self.ledger.mark(index) == Mark::Missed {
            status.in_doubt = self.ledger.missed_failure(index).is_in_doubt();
        }

        status
    }

    /// Why a period that is due has no run yet.
    fn cause_of_missing_run(&self) -> &'static str {
        let timetable = self.dates.and_then(|dates| dates.timetable.as_ref());
        if self.state.pause.is_some() {
            "pause"
        } else if timetable.is_some_and(|timetable| waits_for_calendar(timetable, self.state, self.now_ms)) {
            "calendar"
        } else {
            "due_time"
        }
    }

    /// Fills in why the period of `entry` has failed, when it will be retried, and whether its work may be done anyway.
    fn add_failure_and_retry(&self, status: &mut PeriodStatus, entry: &Entry, period_state: PeriodState) {
        if let Some(failure) = entry.failure() {
            status.in_doubt = failure.is_in_doubt();
            // The reason of a missed period would only repeat its state.
            if period_state != PeriodState::Missed {
                status.reason = Some(failure.reason.name().into());
            }
        }

        if let Some(retrying) = self.state.retrying().find(|live| live.fire == entry.fire()) {
            status.retry_at = timestamp_unless_zero(self.state.expected_retry_ms(retrying));
            status.in_doubt |= retrying.is_in_doubt();
        }
    }

    /// Fills in what is still known of the period `index`: the time that it covers, its run, and its note.
    fn add_times_run_id_and_note(&self, status: &mut PeriodStatus, index: u32) {
        let Some(details) = self.details(index) else { return };
        let (start_ms, end_ms) = details.span_ms;
        status.start = timestamp_unless_zero(start_ms);
        status.end = timestamp_unless_zero(end_ms);
        status.ended_at = timestamp_unless_zero(details.at_ms);
        status.fire_id = Some(details.run.identity().id(self.key).to_string());
        status.note = details.note;
    }

    /// The run, times and note of the period `index`, if they are still known.
    fn details(&self, index: u32) -> Option<ClosedPeriod> {
        if let Some(entry) = self.ledger.entries.get(&index) {
            return Some(ClosedPeriod {
                run: entry.run,
                span_ms: entry.span_ms,
                at_ms: entry.failure().map_or(0, |failure| failure.at_ms),
                note: entry.note.clone(),
            });
        }

        // The rows of closed periods form a ring buffer, so this one may hold another period.
        let stored = (self.read_details)(&ClosedPeriod::row(self.key, index));
        stored.filter(|closed| closed.run.index == index)
    }
}

/// The maximum number of periods on the page that `query` asks for.
fn page_size(query: &PeriodQuery) -> usize {
    match query.page_size {
        // The API limits the size to 1,000, so the conversion cannot fail.
        Some(Bounded(size)) => size.try_into().unwrap_or(0),
        None => DEFAULT_PAGE_SIZE,
    }
}

/// The label of each waiting period, oldest first, with what it waits for.
pub fn waits(state: &TaskState, now_ms: u64) -> impl Iterator<Item = (String, PeriodWait)> {
    state.ledger.iter().flat_map(move |ledger| {
        ledger
            .entries
            .values()
            .filter_map(move |entry| Some((entry.run.label(), wait_reason(ledger, state, entry, now_ms)?)))
    })
}

/// The run of the period that was started by the client request with the key `request`, if the task still remembers it.
pub fn started_by(state: &TaskState, request: u128) -> Option<FireKey> {
    let ledger = state.ledger.as_ref()?;
    let (_, index) = state.tracking.manual_runs.iter().find(|(key, _)| *key == request)?;
    if let Some(entry) = ledger.entries.get(index) {
        return Some(entry.fire());
    }

    let mut ended = state.outcomes.iter().map(|outcome| outcome.fire);
    ended.rfind(|fire| fire.trigger.period().is_some_and(|run| run.index == *index))
}

/// The reason why the period of `entry` has not started. `None` if it is running or has failed.
fn wait_reason(ledger: &PeriodLedger, state: &TaskState, entry: &Entry, now_ms: u64) -> Option<PeriodWait> {
    let run = state.live.iter().find(|run| run.fire == entry.fire());
    if entry.failure().is_some() || run.is_some_and(|run| has_started(state, run, now_ms)) {
        return None;
    }

    // The task is deleted or has lost its `period`, so the period waits for a new definition.
    if state.retired_ledger.is_some() {
        return Some(wait_for("definition"));
    }
    if let Some(wait) = wait_for_parent(entry).or_else(|| wait_for_other_period(ledger, entry)) {
        return Some(wait);
    }

    // A pause holds back scheduled periods, but not those that a client has asked to run.
    let is_paused = state.pause.is_some() && entry.run.by == StartedBy::Schedule;
    // A run that processes a past period, such as yesterday, must wait for the end of that period.
    let waits_for_period_end = entry.not_before_ms > now_ms;
    let cause = if is_paused {
        "pause"
    } else if waits_for_period_end {
        "end"
    } else {
        // A task's periods run one at a time, and this one waits for its turn.
        "turn"
    };
    Some(wait_for(cause))
}

/// Whether `run` has had an attempt, or is due and free to make one.
fn has_started(state: &TaskState, run: &LiveFire, now_ms: u64) -> bool {
    let is_blocked_by_pause_or_other_run = || state.must_stay(run);
    run.attempts > 0 || (run.at_ms() <= now_ms && !is_blocked_by_pause_or_other_run())
}

/// Describes the wait of the period of `entry` for a parent task (one listed in `needs`), if it has such a wait.
fn wait_for_parent(entry: &Entry) -> Option<PeriodWait> {
    match &entry.stage {
        Stage::Waiting(ParentStatus::Unmet { task, unmet, .. }) => {
            let mut wait = wait_for_period("parent", unmet.period.clone());
            wait.task = Some(task.clone());
            Some(wait)
        }
        // The parents have not been asked yet, so none can be named.
        Stage::Waiting(ParentStatus::Unchecked) => Some(wait_for("parent")),
        _ => None,
    }
}

/// Describes the wait of the period of `entry` for another period of the same task, if it has such a wait.
fn wait_for_other_period(ledger: &PeriodLedger, entry: &Entry) -> Option<PeriodWait> {
    if ledger.in_order
        && let Some(oldest) = ledger.oldest_unclosed()
        && oldest < entry.run.index
    {
        return Some(wait_for_period("earlier_period", Some(ledger.unit.label(oldest))));
    }

    // A job whose heartbeats have stopped may still be working, so other periods wait until its deadline.
    let job = ledger.silent_job?;
    let job_period = ledger.unit.label(job.period_index);
    Some(wait_for_period("job_in_doubt", Some(job_period)))
}

fn wait_for_period(cause: &str, awaited_period: Option<String>) -> PeriodWait {
    let mut wait = PeriodWait::default();
    wait.cause = cause.into();
    wait.period = awaited_period;
    wait
}

fn wait_for(cause: &str) -> PeriodWait {
    wait_for_period(cause, None)
}

/// Converts a time of the ledger, in which 0 means unknown.
fn timestamp_unless_zero(at_ms: u64) -> Option<Timestamp> {
    (at_ms != 0).then(|| Timestamp::from_millis(at_ms))
}
