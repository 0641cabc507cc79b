//! Tests of the remembered progress: a node with an older copy of its data is refused and learns why, and progress is
//! stored before the answer is sent.

use super::*;
use xcron_types::id::Start;

fn at(counter: u64, nonce: u64, log: u64) -> Progress {
    Progress {
        start: Start { counter, nonce },
        log,
    }
}

fn node(net: &MemoryNet, id: NodeId, own: Progress) -> Node {
    let node = Node::new(net, id);
    *node.memory.own.lock() = own;
    node
}

#[tokio::test(start_paused = true)]
async fn an_older_copy_is_refused_and_learns_why_whichever_side_calls() {
    for own in [at(6, 60, 900), at(7, 71, 900), at(8, 80, 10)] {
        for calls in [1, 2] {
            let net = MemoryNet::default();
            let (copy, other) = (node(&net, 1, own), node(&net, 2, at(1, 1, 5)));
            let (memory, remembering) = (copy.memory.clone(), other.memory.clone());
            remembering.seen.lock().insert(1, (at(7, 70, 0), LogMark::default()));
            remembering.seen.lock().get(&1).expect("put").1.raise(500);
            let (copy, other) = (copy.start(), other.start());
            let answer = match calls {
                1 => copy.call(2, "who").await,
                _ => other.call(1, "who").await,
            };
            assert!(matches!(answer, Err(CallError::NotSent(_))), "{own:?}: {answer:?}");
            copy.counters.wait("superseded", 1).await;
            assert!(memory.is_superseded.load(Ordering::SeqCst), "{own:?}");
            assert!(!remembering.is_superseded.load(Ordering::SeqCst));
            assert_eq!(
                remembering.seen(1),
                at(7, 70, 500),
                "the remembered progress is unchanged"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn every_frame_updates_the_remembered_log_position() {
    let net = MemoryNet::default();
    let (one, two) = (node(&net, 1, at(3, 30, 100)), node(&net, 2, at(4, 40, 200)));
    let (of_one, of_two) = (one.memory.clone(), two.memory.clone());
    let (one, _two) = (one.start(), two.start());
    one.call(2, "who").await.expect("answered");
    assert_eq!((of_one.seen(2), of_two.seen(1)), (at(4, 40, 200), at(3, 30, 100)));
    of_one.own.lock().log = 150;
    of_two.own.lock().log = 250;
    one.call(2, "who").await.expect("answered");
    assert_eq!((of_one.seen(2), of_two.seen(1)), (at(4, 40, 250), at(3, 30, 150)));
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_progress_cannot_be_stored_gets_no_answer() {
    let net = MemoryNet::default();
    let (one, two) = (node(&net, 1, at(3, 30, 100)), node(&net, 2, at(4, 40, 200)));
    two.memory.is_full.store(true, Ordering::SeqCst);
    let (one, two) = (one.start(), two.start());
    assert!(one.call(2, "who").await.is_err());
    two.counters.wait("not_kept", 1).await;
}
