//! Decides which of a route's parked runs this node wakes. Pure: `recovery.rs` reads the index and writes the log.
//!
//! A *frontier* divides the runs, by due time, into two sets. The *untried* runs may only be waiting for the
//! receiver. The older *suspects* have failed although the receiver worked. Each set is in one of two states:
//!
//! | From | Event | To |
//! |---|---|---|
//! | testing: one run is woken in each round | one of the set's runs succeeds, or the receiver responds again | waking |
//! | testing, if untried | any request of the route succeeds | waking |
//! | testing, if untried | a request succeeds on another path of the target, after a whole round without a success there | waking |
//! | testing, if suspects | a wake of the untried runs ends with credit to spare | waking |
//! | waking (`wake.rs`) | no runs are left, or too many fail | testing |
//!
//! For example, 1,000 orders wait, and a trial run succeeds. The wake delivers 950, and moves the frontier past the
//! other 50. From then on those cost one trial run in each round, however many new orders succeed.
//!
//! The failures after a wake's last success may be a new outage, so the frontier moves back to where they began. Good
//! runs can still end up among the suspects, so the credit that is left after a recovery pays for a wake of the
//! earlier suspects. Otherwise they wait for a trial run, or for the end of their backoff.
//!
//! The frontier is in memory. A node that gains a group forgets it, which costs each suspect one more wake.
//!
//! A run that fails during a wake usually gets one more attempt after ten seconds, because a receiver that has just
//! started drops some requests.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::recovery::scan::{DueOrder, Scan};
use crate::recovery::trial_runs::TrialRuns;
use crate::recovery::wake::{ResponseKind, Wake};
use xcron_core::task::parked::ParkedRun;

/// Initial credit of a wake of untried runs. It is generous, so that the wake gets past runs that always fail.
const UNTRIED_CREDIT: usize = 256;
/// Each failed wake halves that credit, down to that of the suspects.
const FAILED_WAKES_MAX: u32 = 4;
const SUSPECT_CREDIT: usize = 16;
/// No trial run is added while this many have no result, as in a paused flow.
const PENDING_TRIAL_RUNS_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ParkedSet {
    /// Runs that have not been retried since their receiver recovered.
    Untried,
    /// Older runs, which have failed although the receiver worked.
    Suspects,
}

impl ParkedSet {
    pub(super) const ALL: [Self; 2] = [Self::Untried, Self::Suspects];
}

/// The sign of a working receiver that starts a wake.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// A parked run was woken as a trial run, and has shown a recovery.
    TrialRun,
    /// A run has succeeded without being woken, which does not prove that the parked runs work again.
    OrdinarySuccess,
}

#[derive(Debug, Default)]
struct SetState {
    /// `None` while the set is being tested.
    wake: Option<Wake>,
    /// The woken runs whose results are awaited, by position.
    woken: BTreeMap<DueOrder, ParkedRun>,
    /// The position of a run that has succeeded in this round without being woken.
    ordinary_success: Option<DueOrder>,
    /// Whether a woken run has had a result in this round.
    had_result_this_round: bool,
    trial_runs: TrialRuns,
}

impl SetState {
    /// Records that `run` was woken, that is, made due ahead of its backoff. `is_first_try` means that the
    /// run has not been retried since its receiver recovered.
    ///
    /// Credit limits how many runs a wake retries in vain: waking a run costs one, and only successes earn credit.
    fn note_woken(&mut self, run: &ParkedRun, is_first_try: bool, now_ms: u64) {
        let Some(wake) = &mut self.wake else { return };

        // A run may still have to wait, as after `Retry-After`. The wake does not await the result of such a run.
        let must_wait = now_ms < run.not_before_ms;
        if !must_wait {
            self.woken.insert(run.position(), *run);
        }

        // A run whose result is not awaited cannot earn its credit back. Many such runs would use up the credit and end
        // the wake, so their first try is free.
        let is_free = must_wait && is_first_try;
        if is_free {
            wake.note_deferred();
        } else {
            wake.spend_credit();
        }
    }
}

