//! The open failures of a task: runs that have failed or that an edit has cancelled, and whose work nothing has done since.
//!
//! | From | Event | To |
//! |---|---|---|
//! | | a run fails, or is lost | open |
//! | open | a client retries the run | being retried |
//! | being retried | the retry fails, or is cancelled | open |
//! | open, being retried | the work is done after all, or a person resolves the run | closed |
//!
//! Ask [`TaskState::open_failures`] about them: its answers do not depend on where a failure is stored. For example, a
//! job that fails every hour has its 33rd newest failure in a range, and [`OpenFailures::get`] finds it like the others.
//! Only the code that stores a state or applies log entries uses [`FailureStore`].

mod store;

use crate::task::failure_ranges::FailureRange;
use crate::task::fire::RunRef;
use crate::task::outcome::Outcome;
use crate::task::state::{Life, TaskState};
use crate::task::tracking::Resolution;
use xcron_types::id::{FireId, TaskKey};
use xcron_types::limits::{FAILED_KEPT, FAILED_MS_MAX};
use xcron_types::task::Verdict;
use xcron_types::v1::ResolvedBy;

pub use store::FailureStore;

/// All open failures of a task, including the periods that its ledger has as failed or missed.
///
/// A task's state names a bounded number of failures. Any further ones are *unlisted*: they are counted, and are listed
/// again as others close.
#[derive(Clone, Copy, Debug)]
pub struct OpenFailures<'s> {
    state: &'s TaskState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenFailure {
    pub outcome: Outcome,
    /// The number of runs that this entry stands for. More than one for a summary, such as [`Outcome::is_count`].
    pub runs: u64,
    /// Whether a client has retried the run, and that retry has no outcome yet.
    pub is_being_retried: bool,
    /// If the failure is in a range, the time under which the index of failures lists that range.
    pub range_ms: Option<u64>,
}

impl OpenFailure {
    fn single(outcome: Outcome, is_being_retried: bool) -> Self {
        Self {
            outcome,
            runs: outcome.count,
            is_being_retried,
            range_ms: None,
        }
    }

    fn in_range(outcome: Outcome, range: &FailureRange) -> Self {
        Self {
            range_ms: Some(range.listed_ms),
            ..Self::single(outcome, range.is_retry_requested)
        }
    }
}

impl<'s> OpenFailures<'s> {
    /// The number of failed runs, including the unlisted ones.
    pub fn count(self) -> u64 {
        let state = self.state;
        if let Some(ledger) = &state.ledger {
            let in_full = state.failures.recent_and_retried();
            let with_own_body = in_full.filter(|failure| failure.fire.has_own_body());
            return (ledger.open().chain(ledger.overdue()).count() + with_own_body.count()) as u64;
        }

        let recent: u64 = state.failures.recent().iter().map(|failure| failure.count).sum();
        recent + self.count_in_ranges() + self.runs_with_live_retry().count() as u64
    }

    pub fn count_unlisted(self) -> u64 {
        if self.is_deleted() {
            return 0;
        }
        self.state.failures.ranges().paged_runs()
    }

    pub fn is_empty(self) -> bool {
        !self.any_besides_retries() && self.count() == 0
    }

    /// Whether any failure would be left if the retries that are unfinished runs all succeeded. The index of failed
    /// tasks lists exactly the tasks for which this is true.
    pub fn any_besides_retries(self) -> bool {
        !self.is_deleted() && self.state.failures.has_recent_or_ranges()
    }

    /// Whether `run` is among the listed failures.
    pub fn contains(self, run: RunRef) -> bool {
        self.get(run).is_some() || self.runs_with_live_retry().any(|retried| retried == run)
    }

    pub fn get(self, run: RunRef) -> Option<OpenFailure> {
        let in_range = self.ranges().iter().find_map(|range| {
            let outcome = range.get(run)?;
            Some(OpenFailure::in_range(outcome, range))
        });
        in_range.or_else(|| self.outside_ranges().find(|failure| failure.outcome.run() == run))
    }

    /// The failure whose run has this `webhook-id`.
    pub fn get_by_id(self, task: TaskKey, id: FireId) -> Option<OpenFailure> {
        // Each comparison computes a hash, and clients mostly ask for a recent failure, so the ranges come last.
        let mut failures = self.outside_ranges().chain(in_ranges(self.ranges().iter()));
        failures.find(|failure| failure.outcome.run().id(task) == id)
    }

