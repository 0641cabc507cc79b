//! The replicated state machine: a pure function of state and operation.
//!
//! Owns the meaning of every operation. It reads state through [`View`] and returns [`Changes`]. The store writes them in one
//! batch, and the window of the group learns from them what is due. `write.rs` and `replay.rs` have the operations of clients,
//! `fire.rs` those on fires.
//! There is no clock, no random number and no time zone in here, so that all replicas compute the same bytes. The digest in
//! [`GroupState`] proves that they do.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxRow, GroupTracking, LedgersKept};
use crate::directory::Directory;
use crate::features::runs::HourCounts;
use crate::flow::RateLimitSlots;
use crate::op::{Op, Reply};
use crate::stored::{RecordError, decode_state, decode_task};
use crate::task::{HistoryPage, Life, Task, TaskState};
use xcron_types::id::{NodeId, TaskKey};

pub(crate) mod archive;
mod auxiliary;
mod changes;
mod digest;
pub(crate) mod failures;
pub(crate) mod fire;
mod ledger;
mod lifecycle;
pub(crate) mod outcomes;
mod parked;
pub(crate) mod replay;
mod schedule;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub(crate) mod timers;
pub(crate) mod tracking;
mod undelete;
pub(crate) mod write;

pub use changes::{Changes, DueChange, FacetChange, IdChange, Tally};
pub use digest::digest_of_row;
pub use timers::{DueEntry, TimerKind, timers_of};

/// Read access to the state before the batch.
pub trait View {
    type Error;
    /// The state of the task, if the task exists.
    fn state(&self, key: TaskKey) -> Result<Option<TaskState>, Self::Error>;
    /// The definition of the task; a deleted task has none.
    fn task(&self, key: TaskKey) -> Result<Option<Task>, Self::Error>;
    /// A page of the task's history.
    fn page(&self, _key: TaskKey, _number: u32) -> Result<Option<HistoryPage>, Self::Error> {
        Ok(None)
    }
    /// The directory. Only the group of the directory has one; elsewhere it stays at its default.
    fn directory(&self) -> Result<Directory, Self::Error> {
        Ok(Directory::default())
    }
    /// The value of an auxiliary row.
    fn auxiliary(&self, _key: &AuxKey) -> Result<Option<Bytes>, Self::Error> {
        Ok(None)
    }
    /// Whether the group keeps [`crate::task::tracking`].
    fn is_tracking(&self) -> Result<bool, Self::Error> {
        Ok(self.auxiliary(&GroupTracking::key([], self.home()))?.is_some())
    }

    /// Whether the group upgrades its ledgers, because every replica has [`crate::release::Feature::Ledgers`].
    fn keeps_ledgers(&self) -> Result<bool, Self::Error> {
        Ok(self.auxiliary(&LedgersKept::key([], self.home()))?.is_some())
    }

    /// A key in this group: the home of the auxiliary rows that are about the whole group.
    fn home(&self) -> TaskKey {
        TaskKey([0; 16])
    }
    /// The error for a row that cannot be decoded. `None` for a view that cannot fail.
    fn unreadable(&self, _error: RecordError) -> Option<Self::Error> {
        None
    }
}

/// The replicated state of a group as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupState {
    /// Raised by every new leader. Receivers and replicas use it to reject an old leader.
    pub generation: u64,
    pub leader: Option<NodeId>,
    /// Number of tasks in [`Life::Pending`].
    pub pending: u64,
    /// Digest of all states, the auxiliary rows and the directory. It is equal on all replicas at the same log position, whatever batches they applied.
    pub digest: u64,
}

enum TaskChange {
    Keep,
    Put(Vec<u8>),
    Drop,
}

/// A task that this batch has read, with its changes.
pub(crate) struct Touched {
    pub(crate) before: Option<TaskState>,
    pub(crate) after: Option<TaskState>,
    task: TaskChange,
    /// Pages of the history that are added, or removed (`None`), by number.
    pages: BTreeMap<u32, Option<HistoryPage>>,
    /// The queued fires of the task must not start any more.
    pub(crate) is_cancelled: bool,
    /// How many of the state's outcomes are older than the operation that is being applied.
    pub(crate) outcomes_seen: usize,
}

impl Touched {
    /// The state, if the task exists and has the revision for which the leader has decided.
    pub(crate) fn live(&mut self, revision: u32) -> Option<&mut TaskState> {
        let state = self.after.as_mut()?;
        (state.life != Life::Deleted && state.revision == revision).then_some(state)
    }