/// The state of this node's trial runs and wakes for one route's parked runs.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The frontier between the sets: runs before this position are suspects, and the others are untried.
    untried_from: DueOrder,
    /// Whether a wake may have passed runs without waking them, so that the frontier is wrong.
    has_overlooked_runs: bool,
    /// How many wakes in a row have run out of credit, as happens while the receiver flaps.
    failed_wakes_in_a_row: u32,
    /// The rounds that have begun since a request last succeeded at the route's target, on any path.
    rounds_without_success: u32,
    /// Whether a request of the route itself has succeeded since it has had parked runs.
    has_succeeded: bool,
    /// Whether a success at the route's target has started a wake, although the route itself had not succeeded yet.
    was_woken_by_target: bool,
    parked_sets: [SetState; 2],
}

impl Backlog {
    /// Starts, advances or ends the wakes (early retries of the waiting runs), given the results of the last round.
    pub(super) fn begin_round(&mut self) {
        self.rounds_without_success = self.rounds_without_success.saturating_add(1);
        self.start_over_if_runs_were_overlooked();

        for parked_set in ParkedSet::ALL {
            self.unblock_stalled_wake(parked_set);
            if let Some(position) = self.state(parked_set).ordinary_success.take() {
                self.start_wake(parked_set, position, Evidence::OrdinarySuccess);
            }
        }
    }

    /// Lets a wake that can retry no more runs stop waiting for its outstanding results, after a whole round without
    /// any. Those requests may be hanging.
    fn unblock_stalled_wake(&mut self, parked_set: ParkedSet) {
        let had_result = std::mem::take(&mut self.state(parked_set).had_result_this_round);
        if !had_result {
            self.switch_range_or_end_wake_if_exhausted(parked_set);
        }
    }

    /// Counts every run as untried again once no wake is under way, so that the next finds the overlooked runs.
    fn start_over_if_runs_were_overlooked(&mut self) {
        if self.has_overlooked_runs && !self.is_waking() {
            self.has_overlooked_runs = false;
            self.untried_from = 0;
        }
    }

    /// The scans in which to look for this round's trial run, in order of preference. Empty if no trial run is needed.
    pub(super) fn trial_run_scans(&mut self, parked_set: ParkedSet, random: u128) -> Vec<Scan> {
        let positions = self.positions(parked_set);
        let state = self.state(parked_set);
        if positions.is_empty() || state.wake.is_some() || state.woken.len() >= PENDING_TRIAL_RUNS_MAX {
            return Vec::new();
        }

        let preferred = state.trial_runs.next_scan(positions.clone(), random);
        vec![preferred, Scan::oldest_first(positions)]
    }

    /// Chooses the trial run among the first runs of a scan. The caller must wake it.
    pub(super) fn pick_trial_run(
        &mut self,
        parked_set: ParkedSet,
        runs: &[ParkedRun],
        now_ms: u64,
    ) -> Option<ParkedRun> {
        let trial_run = *runs.iter().find(|run| run.probe_from_ms <= now_ms)?;

        let state = self.state(parked_set);
        state.trial_runs.note(trial_run.position());
        state.woken.insert(trial_run.position(), trial_run);
        Some(trial_run)
    }

    /// Returns where to read the next wave, and its size. `queued` runs wait for the limits of the route's flow.
    pub(super) fn next_wave(&mut self, parked_set: ParkedSet, queued: usize) -> Option<(Scan, usize)> {
        if self.state(parked_set).woken.is_empty() {
            self.switch_range_or_end_wake_if_exhausted(parked_set);
        }

        let state = self.state(parked_set);
        let wake = state.wake.as_mut()?;
        let size = wake.next_wave_size(state.woken.len(), queued);
        (size > 0).then(|| (wake.scan.clone(), size))
    }

    /// Records that the caller is about to retry `runs` ahead of their backoff, because their receiver works again.
    /// They are the next page of the wake that goes through the failed runs in `parked_set`.
    pub(super) fn record_wave(&mut self, parked_set: ParkedSet, runs: &[ParkedRun], now_ms: u64) {
        let state = &mut self.parked_sets[parked_set as usize];
        let Some(wake) = &mut state.wake else { return };
        wake.advance_past_wave(runs);
        if runs.is_empty() {
            return;
        }

        // Runs are untried until they are retried after their receiver's recovery. A wake's first scan reads them
        // oldest first, so only its unread runs are still untried. Later scans may skip runs, and so prove nothing
        // about the older ones.
        let is_first_try = parked_set == ParkedSet::Untried && wake.is_first_scan;
        if is_first_try {
            self.untried_from = wake.scan.oldest_unread();
        }

        for run in runs {
            // To wake a run is to make it due ahead of its backoff.
            state.note_woken(run, is_first_try, now_ms);
        }
    }

