//! Adapts a period ledger (a task's record of which periods are done) to a new task definition or an import, and
//! upgrades ledgers written by release 0.3.0.

use crate::apply::fire::finish_if_done;
use crate::apply::{Batch, Tally, View};
use crate::auxiliary::{AuxRow, LedgersKept};
use crate::features::periods::ledger::{LedgerMetadata, ParentStatus, PeriodLedger, Stage};
use crate::features::periods::rule::PeriodRule;
use crate::reason::Reason;
use crate::secondary_index;
use crate::target::Target;
use crate::task::{Bounds, Definition, Life, Task, TaskState};
use xcron_schedule::period::Unit;
use xcron_types::id::{TaskId, TaskKey};
use xcron_types::limits::LEDGER_KEPT_MS;

impl<V: View> Batch<'_, V> {
    /// Converts the task's period ledger from the format of release 0.3.0, once every replica can read the new format.
    ///
    /// The new format adds metadata, and keeps the ledger of a deleted task in the separate field `retired_ledger`.
    pub(crate) fn upgrade_ledger_format(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let state = self.load_state(key)?;
        let ledger = state.as_deref().and_then(TaskState::any_ledger);
        if ledger.is_none_or(PeriodLedger::is_upgraded) || !self.replicas_are_newer_than_0_3()? {
            return Ok(());
        }

        let task = self.definition(key)?;
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        let Some(mut ledger) = state.ledger.take() else {
            return Ok(());
        };

        let metadata = ledger.metadata.get_or_insert_default();
        if let Some(task) = &task {
            fill_upgraded_metadata(metadata, task, state);
        }

        if state.life == Life::Deleted {
            state.retired_ledger = Some(ledger);
        } else {
            // The new format derives the task's list of failures from the ledger.
            state.failed = ledger.failures();
            state.ledger = Some(ledger);
        }
        Ok(())
    }

    /// Whether the group's log shows that every replica is newer than release 0.3.0. [`View::keeps_ledgers`] reads the
    /// same marker, but without this batch's changes.
    pub(crate) fn replicas_are_newer_than_0_3(&mut self) -> Result<bool, V::Error> {
        Ok(self
            .row::<LedgersKept>(&LedgersKept::key([], self.group_key()))?
            .is_some())
    }

    /// Makes the task's ledger (its record of which periods are done) match the definition that was just written. A
    /// task with `period` gets a ledger in use. A task without `period` keeps any ledger that it had, but out of use.
    pub(crate) fn define_ledger(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let Some(mut task) = self.definition(key)? else {
            return Ok(());
        };
        let restore_epoch = self.latest_restore_epoch()?;
        let replicas_can_store_metadata = self.replicas_are_newer_than_0_3()?;

        let (loaded, metrics) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };
        let at_ms = latest_write_ms(&task, state);

        let unusable_ledger = if task.definition.period.is_some() {
            activate_ledger(
                state,
                &mut task.definition,
                restore_epoch,
                replicas_can_store_metadata,
                at_ms,
            )
        } else {
            deactivate_ledger(state, at_ms, metrics)
        };

        if let Some(ledger) = unusable_ledger {
            self.drop_ledger(key, &ledger)?;
        }
        Ok(())
    }

    /// The number that identifies the group's latest restore from a backup, or 0 if it has had none.
    fn latest_restore_epoch(&mut self) -> Result<u32, V::Error> {
        let (_, restored) = self.latest_restore()?;
        Ok(restored.epoch)
    }

    /// Stores an imported period ledger under `id`. Returns false, and stores nothing, if the id already has a ledger
    /// that has recorded periods or has another unit.
    pub(crate) fn import_ledger(
        &mut self,
        id: &TaskId,
        mut imported: Box<PeriodLedger>,
        at_ms: u64,
    ) -> Result<bool, V::Error> {
        // This ledger did not come from a backup, so exempt it from the checks that follow the latest restore.
        imported.handled_restore_epoch = self.latest_restore_epoch()?;

        // A ledger is stored in a task's state, so an id without a task gets the state of a deleted one.
        let (loaded, _) = self.load_task(id.key())?;
        let state = loaded.state.get_or_insert_with(|| tombstone(id));

        match state.ledger.as_mut().or(state.retired_ledger.as_mut()) {
            // The leader checks this too, but the ledger can change before the import is applied.
            Some(existing) if !existing.is_unused() || existing.unit != imported.unit => return Ok(false),
            Some(existing) => import_into_unused_ledger(existing, *imported, at_ms),
            None => store_as_retired(state, imported, at_ms),
        }

        state.renew_ledger_retention_if_deleted(at_ms);
        Ok(true)
    }
}

