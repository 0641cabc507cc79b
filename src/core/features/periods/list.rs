//! Lists a task's periods and their states for the API.

use std::ops::Range;

use crate::auxiliary::AuxKey;
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{ClosedPeriod, Entry, Mark, Parents, PeriodLedger, Stage};
use crate::features::periods::request::no_period;
use crate::intent::Rejection;
use crate::task::{FireKey, LiveFire, StartedBy, TaskState, TaskView};
use xcron_schedule::Day;
use xcron_schedule::period::Unit;
use xcron_types::id::TaskKey;
use xcron_types::json::{Timestamp, malformed};
use xcron_types::periods::{PeriodList, PeriodQuery, PeriodState, PeriodStatus, PeriodWait};

/// Returns one page of the task's periods, newest first. `detail` reads the stored details of a closed period.
pub fn list_periods(
    TaskView { task, state }: &TaskView,
    query: &PeriodQuery,
    now_ms: u64,
    detail: &dyn Fn(&AuxKey) -> Option<ClosedPeriod>,
) -> Result<PeriodList, Rejection> {
    let ledger = state.ledger.as_deref().ok_or_else(no_period)?;
    let dates = Dates::of(task).ok_or_else(no_period)?;

    // The ledger may lag behind the schedule. Also list the periods that are due but have no run yet, the past days off
    // that have become workdays, and the periods that the schedule's end has cut off.
    let passed = dates.passed(ledger, state, now_ms);
    let mut unmarked_missed: Vec<u32> = dates.overlooked(ledger).collect();
    unmarked_missed.extend(dates.cut_off(ledger, state, now_ms));

    let listing = Listing {
        key: task.id.key(),
        state,
        ledger,
        dates: Some(&dates),
        passed,
        unmarked_missed,
        now_ms,
        detail,
    };
    listing.page(query)
}

/// Like [`list_periods`], for a task that is deleted or has lost its `period`.
pub fn list_retired(
    (key, state): (TaskKey, &TaskState),
    query: &PeriodQuery,
    detail: &dyn Fn(&AuxKey) -> Option<ClosedPeriod>,
) -> Result<PeriodList, Rejection> {
    let ledger = state.any_ledger().ok_or(Rejection::NotFound)?;

    // Without a schedule, no period comes due, so the ledger alone says everything.
    let listing = Listing {
        key,
        state,
        ledger,
        dates: None,
        passed: 0..0,
        unmarked_missed: Vec::new(),
        now_ms: 0,
        detail,
    };
    listing.page(query)
}

/// A task's periods at one moment, including those that its ledger does not record yet.
struct Listing<'a> {
    key: TaskKey,
    state: &'a TaskState,
    ledger: &'a PeriodLedger,
    /// `None` for a task that is deleted or has lost its `period`.
    dates: Option<&'a Dates<'a>>,
    /// The periods whose due times have passed without opening them.
    passed: Range<u32>,
    /// The periods that count as missed although the ledger does not mark them yet, in ascending order.
    unmarked_missed: Vec<u32>,
    now_ms: u64,
    /// Reads the stored details of a closed period.
    detail: &'a dyn Fn(&AuxKey) -> Option<ClosedPeriod>,
}

