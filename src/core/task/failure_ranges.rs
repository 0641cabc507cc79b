//! Stores any number of open failures in bounded space, as ranges of evenly spaced due times.
//!
//! A task stores its newest failures in full. If it [keeps every failure](crate::features::lost), the ones that those
//! evict move here, and so do its lost runs. For example, a day's outage of a task that runs each minute takes six
//! ranges. A range knows the id and due time of each run exactly. Its runs share the reason and the attempts of the
//! first, and their times of failure are interpolated.
//!
//! | From | Event | To |
//! |---|---|---|
//! | open | a client retries the run while `REPLAYS_MAX` others are unfinished | retry requested |
//! | open, retry requested | the retry has room | a live run, outside the ranges |
//! | retry requested | a retry of the task is cancelled | open |
//!
//! Beyond `FAILURE_RANGES_MAX`, ranges move into pages, which are auxiliary rows. Their runs are counted, and are listed
//! again as the others close (`apply/failure_ranges.rs`). These types are stored, so their encoding is frozen.

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::task::fire::{FireKey, RunRef, Trigger};
use crate::task::outcome::Outcome;
use xcron_types::id::TaskKey;
use xcron_types::limits::INSTANT_MS_MAX;

/// The most ranges in a task's state.
pub(super) const FAILURE_RANGES_MAX: usize = 1_024;
/// The most runs in a range, which a list of failures returns together.
const FAILURE_RANGE_RUNS_MAX: u32 = 256;
/// The number of ranges in a page.
const PAGE_RANGES: usize = FAILURE_RANGES_MAX / 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureRange {
    /// The failure of the first run.
    first: Outcome,
    count: u32,
    due_step_ms: u64,
    /// The average time between two failures.
    failure_step_ms: u64,
    /// The range's place in the index of failures: when its last run failed. It stays when runs close, so that a
    /// client can page through the failures while it retries them.
    pub listed_ms: u64,
    /// Whether a client has retried the runs, which wait for room among the task's unfinished runs.
    pub is_retry_requested: bool,
}

impl FailureRange {
    fn of(failure: Outcome) -> Self {
        let id_revision = failure.run().revision();
        let revision = failure.revision.max(id_revision);
        Self {
            first: Outcome {
                // A failed retry counts as the run that it has repeated, so that it can join that run's neighbours.
                fire: failure.run().first_fire(),
                revision,
                edits: revision - id_revision,
                ..failure
            },
            count: 1,
            due_step_ms: 0,
            failure_step_ms: 0,
            listed_ms: failure.at_ms,
            is_retry_requested: false,
        }
    }

    pub fn failures(&self) -> impl Iterator<Item = Outcome> {
        (0..self.count).map(|index| self.nth(index))
    }

    pub(super) fn get(&self, run: RunRef) -> Option<Outcome> {
        let failure = self.nth(self.index_near(run.due_ms)?);
        (failure.run() == run).then_some(failure)
    }

    /// Whether an imported range is well-formed, and its first and last failure pass `is_valid`.
    pub(super) fn is_valid(&self, is_valid: impl Fn(&Outcome) -> bool) -> bool {
        (1..=FAILURE_RANGE_RUNS_MAX).contains(&self.count)
            && self.due_step_ms.max(self.failure_step_ms).max(self.listed_ms) <= INSTANT_MS_MAX
            && is_valid(&self.first)
            && is_valid(&self.nth(self.count - 1))
    }

    /// Takes back a requested retry that another cluster may have sent, and marks the runs as in doubt.
    pub(crate) fn doubt_requested_retry(&mut self) {
        self.first.has_reported_doubt |= std::mem::take(&mut self.is_retry_requested);
    }

    fn nth(&self, index: u32) -> Outcome {
        let mut failure = self.first;
        failure.fire.due_ms += u64::from(index) * self.due_step_ms;
        failure.at_ms += u64::from(index) * self.failure_step_ms;
        // The runs of a backfill are numbered consecutively.
        if failure.fire.trigger != Trigger::Schedule {
            failure.fire.number = failure.fire.number.saturating_add(index);
        }
        failure
    }

