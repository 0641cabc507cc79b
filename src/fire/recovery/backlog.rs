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

use std::collections::BTreeMap;
use std::ops::Range;

use crate::recovery::probes::Probes;
use crate::recovery::scan::{DueOrder, Scan};
use crate::recovery::sweep::{ResponseKind, Sweep};
use xcron_core::task::parked::ParkedRun;

/// Initial credit of a sweep of untried runs. It is generous, so that the sweep gets past runs that always fail.
const UNTRIED_CREDIT: usize = 256;
/// Each relapse halves that credit, down to that of the suspects.
const RELAPSES_MAX: u32 = 4;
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

/// The state of this node's probes and sweeps for one route's parked runs.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The frontier between the cohorts: runs before this position are suspects, and the others are untried.
    suspects_end: DueOrder,
    /// Whether a sweep may have passed runs without waking them, so that the frontier is wrong.
    has_overlooked_runs: bool,
    /// How many sweeps in a row have run out of credit, as happens while the receiver flaps.
    relapses: u32,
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
            self.suspects_end = 0;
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

    /// Records that the caller is about to retry `runs` ahead of their backoff. They are the next page of the sweep, a
    /// scan by due time through the failed runs in `cohort`. An empty page ends the scan.
    pub(super) fn record_wave(&mut self, cohort: Cohort, runs: &[ParkedRun], now_ms: u64) {
        let state = &mut self.cohorts[cohort as usize];
        let Some(sweep) = &mut state.sweep else { return };
        let Some(last) = runs.last() else {
            sweep.scan.finish();
            return;
        };

        sweep.scan.advance_past(last.position());

        // A run that fails although the receiver works again is suspected to be broken, so extend the range of suspects
        // over these runs. Only the first scan may do so, because later scans skip runs that have not been tried.
        let extends_suspects = cohort == Cohort::Untried && sweep.is_first_scan;
        if extends_suspects {
            self.suspects_end = sweep.scan.positions.start;
        }

        for run in runs {
            let starts_now = run.not_before_ms <= now_ms;
            if starts_now {
                state.woken.insert(run.position(), *run);
            }

            // Each retry costs credit, which only successes earn back. A run that must wait, as after `Retry-After`,
            // would earn it back too late to keep the sweep going, so its first early retry is free.
            if extends_suspects && !starts_now {
                sweep.note_deferred();
            } else {
                sweep.spend_credit();
            }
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
        let is_suspect = was_parked && position < self.suspects_end;
        if is_suspect {
            self.state(Cohort::Suspects).ordinary_success = Some(position);
        }
    }

    /// Records the result of a run that was retried ahead of its backoff. Returns `true` if it has failed and should be
    /// tried again soon.
    ///
    /// During a sweep, which retries all runs of the `cohort`, the result sets the sweep's pace. Otherwise the run was
    /// a single probe, and starts a sweep if it shows that the receiver has recovered.
    fn note_early_retry_result(&mut self, cohort: Cohort, run: &ParkedRun, response: ResponseKind) -> bool {
        let state = self.state(cohort);
        state.had_result_this_round = true;
        if let Some(sweep) = &mut state.sweep {
            sweep.note_result(run.position(), response);
            if response == ResponseKind::Success {
                return false;
            }
            return sweep.try_grant_extra_attempt();
        }

        // Even an error response shows that an unavailable receiver is back.
        let responds_again = run.was_unavailable && response == ResponseKind::ErrorResponse;
        if response == ResponseKind::Success || responds_again {
            self.start_sweep(cohort, run.position(), Evidence::Probe);
        }
        false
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
            Cohort::Untried => UNTRIED_CREDIT >> self.relapses,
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

    /// Ends a sweep that retried the failed runs of a recovered receiver. If its successes have earned more retries
    /// (credit) than it has used, spends the rest on the suspects: older runs that failed although the receiver worked.
    fn finish_recovery(&mut self, sweep: &Sweep) {
        // The failures after the last success may be due to a new outage, so those runs do not become suspects.
        if let Some(position) = sweep.oldest_failure_since_success {
            self.suspects_end = self.suspects_end.min(position);
        }

        if sweep.spare_credit() == 0 {
            // The receiver is probably failing again. Each such relapse in a row makes the next sweep more cautious.
            self.relapses = RELAPSES_MAX.min(self.relapses + 1);
            return;
        }
        self.relapses = 0;

        // Some suspects may have failed only because the receiver was briefly down again, so give them another try.
        let follow_up = sweep.follow_up_on_older_runs();
        self.state(Cohort::Suspects).sweep.get_or_insert(follow_up);
    }

    fn positions(&self, cohort: Cohort) -> Range<DueOrder> {
        match cohort {
            Cohort::Untried => self.suspects_end..DueOrder::MAX,
            Cohort::Suspects => 0..self.suspects_end,
        }
    }

    fn state(&mut self, cohort: Cohort) -> &mut CohortState {
        &mut self.cohorts[cohort as usize]
    }
}

#[cfg(test)]
mod tests;
