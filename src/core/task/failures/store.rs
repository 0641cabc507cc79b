//! Stores a task's open failures in three places: the newest in full, older ones in ranges, and those being retried.
//!
//! A log entry must apply as it did in the release that wrote it, even if that release overlooked one of the places. So
//! each method here says which places it covers, and widening one needs a new `ApplyRule`.

use crate::task::failure_ranges::{FailurePage, FailureRanges};
use crate::task::fire::{FireKey, RunRef};
use crate::task::outcome::Outcome;
use xcron_types::limits::{FAILED_KEPT, FAILED_MS_MAX};
use xcron_types::v1::ResolvedBy;

/// The storage behind [`super::OpenFailures`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailureStore {
    /// The newest failures, oldest first: at most `FAILED_KEPT`. Older ones are in `ranges`, or else only counted here.
    /// With `period`, they are derived from the ledger.
    recent: Vec<Outcome>,
    /// The further failures of a task that keeps all of them. They stay after a delete, so that it can be undone.
    ranges: FailureRanges,
    /// The failures whose manual retry (redrive) is an unfinished run.
    retried: Vec<Outcome>,
}

/// Opening, retrying and closing a failure.
impl FailureStore {
    /// Adds a recent failure. The oldest make room for it, except for runs with their own body, which are bounded when
    /// they start. `Batch::track_failures` finds the evicted ones after the operation, and keeps or counts them.
    pub fn open(&mut self, failure: Outcome) {
        let is_young = |old: &Outcome| old.at_ms.saturating_add(FAILED_MS_MAX) >= failure.at_ms;
        self.recent.retain(|old| is_young(old) || old.fire.has_own_body());
        self.recent.push(failure);

        let mut surplus = (self.recent.len() - self.recent_with_own_body().count()).saturating_sub(FAILED_KEPT);
        self.recent.retain(|old| {
            let is_evicted = surplus > 0 && !old.fire.has_own_body();
            surplus -= usize::from(is_evicted);
            !is_evicted
        });
    }

    /// Adds a failure that was lost, or evicted from the recent ones.
    pub(crate) fn open_in_ranges(&mut self, failure: Outcome) {
        self.ranges.push(failure);
    }

    /// Adds an entry that counts evicted failures. It bypasses the size limit, so that it evicts nothing in turn.
    pub(crate) fn open_summary(&mut self, summary: Outcome) {
        self.recent.insert(0, summary);
    }

    /// The failure of `fire`, unless somebody has retried it.
    pub(crate) fn get_unretried(&self, fire: FireKey, revision: u32) -> Option<Outcome> {
        match self.position_in_recent(fire, revision) {
            Some(place) => Some(self.recent[place]),
            None => self.ranges.get_unretried(fire, revision),
        }
    }

    /// Records that the retry of `failure` is an unfinished run.
    pub(crate) fn begin_retry(&mut self, failure: Outcome) {
        self.remove_from_recent(&failure);
        self.ranges.remove(failure.run());
        self.retried.push(failure);
    }

    /// Records that the retry of `failure` waits for room among the unfinished runs.
    pub(crate) fn request_retry(&mut self, failure: Outcome) {
        self.remove_from_recent(&failure);
        self.ranges.request_retry(failure);
    }

    /// Begins the first retry that waits for room, and returns its failure.
    pub(crate) fn begin_requested_retry(&mut self) -> Option<Outcome> {
        let failure = self.ranges.take_requested()?;
        self.retried.push(failure);
        Some(failure)
    }

    pub(crate) fn cancel_requested_retries(&mut self) {
        self.ranges.cancel_retries();
    }

    /// Forgets the retried failures whose runs are not among the `unfinished` ones. The retry's outcome replaces them.
    pub(crate) fn end_retries_except(&mut self, unfinished: &[RunRef]) {
        self.retried.retain(|failure| unfinished.contains(&failure.run()));
    }

