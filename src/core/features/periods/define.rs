//! Adapts a period ledger (a task's record of which periods are done) to a new task definition or an import.

use std::ops::Range;

use crate::apply::fire::finish_if_done;
use crate::apply::{Batch, Tally, View};
use crate::features::periods::ledger::{LedgerMetadata, ParentStatus, PeriodLedger, Stage};
use crate::features::periods::rule::PeriodRule;
use crate::history::ApplyRule;
use crate::reason::Reason;
use crate::secondary_index;
use crate::target::Target;
use crate::task::{Bounds, Definition, Life, Task, TaskState};
use xcron_schedule::period::Unit;
use xcron_types::id::{TaskId, TaskKey};
use xcron_types::limits::LEDGER_KEPT_MS;

impl<V: View> Batch<'_, V> {
    /// Makes the task's ledger (its record of which periods are done) match the definition that was just written. A
    /// task with `period` gets an active ledger. If a task without `period` has a ledger, that is retired: it is kept,
    /// but starts no runs. A ledger that is not upgraded is deleted instead.
    pub(crate) fn define_ledger(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let Some(mut task) = self.definition(key)? else {
            return Ok(());
        };
        let restore_epoch = self.latest_restore_epoch()?;
        let stores_metadata = self.follows(ApplyRule::KeepLedgers)?;

        let (loaded, metrics) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };
        let at_ms = latest_write_ms(&task, state);

        // Either branch returns the previous ledger if it cannot be kept, as when daily periods become monthly.
        let discarded_ledger = if let Some(rule) = &mut task.definition.period {
            // The definition carries an empty or imported ledger, for a task that has none yet. Taking it changes only
            // this local copy. `restore_epoch` marks the ledger as newer than the latest restore from a backup, so that
            // it is not mistaken for a restored one.
            let initial_ledger = take_initial_ledger(rule, restore_epoch);
            activate_ledger(state, &task.definition, initial_ledger, stores_metadata, at_ms)
        } else {
            deactivate_ledger(state, at_ms, metrics)
        };

        // A ledger has rows outside the task's state, which must be deleted with it.
        if let Some(ledger) = discarded_ledger {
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
    /// that the import must not replace.
    pub(crate) fn import_ledger(
        &mut self,
        id: &TaskId,
        mut imported: Box<PeriodLedger>,
        at_ms: u64,
    ) -> Result<bool, V::Error> {
        // If a ledger predates the latest restore from a backup, the leader marks its unfinished periods as failed.
        // Record that this ledger is newer than that restore.
        exempt_from_restore_check(&mut imported, self.latest_restore_epoch()?);

        // Edit the batch's working copy of the task, which the batch writes to the store when it ends.
        let (working_copy, _) = self.load_task(id.key())?;
        // A ledger lives in a task's state, so an id without a task gets the state of a deleted one.
        let state = working_copy.state.get_or_insert_with(|| tombstone(id));

        // The id may have an active ledger, or a retired one from a task that was deleted or has lost its `period`.
        let existing = state.ledger.as_mut().or(state.retired_ledger.as_mut());
        match existing {
            // The leader checks this too, but the ledger can change before the import is applied.
            Some(existing) if !can_be_replaced(existing, &imported) => return Ok(false),
            Some(existing) => import_into_unused_ledger(existing, *imported, at_ms),
            // An id without a ledger has either no task, or a task without `period`. Keep the imported ledger unused
            // until the id has a task with `period`.
            None => store_as_retired(state, imported, at_ms),
        }

        state.renew_ledger_retention_if_deleted(at_ms);
        Ok(true)
    }
}

/// Whether an import may replace the `existing` ledger: it has recorded no period yet, and has the same unit, such as
/// days.
fn can_be_replaced(existing: &PeriodLedger, imported: &PeriodLedger) -> bool {
    existing.is_unused() && existing.unit == imported.unit
}

/// Keeps a new ledger from being treated as restored from a backup, which would stop its unfinished periods.
///
/// `restore_epoch` identifies the latest restore. The leader stops the periods of each ledger that has a lower number.
fn exempt_from_restore_check(ledger: &mut PeriodLedger, restore_epoch: u32) {
    ledger.handled_restore_epoch = restore_epoch;
}