    /// The index of the only run that can be due at `due_ms`.
    fn index_near(&self, due_ms: u64) -> Option<u32> {
        let offset_ms = due_ms.checked_sub(self.first.fire.due_ms)?;
        let index = u32::try_from(offset_ms / self.due_step_ms.max(1)).ok()?;
        (index < self.count).then_some(index)
    }

    /// The runs from `start` on and before `end`.
    fn slice(&self, start: u32, end: u32) -> Self {
        Self {
            first: self.nth(start),
            count: end - start,
            ..*self
        }
    }

    /// Appends the only run of `next`, if it continues this range. Returns whether it does.
    fn try_append(&mut self, next: &Self) -> bool {
        let (first, failure) = (self.first, next.first);
        let is_alike = self.is_retry_requested == next.is_retry_requested
            && first.verdict == failure.verdict
            && first.is_in_doubt() == failure.is_in_doubt();
        let is_later = failure.fire.due_ms > first.fire.due_ms && failure.at_ms >= first.at_ms;
        if !is_alike || !is_later || self.count >= FAILURE_RANGE_RUNS_MAX {
            return false;
        }

        let mut longer = *self;
        if self.count == 1 {
            longer.due_step_ms = failure.fire.due_ms - first.fire.due_ms;
        }
        if longer.nth(self.count).run() != failure.run() {
            return false;
        }

        longer.first.is_sent |= failure.is_sent;
        longer.failure_step_ms = (failure.at_ms - first.at_ms) / u64::from(self.count);
        longer.listed_ms = self.listed_ms.max(next.listed_ms);
        longer.count += 1;
        *self = longer;
        true
    }
}

/// The open failures of a task that are not stored in full, in the order in which they were added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureRanges {
    ranges: Vec<FailureRange>,
    /// The number of stored pages. They are numbered from 0.
    pages: u32,
    /// The number of runs in those pages.
    paged_runs: u64,
}

/// The ranges for which the task's state has no room.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailurePage(Vec<FailureRange>);

impl AuxRow for FailurePage {
    const KIND: AuxKind = AuxKind::FailurePage;
}

impl FailurePage {
    pub(crate) fn row(task: TaskKey, number: u32) -> AuxKey {
        Self::key(number.to_be_bytes(), task)
    }
}

fn count_runs(ranges: &[FailureRange]) -> u64 {
    ranges.iter().map(|range| u64::from(range.count)).sum()
}

impl FailureRanges {
    pub(crate) fn of(ranges: Vec<FailureRange>) -> Self {
        Self {
            ranges,
            ..Self::default()
        }
    }

