//! Decides client writes to a task with `period`. `features/periods.rs` explains periods.

use crate::apply::View;
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{PeriodLedger, RestoredLedgers};
use crate::features::periods::rule::PeriodRule;
use crate::features::periods::{due, request};
use crate::intent::decide::ledger::{exists_with_period, stored_ledger};
use crate::intent::decide::{Decided, Decider, Decision, Undecided, success_response, update_then_decide_again};
use crate::intent::{Intent, Rejection};
use crate::op::Op;
use crate::stored;
use crate::task::{Life, Task, TaskState};
use xcron_schedule::Day;
use xcron_schedule::period::Unit;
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

/// Why a task stops using its ledger.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RetireCause {
    PeriodRemoved,
    TaskDeleted,
}

impl<V: View> Decider<'_, V> {
    /// Decides a request to run, retry or resolve periods: the days, weeks or months that a task processes.
    pub(super) fn decide_period_request(&self, state: &TaskState) -> Decided<V> {
        let task = self.read_task(state)?;

        // The task's ledger (record of finished periods) may be out of date, for example after a restore from a backup.
        if let Some(update) = self.pending_ledger_update(&task, state)? {
            return Ok(update_then_decide_again(update, state));
        }

        // Runs that were due up to `in_flight_until_ms` may have been sent without being recorded yet. `needed_op` is
        // `None` if the request changes nothing.
        let intent = &self.request.intent;
        let needed_op = request::decide(
            intent,
            &task,
            state,
            self.idempotency_stamp(),
            self.in_flight_until_ms(),
        )?;

        let response = success_response(state.revision);
        match needed_op {
            Some(op) => Ok(Decision::Propose(op, response)),
            None => Ok(Decision::Already(response)),
        }
    }

    /// The operation that brings the task's ledger (record of finished periods) up to date after a restore, an edit or
    /// a calendar change. `None` if it is up to date.
    fn pending_ledger_update(
        &self,
        task: &Task,
        state: &TaskState,
    ) -> Result<Option<Op<'static>>, Undecided<V::Error>> {
        let latest_restore = RestoredLedgers::read(self.view).map_err(Undecided::View)?;
        Ok(due::review(task, state, latest_restore, self.at.now_ms))
    }

    /// Checks `op`, the operation decided for a client's write, against the task's ledger, and adjusts it if needed.
    ///
    /// The ledger records which periods (days, weeks or months) are done. A task needs one while it has the `period`
    /// setting. Afterwards the ledger is *retired*: it is kept, but starts no runs.
    pub(super) fn reconcile_with_ledger(
        &self,
        op: &mut Op<'_>,
        stored: Option<&TaskState>,
    ) -> Result<(), Undecided<V::Error>> {
        let may_involve_ledger = stored_ledger(stored).is_some() || self.request_may_set_period();
        if !may_involve_ledger {
            return Ok(());
        }

        let old_with_period = stored.filter(|state| exists_with_period(state));
        if old_with_period.is_some() {
            // Every period must run, so a change of schedule must not cancel any unfinished run.
            keep_all_runs(op);
        }

        // If the task has `period` after this write, it needs a ledger.
        if let Some((task, rule)) = task_with_period(op) {
            return self.set_up_ledger(op, task, rule, stored);
        }

        // An edit carries the task's new definition, and a delete does not.
        let is_edit = op.task().is_some();

        // If the task had `period` before this write and loses it now, its ledger is retired.
        match old_with_period {
            Some(old) if is_edit => self.prepare_to_retire_ledger(op, old, RetireCause::PeriodRemoved),
            Some(old) if self.request_is_delete() => self.prepare_to_retire_ledger(op, old, RetireCause::TaskDeleted),
            _ => Ok(()),
        }
    }

    /// Whether the request has a definition with `period`, or is a patch, which might add that setting.
    fn request_may_set_period(&self) -> bool {
        let intent = self.intent_without_options();
        intent.period().is_some() || matches!(intent, Intent::Patch(..))
    }

    fn request_is_delete(&self) -> bool {
        matches!(
            self.intent_without_options(),
            Intent::Delete(_) | Intent::DeleteIfUnsent(_)
        )
    }

    /// Makes sure that a task with `period` has a ledger (record of finished periods) once `op` stores it. Fails if
    /// that setting conflicts with the task's `stored` state.
    ///
    /// `task` and its `period` setting, `rule`, were decoded from `op`. They are changed here, and written back into
    /// it.
    fn set_up_ledger(
        &self,
        op: &mut Op<'_>,
        mut task: Task,
        mut rule: Box<PeriodRule>,
        stored: Option<&TaskState>,
    ) -> Result<(), Undecided<V::Error>> {
        Self::check_period_unit(&rule, stored)?;

        // A task from an export brings its own ledger, so `op` needs no change.
        if let Some(imported) = self.imported_ledger() {
            return self.check_import_conflict(imported, stored);
        }

        // Any other task either gets a new ledger, which its definition carries in `initial.ledger`, or continues with
        // the stored one if that field is `None`.
        self.check_existing_task_can_gain_period(&rule, stored)?;
        rule.initial.ledger = self.new_ledger_if_needed(&task, &rule, stored)?;
        task.definition.period = Some(rule);
        replace_task_in(op, &task);
        Ok(())
    }

    /// Refuses a change of `period.unit`, as from days to weeks, unless the stored ledger can be discarded.
    fn check_period_unit(rule: &PeriodRule, stored: Option<&TaskState>) -> Result<(), Undecided<V::Error>> {
        match stored_ledger(stored) {
            Some(ledger) if ledger.unit != rule.unit => {
                let is_in_use = stored.is_some_and(exists_with_period);
                Self::check_unit_change(ledger, is_in_use)
            }
            _ => Ok(()),
        }
    }

    /// If the `stored` task exists and has no `period` yet, checks that it can get that setting, `rule`, now.
    fn check_existing_task_can_gain_period(
        &self,
        rule: &PeriodRule,
        stored: Option<&TaskState>,
    ) -> Result<(), Rejection> {
        match stored {
            Some(old) if old.life != Life::Deleted && old.ledger.is_none() => {
                let knows_first_period = rule.first.is_some() || reusable_ledger(rule, stored).is_some();
                self.check_can_add_period(old, knows_first_period)
            }
            _ => Ok(()),
        }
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
    /// task's new `period` setting. Returns `None` if the task can continue with its `stored` ledger.
    fn new_ledger_if_needed(
        &self,
        task: &Task,
        rule: &PeriodRule,
        stored: Option<&TaskState>,
    ) -> Result<Option<Box<PeriodLedger>>, Undecided<V::Error>> {
        let added_or_edited = self.classify_period_change(stored)?;

        // The stored ledger is kept if it has the same unit, and `period.first` does not move its start. Return early
        // then, because `initial_ledger` refuses a `period.first` more than ten years ago, which would block every edit
        // of a task that old.
        let keeps_ledger =
            reusable_ledger(rule, stored).is_some_and(|ledger| !moves_ledger_start(rule, ledger, added_or_edited));
        if keeps_ledger {
            return Ok(None);
        }
        self.initial_ledger(task.clone())
    }

    /// Whether a write with `period` adds that setting to the `stored` task, or edits the one that it has.
    fn classify_period_change(&self, stored: Option<&TaskState>) -> Result<PeriodChange, Undecided<V::Error>> {
        let Some(old) = stored.filter(|state| exists_with_period(state)) else {
            return Ok(PeriodChange::Added);
        };

        let old_rule = self.read_task(old)?.definition.period;
        let had_first = old_rule.is_some_and(|rule| rule.first.is_some());
        Ok(PeriodChange::Edited { had_first })
    }

    /// Refuses a definition whose `period.unit` is not that of the id's `ledger`, unless that ledger can be discarded.
    fn check_unit_change(ledger: &PeriodLedger, is_in_use: bool) -> Result<(), Undecided<V::Error>> {
        let message = if is_in_use {
            "`period.unit` cannot be changed: create a task with another id"
        } else if !ledger.is_unused() {
            "`period.unit` cannot be changed, and this id has a ledger with another unit: use another id, or discard it with 'xcron task purge-ledger'"
        } else {
            return Ok(());
        };

        Err(Rejection::PeriodConflict(message.to_owned()).into())
    }

    /// Prepares to retire a task's ledger (record of finished periods), because `op` deletes the task or removes its
    /// `period`. A retired ledger is kept, but starts no more runs.
    ///
    /// If the ledger must be brought up to date first, replaces `op` with that update. The leader decides the client's
    /// request again once the update is applied.
    fn prepare_to_retire_ledger(
        &self,
        op: &mut Op<'_>,
        state: &TaskState,
        cause: RetireCause,
    ) -> Result<(), Undecided<V::Error>> {
        if cause == RetireCause::PeriodRemoved {
            check_can_remove_period(state)?;
        }

        // A retired ledger has no schedule, so the periods that have come due must be recorded first. If the cluster
        // was restored from a backup, the periods that the old cluster may have run must be marked too.
        let latest_restore = RestoredLedgers::read(self.view).map_err(Undecided::View)?;
        let task = self.read_task(state)?;

        // `before_retiring` returns the operation that does both, or `None` if the ledger is up to date.
        if let Some(update) = due::before_retiring(&task, state, latest_restore, self.at.now_ms) {
            *op = update;
        }
        Ok(())
    }

    /// Checks that an existing task can get the `period` setting, with which it runs once for each day, week or month.
    /// `knows_first` means that the first period to run is known, from `period.first` or from the task's earlier
    /// records.
    fn check_can_add_period(&self, old: &TaskState, knows_first: bool) -> Result<(), Rejection> {
        // Any outcome other than a cancellation counts as having run.
        let scheduled_outcomes = &old.counts;
        let has_run_on_schedule = scheduled_outcomes.total() > scheduled_outcomes.cancelled;
        let has_run = has_run_on_schedule || old.manual_fires > 0;
        if has_run && !knows_first {
            let message =
                "`period.first` is required, because this task has run: name the first period that it has not done";
            return Err(Rejection::PeriodConflict(message.to_owned()));
        }

        let has_unfinished_run = !old.live.is_empty();
        if has_unfinished_run || !old.open_failures().is_empty() {
            let message = "`period` cannot be added while the task has a run in progress or an open failure";
            return Err(Rejection::PeriodConflict(message.to_owned()));
        }

        // A run that is about to start could be sent before this edit is committed, so treat it as in progress.
        // A paused task starts no such run.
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
    let (days_back_max, limit) = match rule.unit {
        Unit::Hour => (DAYS_PER_LEAP_YEAR, "at most a year back for hours"),
        _ => (PERIOD_FIRST_DAYS_MAX, "at most ten years back"),
    };
    if first_period_end + days_back_max < today {
        return Err(Rejection::Invalid(must_be("period.first", limit)));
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

/// Replaces the task that `op` stores with `task`. The caller must know that `op` stores one.
fn replace_task_in(op: &mut Op<'_>, task: &Task) {
    if let Some(encoded) = op.task_mut() {
        *encoded = stored::encode_task(task).into();
    }
}

/// If `op` changes a task's schedule, makes it cancel no unfinished run, and removes its warnings about runs.
fn keep_all_runs(op: &mut Op<'_>) {
    if let Op::ChangeSchedule(_, change) = op {
        change.cancelled.clear();
        change.notes.clear();
    }
}

/// The stored ledger, if it has the same unit (days, weeks or months) as the `period` setting `rule`.
fn reusable_ledger<'s>(rule: &PeriodRule, stored: Option<&'s TaskState>) -> Option<&'s PeriodLedger> {
    stored_ledger(stored).filter(|ledger| ledger.unit == rule.unit)
}

/// Refuses to remove a task's `period` setting if that would lose unfinished work.
fn check_can_remove_period(state: &TaskState) -> Result<(), Rejection> {
    let conflict = |cause: &str| Rejection::PeriodConflict(format!("`period` cannot be removed while {cause}"));

    if state.is_running() {
        return Err(conflict(
            "the job of a period is running: wait for it, or cancel its run",
        ));
    }
    Ok(())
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
