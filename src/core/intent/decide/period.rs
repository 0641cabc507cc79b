//! Decides client writes to a task with `period`. `features/periods.rs` explains periods.

use crate::apply::View;
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{PeriodLedger, RestoredLedgers};
use crate::features::periods::{due, request};
use crate::intent::decide::{Decided, Decider, Decision, Undecided, written};
use crate::intent::{Intent, Rejection};
use crate::op::Op;
use crate::stored;
use crate::task::{Life, Task, TaskState};
use xcron_schedule::Day;
use xcron_types::json::must_be;
use xcron_types::limits::{PERIOD_FIRST_DAYS_MAX, TOUCH_BEFORE_MS};

impl<V: View> Decider<'_, V> {
    pub(super) fn on_ledger(&self, state: &TaskState) -> Decided<V> {
        let (task, restored) = (
            self.task(state)?,
            RestoredLedgers::read(self.view).map_err(Undecided::View)?,
        );
        let op = match due::review(&task, state, restored, self.at.now_ms) {
            None => request::decide(
                &self.request.intent,
                &task,
                state,
                self.stamp(),
                self.unrecorded_to_ms(),
            )?,
            first => first,
        };
        Ok(op.map_or(Decision::Already(written(state.revision)), |op| {
            Decision::Propose(op, written(state.revision))
        }))
    }

    /// Checks the definition in `op` against the task's ledger, and adds an initial ledger to it if needed.
    ///
    /// If `op` would take the ledger out of use, by deleting the task or removing its `period`, `op` may be replaced by
    /// a preparatory operation, after which the request is decided again.
    pub(super) fn fit_ledger(&self, op: &mut Op<'_>, stored: Option<&TaskState>) -> Result<(), Undecided<V::Error>> {
        let (intent, ledger) = (self.request.intent.bare(), stored.and_then(TaskState::any_ledger));
        if ledger.is_none() && intent.period().is_none() && !matches!(intent, Intent::Patch(..)) {
            return Ok(());
        }
        let state = stored.filter(|state| state.life != Life::Deleted);
        let in_use = state.filter(|state| state.ledger.is_some());
        if let (Op::ChangeSchedule(_, change), Some(_)) = (&mut *op, in_use) {
            (change.cancelled, change.notes) = Default::default();
        }
        let task = op
            .task()
            .map(|bytes| stored::decode_task(bytes).expect("a release reads what it writes"));
        let Some((rule, mut task)) = task.and_then(|task| Some((task.definition.period.clone()?, task))) else {
            return in_use.map_or(Ok(()), |state| self.check_retiring(op, state));
        };
        let conflict = |why: &str| Err(Rejection::PeriodConflict(why.to_owned()).into());
        if let Some(other) = ledger.filter(|ledger| ledger.unit != rule.unit) {
            if in_use.is_some() {
                return conflict("`period.unit` cannot be changed: create a task with another id");
            } else if !other.is_unused() && self.view.keeps_ledgers().map_err(Undecided::View)? {
                return conflict(
                    "`period.unit` cannot be changed, and this id has a ledger with another unit: use another id, or discard it with 'xcron task purge-ledger'",
                );
            }
        }
        if let Some(imported) = self.imported_ledger() {
            return self.import_ledger(imported, stored).map(drop);
        }
        let ledger = ledger.filter(|ledger| ledger.unit == rule.unit);
        if let Some(old) = state.filter(|_| in_use.is_none()) {
            self.check_adding(old, rule.first.is_some() || ledger.is_some())?;
        }
        let old_first = in_use
            .map(|state| self.task(state))
            .transpose()?
            .and_then(|old| old.definition.period?.first);
        // `first` is checked only where it takes effect, so that time passing never invalidates a definition.
        let takes_effect = match (ledger, rule.first) {
            (None, _) => true,
            (Some(ledger), Some(first)) if ledger.is_unused() => first != ledger.first,
            (Some(ledger), Some(first)) => in_use.is_none() && first > ledger.next,
            (Some(ledger), None) => ledger.is_unused() && old_first.is_some(),
        };
        let initial = if takes_effect {
            self.initial_ledger(task.clone())?
        } else {
            None
        };
        if let Some(rule) = &mut task.definition.period {
            rule.initial.0 = initial;
        }
        if let Some(bytes) = op.task_mut() {
            *bytes = stored::encode_task(&task).into();
        }
        Ok(())
    }

    /// Checks a delete, or an edit that removes `period`. If the ledger must be brought up to date first, replaces `op`
    /// with that operation.
    fn check_retiring(&self, op: &mut Op<'_>, state: &TaskState) -> Result<(), Undecided<V::Error>> {
        let is_edit = op.task().is_some();
        if !is_edit
            && !matches!(
                self.request.intent.bare(),
                Intent::Delete(_) | Intent::DeleteIfUnsent(_)
            )
        {
            return Ok(());
        }
        let is_kept = self.view.keeps_ledgers().map_err(Undecided::View)?;
        let conflict =
            |why: &str| Err(Rejection::PeriodConflict(format!("`period` cannot be removed while {why}")).into());
        if is_edit && !is_kept && state.ledger_has_work() {
            return conflict("a period is waiting, running or open");
        } else if is_edit && state.is_running() {
            return conflict("the job of a period is running: wait for it, or cancel its run");
        }
        let restored = RestoredLedgers::read(self.view).map_err(Undecided::View)?;
        if is_kept && let Some(first) = due::before_retiring(&self.task(state)?, state, restored, self.at.now_ms) {
            *op = first;
        }
        Ok(())
    }

    /// Checks that `period` can be added to an existing task. `knows_first` means that `period.first` or a period
    /// ledger kept from the task's past says which periods are already done.
    fn check_adding(&self, old: &TaskState, knows_first: bool) -> Result<(), Rejection> {
        let conflict = |why: &str| Err(Rejection::PeriodConflict(why.to_owned()));
        if !knows_first && (old.counts.total() > old.counts.cancelled || old.manual_fires > 0) {
            conflict(
                "`period.first` is required, because this task has run: name the first period that it has not done",
            )
        } else if !old.live.is_empty() || !old.failed.is_empty() {
            conflict("`period` cannot be added while the task has a run in progress or an open failure")
        } else if old.pause.is_none()
            && old
                .next_start_ms()
                .is_some_and(|start_ms| start_ms <= self.at.now_ms + TOUCH_BEFORE_MS)
        {
            Err(Rejection::Firing)
        } else {
            Ok(())
        }
    }

    /// Builds an empty ledger that starts at `period.first`, or by default at the period of the next due time. Rejects
    /// a `first` too far in the past or future.
    fn initial_ledger(&self, mut task: Task) -> Result<Option<Box<PeriodLedger>>, Undecided<V::Error>> {
        task.definition = self.with_calendar(&task.definition)?.into_owned();
        let own = Dates::of(&task).map(|dates| dates.first_after(self.received_ms));
        let Some((rule, own)) = task.definition.period.zip(own) else {
            return Ok(None);
        };
        let first = rule.first.unwrap_or(own);
        if rule.unit.first_day(first + 1).0 + PERIOD_FIRST_DAYS_MAX < Day::at(self.at.now_ms).0 {
            return Err(Rejection::Invalid(must_be("period.first", "at most ten years back")).into());
        }
        // A mistyped future year would silently skip every run, and child tasks would treat the skipped periods as
        // done.
        if rule.unit.first_day(first).0 > rule.unit.first_day(own).0 + 366 {
            return Err(Rejection::Invalid(must_be("period.first", "at most a year after the first due time")).into());
        }
        Ok(Some(Box::new(PeriodLedger::new(rule.unit, first))))
    }
}
