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
/// Attempts due up to `unrecorded_to_ms` may have been sent without being recorded, so their periods count as running.
///
/// `stamp` has the request's time and idempotency key.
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

    // A period that is waiting for a retry needs no new run: its next attempt is brought forward.
    let retrying = context.retrying(intent, key);
    if let Some(live) = retrying
        && !matches!(intent, Intent::Resolve(..))
    {
        return retry_now(key, state, live, stamp).map(Some);
    }

    let change = match intent {
        Intent::RunPeriod(request) => Change::Start(vec![context.entry_for_request(request)?]),
        Intent::Redrive(id) => {
            let index = context.failed_or_retrying_period(key, id, retrying)?;
            Change::Start(vec![context.entry(index, StartedBy::Redrive)])
        }
        Intent::Backfill { from_ms, to_ms } => {
            let periods = context.backfill(*from_ms..*to_ms);
            Change::Start(periods.map(|index| context.entry(index, StartedBy::Backfill)).collect())
        }
        // A client names the period to resolve either by the id of its run or by its label, such as `2027-03-02`.
        Intent::Resolve(id, note) => context.resolve(context.failed_or_retrying_period(key, id, retrying)?, note)?,
        Intent::ResolvePeriod(label, note) => context.resolve(context.parse_label(label)?, note)?,
        // Only `Intent::Run` remains, which names no period. Run the oldest failed or missed one, except those whose
        // work may have been done anyway.
        _ => Change::Start(vec![context.entry_for_request(&RunPeriod::default())?]),
    };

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

    /// Converts the label in a request to a period index. Refuses a day off, and a period too far ahead.
    fn parse_label(&self, label: &str) -> Result<u32, Rejection> {
        let invalid = |error: String| Rejection::Invalid(malformed(format!("`period` {error}")));
        let index = self.ledger.unit.parse(label).map_err(invalid)?;

        // A period that the ledger has recorded remains valid if the calendar later makes it a day off.
        let is_recorded = index >= self.ledger.first && self.ledger.mark(index) != Mark::Unopened;
        if !is_recorded && self.dates.is_day_off(index) {
            return Err(invalid(format!("{label} is not a business day of the task's calendar")));
        }

        let days_ahead = self.ledger.unit.first_day(index).0 - Day::at(self.now_ms).0;
        if days_ahead > EARLY_DAYS_MAX {
            return Err(invalid(format!("{label} is more than a year ahead")));
        }
        Ok(index)
    }

    /// The index of the period whose run `id` has failed. `retrying` is that run if it is still waiting for a retry.
    fn failed_or_retrying_period(
        &self,
        key: TaskKey,
        id: &FireId,
        retrying: Option<&LiveFire>,
    ) -> Result<u32, Rejection> {
        if self.ledger.overdue().any(|waiting| waiting.run().id(key) == *id) {
            return Err(Rejection::PeriodConflict(
                "the period is waiting for a parent: retry or resolve that, and it starts by itself".to_owned(),
            ));
        }

        let fire = match self.ledger.open().find(|failure| failure.run().id(key) == *id) {
            Some(failure) => failure.fire,
            None => retrying.ok_or(Rejection::NotFailed)?.fire,
        };
        let run = fire.trigger.period().ok_or(Rejection::NotFailed)?;
        Ok(run.index)
    }

    /// The run that `intent` refers to, if that run is waiting for a retry. A request that names no period gets such a
    /// run only if no failed or missed period can be run instead.
    fn retrying(&self, intent: &Intent, key: TaskKey) -> Option<&'a LiveFire> {
        self.state.retrying().find(|live| match intent {
            Intent::Redrive(id) | Intent::Resolve(id, _) => live.fire.id(key, 0) == *id,
            Intent::RunPeriod(RunPeriod {
                period: Some(label), ..
            }) => live.fire.trigger.period().is_some_and(|run| run.label() == *label),
            Intent::Run | Intent::RunPeriod(_) => !live.is_in_doubt() && self.runnable_failures().is_empty(),
            _ => false,
        })
    }

    /// Whether a client may run a period that has had no run yet without passing `early`. That is so if the period's
    /// due time has passed, or if the schedule will never run it.
    fn is_past(&self, index: u32) -> bool {
        let Self {
            ledger,
            dates,
            state,
            now_ms,
            ..
        } = self;
        index < ledger.next
            || dates.due_without_run(ledger, state, *now_ms).contains(&index)
            || !dates.must_process(ledger, index)
            || dates
                .periods_cut_off_by_end(ledger, state, *now_ms)
                .any(|cut_off| cut_off == index)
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

    /// Builds the ledger entry for a new run of period `index`.
    ///
    /// Only an unfinished period has an entry already. Such a period keeps its start and end times, and its `run`, so
    /// that the receiver sees the same `webhook-id` again.
    fn entry(&self, index: u32, by: StartedBy) -> Entry {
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

        entry.run.by = by;
        entry
    }

    /// Whether a receiver may be working on the period.
    fn has_begun(&self, index: u32) -> bool {
        self.state.live.iter().any(|live| {
            live.fire.trigger.period().is_some_and(|run| run.index == index)
                && self.state.may_be_in_flight(live, self.now_ms, self.unrecorded_to_ms)
        })
    }

    /// Builds the entry for a client's request to run one period, or says why that period cannot run.
    fn entry_for_request(&self, request: &RunPeriod) -> Result<Entry, Rejection> {
        let is_again = request.again == Some(true);
        let is_early = request.early == Some(true);
        let ignores_needs = request.ignore_needs == Some(true);

        let index = match &request.period {
            Some(label) => self.parse_label(label)?,
            None => self.oldest_runnable_failure()?,
        };
        let label = self.ledger.unit.label(index);
        let refuse = |reason: &str| Err(Rejection::NothingToRun(format!("period {label} {reason}")));

        // Only waiting, running and failed periods have a stage. Any other is done, missed or not started yet.
        let stage = self.ledger.entries.get(&index).map(|entry| &entry.stage);
        let started_by = match stage {
            Some(Stage::Failed(_)) => StartedBy::Redrive,
            Some(_) if self.has_begun(index) => return refuse("is running"),
            Some(_) if !is_early && !ignores_needs => {
                return refuse("is waiting, and starts by itself; `ignore_needs` or `early` overrides that");
            }
            None if self.ledger.is_closed(index) && !is_again => return Err(self.already_closed(index, &label)),
            None if self.ledger.mark(index) == Mark::Unopened && !is_early && !self.is_past(index) => {
                return refuse("is not due yet: pass `early` to run it now instead");
            }
            _ => StartedBy::Manual,
        };

        let mut entry = self.entry(index, started_by);
        if is_early || is_again {
            entry.not_before_ms = 0;
        }
        if ignores_needs {
            entry.stage = Stage::Waiting(ParentStatus::Ignored);
        }
        if let Some(note) = &request.note {
            entry.note.clone_from(note);
        }
        Ok(entry)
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

    fn already_closed(&self, index: u32, label: &str) -> Rejection {
        let explanation = if index < self.ledger.first {
            ", like all before the first"
        } else {
            ""
        };
        Rejection::PeriodClosed(format!(
            "period {label} is closed{explanation}: to run it anyway, pass `again` and a `note`"
        ))
    }

    /// Returns the change that closes the period `index` without a run, or says why it cannot be closed.
    fn resolve(&self, index: u32, note: &str) -> Result<Change, Rejection> {
        let label = self.ledger.unit.label(index);

        if self.ledger.is_closed(index) {
            return Err(Rejection::PeriodClosed(format!("period {label} is closed already")));
        }
        if self.has_begun(index) {
            return Err(Rejection::PeriodConflict(format!(
                "period {label} is running: cancel its run first"
            )));
        }
        if self.ledger.mark(index) == Mark::Unopened && self.dates.end_ms(index) > self.now_ms {
            return Err(Rejection::PeriodConflict(format!(
                "period {label} has not ended, and is not due yet"
            )));
        }

        Ok(Change::Resolve(index, note.to_owned()))
    }
}
