//! Decides which of a route's parked runs this node wakes. Pure: `recovery.rs` reads the index and writes the log.
//!
//! A *frontier* divides the runs, by due time, into two cohorts. The *untried* runs may only be waiting for the
//! receiver. The older *suspects* have failed although the receiver worked. Each cohort is in one of two states:
//!
//! | From | Event | To |
//! |---|---|---|
//! | probing: one run is woken in each round | one of the cohort's runs succeeds, or the receiver responds again | sweeping |
//! | probing, if untried | any request of the route succeeds | sweeping |
//! | probing, if suspects | a sweep of the untried runs ends with credit to spare | sweeping |
//! | sweeping (`sweep.rs`) | no runs are left, or too many fail | probing |
//!
//! For example, 1,000 orders wait, and a probe succeeds. The sweep delivers 950, and moves the frontier past the other
//! 50. From then on those cost one probe in each round, however many new orders succeed.
//!
//! The failures after a sweep's last success may be a new outage, so the frontier moves back to where they began. Good
//! runs can still end up among the suspects, so the credit that is left after a recovery pays for a sweep of the
//! earlier suspects. Otherwise they wait for a probe, or for the end of their backoff.
//!
//! The frontier is in memory. A node that gains a group forgets it, which costs each suspect one more sweep.
//!
//! A run that fails during a sweep usually gets one more attempt after ten seconds, because a receiver that has just
//! started drops some requests.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::recovery::probes::Probes;
use crate::recovery::scan::{DueOrder, Scan};
use crate::recovery::sweep::{ResponseKind, Sweep};
use xcron_core::task::parked::ParkedRun;

/// Initial credit of a sweep of untried runs. It is generous, so that the sweep gets past runs that always fail.
const UNTRIED_CREDIT: usize = 256;
/// Each failed sweep halves that credit, down to that of the suspects.
const FAILED_SWEEPS_MAX: u32 = 4;
const SUSPECT_CREDIT: usize = 16;
/// No probe is added while this many have no result, as in a paused flow.
const PENDING_PROBES_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cohort {
    /// Runs that have not been retried since their receiver recovered.
    Untried,
    /// Older runs, which have failed although the receiver worked.
    Suspects,
}

impl Cohort {
    pub(super) const ALL: [Self; 2] = [Self::Untried, Self::Suspects];
}

/// The sign of a working receiver that starts a sweep.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// A parked run was woken as a probe, and has shown a recovery.
    Probe,
    /// A run has succeeded without being woken, which does not prove that the parked runs work again.
    OrdinarySuccess,
}

#[derive(Debug, Default)]
struct CohortState {
    /// `None` while the cohort is being probed.
    sweep: Option<Sweep>,
    /// The woken runs whose results are awaited, by position.
    woken: BTreeMap<DueOrder, ParkedRun>,
    /// The position of a run that has succeeded in this round without being woken.
    ordinary_success: Option<DueOrder>,
    /// Whether a woken run has had a result in this round.
    had_result_this_round: bool,
    probes: Probes,
}

impl CohortState {
    /// Records that the sweep has woken `run`, that is, made it due ahead of its backoff. `is_first_try` means that the
    /// run has not been retried since its receiver recovered.
    ///
    /// Credit limits how many runs a sweep retries in vain: waking a run costs one, and only successes earn credit.
    fn note_woken(&mut self, run: &ParkedRun, is_first_try: bool, now_ms: u64) {
        let Some(sweep) = &mut self.sweep else { return };

        // A run may still have to wait, as after `Retry-After`. The sweep does not await the result of such a run.
        let must_wait = now_ms < run.not_before_ms;
        if !must_wait {
            self.woken.insert(run.position(), *run);
        }

        // A run whose result is not awaited cannot earn its credit back. Many such runs would use up the credit and end
        // the sweep, so their first try is free.
        let is_free = must_wait && is_first_try;
        if is_free {
            sweep.note_deferred();
        } else {
            sweep.spend_credit();
        }
    }
}

/// The state of this node's probes and sweeps for one route's parked runs.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The frontier between the cohorts: runs before this position are suspects, and the others are untried.
    untried_from: DueOrder,
    /// Whether a sweep may have passed runs without waking them, so that the frontier is wrong.
    has_overlooked_runs: bool,
    /// How many sweeps in a row have run out of credit, as happens while the receiver flaps.
    failed_sweeps_in_a_row: u32,
    cohorts: [CohortState; 2],
}

impl Backlog {
    /// Starts, advances or ends the sweeps (early retries of the waiting runs), given the results of the last round.
    pub(super) fn begin_round(&mut self) {
        self.start_over_if_runs_were_overlooked();

        for cohort in Cohort::ALL {
            self.unblock_stalled_sweep(cohort);
            if let Some(position) = self.state(cohort).ordinary_success.take() {
                self.start_sweep(cohort, position, Evidence::OrdinarySuccess);
            }
        }
    }