impl Listing<'_> {
    /// The page of periods that `query` asks for, newest first.
    fn page(&self, query: &PeriodQuery) -> Result<PeriodList, Rejection> {
        let unit = self.ledger.unit;
        let page_size = query.page_size.map_or(50, |size| size.0.try_into().unwrap_or(0));
        let newest = match &query.page_token {
            Some(token) => parse_page_token(unit, token)?,
            None => u32::MAX,
        };

        let mut list = PeriodList::default();
        list.first = unit.label(self.ledger.first);
        list.open = (self.ledger.open().count() + self.unmarked_missed.len()) as u64;

        for index in self.indexes().rev().filter(|index| *index <= newest) {
            let Some(state) = self.state_of(index) else { continue };
            if !query.state.is_empty() && !query.state.contains(&state) {
                continue;
            }

            if list.periods.len() == page_size {
                list.next_page_token = Some(unit.label(index));
                break;
            }
            list.periods.push(self.status(index, state));
        }

        Ok(list)
    }

    /// The indexes that may have a period to list, in ascending order.
    fn indexes(&self) -> impl DoubleEndedIterator<Item = u32> {
        // A client can run a period from before the ledger's first one.
        let ledger = self.ledger;
        let before_first = ledger.entries.range(..ledger.first).map(|(index, _)| *index);

        let missed_end = self.unmarked_missed.last().map_or(0, |last| last + 1);
        let end = ledger.marked().end.max(self.passed.end).max(missed_end);
        before_first.chain(ledger.first..end)
    }

    /// The state of the period `index`. `None` for a day off, and for a period that is not due yet.
    fn state_of(&self, index: u32) -> Option<PeriodState> {
        if let Some(entry) = self.ledger.entries.get(&index) {
            return Some(self.state_of_entry(entry));
        }

        match self.ledger.mark(index) {
            // A period that was given a run keeps its entry until it is done.
            Mark::Opened => Some(PeriodState::Succeeded),
            Mark::Resolved => Some(PeriodState::Resolved),
            Mark::Missed => Some(PeriodState::Missed),
            Mark::Unopened => {
                if self.passed.contains(&index) && self.dates?.owes(self.ledger, index) {
                    Some(PeriodState::Waiting)
                } else if self.unmarked_missed.binary_search(&index).is_ok() {
                    Some(PeriodState::Missed)
                } else {
                    None
                }
            }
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
        if let Some(details) = self.details(index) {
            let (start_ms, end_ms) = details.span_ms;
            status.start = known_time(start_ms);
            status.end = known_time(end_ms);
            status.ended_at = known_time(details.at_ms);
            // The id of a period's run depends on no due time, run number or revision.
            status.fire_id = Some(details.run.fire(0, 0).id(self.key, 0).to_string());
            status.note = details.note;
        }

        let Some(entry) = self.ledger.entries.get(&index) else {
            // A waiting period without an entry has yet to be opened.
            if period_state == PeriodState::Waiting {
                let cause = if self.state.pause.is_some() {
                    "pause"
                } else {
                    "due_time"
                };
                status.waits_for = Some(period_wait(cause, None));
            }
            return status;
        };

        if let Some(failure) = entry.failure() {
            status.in_doubt = failure.is_in_doubt();
            if period_state != PeriodState::Missed {
                status.reason = Some(failure.reason.name().into());
            }
        }

        if let Some(retrying) = self.state.retrying().find(|live| live.fire == entry.fire()) {
            status.retry_at = known_time(retrying.at_ms());
            status.in_doubt |= retrying.is_in_doubt();
        }

        status.waits_for = wait_reason(self.ledger, self.state, entry, self.now_ms);
        status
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
        let stored = (self.detail)(&ClosedPeriod::row(self.key, index));
        stored.filter(|closed| closed.run.index == index)
    }
}

/// Reads a page token, which is a period's label or any date within the period.
fn parse_page_token(unit: Unit, token: &str) -> Result<u32, Rejection> {
    if let Ok(day) = Unit::Day.parse(token) {
        return Ok(unit.index(Day(day.into())));
    }
    unit.parse(token)
        .map_err(|error| Rejection::Invalid(malformed(format!("`page_token` {error}"))))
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
    let has_started = |live: &LiveFire| live.attempts > 0 || (live.at_ms() <= now_ms && !state.must_stay(live));
    let live = state.live.iter().find(|live| live.fire == entry.fire());
    if entry.failure().is_some() || live.is_some_and(has_started) {
        return None;
    }

    // The task is deleted or has lost its `period`, so the period waits for a new definition.
    if state.retired_ledger.is_some() {
        return Some(period_wait("definition", None));
    }

    if let Stage::Waiting(Parents::Unmet { task, unmet, .. }) = &entry.stage {
        let mut wait = period_wait("parent", unmet.period.clone());
        wait.task = Some(task.clone());
        return Some(wait);
    }
    if entry.stage == Stage::Waiting(Parents::Unasked) {
        return Some(period_wait("parent", None));
    }

    if ledger.in_order
        && let Some(oldest) = ledger.oldest_unclosed()
        && oldest < entry.run.index
    {
        return Some(period_wait("earlier_period", Some(ledger.unit.label(oldest))));
    }
    if let Some((index, _)) = ledger.doubt {
        return Some(period_wait("job_in_doubt", Some(ledger.unit.label(index))));
    }

    // "end" means that the period itself is not over yet, and "turn" that only other runs are ahead of it.
    let cause = if state.pause.is_some() && entry.run.by == StartedBy::Schedule {
        "pause"
    } else if entry.not_before_ms > now_ms {
        "end"
    } else {
        "turn"
    };
    Some(period_wait(cause, None))
}

fn period_wait(cause: &str, awaited_period: Option<String>) -> PeriodWait {
    let mut wait = PeriodWait::default();
    wait.cause = cause.into();
    wait.period = awaited_period;
    wait
}

/// Converts a time of the ledger, in which 0 means unknown.
fn known_time(at_ms: u64) -> Option<Timestamp> {
    (at_ms != 0).then(|| Timestamp::from_millis(at_ms))
}
