//! Fires to a target whose name is not resolved yet: they wait, take no place, and use no attempt.

use super::*;
use xcron_core::task;

#[tokio::test(flavor = "multi_thread")]
async fn a_fire_that_waits_for_a_name_has_no_place_and_no_claim() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    for delivery in [task::Delivery::AtLeastOnce, task::Delivery::AtMostOnce] {
        let id = format!("{delivery:?}").to_lowercase();
        let mut definition = fixture.task(&id, 0, "nameless");
        definition.delivery = delivery;
        create(&router, &id, definition).await;
    }
    create(&router, "ok", fixture.task("ok", 600, "ok")).await;
    assert_eq!(settled(&router, "ok").await.counts.delivered, 1);
    wait_until("the dispatcher is idle", || node.dispatcher.load() == (0, 0)).await;
    assert_eq!(
        fixture.targets.attempts.lock().len(),
        1,
        "nothing was sent to the other target"
    );
    for id in ["atleastonce", "atmostonce"] {
        let state = read(&router, id).await.expect("there").state;
        assert_eq!((state.claimed(), state.counts.failed), (None, 0), "{id}");
    }
    fixture.targets.is_named.store(true, Ordering::SeqCst);
    for id in ["atleastonce", "atmostonce"] {
        let state = settled(&router, id).await;
        assert_eq!((state.counts.delivered, state.outcomes[0].attempts), (1, 1), "{id}");
    }
    stop(node).await;
}
