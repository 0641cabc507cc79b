//! The rules of the queues within one namespace, with many targets of which any number does not answer.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use proptest::prelude::*;

use super::health::{ANSWERS_TRUSTED, HUNG_MAX, SILENCES};
use super::*;

mod shares;

impl<K: Copy + Ord + std::hash::Hash, T> Queues<K, T> {
    /// Queues an item of the default namespace, whose flow is its host.
    pub(super) fn push(&mut self, target: K, item: T) {
        let owner = FlowOwner {
            namespace: xcron_types::id::DEFAULT.into(),
            host: target,
        };
        self.push_for(target, &owner, item);
    }

    pub(super) fn pop(&mut self) -> Option<(K, T)> {
        self.pop_at(std::time::Duration::ZERO)
    }
}

/// A namespace that is alone gets 16 of these permits.
const LIMITS: QueueLimits = QueueLimits {
    in_flight_max: 21,
    in_flight_per_target_max: 8,
};

/// Attempts end in the order in which they began.
fn end<K: Copy + Ord + Hash, T>(queues: &mut Queues<K, T>, target: K, reaction: Option<Reaction>) {
    static ENDED: AtomicU64 = AtomicU64::new(0);
    if let Some(reaction) = reaction {
        let began = Duration::from_millis(ENDED.fetch_add(1, Ordering::SeqCst));
        queues.record_reaction(target, reaction, began);
    }
    queues.finish(target);
}

fn drain<K: Copy + Ord + Hash, T>(queues: &mut Queues<K, T>) -> Vec<(K, T)> {
    std::iter::from_fn(|| queues.pop()).collect()
}

/// The target answers so many single requests.
fn answer<K: Copy + Ord + Hash, T: Default>(queues: &mut Queues<K, T>, target: K, times: u32) {
    for _ in 0..times {
        queues.push(target, T::default());
        assert!(queues.pop().is_some_and(|(started, _)| started == target));
        end(queues, target, Some(Reaction::Answer));
    }
}

#[test]
fn a_hanging_target_leaves_permits_for_others() {
    let mut queues = Queues::new(LIMITS);
    (0..100).for_each(|n| queues.push("hangs", n));
    assert_eq!(
        drain(&mut queues).len(),
        2,
        "a ninth of the permits for unknown targets"
    );
    for other in ["a", "b", "c", "d"] {
        queues.push(other, 0);
        assert_eq!(queues.pop(), Some((other, 0)), "{other} has nothing in flight");
    }
}

#[test]
fn a_timeout_counts_against_its_target_only_if_no_later_request_was_answered() {
    for (hung_at_secs, is_silent, permits) in [(4, false, 4), (5, false, 4), (6, true, 2)] {
        let mut queues = Queues::new(LIMITS);
        (0..100).for_each(|n| queues.push("shop", n));
        // The answer that comes last is not that of the latest request.
        for began_secs in [5, 1] {
            queues.record_reaction("shop", Reaction::Answer, Duration::from_secs(began_secs));
        }
        for _ in 0..SILENCES {
            queues.record_reaction("shop", Reaction::Silence, Duration::from_secs(hung_at_secs));
        }
        assert_eq!(
            (queues.is_silent("shop"), drain(&mut queues).len()),
            (is_silent, permits)
        );
    }
}

#[test]
fn the_timeouts_of_retries_count_only_against_a_target_that_has_never_answered() {
    let mut queues = Queues::new(LIMITS);
    for target in ["answers", "new"] {
        queues.push(target, 0);
    }
    end(&mut queues, "answers", Some(Reaction::Answer));
    for target in ["answers", "new"] {
        (0..SILENCES).for_each(|_| end(&mut queues, target, Some(Reaction::RetryTimeout)));
        assert_eq!(queues.is_silent(target), target == "new");
    }
}

#[test]
fn targets_whose_requests_often_hang_share_half_of_the_permits_until_they_answer_again() {
    let mut queues = Queues::new(LIMITS);
    for target in 0..20 {
        (0..100).for_each(|n| queues.push(target, n));
        end(&mut queues, target, Some(Reaction::Answer));
        (0..100).for_each(|_| end(&mut queues, target, Some(Reaction::RetryTimeout)));
    }
    assert_eq!(drain(&mut queues).len(), 8);
    queues.push(99, 0);
    assert_eq!(drain(&mut queues), [(99, 0)], "a new target");
    (0..HUNG_MAX).for_each(|_| end(&mut queues, 19, Some(Reaction::Answer)));
    assert_eq!(queues.pop(), Some((19, 0)));
}

