//! Outcomes that a client is told of (`on_result`).

use super::*;
use xcron_core::task::{OnResult, Schedule, Trigger, Verdicts};

fn to(path: &str) -> OnResult {
    OnResult {
        url: format!("http://{path}.test/{path}"),
        when: Verdicts::TOLD.iter().map(|(_, verdict)| *verdict).collect(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_is_told_of_each_outcome_and_can_decline() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    let mut task = fixture.task("t", 0, "ok");
    task.callback.on_result = Some(to("gone"));
    create(&router, "t", task).await;
    let state = settled(&router, "t").await;
    let attempts = std::mem::take(&mut *fixture.targets.attempts.lock());
    let [(callback, _), (told, _)] = &attempts[..] else {
        panic!("{attempts:?}");
    };
    assert_eq!((told.trigger, &*told.url), (Trigger::Result, "http://gone.test/gone"));
    let body: serde_json::Value = serde_json::from_slice(&told.body).expect("JSON");
    assert_eq!(
        [&body["task"], &body["namespace"], &body["verdict"], &body["fire_id"]],
        ["t", "default", "delivered", &callback.fire_id.to_string()]
    );
    assert_eq!((state.counts.delivered, state.counts.failed), (1, 0));
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_hangs_delays_no_other_task() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    for n in 0..300 {
        let mut task = fixture.task("t", 0, "ok");
        task.callback.on_result = Some(to("hang"));
        create(&router, &format!("t{n}"), task).await;
    }
    create(&router, "last", fixture.task("last", 0, "ok")).await;
    assert_eq!(settled(&router, "last").await.counts.delivered, 1);
    let delivered = || {
        let attempts = fixture.targets.attempts.lock();
        attempts
            .iter()
            .filter(|(attempt, _)| attempt.trigger == Trigger::Schedule)
            .count()
    };
    wait_until("all runs are delivered", || delivered() >= 301).await;
    // How far below their target's limit the notifications are depends on how long they have hung.
    let hanging = fixture.targets.hanging();
    let limit = node.config.fire.in_flight_per_target_max as usize;
    assert!(hanging <= limit, "{hanging} of {limit}");
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_hangs_does_not_delay_its_own_task() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    let mut task = fixture.task("t", 0, "ok");
    task.schedule = Schedule::Every {
        interval_ms: 1_000,
        anchor_ms: None,
    };
    task.callback.on_result = Some(to("hang"));
    create(&router, "t", task).await;
    // Three fires, and the first of the calls that tell of them.
    fixture.wait_for_attempts(4).await;
    let state = read(&router, "t").await.expect("there").state;
    assert!(state.counts.delivered >= 2 && state.counts.skipped == 0, "{state:?}");
    stop(node).await;
}
