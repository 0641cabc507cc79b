//! Turns client requests to run, retry, backfill or resolve periods into ledger operations.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::features::periods::dates::Dates;
use crate::features::periods::due::op;
use crate::features::periods::ledger::{Entry, Mark, ParentStatus, PeriodLedger, Stage};
use crate::intent::{Intent, Rejection};
use crate::op::ledger::Action;
use crate::op::period::Change;
use crate::op::{Op, Stamp};
use crate::task::{LiveFire, StartedBy, Task, TaskState};
use xcron_schedule::Day;
use xcron_types::id::{FireId, TaskKey};
use xcron_types::json::malformed;
use xcron_types::limits::PERIODS_UNFINISHED_MAX;
use xcron_types::periods::RunPeriod;

/// Maximum number of days ahead of today at which a period may begin if a client is to run it early.
const EARLY_DAYS_MAX: i64 = 366;

struct RequestContext<'a> {
    ledger: &'a PeriodLedger,
    dates: Dates<'a>,
    state: &'a TaskState,
    now_ms: u64,
    /// Attempts due up to this time may have been sent without being recorded. See [`TaskState::may_be_in_flight`].
    unrecorded_to_ms: u64,
}

/// Returns the operation for a client's request to run, retry, backfill or resolve periods. `None` if a backfill finds
/// no period to run.
///
/// `stamp` has the request's time and idempotency key. The leader sends an attempt before it records it, so attempts
/// due up to `unrecorded_to_ms` may be in flight, and their periods count as running.
pub(crate) fn decide(
    intent: &Intent,
    task: &Task,
    state: &TaskState,
    stamp: Stamp,
    unrecorded_to_ms: u64,
) -> Result<Option<Op<'static>>, Rejection> {
    let key = task.id.key();
    let context = RequestContext {
        unrecorded_to_ms,
        ..RequestContext::new(task, state, stamp.at_ms)?
    };

    // To run a period that is already waiting for a retry, bring that retry forward instead of starting a new run.
    let retrying_run = context.find_retrying_run(intent, key);
    let asks_for_run = !matches!(intent, Intent::Resolve(..));
    if asks_for_run && let Some(run) = retrying_run {
        return retry_now(key, state, run, stamp).map(Some);
    }

    let change = context.change_for(intent, key, retrying_run)?;
    if let Change::Start(entries) = &change {
        check_unfinished_period_limit(context.ledger, entries)?;
        if entries.is_empty() {
            return Ok(None);
        }
    }
    Ok(Some(op(task, context.ledger, stamp, change)))
}

/// Fails if starting `entries` would give the task too many unfinished periods.
fn check_unfinished_period_limit(ledger: &PeriodLedger, entries: &[Entry]) -> Result<(), Rejection> {
    let new_count = entries
        .iter()
        .filter(|entry| !ledger.entries.contains_key(&entry.run.index))
        .count();

    if ledger.entries.len() + new_count > PERIODS_UNFINISHED_MAX {
        return Err(Rejection::PeriodConflict(format!(
            "a task has at most {PERIODS_UNFINISHED_MAX} periods that are waiting, running or failed: start fewer"
        )));
    }
    Ok(())
}

/// Applies the options of a client's request to the `entry` of the period that it runs.
fn apply_run_options(entry: &mut Entry, request: &RunPeriod) {
    let may_start_before_period_ends = request.early == Some(true) || request.again == Some(true);
    if may_start_before_period_ends {
        entry.not_before_ms = 0;
    }
    if request.ignore_needs == Some(true) {
        entry.stage = Stage::Waiting(ParentStatus::Ignored);
    }
    if let Some(note) = &request.note {
        entry.note.clone_from(note);
    }
}

/// Returns the operation that makes a waiting retry due now, for any task with or without `period`. Fails if a pause
/// holds the run.
pub(crate) fn retry_now(
    key: TaskKey,
    state: &TaskState,
    live: &LiveFire,
    stamp: Stamp,
) -> Result<Op<'static>, Rejection> {
    if state.is_held(live) {
        return Err(Rejection::NothingToRun(
            "the task is paused, which holds the next attempt of this run: resume it first".to_owned(),
        ));
    }
    Ok(Action::RetryNow(*live).on(key, stamp))
}