    /// Lets a sweep that can wake no more runs stop waiting for its outstanding results, after a whole round without
    /// any. Those requests may be hanging.
    fn unblock_stalled_sweep(&mut self, cohort: Cohort) {
        let had_result = std::mem::take(&mut self.state(cohort).had_result_this_round);
        if !had_result {
            self.switch_range_or_end_sweep_if_exhausted(cohort);
        }
    }

    /// Counts every run as untried again once no sweep is under way, so that the next finds the overlooked runs.
    fn start_over_if_runs_were_overlooked(&mut self) {
        if self.has_overlooked_runs && !self.is_sweeping() {
            self.has_overlooked_runs = false;
            self.untried_from = 0;
        }
    }

    /// The scans in which to look for this round's probe, in order of preference. Empty if no probe is needed.
    pub(super) fn probe_scans(&mut self, cohort: Cohort, random: u128) -> Vec<Scan> {
        let positions = self.positions(cohort);
        let state = self.state(cohort);
        if positions.is_empty() || state.sweep.is_some() || state.woken.len() >= PENDING_PROBES_MAX {
            return Vec::new();
        }

        let preferred = state.probes.next_scan(positions.clone(), random);
        vec![preferred, Scan::oldest_first(positions)]
    }

    /// Chooses the probe among the first runs of a scan. The caller must wake it.
    pub(super) fn pick_probe(&mut self, cohort: Cohort, runs: &[ParkedRun], now_ms: u64) -> Option<ParkedRun> {
        let probe = *runs.iter().find(|run| run.probe_from_ms <= now_ms)?;

        let state = self.state(cohort);
        state.probes.note(probe.position());
        state.woken.insert(probe.position(), probe);
        Some(probe)
    }

    /// Returns where to read the next wave, and its size. `queued` runs wait for the limits of the route's flow.
    pub(super) fn next_wave(&mut self, cohort: Cohort, queued: usize) -> Option<(Scan, usize)> {
        if self.state(cohort).woken.is_empty() {
            self.switch_range_or_end_sweep_if_exhausted(cohort);
        }

        let state = self.state(cohort);
        let sweep = state.sweep.as_mut()?;
        let size = sweep.next_wave_size(state.woken.len(), queued);
        (size > 0).then(|| (sweep.scan.clone(), size))
    }