    /// Removes the failure of `run`. One that is being retried stays until its retry ends.
    pub(crate) fn close(&mut self, run: RunRef, by: ResolvedBy) {
        // A summary stands for many failures, so only a person can close it.
        let is_closed = |failure: &Outcome| failure.run() == run && (!failure.is_count() || by == ResolvedBy::Person);
        self.recent.retain(|failure| !is_closed(failure));
        self.ranges.remove(run);
    }

    /// Marks the failure of `run` as in doubt in every place, and takes back a retry of it that still waits for room.
    pub(crate) fn put_in_doubt(&mut self, run: RunRef) {
        for failure in self.recent.iter_mut().chain(&mut self.retried) {
            failure.has_reported_doubt |= failure.run() == run;
        }
        self.ranges.put_in_doubt(run);
    }

    fn position_in_recent(&self, fire: FireKey, revision: u32) -> Option<usize> {
        let mut recent = self.recent.iter();
        recent.position(|failure| failure.fire == fire && failure.revision == revision)
    }

    fn remove_from_recent(&mut self, failure: &Outcome) {
        if let Some(place) = self.position_in_recent(failure.fire, failure.revision) {
            self.recent.remove(place);
        }
    }
}

/// Access to single places, for encoding a state and for applying entries.
impl FailureStore {
    pub(crate) fn of(recent: Vec<Outcome>, ranges: FailureRanges, retried: Vec<Outcome>) -> Self {
        Self {
            recent,
            ranges,
            retried,
        }
    }

    pub fn of_recent(recent: Vec<Outcome>) -> Self {
        Self {
            recent,
            ..Self::default()
        }
    }

    pub(crate) fn recent(&self) -> &[Outcome] {
        &self.recent
    }

    pub(crate) fn ranges(&self) -> &FailureRanges {
        &self.ranges
    }

    pub(crate) fn retried(&self) -> &[Outcome] {
        &self.retried
    }

    pub(crate) fn recent_and_retried(&self) -> impl Iterator<Item = &Outcome> {
        self.recent.iter().chain(&self.retried)
    }

    pub(crate) fn recent_with_own_body(&self) -> impl Iterator<Item = Outcome> {
        let recent = self.recent.iter().copied();
        recent.filter(|failure| failure.fire.has_own_body())
    }

    pub(crate) fn has_recent_or_ranges(&self) -> bool {
        !self.recent.is_empty() || !self.ranges.is_empty()
    }

    pub(crate) fn has_in_recent_or_ranges(&self, run: RunRef) -> bool {
        self.recent.iter().any(|failure| failure.run() == run) || self.ranges.get(run).is_some()
    }

    /// The times under which the index of failures lists the task. They may repeat.
    pub(crate) fn indexed_times_ms(&self) -> impl Iterator<Item = u64> {
        let of_ranges = self.ranges.listed().iter().map(|range| range.listed_ms);
        of_ranges.chain(self.recent_and_retried().map(|failure| failure.at_ms))
    }

    pub(crate) fn replace_recent(&mut self, recent: Vec<Outcome>) {
        self.recent = recent;
    }

    /// Removes and returns the recent failures that are selected.
    pub(crate) fn take_recent(&mut self, is_selected: impl Fn(&Outcome) -> bool) -> Vec<Outcome> {
        self.recent.extract_if(.., |failure| is_selected(failure)).collect()
    }

    pub(crate) fn put_recent_in_doubt(&mut self, fire: FireKey) {
        for failure in &mut self.recent {
            failure.has_reported_doubt |= failure.fire == fire && failure.is_undone();
        }
    }

    pub(crate) fn remove_from_ranges(&mut self, run: RunRef) {
        self.ranges.remove(run);
    }
}

/// Moving ranges to and from their pages, which the caller stores.
impl FailureStore {
    pub(crate) fn take_surplus_page(&mut self) -> Option<(u32, FailurePage)> {
        self.ranges.take_surplus_page()
    }

    pub(crate) fn restore_page(&mut self, page: FailurePage) {
        self.ranges.restore_page(page);
    }

    /// Moves the failure of `run` out of `page`. Returns whether the page had it.
    pub(crate) fn restore_from_page(&mut self, page: &mut FailurePage, run: RunRef) -> bool {
        self.ranges.restore_from_page(page, run)
    }
}
