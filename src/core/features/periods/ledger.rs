//! The ledger, which records the state of each period of a task. `features/periods.rs` describes the states.
//!
//! These types are stored, so their encoding is frozen. Times are in milliseconds since the Unix epoch.
//!
//! Each run rewrites the whole state, so the ledger must stay small.
//!
//! - Each period takes two bits. Ten years of days need 914 bytes, and a year of hours 2,196, whatever the pattern of
//!   failures. A list of ranges could not promise that.
//! - Only unfinished periods have full entries, up to a limit.
//! - Waiting periods are stored as ranges (`periods/ledger/ranges.rs`). A run unpacks only the oldest, and other code
//!   sees a map with an entry for each period.
//! - Details of closed periods are in a ring of separate rows.
//! - The task's open failures are not stored, but derived from the ledger when the state is read.
//!
//! An old ledger has no metadata until it is *upgraded* (`history/ledgers.rs`).

use std::collections::BTreeSet;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::reason::Reason;
use crate::task::{Outcome, PeriodRun, RunRef, StartedBy, Verdict};
use xcron_schedule::period::Unit;
use xcron_types::id::TaskKey;
use xcron_types::limits::FAILED_KEPT;

mod entry;
mod ranges;

pub use entry::Unmet;
pub(crate) use entry::{Entry, ParentStatus, Stage};
pub(crate) use ranges::{Entries, Ranges};

/// Number of rows in the ring buffer that keeps the details of a task's closed periods. Enough for 400 business days
/// and the days off between them.
pub(crate) const DETAIL_ROWS: u32 = 640;
const RANGES_WITHOUT_PERIOD_MAX: usize = 64;
/// The length of the day on which daylight saving time ends.
const LONGEST_DAY_MS: u64 = 25 * 3_600_000;
const BITS_PER_MARK: u32 = 2;
const MARKS_PER_BYTE: u32 = 4;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeriodLedger {
    pub(crate) unit: Unit,
    /// Index of the ledger's first period. All earlier periods count as closed.
    pub(crate) first: u32,
    /// Index of the first period that no due time has reached yet. `end_ms` is the end time of the period before it, or
    /// 0 if unknown.
    pub(crate) next: u32,
    pub(crate) end_ms: u64,
    /// A [`Mark`] of two bits for each period from `first` on.
    marks: Vec<u8>,
    /// The periods that are waiting, running or failed, keyed by period index.
    pub(crate) entries: Entries,
    /// When periods were last marked as missed.
    pub(crate) missed_ms: u64,
    pub(crate) silent_job: Option<SilentJob>,
    pub(crate) in_order: bool,
    /// Incremented on every change, so that an operation decided on an older ledger is rejected.
    pub(crate) version: u32,
    /// The [`RestoredLedgers::epoch`] of the latest restore that this ledger has handled, by marking the periods that
    /// the old cluster may have run as in doubt.
    pub(crate) handled_restore_epoch: u32,
    /// True from an import until the leader has marked the periods that the exporting cluster may have run as in doubt.
    pub(crate) is_imported: bool,
    /// For an imported ledger, a future due time whose run the old cluster may have started early. 0 if there is none.
    pub(crate) started_early_due_ms: u64,
    /// The time until which the task's id is, or was, reserved after a delete. 0 if the ledger's task was never
    /// deleted.
    pub(crate) id_reserved_until_ms: u64,
    /// The missed periods before this index are in doubt, because another cluster or a run without `period` may have
    /// processed them. The task's state stores this in a section of its own.
    #[serde(skip)]
    pub(crate) missed_in_doubt_before: u32,
    /// Maintenance state. While this is `None`, the ledger is not upgraded, and keeps its old format and behaviour.
    #[serde(skip)]
    pub(crate) metadata: Option<LedgerMetadata>,
}

/// A period's job that has lost its heartbeat but may still be working. Other periods wait until its deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SilentJob {
    pub(crate) period_index: u32,
    pub(crate) deadline_ms: u64,
}

