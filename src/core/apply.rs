//! The replicated state machine: a pure function of state and operation.
//!
//! Owns the meaning of every operation. It reads state through [`View`] and returns [`Changes`]. The store writes them in one
//! batch, and the window of the group learns from them what is due. `write.rs` and `replay.rs` have the operations of clients,
//! `fire.rs` those on fires.
//! There is no clock, no random number and no time zone in here, so that all replicas compute the same bytes. The digest in
//! [`GroupState`] proves that they do.
//!
//! This file is the dispatch: it passes each operation to the feature that owns it. Imports point only downwards:
//!
//! | Layer | Files |
//! |---|---|
//! | dispatch | `apply.rs` |
//! | the effect of each operation | `history.rs`, `features/*/apply.rs`, and the other files of `apply/` |
//! | the working set of a batch | `apply/batch.rs`, `apply/changes.rs`, `apply/touched.rs`, `view.rs` |
//! | stored types | `op/`, `directory.rs`, `task/`, and each feature's rows |
//! | shared rows and keys | `auxiliary.rs`, `group.rs` |

use crate::directory::Directory;
use crate::flow::RateLimitSlots;
use crate::op::{Op, Reply};
use crate::stored::decode_state;
use crate::task::failure_ranges::FailurePage;
use crate::task::revisions::Revisions;
use crate::task::{Life, TaskState};
use xcron_types::id::TaskKey;

pub(crate) mod archive;
mod auxiliary;
mod batch;
mod changes;
mod declared;
mod failure_ranges;
pub(crate) mod failures;
pub(crate) mod fire;
mod import;
mod ledger;
mod lifecycle;
pub(crate) mod outcomes;
mod parked;
pub(crate) mod replay;
mod revisions;
mod run_failures;
mod schedule;
mod spent;
mod stated_history;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub(crate) mod timers;
mod touched;
pub(crate) mod tracking;
mod undelete;
pub(crate) mod write;

pub use crate::group::{GroupState, digest_of_row};
pub use crate::view::View;
pub use batch::Batch;
pub use changes::{Changes, DueChange, IdChange, IndexChange, Tally};
pub use timers::{DueEntry, TimerKind, timers_of};
pub(crate) use touched::LoadedTask;
use touched::TaskChange;

