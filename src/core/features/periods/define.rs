//! Adapts a period ledger (a task's record of which periods are done) to a new task definition or an import, and
//! upgrades ledgers written by release 0.3.0.

use crate::apply::fire::finish_if_done;
use crate::apply::{Batch, View};
use crate::auxiliary::{AuxRow, LedgersKept};
use crate::features::periods::ledger::{ParentStatus, PeriodLedger, Stage};
use crate::features::periods::rule::PeriodRule;
use crate::reason::Reason;
use crate::secondary_index;
use crate::target::Target;
use crate::task::{Bounds, Definition, Life, TaskState};
use xcron_schedule::period::Unit;
use xcron_types::id::{TaskId, TaskKey};
use xcron_types::limits::LEDGER_KEPT_MS;

impl<V: View> Batch<'_, V> {
    /// Converts the task's ledger from the format of release 0.3.0, provided that every replica can read the new
    /// format.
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

        // Release 0.3.0 has no `retired_ledger`, so even a deleted task has its ledger here.
        let Some(mut ledger) = state.ledger.take() else {
            return Ok(());
        };

        // The new format adds the metadata.
        let metadata = ledger.metadata.get_or_insert_default();
        if let Some(task) = task {
            metadata.calendar = calendar_of(&task.definition);
            // The end of a schedule that finished before the upgrade is left out, because it would raise a new alert.
            if !state.is_schedule_over() {
                metadata.unhandled_schedule_end = Some(end_of(&task.definition.bounds));
            }
        }

        if state.life == Life::Deleted {
            state.retired_ledger = Some(ledger);
        } else {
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

    /// Makes the task's ledger (its record of which periods are done) match the definition that was just written. With
    /// `period`, creates a ledger or continues the existing one. Without `period`, retires the ledger: it is kept, but
    /// starts no runs.
    pub(crate) fn define_ledger(&mut self, key: TaskKey) -> Result<(), V::Error> {
        // This copy is mutable only so that the initial ledger that it carries can be moved into the task's state.
        let Some(mut task) = self.definition(key)? else {
            return Ok(());
        };
        let restore_epoch = self.latest_restore_epoch()?;
        let replicas_can_store_metadata = self.replicas_are_newer_than_0_3()?;

        let (loaded, metrics) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };
        // Replicas must not read a clock, so take the time of the last client request that the task has answered.
        let latest_write = state.answered.last();
        let at_ms = latest_write.map_or(task.created_ms, |write| write.at_ms);

        let discarded = if task.definition.period.is_some() {
            // An old ledger with another unit, such as weeks instead of days, cannot be continued and is returned.
            activate_ledger(
                state,
                &mut task.definition,
                restore_epoch,
                replicas_can_store_metadata,
                at_ms,
            )
        } else {
            state.retire_ledger((at_ms, Reason::Updated), metrics);
            if state.retired_ledger.is_some() && state.life == Life::Pending {
                finish_if_done(state, at_ms + LEDGER_KEPT_MS);
            }

            // A ledger still in the format of release 0.3.0 cannot be retired. Discard it, as that release does.
            state.ledger.take()
        };

        if let Some(ledger) = discarded {
            self.drop_ledger(key, &ledger)?;
        }
        Ok(())
    }

    /// The number that identifies the group's latest restore from a backup, or 0 if it has had none.
    fn latest_restore_epoch(&mut self) -> Result<u32, V::Error> {
        let (_, restored) = self.latest_restore()?;
        Ok(restored.epoch)
    }

    /// Stores an imported ledger under `id`. Returns false if the id already has a ledger that records periods or has
    /// another unit. The leader checks this too, but the ledger can change before the import is applied.
    pub(crate) fn import_ledger(
        &mut self,
        id: &TaskId,
        mut imported: Box<PeriodLedger>,
        at_ms: u64,
    ) -> Result<bool, V::Error> {
        // After a restore from a backup, the leader stops the unfinished periods of each ledger that has not handled
        // that restore's number (its epoch). This ledger was not in the backup, so exempt it.
        imported.handled_restore_epoch = self.latest_restore_epoch()?;

        let (loaded, _) = self.load_task(id.key())?;
        // A ledger is stored in a task's state, so an id without a task gets the state of a deleted one.
        let state = loaded.state.get_or_insert_with(|| tombstone(id));

        match state.ledger.as_mut().or(state.retired_ledger.as_mut()) {
            Some(existing) if !existing.is_unused() || existing.unit != imported.unit => return Ok(false),
            Some(existing) => {
                replace_periods(existing, *imported);
                // Ask the leader to work out which periods the import affects.
                existing.metadata.get_or_insert_default().review_requested_ms = Some(at_ms);
            }
            // The ledger stays retired until the id gets a task with `period`.
            None => {
                // Save the record's own expiry, which is extended below, so that purging the ledger can restore it.
                imported.id_reserved_until_ms = state.expire_ms.unwrap_or(at_ms);
                state.retired_ledger = Some(imported);
            }
        }

        // The ledger is stored in the deleted task's record, so that must not expire too soon.
        if state.life == Life::Deleted {
            state.expire_ms = state.expire_ms.max(Some(at_ms + LEDGER_KEPT_MS));
        }
        Ok(true)
    }
}