    /// Records that the caller is about to retry `runs` ahead of their backoff, because their receiver works again.
    /// They are the next page of the sweep that goes through the failed runs in `cohort`.
    pub(super) fn record_wave(&mut self, cohort: Cohort, runs: &[ParkedRun], now_ms: u64) {
        let state = &mut self.cohorts[cohort as usize];
        let Some(sweep) = &mut state.sweep else { return };
        sweep.advance_past_wave(runs);
        if runs.is_empty() {
            return;
        }

        // Runs are untried until they are retried after their receiver's recovery. A sweep's first scan reads them
        // oldest first, so only its unread runs are still untried. Later scans may skip runs, and so prove nothing
        // about the older ones.
        let is_first_try = cohort == Cohort::Untried && sweep.is_first_scan;
        if is_first_try {
            self.untried_from = sweep.scan.oldest_unread();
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
        for cohort in Cohort::ALL {
            let early_retry = self.state(cohort).woken.remove(&position);
            if let Some(run) = early_retry {
                return self.note_early_retry_result(cohort, &run, response);
            }
        }

        if response == ResponseKind::Success {
            self.note_ordinary_success(position, was_parked);
        }
        false
    }

    /// Records the success of a run that was not retried early. The next round then retries the failed runs that are
    /// likely to succeed too.
    fn note_ordinary_success(&mut self, position: DueOrder, was_parked: bool) {
        self.state(Cohort::Untried).ordinary_success = Some(position);

        // Suspects have already failed while other runs succeeded, so only a suspect's success is a good sign for them.
        let is_suspect = was_parked && position < self.untried_from;
        if is_suspect {
            self.state(Cohort::Suspects).ordinary_success = Some(position);
        }
    }

    /// Records the result of a run that was retried ahead of its backoff. Returns whether to try it once more soon,
    /// which only some of the runs that fail during a sweep are allowed.
    ///
    /// After a recovery, a sweep retries the failed runs of one `cohort`: either those that have failed even while the
    /// receiver worked, or the others. Outside a sweep, the run was a single probe that tested the receiver.
    fn note_early_retry_result(&mut self, cohort: Cohort, run: &ParkedRun, response: ResponseKind) -> bool {
        let state = self.state(cohort);
        // Without any result in a whole round of probes, `unblock_stalled_sweep` assumes that requests are hanging.
        state.had_result_this_round = true;

        let Some(sweep) = &mut state.sweep else {
            if shows_recovery(run, response) {
                self.start_sweep(cohort, run.position(), Evidence::Probe);
            }
            return false;
        };
        sweep.note_result(run.position(), response);

        // A receiver that has just started drops some requests, so a few failures get a second chance.
        let has_failed = matches!(response, ResponseKind::ErrorResponse | ResponseKind::Unavailable);
        has_failed && sweep.try_grant_extra_attempt()
    }

    /// The woken runs whose results are awaited.
    pub(super) fn awaited_runs(&self) -> impl Iterator<Item = &ParkedRun> {
        self.cohorts.iter().flat_map(|state| state.woken.values())
    }

    /// Stops waiting for a woken run that this node will not attempt, for example because its task was deleted.
    pub(super) fn stop_awaiting(&mut self, run: &ParkedRun) {
        for state in &mut self.cohorts {
            state.woken.remove(&run.position());
        }
    }

    /// Makes all runs untried again, because this node has gained a group or has failed to wake some runs.
    pub(super) fn note_overlooked_runs(&mut self) {
        self.has_overlooked_runs = true;
    }

    pub(super) fn is_sweeping(&self) -> bool {
        self.cohorts.iter().any(|state| state.sweep.is_some())
    }

    /// Whether a sweep has woken the run at `position`, and the receiver takes that sweep's runs.
    pub(super) fn is_in_succeeding_sweep(&self, position: DueOrder) -> bool {
        let mut awaiting = self.cohorts.iter().filter(|state| state.woken.contains_key(&position));
        awaiting.any(|state| state.sweep.as_ref().is_some_and(Sweep::is_succeeding))
    }

    pub(super) fn has_early_retries_under_way(&self) -> bool {
        self.is_sweeping() || self.awaited_runs().next().is_some()
    }

    /// Starts retrying the cohort's runs ahead of their backoff, oldest first, unless that is already under way.
    /// `success_position` is the place, by due time, of the run that has shown that the receiver works.
    fn start_sweep(&mut self, cohort: Cohort, success_position: DueOrder, evidence: Evidence) {
        let positions = self.positions(cohort);
        let credit = self.initial_credit(cohort);

        let state = self.state(cohort);
        if state.sweep.is_none() {
            let mut sweep = Sweep::new(positions, success_position, credit);
            // A probe is one of the failed runs, so it shows that they can work again. Another run's success does not.
            sweep.has_seen_recovery = evidence == Evidence::Probe;
            state.sweep = Some(sweep);
        }
    }

    /// Returns how many of the cohort's runs a new sweep may retry without any success.
    fn initial_credit(&self, cohort: Cohort) -> usize {
        match cohort {
            // Halve the credit for each recent sweep during which the receiver has failed again.
            Cohort::Untried => UNTRIED_CREDIT >> self.failed_sweeps_in_a_row,
            // These runs have failed although the receiver worked, so they will probably fail again.
            Cohort::Suspects => SUSPECT_CREDIT,
        }
    }

    fn switch_range_or_end_sweep_if_exhausted(&mut self, cohort: Cohort) {
        let Some(mut sweep) = self.state(cohort).sweep.take_if(|sweep| sweep.is_exhausted()) else {
            return;
        };

        if sweep.fall_back() {
            self.state(cohort).sweep = Some(sweep);
        } else if cohort == Cohort::Untried && sweep.has_seen_recovery {
            self.finish_recovery(&sweep);
        }
    }

    /// Ends the `sweep` that has retried a recovered receiver's failed runs. If it went well, goes on to the older runs
    /// that had already failed after an earlier recovery. If not, makes the next sweep more cautious.
    fn finish_recovery(&mut self, sweep: &Sweep) {
        self.count_latest_failures_as_untried(sweep);

        // Each retry costs credit, and only successes earn it, so none is spare if most retries have failed.
        let is_receiver_failing_again = sweep.spare_credit() == 0;
        if is_receiver_failing_again {
            self.failed_sweeps_in_a_row = FAILED_SWEEPS_MAX.min(self.failed_sweeps_in_a_row + 1);
        } else {
            self.failed_sweeps_in_a_row = 0;
            self.retry_suspects_after(sweep);
        }
    }

    /// Counts the runs that have failed since the `sweep`'s last success as untried again, because a new outage may be
    /// to blame. For example, runs 1 to 80 succeed and 81 to 100 fail. The next sweep then starts at run 81.
    fn count_latest_failures_as_untried(&mut self, sweep: &Sweep) {
        if let Some(oldest_failure) = sweep.oldest_failure_since_success {
            self.untried_from = self.untried_from.min(oldest_failure);
        }
    }

    /// Starts a sweep of the suspects, the runs that have failed although their receiver worked, unless one is under
    /// way. The receiver may only have been down again briefly. The sweep gets the spare credit of the `finished` one.
    fn retry_suspects_after(&mut self, finished: &Sweep) {
        let follow_up = finished.follow_up_on_older_runs();
        self.state(Cohort::Suspects).sweep.get_or_insert(follow_up);
    }

    fn positions(&self, cohort: Cohort) -> Range<DueOrder> {
        match cohort {
            Cohort::Untried => self.untried_from..DueOrder::MAX,
            Cohort::Suspects => 0..self.untried_from,
        }
    }

    fn state(&mut self, cohort: Cohort) -> &mut CohortState {
        &mut self.cohorts[cohort as usize]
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