impl<V: View> Batch<'_, V> {
    /// Applies one operation. An error comes from the view: drop the batch then; nothing of it was written.
    #[inline(never)] // Lets `cluster` reuse the copy that `storage` has compiled.
    pub fn apply(&mut self, op: &Op<'_>) -> Result<Reply, V::Error> {
        if let Op::Recorded(key, revisions, edit) = op {
            let reply = self.apply(edit)?;
            return self.record_edit(*key, revisions, reply);
        }

        self.begin_rules_of(op)?;
        let before = self.snapshot_before(op)?;
        let reply = self.execute(op)?;
        let defined = self.ledger_to_update.take();
        if let Some(key) = defined {
            self.define_ledger(key)?;
        }
        match (before, defined) {
            (Some(before), _) => {
                self.track(op, &before)?;
                self.update_owed_retries(before.key)?;
                self.update_parked_runs(before.key, &before.parked, op)?;
                self.update_run_failures(before.key, op, reply)?;
            }
            (None, Some(key)) => self.advance_ledger(key, op.bare(), usize::MAX)?,
            (None, None) => {}
        }
        if let Some(key) = op.ends_fires_of() {
            self.start_fixed_delay(key)?;
            self.record_new_outcomes(key)?;
            self.archive(key)?;
        }
        Ok(reply)
    }

    pub(crate) fn execute(&mut self, op: &Op<'_>) -> Result<Reply, V::Error> {
        match op {
            Op::Lead { node } => {
                self.group.generation = self.group_tracking()?.1.generation_min.max(self.group.generation + 1);
                self.group.leader = Some(*node);
                Ok(Reply::Generation(self.group.generation))
            }
            Op::Create(create) => self.create(create, 0),
            Op::CreateDelayed(create, delay_ms) => self.create(create, *delay_ms),
            Op::Replace(replace) => self.replace(replace, 0),
            Op::Amend(amend) => self.amend(amend),
            Op::ReplaceDelayed(replace, delay_ms) => self.replace(replace, *delay_ms),
            Op::Delete(delete) => self.delete(delete),
            Op::Claim(claim) => self.claim(claim),
            Op::RecordAttempt(settle) => self.settle(settle),
            Op::Attempted(settle, captured) => self.record_attempt_and_response(settle, captured.as_deref()),
            Op::Job(op) => self.apply_job_op(op),
            Op::Alert(op) => self.alert(op),
            Op::Runs(op) => self.runs(op),
            Op::Tracking(op) => self.apply_tracking_op(op),
            Op::Period(op) => self.apply_period_op(op),
            Op::Ledger(op) => self.apply_ledger_op(op),
            Op::ChangeSchedule(replace, change) => self.change_schedule(replace, change),
            Op::Lifecycle(op) => self.apply_lifecycle_op(op),
            Op::Calendar(op) => self.apply_calendar_op(op),
            Op::With(terms, op) => self.apply_with_terms(terms, op),
            Op::Import(import, create) => self.import(import, create),
            // A record is never inside another operation, so `apply` has unwrapped it.
            Op::Recorded(..) => Ok(Reply::Changed),
            Op::Turn(turn) => {
                let key = RateLimitSlots::row(self.view.home());
                let turns: RateLimitSlots = self.row(&key)?.unwrap_or_default();
                self.put_row(key, &turns.with(*turn)).map(|()| Reply::Done)
            }
            Op::Reschedule(moved) => self.reschedule(moved),
            Op::Expire { key, at_ms } => self.expire_unless_failed(*key, *at_ms),
            Op::Trim { key, first } => self.trim(*key, *first),
            Op::Migrated { key, task, state } => self.migrated(*key, task.as_deref(), state.as_deref()),
            Op::Pause(pause) => self.pause(pause),
            Op::Resume(resume) => self.resume_and_note_end(resume),
            Op::Run(run) => self.run(run, None),
            Op::RunWithBody(run, body) => self.run(run, Some(body)),
            Op::Touch(touch) => self.move_next_run(touch),
            Op::Backfill(backfill) => self.backfill(backfill),
            Op::Redrive(redrive) => self.redrive(redrive),
            Op::SkipNext(skip) => self.skip_next(skip),
            Op::Edit(edit) => {
                if self.directory.is_none() {
                    let stored = self.view.directory()?;
                    self.directory = Some((stored.clone(), stored));
                }
                let (before, after) = self.directory.take().expect("it was read");
                let edited = after.edited(edit);
                let reply = if edited.is_some() { Reply::Done } else { Reply::Changed };
                self.directory = Some((before, edited.unwrap_or(after)));
                Ok(reply)
            }
        }
    }

    /// Applies an operation without counting it for the metrics: it was counted on the replica that proposed it, or before a
    /// restart.
    pub fn apply_uncounted(&mut self, op: &Op<'_>) -> Result<Reply, V::Error> {
        let tally = self.tally;
        let reply = self.apply(op);
        self.tally = tally;
        reply
    }

    /// Adds the state of a task from a backup.
    pub fn restore(&mut self, key: TaskKey, state: TaskState) -> Result<(), V::Error> {
        if let Some(ledger) = state.any_ledger() {
            self.note_restored(ledger)?;
        }
        self.restore_exactly(key, state)
    }

    /// The same without a doubt about its periods.
    pub fn restore_exactly(&mut self, key: TaskKey, state: TaskState) -> Result<(), V::Error> {
        self.load_task(key)?.0.state = Some(state);
        Ok(())
    }

    /// Adds the directory of a backup. There must be none yet.
    pub fn restore_directory(&mut self, directory: Directory) {
        self.directory = Some((Directory::default(), directory));
    }

    /// Ends the batch. Returns the new state of the group and everything to write.
    #[inline(never)] // Lets `cluster` reuse the copy that `storage` has compiled.
    pub fn finish(mut self) -> (GroupState, Changes) {
        self.flush_counts();
        let mut changes = Changes {
            // Sized for orders, because growing a vector from nothing costs twice as much as allocating it.
            tasks: Vec::with_capacity(self.loaded_tasks.len()),
            states: Vec::with_capacity(self.loaded_tasks.len()),
            ids: Vec::with_capacity(self.loaded_tasks.len()),
            dues: Vec::with_capacity(2 * self.loaded_tasks.len()),
            index_terms: Vec::with_capacity(4 * self.loaded_tasks.len()),
            tally: self.tally,
            ..Changes::default()
        };
        let mut tasks = Vec::from_iter(self.loaded_tasks);
        tasks.sort_unstable_by_key(|(key, _)| *key);
        for (key, mut loaded) in tasks {
            let pending = |state: &Option<TaskState>| u64::from(is_pending(state.as_ref()));
            self.group.pending = self.group.pending + pending(&loaded.state) - pending(&loaded.stored_state);
            self.group.digest = changes::collect(key, &mut loaded, &mut changes, self.group.digest);
        }
        for (key, row) in self.rows {
            self.group.digest = changes::collect_row(key, row, &mut changes, self.group.digest);
        }
        if let Some((before, after)) = self.directory.filter(|(before, after)| before != after) {
            self.group.digest = changes::collect_directory(&before, &after, &mut changes, self.group.digest);
        }
        (self.group, changes)
    }

    /// Sets the rows of a task. Such operations come before all others of a log, so the task has no pages of history yet.
    fn migrated(&mut self, key: TaskKey, task: Option<&[u8]>, state: Option<&[u8]>) -> Result<Reply, V::Error> {
        let Ok(state) = state.map(decode_state).transpose() else {
            return Ok(Reply::Changed);
        };
        let (loaded, _) = self.load_task(key)?;
        if let Some(task) = task {
            loaded.definition = TaskChange::Put(task.to_vec());
        } else if state.as_ref().is_none_or(|state| state.life == Life::Deleted) {
            loaded.definition = TaskChange::Drop;
        }
        loaded.first_new_outcome = state.as_ref().map_or(0, |state| state.outcomes.len());
        loaded.state = state;
        Ok(Reply::Done)
    }

    /// Removes the record of a task whose retention has passed.
    pub(crate) fn expire(&mut self, key: TaskKey, at_ms: u64) -> Result<Reply, V::Error> {
        if self.keep_expiring_task_for_history(key, at_ms)? || self.keep_expiring_task_for_owner(key, at_ms)? {
            return Ok(Reply::Done);
        }
        self.count_expiring_failures(key, at_ms)?;
        self.drop_expiring_details(key, at_ms)?;
        if self.keep_expiring_task_for_ledger(key, at_ms)? {
            return Ok(Reply::Done);
        }
        let (loaded, _) = self.load_task(key)?;
        let is_over = |state: &mut TaskState| state.expire_ms.is_some_and(|expire_ms| expire_ms <= at_ms);
        let Some(TaskState {
            pages,
            details,
            ledger,
            retired_ledger,
            failures,
            has_revisions,
            ..
        }) = loaded.state.take_if(is_over)
        else {
            return Ok(Reply::Changed);
        };
        loaded
            .pages
            .extend((pages.first..pages.end).map(|number| (number, None)));
        (loaded.definition, loaded.first_new_outcome) = (TaskChange::Drop, 0);
        if let Some(ledger) = ledger.or(retired_ledger) {
            self.drop_ledger(key, &ledger)?;
        }
        for number in 0..failures.ranges().page_count() {
            self.remove_row(FailurePage::row(key, number))?;
        }
        if has_revisions {
            self.remove_row(Revisions::row(key))?;
        }
        for attempt in details {
            self.remove_row(attempt.row(key))?;
        }
        Ok(Reply::Done)
    }
}

fn is_pending(state: Option<&TaskState>) -> bool {
    state.is_some_and(|state| state.life == Life::Pending)
}

#[cfg(test)]
pub(crate) mod tests;