    pub(crate) fn paged_runs(&self) -> u64 {
        self.paged_runs
    }

    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty() && self.pages == 0
    }

    /// The number of failures, including those in pages.
    pub fn count(&self) -> u64 {
        count_runs(&self.ranges) + self.paged_runs
    }

    /// The ranges outside the pages.
    pub fn listed(&self) -> &[FailureRange] {
        &self.ranges
    }

    /// Finds a wanted failure that was due at `due_ms`. Returns the index of its range, and its index within that.
    fn locate(&self, due_ms: u64, is_wanted: impl Fn(&Outcome) -> bool) -> Option<(usize, u32)> {
        self.ranges.iter().enumerate().find_map(|(place, range)| {
            let index = range.index_near(due_ms)?;
            let failure = range.nth(index);
            (failure.fire.due_ms == due_ms && is_wanted(&failure)).then_some((place, index))
        })
    }

    fn locate_run(&self, run: RunRef) -> Option<(usize, u32)> {
        self.locate(run.due_ms, |failure| failure.run() == run)
    }

    pub(crate) fn get(&self, run: RunRef) -> Option<Outcome> {
        self.ranges.iter().find_map(|range| range.get(run))
    }

    /// The failure of `fire`, unless somebody has retried it.
    pub(super) fn get_unretried(&self, fire: FireKey, revision: u32) -> Option<Outcome> {
        let is_wanted = |failure: &Outcome| failure.fire == fire && failure.revision == revision;
        let (place, index) = self.locate(fire.due_ms, is_wanted)?;
        let range = &self.ranges[place];
        (!range.is_retry_requested).then(|| range.nth(index))
    }

    /// The failure of the scheduled run that was due at `due_ms`.
    pub(crate) fn get_scheduled(&self, due_ms: u64) -> Option<Outcome> {
        let (place, index) = self.locate(due_ms, |failure| failure.run().is_scheduled())?;
        Some(self.ranges[place].nth(index))
    }

    pub(super) fn push(&mut self, failure: Outcome) {
        self.insert(self.ranges.len(), FailureRange::of(failure));
    }

    /// Inserts a range with one run at `place`, or appends the run to the range before that.
    fn insert(&mut self, place: usize, single: FailureRange) {
        let previous = self.ranges[..place].last_mut();
        if !previous.is_some_and(|previous| previous.try_append(&single)) {
            self.ranges.insert(place, single);
        }
    }

    /// Cuts a run out of its range. Returns the run as a range of its own, and the place between the two other parts.
    fn cut(&mut self, place: usize, index: u32) -> (FailureRange, usize) {
        let range = self.ranges[place];
        let parts = [range.slice(0, index), range.slice(index + 1, range.count)];
        self.ranges
            .splice(place..=place, parts.into_iter().filter(|part| part.count > 0));
        (range.slice(index, index + 1), place + usize::from(index > 0))
    }

    pub(super) fn remove(&mut self, run: RunRef) {
        if let Some((place, index)) = self.locate_run(run) {
            self.cut(place, index);
        }
    }

    /// Records that a client has retried `failure`, which need not be in a range yet.
    pub(super) fn request_retry(&mut self, failure: Outcome) {
        let (mut single, place) = match self.locate_run(failure.run()) {
            Some((place, index)) => self.cut(place, index),
            None => (FailureRange::of(failure), self.ranges.len()),
        };
        single.is_retry_requested = true;
        self.insert(place, single);
    }

    /// Marks the failure of `run` as in doubt, and takes back its requested retry.
    pub(super) fn put_in_doubt(&mut self, run: RunRef) {
        let Some((place, index)) = self.locate_run(run) else {
            return;
        };

        let (mut single, place) = self.cut(place, index);
        single.first.has_reported_doubt = true;
        single.is_retry_requested = false;
        self.insert(place, single);
    }

    /// Removes and returns the first failure whose retry is requested.
    pub(super) fn take_requested(&mut self) -> Option<Outcome> {
        let place = self.ranges.iter().position(|range| range.is_retry_requested)?;
        let (single, _) = self.cut(place, 0);
        Some(single.first)
    }

    pub(super) fn cancel_retries(&mut self) {
        for range in &mut self.ranges {
            range.is_retry_requested = false;
        }
    }

    pub(crate) fn page_count(&self) -> u32 {
        self.pages
    }

    /// If there are too many ranges, takes the newest out. Returns their page and its number, which the caller stores.
    pub(super) fn take_surplus_page(&mut self) -> Option<(u32, FailurePage)> {
        if self.ranges.len() <= FAILURE_RANGES_MAX {
            return None;
        }

        let surplus = self.ranges.split_off(self.ranges.len() - PAGE_RANGES);
        self.paged_runs += count_runs(&surplus);
        self.pages += 1;
        Some((self.pages - 1, FailurePage(surplus)))
    }

    /// The number of the page for which there is room again, if any.
    pub(crate) fn page_to_restore(&self) -> Option<u32> {
        let has_room = self.ranges.len() <= FAILURE_RANGES_MAX / 2;
        self.pages.checked_sub(1).filter(|_| has_room)
    }

    /// Moves the failure of `run` out of `page`. Returns whether the page had it.
    pub(super) fn restore_from_page(&mut self, page: &mut FailurePage, run: RunRef) -> bool {
        let mut paged = Self::of(std::mem::take(&mut page.0));
        let found = paged.locate_run(run).map(|(place, index)| paged.cut(place, index));
        page.0 = paged.ranges;

        let Some((single, _)) = found else { return false };
        self.paged_runs = self.paged_runs.saturating_sub(1);
        self.insert(self.ranges.len(), single);
        true
    }

    /// Takes back the page that [`Self::page_to_restore`] has named.
    pub(super) fn restore_page(&mut self, FailurePage(ranges): FailurePage) {
        self.pages -= 1;
        self.paged_runs = self.paged_runs.saturating_sub(count_runs(&ranges));
        self.ranges.extend(ranges);
    }
}