/// Returns the task's calendar name and time zone, for [`LedgerMetadata::calendar`]. `None` unless the
/// task's periods are business days.
fn calendar_of(definition: &Definition) -> Option<(String, String)> {
    if definition.period.as_ref()?.unit != Unit::BusinessDay {
        return None;
    }

    let calendar = definition.bounds.calendar.as_ref()?;
    let timezone = definition.timezone().unwrap_or("UTC");
    Some((calendar.name.clone(), timezone.to_owned()))
}

/// Puts a ledger (the record of which periods are done) into use for a task with `period`.
///
/// The task continues its previous ledger if it can. Otherwise it takes the initial ledger out of `definition`, which
/// is empty or the client's import. Returns the previous ledger if that has another unit, and so must be discarded.
fn activate_ledger(
    state: &mut TaskState,
    definition: &mut Definition,
    restore_epoch: u32,
    replicas_can_store_metadata: bool,
    at_ms: u64,
) -> Option<Box<PeriodLedger>> {
    let rule = definition.period.as_mut()?;
    let activation = Activation {
        was_in_use: state.ledger.is_some(),
        was_retired: state.retired_ledger.is_some(),
        at_ms,
    };

    let mut ledger = state.ledger.take().or(state.retired_ledger.take());
    let discarded = ledger.take_if(|previous| previous.unit != rule.unit);

    if let Some(mut initial) = rule.initial.ledger.take() {
        // This ledger did not come from a backup, so exempt it from the checks that follow the latest restore.
        initial.handled_restore_epoch = restore_epoch;
        install_unless_periods_are_recorded(&mut ledger, initial);
    }

    if let Some(mut ledger) = ledger {
        ledger.in_order = rule.in_order;
        reset_parent_waits(&mut ledger, rule);
        if replicas_can_store_metadata || ledger.is_upgraded() {
            record_activation(&mut ledger, state, definition, &activation);
        }
        state.ledger = Some(ledger);
    }

    discarded
}

/// Describes a write of a definition with `period`: what ledger the task had before it, and when it happened.
struct Activation {
    was_in_use: bool,
    /// Whether the task had a ledger out of use, because it was deleted or had no `period`.
    was_retired: bool,
    at_ms: u64,
}

/// Records in the ledger's metadata what the leader must follow up on after a write of a definition with `period`.
/// Creates the metadata if the ledger has none.
fn record_activation(ledger: &mut PeriodLedger, state: &TaskState, definition: &Definition, activation: &Activation) {
    let metadata = ledger.metadata.get_or_insert_default();
    metadata.calendar = calendar_of(definition);

    // When the schedule ends, the leader reports the periods left without a run and clears this field. Do not ask for
    // that report twice.
    let was_end_reported =
        activation.was_in_use && state.is_schedule_over() && metadata.unhandled_schedule_end.is_none();
    if !was_end_reported {
        metadata.unhandled_schedule_end = Some(end_of(&definition.bounds));
    }

    if !activation.was_in_use {
        // A task that continues a retired ledger skips from where that stopped to its own `period.first`.
        let requested_first = definition.period.as_ref().and_then(|rule| rule.first);
        let skip_nothing = ledger.next..0;
        metadata.skipped_periods = match requested_first {
            Some(first) if activation.was_retired => ledger.next..first,
            _ => skip_nothing,
        };
        metadata.activated_or_retired_revision = state.revision;
    }

    // Ask the leader to work out which periods may have run while this ledger was not recording them.
    if activation.was_retired || ledger.is_imported {
        metadata.review_requested_ms = Some(activation.at_ms);
    }
}

/// Takes the ledger of a task without `period` out of use, and finishes the task if that leaves it nothing to do.
///
/// Returns the ledger if it must be discarded instead, because the format of release 0.3.0 cannot keep it.
fn deactivate_ledger(state: &mut TaskState, at_ms: u64, metrics: &mut Tally) -> Option<Box<PeriodLedger>> {
    state.retire_ledger((at_ms, Reason::Updated), metrics);
    if state.retired_ledger.is_some() && state.life == Life::Pending {
        let expire_ms = at_ms + LEDGER_KEPT_MS;
        finish_if_done(state, expire_ms);
    }

    // Only a ledger in the old format is still here.
    state.ledger.take()
}

