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

/// How a write changes a task's `period` setting.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PeriodChange {
    /// The task is new, or had no `period`.
    Added,
    /// The task had `period` already. `had_first` tells whether that included `period.first`.
    Edited { had_first: bool },
}

impl<V: View> Decider<'_, V> {
    /// Decides a request about the periods of a task, such as a run, a retry or a resolve.
    pub(super) fn decide_period_request(&self, state: &TaskState) -> Decided<V> {
        let task = self.task(state)?;
        let latest_restore = RestoredLedgers::read(self.view).map_err(Undecided::View)?;
        let response = written(state.revision);

        // After a restore, an edit or a calendar change, the record of the task's periods must be updated first.
        // Applying that update replies `Changed`, so the leader discards `response` and decides the request again.
        if let Some(maintenance) = due::review(&task, state, latest_restore, self.at.now_ms) {
            return Ok(Decision::Propose(maintenance, response));
        }

        // Runs that were due up to this time may have been sent without being recorded yet.
        let in_flight_until_ms = self.unrecorded_to_ms();
        let intent = &self.request.intent;
        match request::decide(intent, &task, state, self.stamp(), in_flight_until_ms)? {
            Some(op) => Ok(Decision::Propose(op, response)),
            None => Ok(Decision::Already(response)),
        }
    }

    /// Makes a client's write consistent with the task's ledger: its record of which periods (days, weeks or months)
    /// are done. A ledger outlives its task, so even a new task may find one under its id.
    ///
    /// If `op` stores a definition with `period`, checks it against that ledger, and embeds an initial ledger if
    /// needed. If `op` deletes the task or removes its `period`, `op` may be replaced by a last update of the ledger,
    /// after which the request is decided again.
    pub(super) fn reconcile_with_ledger(
        &self,
        op: &mut Op<'_>,
        stored: Option<&TaskState>,
    ) -> Result<(), Undecided<V::Error>> {
        let intent = self.intent_without_options();

        // This also finds the retired ledger of a task that was deleted or has lost its `period`.
        let ledger = stored.and_then(TaskState::any_ledger);
        let may_set_period = intent.period().is_some() || matches!(intent, Intent::Patch(..));
        if ledger.is_none() && !may_set_period {
            return Ok(());
        }

        let state_with_period = stored.filter(|state| state.life != Life::Deleted && state.ledger.is_some());
        let had_period = state_with_period.is_some();

        // Every period must still run whatever the schedule is, so a new schedule cancels none of their runs.
        if had_period && let Op::ChangeSchedule(_, change) = op {
            change.cancelled.clear();
            change.notes.clear();
        }

        let Some((mut task, mut rule)) = task_with_period(op) else {
            // `op` deletes the task, stores a definition without `period`, or leaves the definition alone.
            return match state_with_period {
                Some(state) => self.prepare_if_retiring_ledger(op, state),
                None => Ok(()),
            };
        };

        // A change of unit, as from days to weeks, passes only if the old ledger can be discarded.
        if let Some(ledger) = ledger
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

    /// Builds the empty ledger (record of finished periods) that tells a task at which period to start. `rule` is the
    /// task's new `period` setting.
    ///
    /// `None` if the ledger in the `stored` state simply continues. Fails if an existing task cannot get `period` now.
    fn initial_ledger_if_needed(
        &self,
        task: &Task,
        rule: &PeriodRule,
        stored: Option<&TaskState>,
    ) -> Result<Option<Box<PeriodLedger>>, Undecided<V::Error>> {
        let reusable_ledger = stored
            .and_then(TaskState::any_ledger)
            .filter(|ledger| ledger.unit == rule.unit);

        let change = match stored.filter(|state| state.life != Life::Deleted) {
            None => PeriodChange::Added,
            Some(task_without_period) if task_without_period.ledger.is_none() => {
                let knows_first_period = rule.first.is_some() || reusable_ledger.is_some();
                self.check_can_add_period(task_without_period, knows_first_period)?;
                PeriodChange::Added
            }
            Some(state) => {
                let old_rule = self.task(state)?.definition.period;
                let had_first = old_rule.is_some_and(|old| old.first.is_some());
                PeriodChange::Edited { had_first }
            }
        };

        // Building a ledger rejects a `period.first` that is too long ago. Build none for a ledger that continues, so
        // that a stored definition does not become invalid as it ages.
        if reusable_ledger.is_none_or(|ledger| moves_ledger_start(rule, ledger, change)) {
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

    /// Checks a delete, or an edit that removes `period`, and ignores other operations. Those two retire the task's
    /// ledger: this record of its periods is kept, but starts no more runs.
    ///
    /// If the ledger must be brought up to date first, replaces `op` with that update. The leader decides the client's
    /// request again once the update is applied.
    fn prepare_if_retiring_ledger(&self, op: &mut Op<'_>, state: &TaskState) -> Result<(), Undecided<V::Error>> {
        let new_definition = op.task();
        let is_edit = new_definition.is_some();
        let is_delete = matches!(
            self.intent_without_options(),
            Intent::Delete(_) | Intent::DeleteIfUnsent(_)
        );
        if !is_edit && !is_delete {
            return Ok(());
        }

        // Until every replica can keep a retired ledger, removing `period` would lose the unfinished periods.
        let keeps_ledgers = self.view.keeps_ledgers().map_err(Undecided::View)?;
        let conflict = |cause: &str| Rejection::PeriodConflict(format!("`period` cannot be removed while {cause}"));
        if is_edit && !keeps_ledgers && state.ledger_has_work() {
            return Err(conflict("a period is waiting, running or open").into());
        }
        if is_edit && state.is_running() {
            return Err(conflict("the job of a period is running: wait for it, or cancel its run").into());
        }

        // A retired ledger has no schedule, so it must first record the periods that have come due. After a restore
        // from a backup, it must also mark those that the old cluster may have run.
        let latest_restore = RestoredLedgers::read(self.view).map_err(Undecided::View)?;
        if keeps_ledgers
            && let Some(update) = due::before_retiring(&self.task(state)?, state, latest_restore, self.at.now_ms)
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
        let has_run = scheduled_outcomes.total() > scheduled_outcomes.cancelled || old.manual_fires > 0;
        if has_run && !knows_first {
            let message =
                "`period.first` is required, because this task has run: name the first period that it has not done";
            return Err(Rejection::PeriodConflict(message.to_owned()));
        }

        if !old.live.is_empty() || !old.failed.is_empty() {
            let message = "`period` cannot be added while the task has a run in progress or an open failure";
            return Err(Rejection::PeriodConflict(message.to_owned()));
        }

        // A run that is about to start could be sent before this edit is committed, so the task counts as sending
        // (firing) already.
        let is_about_to_start = old.next_start_ms().is_some_and(|start_ms| self.is_imminent(start_ms));
        if is_about_to_start && old.pause.is_none() {
            return Err(Rejection::Firing);
        }
        Ok(())
    }

    /// Builds an empty ledger that starts at `period.first`, or by default at the period of the first due time after
    /// the request arrived. Rejects a `first` too far in the past or future.
    ///
    /// `None` if the task has no `period`, or its schedule cannot be evaluated.
    fn initial_ledger(&self, mut task: Task) -> Result<Option<Box<PeriodLedger>>, Undecided<V::Error>> {
        task.definition = self.with_calendar(&task.definition)?.into_owned();
        let next_period = Dates::of(&task).map(|dates| dates.first_after(self.received_ms));
        let (Some(rule), Some(next_period)) = (task.definition.period, next_period) else {
            return Ok(None);
        };
        let first = rule.first.unwrap_or(next_period);

        let day_after_first = rule.unit.first_day(first + 1);
        if day_after_first.0 + PERIOD_FIRST_DAYS_MAX < Day::at(self.at.now_ms).0 {
            return Err(Rejection::Invalid(must_be("period.first", "at most ten years back")).into());
        }

        // A mistyped future year would silently skip every run, and child tasks would treat the skipped periods as
        // done.
        if rule.unit.first_day(first).0 > rule.unit.first_day(next_period).0 + 366 {
            return Err(Rejection::Invalid(must_be("period.first", "at most a year after the first due time")).into());
        }

        Ok(Some(Box::new(PeriodLedger::new(rule.unit, first))))
    }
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
