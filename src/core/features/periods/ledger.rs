//! Which periods of a task are done. All types in here are stored: frozen. Instants are in milliseconds since the Unix epoch.

use std::collections::BTreeSet;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::reason::Reason;
use crate::task::{FireKey, Outcome, PeriodRun, StartedBy, Verdict};
use xcron_schedule::Day;
use xcron_schedule::period::Unit;
use xcron_types::id::TaskKey;
use xcron_types::limits::FAILED_KEPT;

mod ranges;

pub(crate) use ranges::{Entries, Ranges};

/// Closed periods keep their details in a ring of so many rows: 400 business days, with their days off.
pub(crate) const DETAIL_ROWS: u32 = 640;
const PLAIN_SERIES_MAX: usize = 64;
const LONGEST_DAY_MS: u64 = 25 * 3_600_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeriodLedger {
    pub(crate) unit: Unit,
    /// Earlier periods count as closed.
    pub(crate) first: u32,
    /// The first period that no due time has reached, and the end of the one before it; 0 if that is not known.
    pub(crate) next: u32,
    pub(crate) end_ms: u64,
    /// A [`Mark`] of two bits for each period from `first` on.
    marks: Vec<u8>,
    /// The periods that are waiting, running or failed, by their numbers.
    pub(crate) entries: Entries,
    /// When periods were last marked as missed.
    pub(crate) missed_ms: u64,
    /// A period whose job is in doubt, and until when it holds the others.
    pub(crate) doubt: Option<(u32, u64)>,
    pub(crate) in_order: bool,
    /// Raised by each change.
    pub(crate) version: u32,
    /// The latest [`RestoredLedgers::epoch`] for which its periods were put in doubt.
    pub(crate) epoch: u32,
    /// It comes from an export, and its periods have yet to be put in doubt.
    pub(crate) is_imported: bool,
    /// A due time that the exported task may have run ahead of time, or 0.
    pub(crate) ahead_ms: u64,
    /// Until when the id of its deleted task is, or was, reserved. 0 if it has had only one task.
    pub(crate) reserved_ms: u64,
    /// `None` until the ledger is upgraded. Until then it is stored and changed exactly as in release 0.3.0.
    #[serde(skip)]
    pub(crate) upkeep: Option<Upkeep>,
}

/// The state that an upgraded ledger keeps for its leader's next review. Replicas cannot do the review, because that needs time zones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Upkeep {
    /// When an operation has asked for a review.
    pub(crate) review_ms: Option<u64>,
    /// The review opens the periods whose due times have passed.
    pub(crate) starts_passed: bool,
    /// The schedule's `end_at` and `max_runs`, each 0 if it has none, until a review has marked the periods that its end cuts off.
    pub(crate) end: Option<(u64, u32)>,
    /// The first and the last due time of each series of runs that the task has made without `period`, in order.
    pub(crate) plain_runs_ms: Vec<(u64, u64)>,
    /// The periods that a later `first` has skipped when the ledger was last continued.
    pub(crate) skipped: Range<u32>,
    /// The revision of the task that has last begun, continued or retired the ledger.
    pub(crate) revision: u32,
    /// The calendar's name and the time zone of a ledger of business days. An export of the retired ledger needs them, and has no
    /// definition to read them from.
    pub(crate) calendar: Option<(String, String)>,
    /// Sorted dates that the exporting cluster did not owe. This cluster's calendar lacks the history that would show why.
    pub(crate) former_holidays: Vec<u32>,
}

impl Upkeep {
    /// Adds a series of due times to `plain_runs_ms`. If there are too many, the oldest two are joined, which can only add doubt.
    pub(crate) fn add_plain_runs(&mut self, series: (u64, u64)) {
        let all = &mut self.plain_runs_ms;
        all.insert(all.partition_point(|other| *other < series), series);
        all.dedup_by(|next, kept| {
            let is_adjacent = next.0 <= kept.1.saturating_add(LONGEST_DAY_MS);
            if is_adjacent {
                kept.1 = kept.1.max(next.1);
            }
            is_adjacent
        });
        if all.len() > PLAIN_SERIES_MAX {
            all[0].1 = all.remove(1).1;
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    Unopened,
    /// It has succeeded, unless it has an [`Entry`].
    Opened,
    Resolved,
    Missed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) run: PeriodRun,
    /// Its first date. A business day has the days off before it.
    pub(crate) from: Day,
    /// Its start and its end. Both are 0 for an imported one.
    pub(crate) span_ms: (u64, u64),
    /// The due time or the request that has opened it.
    pub(crate) due_ms: u64,
    pub(crate) not_before_ms: u64,
    pub(crate) note: String,
    pub(crate) stage: Stage,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    Waiting(Parents),
    Live(FireKey),
    Failed(Outcome),
}

/// What is known of the parents of a waiting period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Parents {
    Unasked,
    Met,
    /// A person has said not to wait for them.
    Ignored,
    Unmet {
        task: String,
        unmet: Unmet,
        is_overdue: bool,
    },
}

