//! `If-Match` and `If-None-Match`, and the answers when a write is not done.

use super::*;

#[tokio::test]
async fn the_revision_to_replace_must_be_an_etag() {
    for tag in [
        "3",
        "W/\"3\"",
        "\"03\"",
        "\"x\"",
        "\"3\", \"4\"",
        "\"-1\"",
        "\"4294967296\"",
    ] {
        let answer = put(FakeTasks::default(), Some(tag), change()).await;
        assert_eq!(told(&answer), (400, json!("malformed")), "{tag}");
    }
}

#[tokio::test]
async fn a_put_checks_its_condition() {
    let absent = async |tasks, value| call(tasks, Method::PUT, "/t-1", Some(("if-none-match", value)), change()).await;
    assert_eq!(absent(FakeTasks::default(), "*").await.status, StatusCode::CREATED);
    assert_eq!(told(&absent(has(stored()), "*").await), (412, json!("exists")));
    assert_eq!(told(&absent(has(stored()), "\"7\"").await), (400, json!("malformed")));
    let outdated = put(has(stored()), Some("\"3\""), change()).await;
    assert_eq!(told(&outdated), (412, json!("outdated")));
    let none = put(FakeTasks::default(), Some("\"3\""), change()).await;
    assert_eq!(told(&none), (404, json!("task_not_found")));
    let mut gone = stored();
    gone.state.life = Life::Deleted;
    assert_eq!(told(&put(has(gone), None, change()).await), (409, json!("deleted")));
}

#[tokio::test]
async fn each_result_of_a_change_has_its_status() {
    let too_many = NotDone::TooMany {
        limit: "proposals_per_group",
        retry_after_ms: 1_500,
    };
    for (failed, status, code, about) in [
        (
            Failed::NotDone(NotDone::Unavailable("no leader".into())),
            503,
            "unavailable",
            "the task was not updated: no leader",
        ),
        (
            Failed::Unknown,
            504,
            "unknown",
            "the task may or may not have been updated",
        ),
        (
            Failed::NotDone(NotDone::DiskReserve),
            507,
            "disk_reserve",
            "nearly full",
        ),
        (
            Failed::NotDone(too_many),
            429,
            "too_many_requests",
            "proposals_per_group",
        ),
    ] {
        let answer = put(failing(failed), None, change()).await;
        assert_eq!(told(&answer), (status, json!(code)));
        assert!(answer.text.contains(about), "{}", answer.text);
        let advice = match status {
            504 => ("unknown", "same_request"),
            _ => ("not_done", "after"),
        };
        assert_eq!(
            (&answer.json()["certainty"], &answer.json()["retry"]),
            (&json!(advice.0), &json!(advice.1))
        );
        let retry = answer
            .headers
            .get("retry-after")
            .map(|value| value.to_str().expect("text"));
        assert_eq!(retry, (status == 429).then_some("2"));
    }
    let (app, _readiness) = app_with(FakeTasks::default());
    let none = get(&app, "/v1/tasks/t-2").await;
    assert_eq!(told(&none), (404, json!("task_not_found")));
    assert_eq!(
        (&none.json()["certainty"], &none.json()["retry"]),
        (&json!("not_done"), &json!("never"))
    );
    for id in ["%FF", "a%20b"] {
        let bad = get(&app, &format!("/v1/tasks/{id}")).await;
        assert_eq!(told(&bad), (400, json!("malformed")));
    }
}

#[tokio::test]
async fn a_change_to_a_past_instant_succeeds_only_as_a_repetition() {
    let past = json!({
        "schedule": {"at": "2026-02-28T23:00:00Z"},
        "callback": {"url": "http://127.0.0.1:9/hook", "body": {"n": 1}},
    });
    let fired = || {
        let mut fired = task("t-1", once(NOW_MS - 500 - 3_600_000, "http://127.0.0.1:9/hook"));
        fired.definition.callback.body = br#"{"n":1}"#.to_vec();
        fired.revision = 7;
        let mut over = view(fired, 0);
        (over.state.life, over.state.next_due_ms) = (Life::Finished, None);
        has(over)
    };
    for (tag, code) in [
        (None, (200, Value::Null)),
        (Some("\"6\""), (200, Value::Null)),
        (Some("\"2\""), (412, json!("outdated"))),
        (Some("\"7\""), (409, json!("finished"))),
    ] {
        assert_eq!(told(&put(fired(), tag, &past).await), code, "{tag:?}");
    }
    assert_eq!(told(&put(has(stored()), None, &past).await), (422, json!("past")));
    assert_eq!(
        told(&put(FakeTasks::default(), None, &past).await),
        (422, json!("past"))
    );
}
