//! Plays a backlog against receivers that respond at once. Runs are numbered by age, and never end their own backoff.

use proptest::prelude::*;

use super::*;
use xcron_core::features::recovery::ParkedOrder;

const ROUNDS_PER_MINUTE: usize = 4;

#[derive(Default)]
struct Model {
    backlog: Backlog,
    parked: BTreeMap<u128, ParkedRun>,
    second_chances: Vec<ParkedRun>,
    /// The number of the run in each request.
    requests: Vec<u64>,
}

impl Model {
    fn with(numbers: Range<u64>) -> Self {
        let mut model = Self::default();
        model.park(numbers);
        model
    }

    fn park(&mut self, numbers: Range<u64>) {
        self.parked
            .extend(numbers.map(ParkedRun::due_at).map(|run| (run.position(), run)));
    }

    fn read(&self, scan: &Scan, limit: usize) -> Vec<ParkedRun> {
        if scan.positions.is_empty() {
            return Vec::new();
        }
        let runs = self.parked.range(scan.positions.clone()).map(|(_, run)| *run);
        if scan.order == ParkedOrder::OldestFirst {
            runs.take(limit).collect()
        } else {
            runs.rev().take(limit).collect()
        }
    }

    fn send(&mut self, runs: Vec<ParkedRun>, receiver: &mut impl FnMut(u64) -> ResponseKind) {
        for mut run in runs {
            self.parked.remove(&run.position());
            self.requests.push(run.fire.due_ms);
            let mut response = receiver(run.fire.due_ms);
            if response == ResponseKind::Full && !self.backlog.is_in_succeeding_wake(run.position()) {
                response = ResponseKind::Unavailable;
            }
            run.was_unavailable = response == ResponseKind::Unavailable;

            if self.backlog.note_attempt(run.position(), response, false) {
                self.second_chances.push(run);
            } else if response != ResponseKind::Success {
                self.parked.insert(run.position(), run);
            }
        }
    }

    fn play(&mut self, rounds: usize, mut receiver: impl FnMut(u64) -> ResponseKind) {
        for _ in 0..rounds {
            self.backlog.begin_round();
            for parked_set in ParkedSet::ALL {
                let random = (self.requests.len() as u128).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
                let scans = self.backlog.trial_run_scans(parked_set, random);
                let candidates: Vec<_> = scans.iter().flat_map(|scan| self.read(scan, 1)).collect();
                let trial_run = self.backlog.pick_trial_run(parked_set, &candidates, 0);
                self.send(Vec::from_iter(trial_run), &mut receiver);
            }

            for parked_set in ParkedSet::ALL {
                while let Some((scan, size)) = self.backlog.next_wave(parked_set, 0) {
                    let wave = self.read(&scan, size);
                    self.backlog.record_wave(parked_set, &wave, 0);
                    self.send(wave, &mut receiver);
                }
            }
            let second_chances = std::mem::take(&mut self.second_chances);
            self.send(second_chances, &mut receiver);
        }
    }

    fn deliver_a_new_run(&mut self) {
        self.backlog.note_attempt(u128::MAX - 1, ResponseKind::Success, false);
    }
}

fn failing_if(is_broken: impl Fn(u64) -> bool) -> impl FnMut(u64) -> ResponseKind {
    move |number| {
        if is_broken(number) {
            ResponseKind::ErrorResponse
        } else {
            ResponseKind::Success
        }
    }
}

/// A receiver that takes `successes` requests, and then fails all others.
fn crashing_after(mut successes: usize, failure: ResponseKind) -> impl FnMut(u64) -> ResponseKind {
    move |_| {
        if successes == 0 {
            return failure;
        }
        successes -= 1;
        ResponseKind::Success
    }
}

#[test]
fn an_outage_costs_one_request_in_each_round() {
    let mut model = Model::with(0..5_000);
    model.play(100, |_| ResponseKind::Unavailable);
    assert_eq!(model.requests.len(), 100);
}

#[test]
fn after_the_trial_run_the_runs_go_oldest_first() {
    let mut model = Model::with(0..5_000);
    model.play(1, |_| ResponseKind::Success);
    assert_eq!(model.requests[1..], (0..4_999).collect::<Vec<_>>());
}

#[test]
fn many_old_runs_that_always_fail_do_not_block_a_few_new_ones() {
    let mut model = Model::with(0..5_010);
    model.play(ROUNDS_PER_MINUTE, failing_if(|number| number < 5_000));
    assert_eq!(model.parked.len(), 5_000);
}

#[test]
fn an_error_after_unavailability_shows_that_the_receiver_is_back() {
    let mut model = Model::with(0..100);
    model.parked.values_mut().for_each(|run| run.was_unavailable = true);
    model.play(1, failing_if(|number| number != 50));
    assert_eq!(model.parked.len(), 99);
}

