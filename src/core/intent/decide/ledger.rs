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
    /// Decides a request that changes only a task's ledger, which records the days, weeks or months that are done.
    /// Returns `None` for any other request.
    ///
    /// A ledger is *retired* once its task is deleted or loses its `period` setting. Only then can it be purged, and
    /// only then are its periods resolved here rather than through the task.
    pub(super) fn decide_ledger_request(
        &self,
        state: Option<&TaskState>,
    ) -> Result<Option<Decision>, Undecided<V::Error>> {
        let is_in_use = state.is_some_and(|state| state.ledger.is_some() && state.life != Life::Deleted);
        let retired_ledger = if is_in_use {
            None
        } else {
            state.and_then(TaskState::any_ledger)
        };

        let conflict = |message: &str| Err(Rejection::PeriodConflict(message.to_owned()).into());
        let action = match (self.intent_without_options(), retired_ledger) {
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

        let op = action.on(self.key, self.idempotency_stamp());

        // `state` is always `Some` here, because it holds the retired ledger.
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

    /// Decides the import of a ledger (a task's record of which periods are done) from an export.
    ///
    /// The import never overwrites a stored ledger that has records. If the two agree, as when an import is repeated,
    /// it succeeds without a write. Otherwise it fails.
    pub(super) fn import_ledger(&self, imported: &PeriodLedger, state: Option<&TaskState>) -> Decided<V> {
        // An id without a task responds with the revision of a new one.
        let response = written(state.map_or(1, |state| state.revision));

        if let Some(stored) = state.and_then(TaskState::any_ledger) {
            if stored.unit != imported.unit {
                return Err(import_conflict("their units differ").into());
            }
            if !stored.is_unused() {
                check_ledgers_agree(stored, imported)?;
                return Ok(Decision::Already(response));
            }
        }

        let action = Action::Import(self.request.id.clone(), Box::new(PackedLedger::of(imported)));
        Ok(Decision::Propose(
            action.on(self.key, self.idempotency_stamp()),
            response,
        ))
    }
}

/// Fails if the `stored` and `imported` ledgers disagree about any period. The error names those periods.
fn check_ledgers_agree(stored: &PeriodLedger, imported: &PeriodLedger) -> Result<(), Rejection> {
    // Periods are numbered consecutively. Check every one that `imported` records, and any gap between those and the
    // first period of `stored`.
    let end_index = imported.recorded_indexes().end.max(stored.first);
    let labels: Vec<String> = (imported.first..end_index)
        .filter(|&index| disagree_about_period(stored, imported, index))
        .map(|index| stored.unit.label(index))
        .collect();

    if labels.is_empty() {
        return Ok(());
    }
    Err(import_conflict(&format!(
        "they disagree about {}",
        join_labels(&labels[..])
    )))
}

/// Whether keeping the `stored` ledger instead of the `imported` one would repeat or lose the work of the period
/// `index`. A period is unopened at first, then open, and closed once it has succeeded or was resolved.
fn disagree_about_period(stored: &PeriodLedger, imported: &PeriodLedger, index: u32) -> bool {
    let is_before_stored_ledger = index < stored.first;

    if imported.mark(index) == Mark::Unopened {
        // The work is lost if `imported` would still run the period, but `stored` begins after it.
        let is_still_to_come = index >= imported.next;
        is_still_to_come && is_before_stored_ledger
    } else if imported.is_closed(index) {
        // The work is repeated if `stored` has not closed the period too. That is fine if a client asked for a rerun.
        !stored.is_closed(index) && !is_rerun_requested(stored, index)
    } else {
        // The period is open, so its work is lost if `stored` has no record of it.
        is_before_stored_ledger || stored.mark(index) == Mark::Unopened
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