/// The time of the latest client request that the task has answered, or else of its creation. This stands in for the
/// current time, because replicas must not read a clock.
fn latest_write_ms(task: &Task, state: &TaskState) -> u64 {
    state.answered.last().map_or(task.created_ms, |write| write.at_ms)
}

/// Fills in the metadata of a ledger that is being converted from the format of release 0.3.0.
fn fill_upgraded_metadata(metadata: &mut LedgerMetadata, task: &Task, state: &TaskState) {
    metadata.calendar = calendar_of(&task.definition);

    // The end of a schedule that finished before the upgrade is left out, because it would raise a new alert.
    if !state.is_schedule_over() {
        metadata.unhandled_schedule_end = Some(end_of(&task.definition.bounds));
    }
}

/// Gives `ledger`, which has recorded nothing yet, the periods of `imported`. Also asks the leader to work out which
/// periods the import affects.
fn import_into_unused_ledger(ledger: &mut PeriodLedger, imported: PeriodLedger, at_ms: u64) {
    replace_periods(ledger, imported);
    ledger.metadata.get_or_insert_default().review_requested_ms = Some(at_ms);
}

/// Stores an imported ledger out of use, until its id gets a task with `period`.
fn store_as_retired(state: &mut TaskState, mut imported: Box<PeriodLedger>, at_ms: u64) {
    // Keeping the ledger postpones the expiry of a deleted task. Save the original expiry, which a purge restores.
    imported.id_reserved_until_ms = state.expire_ms.unwrap_or(at_ms);
    state.retired_ledger = Some(imported);
}

/// Makes `initial` the task's ledger, unless the `current` one has recorded any period. A ledger in the format of
/// release 0.3.0 always stays, because it must behave as in that release.
fn install_unless_periods_are_recorded(current: &mut Option<Box<PeriodLedger>>, initial: Box<PeriodLedger>) {
    match current {
        Some(old) if old.is_upgraded() && old.is_unused() => replace_periods(old, *initial),
        Some(_) => {}
        None => *current = Some(initial),
    }
}

/// Makes the waiting periods check their parent tasks again, because `needs` may have changed.
fn reset_parent_waits(ledger: &mut PeriodLedger, rule: &PeriodRule) {
    for entry in ledger.entries.values_mut() {
        match &mut entry.stage {
            Stage::Waiting(ParentStatus::Ignored) | Stage::Live(_) | Stage::Failed(_) => {}
            Stage::Waiting(parents) if rule.needs.is_empty() => *parents = ParentStatus::Met,
            Stage::Waiting(parents) => *parents = ParentStatus::Unchecked,
        }
    }
}

/// The state of a deleted task, to hold an imported ledger whose id has no task.
fn tombstone(id: &TaskId) -> TaskState {
    let mut state = TaskState::new(TaskState::NO_DUE, Target::default());
    state.life = Life::Deleted;
    state.extract.id = Some(id.clone());

    let namespace_label = id.other_namespace().map(secondary_index::namespace);
    state.extract.labels.extend(namespace_label);
    state
}

/// The schedule's `end_at` and `max_runs`, each 0 if unset.
fn end_of(bounds: &Bounds) -> (u64, u32) {
    (bounds.end_ms.unwrap_or(0), bounds.runs_max)
}

/// Replaces the periods of `ledger`, which must have recorded none yet, with those of `source`. Whatever describes the
/// task rather than its periods stays as it is.
fn replace_periods(ledger: &mut PeriodLedger, source: PeriodLedger) {
    // Take everything from `source`, and then put back the fields that must stay.
    let old = std::mem::replace(ledger, source);
    let source_metadata = ledger.metadata.take();
    ledger.metadata = Some(with_period_history(old.metadata.unwrap_or_default(), source_metadata));
    ledger.in_order = old.in_order;
    ledger.id_reserved_until_ms = old.id_reserved_until_ms;

    // A new version makes operations that were decided on the old ledger fail.
    ledger.version = old.version.wrapping_add(1);

    // If the leader has yet to check the ledger after a restore or an import, that check is still needed.
    ledger.handled_restore_epoch = old.handled_restore_epoch;
    ledger.is_imported |= old.is_imported;
}

/// Returns `metadata` with the facts about past periods that `source` has: the dates that were holidays, and the runs
/// that no ledger recorded.
fn with_period_history(mut metadata: LedgerMetadata, source: Option<LedgerMetadata>) -> LedgerMetadata {
    if let Some(source) = source {
        metadata.former_holidays = source.former_holidays;
        for range_ms in source.runs_without_period_ms {
            metadata.add_runs_without_period(range_ms);
        }
    }
    metadata
}