#[test]
fn a_wake_by_another_path_does_not_use_up_that_by_the_routes_own_recovery() {
    let mut model = Model::with(0..20);
    let fail = |_| ResponseKind::ErrorResponse;
    model.parked.values_mut().for_each(|run| run.probe_from_ms = u64::MAX);
    model.play(2, fail);
    model.backlog.note_success_at_target(u128::MAX - 1);
    model.play(2, fail);
    assert!(model.requests.len() >= 20);

    model.deliver_a_new_run();
    model.play(2, |_| ResponseKind::Success);
    assert_eq!(model.parked.len(), 0);
}

#[test]
fn successes_of_new_runs_do_not_wake_the_runs_that_always_fail() {
    let mut model = Model::with(0..2_000);
    model.play(1, failing_if(|number| number % 20 == 0));
    model.requests.clear();

    for _ in 0..50 {
        model.deliver_a_new_run();
        model.play(1, |_| ResponseKind::ErrorResponse);
    }
    assert_eq!(model.requests.len(), 50);
}

#[test]
fn runs_that_always_failed_resume_once_their_cause_is_fixed() {
    let mut model = Model::with(0..2_000);
    model.play(10, failing_if(|number| number % 20 == 0));
    model.play(1, |_| ResponseKind::Success);
    assert_eq!(model.parked.len(), 0);
}

#[test]
fn a_request_that_is_dropped_during_the_recovery_is_repeated() {
    let mut model = Model::with(0..2_000);
    let mut is_dropped = true;
    model.play(1, |number| {
        if number % 20 == 0 || (number == 777 && std::mem::take(&mut is_dropped)) {
            ResponseKind::ErrorResponse
        } else {
            ResponseKind::Success
        }
    });
    assert_eq!(model.parked.len(), 100);
}

#[test]
fn the_runs_of_a_gained_group_are_not_taken_for_suspects() {
    let mut model = Model::with(0..50);
    model.park(51..200);
    model.play(1, failing_if(|number| number < 100));

    model.park(50..51);
    model.backlog.note_overlooked_runs();
    model.deliver_a_new_run();
    model.play(1, failing_if(|number| number != 50));
    assert_eq!(model.parked.len(), 99);
}

#[test]
fn a_full_queue_limits_a_wake_to_a_few_runs() {
    let mut model = Model::with(0..100);
    model.deliver_a_new_run();
    model.backlog.begin_round();

    let (scan, size) = model
        .backlog
        .next_wave(ParkedSet::Untried, 1_000)
        .expect("a first wave");
    model
        .backlog
        .record_wave(ParkedSet::Untried, &model.read(&scan, size), 0);
    assert_eq!((size, model.backlog.next_wave(ParkedSet::Untried, 1_000)), (4, None));
}

#[test]
fn a_receiver_that_is_mostly_full_gets_the_whole_backlog_in_one_round() {
    let mut model = Model::with(0..500);
    let mut responses = [ResponseKind::Success]
        .into_iter()
        .chain([ResponseKind::Full; 9])
        .cycle();
    model.play(1, |_| responses.next().expect("endless"));
    assert_eq!(model.parked.len(), 0);
}

#[test]
fn a_wake_ends_if_the_receiver_stays_full() {
    let mut model = Model::with(0..5_000);
    model.play(1, crashing_after(10, ResponseKind::Full));
    assert!(!model.backlog.is_waking());
    assert!(model.requests.len() < 1_000, "{}", model.requests.len());
}

#[test]
fn runs_that_are_always_refused_do_not_hold_up_the_others() {
    let mut model = Model::with(0..2_000);
    model.play(1, |number| {
        if number % 2 == 0 {
            ResponseKind::Full
        } else {
            ResponseKind::Success
        }
    });
    assert_eq!(model.parked.len(), 1_000);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_flap_costs_requests_in_proportion_to_its_successes(successes in 1..300_usize, is_error: bool) {
        let failure = if is_error { ResponseKind::ErrorResponse } else { ResponseKind::Unavailable };
        let mut model = Model::with(0..5_000);
        for _ in 0..10 {
            model.play(ROUNDS_PER_MINUTE, crashing_after(successes, failure));
        }
        prop_assert!(model.requests.len() <= 10 * (5 * successes + 100), "{}", model.requests.len());
    }

    #[test]
    fn after_any_flaps_all_good_runs_resume_within_a_minute(
        flaps in prop::collection::vec((prop_oneof![0..10_usize, 0..900_usize], any::<bool>()), 0..8),
        broken_every in 10..50_u64,
    ) {
        let mut model = Model::with(0..2_000);
        for (successes, is_error) in flaps {
            let failure = if is_error { ResponseKind::ErrorResponse } else { ResponseKind::Unavailable };
            let mut flapping = crashing_after(successes, failure);
            model.play(2, |number| match flapping(number) {
                ResponseKind::Success if number % broken_every == 0 => ResponseKind::ErrorResponse,
                response => response,
            });
        }

        model.play(ROUNDS_PER_MINUTE, failing_if(|number| number % broken_every == 0));
        let left = model.parked.values().filter(|run| run.fire.due_ms % broken_every != 0);
        prop_assert_eq!(left.count(), 0);
    }
}
