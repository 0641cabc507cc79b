//! Adapts a period ledger (a task's record of which periods are done) to a new task definition or an import, and
//! upgrades ledgers written by release 0.3.0.

use crate::apply::fire::finish_if_done;
use crate::apply::{Batch, View};
use crate::auxiliary::{AuxRow, LedgersKept};
use crate::features::periods::ledger::{Parents, PeriodLedger, Stage};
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
        let ledger = self.touch(key)?.0.after.as_ref().and_then(TaskState::any_ledger);
        if ledger.is_none_or(PeriodLedger::is_upgraded) || !self.keeps_ledgers()? {
            return Ok(());
        }
        let task = self.definition(key)?;
        let end = task.as_ref().map(|task| end_of(&task.definition.bounds));
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        let Some(mut ledger) = state.ledger.take() else {
            return Ok(());
        };
        let upkeep = ledger.upkeep.get_or_insert_default();
        upkeep.calendar = task.and_then(|task| calendar_of(&task.definition));
        // Do not record the end of a schedule that finished before the upgrade, because that would raise a new alert.
        upkeep.end = end.filter(|_| !state.is_schedule_over());
        if state.life == Life::Deleted {
            state.retired_ledger = Some(ledger);
        } else {
            (state.failed, state.ledger) = (ledger.failures(), Some(ledger));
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
        let Some(task) = self.definition(key)? else {
            return Ok(());
        };
        let (epoch, upgrades) = (self.restored_ledgers()?.1.epoch, self.keeps_ledgers()?);
        let (touched, tally) = self.touch(key)?;
        let Some(state) = &mut touched.after else { return Ok(()) };
        let at_ms = state.answered.last().map_or(task.created_ms, |write| write.at_ms);
        let calendar = calendar_of(&task.definition);
        let Some(rule) = task.definition.period else {
            state.retire_ledger((at_ms, Reason::Updated), tally);
            if state.retired_ledger.is_some() && state.life == Life::Pending {
                finish_if_done(state, at_ms + LEDGER_KEPT_MS);
            }
            // A ledger still in the format of release 0.3.0 cannot be kept once its task has no `period`. Discard it,
            // as that release does.
            return state.ledger.take().map_or(Ok(()), |old| self.drop_ledger(key, &old));
        };
        let (was_in_use, is_continued) = (state.ledger.is_some(), state.retired_ledger.is_some());
        let mut kept = state.ledger.take().or(state.retired_ledger.take());
        let of_other_unit = kept.take_if(|old| old.unit != rule.unit);
        if let Some(mut initial) = rule.initial.0 {
            initial.epoch = epoch;
            match &mut kept {
                Some(old) if old.is_upgraded() && old.is_unused() => fill(old, *initial),
                Some(_) => {}
                None => kept = Some(initial),
            }
        }
        if let Some(ledger) = &mut kept {
            ledger.in_order = rule.in_order;
            for entry in ledger.entries.values_mut() {
                match &mut entry.stage {
                    Stage::Waiting(Parents::Ignored) | Stage::Live(_) | Stage::Failed(_) => {}
                    Stage::Waiting(parents) if rule.needs.is_empty() => *parents = Parents::Met,
                    Stage::Waiting(parents) => *parents = Parents::Unasked,
                }
            }
            if upgrades || ledger.is_upgraded() {
                let upkeep = ledger.upkeep.get_or_insert_default();
                upkeep.calendar = calendar;
                let has_ended = was_in_use && state.is_schedule_over() && upkeep.end.is_none();
                upkeep.end = (!has_ended).then(|| end_of(&task.definition.bounds));
                if !was_in_use {
                    upkeep.revision = state.revision;
                    upkeep.skipped = ledger.next..rule.first.filter(|_| is_continued).unwrap_or(0);
                }
                if is_continued || ledger.is_imported {
                    upkeep.review_ms = Some(at_ms);
                }
            }
        }
        state.ledger = kept;
        of_other_unit.map_or(Ok(()), |old| self.drop_ledger(key, &old))
    }

    /// Stores an imported ledger under `id`. Returns false if the id already has a ledger that records periods or has
    /// another unit. The leader checks this too, but the ledger can change before the import is applied.
    pub(crate) fn import_ledger(
        &mut self,
        id: &TaskId,
        mut imported: Box<PeriodLedger>,
        at_ms: u64,
    ) -> Result<bool, V::Error> {
        imported.epoch = self.restored_ledgers()?.1.epoch;
        let state = self.touch(id.key())?.0.after.get_or_insert_with(|| {
            let mut deleted = TaskState::new(TaskState::NO_DUE, Target::default());
            (deleted.life, deleted.extract.id) = (Life::Deleted, Some(id.clone()));
            deleted
                .extract
                .labels
                .extend(id.other_namespace().map(secondary_index::namespace));
            deleted
        });
        match state.ledger.as_mut().or(state.retired_ledger.as_mut()) {
            Some(own) if !own.is_unused() || own.unit != imported.unit => return Ok(false),
            Some(own) => {
                fill(own, *imported);
                own.upkeep.get_or_insert_default().review_ms = Some(at_ms);
            }
            None => {
                imported.reserved_ms = state.expire_ms.unwrap_or(at_ms);
                state.retired_ledger = Some(imported);
            }
        }
        if state.life == Life::Deleted {
            state.expire_ms = state.expire_ms.max(Some(at_ms + LEDGER_KEPT_MS));
        }
        Ok(true)
    }
}

/// Returns the task's calendar name and time zone, for [`super::ledger::Upkeep::calendar`]. `None` unless the task's
/// periods are business days.
fn calendar_of(definition: &Definition) -> Option<(String, String)> {
    let (rule, used) = (definition.period.as_ref()?, definition.bounds.calendar.as_ref()?);
    (rule.unit == Unit::BusinessDay).then(|| (used.name.clone(), definition.timezone().unwrap_or("UTC").to_owned()))
}

fn end_of(bounds: &Bounds) -> (u64, u32) {
    (bounds.end_ms.unwrap_or(0), bounds.runs_max)
}

/// Replaces the periods of `unused` with those of `other`. `unused` keeps its task's settings, and any pending need to
/// put periods in doubt after a restore or an import.
fn fill(unused: &mut PeriodLedger, other: PeriodLedger) {
    let old = std::mem::replace(unused, other);
    let mut upkeep = old.upkeep.unwrap_or_default();
    if let Some(imported) = unused.upkeep.take() {
        upkeep.former_holidays = imported.former_holidays;
        for series in imported.plain_runs_ms {
            upkeep.add_plain_runs(series);
        }
    }
    (unused.in_order, unused.reserved_ms, unused.epoch) = (old.in_order, old.reserved_ms, old.epoch);
    (unused.version, unused.upkeep) = (old.version.wrapping_add(1), Some(upkeep));
    unused.is_imported |= old.is_imported;
}