/// Why a parent holds a period. Also sent between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unmet {
    /// The label of its oldest period that is needed and not closed. `None`: it is deleted, is unreachable or has no `period`.
    pub(crate) period: Option<String>,
    /// When that is or was due; 0 if that is long ago, or never.
    pub(crate) due_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedPeriod {
    pub(crate) run: PeriodRun,
    pub(crate) span_ms: (u64, u64),
    pub(crate) at_ms: u64,
    pub(crate) note: String,
}

impl AuxRow for ClosedPeriod {
    const KIND: AuxKind = AuxKind::ClosedPeriod;
}

impl ClosedPeriod {
    pub(crate) fn row(task: TaskKey, index: u32) -> AuxKey {
        Self::key([&task.0[..], &(index % DETAIL_ROWS).to_be_bytes()].concat(), task)
    }
}

/// A restore must leave the rows of tasks as they are, so it writes this row, and leaders then put each ledger in doubt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredLedgers {
    /// Above that of every restored ledger; 0 without a restore.
    pub epoch: u32,
    /// When a leader first found it. The old cluster may have run until then.
    pub(crate) at_ms: Option<u64>,
}

impl AuxRow for RestoredLedgers {
    const KIND: AuxKind = AuxKind::RestoredLedgers;
}

impl PeriodLedger {
    pub(crate) fn new(unit: Unit, first: u32) -> Self {
        Self {
            unit,
            first,
            next: first,
            end_ms: 0,
            marks: Vec::new(),
            entries: Entries::default(),
            missed_ms: 0,
            doubt: None,
            in_order: false,
            version: 0,
            epoch: 0,
            is_imported: false,
            ahead_ms: 0,
            reserved_ms: 0,
            upkeep: None,
        }
    }

    /// False for a ledger that is still in the form of release 0.3.0.
    pub fn is_upgraded(&self) -> bool {
        self.upkeep.is_some()
    }

    /// Whether no period was ever opened, so that replacing the ledger loses nothing.
    pub(crate) fn is_unused(&self) -> bool {
        self.marked().is_empty() && self.entries.is_empty()
    }

    /// A copy without the entries and the upkeep, which `packed.rs` stores separately.
    pub(super) fn head(&self) -> Self {
        Self {
            marks: self.marks.clone(),
            entries: Entries::default(),
            upkeep: None,
            ..*self
        }
    }

    /// The periods that were opened and are not closed.
    pub(crate) fn unclosed(&self) -> BTreeSet<u32> {
        self.missed().chain(self.entries.keys().copied()).collect()
    }

    /// The value of [`crate::task::TaskState::failed`]. For an upgraded ledger it is never stored, and has every failed entry but only
    /// the oldest missed period: there may be thousands of those, and they all have the same place in the index of failures.
    pub(crate) fn failures(&self) -> Vec<Outcome> {
        let mut failed: Vec<_> = if self.is_upgraded() {
            let entries = self.entries.front().filter_map(Entry::failure);
            entries
                .chain(self.missed_failures().take(1))
                .chain(self.overdue())
                .collect()
        } else {
            self.open().chain(self.overdue()).take(FAILED_KEPT).collect()
        };
        failed.sort_by_key(|failed| failed.at_ms);
        failed
    }

    pub(crate) fn missed_failures(&self) -> impl Iterator<Item = Outcome> {
        self.missed()
            .map(|index| unsent(self.first_round(index), Reason::Missed, self.missed_ms))
    }

    /// Why a review has failed the period of this outcome without an attempt, if one has.
    pub(crate) fn review_note(&self, outcome: &Outcome) -> Option<&str> {
        let entry = self.entries.get(&outcome.fire.trigger.period()?.index)?;
        let is_of_review =
            self.is_upgraded() && outcome.attempts == 0 && matches!(outcome.reason, Reason::Missed | Reason::Unknown);
        is_of_review.then_some(&entry.note)
    }

    /// The business day that has included the hours of this day off: the next one that has had a run.
    pub(crate) fn covering(&self, index: u32) -> Option<u32> {
        let is_missed = |later: &u32| self.entries.get(later).is_some_and(Entry::is_missed);
        let next = (index + 1..self.next).find(|later| self.mark(*later) != Mark::Unopened && !is_missed(later));
        next.filter(|next| self.mark(*next) != Mark::Missed)
    }

    pub(crate) fn mark(&self, index: u32) -> Mark {
        let Some(place) = index.checked_sub(self.first) else {
            return Mark::Opened;
        };
        let bits = self
            .marks
            .get(place as usize / 4)
            .map_or(0, |byte| byte >> (place % 4 * 2));
        [Mark::Unopened, Mark::Opened, Mark::Resolved, Mark::Missed][usize::from(bits & 3)]
    }

    pub(crate) fn set(&mut self, index: u32, mark: Mark) {
        let Some(place) = index.checked_sub(self.first) else {
            return;
        };
        let (at, shift) = (place as usize / 4, place % 4 * 2);
        self.marks.resize(self.marks.len().max(at + 1), 0);
        self.marks[at] = self.marks[at] & !(3 << shift) | (mark as u8) << shift;
    }

