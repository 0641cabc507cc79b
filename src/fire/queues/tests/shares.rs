//! How namespaces, hosts and flows share the permits, and the quotas of namespaces.

use super::*;

const DEFAULTS: QueueLimits = QueueLimits {
    in_flight_max: 1_024,
    in_flight_per_target_max: 256,
};

fn owner(namespace: &str, host: u32) -> FlowOwner<u32> {
    let namespace = namespace.into();
    FlowOwner { namespace, host }
}

/// Gives a flow so many items, which never end. Its target has answered often.
fn hang(queues: &mut Queues<u32, ()>, flow: u32, owner: &FlowOwner<u32>, items: usize) -> usize {
    (0..items).for_each(|_| queues.push_for(flow, owner, ()));
    (0..ANSWERS_TRUSTED).for_each(|_| queues.record_reaction(flow, Reaction::Answer, Duration::ZERO));
    drain(queues).len()
}

#[test]
fn a_namespace_leaves_a_quarter_of_the_permits_however_many_hosts_it_has() {
    let mut queues = Queues::new(DEFAULTS);
    let mut taken = |namespace, hosts: std::ops::Range<u32>| -> usize {
        hosts
            .map(|host| hang(&mut queues, host, &owner(namespace, host), 2))
            .sum()
    };
    assert_eq!(taken("a", 0..10_000), 768);
    assert_eq!(taken("b", 10_000..20_000), 192);
    assert_eq!(taken("c", 20_000..20_001), 2);
}

#[test]
fn a_host_leaves_a_quarter_of_its_namespaces_permits_however_many_flows_it_has() {
    let mut queues = Queues::new(DEFAULTS);
    let taken: usize = (1..10_000).map(|flow| hang(&mut queues, flow, &owner("a", 0), 1)).sum();
    assert_eq!(taken, 576);
    assert_eq!(hang(&mut queues, 10_000, &owner("a", 10_000), 2), 2);
}

#[test]
fn namespaces_come_before_hosts_and_hosts_before_flows() {
    let mut queues = Queues::new(DEFAULTS);
    let flows = [(1, "a", 1), (2, "b", 2), (3, "b", 3), (4, "b", 3)];
    for (flow, namespace, host) in flows {
        (0..20).for_each(|_| queues.push_for(flow, &owner(namespace, host), ()));
    }
    let mut permits = [0; 4];
    for (flow, ()) in std::iter::from_fn(|| queues.pop()).take(32) {
        permits[flow as usize - 1] += 1;
    }
    assert_eq!(permits, [16, 8, 4, 4]);
}

/// The permits of a node with 1,024 open files.
#[test]
fn a_hundred_hosts_that_answered_and_then_hang_leave_a_permit_for_a_healthy_one() {
    let limits = QueueLimits {
        in_flight_max: 176,
        in_flight_per_target_max: 176,
    };
    let connect_all = |queues: &mut Queues<u32, ()>| {
        while let Some((host, ())) = queues.pop() {
            queues.connected(host);
        }
    };
    for (answers, are_together) in [(1, true), (1, false), (ANSWERS_TRUSTED, true)] {
        let mut queues = Queues::new(limits).counting_connects(true);
        for (host, times) in (1..=100).map(|host| (host, answers)).chain([(0, ANSWERS_TRUSTED)]) {
            for _ in 0..times {
                queues.push(host, ());
                connect_all(&mut queues);
                end(&mut queues, host, Some(Reaction::Answer));
            }
        }
        for host in 1..=100 {
            (0..50).for_each(|_| queues.push(host, ()));
            if !are_together {
                connect_all(&mut queues);
            }
        }
        connect_all(&mut queues);
        // The second has never been called.
        for host in [0, 101].into_iter().take(1 + usize::from(are_together)) {
            queues.push(host, ());
            assert_eq!(queues.pop(), Some((host, ())), "{answers} {are_together}");
        }
    }
}

#[test]
fn while_permits_are_scarce_a_flow_doubles_its_requests_with_each_round_of_answers() {
    let mut queues = Queues::new(DEFAULTS);
    for host in 1..=400 {
        queues.push(host, ());
    }
    drain(&mut queues);
    (0..1_000).for_each(|_| queues.push(0, ()));
    let mut in_flight = drain(&mut queues).len();
    for wanted in [1, 2, 4, 8, 16, 32] {
        assert_eq!(in_flight, wanted);
        let round = (0..in_flight).map(|_| {
            end(&mut queues, 0, Some(Reaction::Answer));
            drain(&mut queues).len()
        });
        in_flight = round.sum();
    }
}

#[test]
fn a_request_that_connects_takes_two_permits_if_files_are_scarce() {
    let mut queues = Queues::new(LIMITS).counting_connects(true);
    (0..100).for_each(|host| queues.push(host, ()));
    let connecting = drain(&mut queues);
    assert_eq!(connecting.len(), 7);
    for (host, ()) in connecting {
        queues.connected(host);
    }
    assert_eq!(drain(&mut queues).len(), 3);
}

