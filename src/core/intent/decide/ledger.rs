//! Decides the writes to a ledger (a task's record of which periods are done) that need no task definition: importing a
//! ledger, and purging or resolving periods of a retired ledger, whose task was deleted or has lost its `period`.

use std::ops::Range;

use crate::apply::View;
use crate::features::periods::ledger::{Mark, PeriodLedger};
use crate::features::periods::notes::join_labels;
use crate::features::periods::packed::PackedLedger;
use crate::intent::decide::{Decided, Decider, Decision, Undecided, success_response};
use crate::intent::{Intent, Rejection};
use crate::op::ledger::Action;
use crate::task::{Life, TaskState};
use xcron_types::json::malformed;

impl<V: View> Decider<'_, V> {
    /// Decides a request that changes only a task's ledger, which records the days, weeks or months that are done.
    /// Returns `None` for any other request.
    pub(super) fn decide_ledger_request(
        &self,
        state: Option<&TaskState>,
    ) -> Result<Option<Decision>, Undecided<V::Error>> {
        let decision = match self.intent_without_options() {
            Intent::ImportLedger(packed) => Some(self.import_ledger(&packed.unpack(), state)?),
            Intent::PurgeLedger => Some(self.purge_ledger(state)?),
            Intent::ResolvePeriod(label, note) => self.resolve_period_if_retired(label, note, state)?,
            _ => None,
        };
        Ok(decision)
    }

    /// Decides a request to remove a ledger. That is allowed only once its task is deleted or has lost its `period`.
    fn purge_ledger(&self, state: Option<&TaskState>) -> Result<Decision, Rejection> {
        let conflict = |message: &str| Rejection::PeriodConflict(message.to_owned());
        match state {
            Some(state) if exists_with_period(state) => Err(conflict(
                "the ledger is in use: delete the task or remove its `period` first",
            )),
            Some(state) if state.any_ledger().is_some() => {
                Ok(self.propose_ledger_action(Action::Purge, state.revision))
            }
            _ => Err(conflict("this id has no ledger")),
        }
    }

    /// Decides a request to resolve (close without a run) the period `label` in a retired ledger. A ledger is retired
    /// if its task is deleted or has lost its `period`. Returns `None` if there is no such ledger, so that the request
    /// is decided as a write to the task.
    fn resolve_period_if_retired(
        &self,
        label: &str,
        note: &str,
        state: Option<&TaskState>,
    ) -> Result<Option<Decision>, Rejection> {
        if let Some(state) = state
            && !exists_with_period(state)
            && let Some(retired_ledger) = state.any_ledger()
        {
            let period_index = unclosed_period(retired_ledger, label)?;
            let action = Action::ResolveRetired(period_index, note.to_owned());
            return Ok(Some(self.propose_ledger_action(action, state.revision)));
        }
        Ok(None)
    }

    /// Proposes to apply `action` to the ledger of the request's task, and to respond with the task's `revision`.
    fn propose_ledger_action(&self, action: Action, revision: u32) -> Decision {
        let op = action.on(self.key, self.idempotency_stamp());
        Decision::Propose(op, success_response(revision))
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

    /// Decides the import of a ledger (a task's record of which periods are done) from an export.
    ///
    /// The import never overwrites a stored ledger that has records. If the two agree, as when an import is repeated,
    /// it succeeds without a write. Otherwise it fails.
    pub(super) fn import_ledger(&self, imported: &PeriodLedger, state: Option<&TaskState>) -> Decided<V> {
        // A ledger can be imported without its task, but the response needs a revision. Use 1 in that case.
        let revision = state.map_or(1, |state| state.revision);

        if let Some(stored) = stored_ledger(state) {
            if stored.unit != imported.unit {
                return Err(import_conflict("their units differ").into());
            }

            // A stored ledger without records is simply overwritten.
            if !stored.is_unused() {
                check_ledgers_agree(stored, imported)?;
                return Ok(Decision::Already(success_response(revision)));
            }
        }

        let task_id = self.request.id.clone();
        let packed = Box::new(PackedLedger::of(imported));
        Ok(self.propose_ledger_action(Action::Import(task_id, packed), revision))
    }
}

/// Whether the task is not deleted and has the `period` setting, so that its ledger is in use.
pub(super) fn exists_with_period(state: &TaskState) -> bool {
    state.life != Life::Deleted && state.ledger.is_some()
}

/// The ledger that is stored under a task's id, even if the task is deleted or has lost its `period`.
pub(super) fn stored_ledger(state: Option<&TaskState>) -> Option<&PeriodLedger> {
    state?.any_ledger()
}

/// Fails if the `stored` and `imported` ledgers disagree about any period. The error names those periods.
fn check_ledgers_agree(stored: &PeriodLedger, imported: &PeriodLedger) -> Result<(), Rejection> {
    let labels: Vec<String> = periods_to_compare(stored, imported)
        .filter(|&index| disagree_about_period(stored, imported, index))
        .map(|index| stored.unit.label(index))
        .collect();
    if labels.is_empty() {
        return Ok(());
    }

    let cause = format!("they disagree about {}", join_labels(&labels[..]));
    Err(import_conflict(&cause))
}

/// The indexes of the periods that `imported` records, and of any later ones before `stored` begins.
///
/// For example, if `imported` records 1 to 5 May and `stored` begins on 9 May, these are 1 to 8 May. The last three
/// matter because `stored` would never run them.
fn periods_to_compare(stored: &PeriodLedger, imported: &PeriodLedger) -> Range<u32> {
    let recorded = imported.recorded_indexes();
    recorded.start..recorded.end.max(stored.first)
}

/// How far the work of one period has got.
enum PeriodProgress {
    /// The ledger has not reached the period yet.
    Upcoming,
    /// The ledger has moved past the period without opening it.
    PassedOver,
    Unfinished,
    /// The period has succeeded or was resolved.
    Closed,
}

impl PeriodProgress {
    fn of(ledger: &PeriodLedger, index: u32) -> Self {
        match ledger.mark(index) {
            Mark::Unopened if index >= ledger.next => Self::Upcoming,
            Mark::Unopened => Self::PassedOver,
            _ if ledger.is_closed(index) => Self::Closed,
            _ => Self::Unfinished,
        }
    }
}

/// Whether keeping the `stored` ledger instead of the `imported` one would lose or repeat the work of the period
/// `index`.
fn disagree_about_period(stored: &PeriodLedger, imported: &PeriodLedger, index: u32) -> bool {
    let stored_begins_later = stored.first > index;

    match PeriodProgress::of(imported, index) {
        // There is no work to lose or repeat.
        PeriodProgress::PassedOver => false,
        // The work is lost if `stored` will never reach the period.
        PeriodProgress::Upcoming => stored_begins_later,
        // The work is lost if `stored` has no record of the period.
        PeriodProgress::Unfinished => stored_begins_later || stored.mark(index) == Mark::Unopened,
        // The work is repeated if `stored` has not closed the period too. That is fine if a client asked for a rerun.
        PeriodProgress::Closed => !stored.is_closed(index) && !is_rerun_requested(stored, index),
    }
}

/// Whether the period `index` has been started again after its first run, which is round 0.
fn is_rerun_requested(ledger: &PeriodLedger, index: u32) -> bool {
    ledger.latest_run(index).round != 0
}

fn import_conflict(cause: &str) -> Rejection {
    Rejection::PeriodConflict(format!(
        "the exported ledger conflicts with the one that this id has here: {cause}. To use the exported one, delete the task, purge its ledger and import again"
    ))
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
