//! Troubles that leave no overdue run behind, and the findings of a team beside a neighbour's backlog.

use hyper::Method;
use serde_json::json;

use crate::failures::{Setup, daily};
use crate::harness::eventually;

const ENDED: &str = "Task t no longer runs";

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_was_stopped_on_purpose_is_neither_reported_nor_resumed() {
    for path in ["/stop/", "/stop-gone/"] {
        let setup = Setup::new().await;
        setup.task("t", daily(), path).await;
        setup.advance("61m");
        assert!(!setup.get("/v1/health").await.contains(ENDED));

        setup.types("task resume t", 0, "");
        setup.advance("1d");
        assert_eq!(setup.sink.count(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn creates_with_a_revoked_token_are_reported_but_not_those_of_a_stranger() {
    let setup = Setup::new().await;
    let token = setup.types("token create checkout --scope write --namespace shop", 0, "");
    setup.types("token revoke checkout --namespace shop", 0, "");

    for (suffix, code, text) in [("x", 0, "no problems"), ("", 1, "still uses the revoked token")] {
        let bearer = format!("Bearer {}{suffix}", token.lines().next().expect("a token"));
        let mut client = crate::test_clock::client_of(&setup.node).with_header("authorization", &bearer);
        for _ in 0..3 {
            let reply = client.request(Method::POST, "/v1/tasks", "{}").await;
            assert_eq!(reply.expect("a response").status, 401);
            setup.advance("1m");
        }
        setup.types("check --strict --namespace shop", code, text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_neighbours_backlog_does_not_delay_the_failures_of_small_or_large_teams() {
    let setup = Setup::new().await;
    let task = |after: &str| json!({"schedule": {"after": after}, "callback": {"url": setup.sink.url("/fail/")}, "retry": "none"});
    for _ in 0..5 {
        for (namespace, after) in [("other", "1s"), ("large", "1d")] {
            let path = format!("/v1/tasks:batch?namespace={namespace}");
            setup.call(Method::POST, &path, vec![task(after); 500].into()).await;
        }
    }
    setup.advance("1s");

    for namespace in ["small", "large"] {
        let path = format!("/v1/tasks:batch?namespace={namespace}");
        setup.call(Method::POST, &path, vec![task("1s"); 15].into()).await;
        setup.advance("1s");

        let report = eventually("the group responds in time", async || {
            let report = setup.get(&format!("/v1/health?namespace={namespace}")).await;
            (!report.contains("1 of 1 groups")).then_some(report)
        })
        .await;
        assert!(report.contains(r#""open_failures":15"#), "{report}");
    }
}
