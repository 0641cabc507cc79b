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
use crate::recovery::sweep::{Reception, Sweep};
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

    /// Records that the caller is about to retry `runs` ahead of their backoff.
    ///
    /// A sweep scans a `cohort` of failed runs by due time, and `runs` are the next page of that scan, or empty at its
    /// end. There are two cohorts: the runs that are untried since the receiver recovered, and the older suspects,
    /// which have had that try.
    pub(super) fn record_wave(&mut self, cohort: Cohort, runs: &[ParkedRun], now_ms: u64) {
        let state = &mut self.cohorts[cohort as usize];
        let Some(sweep) = &mut state.sweep else { return };
        let Some(last) = runs.last() else {
            return sweep.scan.finish();
        };

        sweep.scan.advance_past(last.position());
        // These runs are getting their try, so move the frontier between the cohorts past them. Only a sweep's first
        // scan may do so: later scans jump ahead, and would turn the runs in between into suspects.
        let moves_frontier = cohort == Cohort::Untried && sweep.is_first_scan;
        if moves_frontier {
            self.suspects_end = sweep.scan.positions.start;
        }

        for run in runs {
            let starts_now = run.not_before_ms <= now_ms;
            if starts_now {
                state.woken.insert(run.position(), *run);
            }

            // Each retry costs credit that only successes earn back, so a sweep stops if the receiver keeps failing. A
            // run that cannot start yet, as after `Retry-After`, would repay too late. So it is exempt as it crosses
            // the frontier, but not when later sweeps wake it again.
            if moves_frontier && !starts_now {
                sweep.note_deferred();
            } else {
                sweep.spend_credit();
            }
        }
    }

    /// Learns from any attempt to this receiver whether its waiting runs should be retried early. `position` identifies
    /// the run and sorts it by due time, and `was_parked` means that it has waited out a long backoff.
    ///
    /// Returns whether a failed run should be tried again soon, regardless of its backoff.
    pub(super) fn note_attempt(&mut self, position: DueOrder, reception: Reception, was_parked: bool) -> bool {
        for cohort in Cohort::ALL {
            if let Some(run) = self.state(cohort).woken.remove(&position) {
                return self.note_woken_result(cohort, &run, reception);
            }
        }

        // The run was not retried early, but its success is a good sign for the failed runs that are untried since the
        // outage. The older runs, before `suspects_end`, have already failed while others succeeded. For those
        // suspects, only the success of another suspect is a good sign.
        if reception == Reception::Success {
            self.state(Cohort::Untried).ordinary_success = Some(position);
            let is_suspect = was_parked && position < self.suspects_end;
            if is_suspect {
                self.state(Cohort::Suspects).ordinary_success = Some(position);
            }
        }
        false
    }

    /// Handles the result of a run that was retried early, either as a single probe or by a sweep through its whole
    /// `cohort` (the waiting runs with a similar history). A probe that shows a recovery starts a sweep. Returns
    /// whether a failed run should be tried again soon.
    fn note_woken_result(&mut self, cohort: Cohort, run: &ParkedRun, reception: Reception) -> bool {
        let state = self.state(cohort);
        state.had_result_this_round = true;
        if let Some(sweep) = &mut state.sweep {
            sweep.note_result(run.position(), reception);
            return reception != Reception::Success && sweep.grant_second_chance();
        }

        // Even an error response shows that an unavailable receiver is back.
        let responds_again = run.was_unavailable && reception == Reception::ErrorResponse;
        if reception == Reception::Success || responds_again {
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
        // The credit is the number of runs that may be woken without a success. Runs that are untried since the outage
        // get plenty, halved for each relapse of the receiver. Suspects get little, because they have failed although
        // the receiver worked.
        let credit = match cohort {
            Cohort::Untried => UNTRIED_CREDIT >> self.relapses,
            Cohort::Suspects => SUSPECT_CREDIT,
        };

        let state = self.state(cohort);
        if state.sweep.is_none() {
            let mut sweep = Sweep::new(positions, success_position, credit);
            // A probe is an early retry of one of the waiting runs, so it speaks for them. The other kind of evidence,
            // the success of an ordinary run, leaves open whether they work again.
            sweep.has_seen_recovery = evidence == Evidence::Probe;
            state.sweep = Some(sweep);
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

    /// Ends the sweep that retried the waiting runs after their receiver had recovered.
    ///
    /// A sweep pays for each retry with credit, which successes earn. If none is left, the receiver has relapsed.
    /// Otherwise the rest is spent on the suspects: older runs, which have failed before although the receiver worked.
    fn finish_recovery(&mut self, sweep: &Sweep) {
        // Runs are ordered by due time, with the suspects first. The failures after the last success may be a new
        // outage, and no fault of those runs, so end the suspects before them.
        if let Some(position) = sweep.oldest_failure_since_success {
            self.suspects_end = self.suspects_end.min(position);
        }

        if sweep.spare_credit() == 0 {
            // Each relapse in a row halves the credit with which the next such sweep starts.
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