/// The labels of the periods that a backfill would run.
pub fn to_backfill(task: &Task, state: &TaskState, span_ms: Range<u64>) -> Result<Vec<String>, Rejection> {
    let context = RequestContext::new(task, state, 0)?;
    let periods = context.backfill(span_ms);
    Ok(periods.map(|index| context.ledger.unit.label(index)).collect())
}

pub(super) fn no_period() -> Rejection {
    Rejection::PeriodConflict("the task has no `period`".to_owned())
}

impl<'a> RequestContext<'a> {
    fn new(task: &'a Task, state: &'a TaskState, now_ms: u64) -> Result<Self, Rejection> {
        let (ledger, dates) = state.ledger.as_deref().zip(Dates::of(task)).ok_or_else(no_period)?;
        Ok(Self {
            ledger,
            dates,
            state,
            now_ms,
            unrecorded_to_ms: u64::MAX,
        })
    }

    /// Translates a client's request into a change of the ledger of the task `key`. `retrying_run` is the run that the
    /// request names, if that is waiting for a retry.
    fn change_for(&self, intent: &Intent, key: TaskKey, retrying_run: Option<&LiveFire>) -> Result<Change, Rejection> {
        match intent {
            Intent::RunPeriod(request) => Ok(Change::Start(vec![self.entry_for_request(request)?])),
            Intent::Redrive(run_id) => {
                let index = self.failed_or_retrying_period(key, run_id, retrying_run)?;
                Ok(Change::Start(vec![self.entry_for_run(index, StartedBy::Redrive)]))
            }
            Intent::Backfill { from_ms, to_ms } => {
                let periods = self.backfill(*from_ms..*to_ms);
                let entries = periods.map(|index| self.entry_for_run(index, StartedBy::Backfill));
                Ok(Change::Start(entries.collect()))
            }
            Intent::Resolve(run_id, note) => {
                let index = self.failed_or_retrying_period(key, run_id, retrying_run)?;
                self.resolve(index, note)
            }
            Intent::ResolvePeriod(label, note) => self.resolve(self.parse_label(label)?, note),
            // Only `Intent::Run` remains. It is the same as a `RunPeriod` that names no period.
            _ => Ok(Change::Start(vec![self.entry_for_request(&RunPeriod::default())?])),
        }
    }

    /// Converts the label in a request to a period index. Refuses a day off, and a period too far ahead.
    fn parse_label(&self, label: &str) -> Result<u32, Rejection> {
        let invalid = |error: String| Rejection::Invalid(malformed(format!("`period` {error}")));
        let index = self.ledger.unit.parse(label).map_err(invalid)?;

        // A period that the ledger has recorded remains valid if the calendar later makes it a day off.
        let is_recorded = index >= self.ledger.first && self.ledger.is_recorded(index);
        if !is_recorded && self.dates.is_day_off(index) {
            return Err(invalid(format!("{label} is not a business day of the task's calendar")));
        }

        let Day(first_day) = self.ledger.unit.first_day(index);
        let Day(today) = Day::at(self.now_ms);
        if first_day - today > EARLY_DAYS_MAX {
            return Err(invalid(format!("{label} is more than a year ahead")));
        }
        Ok(index)
    }

    /// Returns the index of the period whose run `run_id` a client wants to retry or resolve. That run must have
    /// failed, or be waiting for a retry. In the second case, the caller passes it as `retrying_run`.
    fn failed_or_retrying_period(
        &self,
        key: TaskKey,
        run_id: &FireId,
        retrying_run: Option<&LiveFire>,
    ) -> Result<u32, Rejection> {
        // Clients see a period that has waited too long for a parent task among the failures, but it has not failed.
        let mut waiting_for_parent = self.ledger.overdue();
        if waiting_for_parent.any(|waiting| waiting.run().id(key) == *run_id) {
            return Err(Rejection::PeriodConflict(
                "the period is waiting for a parent: retry or resolve that, and it starts by itself".to_owned(),
            ));
        }

        let mut failures = self.ledger.open();
        let fire = match failures.find(|failure| failure.run().id(key) == *run_id) {
            Some(failure) => failure.fire,
            None => retrying_run.ok_or(Rejection::NotFailed)?.fire,
        };
        let period = fire.trigger.period().ok_or(Rejection::NotFailed)?;
        Ok(period.index)
    }

