//! Compares a task's open failures with a plain set of runs, on random histories.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::task::RunRef;

fn run_at(due_ms: u64) -> RunRef {
    FireKey::scheduled(due_ms).run(1)
}

/// The model's record of one open failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Open {
    is_being_retried: bool,
    is_in_doubt: bool,
}

/// A task beside a plain set of its failed runs, by their due times.
struct Model {
    leader: Leader,
    open: BTreeMap<u64, Open>,
}

impl Model {
    fn step(&mut self, kind: u8, pick: usize) {
        match kind {
            0 => (0..pick % 40).for_each(|_| self.end_next_run(FAILED)),
            1 => self.end_next_run(SUCCEEDED),
            2 => {
                for lost in self.leader.lose(0..=pick as u64 % 70) {
                    self.open.insert(lost.fire.due_ms, Open::default());
                }
            }
            3 => self.retry_from(pick, 150),
            4 => self.retry_from(pick, 1),
            _ if self.open.is_empty() => {}
            _ => {
                let due_ms = *self.open.keys().nth(pick % self.open.len()).expect("it is in range");
                self.act_on(due_ms, kind);
            }
        }
    }

    fn end_next_run(&mut self, result: Option<bool>) {
        let due_ms = self.leader.end_next_run(result).fire.due_ms;
        if result == FAILED {
            self.open.insert(due_ms, Open::default());
        } else {
            self.open.remove(&due_ms);
        }
    }

    fn retry_from(&mut self, pick: usize, count: usize) {
        let unretried = self.open.iter_mut().filter(|(_, open)| !open.is_being_retried);
        for (due_ms, open) in unretried.skip(pick % 8).take(count) {
            let failure = self.leader.failure_of(self.leader.ticket_at(*due_ms));
            self.leader.retry(failure.expect("it is open"));
            open.is_being_retried = true;
        }
    }

    fn act_on(&mut self, due_ms: u64, kind: u8) {
        let sent = self.leader.ticket_at(due_ms);
        self.leader.now_ms += 1;

        if kind == 5 {
            self.leader.tell(PLAIN, sent, SUCCEEDED);
            self.open.remove(&due_ms);
        } else if kind == 6 {
            self.leader.tell(IN_DOUBT, sent, FAILED);
            let open = self.open.entry(due_ms).or_default();
            // Whoever retries a run that is in doubt already has accepted the risk.
            open.is_being_retried &= open.is_in_doubt;
            open.is_in_doubt = true;
        } else if self.open[&due_ms].is_being_retried {
            // The other actions wait for the retry's outcome.
        } else if kind == 7 {
            self.leader.tell(OF_OLD_CLUSTER, sent, SUCCEEDED);
            self.open.remove(&due_ms);
        } else {
            let resolve = TrackingOp::Resolve {
                key: self.leader.key,
                run: sent.run(),
                note: String::new(),
                stamp: self.leader.stamp(),
            };
            assert_eq!(self.leader.apply(Op::Tracking(Box::new(resolve))), Reply::Done);
            self.open.remove(&due_ms);
        }
    }

    fn check(&self) {
        let state = self.leader.state();
        let failures = state.open_failures();
        let describe = |failure: OpenFailure| Open {
            is_being_retried: failure.is_being_retried,
            is_in_doubt: failure.outcome.is_in_doubt(),
        };

        let listed = failures
            .iter()
            .map(|failure| (failure.outcome.fire.due_ms, describe(failure)));
        assert_eq!(listed.collect::<BTreeMap<_, _>>(), self.open);
        assert_eq!(failures.is_empty(), self.open.is_empty());

        let times_ms = BTreeSet::from_iter(failures.listed_times_ms());
        let counts = [
            failures.count(),
            failures.iter().count() as u64,
            failures.condensed_without_periods().map(|failure| failure.runs).sum(),
            times_ms.iter().flat_map(|at_ms| failures.listed_at(*at_ms)).count() as u64,
        ];
        assert_eq!(counts, [self.open.len() as u64; 4]);

        let next_due_ms = state.next_due_ms.expect("it recurs");
        for due_ms in (1..=next_due_ms / INTERVAL).map(|number| number * INTERVAL) {
            let expected = self.open.get(&due_ms).copied();
            assert_eq!(failures.get(run_at(due_ms)).map(describe), expected, "{due_ms}");
            assert_eq!(failures.contains(run_at(due_ms)), expected.is_some(), "{due_ms}");
        }
        if let Some((due_ms, expected)) = self.open.first_key_value() {
            let key = self.leader.key;
            let found = failures.get_by_id(key, run_at(*due_ms).id(key));
            assert_eq!(found.map(describe), Some(*expected));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(33), cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn open_failures_are_a_plain_set_of_runs(steps in prop::collection::vec((0..9_u8, 0..10_000_usize), 1..30)) {
        let mut model = Model { leader: dated_job(begin_current_rules()), open: BTreeMap::new() };
        for (kind, pick) in steps {
            model.step(kind, pick);
            model.check();
        }
    }
}
