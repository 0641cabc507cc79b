//! `/v1/cluster`.

use super::*;

#[tokio::test]
async fn the_cluster_status_is_json() {
    let (app, _readiness) = app_with(FakeTasks::default());
    let answer = get(&app, "/v1/cluster").await;
    assert_eq!(answer.status, StatusCode::OK);
    assert_eq!(answer.headers[CONTENT_TYPE], "application/json");
    assert_eq!(
        answer.text,
        format!(
            r#"{{"cluster":"{}","problems":[],"copies_wanted":3,"nodes":[],"groups":[]}}"#,
            "c".repeat(32)
        )
    );
}

#[tokio::test]
async fn a_drain_succeeds_or_returns_a_problem() {
    let (app, _readiness) = app_with(FakeTasks::default());
    for (call, status, code) in [
        ("a:drain", StatusCode::ACCEPTED, None),
        ("b:drain", StatusCode::NOT_FOUND, Some("node_not_found")),
        ("alone:drain", StatusCode::CONFLICT, Some("node_alone")),
        (
            "silent:drain",
            StatusCode::SERVICE_UNAVAILABLE,
            Some("node_unreachable"),
        ),
        ("a", StatusCode::NOT_FOUND, Some("not_found")),
        ("a:stop", StatusCode::NOT_FOUND, Some("not_found")),
    ] {
        let request = request(Method::POST, &format!("/v1/cluster/nodes/{call}"));
        let answer = send(&app, request.body(Body::empty()).expect("a request")).await;
        assert_eq!(answer.status, status, "{call}: {}", answer.text);
        if let Some(code) = code {
            assert_eq!(answer.json()["code"], code, "{call}");
            assert_eq!(answer.headers[CONTENT_TYPE], "application/problem+json");
        }
    }
}

#[tokio::test]
async fn only_a_dead_node_is_removed() {
    let (app, _readiness) = app_with(FakeTasks::default());
    for (node, status, part) in [
        ("a", StatusCode::ACCEPTED, r#"{"removed":true}"#),
        ("alive", StatusCode::CONFLICT, "node_alive"),
        ("b", StatusCode::NOT_FOUND, "node_not_found"),
    ] {
        let request = request(Method::DELETE, &format!("/v1/cluster/nodes/{node}"));
        let answer = send(&app, request.body(Body::empty()).expect("a request")).await;
        assert!(
            answer.status == status && answer.text.contains(part),
            "{node}: {}",
            answer.text
        );
    }
}

#[tokio::test]
async fn fewer_replicas_are_answered_with_a_warning() {
    let answer = set_replicas(r#"{"replicas":1}"#).await.json();
    let warning = answer["warning"].as_str().unwrap_or_default();
    assert!(warning.contains("from 3 to 1"), "{answer}");
}

#[tokio::test]
async fn a_held_clock_is_accepted_once() {
    let (app, _readiness) = app_with(FakeTasks::default());
    for (status, field) in [(StatusCode::OK, "moved_ms"), (StatusCode::CONFLICT, "code")] {
        let request = request(Method::POST, "/v1/clock/accept");
        let answer = send(&app, request.body(Body::empty()).expect("a request")).await;
        assert_eq!(answer.status, status, "{}", answer.text);
        assert!(!answer.json()[field].is_null(), "{}", answer.text);
    }
}

async fn set_replicas(body: &'static str) -> Answer {
    let (app, _readiness) = app_with(FakeTasks::default());
    let request = request(Method::PUT, "/v1/cluster/replicas").body(body.into());
    send(&app, request.expect("a request")).await
}

#[tokio::test]
async fn replicas_must_be_odd_or_null() {
    for (body, answer) in [
        (r#"{"replicas":5}"#, r#"{"replicas":5}"#),
        (r#"{"replicas":null}"#, r#"{"replicas":null}"#),
    ] {
        let answered = set_replicas(body).await;
        assert_eq!((answered.status, answered.text.as_str()), (StatusCode::OK, answer));
    }
    for body in [
        "",
        "{",
        "{}",
        "5",
        r#"{"replicas":4}"#,
        r#"{"replicas":0}"#,
        r#"{"replicas":9}"#,
        r#"{"copies":3}"#,
    ] {
        let response = set_replicas(body).await;
        assert_eq!(response.status, StatusCode::BAD_REQUEST, "{body}");
        assert_eq!(response.json()["errors"][0]["pointer"], "/replicas", "{body}");
    }
    let refused = set_replicas(r#"{"replicas":7}"#).await;
    assert_eq!(refused.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(refused.text.contains("no leader"), "{}", refused.text);
}
