//! Decides client writes to a task with `period`. `features/periods.rs` explains periods.

use crate::apply::View;
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{PeriodLedger, RestoredLedgers};
use crate::features::periods::rule::PeriodRule;
use crate::features::periods::{due, request};
use crate::intent::decide::{Decided, Decider, Decision, Undecided, written};
use crate::intent::{Intent, Rejection};
use crate::op::Op;
use crate::stored;
use crate::task::{Life, Task, TaskState};
use xcron_schedule::Day;
use xcron_types::json::must_be;
use xcron_types::limits::PERIOD_FIRST_DAYS_MAX;

const DAYS_PER_LEAP_YEAR: i64 = 366;

/// How a write changes a task's `period` setting.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PeriodChange {
    /// The task is new, or had no `period`.
    Added,
    /// The task had `period` already. `had_first` tells whether that included `period.first`.
    Edited { had_first: bool },
}

impl<V: View> Decider<'_, V> {
    /// Decides a request to run, retry or resolve periods: the days, weeks or months that a task processes.
    pub(super) fn decide_period_request(&self, state: &TaskState) -> Decided<V> {
        let task = self.read_task(state)?;
        let latest_restore = RestoredLedgers::read(self.view).map_err(Undecided::View)?;
        let response = written(state.revision);

        // A restore, an edit or a calendar change may have left the task's record of periods out of date. If so,
        // propose its update instead. The leader then discards `response`, and decides the request again.
        if let Some(update) = due::review(&task, state, latest_restore, self.at.now_ms) {
            return Ok(Decision::Propose(update, response));
        }

        // Runs that were due up to this time may have been sent without being recorded yet.
        let in_flight_until_ms = self.unrecorded_to_ms();
        let intent = &self.request.intent;
        match request::decide(intent, &task, state, self.idempotency_stamp(), in_flight_until_ms)? {
            Some(op) => Ok(Decision::Propose(op, response)),
            None => Ok(Decision::Already(response)),
        }
    }

    /// Checks `op`, the operation decided for a client's write, against the task's ledger, and adjusts it if needed.
    ///
    /// The ledger records which periods (days, weeks or months) are done. It is kept when its task is deleted or loses
    /// its `period` setting, so even a new task may find one in `stored`.
    pub(super) fn reconcile_with_ledger(
        &self,
        op: &mut Op<'_>,
        stored: Option<&TaskState>,
    ) -> Result<(), Undecided<V::Error>> {
        let intent = self.intent_without_options();
        let has_ledger = stored.and_then(TaskState::any_ledger).is_some();
        let may_set_period = intent.period().is_some() || matches!(intent, Intent::Patch(..));
        if !has_ledger && !may_set_period {
            return Ok(());
        }

        let state_with_period = stored.filter(|state| state.life != Life::Deleted && state.ledger.is_some());
        let had_period = state_with_period.is_some();

        // Every period must run, whatever the schedule. So a schedule change cancels no run, and warns of none.
        if had_period && let Op::ChangeSchedule(_, change) = op {
            change.cancelled.clear();
            change.notes.clear();
        }

        if let Some((task, rule)) = task_with_period(op) {
            return self.prepare_task_with_period(op, task, rule, stored, had_period);
        }
        if let Some(state) = state_with_period {
            // The task has `period` now, and `op` may delete the task or remove the setting.
            return self.prepare_if_retiring_ledger(op, state);
        }
        Ok(())
    }

    /// Checks a task with the `period` setting `rule` against the ledger (record of finished periods) in `stored`. Then
    /// rewrites `op`, which stores the task, so that it includes an initial ledger if the task needs one.
    ///
    /// `had_period` tells whether the task already exists with a `period` setting.
    fn prepare_task_with_period(
        &self,
        op: &mut Op<'_>,
        mut task: Task,
        mut rule: Box<PeriodRule>,
        stored: Option<&TaskState>,
        had_period: bool,
    ) -> Result<(), Undecided<V::Error>> {
        // A change of unit, as from days to weeks, is allowed only if the old ledger can be discarded.
        if let Some(ledger) = stored.and_then(TaskState::any_ledger)
            && ledger.unit != rule.unit
        {
            self.check_unit_change(ledger, had_period)?;
        }
        if let Some(imported) = self.imported_ledger() {
            // The definition carries a ledger from an export, so it needs no initial one.
            return self.check_import_conflict(imported, stored);
        }

        rule.initial.ledger = self.initial_ledger_if_needed(&task, &rule, stored)?;
        task.definition.period = Some(rule);
        if let Some(bytes) = op.task_mut() {
            *bytes = stored::encode_task(&task).into();
        }
        Ok(())
    }

    /// Fails if a ledger from an export contradicts the one that the task's id has here.
    fn check_import_conflict(
        &self,
        imported: &PeriodLedger,
        stored: Option<&TaskState>,
    ) -> Result<(), Undecided<V::Error>> {
        self.import_ledger(imported, stored).map(drop)
    }

    /// Builds an empty ledger (record of finished periods), which tells a task at which period to start. `rule` is the
    /// task's new `period` setting.
    ///
    /// Returns `None` if the task can continue with its `stored` ledger. Fails if an existing task cannot get `period`
    /// now.
    fn initial_ledger_if_needed(
        &self,
        task: &Task,
        rule: &PeriodRule,
        stored: Option<&TaskState>,
    ) -> Result<Option<Box<PeriodLedger>>, Undecided<V::Error>> {
        let reusable_ledger = stored
            .and_then(TaskState::any_ledger)
            .filter(|ledger| ledger.unit == rule.unit);

        let existing_task = stored.filter(|state| state.life != Life::Deleted);
        let change = match existing_task {
            None => PeriodChange::Added,
            Some(task_without_period) if task_without_period.ledger.is_none() => {
                let knows_first_period = rule.first.is_some() || reusable_ledger.is_some();
                self.check_can_add_period(task_without_period, knows_first_period)?;
                PeriodChange::Added
            }
            Some(state) => {
                let old_rule = self.read_task(state)?.definition.period;
                let had_first = old_rule.is_some_and(|old| old.first.is_some());
                PeriodChange::Edited { had_first }
            }
        };

        // Build a ledger only if it is needed, because that rejects a `period.first` that is too long ago. Otherwise an
        // old task could no longer be edited.
        let needs_new_start = reusable_ledger.is_none_or(|ledger| moves_ledger_start(rule, ledger, change));
        if needs_new_start {
            self.initial_ledger(task.clone())
        } else {
            Ok(None)
        }
    }

    /// Refuses a definition whose `period.unit` is not that of the id's `ledger`, unless that ledger can be discarded.
    fn check_unit_change(&self, ledger: &PeriodLedger, is_in_use: bool) -> Result<(), Undecided<V::Error>> {
        let message = if is_in_use {
            "`period.unit` cannot be changed: create a task with another id"
        } else if !ledger.is_unused() && self.view.keeps_ledgers().map_err(Undecided::View)? {
            "`period.unit` cannot be changed, and this id has a ledger with another unit: use another id, or discard it with 'xcron task purge-ledger'"
        } else {
            return Ok(());
        };

        Err(Rejection::PeriodConflict(message.to_owned()).into())
    }

    /// Prepares to retire a task's ledger (record of finished periods), if `op` deletes the task or removes its
    /// `period`. A retired ledger is kept, but starts no more runs. `op` must not store a definition with `period`.
    ///
    /// If the ledger must be brought up to date first, replaces `op` with that update. The leader decides the client's
    /// request again once the update is applied.
    fn prepare_if_retiring_ledger(&self, op: &mut Op<'_>, state: &TaskState) -> Result<(), Undecided<V::Error>> {
        // Any definition that `op` stores lacks `period`.
        let removes_period = op.task().is_some();
        let is_delete = matches!(
            self.intent_without_options(),
            Intent::Delete(_) | Intent::DeleteIfUnsent(_)
        );
        if !removes_period && !is_delete {
            return Ok(());
        }

        // Older releases discard the ledger instead of retiring it, which would lose its unfinished periods.
        let supports_retired_ledgers = self.view.keeps_ledgers().map_err(Undecided::View)?;
        let conflict = |cause: &str| Rejection::PeriodConflict(format!("`period` cannot be removed while {cause}"));
        if removes_period && !supports_retired_ledgers && state.ledger_has_work() {
            return Err(conflict("a period is waiting, running or open").into());
        }
        if removes_period && state.is_running() {
            return Err(conflict("the job of a period is running: wait for it, or cancel its run").into());
        }

        // A retired ledger has no schedule, so it must first record the periods that have come due. After a restore
        // from a backup, it must also mark those that the old cluster may have run.
        let latest_restore = RestoredLedgers::read(self.view).map_err(Undecided::View)?;
        if supports_retired_ledgers
            && let Some(update) = due::before_retiring(&self.read_task(state)?, state, latest_restore, self.at.now_ms)
        {
            *op = update;
        }
        Ok(())
    }

    /// Checks that an existing task can get the `period` setting, with which it runs once for each day, week or month.
    /// `knows_first` means that the first period to run is known, from `period.first` or from the task's earlier
    /// records.
    fn check_can_add_period(&self, old: &TaskState, knows_first: bool) -> Result<(), Rejection> {
        let scheduled_outcomes = &old.counts;
        let has_run_on_schedule = scheduled_outcomes.total() > scheduled_outcomes.cancelled;
        let has_run = has_run_on_schedule || old.manual_fires > 0;
        if has_run && !knows_first {
            let message =
                "`period.first` is required, because this task has run: name the first period that it has not done";
            return Err(Rejection::PeriodConflict(message.to_owned()));
        }

        let has_unfinished_run = !old.live.is_empty();
        if has_unfinished_run || !old.failed.is_empty() {
            let message = "`period` cannot be added while the task has a run in progress or an open failure";
            return Err(Rejection::PeriodConflict(message.to_owned()));
        }

        // A run that is about to start could be sent before this edit is committed, so treat it as in progress.
        let is_about_to_start = old.next_start_ms().is_some_and(|start_ms| self.is_imminent(start_ms));
        if is_about_to_start && old.pause.is_none() {
            return Err(Rejection::Firing);
        }
        Ok(())
    }

    /// Builds an empty ledger (record of finished periods) that starts at `period.first`. By default, it starts at the
    /// period of the task's next due time. Rejects a start too far in the past or future.
    ///
    /// Returns `None` if the task has no `period`, or its schedule cannot be evaluated.
    fn initial_ledger(&self, mut task: Task) -> Result<Option<Box<PeriodLedger>>, Undecided<V::Error>> {
        task.definition = self.attach_calendar(&task.definition)?.into_owned();
        let next_due_period = Dates::of(&task).map(|dates| dates.first_after(self.received_ms));
        let (Some(rule), Some(next_due_period)) = (task.definition.period, next_due_period) else {
            return Ok(None);
        };

        let first_period = rule.first.unwrap_or(next_due_period);
        check_first_period(&rule, first_period, next_due_period, self.at.now_ms)?;
        Ok(Some(Box::new(PeriodLedger::new(rule.unit, first_period))))
    }
}