/// Input for the next *review* of a period ledger (absent until the ledger is upgraded). In a review, the leader
/// works out the periods that an edit, a resume or the end of the schedule affects. Replicas cannot do this themselves,
/// because it needs time zone data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LedgerMetadata {
    /// When an operation asked the leader to work out which periods a change to the task affects (a review). `None` if
    /// no request is pending.
    pub(crate) review_requested_ms: Option<u64>,
    /// Whether the leader's next review of the ledger should create runs for the periods whose due times have already
    /// passed, instead of leaving them to the next due time.
    pub(crate) catches_up_at_once: bool,
    /// The schedule's `end_at` and `max_runs`, each 0 if unset. Becomes `None` once a review has marked the periods
    /// that the schedule's end cuts off as missed.
    pub(crate) unhandled_schedule_end: Option<(u64, u32)>,
    /// The time ranges in which the task ran while it had no `period`, each as its first and last due time, in order.
    /// If `period` returns, the periods that those runs may have processed are marked as in doubt.
    pub(crate) runs_without_period_ms: Vec<(u64, u64)>,
    /// The periods that were skipped because the task took this ledger back into use with a later `period.first`.
    pub(crate) skipped_periods: Range<u32>,
    /// The task revision that most recently created the ledger, took it back into use, or took it out of use (retired
    /// it).
    pub(crate) activated_or_retired_revision: u32,
    /// The task's calendar name and time zone, if its periods are business days. An export needs them even after the
    /// task is deleted or has lost its `period`, when there is no definition to read them from.
    pub(crate) calendar: Option<(String, String)>,
    /// Sorted dates that were holidays on the exporting cluster and so need no run. They are listed because this
    /// cluster lacks the earlier calendar versions that show them.
    pub(crate) former_holidays: Vec<u32>,
}

impl LedgerMetadata {
    /// Records a time range in which the task ran without `period`. The periods of that range will later be flagged as
    /// possibly done. `range_ms` has the due times of the first and the last run.
    pub(crate) fn add_runs_without_period(&mut self, range_ms: (u64, u64)) {
        let ranges = &mut self.runs_without_period_ms;
        let sorted_position = ranges.partition_point(|other| *other < range_ms);
        ranges.insert(sorted_position, range_ms);
        merge_ranges_within_a_day(ranges);

        // Stay within the limit by merging the oldest two ranges. That can only flag more periods, never fewer.
        if ranges.len() > RANGES_WITHOUT_PERIOD_MAX {
            let (start_ms, _) = ranges[0];
            let (_, end_ms) = ranges.remove(1);
            ranges[0] = (start_ms, end_ms);
        }
    }

    /// Whether the write that made the task's `revision` took the ledger into use or out of use.
    pub(super) fn was_period_added_or_removed_by(&self, revision: u32) -> bool {
        self.activated_or_retired_revision == revision
    }
}

/// Merges neighbouring time ranges that are at most a day apart. `ranges` must be sorted.
fn merge_ranges_within_a_day(ranges: &mut Vec<(u64, u64)>) {
    // `dedup_by` passes the later range first, and removes it if the closure returns true.
    ranges.dedup_by(|(later_start_ms, later_end_ms), (_, earlier_end_ms)| {
        let is_within_a_day = *later_start_ms <= earlier_end_ms.saturating_add(LONGEST_DAY_MS);
        if is_within_a_day {
            *earlier_end_ms = u64::max(*earlier_end_ms, *later_end_ms);
        }
        is_within_a_day
    });
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The period has had no run, and is neither missed nor resolved.
    Unopened,
    /// A run was created for the period. The period is unfinished while it has an [`Entry`], and has succeeded
    /// otherwise.
    Opened,
    Resolved,
    Missed,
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

/// Marks a group as restored from a backup. A restore must not change task rows, so it writes this row instead, and the
/// leader then marks each task's unfinished periods as in doubt, because the old cluster may have run them after the
/// backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredLedgers {
    /// Greater than the `handled_restore_epoch` of every ledger in the backup, which shows that those ledgers have yet
    /// to handle the restore. 0 if the group was never restored.
    pub epoch: u32,
    /// When a leader first handled the restore. The old cluster may have run periods until then.
    pub(crate) at_ms: Option<u64>,
}

impl AuxRow for RestoredLedgers {
    const KIND: AuxKind = AuxKind::RestoredLedgers;
}

impl PeriodLedger {
    /// An empty ledger (a task's record of which periods are done) that begins with the period `first`. All its times
    /// start as 0, which means "not set".
    pub(crate) fn new(unit: Unit, first: u32) -> Self {
        Self {
            unit,
            first,
            next: first,
            end_ms: 0,
            marks: Vec::new(),
            entries: Entries::default(),
            missed_ms: 0,
            silent_job: None,
            in_order: false,
            version: 0,
            handled_restore_epoch: 0,
            is_imported: false,
            started_early_due_ms: 0,
            id_reserved_until_ms: 0,
            missed_in_doubt_before: 0,
            metadata: None,
        }
    }

    /// Whether the ledger has the current format (`history/ledgers.rs`).
    pub fn is_upgraded(&self) -> bool {
        self.metadata.is_some()
    }

    /// Whether the ledger has outlived a deleted task, or was imported before its id had a task with `period`.
    pub(super) fn is_from_earlier_task(&self) -> bool {
        self.id_reserved_until_ms != 0
    }

