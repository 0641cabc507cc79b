//! Days, weeks and months keep their local time, and a stored interval of 24-hour days stays what it is.

use hyper::Method;
use serde_json::{Value, json};

use super::{Node, URL, task};

const BERLIN: &str = "Europe/Berlin";
/// Berlin's clocks go forward two days later.
const START: &str = "2027-03-26T08:00:00.000Z";
const NINE_IN_SUMMER: &str = "2027-04-09T07:00:00.000Z";
const TEN_IN_SUMMER: &str = "2027-04-09T08:00:00.000Z";

fn in_berlin(every: &str) -> Value {
    task(&json!({"every": every, "timezone": BERLIN, "start_at": "2027-03-26 09:00"}))
}

async fn explanation(node: &Node, language: &str) -> Value {
    let path = format!("/v1/tasks/t/explain?language={language}");
    node.send(Method::GET, &path, &Value::Null).await.1
}

async fn second_run(node: &Node) -> Value {
    explanation(node, "en").await["next"][1]["at"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_other_friday_stays_at_nine() {
    let node = Node::start();
    node.create(&["--every", "2w", "--start-at", "2027-03-26 09:00", "--tz", BERLIN]);
    assert_eq!(node.task().await["next_due_at"], START);

    node.must(&["task", "skip-next", "t"]);
    assert_eq!(node.task().await["next_due_at"], NINE_IN_SUMMER);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interval_is_explained_in_both_languages() {
    let node = Node::start();
    node.post(&in_berlin("2w")).await;

    for (language, sentence) in [
        (
            "en",
            "every 2 weeks on Friday at 09:00 (Europe/Berlin), counted from 2027-03-26",
        ),
        ("zh", "从 2027-03-26 起，每 2 周的周五，09:00（Europe/Berlin）"),
    ] {
        let explanation = explanation(&node, language).await;
        assert!(explanation.to_string().contains(sentence), "{explanation}");
        assert_eq!(explanation["next"][1]["local"], "2027-04-09 09:00:00 +02:00 Fri");
    }
}

#[test]
fn months_need_a_start() {
    let (code, text) = Node::start().run_in("UTC", &["task", "create", "--every", "1mo", "--to", URL]);
    assert!(code == 2 && text.contains("--start-at"), "{code}: {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_interval_survives_every_repetition_and_an_export() {
    let listed = json!({"any": [{"every": "2w", "timezone": BERLIN}], "start_at": START});
    for (task, second) in [
        (in_berlin("2w"), NINE_IN_SUMMER),
        (in_berlin("1mo"), "2027-04-26T07:00:00.000Z"),
        (task(&listed), NINE_IN_SUMMER),
    ] {
        let node = Node::start();
        node.post(&task).await;
        node.repeat(&task).await;

        let copy = node.moved();
        copy.repeat(&task).await;
        assert_eq!(second_run(&copy).await, second, "{task}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_days_of_24_hours_survive_every_repetition_and_an_export() {
    let node = Node::start();
    node.post(&in_berlin("336h")).await;
    node.repeat(&in_berlin("2w")).await;

    let copy = node.moved();
    copy.repeat(&in_berlin("14d")).await;
    assert_eq!(second_run(&copy).await, TEN_IN_SUMMER);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_day_has_24_hours_in_an_export_of_the_first_version() {
    let schedule = json!({"every": "14d", "timezone": BERLIN, "anchor": START, "start_at": START});
    let state = json!({"life": "pending", "revision": 1, "created_at": "2026-12-01T00:00:00Z", "next_due_at": START});

    let node = Node::start();
    node.import(&json!({"v": 1, "task": task(&schedule), "state": state}).to_string());
    assert_eq!(second_run(&node).await, TEN_IN_SUMMER);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_of_the_interval_switches_between_hours_and_days() {
    let node = Node::start();
    node.post(&in_berlin("336h")).await;

    for (every, second) in [("2w", NINE_IN_SUMMER), ("336h", TEN_IN_SUMMER)] {
        node.must(&["task", "update", "t", "--every", every]);
        assert_eq!(second_run(&node).await, second, "{every}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn days_survive_a_client_that_writes_them_back_in_milliseconds() {
    let node = Node::start();
    node.post(&in_berlin("2w")).await;

    let mut read = node.task().await;
    read["schedule"]["every"] = "1209600000ms".into();
    assert_eq!(node.send(Method::PUT, "/v1/tasks/t", &read).await.0, 200);
    assert_eq!(second_run(&node).await, NINE_IN_SUMMER);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_zone_keeps_the_local_time() {
    let node = Node::start();
    node.post(&in_berlin("1mo")).await;

    node.must(&["task", "update", "t", "--tz", "Asia/Tokyo"]);
    assert_eq!(node.task().await["next_due_at"], "2027-03-26T00:00:00.000Z");
}