    /// Records the result of any attempt to this receiver, as evidence of whether it works again. Returns `true` if the
    /// attempt has failed and should be repeated soon, regardless of its backoff.
    ///
    /// `position` identifies the run and sorts it by due time. `was_parked` means that the run had a long backoff.
    pub(super) fn note_attempt(&mut self, position: DueOrder, response: ResponseKind, was_parked: bool) -> bool {
        // The runs that failed in a wake before their own path had ever worked are no suspects.
        if response == ResponseKind::Success && !self.has_succeeded {
            self.has_succeeded = true;
            self.has_overlooked_runs |= self.was_woken_by_target && self.untried_from > 0 && !self.is_waking();
        }

        for parked_set in ParkedSet::ALL {
            let early_retry = self.state(parked_set).woken.remove(&position);
            if let Some(run) = early_retry {
                return self.note_early_retry_result(parked_set, &run, response);
            }
        }

        if response == ResponseKind::Success {
            self.note_ordinary_success(position, was_parked);
        }
        false
    }

    /// Records that the run at `position` has succeeded on any path of this route's target. If nothing has succeeded there
    /// for a whole round, the target may have been down, so the next round wakes this route's runs.
    pub(super) fn note_success_at_target(&mut self, position: DueOrder) {
        if std::mem::take(&mut self.rounds_without_success) > 1 {
            self.was_woken_by_target = !self.has_succeeded;
            self.state(ParkedSet::Untried).ordinary_success = Some(position);
        }
    }

    /// Records the success of a run that was not retried early. The next round then retries the failed runs that are
    /// likely to succeed too.
    fn note_ordinary_success(&mut self, position: DueOrder, was_parked: bool) {
        self.state(ParkedSet::Untried).ordinary_success = Some(position);

        // Suspects have already failed while other runs succeeded, so only a suspect's success is a good sign for them.
        let is_suspect = was_parked && position < self.untried_from;
        if is_suspect {
            self.state(ParkedSet::Suspects).ordinary_success = Some(position);
        }
    }

    /// Records the result of a run that was retried ahead of its backoff. Returns whether to try it once more soon,
    /// which only some of the runs that fail during a wake are allowed.
    ///
    /// After a recovery, a wake retries the failed runs of one `parked_set`: either those that have failed even while
    /// the receiver worked, or the others. Outside a wake, the run was a single trial run that tested the receiver.
    fn note_early_retry_result(&mut self, parked_set: ParkedSet, run: &ParkedRun, response: ResponseKind) -> bool {
        let state = self.state(parked_set);
        // Without any result in a whole round of trial runs, `unblock_stalled_wake` assumes that requests are hanging.
        state.had_result_this_round = true;

        let Some(wake) = &mut state.wake else {
            if shows_recovery(run, response) {
                self.start_wake(parked_set, run.position(), Evidence::TrialRun);
            }
            return false;
        };
        wake.note_result(run.position(), response);

        // A receiver that has just started drops some requests, so a few failures get a second chance.
        let has_failed = matches!(response, ResponseKind::ErrorResponse | ResponseKind::Unavailable);
        has_failed && wake.try_grant_extra_attempt()
    }

    /// The woken runs whose results are awaited.
    pub(super) fn awaited_runs(&self) -> impl Iterator<Item = &ParkedRun> {
        self.parked_sets.iter().flat_map(|state| state.woken.values())
    }

    /// Stops waiting for a woken run that this node will not attempt, for example because its task was deleted.
    pub(super) fn stop_awaiting(&mut self, run: &ParkedRun) {
        for state in &mut self.parked_sets {
            state.woken.remove(&run.position());
        }
    }

    /// Makes all runs untried again, because this node has gained a group or has failed to wake some runs.
    pub(super) fn note_overlooked_runs(&mut self) {
        self.has_overlooked_runs = true;
    }

    pub(super) fn is_waking(&self) -> bool {
        self.parked_sets.iter().any(|state| state.wake.is_some())
    }

    /// Whether a wake has retried the run at `position`, and the receiver takes that wake's runs.
    pub(super) fn is_in_succeeding_wake(&self, position: DueOrder) -> bool {
        let mut awaiting = self
            .parked_sets
            .iter()
            .filter(|state| state.woken.contains_key(&position));
        awaiting.any(|state| state.wake.as_ref().is_some_and(Wake::is_succeeding))
    }