    /// Whether the ledger has never recorded any period, so that replacing the ledger loses nothing.
    pub(crate) fn is_unused(&self) -> bool {
        self.recorded_indexes().is_empty() && self.entries.is_empty()
    }

    /// Copies the ledger without its `entries` and `metadata` fields, which `packed.rs` stores separately.
    pub(super) fn head(&self) -> Self {
        Self {
            marks: self.marks.clone(),
            entries: Entries::default(),
            metadata: None,
            ..*self
        }
    }

    /// The indexes of the periods that are waiting, running, failed or missed.
    pub(crate) fn unclosed(&self) -> BTreeSet<u32> {
        self.missed().chain(self.entries.keys().copied()).collect()
    }

    /// Computes the task's recent failures from the ledger, oldest first.
    ///
    /// For an upgraded ledger this list is never stored. It has every
    /// failed period but only the oldest missed one, because there may be thousands of missed periods and they share
    /// one position in the index of failures.
    pub(crate) fn failures(&self) -> Vec<Outcome> {
        let mut failures: Vec<_> = if self.is_upgraded() {
            let failed = self.entries.without_backlog().filter_map(Entry::failure);
            let oldest_missed = self.missed_failures().take(1);
            failed.chain(oldest_missed).chain(self.overdue()).collect()
        } else {
            self.open().chain(self.overdue()).take(FAILED_KEPT).collect()
        };

        failures.sort_by_key(|failure| failure.at_ms);
        failures
    }

    pub(crate) fn missed_failures(&self) -> impl Iterator<Item = Outcome> {
        self.missed().map(|index| self.missed_failure(index))
    }

    /// The open failure of the period `index`, which is marked as missed.
    pub(crate) fn missed_failure(&self, index: u32) -> Outcome {
        Outcome {
            has_reported_doubt: index < self.missed_in_doubt_before,
            ..failure_without_attempt(self.first_run(index), Reason::Missed, self.missed_ms)
        }
    }

    /// Marks the periods that are missed so far as in doubt. That needs no entries, so it works for any number of them.
    pub(super) fn put_missed_in_doubt(&mut self) {
        let newest = self.missed().next_back();
        if let Some(newest) = newest {
            self.missed_in_doubt_before = newest + 1;
        }
    }

    /// The note that explains why the leader marked the period of `outcome` as missed or in doubt without attempting
    /// it. `None` for any other outcome.
    pub(crate) fn review_note(&self, outcome: &Outcome) -> Option<&str> {
        let entry = self.entries.get(&outcome.fire.trigger.period()?.index)?;
        let is_of_review =
            self.is_upgraded() && outcome.attempts == 0 && matches!(outcome.reason, Reason::Missed | Reason::Unknown);
        is_of_review.then_some(&entry.note)
    }

    /// Returns the business day whose period included the hours of the day off `index`: the next one that has had a
    /// run.
    pub(crate) fn business_day_covering(&self, index: u32) -> Option<u32> {
        let is_missed = |later: &u32| self.entries.get(later).is_some_and(Entry::is_missed);
        let next = (index + 1..self.next).find(|later| self.mark(*later) != Mark::Unopened && !is_missed(later));
        next.filter(|next| self.mark(*next) != Mark::Missed)
    }

    /// The stored state of the period `index`. Periods before the ledger's first one count as succeeded.
    pub(crate) fn mark(&self, index: u32) -> Mark {
        let Some(offset) = index.checked_sub(self.first) else {
            return Mark::Opened;
        };
        let shift = (offset % MARKS_PER_BYTE) * BITS_PER_MARK;
        let bits = self
            .marks
            .get((offset / MARKS_PER_BYTE) as usize)
            .map_or(0, |byte| byte >> shift);
        [Mark::Unopened, Mark::Opened, Mark::Resolved, Mark::Missed][usize::from(bits & 3)]
    }

    /// Whether the period `index` has had a run, or is marked as missed or resolved. Also true of every period before
    /// the ledger's first one.
    pub(crate) fn is_recorded(&self, index: u32) -> bool {
        self.mark(index) != Mark::Unopened
    }

    /// Whether the schedule has reached the period `index`, so that no later due time will start it.
    pub(super) fn has_schedule_reached(&self, index: u32) -> bool {
        index < self.next
    }

