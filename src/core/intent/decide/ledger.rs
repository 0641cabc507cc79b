//! Decides the writes to a ledger (a task's record of which periods are done) that need no task definition: importing a
//! ledger, and purging or resolving periods of a retired ledger, whose task was deleted or has lost its `period`.

use crate::apply::View;
use crate::features::periods::ledger::{Mark, PeriodLedger};
use crate::features::periods::notes::named;
use crate::features::periods::packed::PackedLedger;
use crate::intent::decide::{Decided, Decider, Decision, Undecided, written};
use crate::intent::{Intent, Rejection};
use crate::op::ledger::Action;
use crate::task::{Life, TaskState};
use xcron_types::json::malformed;

impl<V: View> Decider<'_, V> {
    /// Decides a request to import or purge a period ledger, or to mark a period as resolved after its task was deleted
    /// or has lost its `period`. `None` for any other request.
    pub(super) fn on_whole_ledger(&self, state: Option<&TaskState>) -> Result<Option<Decision>, Undecided<V::Error>> {
        let is_in_use = state.is_some_and(|state| state.ledger.is_some() && state.life != Life::Deleted);
        let conflict = |why: String| Err(Rejection::PeriodConflict(why).into());
        let action = match (
            self.request.intent.bare(),
            state.and_then(TaskState::any_ledger).filter(|_| !is_in_use),
        ) {
            (Intent::ImportLedger(ledger), _) => return self.import_ledger(&ledger.unpack(), state).map(Some),
            (Intent::PurgeLedger, Some(_)) => Action::Purge,
            (Intent::PurgeLedger, None) if is_in_use => {
                return conflict("the ledger is in use: delete the task or remove its `period` first".to_owned());
            }
            (Intent::PurgeLedger, None) => return conflict("this id has no ledger".to_owned()),
            (Intent::ResolvePeriod(label, note), Some(ledger)) => {
                let index = ledger
                    .unit
                    .parse(label)
                    .map_err(|why| Rejection::Invalid(malformed(format!("`period` {why}"))))?;
                if ledger.is_closed(index) {
                    return Err(Rejection::PeriodClosed(format!("period {label} is closed already")).into());
                } else if ledger.mark(index) == Mark::Unopened {
                    return conflict(format!("period {label} was never opened"));
                }
                Action::ResolveRetired(index, note.clone())
            }
            _ => return Ok(None),
        };
        Ok(state.map(|state| Decision::Propose(action.on(self.key, self.stamp()), written(state.revision))))
    }

    /// The period ledger from an export, if the task definition in the request includes one.
    pub(super) fn imported_ledger(&self) -> Option<&PeriodLedger> {
        self.request
            .intent
            .period()?
            .initial
            .0
            .as_deref()
            .filter(|ledger| ledger.is_imported)
    }

    /// Decides the import of a ledger. An existing ledger that already records periods is never changed, so the import
    /// then succeeds only if it adds nothing, as when it is repeated.
    pub(super) fn import_ledger(&self, imported: &PeriodLedger, state: Option<&TaskState>) -> Decided<V> {
        let written = written(state.map_or(1, |state| state.revision));
        let conflict = |why: String| {
            Err(Rejection::PeriodConflict(format!(
            "the exported ledger conflicts with the one that this id has here: {why}. To use the exported one, delete the task, purge its ledger and import again"
        )).into())
        };
        match state.and_then(TaskState::any_ledger) {
            Some(own) if own.unit != imported.unit => conflict("their units differ".to_owned()),
            Some(own) if !own.is_unused() => match &conflicts(own, imported)[..] {
                [] => Ok(Decision::Already(written)),
                labels => conflict(format!("they disagree about {}", named(labels))),
            },
            _ => {
                let action = Action::Import(self.request.id.clone(), Box::new(PackedLedger::of(imported)));
                Ok(Decision::Propose(action.on(self.key, self.stamp()), written))
            }
        }
    }
}

/// The labels of the periods on which the ledgers disagree: keeping `own` would repeat work that `imported` has closed,
/// or drop work that it has not.
fn conflicts(own: &PeriodLedger, imported: &PeriodLedger) -> Vec<String> {
    let differs = |index: &u32| match imported.mark(*index) {
        Mark::Unopened => (imported.next..own.first).contains(index),
        _ if imported.is_closed(*index) => !own.is_closed(*index) && own.latest_round(*index).round == 0,
        _ => *index < own.first || own.mark(*index) == Mark::Unopened,
    };
    (imported.first..imported.marked().end.max(own.first))
        .filter(differs)
        .map(|index| own.unit.label(index))
        .collect()
}