    /// No period outside this range has a mark of its own.
    pub(crate) fn marked(&self) -> Range<u32> {
        self.first
            ..self
                .next
                .max(self.first + 4 * u32::try_from(self.marks.len()).unwrap_or(0))
    }

    pub(crate) fn insert(&mut self, entry: Entry) {
        self.set(entry.run.index, Mark::Opened);
        self.entries.insert(entry.run.index, entry);
    }

    pub(crate) fn is_closed(&self, index: u32) -> bool {
        matches!(self.mark(index), Mark::Opened | Mark::Resolved) && self.entries.at(index).is_none()
    }

    pub(crate) fn missed(&self) -> impl DoubleEndedIterator<Item = u32> {
        let marked = if self.missed_ms == 0 { 0..0 } else { self.marked() };
        marked.filter(|index| self.mark(*index) == Mark::Missed)
    }

    /// The failures of the open periods: the failed ones, then the missed ones.
    pub fn open(&self) -> impl Iterator<Item = Outcome> {
        self.entries
            .front()
            .filter_map(Entry::failure)
            .chain(self.missed_failures())
    }

    /// The periods that have waited too long for a parent. They are listed with the open failures, so that nothing gives the all-clear.
    pub(crate) fn overdue(&self) -> impl Iterator<Item = Outcome> {
        let overdue = self
            .entries
            .front()
            .filter(|entry| matches!(entry.stage, Stage::Waiting(Parents::Unmet { is_overdue: true, .. })));
        overdue.map(|entry| Outcome {
            verdict: Verdict::Skipped,
            ..unsent(entry.run, Reason::WaitingForParent, entry.due_ms)
        })
    }

    /// The oldest period that was opened and is not closed.
    pub(crate) fn oldest_unclosed(&self) -> Option<u32> {
        self.missed()
            .take(1)
            .chain(self.entries.front().next().map(|entry| entry.run.index))
            .min()
    }

    /// The end of the oldest open period, in UTC.
    pub fn oldest_open_ms(&self) -> Option<u64> {
        let index = self
            .open()
            .filter_map(|failed| failed.fire.trigger.period())
            .map(|run| run.index)
            .min()?;
        Some(self.unit.first_day(index + 1).0.unsigned_abs() * 86_400_000)
    }

    /// The periods that wait for a parent.
    pub(crate) fn unmet(&self) -> impl Iterator<Item = &Entry> {
        self.entries
            .front()
            .filter(|entry| matches!(entry.stage, Stage::Waiting(Parents::Unasked | Parents::Unmet { .. })))
    }

    pub(crate) fn is_unchecked(&self) -> bool {
        self.is_imported
            || self.upkeep.as_ref().is_some_and(|upkeep| upkeep.review_ms.is_some())
            || self
                .unmet()
                .any(|entry| entry.stage == Stage::Waiting(Parents::Unasked))
    }

    pub(crate) fn latest_round(&self, index: u32) -> PeriodRun {
        self.entries
            .get(&index)
            .map_or(self.first_round(index), |entry| entry.run)
    }

    pub(crate) fn first_round(&self, index: u32) -> PeriodRun {
        PeriodRun {
            unit: self.unit,
            index,
            round: 0,
            by: StartedBy::Schedule,
        }
    }

    /// The first period that no due time has reached, if a deleted task has left this ledger.
    pub fn continues_at(&self) -> Option<String> {
        (self.reserved_ms != 0).then(|| self.unit.label(self.next))
    }
}

impl Entry {
    /// When the period first came due, given its due time in the schedule. A retry or a late start moves `due_ms`, but must not
    /// make the period look young.
    pub(super) fn first_due_ms(&self, scheduled_ms: Option<u64>) -> u64 {
        scheduled_ms
            .filter(|_| self.run.round == 0)
            .map_or(self.due_ms, |first_ms| first_ms.min(self.due_ms))
    }

    /// Whether the entry stands for a missed period. Only a late workday has such an entry, for its note.
    pub(crate) fn is_missed(&self) -> bool {
        self.failure().is_some_and(|failure| failure.reason == Reason::Missed)
    }

    pub(crate) fn failure(&self) -> Option<Outcome> {
        if let Stage::Failed(outcome) = self.stage {
            Some(outcome)
        } else {
            None
        }
    }

    /// That of its latest run.
    pub(crate) fn fire(&self) -> FireKey {
        match self.stage {
            Stage::Waiting(_) => self.run.fire(self.due_ms, 0),
            Stage::Live(fire) | Stage::Failed(Outcome { fire, .. }) => fire,
        }
    }
}

/// The failure of a period that has had no attempt.
pub(crate) fn unsent(run: PeriodRun, reason: Reason, at_ms: u64) -> Outcome {
    Outcome {
        fire: run.fire(at_ms, 0),
        revision: 1,
        count: 1,
        attempts: 0,
        verdict: Verdict::Failed,
        reason,
        is_sent: false,
        at_ms,
        edits: 0,
        has_reported_doubt: false,
    }
}
