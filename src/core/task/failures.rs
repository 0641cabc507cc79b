//! The open failures of a task: runs that have failed or that an edit has cancelled, and whose work nothing has done since.

use crate::task::failure_ranges::FailureRange;
use crate::task::fire::RunRef;
use crate::task::outcome::Outcome;
use crate::task::state::{Life, TaskState};
use crate::task::tracking::Resolution;
use xcron_types::id::{FireId, TaskKey};
use xcron_types::limits::{FAILED_KEPT, FAILED_MS_MAX};
use xcron_types::task::Verdict;
use xcron_types::v1::ResolvedBy;

impl TaskState {
    /// Whether the task has open failures, other than those that are unfinished runs again.
    pub fn has_failures(&self) -> bool {
        !self.failed.is_empty() || !self.failure_ranges.is_empty()
    }

    /// The open failure of `run`, unless it is an unfinished run again.
    pub(crate) fn failure(&self, run: RunRef) -> Option<Outcome> {
        let recent = self.failed.iter().find(|failure| failure.run() == run);
        recent.copied().or_else(|| self.failure_ranges.get(run))
    }

    /// The open failure with this `webhook-id`, or the one whose manual retry (redrive) is under way.
    pub fn failure_with_id(&self, task: TaskKey, id: FireId) -> Option<Outcome> {
        let in_ranges = self.failure_ranges.listed().iter().flat_map(FailureRange::failures);
        let mut failures = self.all_failures().chain(in_ranges);
        failures.find(|failure| failure.run().id(task) == id)
    }

    /// The times under which the index of failures lists the task. They may repeat.
    pub fn failure_times_ms(&self) -> impl Iterator<Item = u64> {
        let of_ranges = self.failure_ranges.listed().iter().map(|range| range.listed_ms);
        of_ranges.chain(self.listed_failures().map(|failure| failure.at_ms))
    }

    /// The task's open failures outside its ranges: first those that a user can still retry or mark as resolved, then
    /// those whose manual retry (redrive) is under way.
    pub fn listed_failures(&self) -> impl Iterator<Item = &Outcome> {
        self.failed.iter().chain(&self.tracking.redriven)
    }

    /// Like [`Self::listed_failures`], but lists every missed period of a task with `period`, where that method may
    /// list only the oldest.
    pub fn all_failures(&self) -> impl Iterator<Item = Outcome> {
        let ledger = self.ledger.iter().filter(|ledger| ledger.is_upgraded());
        self.listed_failures()
            .copied()
            .chain(ledger.flat_map(|ledger| ledger.missed_failures().skip(1)))
    }

    /// The number of failed runs that still need attention, including those whose manual retry (redrive) is under way.
    pub fn open_failures(&self) -> u64 {
        if let Some(ledger) = &self.ledger {
            let with_own_body = self.listed_failures().filter(|failure| failure.fire.has_own_body());
            return (ledger.open().chain(ledger.overdue()).count() + with_own_body.count()) as u64;
        }
        let redriven = self.live.iter().filter(|live| live.fire.trigger.is_redrive());
        let in_ranges = match self.life {
            Life::Deleted => 0,
            Life::Pending | Life::Finished => self.failure_ranges.count(),
        };
        self.failed.iter().map(|failed| failed.count).sum::<u64>() + in_ranges + redriven.count() as u64
    }

    /// Whether `outcome` belongs to a failure that is still open.
    pub(crate) fn is_open_failure(&self, outcome: &Outcome) -> bool {
        let redriven = self.live.iter().filter(|live| live.fire.trigger.is_redrive());
        let mut open = self
            .all_failures()
            .map(|failed| failed.run())
            .chain(redriven.map(|live| self.run(live.fire)));
        outcome.is_undone()
            && (open.any(|run| run == outcome.run()) || self.failure_ranges.get(outcome.run()).is_some())
    }

    /// Removes the failure of `run` from the open failures, and records how it was resolved. That record also
    /// closes any later failure of the same run.
    pub(crate) fn resolve(&mut self, run: RunRef, by: ResolvedBy, at_ms: u64, note: &str) {
        self.failed.retain(|failure| !is_closed_by_resolution(failure, run, by));
        self.failure_ranges.remove(run);

        // A finished task has no time of expiry while it is kept for its failures.
        if self.life == Life::Finished && !self.has_failures() {
            self.expire_ms.get_or_insert(at_ms.saturating_add(FAILED_MS_MAX));
        }

        self.tracking.edit(|tracked| {
            // If the run is resolved twice, the first record stands.
            if tracked.resolution(run).is_none() {
                tracked.resolutions.push(Resolution {
                    run,
                    by,
                    at_ms,
                    note: note.to_owned(),
                });

                // Keep only the newest resolutions.
                let excess = tracked.resolutions.len().saturating_sub(FAILED_KEPT);
                tracked.resolutions.drain(..excess);
            }
        });
    }
}

/// Whether resolving `run` closes this open `failure`.
fn is_closed_by_resolution(failure: &Outcome, run: RunRef, by: ResolvedBy) -> bool {
    if failure.run() != run {
        return false;
    }

    // Failures that were too old or too many to keep are merged into one entry. Only a person can close that entry.
    let is_merged_entry = failure.is_count();
    !is_merged_entry || by == ResolvedBy::Person
}

impl Outcome {
    /// Whether the run was attempted or came due, but was not delivered.
    pub fn is_undone(&self) -> bool {
        self.verdict != Verdict::Delivered && (self.attempts > 0 || self.fire.due_ms <= self.at_ms)
    }
}
