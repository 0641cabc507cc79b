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
use crate::recovery::scan::Scan;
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
    Untried,
    Suspects,
}

impl Cohort {
    pub(super) const ALL: [Self; 2] = [Self::Untried, Self::Suspects];
}

#[derive(Debug, Default)]
struct CohortState {
    /// `None` while the cohort is being probed.
    sweep: Option<Sweep>,
    /// The woken runs whose results are awaited, by position.
    woken: BTreeMap<u128, ParkedRun>,
    /// The position of a run that has succeeded in this round without being woken.
    unprompted_success: Option<u128>,
    /// Whether a woken run has had a result in this round.
    has_progressed: bool,
    probes: Probes,
}

/// The state of this node's probes and sweeps for one route's parked runs.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The position of the first untried run.
    frontier: u128,
    /// Whether a sweep may have passed runs without waking them, so that the frontier is wrong.
    has_missed_runs: bool,
    /// How many sweeps in a row have run out of credit, as happens while the receiver flaps.
    relapses: u32,
    cohorts: [CohortState; 2],
}

impl Backlog {
    /// Starts the sweeps that the last round's successes call for, and stops waiting for requests that hang.
    pub(super) fn begin_round(&mut self) {
        if self.has_missed_runs && !self.is_sweeping() {
            self.has_missed_runs = false;
            // Count every run as untried again, so that the next sweep finds those that were missed.
            self.frontier = 0;
        }

        for cohort in Cohort::ALL {
            if !std::mem::take(&mut self.state(cohort).has_progressed) {
                self.leave_exhausted_scan(cohort);
            }
            if let Some(position) = self.state(cohort).unprompted_success.take() {
                // The success of a run that was not woken does not prove that the parked runs work again.
                let is_recovery = false;
                self.start_sweep(cohort, position, is_recovery);
            }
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
    pub(super) fn take_probe(&mut self, cohort: Cohort, runs: &[ParkedRun], now_ms: u64) -> Option<ParkedRun> {
        let probe = *runs.iter().find(|run| run.probe_from_ms <= now_ms)?;

        let state = self.state(cohort);
        state.probes.note(probe.position());
        state.woken.insert(probe.position(), probe);
        Some(probe)
    }

    /// Returns where to read the next wave, and its size. `queued` runs wait for the limits of the route's flow.
    pub(super) fn next_wave(&mut self, cohort: Cohort, queued: usize) -> Option<(Scan, usize)> {
        if self.state(cohort).woken.is_empty() {
            self.leave_exhausted_scan(cohort);
        }

        let state = self.state(cohort);
        let sweep = state.sweep.as_mut()?;
        let size = sweep.next_wave_size(state.woken.len(), queued);
        (size > 0).then(|| (sweep.scan.clone(), size))
    }

    /// Advances the cohort's sweep past `runs`, the next parked runs that the caller must wake. No runs end the scan.
    ///
    /// Waking a run costs credit, which only successes earn back, so a sweep stops if the receiver keeps failing.
    pub(super) fn take_wave(&mut self, cohort: Cohort, runs: &[ParkedRun], now_ms: u64) {
        let state = &mut self.cohorts[cohort as usize];
        let Some(sweep) = &mut state.sweep else { return };
        let Some(last) = runs.last() else {
            return sweep.scan.finish();
        };

        sweep.scan.advance_past(last.position());
        // The frontier is the position of the first run that no sweep has tried.
        let moves_frontier = cohort == Cohort::Untried && sweep.is_first_scan;
        if moves_frontier {
            self.frontier = sweep.scan.positions.start;
        }

        for run in runs {
            if run.not_before_ms <= now_ms {
                state.woken.insert(run.position(), *run);
                sweep.spend_credit();
            } else if moves_frontier {
                // The run cannot earn credit in time, so it costs none. The frontier passes each run only once.
                sweep.note_deferred();
            } else {
                sweep.spend_credit();
            }
        }
    }

    /// Learns from an attempt of any run of the route. `was_parked` means that the run has waited out its backoff.
    /// Returns whether a failed run should be tried again soon, regardless of its backoff.
    pub(super) fn note_attempt(&mut self, position: u128, reception: Reception, was_parked: bool) -> bool {
        for cohort in Cohort::ALL {
            if let Some(run) = self.state(cohort).woken.remove(&position) {
                return self.note_woken_result(cohort, &run, reception);
            }
        }

        // The run was not woken early, but its success suggests that parked runs may work too. For the suspects, which
        // lie before the frontier and have failed while others succeeded, only one of their own counts.
        if reception == Reception::Success {
            self.state(Cohort::Untried).unprompted_success = Some(position);
            if was_parked && position < self.frontier {
                self.state(Cohort::Suspects).unprompted_success = Some(position);
            }
        }
        false
    }

    /// Handles the result of a run that was retried early, either by a sweep through all parked runs or as a single
    /// probe. A probe that shows a recovery starts a sweep. Returns whether a failed run should be tried again soon.
    fn note_woken_result(&mut self, cohort: Cohort, run: &ParkedRun, reception: Reception) -> bool {
        let state = self.state(cohort);
        state.has_progressed = true;
        if let Some(sweep) = &mut state.sweep {
            sweep.note_result(run.position(), reception);
            return reception != Reception::Success && sweep.grant_second_chance();
        }

        let responds_again = run.was_unavailable && reception == Reception::Error;
        if reception == Reception::Success || responds_again {
            let is_recovery = true;
            self.start_sweep(cohort, run.position(), is_recovery);
        }
        false
    }

    /// The woken runs whose results are awaited.
    pub(super) fn woken(&self) -> impl Iterator<Item = &ParkedRun> {
        self.cohorts.iter().flat_map(|state| state.woken.values())
    }

    /// Stops waiting for a woken run that this node will not attempt, for example because its task was deleted.
    pub(super) fn forget(&mut self, run: &ParkedRun) {
        for state in &mut self.cohorts {
            state.woken.remove(&run.position());
        }
    }

    /// Makes all runs untried again, because this node has gained a group or has failed to wake some runs.
    pub(super) fn note_missed_runs(&mut self) {
        self.has_missed_runs = true;
    }

    pub(super) fn is_sweeping(&self) -> bool {
        self.cohorts.iter().any(|state| state.sweep.is_some())
    }

    /// Starts waking the cohort's parked runs in order, unless that is already under way. `is_recovery` means that a
    /// probe, and not just any run, has shown that the receiver works.
    fn start_sweep(&mut self, cohort: Cohort, success_position: u128, is_recovery: bool) {
        let positions = self.positions(cohort);
        // The credit is the number of runs that may be woken without a success. Each relapse of the receiver halves it
        // for the untried runs.
        let credit = match cohort {
            Cohort::Untried => UNTRIED_CREDIT >> self.relapses,
            Cohort::Suspects => SUSPECT_CREDIT,
        };

        let state = self.state(cohort);
        if state.sweep.is_none() {
            let mut sweep = Sweep::new(positions, success_position, credit);
            sweep.is_recovery = is_recovery;
            state.sweep = Some(sweep);
        }
    }

    fn leave_exhausted_scan(&mut self, cohort: Cohort) {
        let Some(mut sweep) = self.state(cohort).sweep.take_if(|sweep| sweep.is_exhausted()) else {
            return;
        };

        if sweep.fall_back() {
            self.state(cohort).sweep = Some(sweep);
        } else if cohort == Cohort::Untried && sweep.is_recovery {
            self.finish_recovery(&sweep);
        }
    }

    /// Ends the sweep that woke the untried runs after their receiver had recovered. If failures used up its credit,
    /// counts a relapse. Otherwise spends the remaining credit on the suspects: the older runs, which have failed
    /// before although the receiver worked.
    fn finish_recovery(&mut self, sweep: &Sweep) {
        // The failures after the last success may be a new outage, so those runs stay untried.
        if let Some(position) = sweep.failing_from {
            self.frontier = self.frontier.min(position);
        }

        if sweep.spare_credit() == 0 {
            self.relapses = RELAPSES_MAX.min(self.relapses + 1);
            return;
        }
        self.relapses = 0;

        // A receiver that flaps can leave good runs among the earlier suspects.
        let follow_up = Sweep::new(0..sweep.start, sweep.start, sweep.spare_credit());
        self.state(Cohort::Suspects).sweep.get_or_insert(follow_up);
    }

    fn positions(&self, cohort: Cohort) -> Range<u128> {
        match cohort {
            Cohort::Untried => self.frontier..u128::MAX,
            Cohort::Suspects => 0..self.frontier,
        }
    }

    fn state(&mut self, cohort: Cohort) -> &mut CohortState {
        &mut self.cohorts[cohort as usize]
    }
}

#[cfg(test)]
mod tests;
