//! Plays three nodes with backlogs against one ledger, a millisecond at a time.

use std::collections::VecDeque;

use super::*;

const START_MS: u64 = 20_000;
const THREE_AT_ONCE: Pace = Pace {
    rate: None,
    concurrency: Some(3),
};

#[derive(Default)]
struct Node {
    /// The due time of each waiting run.
    backlog: VecDeque<u64>,
    ends_ms: Vec<u64>,
    ask_at_ms: u64,
}

/// Returns the nodes in the order in which their 200 runs each were granted, and how long that took in milliseconds.
fn drain(pace: Pace, run_ms: u64, due_ms: impl Fn(NodeId, u64) -> u64) -> (Vec<NodeId>, u64) {
    let mut ledger = FlowLedger::new(0);
    let mut nodes = [0, 1, 2].map(|id| Node {
        backlog: (0..200).map(|run| due_ms(id, run)).collect(),
        ..Node::default()
    });

    let mut order = Vec::new();
    for now_ms in START_MS..1_000_000 {
        for (id, node) in (0..).zip(&mut nodes) {
            let has_ended = node.ends_ms.extract_if(.., |end_ms| *end_ms <= now_ms).count() > 0;
            if now_ms < node.ask_at_ms && !(has_ended && pace.concurrency.is_some()) {
                continue;
            }

            let ask = Ask {
                wanted: node.backlog.len().try_into().expect("few"),
                held: node.ends_ms.len().try_into().expect("few"),
                last_ago_us: None,
            };
            let oldest_ms = node.backlog.front().copied().unwrap_or(u64::MAX);
            let grant = ledger.grant_by_age(id, ask, oldest_ms, pace, now_ms * 1_000);

            node.ask_at_ms = now_ms + grant.again_us / 1_000;
            for _ in node.backlog.drain(..grant.count as usize) {
                node.ends_ms.push(now_ms + run_ms);
                order.push(id);
            }
        }

        let running: usize = nodes.iter().map(|node| node.ends_ms.len()).sum();
        assert!(pace.concurrency.is_none_or(|most| running <= most as usize));
        if order.len() == 600 {
            return (order, now_ms - START_MS);
        }
    }
    panic!("only {} runs were granted", order.len());
}

fn runs_of(node: NodeId, order: &[NodeId]) -> usize {
    order.iter().filter(|id| **id == node).count()
}

#[test]
fn the_node_with_the_oldest_runs_goes_first_although_another_asked_first() {
    let rate = |text: &str| Pace {
        rate: text.parse().ok(),
        concurrency: None,
    };
    for pace in [THREE_AT_ONCE, rate("1/s"), rate("20/s")] {
        let (order, _) = drain(pace, 600, |node, _| if node == 2 { 0 } else { 5_000 });
        assert_eq!(runs_of(2, &order[..210]), 200, "{pace:?}");
    }
}

#[test]
fn nodes_with_equally_old_runs_take_turns() {
    let (order, _) = drain(THREE_AT_ONCE, 600, |_, _| 0);
    for node in 0..3 {
        assert!(runs_of(node, &order[..60]) >= 15, "{order:?}");
    }
}

#[test]
fn handovers_cost_quick_runs_less_than_a_tenth_of_their_slots() {
    let (_, took_ms) = drain(THREE_AT_ONCE, 20, |node, run| (3 * run + node) * 1_000);
    assert!(took_ms < 4_400, "{took_ms}");
}

#[test]
fn no_slot_is_kept_for_a_node_that_has_stopped_asking() {
    let mut ledger = FlowLedger::new(0);
    let mut granted = |node, oldest_ms, after_ms: u64| {
        let ask = Ask {
            wanted: 9,
            held: 0,
            last_ago_us: None,
        };
        ledger
            .grant_by_age(node, ask, oldest_ms, THREE_AT_ONCE, (START_MS + after_ms) * 1_000)
            .count
    };

    assert_eq!([granted(1, 5_000, 0), granted(2, 0, 0)], [3, 0]);
    assert_eq!([granted(1, 5_000, 100), granted(1, 5_000, 300)], [0, 3]);
}
