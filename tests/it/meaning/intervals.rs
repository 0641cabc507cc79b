//! An interval counts from its start, and does not run before its anchor.

use hyper::Method;
use serde_json::json;

use super::{Node, task};

const START: &str = "2027-02-04T09:00:00.000Z";

#[tokio::test(flavor = "multi_thread")]
async fn an_interval_counts_from_its_start() {
    for schedule in [
        json!({"every": "1d", "start_at": START}),
        json!({"cron": "rate(1 day)", "start_at": START}),
        json!({"any": [{"every": "1d"}, {"cron": "0 0 1 6 *"}], "start_at": START}),
    ] {
        let node = Node::start();
        node.post(&task(&schedule)).await;
        assert_eq!(node.task().await["next_due_at"], START, "{schedule}");
        node.repeat(&task(&schedule)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interval_follows_a_new_start() {
    let node = Node::start();
    node.create(&["--every", "1d", "--start-at", START]);

    node.must(&["task", "update", "t", "--start-at", "2027-02-04T10:00:00Z"]);
    assert_eq!(node.task().await["next_due_at"], "2027-02-04T10:00:00.000Z");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_anchor_is_refused_only_if_a_run_would_precede_it() {
    let node = Node::start();
    for (schedule, wanted) in [
        (json!({"every": "14d", "anchor": START}), 422),
        (
            json!({"every": "14d", "anchor": START, "start_at": "2027-01-02T00:00:00Z"}),
            422,
        ),
        (json!({"every": "14d", "anchor": START, "start_at": START}), 200),
        (json!({"every": "60d", "anchor": START}), 200),
    ] {
        let (status, response) = node
            .send(Method::POST, "/v1/tasks?dry_run=true", &task(&schedule))
            .await;
        assert_eq!(status, wanted, "{schedule}: {response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_interval_keeps_its_due_times() {
    for (schedule, due) in [
        (json!({"every": "1d", "start_at": START}), "2027-02-05T00:00"),
        (json!({"cron": "rate(1 day)", "start_at": START}), "2027-02-05T00:00"),
        (json!({"every": "14d", "anchor": START}), "2027-01-07T09:00"),
    ] {
        let node = Node::start();
        node.store(&task(&schedule)).await;
        node.repeat(&task(&schedule)).await;

        let copy = node.moved();
        copy.repeat(&task(&schedule)).await;
        assert_eq!(copy.task().await["next_due_at"], format!("{due}:00.000Z"), "{schedule}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_does_not_say_that_a_run_vanishes_if_it_keeps_its_old_time() {
    let node = Node::start();
    node.apply_in("UTC", &task(&json!({"cron": "0 9 20 * *"})));
    node.must(&["clock", "advance", "--by", "9d"]);

    let (code, plan) = node.apply_in("UTC", &task(&json!({"cron": "0 9 5 * *"})));
    assert!(
        code == 0 && plan.contains("2027-02-05") && !plan.contains("2027-01-20"),
        "{plan}"
    );
}
