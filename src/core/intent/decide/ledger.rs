//! Decides the writes to a ledger (a task's record of which periods are done) that need no task definition: importing a
//! ledger, and purging or resolving periods of a retired ledger, whose task was deleted or has lost its `period`.

use crate::apply::View;
use crate::features::periods::ledger::{Mark, PeriodLedger};
use crate::features::periods::notes::join_labels;
use crate::features::periods::packed::PackedLedger;
use crate::intent::decide::{Decided, Decider, Decision, Undecided, written};
use crate::intent::{Intent, Rejection};
use crate::op::ledger::Action;
use crate::task::{Life, TaskState};
use xcron_types::json::malformed;

impl<V: View> Decider<'_, V> {
    /// Decides a request to import or purge a ledger (a task's record of which days, weeks or months are done), or to
    /// resolve a period in a retired ledger. `None` for any other request. A refused request is an error.
    ///
    /// A ledger is retired when its task is deleted or loses its `period` setting.
    pub(super) fn decide_ledger_request(
        &self,
        state: Option<&TaskState>,
    ) -> Result<Option<Decision>, Undecided<V::Error>> {
        let is_in_use = state.is_some_and(|state| state.ledger.is_some() && state.life != Life::Deleted);
        let retired = if is_in_use {
            None
        } else {
            state.and_then(TaskState::any_ledger)
        };

        let conflict = |message: &str| Err(Rejection::PeriodConflict(message.to_owned()).into());
        let action = match (self.intent_without_options(), retired) {
            (Intent::ImportLedger(ledger), _) => return self.import_ledger(&ledger.unpack(), state).map(Some),
            (Intent::PurgeLedger, Some(_)) => Action::Purge,
            (Intent::PurgeLedger, None) if is_in_use => {
                return conflict("the ledger is in use: delete the task or remove its `period` first");
            }
            (Intent::PurgeLedger, None) => return conflict("this id has no ledger"),
            (Intent::ResolvePeriod(label, note), Some(ledger)) => {
                Action::ResolveRetired(unclosed_period(ledger, label)?, note.clone())
            }
            _ => return Ok(None),
        };

        let request_key_and_time = self.stamp();
        let op = action.on(self.key, request_key_and_time);
        let response = state.map(|state| written(state.revision));
        Ok(response.map(|response| Decision::Propose(op, response)))
    }

    /// The period ledger from an export, if the task definition in the request includes one.
    pub(super) fn imported_ledger(&self) -> Option<&PeriodLedger> {
        self.request
            .intent
            .period()?
            .initial
            .ledger
            .as_deref()
            .filter(|ledger| ledger.is_imported)
    }

    /// Decides the import of a ledger. An existing ledger that already records periods is never changed, so the import
    /// then succeeds only if it adds nothing, as when it is repeated.
    pub(super) fn import_ledger(&self, imported: &PeriodLedger, state: Option<&TaskState>) -> Decided<V> {
        let written = written(state.map_or(1, |state| state.revision));
        let conflict = |cause: String| {
            Err(Rejection::PeriodConflict(format!(
            "the exported ledger conflicts with the one that this id has here: {cause}. To use the exported one, delete the task, purge its ledger and import again"
        )).into())
        };

        match state.and_then(TaskState::any_ledger) {
            Some(stored) if stored.unit != imported.unit => conflict("their units differ".to_owned()),
            Some(stored) if !stored.is_unused() => match &conflicts(stored, imported)[..] {
                [] => Ok(Decision::Already(written)),
                labels => conflict(format!("they disagree about {}", join_labels(labels))),
            },
            _ => {
                let action = Action::Import(self.request.id.clone(), Box::new(PackedLedger::of(imported)));
                Ok(Decision::Propose(action.on(self.key, self.stamp()), written))
            }
        }
    }
}

/// The labels of the periods on which the ledgers disagree: keeping `stored` would repeat work that `imported` has closed,
/// or drop work that it has not.
///
/// Periods are numbered consecutively. A ledger begins at the period `first`, and `next` is the first that has not come
/// due. A period is unopened at first, then open, and closed once it has succeeded or was resolved.
fn conflicts(stored: &PeriodLedger, imported: &PeriodLedger) -> Vec<String> {
    // Check every period that `imported` records, and any gap between those and the start of `stored`.
    let end_index = imported.recorded_indexes().end.max(stored.first);
    let is_rerun_requested = |index| stored.latest_run(index).round != 0;

    let mut labels = Vec::new();
    for index in imported.first..end_index {
        let disagrees = if imported.mark(index) == Mark::Unopened {
            // `imported` has yet to run this period, but `stored` begins after it.
            (imported.next..stored.first).contains(&index)
        } else if imported.is_closed(index) {
            // The period is done, but `stored` would run it again unasked.
            !stored.is_closed(index) && !is_rerun_requested(index)
        } else {
            // The period is unfinished, but `stored` does not know of it.
            index < stored.first || stored.mark(index) == Mark::Unopened
        };

        if disagrees {
            labels.push(stored.unit.label(index));
        }
    }
    labels
}

/// The index of the period with this `label`, which must have been opened and not closed yet.
fn unclosed_period(ledger: &PeriodLedger, label: &str) -> Result<u32, Rejection> {
    let index = ledger
        .unit
        .parse(label)
        .map_err(|error| Rejection::Invalid(malformed(format!("`period` {error}"))))?;

    if ledger.is_closed(index) {
        return Err(Rejection::PeriodClosed(format!("period {label} is closed already")));
    }
    if ledger.mark(index) == Mark::Unopened {
        return Err(Rejection::PeriodConflict(format!("period {label} was never opened")));
    }
    Ok(index)
}