    /// Every listed failure, beginning with those in ranges. The iterator is lazy, because ranges can be long.
    pub fn iter(self) -> impl Iterator<Item = OpenFailure> {
        in_ranges(self.ranges().iter()).chain(self.outside_ranges())
    }

    /// Like [`Self::iter`], but only the failures that the index of failures lists under the time `at_ms`.
    pub fn listed_at(self, at_ms: u64) -> impl Iterator<Item = OpenFailure> {
        let ranges = self.ranges().iter().filter(move |range| range.listed_ms == at_ms);
        let others = self.outside_ranges();
        in_ranges(ranges).chain(others.filter(move |failure| failure.outcome.at_ms == at_ms))
    }

    /// The times under which the index of failures lists the task. They may repeat.
    pub fn listed_times_ms(self) -> impl Iterator<Item = u64> {
        self.state.failures.indexed_times_ms()
    }

    /// The failures that are not periods, in few entries: the oldest failure in a range stands for all others there,
    /// and for the unlisted ones.
    pub fn condensed_without_periods(self) -> impl Iterator<Item = OpenFailure> {
        let oldest = in_ranges(self.ranges().iter()).next();
        let of_ranges = oldest.map(|oldest| OpenFailure {
            runs: self.count_in_ranges(),
            ..oldest
        });

        let in_full = self.stored_in_full();
        let others = in_full.filter(|failure| failure.outcome.fire.trigger.period().is_none());
        of_ranges.into_iter().chain(others)
    }

    /// Whether some failures are counted, but cannot be found by their run.
    pub fn has_unnamed(self) -> bool {
        self.count_unlisted() > 0 || self.stored_in_full().any(|failure| failure.outcome.is_count())
    }

    /// The failures of the runs that a client has given a body. They are never in a range or a ledger.
    pub fn with_own_body(self) -> impl Iterator<Item = OpenFailure> {
        let in_full = self.stored_in_full();
        in_full.filter(|failure| failure.outcome.fire.has_own_body())
    }

    /// A deleted task has no open failures. It keeps its ranges only so that the delete can be undone.
    fn is_deleted(self) -> bool {
        self.state.life == Life::Deleted
    }

    fn ranges(self) -> &'s [FailureRange] {
        if self.is_deleted() {
            return &[];
        }
        self.state.failures.ranges().listed()
    }

    fn count_in_ranges(self) -> u64 {
        if self.is_deleted() {
            return 0;
        }
        self.state.failures.ranges().count()
    }

    fn stored_in_full(self) -> impl Iterator<Item = OpenFailure> {
        let store = &self.state.failures;
        let recent = store.recent().iter().map(|failed| OpenFailure::single(*failed, false));
        let retried = store.retried().iter().map(|failed| OpenFailure::single(*failed, true));
        recent.chain(retried)
    }

    fn outside_ranges(self) -> impl Iterator<Item = OpenFailure> {
        // The recent failures have a copy of the ledger's, except that the oldest missed period stands for all.
        let ledger = self.state.ledger.iter().filter(|ledger| ledger.is_upgraded());
        let missed = ledger.flat_map(|ledger| ledger.missed_failures().skip(1));

        self.stored_in_full()
            .chain(missed.map(|outcome| OpenFailure::single(outcome, false)))
    }

    /// Unlike the store's retried failures, this includes the retries of a group that did not track runs yet.
    fn runs_with_live_retry(self) -> impl Iterator<Item = RunRef> {
        let retries = self.state.live.iter().filter(|live| live.fire.trigger.is_redrive());
        retries.map(move |live| self.state.run(live.fire))
    }
}

fn in_ranges<'s>(ranges: impl Iterator<Item = &'s FailureRange>) -> impl Iterator<Item = OpenFailure> {
    ranges.flat_map(|range| range.failures().map(|outcome| OpenFailure::in_range(outcome, range)))
}

impl TaskState {
    pub fn open_failures(&self) -> OpenFailures<'_> {
        OpenFailures { state: self }
    }

    /// Closes the failure of `run`, and records how it was resolved. That record also closes any later failure of the
    /// same run.
    pub(crate) fn resolve(&mut self, run: RunRef, by: ResolvedBy, at_ms: u64, note: &str) {
        self.failures.close(run, by);

        // A finished task has no time of expiry while it is kept for its failures.
        if self.life == Life::Finished && !self.failures.has_recent_or_ranges() {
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

impl Outcome {
    /// Whether the run was attempted or came due, but was not delivered.
    pub fn is_undone(&self) -> bool {
        self.verdict != Verdict::Delivered && (self.attempts > 0 || self.fire.due_ms <= self.at_ms)
    }
}