    /// The state for the report of a fire that this revision has begun: the present one, or an earlier one with the same schedule.
    pub(crate) fn firing(&mut self, revision: u32) -> Option<&mut TaskState> {
        let state = self.after.as_mut().filter(|state| state.life == Life::Pending)?;
        let first = state.revision.saturating_sub(state.carried);
        (first..=state.revision).contains(&revision).then_some(state)
    }
}

/// A batch of operations that is being applied. Each operation sees the changes of the earlier ones.
pub struct Batch<'v, V> {
    pub(crate) view: &'v V,
    pub(crate) group: GroupState,
    /// Hashed, because an outcome looks its task up ten times. Boxed, because the map moves its values when it grows.
    pub(crate) touched: HashMap<TaskKey, Box<Touched>, foldhash::fast::FixedState>,
    /// The directory before and after this batch, if it was read.
    directory: Option<(Directory, Directory)>,
    rows: BTreeMap<AuxKey, auxiliary::TouchedRow>,
    /// The changed counts of runs, by namespace. They stay decoded until the end, so that an outcome costs only an addition.
    pub(crate) counts: BTreeMap<String, Vec<HourCounts>>,
    /// `None` until it is read.
    is_recording: Option<bool>,
    /// Likewise.
    is_tracking: Option<bool>,
    /// Likewise.
    pub(crate) alert_rules: Option<std::sync::Arc<crate::features::alerts::rules::RuleSet>>,
    pub(crate) tally: Tally,
    /// The task whose definition the present operation has written, if it has or had `period`.
    defined: Option<TaskKey>,
    /// The log entry whose operations are applied next.
    pub log_index: u64,
}

impl<'v, V: View> Batch<'v, V> {
    pub fn new(view: &'v V, group: GroupState) -> Self {
        Self {
            view,
            group,
            touched: HashMap::default(),
            directory: None,
            rows: BTreeMap::new(),
            counts: BTreeMap::new(),
            is_recording: None,
            is_tracking: None,
            alert_rules: None,
            tally: Tally::default(),
            defined: None,
            log_index: 0,
        }
    }

