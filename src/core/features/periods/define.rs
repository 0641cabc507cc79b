//! Adapts a period ledger (a task's record of which periods are done) to a new task definition or an import, and
//! upgrades ledgers written by release 0.3.0.

use crate::apply::fire::finish_if_done;
use crate::apply::{Batch, View};
use crate::auxiliary::{AuxRow, LedgersKept};
use crate::features::periods::ledger::{Parents, PeriodLedger, Stage};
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
    pub(crate) fn upgrade_ledger(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let (touched, _) = self.touch(key)?;
        let ledger = touched.after.as_ref().and_then(TaskState::any_ledger);
        if ledger.is_none_or(PeriodLedger::is_upgraded) || !self.keeps_ledgers()? {
            return Ok(());
        }

        let task = self.definition(key)?;
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        let Some(mut ledger) = state.ledger.take() else {
            return Ok(());
        };

        // Having `upkeep` is what makes a ledger upgraded.
        let upkeep = ledger.upkeep.get_or_insert_default();
        if let Some(task) = task {
            upkeep.calendar = calendar_of(&task.definition);
            // The end of a schedule that finished before the upgrade is left out, because it would raise a new alert.
            if !state.is_schedule_over() {
                upkeep.end = Some(end_of(&task.definition.bounds));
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

    pub(crate) fn keeps_ledgers(&mut self) -> Result<bool, V::Error> {
        Ok(self
            .row::<LedgersKept>(&LedgersKept::key([], self.view.home()))?
            .is_some())
    }

    /// Makes the task's ledger (its record of which periods are done) match the definition that was just written. With
    /// `period`, creates a ledger or continues the existing one. Without `period`, retires the ledger: it is kept, but
    /// starts no runs.
    pub(crate) fn define_ledger(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let Some(mut task) = self.definition(key)? else {
            return Ok(());
        };
        let (_, restored) = self.restored_ledgers()?;
        let may_upgrade = self.keeps_ledgers()?;

        let (touched, tally) = self.touch(key)?;
        let Some(state) = &mut touched.after else { return Ok(()) };
        let at_ms = state.answered.last().map_or(task.created_ms, |write| write.at_ms);

        let discarded = if task.definition.period.is_some() {
            activate_ledger(state, &mut task.definition, restored.epoch, may_upgrade, at_ms)
        } else {
            state.retire_ledger((at_ms, Reason::Updated), tally);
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

    /// Stores an imported ledger under `id`. Returns false if the id already has a ledger that records periods or has
    /// another unit. The leader checks this too, but the ledger can change before the import is applied.
    pub(crate) fn import_ledger(
        &mut self,
        id: &TaskId,
        mut imported: Box<PeriodLedger>,
        at_ms: u64,
    ) -> Result<bool, V::Error> {
        let (_, restored) = self.restored_ledgers()?;
        imported.epoch = restored.epoch;

        let (touched, _) = self.touch(id.key())?;
        let state = touched.after.get_or_insert_with(|| tombstone(id));

        match state.ledger.as_mut().or(state.retired_ledger.as_mut()) {
            Some(existing) if !existing.is_unused() || existing.unit != imported.unit => return Ok(false),
            Some(existing) => {
                take_over_periods(existing, *imported);
                // Ask the leader to work out which periods the import affects.
                existing.upkeep.get_or_insert_default().review_ms = Some(at_ms);
            }
            // The ledger stays retired until the id gets a task with `period`.
            None => {
                imported.reserved_ms = state.expire_ms.unwrap_or(at_ms);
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

/// Returns the task's calendar name and time zone, for [`super::ledger::Upkeep::calendar`]. `None` unless the task's
/// periods are business days.
fn calendar_of(definition: &Definition) -> Option<(String, String)> {
    if definition.period.as_ref()?.unit != Unit::BusinessDay {
        return None;
    }

    let calendar = definition.bounds.calendar.as_ref()?;
    let timezone = definition.timezone().unwrap_or("UTC");
    Some((calendar.name.clone(), timezone.to_owned()))
}

/// Gives a task with `period` its ledger (the record of which periods are done). That is the one in use, or else one
/// that was retired by a delete or by the removal of `period`, or else the definition's initial one. Returns the
/// previous ledger if that must be discarded because it has another unit.
///
/// `restore_epoch` identifies the group's latest restore, which a new ledger need not handle. `may_upgrade` says
/// whether every replica can store the ledger's `upkeep`.
fn activate_ledger(
    state: &mut TaskState,
    definition: &mut Definition,
    restore_epoch: u32,
    may_upgrade: bool,
    at_ms: u64,
) -> Option<Box<PeriodLedger>> {
    let calendar = calendar_of(definition);
    let rule = definition.period.as_mut()?;
    let was_in_use = state.ledger.is_some();
    let was_retired = state.retired_ledger.is_some();

    let mut ledger = state.ledger.take().or(state.retired_ledger.take());
    let discarded = ledger.take_if(|old| old.unit != rule.unit);

    // The initial ledger never replaces recorded periods.
    if let Some(mut initial) = rule.initial.0.take() {
        initial.epoch = restore_epoch;
        match &mut ledger {
            Some(old) if old.is_upgraded() && old.is_unused() => take_over_periods(old, *initial),
            Some(_) => {}
            None => ledger = Some(initial),
        }
    }
    let Some(mut ledger) = ledger else {
        return discarded;
    };

    ledger.in_order = rule.in_order;
    reset_parent_waits(&mut ledger, rule);

    if may_upgrade || ledger.is_upgraded() {
        let upkeep = ledger.upkeep.get_or_insert_default();
        upkeep.calendar = calendar;

        // The leader clears `end` once it has reported the periods that the schedule's end cuts off.
        let is_end_handled = was_in_use && state.is_schedule_over() && upkeep.end.is_none();
        if !is_end_handled {
            upkeep.end = Some(end_of(&definition.bounds));
        }

        // A task that continues a retired ledger skips the periods before its own `period.first`.
        if !was_in_use {
            let skip_until = if was_retired { rule.first.unwrap_or(0) } else { 0 };
            upkeep.skipped = ledger.next..skip_until;
            upkeep.revision = state.revision;
        }

        // Ask the leader to work out which periods may have run while this ledger was not recording them.
        if was_retired || ledger.is_imported {
            upkeep.review_ms = Some(at_ms);
        }
    }

    state.ledger = Some(ledger);
    discarded
}

/// Makes the waiting periods check their parent tasks again, because `needs` may have changed.
fn reset_parent_waits(ledger: &mut PeriodLedger, rule: &PeriodRule) {
    for entry in ledger.entries.values_mut() {
        match &mut entry.stage {
            Stage::Waiting(Parents::Ignored) | Stage::Live(_) | Stage::Failed(_) => {}
            Stage::Waiting(parents) if rule.needs.is_empty() => *parents = Parents::Met,
            Stage::Waiting(parents) => *parents = Parents::Unasked,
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
/// task's settings, and any pending need to put periods in doubt after a restore or an import.
fn take_over_periods(ledger: &mut PeriodLedger, source: PeriodLedger) {
    let old = std::mem::replace(ledger, source);

    let mut upkeep = old.upkeep.unwrap_or_default();
    if let Some(imported) = ledger.upkeep.take() {
        upkeep.former_holidays = imported.former_holidays;
        for series in imported.plain_runs_ms {
            upkeep.add_plain_runs(series);
        }
    }
    ledger.upkeep = Some(upkeep);

    ledger.in_order = old.in_order;
    ledger.reserved_ms = old.reserved_ms;
    ledger.epoch = old.epoch;
    ledger.version = old.version.wrapping_add(1);
    ledger.is_imported |= old.is_imported;
}