#[test]
fn hanging_targets_leave_a_permit_for_the_next_target() {
    let mut queues = Queues::new(QueueLimits {
        in_flight_max: 64,
        in_flight_per_target_max: 64,
    });
    for target in 0..16 {
        (0..100).for_each(|n| queues.push(target, n));
        assert!(!drain(&mut queues).is_empty(), "{target} has nothing in flight");
    }
}

#[test]
fn the_first_answer_opens_half_of_the_permits() {
    let mut queues = Queues::new(LIMITS);
    (0..100).for_each(|n| queues.push("t", n));
    drain(&mut queues);
    end(&mut queues, "t", Some(Reaction::Answer));
    drain(&mut queues);
    assert_eq!(queues.in_flight(), 8);
}

#[test]
fn the_items_of_a_limited_target_begin_with_permits_alone() {
    let mut queues = Queues::new(LIMITS);
    queues.push("t", 0);
    queues.limit(&["t", "u"].into());
    (1..5).for_each(|n| queues.push("t", n));
    queues.push("free", 9);
    assert_eq!(drain(&mut queues), [("free", 9)], "others are not held back");
    assert_eq!(queues.load("t"), TargetLoad { wanting: 5, held: 0 });
    queues.permit("t", 2);
    queues.permit("u", 7);
    assert_eq!(drain(&mut queues), [("t", 0), ("t", 1)]);
    queues.push("u", 0);
    assert_eq!(
        queues.load("u"),
        TargetLoad { wanting: 1, held: 0 },
        "permits are not kept for later"
    );
    queues.finish("t");
    assert_eq!(queues.load("t"), TargetLoad { wanting: 3, held: 1 });
    queues.limit(&["u"].into());
    assert_eq!(
        drain(&mut queues).len(),
        1,
        "a permit is left for another unknown target"
    );
    assert!(!queues.needs_permit("t") && queues.needs_permit("u"));
}

#[test]
fn a_target_that_gets_too_much_gets_less_and_then_more_again() {
    let mut queues = Queues::new(LIMITS);
    (0..100).for_each(|n| queues.push("t", n));
    drain(&mut queues);
    end(&mut queues, "t", Some(Reaction::Answer));
    drain(&mut queues);
    let full = queues.in_flight();
    let mut most = |reaction| {
        (0..full).for_each(|_| end(&mut queues, "t", Some(reaction)));
        drain(&mut queues).len()
    };
    assert_eq!(most(Reaction::TooMuch), PROBES, "it is halved with every such answer");
    assert_eq!(most(Reaction::Answer), full, "each good answer allows one more");
}

#[test]
fn many_hanging_targets_leave_a_permit_for_one_that_answers() {
    let mut queues = Queues::new(LIMITS);
    answer(&mut queues, 0, ANSWERS_TRUSTED);
    (1..1_000).for_each(|target| (0..10).for_each(|n| queues.push(target, n)));
    assert_eq!(
        drain(&mut queues).len(),
        14,
        "two permits are reserved for targets that answer"
    );
    (0..5).for_each(|n| queues.push(0, n));
    assert_eq!(drain(&mut queues), [(0, 0)]);
    end(&mut queues, 0, Some(Reaction::Answer));
    assert_eq!(drain(&mut queues), [(0, 1)]);
}

#[test]
fn a_silent_target_gets_only_probes_until_it_answers() {
    let mut queues = Queues::new(LIMITS);
    (0..500).for_each(|n| queues.push("t", n));
    for _ in 0..SILENCES {
        queues.pop();
        end(&mut queues, "t", Some(Reaction::Silence));
    }
    assert!(queues.is_silent("t"));
    assert_eq!(
        drain(&mut queues).len(),
        2,
        "half of the quarter that is open to silent targets"
    );
    end(&mut queues, "t", Some(Reaction::Silence));
    assert_eq!(drain(&mut queues).len(), 1, "never fewer than one");
    end(&mut queues, "t", Some(Reaction::Answer));
    assert!(!queues.is_silent("t"));
    for _ in 0..20 {
        drain(&mut queues);
        end(&mut queues, "t", Some(Reaction::Answer));
    }
    drain(&mut queues);
    assert_eq!(queues.in_flight(), 8, "its full share again");
}