    /// Applies one operation. An error comes from the view: drop the batch then; nothing of it was written.
    #[inline(never)] // Lets `cluster` reuse the copy that `storage` has compiled.
    pub fn apply(&mut self, op: &Op<'_>) -> Result<Reply, V::Error> {
        if op.starts_recording() {
            self.start_recording()?;
        }
        if op.starts_tracking() {
            self.start_tracking()?;
        }
        if matches!(op, Op::Ledger(_)) {
            self.put_row(LedgersKept::key([], self.view.home()), &LedgersKept)?;
        }
        let before = self.before(op)?;
        let reply = self.execute(op)?;
        let defined = self.defined.take();
        if let Some(key) = defined {
            self.define_ledger(key)?;
        }
        match (before, defined) {
            (Some(before), _) => {
                self.track(op, &before)?;
                self.keep_parked(before.key, &before.parked, op)?;
            }
            (None, Some(key)) => self.advance_ledger(key, op.bare(), usize::MAX)?,
            (None, None) => {}
        }
        if let Some(key) = op.ends_fires_of() {
            self.follow_fixed_delay(key)?;
            self.after_outcomes(key)?;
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
            Op::Settle(settle) => self.settle(settle),
            Op::Attempted(settle, captured) => self.attempted(settle, captured.as_deref()),
            Op::Job(op) => self.job(op),
            Op::Alert(op) => self.alert(op),
            Op::Runs(op) => self.runs(op),
            Op::Tracking(op) => self.tracking(op),
            Op::Period(op) => self.period(op),
            Op::Ledger(op) => self.ledger(op),
            Op::ChangeSchedule(replace, change) => self.change_schedule(replace, change),
            Op::Lifecycle(op) => self.lifecycle(op),
            Op::Calendar(op) => self.calendar(op),
            Op::With(terms, op) => self.with_terms(terms, op),
            Op::Turn(turn) => {
                let key = RateLimitSlots::row(self.view.home());
                let turns: RateLimitSlots = self.row(&key)?.unwrap_or_default();
                self.put_row(key, &turns.with(*turn)).map(|()| Reply::Done)
            }
            Op::Reschedule(moved) => self.reschedule(moved),
            Op::Expire { key, at_ms } => self.expire(*key, *at_ms),
            Op::Trim { key, first } => self.trim(*key, *first),
            Op::Migrated { key, task, state } => self.migrated(*key, task.as_deref(), state.as_deref()),
            Op::Pause(pause) => self.pause(pause),
            Op::Resume(resume) => self.resume_and_note_end(resume),
            Op::Run(run) => self.run(run),
            Op::Touch(touch) => self.touch_due(touch),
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
        self.touch(key)?.0.after = Some(state);
        Ok(())
    }

    /// Adds the directory of a backup. There must be none yet.
    pub fn restore_directory(&mut self, directory: Directory) {
        self.directory = Some((Directory::default(), directory));
    }

    /// Ends the batch. Returns the new state of the group and everything to write.
    #[inline(never)] // Lets `cluster` reuse the copy that `storage` has compiled.
    pub fn finish(mut self) -> (GroupState, Changes) {
        self.close_counts();
        let mut changes = Changes {
            tally: self.tally,
            ..Changes::default()
        };
        let mut touched = Vec::from_iter(self.touched);
        touched.sort_unstable_by_key(|(key, _)| *key);
        for (key, touched) in touched {
            let pending = |state: &Option<TaskState>| u64::from(is_pending(state.as_ref()));
            self.group.pending = self.group.pending + pending(&touched.after) - pending(&touched.before);
            self.group.digest = changes::collect(key, *touched, &mut changes, self.group.digest);
        }
        for (key, row) in self.rows {
            self.group.digest = auxiliary::collect(key, row, &mut changes, self.group.digest);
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
        let (touched, _) = self.touch(key)?;
        if let Some(task) = task {
            touched.task = TaskChange::Put(task.to_vec());
        } else if state.as_ref().is_none_or(|state| state.life == Life::Deleted) {
            touched.task = TaskChange::Drop;
        }
        touched.outcomes_seen = state.as_ref().map_or(0, |state| state.outcomes.len());
        touched.after = state;
        Ok(Reply::Done)
    }

    /// Removes the record of a task whose retention has passed.
    pub(crate) fn expire(&mut self, key: TaskKey, at_ms: u64) -> Result<Reply, V::Error> {
        self.count_expiring_failures(key, at_ms)?;
        if self.outlive_expiry(key, at_ms)? {
            return Ok(Reply::Done);
        }
        let (touched, _) = self.touch(key)?;
        let is_over = |state: &mut TaskState| state.expire_ms.is_some_and(|expire_ms| expire_ms <= at_ms);
        let Some(TaskState {
            pages,
            details,
            ledger,
            retired_ledger,
            ..
        }) = touched.after.take_if(is_over)
        else {
            return Ok(Reply::Changed);
        };
        touched
            .pages
            .extend((pages.first..pages.end).map(|number| (number, None)));
        (touched.task, touched.outcomes_seen) = (TaskChange::Drop, 0);
        if let Some(ledger) = ledger.or(retired_ledger) {
            self.drop_ledger(key, &ledger)?;
        }
        for attempt in details {
            self.remove_row(attempt.row(key))?;
        }
        Ok(Reply::Done)
    }

    /// The definition of a task that this batch has read, with the batch's changes.
    pub(crate) fn definition(&self, key: TaskKey) -> Result<Option<Task>, V::Error> {
        Ok(match self.touched.get(&key).map(|touched| &touched.task) {
            Some(TaskChange::Keep) => self.view.task(key)?,
            Some(TaskChange::Put(bytes)) => decode_task(bytes).ok(),
            Some(TaskChange::Drop) | None => None,
        })
    }

    /// The task with the changes of this batch, and the counters. The first call for a task reads it from the view.
    pub(crate) fn touch(&mut self, key: TaskKey) -> Result<(&mut Touched, &mut Tally), V::Error> {
        let touched = match self.touched.entry(key) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let before = self.view.state(key)?;
                entry.insert(Box::new(Touched {
                    outcomes_seen: before.as_ref().map_or(0, |state| state.outcomes.len()),
                    after: before.clone(),
                    before,
                    task: TaskChange::Keep,
                    pages: BTreeMap::new(),
                    is_cancelled: false,
                }))
            }
        };
        Ok((touched, &mut self.tally))
    }
}

fn is_pending(state: Option<&TaskState>) -> bool {
    state.is_some_and(|state| state.life == Life::Pending)
}

#[cfg(test)]
pub(crate) mod tests;