/// Returns the task's calendar name and time zone, for [`super::ledger::LedgerMetadata::calendar`]. `None` unless the
/// task's periods are business days.
fn calendar_of(definition: &Definition) -> Option<(String, String)> {
    if definition.period.as_ref()?.unit != Unit::BusinessDay {
        return None;
    }

    let calendar = definition.bounds.calendar.as_ref()?;
    let timezone = definition.timezone().unwrap_or("UTC");
    Some((calendar.name.clone(), timezone.to_owned()))
}

/// Gives a task with `period` its ledger (the record of which periods are done). That is the one in use, or else one
/// that was retired by a delete or by the removal of `period`, or else a new one. Returns the previous ledger if that
/// must be discarded because it has another unit.
///
/// The new ledger is moved out of `definition`, where the leader has put an empty one or the client's import.
/// `restore_epoch` identifies the latest restore from a backup, which a new ledger need not handle.
fn activate_ledger(
    state: &mut TaskState,
    definition: &mut Definition,
    restore_epoch: u32,
    replicas_can_store_metadata: bool,
    at_ms: u64,
) -> Option<Box<PeriodLedger>> {
    let calendar = calendar_of(definition);
    let rule = definition.period.as_mut()?;
    let was_in_use = state.ledger.is_some();
    let was_retired = state.retired_ledger.is_some();

    let mut ledger = state.ledger.take().or(state.retired_ledger.take());
    let discarded = ledger.take_if(|old| old.unit != rule.unit);

    if let Some(mut initial) = rule.initial.ledger.take() {
        initial.handled_restore_epoch = restore_epoch;
        install_unless_periods_are_recorded(&mut ledger, initial);
    }
    let Some(mut ledger) = ledger else {
        return discarded;
    };

    ledger.in_order = rule.in_order;
    reset_parent_waits(&mut ledger, rule);

    if replicas_can_store_metadata || ledger.metadata.is_some() {
        let metadata = ledger.metadata.get_or_insert_default();
        metadata.calendar = calendar;

        // Store the schedule's end as a reminder: when it comes, the leader reports the periods left without a run, and
        // clears the reminder. Do not ask for that report twice.
        let was_end_reported = was_in_use && state.is_schedule_over() && metadata.unhandled_schedule_end.is_none();
        if !was_end_reported {
            metadata.unhandled_schedule_end = Some(end_of(&definition.bounds));
        }

        if !was_in_use {
            // A task that continues a retired ledger skips from where that stopped to its own `period.first`.
            let skip_nothing = ledger.next..0;
            metadata.skipped_periods = match rule.first {
                Some(first) if was_retired => ledger.next..first,
                _ => skip_nothing,
            };
            metadata.activated_or_retired_revision = state.revision;
        }

        // Ask the leader to work out which periods may have run while this ledger was not recording them.
        if was_retired || ledger.is_imported {
            metadata.review_requested_ms = Some(at_ms);
        }
    }

    state.ledger = Some(ledger);
    discarded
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

fn end_of(bounds: &Bounds) -> (u64, u32) {
    (bounds.end_ms.unwrap_or(0), bounds.runs_max)
}

/// Replaces the periods of `ledger`, which must have recorded none yet, with those of `source`. `ledger` keeps its
/// task's settings.
fn replace_periods(ledger: &mut PeriodLedger, source: PeriodLedger) {
    let old = std::mem::replace(ledger, source);

    let mut metadata = old.metadata.unwrap_or_default();
    // Two parts of the metadata are facts about past periods, and so come from `source`: the dates that were holidays,
    // and the runs that no ledger recorded.
    if let Some(imported) = ledger.metadata.take() {
        metadata.former_holidays = imported.former_holidays;
        for range_ms in imported.runs_without_period_ms {
            metadata.add_runs_without_period(range_ms);
        }
    }
    ledger.metadata = Some(metadata);

    // These describe the task: whether its periods run in order, and how long its id is reserved after a delete.
    ledger.in_order = old.in_order;
    ledger.id_reserved_until_ms = old.id_reserved_until_ms;
    ledger.version = old.version.wrapping_add(1);

    // If the leader has yet to check the ledger after a restore or an import, that check is still needed.
    ledger.handled_restore_epoch = old.handled_restore_epoch;
    ledger.is_imported |= old.is_imported;
}