/// Takes out of `rule` the ledger that a task starts with if it has none yet. That is an empty ledger, or one that the
/// client has imported.
fn take_initial_ledger(rule: &mut PeriodRule, restore_epoch: u32) -> Option<Box<PeriodLedger>> {
    let mut ledger = rule.initial.ledger.take()?;
    exempt_from_restore_check(&mut ledger, restore_epoch);
    Some(ledger)
}

/// Returns the task's calendar name and time zone, for [`LedgerMetadata::calendar`]. `None` unless the
/// task's periods are business days.
pub(crate) fn calendar_of(definition: &Definition) -> Option<(String, String)> {
    if definition.period.as_ref()?.unit != Unit::BusinessDay {
        return None;
    }

    let calendar = definition.bounds.calendar.as_ref()?;
    let timezone = definition.timezone().unwrap_or("UTC");
    Some((calendar.name.clone(), timezone.to_owned()))
}

/// Gives a task with `period` an active ledger (its record of which periods are done). The task continues its previous
/// ledger if it can, and otherwise starts with `initial_ledger`.
///
/// Returns the previous ledger if that must be discarded. `stores_metadata` is false before
/// [`ApplyRule::KeepLedgers`].
fn activate_ledger(
    state: &mut TaskState,
    definition: &Definition,
    initial_ledger: Option<Box<PeriodLedger>>,
    stores_metadata: bool,
    at_ms: u64,
) -> Option<Box<PeriodLedger>> {
    let rule = definition.period.as_deref()?;
    // Note for `update_metadata` what the task had before, because its ledger is taken out below.
    let activation = Activation {
        had_active_ledger: state.ledger.is_some(),
        had_retired_ledger: state.retired_ledger.is_some(),
        stores_metadata,
        at_ms,
    };

    // A ledger of days, for example, is of no use to a task whose periods are now months.
    let (reusable, discarded) = match take_active_or_retired_ledger(state) {
        Some(previous) if previous.unit == rule.unit => (Some(previous), None),
        Some(previous) => (None, Some(previous)),
        None => (None, None),
    };

    if let Some(mut ledger) = choose_ledger(reusable, initial_ledger) {
        ledger.in_order = rule.in_order;
        reset_parent_waits(&mut ledger, rule);
        update_metadata(&mut ledger, state, definition, &activation);
        state.ledger = Some(ledger);
    }

    discarded
}

fn take_active_or_retired_ledger(state: &mut TaskState) -> Option<Box<PeriodLedger>> {
    state.ledger.take().or(state.retired_ledger.take())
}

/// Describes a write of a definition with `period`: what ledger the task had before it, and when it happened.
struct Activation {
    had_active_ledger: bool,
    /// Whether the task had a ledger out of use, because it was deleted or had no `period`.
    had_retired_ledger: bool,
    /// False before [`ApplyRule::KeepLedgers`].
    stores_metadata: bool,
    at_ms: u64,
}

/// Updates the ledger's metadata, which tells the leader what to follow up on, after a definition with `period` was
/// written.
///
/// A ledger is *active* while its task has `period`. It is *retired* (kept, but unused) once the task is deleted or
/// loses that setting. `activation` says which kind the task had before this write, if any.
fn update_metadata(ledger: &mut PeriodLedger, state: &TaskState, definition: &Definition, activation: &Activation) {
    // Adding metadata upgrades a ledger.
    if ledger.metadata.is_none() && !activation.stores_metadata {
        return;
    }

    let metadata = ledger.metadata.get_or_insert_default();
    metadata.calendar = calendar_of(definition);

    // When the schedule ends, the leader must report once which periods are left without a run. Store the schedule's
    // `end_at` and `max_runs` until it has done so.
    let is_end_already_handled = activation.had_active_ledger && has_handled_schedule_end(metadata, state);
    if !is_end_already_handled {
        metadata.unhandled_schedule_end = Some(end_of(&definition.bounds));
    }

    let is_newly_active = !activation.had_active_ledger;
    if is_newly_active {
        // The definition may start with a later period than the one at which the ledger stopped.
        metadata.skipped_periods = periods_to_skip(ledger.next, definition, activation);
        // Remember which write has activated the ledger, so that the reply to that write can explain the effects.
        metadata.activated_or_retired_revision = state.revision;
    }

    // Periods may have run unrecorded while the ledger was out of use or being imported. Ask the leader to find them.
    if activation.had_retired_ledger || ledger.is_imported {
        metadata.review_requested_ms = Some(activation.at_ms);
    }
}

