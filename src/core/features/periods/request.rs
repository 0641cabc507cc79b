//! Turns client requests to run, retry, backfill or resolve periods into ledger operations.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::features::periods::dates::Dates;
use crate::features::periods::due::period_op;
use crate::features::periods::ledger::{Entry, Mark, ParentStatus, PeriodLedger, Stage};
use crate::intent::{Intent, Rejection};
use crate::op::ledger::Action;
use crate::op::period::Change;
use crate::op::{Op, Stamp};
use crate::task::{FireKey, LiveFire, StartedBy, Task, TaskState};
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
    in_flight_until_ms: u64,
}

/// Returns the operation for a client's request to run, retry, backfill or resolve periods. `None` if a backfill finds
/// no period to run.
///
/// `stamp` has the request's time and idempotency key.
///
/// Runs that were due by `in_flight_until_ms` count as running, because the leader may have sent them without
/// recording that yet.
pub(crate) fn decide(
    intent: &Intent,
    task: &Task,
    state: &TaskState,
    stamp: Stamp,
    in_flight_until_ms: u64,
) -> Result<Option<Op<'static>>, Rejection> {
    let key = task.id.key();
    let context = RequestContext {
        in_flight_until_ms,
        ..RequestContext::new(task, state, stamp.at_ms)?
    };

    // To run a period that is already waiting for a retry, bring that retry forward instead of starting a new run.
    let retrying_run = context.find_retrying_run(intent, key);
    let asks_for_run = !matches!(intent, Intent::Resolve(..));
    if asks_for_run && let Some(run) = retrying_run {
        return retry_now(key, state, run, stamp).map(Some);
    }

    // `retrying_run` can now be `Some` only for `Intent::Resolve`, which marks the period of that run as done.
    let change = context.ledger_change_for(intent, key, retrying_run)?;
    if let Change::Start(entries) = &change {
        check_unfinished_period_limit(context.ledger, entries)?;
        let has_nothing_to_run = entries.is_empty();
        if has_nothing_to_run {
            return Ok(None);
        }
    }
    Ok(Some(period_op(task, context.ledger, stamp, change)))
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