    pub(super) fn has_early_retries_under_way(&self) -> bool {
        self.is_waking() || self.awaited_runs().next().is_some()
    }

    /// Starts retrying the set's runs ahead of their backoff, oldest first, unless that is already under way.
    /// `success_position` is the place, by due time, of the run that has shown that the receiver works.
    fn start_wake(&mut self, parked_set: ParkedSet, success_position: DueOrder, evidence: Evidence) {
        let positions = self.positions(parked_set);
        let credit = self.initial_credit(parked_set);

        let state = self.state(parked_set);
        if state.wake.is_none() {
            let mut wake = Wake::new(positions, success_position, credit);
            // A trial run is one of the failed runs, so it shows that they can work again. Another run's success does
            // not.
            wake.has_seen_recovery = evidence == Evidence::TrialRun;
            state.wake = Some(wake);
        }
    }

    /// Returns how many of the set's runs a new wake may retry without any success.
    fn initial_credit(&self, parked_set: ParkedSet) -> usize {
        match parked_set {
            // Halve the credit for each recent wake during which the receiver has failed again.
            ParkedSet::Untried => UNTRIED_CREDIT >> self.failed_wakes_in_a_row,
            // These runs have failed although the receiver worked, so they will probably fail again.
            ParkedSet::Suspects => SUSPECT_CREDIT,
        }
    }

    fn switch_range_or_end_wake_if_exhausted(&mut self, parked_set: ParkedSet) {
        let Some(mut wake) = self.state(parked_set).wake.take_if(|wake| wake.is_exhausted()) else {
            return;
        };

        if wake.fall_back() {
            self.state(parked_set).wake = Some(wake);
        } else if parked_set == ParkedSet::Untried && wake.has_seen_recovery {
            self.finish_recovery(&wake);
        }
    }

    /// Ends the `wake` that has retried a recovered receiver's failed runs. If it went well, goes on to the older runs
    /// that had already failed after an earlier recovery. If not, makes the next wake more cautious.
    fn finish_recovery(&mut self, wake: &Wake) {
        self.count_latest_failures_as_untried(wake);

        // Each retry costs credit, and only successes earn it, so none is spare if most retries have failed.
        let is_receiver_failing_again = wake.spare_credit() == 0;
        if is_receiver_failing_again {
            self.failed_wakes_in_a_row = FAILED_WAKES_MAX.min(self.failed_wakes_in_a_row + 1);
        } else {
            self.failed_wakes_in_a_row = 0;
            self.retry_suspects_after(wake);
        }
    }

    /// Counts the runs that have failed since the `wake`'s last success as untried again, because a new outage may be
    /// to blame. For example, runs 1 to 80 succeed and 81 to 100 fail. The next wake then starts at run 81.
    fn count_latest_failures_as_untried(&mut self, wake: &Wake) {
        if let Some(oldest_failure) = wake.oldest_failure_since_success {
            self.untried_from = self.untried_from.min(oldest_failure);
        }
    }

    /// Starts a wake of the suspects, the runs that have failed although their receiver worked, unless one is under
    /// way. The receiver may only have been down again briefly. The wake gets the spare credit of the `finished` one.
    fn retry_suspects_after(&mut self, finished: &Wake) {
        let follow_up = finished.follow_up_on_older_runs();
        self.state(ParkedSet::Suspects).wake.get_or_insert(follow_up);
    }

    fn positions(&self, parked_set: ParkedSet) -> Range<DueOrder> {
        match parked_set {
            ParkedSet::Untried => self.untried_from..DueOrder::MAX,
            ParkedSet::Suspects => 0..self.untried_from,
        }
    }

    fn state(&mut self, parked_set: ParkedSet) -> &mut SetState {
        &mut self.parked_sets[parked_set as usize]
    }
}

/// Whether the `response` to an early retry of `run` shows that its receiver works again.
fn shows_recovery(run: &ParkedRun, response: ResponseKind) -> bool {
    match response {
        ResponseKind::Success => true,
        // Even an error response shows that a receiver which was unavailable is back.
        ResponseKind::ErrorResponse => run.was_unavailable,
        ResponseKind::Full | ResponseKind::Unavailable => false,
    }
}

#[cfg(test)]
mod tests;
