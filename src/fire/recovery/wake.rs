//! A *wake* makes parked runs due one after the other, for as long as enough of them succeed. Pure.
//!
//! Each woken run costs one credit, and each success earns four, so the failures of a wake are bounded by its
//! successes. A wake starts with the oldest run. If its credit runs out, those runs may be ones that always fail, so it
//! continues with the neighbours of the run whose success started it: first the newer ones, then the older ones.
//!
//! A 429 between successes costs no credit, because the receiver is only full. The wake comes back to such runs when it
//! has tried the others.

use std::ops::Range;

use crate::recovery::scan::{DueOrder, Scan};
use xcron_core::task::parked::ParkedRun;

const CREDIT_PER_SUCCESS: usize = 4;
/// Bounds the requests to a receiver that fails again after many successes.
const CREDIT_MAX: usize = 4_096;
/// The initial credit for the neighbours on each side of a successful run.
const FALLBACK_CREDIT_MIN: usize = 8;
/// After this many attempts in a row have found the receiver unavailable, the remaining credit is dropped.
const UNAVAILABLE_STREAK_MAX: usize = 32;
/// After this many waves in a row with 429s and no success, a 429 means that the receiver is unavailable. The flow's
/// pauses after busy responses stretch these waves to about ten seconds.
const REFUSED_WAVES_MAX: usize = 32;
/// A wake may always have this many runs queued or in flight, so that a steady load of new runs cannot starve it.
const WOKEN_MIN: usize = 4;

/// How an attempt has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseKind {
    Success,
    /// The receiver handled the request, and responded with an error.
    ErrorResponse,
    /// The receiver has responded with 429 while [`Wake::is_succeeding`].
    Full,
    Unavailable,
}

/// What a wake has counted of its retries and their results.
#[derive(Debug, Default)]
struct RetryCounts {
    successes: usize,
    /// The failed runs that were granted a second early attempt.
    extra_attempts: usize,
    /// The latest retries in a row that have found the receiver unavailable.
    unavailable_streak: usize,
    /// How many runs the results since the last wave allow in the next one.
    next_wave_bonus: usize,
    /// The waves since the last success that have followed a [`ResponseKind::Full`].
    refused_waves: usize,
    has_refusal_since_wave: bool,
}

#[derive(Debug)]
pub(super) struct Wake {
    /// The runs to wake next.
    pub(super) scan: Scan,
    /// The scans that follow if the credit runs out, in reverse order.
    fallbacks: Vec<Scan>,
    /// Whether `scan` is still the one that started with the oldest run.
    pub(super) is_first_scan: bool,
    credit: usize,
    /// The positions of all runs that may be woken.
    positions: Range<DueOrder>,
    /// The oldest run that has found the receiver full, and that no scan is going to wake again.
    oldest_refused: Option<DueOrder>,
    counts: RetryCounts,
    /// Whether a parked run has shown signs of a recovery. If not, only new runs succeed, and the parked ones are at fault.
    pub(super) has_seen_recovery: bool,
    /// The position of the oldest run that has failed since the last success.
    pub(super) oldest_failure_since_success: Option<DueOrder>,
}

impl Wake {
    /// Starts a wake, which retries a receiver's failed runs ahead of their backoff, from the oldest on.
    ///
    /// - `positions` is the range of those runs. A position sorts runs by their due time.
    /// - `success_position` is that of the run whose success has suggested that the receiver works again.
    /// - `credit` is the number of runs that the wake may retry without a further success.
    pub(super) fn new(positions: Range<DueOrder>, success_position: DueOrder, credit: usize) -> Self {
        Self {
            // These ranges are tried if the oldest runs keep failing.
            fallbacks: scans_around(success_position, &positions),
            scan: Scan::oldest_first(positions.clone()),
            positions,
            oldest_refused: None,
            is_first_scan: true,
            credit,
            // The success may have been that of a new run, which proves nothing about the failed ones.
            has_seen_recovery: false,
            counts: RetryCounts::default(),
            oldest_failure_since_success: None,
        }
    }

    /// Returns a wake that spends this one's spare credit on the runs before its start.
    pub(super) fn follow_up_on_older_runs(&self) -> Self {
        let older_runs = 0..self.positions.start;
        let nearest_to_successes = self.positions.start;
        Self::new(older_runs, nearest_to_successes, self.spare_credit())
    }

    /// The number of runs to wake now. `woken` of the wake's runs have no result yet, and `queued` runs of any kind
    /// wait for the flow's limits. Waves keep that queue short, because newly due runs join its end.
    pub(super) fn next_wave_size(&mut self, woken: usize, queued: usize) -> usize {
        if self.is_exhausted() {
            return 0;
        }

        let room = (WOKEN_MIN + std::mem::take(&mut self.counts.next_wave_bonus)).saturating_sub(queued);
        room.max(WOKEN_MIN.saturating_sub(woken)).min(self.credit)
    }

    /// Moves on after the runs of a wave have been read.
    pub(super) fn advance_past_wave(&mut self, runs: &[ParkedRun]) {
        self.scan.advance_past_page(runs);
        if std::mem::take(&mut self.counts.has_refusal_since_wave) {
            self.counts.refused_waves += 1;
        }
    }

    /// Whether the receiver has shown that it takes parked runs, and has not refused all of them for a while since.
    pub(super) fn is_succeeding(&self) -> bool {
        self.has_seen_recovery && self.counts.refused_waves < REFUSED_WAVES_MAX
    }

    pub(super) fn spend_credit(&mut self) {
        self.credit = self.credit.saturating_sub(1);
    }

