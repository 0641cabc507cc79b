//! Whatever order the operations on a job reach the log in, its run has exactly one outcome.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::features::jobs::tests::*;

/// Operations are decided on one state and applied later, in any order and more than once, as racing proposals are.
fn race(rerun: bool, steps: &[(u8, usize)]) -> (Leader, Vec<Op<'static>>) {
    let mut leader = one_shot(rerun);
    let (mut sent, mut decided, mut log) = (vec![leader.send()], Vec::<Op<'static>>::new(), Vec::new());
    let job = |op| Op::Job(Box::new(op));
    for &(kind, pick) in steps {
        let ticket = sent[pick % sent.len()];
        match kind {
            0 if !leader.due().is_empty() => {
                let is_accepted = leader.state().is_running() || (!rerun && leader.state().was_job(ticket.fire));
                assert!(!is_accepted, "an accepted job is sent again");
                sent.push(leader.send());
            }
            1 | 2 => decided.push(leader.settling(ticket, [202, 500, 500, 500, 202, 500, 200][pick % 7])),
            3 | 4 => {
                let report = leader.said([RUNNING, RUNNING, FAILED, FAILED, SUCCEEDED][pick % 5]);
                decided.extend(leader.decide(ticket, report).map(job));
            }
            5 => leader.now_ms += [500, 2_000, HEARTBEAT, TIMEOUT][pick % 4],
            6 => decided.extend(leader.overdue().into_iter().map(job)),
            7 if pick % 4 == 0 => decided.extend(leader.cancelling(None).map(job)),
            7 if pick % 16 == 1 => decided.push(leader.deleting()),
            7 => {
                leader.fail_over();
                log.push(Op::Lead { node: 2 });
            }
            _ if !decided.is_empty() => {
                // Mostly one of the newest, or few races would get beyond the first attempt.
                let age = if kind == 8 { pick } else { pick % 2 } % decided.len();
                let (op, before) = (decided[decided.len() - 1 - age].clone(), leader.outcomes());
                leader.apply(op.clone());
                log.push(op);
                let state = leader.state();
                assert!(
                    before.is_empty() || leader.outcomes() == before,
                    "an outcome has changed"
                );
                assert_eq!(
                    state.outcomes.len() + state.live.len() + state.next_due_ms.iter().count(),
                    1
                );
                assert_eq!(state.running_jobs().count(), state.jobs.running().len());
                assert_eq!(state.live.iter().any(LiveFire::is_running), state.is_running());
            }
            _ => {}
        }
    }
    (leader, log)
}

fn steps() -> impl Strategy<Value = Vec<(u8, usize)>> {
    prop::collection::vec((0..12_u8, 0..80_usize), 0..60)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(37), cases: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn a_job_has_exactly_one_outcome(rerun: bool, steps in steps()) {
        let (mut leader, _) = race(rerun, &steps);
        // From here on the receiver accepts every request, and says nothing.
        for _ in 0..10 {
            leader.wait_until(leader.now_ms + 2 * TIMEOUT);
            if !leader.due().is_empty() {
                leader.start();
            }
        }
        let state = leader.state();
        prop_assert_eq!((state.outcomes.len(), state.counts.total(), state.dues_past), (1, 1, 1));
        prop_assert!(state.life != Life::Pending);
    }

    #[test]
    fn the_size_of_a_batch_changes_nothing(rerun: bool, steps in steps()) {
        let ((leader, log), mut replica) = (race(rerun, &steps), one_shot(rerun).group);
        replica.apply_all(&log);
        prop_assert_eq!(replica, leader.group);
    }
}