fn limit(queues: &mut Queues<u32, ()>, attempts_per_second: Option<u32>, callbacks_in_flight: Option<u32>) {
    let quota = FireQuota {
        attempts_per_second,
        callbacks_in_flight,
    };
    let of = Arc::new(move |name: &str| if name == "a" { quota } else { FireQuota::default() });
    queues.set_quotas(Some(FireQuotas { of, led: (16, 64) }), Duration::ZERO);
}

#[test]
fn a_node_takes_its_part_of_a_quota_of_callbacks_in_flight() {
    let mut queues = Queues::new(DEFAULTS);
    limit(&mut queues, None, Some(37));
    (0..100).for_each(|host| queues.push_for(host, &owner("a", host), ()));
    assert_eq!(drain(&mut queues).len(), 10, "a quarter, rounded up");
    assert_eq!(hang(&mut queues, 100, &owner("b", 100), 50), 50);
    queues.finish(0);
    assert_eq!(drain(&mut queues).len(), 1);
    queues.set_quotas(None, Duration::ZERO);
    assert_eq!(drain(&mut queues).len(), 89);
}

#[test]
fn a_node_takes_its_part_of_a_rate_and_the_attempts_of_a_second_may_begin_together() {
    let mut queues = Queues::new(DEFAULTS);
    limit(&mut queues, Some(40), None);
    let mut begun_at = |at_ms: u64| {
        let (now, mut begun) = (Duration::from_millis(at_ms), 0);
        // The flow is idle after each attempt, and the namespace must be remembered even so.
        loop {
            queues.set_quotas(queues.quotas.clone(), now);
            if queues.waiting() == 0 {
                queues.push_for(1, &owner("a", 1), ());
            }
            if queues.pop_at(now).is_none() {
                return (begun, queues.next_turn(now).map(|at| at.as_millis()));
            }
            queues.finish(1);
            begun += 1;
        }
    };
    assert_eq!(begun_at(5_000), (10, Some(5_100)));
    assert_eq!(begun_at(5_099), (0, Some(5_100)));
    assert_eq!(begun_at(5_300), (3, Some(5_400)));
    assert_eq!(begun_at(60_000), (10, Some(60_100)));
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Push(u32),
    Pop,
    Finish(u32, Option<Reaction>),
}

fn step() -> impl Strategy<Value = Step> {
    let reactions = proptest::sample::select(vec![Reaction::Answer, Reaction::Silence, Reaction::RetryTimeout]);
    prop_oneof![
        3 => (0..24_u32).prop_map(Step::Push),
        4 => Just(Step::Pop),
        2 => (0..24_u32, proptest::option::of(reactions)).prop_map(|(flow, reaction)| Step::Finish(flow, reaction)),
    ]
}

mod long {
    use super::*;

    proptest! {
        /// Three namespaces, each with four hosts of two flows. The limits hold, each flow is served in order, a namespace without a
        /// permit gets a free one, and in the end every item has started once.
        #[test]
        fn laws_hold(steps in proptest::collection::vec(step(), 1..600)) {
            let mut queues = Queues::new(LIMITS);
            let (mut waiting, mut flying) = (vec![VecDeque::new(); 24], [0_usize; 24]);
            let of_space = |flying: &[usize; 24], flow: usize| flying[flow / 8 * 8..][..8].iter().sum::<usize>();
            for (n, step) in steps.into_iter().enumerate() {
                let free = LIMITS.in_flight_max - flying.iter().sum::<usize>();
                match step {
                    Step::Push(flow) => {
                        queues.push_for(flow, &owner(&(flow / 8).to_string(), flow / 2), n);
                        waiting[flow as usize].push_back(n);
                    }
                    Step::Pop => if let Some((flow, item)) = queues.pop() {
                        prop_assert_eq!(waiting[flow as usize].pop_front(), Some(item));
                        prop_assert!(of_space(&flying, flow as usize) < 3 * free);
                        flying[flow as usize] += 1;
                    } else {
                        let is_left_out = |flow: usize| !waiting[flow].is_empty() && of_space(&flying, flow) == 0;
                        prop_assert!(free == 0 || !(0..24).any(is_left_out));
                    },
                    Step::Finish(flow, reaction) if flying[flow as usize] > 0 => {
                        flying[flow as usize] -= 1;
                        end(&mut queues, flow, reaction);
                    }
                    Step::Finish(..) => {}
                }
                prop_assert!(flying.iter().all(|count| *count <= LIMITS.in_flight_per_target_max));
                prop_assert_eq!(queues.in_flight(), flying.iter().sum::<usize>());
                prop_assert_eq!(queues.waiting(), waiting.iter().map(VecDeque::len).sum::<usize>());
            }
            for (flow, count) in (0..).zip(flying) {
                (0..count).for_each(|_| queues.finish(flow));
            }
            while let Some((flow, item)) = queues.pop() {
                prop_assert_eq!(waiting[flow as usize].pop_front(), Some(item));
                queues.finish(flow);
            }
            prop_assert!(waiting.iter().all(VecDeque::is_empty) && queues.ready.is_empty());
        }
    }
}