/// Whether the task's schedule has ended, and the leader has reported the periods that this left without a run.
fn has_handled_schedule_end(metadata: &LedgerMetadata, state: &TaskState) -> bool {
    state.is_schedule_over() && metadata.unhandled_schedule_end.is_none()
}

/// The periods that a task skips when it takes an earlier ledger back into use. `next_index` is where that stopped.
///
/// For example, if the ledger stopped before 3 March and the definition sets `period.first` to 10 March, the task skips
/// 3 to 9 March.
fn periods_to_skip(next_index: u32, definition: &Definition, activation: &Activation) -> Range<u32> {
    let requested_first = definition.period.as_ref().and_then(|rule| rule.first);
    match requested_first {
        Some(first) if activation.had_retired_ledger => next_index..first,
        // An empty range. Its bounds are stored, so they must be the same in every release.
        _ => next_index..0,
    }
}

/// Takes the ledger of a task without `period` out of use, and finishes the task if that leaves it nothing to do.
///
/// Returns the ledger if it must be discarded instead, because only an upgraded ledger can be retired.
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
    state
        .idempotency_records
        .last()
        .map_or(task.created_ms, |write| write.at_ms)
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

/// Chooses the ledger that a task continues with: its `previous` one if it has one, and otherwise `initial`.
///
/// A previous ledger that has recorded nothing yet takes over the periods of `initial`, which may be an import.
fn choose_ledger(previous: Option<Box<PeriodLedger>>, initial: Option<Box<PeriodLedger>>) -> Option<Box<PeriodLedger>> {
    let Some(mut ledger) = previous else { return initial };

    // A ledger that is not upgraded never takes over periods.
    if let Some(initial) = initial
        && ledger.is_upgraded()
        && ledger.is_unused()
    {
        replace_periods(&mut ledger, *initial);
    }
    Some(ledger)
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
    state.definition_summary.id = Some(id.clone());

    let namespace_label = id.other_namespace().map(secondary_index::namespace);
    state.definition_summary.labels.extend(namespace_label);
    state
}

/// The schedule's `end_at` and `max_runs`, each 0 if unset.
pub(crate) fn end_of(bounds: &Bounds) -> (u64, u32) {
    (bounds.end_ms.unwrap_or(0), bounds.runs_max)
}

/// Overwrites `ledger`, which must have recorded no period yet, with `replacement`. The fields that describe the task
/// rather than its periods keep their values.
fn replace_periods(ledger: &mut PeriodLedger, mut replacement: PeriodLedger) {
    // First copy everything that must survive into `replacement`, beginning with the task's `in_order` setting and how
    // long its id stays reserved after a deletion.
    replacement.in_order = ledger.in_order;
    replacement.id_reserved_until_ms = ledger.id_reserved_until_ms;

    // Keep the old metadata, such as the calendar's name, and add what `replacement` knows about past periods.
    let mut metadata = ledger.metadata.take().unwrap_or_default();
    if let Some(replacement_metadata) = replacement.metadata.take() {
        add_period_history(&mut metadata, replacement_metadata);
    }
    replacement.metadata = Some(metadata);

    // If the leader has yet to check the ledger after a restore or an import, that check is still needed.
    replacement.handled_restore_epoch = ledger.handled_restore_epoch;
    replacement.is_imported |= ledger.is_imported;

    // Raise the version, so that operations which the leader based on the old ledger are rejected.
    replacement.version = ledger.version.wrapping_add(1);
    *ledger = replacement;
}

/// Gives `metadata` the facts about past periods that `source` has: the dates that were holidays, and the runs that no
/// ledger recorded.
fn add_period_history(metadata: &mut LedgerMetadata, source: LedgerMetadata) {
    metadata.former_holidays = source.former_holidays;
    for range_ms in source.runs_without_period_ms {
        metadata.add_runs_without_period(range_ms);
    }
}