    /// The run that `intent` refers to, if that run is waiting for a retry. A request that names no period gets such a
    /// run only if no failed or missed period can be run instead.
    fn find_retrying_run(&self, intent: &Intent, key: TaskKey) -> Option<&'a LiveFire> {
        self.state.retrying().find(|live| match intent {
            Intent::Redrive(id) | Intent::Resolve(id, _) => live.fire.id(key, 0) == *id,
            Intent::RunPeriod(RunPeriod {
                period: Some(label), ..
            }) => live.fire.trigger.period().is_some_and(|run| run.label() == *label),
            Intent::Run | Intent::RunPeriod(_) => !live.is_in_doubt() && self.runnable_failures().is_empty(),
            _ => false,
        })
    }

    /// Whether the schedule has yet to make the period `index` due. False for a period that is due already,
    /// for a day off, and for a period that the end of the schedule has left without a run.
    fn is_due_later(&self, index: u32) -> bool {
        let Self {
            ledger,
            dates,
            state,
            now_ms,
            ..
        } = self;

        let has_come_due =
            ledger.has_schedule_reached(index) || dates.due_without_run(ledger, state, *now_ms).contains(&index);
        let is_day_off = || !dates.must_process(ledger, index);
        if has_come_due || is_day_off() {
            return false;
        }

        let mut cut_off_by_schedule_end = dates.periods_cut_off_by_end(ledger, state, *now_ms);
        !cut_off_by_schedule_end.any(|cut_off| cut_off == index)
    }

    /// The failed and missed periods that a request may run without naming them. Excludes periods in doubt, whose work
    /// may be done already.
    fn runnable_failures(&self) -> BTreeSet<u32> {
        let open = self.ledger.open().filter(|failed| !failed.is_in_doubt());
        open.filter_map(|failed| Some(failed.fire.trigger.period()?.index))
            .chain(self.dates.workdays_added_too_late(self.ledger))
            .collect()
    }

    /// The failed and missed periods that begin within `span_ms`, except those in doubt or run ahead of the schedule.
    fn backfill(&self, span_ms: Range<u64>) -> impl Iterator<Item = u32> {
        self.runnable_failures().into_iter().filter(move |index| {
            (*index < self.ledger.next || self.ledger.mark(*index) == Mark::Missed)
                && span_ms.contains(&self.dates.start_ms(self.ledger.unit.first_day(*index)))
        })
    }

    /// Builds the ledger entry with which the period `index` waits to be run at a client's request.
    ///
    /// A period that is waiting or has failed has an entry already. It keeps its start and end times, and also the
    /// identity of its run, so that the receiver sees the same `webhook-id` again.
    fn entry_for_run(&self, index: u32, started_by: StartedBy) -> Entry {
        let fresh = self.dates.new_entry(self.ledger, index, self.now_ms);

        let mut entry = match self.ledger.entries.get(&index) {
            None => fresh,
            // An imported entry has no start and end times to keep.
            Some(imported) if !imported.has_start_and_end() => Entry {
                run: imported.run,
                ..fresh
            },
            Some(old) => Entry {
                stage: fresh.stage,
                ..old.clone()
            },
        };

        entry.run.by = started_by;
        entry
    }

    /// Whether a receiver may be working on the period.
    fn may_be_running(&self, index: u32) -> bool {
        self.state.live.iter().any(|live| {
            live.fire.trigger.period().is_some_and(|run| run.index == index)
                && self.state.may_be_in_flight(live, self.now_ms, self.unrecorded_to_ms)
        })
    }

    /// Builds the entry for a client's request to run one period, or says why that period cannot run.
    fn entry_for_request(&self, request: &RunPeriod) -> Result<Entry, Rejection> {
        let index = match &request.period {
            Some(label) => self.parse_label(label)?,
            None => self.oldest_runnable_failure()?,
        };

        // Only waiting, running and failed periods have an entry.
        let started_by = match self.ledger.entries.get(&index) {
            Some(existing) if existing.failure().is_some() => StartedBy::Redrive,
            Some(_) => {
                self.check_can_start_waiting_period(index, request)?;
                StartedBy::Manual
            }
            None => {
                self.check_can_start_new_run(index, request)?;
                StartedBy::Manual
            }
        };

        let mut entry = self.entry_for_run(index, started_by);
        apply_run_options(&mut entry, request);
        Ok(entry)
    }

    /// Checks a request to run the period `index`, which is waiting or running already. Only a waiting period can be
    /// started, and only if the request overrides a reason for waiting.
    fn check_can_start_waiting_period(&self, index: u32, request: &RunPeriod) -> Result<(), Rejection> {
        if self.may_be_running(index) {
            return Err(self.refusal(index, "is running"));
        }

        let overrides_wait = request.early == Some(true) || request.ignore_needs == Some(true);
        if !overrides_wait {
            let reason = "is waiting, and starts by itself; `ignore_needs` or `early` overrides that";
            return Err(self.refusal(index, reason));
        }
        Ok(())
    }

    /// Checks a request to run the period `index`, which is done, missed or not started yet. Repeating a period that is
    /// done requires `again`, and running one ahead of its due time requires `early`.
    fn check_can_start_new_run(&self, index: u32, request: &RunPeriod) -> Result<(), Rejection> {
        let is_again = request.again == Some(true);
        if self.ledger.is_closed(index) && !is_again {
            return Err(self.already_closed(index));
        }

        let is_early = request.early == Some(true);
        if !self.ledger.is_recorded(index) && !is_early && self.is_due_later(index) {
            return Err(self.refusal(index, "is not due yet: pass `early` to run it now instead"));
        }
        Ok(())
    }

    /// The error for a request to run the period `index`, which cannot run for this `reason`.
    fn refusal(&self, index: u32, reason: &str) -> Rejection {
        let label = self.ledger.unit.label(index);
        Rejection::NothingToRun(format!("period {label} {reason}"))
    }

    /// The period to run for a request that names none.
    fn oldest_runnable_failure(&self) -> Result<u32, Rejection> {
        if let Some(oldest) = self.runnable_failures().first() {
            return Ok(*oldest);
        }

        let reason = if self.ledger.open().next().is_some() {
            "its open periods are in doubt, so their work may be done"
        } else {
            "no period is open"
        };
        Err(Rejection::NothingToRun(format!("{reason}: name one with `period`")))
    }

    fn already_closed(&self, index: u32) -> Rejection {
        let label = self.ledger.unit.label(index);
        let explanation = if index < self.ledger.first {
            ", like all before the first"
        } else {
            ""
        };
        Rejection::PeriodClosed(format!(
            "period {label} is closed{explanation}: to run it anyway, pass `again` and a `note`"
        ))
    }

    /// Returns the change that marks the period `index` as resolved, so that it counts as done (closed) without a run.
    /// Fails if the period is done already, is running, or still lies ahead.
    fn resolve(&self, index: u32, note: &str) -> Result<Change, Rejection> {
        let label = self.ledger.unit.label(index);

        if self.ledger.is_closed(index) {
            return Err(Rejection::PeriodClosed(format!("period {label} is closed already")));
        }
        if self.may_be_running(index) {
            return Err(Rejection::PeriodConflict(format!(
                "period {label} is running: cancel its run first"
            )));
        }
        if !self.ledger.is_recorded(index) && self.dates.end_ms(index) > self.now_ms {
            return Err(Rejection::PeriodConflict(format!(
                "period {label} has not ended, and is not due yet"
            )));
        }

        Ok(Change::Resolve(index, note.to_owned()))
    }
}