/// Returns a period's `existing` entry, set back to waiting. Its run keeps its identity, so that the receiver sees the
/// same `webhook-id` again. `fresh` is a newly computed, waiting entry for the same period.
fn requeued(existing: &Entry, mut fresh: Entry) -> Entry {
    // An imported entry lacks the period's times, so use the fresh one and carry over only the run's identity.
    if !existing.has_start_and_end() {
        fresh.run = existing.run;
        return fresh;
    }

    let mut entry = existing.clone();
    entry.stage = fresh.stage;
    entry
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
            in_flight_until_ms: u64::MAX,
        })
    }

    /// Translates a client's request into a change of the task's ledger: either start runs for some periods, or resolve
    /// one (mark it as done by hand).
    ///
    /// `retrying_run` is the run that the request names, if that is waiting for a retry.
    fn ledger_change_for(
        &self,
        intent: &Intent,
        key: TaskKey,
        retrying_run: Option<&LiveFire>,
    ) -> Result<Change, Rejection> {
        match intent {
            Intent::ResolvePeriod(label, note) => self.resolve(self.parse_label(label)?, note),
            Intent::Resolve(run_id, note) => {
                let index = self.failed_or_retrying_period(key, run_id, retrying_run)?;
                self.resolve(index, note)
            }
            // A redrive is a client's retry of a failed run.
            Intent::Redrive(run_id) => {
                let index = self.failed_or_retrying_period(key, run_id, retrying_run)?;
                Ok(Change::Start(vec![self.entry_for_run(index, StartedBy::Redrive)]))
            }
            Intent::Backfill { from_ms, to_ms } => {
                let periods = self.backfill(*from_ms..*to_ms);
                let entries = periods.map(|index| self.entry_for_run(index, StartedBy::Backfill));
                Ok(Change::Start(entries.collect()))
            }
            Intent::RunPeriod(request) => self.start_one_period(request),
            // The only other request that gets here is a plain "run now". It names no period, so it runs the oldest
            // failed or missed one.
            _ => self.start_one_period(&RunPeriod::default()),
        }
    }

    /// Converts the label in a request to a period index. Refuses a day off, and a period too far ahead.
    fn parse_label(&self, label: &str) -> Result<u32, Rejection> {
        let invalid = |error: String| Rejection::Invalid(malformed(format!("`period` {error}")));
        let index = self.ledger.unit.parse(label).map_err(invalid)?;

        // A period that the ledger has recorded remains valid if the calendar later makes it a day off. The comparison
        // is needed because `is_recorded` is also true for every period before `first`.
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
    /// failed, been missed, or be waiting for a retry. In the last case, the caller passes it as `retrying_run`.
    fn failed_or_retrying_period(
        &self,
        key: TaskKey,
        run_id: &FireId,
        retrying_run: Option<&LiveFire>,
    ) -> Result<u32, Rejection> {
        // Clients see a period that has waited too long for a parent task among the failures, but it has not failed.
        if self.has_waited_too_long_for_parent(key, run_id) {
            return Err(Rejection::PeriodConflict(
                "the period is waiting for a parent: retry or resolve that, and it starts by itself".to_owned(),
            ));
        }

        // Clients name a run by its public id. Only its internal key (`fire`) says which period it is for.
        let failed_run_key = self.find_failed_or_missed_run(key, run_id);
        let retrying_run_key = retrying_run.map(|run| run.fire);
        let run_key = failed_run_key.or(retrying_run_key).ok_or(Rejection::NotFailed)?;

        let period = run_key.trigger.period().ok_or(Rejection::NotFailed)?;
        Ok(period.index)
    }

    /// Whether `run_id` names a period of the task `key` that has waited too long for a parent task.
    fn has_waited_too_long_for_parent(&self, key: TaskKey, run_id: &FireId) -> bool {
        let mut overdue_waits = self.ledger.overdue();
        overdue_waits.any(|waiting| waiting.run().id(key) == *run_id)
    }

    /// The key of the run `run_id`, if it belongs to a failed or missed period of the task `key`.
    fn find_failed_or_missed_run(&self, key: TaskKey, run_id: &FireId) -> Option<FireKey> {
        let mut open_failures = self.ledger.open();
        let failure = open_failures.find(|failure| failure.run().id(key) == *run_id)?;
        Some(failure.fire)
    }

    /// The run that `intent` refers to, if that run is waiting for a retry. A request that names no period gets such a
    /// run only if no failed or missed period can be run instead.
    fn find_retrying_run(&self, intent: &Intent, key: TaskKey) -> Option<&'a LiveFire> {
        self.state.retrying().find(|live| match intent {
            Intent::Redrive(id) | Intent::Resolve(id, _) => live.fire.id(key, 0) == *id,
            Intent::RunPeriod(RunPeriod {
                period: Some(label), ..
            }) => {
                let period = live.fire.trigger.period();
                period.is_some_and(|run| run.unit.parse(label) == Ok(run.index))
            }
            Intent::Run | Intent::RunPeriod(_) => !live.is_in_doubt() && self.runnable_failures().is_empty(),
            _ => false,
        })
    }

    /// Whether the schedule will run the period `index` at a future due time.
    fn will_come_due(&self, index: u32) -> bool {
        if self.has_come_due(index) {
            return false;
        }

        let is_day_off = !self.dates.must_process(self.ledger, index);
        !is_day_off && !self.has_schedule_ended_before_due(index)
    }

    /// Whether the due time of the period `index` has passed.
    fn has_come_due(&self, index: u32) -> bool {
        if self.ledger.has_schedule_reached(index) {
            return true;
        }

        // The ledger may lag behind the clock. During a pause, for example, due times pass without being recorded.
        let unrecorded = self.dates.due_without_run(self.ledger, self.state, self.now_ms);
        unrecorded.contains(&index)
    }

    /// Whether the period `index` needs a run, but the schedule has ended before its due time.
    fn has_schedule_ended_before_due(&self, index: u32) -> bool {
        let mut cut_off_periods = self.dates.periods_cut_off_by_end(self.ledger, self.state, self.now_ms);
        cut_off_periods.any(|cut_off| cut_off == index)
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
                && span_ms.contains(&self.dates.start_ms(*index))
        })
    }

    /// Builds the ledger entry that queues the period `index` for a run which a client has asked for.
    fn entry_for_run(&self, index: u32, started_by: StartedBy) -> Entry {
        let fresh = self.dates.new_entry(self.ledger, index, self.now_ms);

        // A period that is waiting or has failed has an entry already.
        let mut entry = match self.ledger.entries.get(&index) {
            Some(existing) => requeued(existing, fresh),
            None => fresh,
        };

        entry.run.by = started_by;
        entry
    }

    /// Whether a receiver may be working on the period.
    fn may_be_running(&self, index: u32) -> bool {
        self.state.live.iter().any(|live| {
            live.fire.trigger.period().is_some_and(|run| run.index == index)
                && self.state.may_be_in_flight(live, self.now_ms, self.in_flight_until_ms)
        })
    }

    /// Returns the change that starts the period which a client's `request` asks for, or says why that period cannot
    /// run.
    fn start_one_period(&self, request: &RunPeriod) -> Result<Change, Rejection> {
        let index = match &request.period {
            Some(label) => self.parse_label(label)?,
            None => self.oldest_runnable_failure()?,
        };

        let started_by = if self.has_failed(index) {
            // A failed period may always be retried. The API calls that a redrive.
            StartedBy::Redrive
        } else {
            self.check_can_start(index, request)?;
            StartedBy::Manual
        };

        let mut entry = self.entry_for_run(index, started_by);
        apply_run_options(&mut entry, request);
        Ok(Change::Start(vec![entry]))
    }

    fn has_failed(&self, index: u32) -> bool {
        let entry = self.ledger.entries.get(&index);
        entry.is_some_and(|entry| entry.failure().is_some())
    }

    /// Checks a request to run the period `index`, which has not failed.
    fn check_can_start(&self, index: u32, request: &RunPeriod) -> Result<(), Rejection> {
        let is_waiting_or_running = self.ledger.entries.contains_key(&index);
        if is_waiting_or_running {
            self.check_can_start_waiting_or_running_period(index, request)
        } else {
            self.check_can_start_new_run(index, request)
        }
    }

    /// Checks a request to run the period `index`, which is waiting or running already. Only a waiting period can be
    /// started, and only if the request overrides a reason for waiting.
    fn check_can_start_waiting_or_running_period(&self, index: u32, request: &RunPeriod) -> Result<(), Rejection> {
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
        if !self.ledger.is_recorded(index) && !is_early && self.will_come_due(index) {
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
        if self.is_neither_due_nor_over(index) {
            return Err(Rejection::PeriodConflict(format!(
                "period {label} has not ended, and is not due yet"
            )));
        }

        Ok(Change::Resolve(index, note.to_owned()))
    }

    /// Whether the period `index` still lies ahead: it has not been made due, and its time is not over.
    fn is_neither_due_nor_over(&self, index: u32) -> bool {
        // The ledger records a period as soon as the schedule or a client makes it due.
        let was_made_due = self.ledger.is_recorded(index);
        !was_made_due && self.dates.end_ms(index) > self.now_ms
    }
}
