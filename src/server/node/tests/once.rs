//! At-most-once tasks: one attempt, whatever its result, and even if its node fails.

use super::*;
use xcron_core::reason::Reason;
use xcron_core::task::{Delivery, Verdict};

fn at_most_once(fixture: &Fixture, id: &str, path: &str) -> Definition {
    Definition {
        delivery: Delivery::AtMostOnce,
        ..fixture.task(id, 0, path)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_attempt_is_made_whatever_the_answer() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    for path in ["ok", "never", "second", "gone"] {
        create(&router, path, at_most_once(&fixture, path, path)).await;
    }
    for (id, delivered, failed) in [("ok", 1, 0), ("never", 0, 1), ("second", 0, 1), ("gone", 0, 1)] {
        let state = settled(&router, id).await;
        assert_eq!(
            (state.counts.delivered, state.counts.failed, state.counts.skipped),
            (delivered, failed, 0),
            "{id}"
        );
        assert_eq!((state.live.len(), state.outcomes[0].attempts), (0, 1), "{id}");
    }
    assert_eq!(fixture.targets.attempts.lock().len(), 4);
    stop(node).await;
}

#[test]
fn an_at_most_once_attempt_is_not_repeated_after_a_restart() {
    let fixture = Fixture::new();
    let process = || tokio::runtime::Runtime::new().expect("threads are to be had");
    let first = process();
    let cut_short = first.block_on(async {
        let (node, router) = fixture.start().await;
        create(&router, "t", at_most_once(&fixture, "t", "hang")).await;
        fixture.wait_for_attempts(1).await;
        (node, router)
    });
    // All work of the process ends here, including the attempt.
    first.shutdown_timeout(Duration::from_secs(10));
    drop(cut_short);
    process().block_on(async {
        let (node, router) = fixture.start().await;
        let state = settled(&router, "t").await;
        let outcome = &state.outcomes[0];
        assert_eq!(
            (state.counts.skipped, outcome.verdict, outcome.reason, outcome.is_sent),
            (1, Verdict::Skipped, Reason::Unknown, true)
        );
        assert_eq!(fixture.targets.attempts.lock().len(), 1, "it may have been delivered");
        stop(node).await;
    });
}
