//! The writes on a task with `period`. `features/periods/` has their meaning.

use crate::apply::View;
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{PeriodLedger, RestoredLedgers};
use crate::features::periods::{due, request};
use crate::intent::decide::{Decided, Decider, Decision, Undecided, written};
use crate::intent::{Intent, Rejection};
use crate::op::Op;
use crate::stored;
use crate::task::{Life, TaskState};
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
            None => request::decide(&self.request.intent, &task, state, self.stamp())?,
            first => first,
        };
        Ok(op.map_or(Decision::Already(written(state.revision)), |op| {
            Decision::Propose(op, written(state.revision))
        }))
    }

    /// Checks a new definition against the task's ledger, and gives it one to begin with.
    pub(super) fn fit_ledger(&self, op: &mut Op<'_>, state: Option<&TaskState>) -> Result<(), Undecided<V::Error>> {
        let state = state.filter(|state| state.life != Life::Deleted);
        let ledger = state.and_then(|state| state.ledger.as_deref());
        let may_have_period = match self.request.intent.bare() {
            Intent::Create(new) | Intent::Put(new, _) | Intent::Arm(new, ..) => new.period.is_some(),
            intent => matches!(intent, Intent::Patch(..)),
        };
        if let (Op::ChangeSchedule(_, change), Some(_)) = (&mut *op, ledger) {
            (change.cancelled, change.notes) = Default::default();
        }
        let Some(bytes) = op.task_mut().filter(|_| may_have_period || ledger.is_some()) else {
            return Ok(());
        };
        let mut task = stored::decode_task(bytes).expect("a release reads what it writes");
        let conflict = |why: &str| Err(Rejection::PeriodConflict(why.to_owned()).into());
        match (task.definition.period.as_deref(), ledger, state) {
            (None, Some(ledger), _) if ledger.oldest_unclosed().is_some() => {
                return conflict("`period` cannot be removed while a period is waiting, running or open");
            }
            (Some(rule), Some(ledger), _) if rule.unit != ledger.unit => {
                return conflict("`period.unit` cannot be changed: create a task with another id");
            }
            (None, ..) | (_, Some(_), _) => return Ok(()),
            (Some(rule), ..) if rule.is_imported() => return Ok(()),
            (Some(rule), _, Some(old))
                if rule.first.is_none() && (old.counts.total() > old.counts.cancelled || old.manual_fires > 0) =>
            {
                return conflict(
                    "`period.first` is required, because this task has run: name the first period that it has not done",
                );
            }
            (.., Some(old)) if !old.live.is_empty() || !old.failed.is_empty() => {
                return conflict("`period` cannot be added while the task has a run in progress or an open failure");
            }
            (.., Some(old))
                if old.pause.is_none()
                    && old
                        .next_start_ms()
                        .is_some_and(|start_ms| start_ms <= self.at.now_ms + TOUCH_BEFORE_MS) =>
            {
                return Err(Rejection::Firing.into());
            }
            _ => {}
        }
        task.definition = self.with_calendar(&task.definition)?.into_owned();
        let own = Dates::of(&task).map(|dates| dates.first_after(self.received_ms));
        let Some((rule, own)) = task.definition.period.as_mut().zip(own) else {
            return Ok(());
        };
        let first = rule.first.unwrap_or(own);
        if rule.unit.first_day(first + 1).0 + PERIOD_FIRST_DAYS_MAX < Day::at(self.at.now_ms).0 {
            return Err(Rejection::Invalid(must_be("period.first", "at most ten years back")).into());
        }
        // A mistyped year would silently skip every run, and count as done for its children.
        if rule.unit.first_day(first).0 > rule.unit.first_day(own).0 + 366 {
            return Err(Rejection::Invalid(must_be("period.first", "at most a year after the first due time")).into());
        }
        rule.initial.0 = Some(Box::new(PeriodLedger::new(rule.unit, first)));
        *bytes = stored::encode_task(&task).into();
        Ok(())
    }
}