    /// Counts a woken run whose attempt comes later, so that waves of such runs grow too.
    pub(super) fn note_deferred(&mut self) {
        self.counts.next_wave_bonus += 2;
    }

    /// Records the result of one of the wake's early retries. A success allows more retries, and too many signs of a
    /// new outage stop them.
    ///
    /// `position` is the run's place in order of due time. After a failure, the next wake may have to start there.
    pub(super) fn note_result(&mut self, position: DueOrder, response: ResponseKind) {
        self.stop_if_receiver_is_down_again(response);

        match response {
            ResponseKind::Success => self.note_success(),
            ResponseKind::Full => self.note_refusal(position),
            ResponseKind::ErrorResponse | ResponseKind::Unavailable => self.note_failure(position),
        }
    }

    /// Counts the retries in a row that have found the receiver unavailable. After too many, takes away the wake's
    /// credit, which is the number of further runs that it may retry.
    fn stop_if_receiver_is_down_again(&mut self, response: ResponseKind) {
        if response == ResponseKind::Unavailable {
            self.counts.unavailable_streak += 1;
        } else {
            self.counts.unavailable_streak = 0;
        }

        if self.counts.unavailable_streak >= UNAVAILABLE_STREAK_MAX {
            self.credit = 0;
        }
    }

    /// Records a successful retry, which earns credit for more retries.
    fn note_success(&mut self) {
        self.counts.successes += 1;
        self.has_seen_recovery = true;
        self.credit = CREDIT_MAX.min(self.credit + CREDIT_PER_SUCCESS);
        self.oldest_failure_since_success = None;
        self.counts.refused_waves = 0;

        // Two runs take this one's place in the next wave of retries, so that waves double while all succeed.
        self.counts.next_wave_bonus += 2;
    }

    /// Records that the run at `position` has found the receiver full.
    fn note_refusal(&mut self, position: DueOrder) {
        self.credit = CREDIT_MAX.min(self.credit + 1);
        self.counts.has_refusal_since_wave = true;
        self.oldest_refused = Some(self.oldest_refused.unwrap_or(position).min(position));
        self.note_possible_outage(position);
    }

    /// Records the failed retry of the run at `position`.
    fn note_failure(&mut self, position: DueOrder) {
        // One run takes this one's place in the next wave of retries, so that failures do not make waves grow.
        self.counts.next_wave_bonus += 1;
        self.note_possible_outage(position);
    }

    /// If no success follows, the failure at `position` may belong to a new outage, and the next wake starts there.
    fn note_possible_outage(&mut self, position: DueOrder) {
        let oldest = self.oldest_failure_since_success.unwrap_or(position);
        self.oldest_failure_since_success = Some(oldest.min(position));
    }

    /// Grants a failed run one more early attempt, unless too many have had one. Returns whether it was granted. A
    /// receiver that has just started drops some requests.
    pub(super) fn try_grant_extra_attempt(&mut self) -> bool {
        let is_granted = self.counts.extra_attempts < self.counts.successes + WOKEN_MIN;
        self.counts.extra_attempts += usize::from(is_granted);
        is_granted
    }

    /// Whether the current scan has no runs or no credit left.
    pub(super) fn is_exhausted(&self) -> bool {
        self.credit == 0 || self.scan.positions.is_empty()
    }

    /// The credit that successes have earned, and that the wake has not spent.
    pub(super) fn spare_credit(&self) -> usize {
        self.credit.min(self.counts.successes * CREDIT_PER_SUCCESS)
    }

    /// Moves on to the next range of runs to retry early, after the current one has run out of runs or of credit (the
    /// number of retries allowed without another success). Returns `false` if no range is left.
    ///
    /// The first range starts with the oldest runs, which may be ones that always fail. The fallbacks lie on either
    /// side of a run that has succeeded, because runs of a similar age are likely to succeed too.
    pub(super) fn fall_back(&mut self) -> bool {
        if self.is_first_scan {
            self.exclude_visited_runs_from_fallbacks();
        }

        let Some(next) = self.fallbacks.pop() else {
            return self.return_to_refused_runs();
        };
        self.scan = next;
        self.is_first_scan = false;
        self.credit = self.credit.max(FALLBACK_CREDIT_MIN);
        self.counts.unavailable_streak = 0;
        true
    }

    /// Scans again from the oldest run that has found the receiver full. Returns `false` if there is none, or if the
    /// receiver no longer works.
    fn return_to_refused_runs(&mut self) -> bool {
        if self.credit == 0 || !self.is_succeeding() {
            return false;
        }
        let Some(oldest) = self.oldest_refused.take() else {
            return false;
        };

        self.scan = Scan::oldest_first(oldest..self.positions.end);
        self.is_first_scan = false;
        true
    }

    /// Removes from the fallback ranges the runs that the first scan has already passed.
    fn exclude_visited_runs_from_fallbacks(&mut self) {
        // The first scan goes from the oldest run on, and the start of its range moves along with it.
        let first_unvisited = self.scan.oldest_unread();
        for fallback in &mut self.fallbacks {
            fallback.positions.start = fallback.positions.start.max(first_unvisited);
        }
        self.fallbacks.retain(|fallback| !fallback.positions.is_empty());
    }
}

/// Returns the two scans that go outwards from a run that has succeeded, within `positions`. The result is a stack:
/// the scan of the newer runs is popped first, and then that of the older ones.
fn scans_around(success_position: DueOrder, positions: &Range<DueOrder>) -> Vec<Scan> {
    let middle = success_position.clamp(positions.start, positions.end);
    let older_runs = Scan::newest_first(positions.start..middle);
    let newer_runs = Scan::oldest_first(middle..positions.end);
    vec![older_runs, newer_runs]
}