#[test]
fn the_number_of_remembered_idle_targets_is_limited() {
    let mut queues = Queues::new(LIMITS);
    for target in 0..3 * REMEMBERED_MAX {
        queues.push(target, ());
        assert_eq!(queues.pop(), Some((target, ())));
        let reaction = [None, Some(Reaction::Answer), Some(Reaction::Silence)][target % 3];
        end(&mut queues, target, reaction);
    }
    assert_eq!(queues.by_flow.len(), REMEMBERED_MAX);
    assert_eq!(queues.idle.len(), queues.by_flow.len());
    assert!(queues.ready.is_empty());
    assert_eq!((queues.waiting(), queues.in_flight()), (0, 0));
}

#[test]
fn dropped_items_do_not_start() {
    let mut queues = Queues::new(LIMITS);
    (0..6).for_each(|n| queues.push(n, n));
    queues.retain(|n| n % 2 == 0);
    assert_eq!(queues.waiting(), 3);
    assert_eq!(drain(&mut queues), [(0, 0), (2, 2), (4, 4)]);
    assert_eq!(queues.waiting(), 0);
}

proptest! {
    /// Any number of targets hang, with any number of waiting items, and their attempts end at any time. A target that answers
    /// and has nothing in flight still starts immediately.
    #[test]
    fn a_target_that_answers_never_waits_for_those_that_do_not(
        others in 1..100_u16,
        steps in proptest::collection::vec((0..4_u8, 0..100_u16), 1..500),
    ) {
        let mut queues = Queues::new(LIMITS);
        answer(&mut queues, 0, ANSWERS_TRUSTED);
        let mut flying = BTreeMap::<u16, usize>::new();
        for (kind, other) in steps {
            let other = 1 + other % others;
            match kind {
                0 | 1 => (0..4).for_each(|_| queues.push(other, ())),
                2 => if let Some(count) = flying.get_mut(&other).filter(|count| **count > 0) {
                    *count -= 1;
                    end(&mut queues, other, Some(Reaction::Silence));
                },
                _ => queues.push(0, ()),
            }
            let mut healthy = 0;
            for (target, ()) in drain(&mut queues) {
                *flying.entry(target).or_default() += 1;
                healthy += usize::from(target == 0);
            }
            prop_assert!(kind != 3 || healthy > 0 || flying.get(&0).is_some_and(|count| *count > 0), "the healthy target waits");
            for _ in 0..flying.remove(&0).unwrap_or(0) {
                end(&mut queues, 0, Some(Reaction::Answer));
            }
            while queues.by_flow[&0].in_flight + queues.by_flow[&0].waiting.len() > 0 {
                let next: Vec<_> = drain(&mut queues);
                prop_assert!(next.iter().any(|(target, ())| *target == 0), "the healthy target waits");
                for (target, ()) in next {
                    match target {
                        0 => end(&mut queues, 0, Some(Reaction::Answer)),
                        other => *flying.entry(other).or_default() += 1,
                    }
                }
            }
        }
    }

    /// Unknown targets: each has one permit before one of them has two, as long as there are enough permits.
    #[test]
    fn permits_are_shared_fairly(others in 1..13_usize, each in 1..30_usize) {
        let mut queues = Queues::new(LIMITS);
        for target in 0..others {
            (0..each).for_each(|_| queues.push(target, ()));
        }
        let mut permits = vec![0_usize; others];
        for (target, ()) in drain(&mut queues) {
            permits[target] += 1;
        }
        let (least, most) = (permits.iter().min().expect("some"), permits.iter().max().expect("some"));
        prop_assert!(most - least <= 1, "{permits:?}");
        queues.push(usize::MAX, ());
        prop_assert_eq!(queues.pop(), Some((usize::MAX, ())), "a new target starts immediately");
    }

    /// A target with something waiting is served within one round of the others.
    #[test]
    fn nobody_starves(others in 1..50_usize) {
        let limits = QueueLimits { in_flight_max: 1, in_flight_per_target_max: 1 };
        let mut queues = Queues::new(limits);
        for target in 0..others {
            (0..10).for_each(|_| queues.push(target, ()));
        }
        queues.push(usize::MAX, ());
        let mut served = Vec::new();
        for _ in 0..=others {
            let (target, ()) = queues.pop().expect("one permit is free");
            end(&mut queues, target, None);
            served.push(target);
        }
        prop_assert!(served.contains(&usize::MAX), "not served within a round");
    }
}