    /// Stores the state of the period `index` in the bit-packed `marks`, which grow as needed. Does nothing for a
    /// period before the ledger's first one.
    pub(crate) fn set(&mut self, index: u32, mark: Mark) {
        let Some(offset) = index.checked_sub(self.first) else {
            return;
        };

        let byte = (offset / MARKS_PER_BYTE) as usize;
        let shift = (offset % MARKS_PER_BYTE) * BITS_PER_MARK;
        if byte >= self.marks.len() {
            self.marks.resize(byte + 1, 0);
        }

        self.marks[byte] &= !(0b11 << shift);
        self.marks[byte] |= (mark as u8) << shift;
    }

    /// The range of period indexes that may have a stored [`Mark`].
    pub(crate) fn recorded_indexes(&self) -> Range<u32> {
        self.first
            ..self
                .next
                .max(self.first + MARKS_PER_BYTE * u32::try_from(self.marks.len()).unwrap_or(0))
    }

    pub(crate) fn insert(&mut self, entry: Entry) {
        self.set(entry.run.index, Mark::Opened);
        self.entries.insert(entry.run.index, entry);
    }

    /// Marks a period as succeeded, and returns the entry that it had while it was unfinished.
    pub(super) fn mark_succeeded(&mut self, index: u32) -> Option<Entry> {
        // An opened period without an entry counts as succeeded.
        self.set(index, Mark::Opened);
        self.entries.map_to_edit(index).remove(&index)
    }

    pub(crate) fn is_closed(&self, index: u32) -> bool {
        matches!(self.mark(index), Mark::Opened | Mark::Resolved) && self.entries.at(index).is_none()
    }

    pub(crate) fn missed(&self) -> impl DoubleEndedIterator<Item = u32> {
        let marked = if self.missed_ms == 0 {
            0..0
        } else {
            self.recorded_indexes()
        };
        marked.filter(|index| self.mark(*index) == Mark::Missed)
    }

    /// One outcome for each period that is an open failure: first the failed periods, then the missed ones.
    pub fn open(&self) -> impl Iterator<Item = Outcome> {
        self.entries
            .without_backlog()
            .filter_map(Entry::failure)
            .chain(self.missed_failures())
    }

    /// One outcome for each period that has waited too long for a parent task. These are listed with the open failures,
    /// so that the task does not look healthy.
    pub(crate) fn overdue(&self) -> impl Iterator<Item = Outcome> {
        let overdue = self.entries.without_backlog().filter(|entry| {
            matches!(
                entry.stage,
                Stage::Waiting(ParentStatus::Unmet { is_overdue: true, .. })
            )
        });
        overdue.map(|entry| Outcome {
            verdict: Verdict::Skipped,
            ..failure_without_attempt(entry.run, Reason::WaitingForParent, entry.due_ms)
        })
    }

    /// The index of the oldest period that is waiting, running, failed or missed.
    pub(crate) fn oldest_unclosed(&self) -> Option<u32> {
        self.missed()
            .take(1)
            .chain(self.entries.without_backlog().next().map(|entry| entry.run.index))
            .min()
    }

    /// The end of the oldest failed or missed period, taking its dates as UTC.
    pub fn oldest_open_ms(&self) -> Option<u64> {
        let index = self
            .open()
            .filter_map(|failed| failed.fire.trigger.period())
            .map(|run| run.index)
            .min()?;
        Some(self.unit.utc_start_ms(index + 1))
    }

    /// The periods that wait for a parent task (one listed in `needs`), or whose parents have not been checked yet.
    pub(crate) fn unmet(&self) -> impl Iterator<Item = &Entry> {
        self.entries.without_backlog().filter(|entry| {
            matches!(
                entry.stage,
                Stage::Waiting(ParentStatus::Unchecked | ParentStatus::Unmet { .. })
            )
        })
    }

    pub(crate) fn is_unchecked(&self) -> bool {
        self.is_imported
            || self
                .metadata
                .as_ref()
                .is_some_and(|metadata| metadata.review_requested_ms.is_some())
            || self
                .unmet()
                .any(|entry| entry.stage == Stage::Waiting(ParentStatus::Unchecked))
    }

    pub(crate) fn latest_run(&self, index: u32) -> PeriodRun {
        self.entries
            .get(&index)
            .map_or(self.first_run(index), |entry| entry.run)
    }

    pub(crate) fn first_run(&self, index: u32) -> PeriodRun {
        PeriodRun {
            unit: self.unit,
            index,
            round: 0,
            by: StartedBy::Schedule,
        }
    }
}

impl PeriodRun {
    /// The identity of this run, from which its `webhook-id` is derived.
    pub(super) fn identity(self) -> RunRef {
        // The id of a period's run depends on no due time, run number or revision.
        self.fire(0, 0).run(0)
    }
}

/// Builds the failed outcome of a period for which no request was sent.
pub(crate) fn failure_without_attempt(run: PeriodRun, reason: Reason, at_ms: u64) -> Outcome {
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