/// Rejects a ledger's first period if it is too far in the past or future. Periods are consecutively numbered days,
/// weeks or months, and `next_due_period` is the one that the task's next due time belongs to.
fn check_first_period(
    rule: &PeriodRule,
    first_period: u32,
    next_due_period: u32,
    now_ms: u64,
) -> Result<(), Rejection> {
    let Day(today) = Day::at(now_ms);
    let Day(first_period_end) = rule.unit.first_day(first_period + 1);
    if first_period_end + PERIOD_FIRST_DAYS_MAX < today {
        return Err(Rejection::Invalid(must_be("period.first", "at most ten years back")));
    }

    // A mistyped future year would silently skip every run until then, and tasks that wait for this one would
    // treat the skipped periods as done.
    let Day(first_period_start) = rule.unit.first_day(first_period);
    let Day(next_due_period_start) = rule.unit.first_day(next_due_period);
    if first_period_start > next_due_period_start + DAYS_PER_LEAP_YEAR {
        return Err(Rejection::Invalid(must_be(
            "period.first",
            "at most a year after the first due time",
        )));
    }
    Ok(())
}

/// The task that `op` stores, and its `period`. `None` if `op` stores no task, or one without `period`.
fn task_with_period(op: &Op<'_>) -> Option<(Task, Box<PeriodRule>)> {
    let task = stored::decode_task(op.task()?).expect("a release reads what it writes");
    let rule = task.definition.period.clone()?;
    Some((task, rule))
}

/// Whether the new `period.first` in `rule` changes the period at which the stored `ledger` starts or continues.
fn moves_ledger_start(rule: &PeriodRule, ledger: &PeriodLedger, change: PeriodChange) -> bool {
    let next_due_period = ledger.next;

    match rule.first {
        // A ledger that records nothing yet follows every change of `first`, including its removal.
        Some(wanted_start) if ledger.is_unused() => wanted_start != ledger.first,
        None => ledger.is_unused() && matches!(change, PeriodChange::Edited { had_first: true }),
        // A ledger that is left from a deleted task or a removed `period` can only skip ahead.
        Some(wanted_start) => change == PeriodChange::Added && wanted_start > next_due_period,
    }
}
