//! What the forms of the pages do, as the API and the target see it.

use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use super::{call, page, shows, submit, value_of};
use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::sink::Sink;

#[tokio::test(flavor = "multi_thread")]
async fn forms_do_what_they_say_and_no_more() {
    let (cluster, sink) = (Cluster::start(1).await, Sink::start().await);
    let mut browser = cluster.client(0).with_cookies("");
    edit(&mut browser, &sink).await;
    test_call(&mut browser, &sink).await;
    bulk(&mut browser, &sink).await;
    limits(&mut browser).await;
    let made = call(
        &mut browser,
        Method::POST,
        "/v1/tokens",
        json!({"name": "shop", "scope": "write", "namespace": "shop"}),
    )
    .await;
    let mut shop = cluster.client(0).with_token(made["token"].as_str().expect("a text"));
    shows(&mut shop, "/tasks/t2", "Runs once").await;
    let (foreign, _) = submit(&mut shop, "/tasks/t2?namespace=default", &[("do", "delete")]).await;
    assert_eq!(foreign.status, StatusCode::FORBIDDEN, "its own t2 is not meant");
    let mut chinese = cluster.client(0).with_cookies("xcron_language=zh");
    shows(
        &mut chinese,
        "/new?kind=cron&value=30+2+*+*+*&timezone=Europe/Berlin",
        "时钟将拨快",
    )
    .await;
    shows(&mut chinese, "/tasks/order", "任务已结束").await;
}

async fn test_call(browser: &mut Client, sink: &Sink) {
    let fields = [("do", "test"), ("url", &sink.url("/fail")), ("headers", "x-a: b")];
    let shown = submit(browser, "/new", &fields).await.0.text();
    assert!(shown.contains("Failed after") && shown.contains("HTTP 500"), "{shown}");
    assert_eq!(sink.arrivals().last().expect("one").headers["x-a"], "b");
    shows(browser, "/failed", "No open failures").await;
}

/// The URL of a task that has failed is corrected. That does not start its schedule again.
async fn edit(browser: &mut Client, sink: &Sink) {
    let once = json!({"max_attempts": 1, "initial_delay": "5s", "factor": 3.0, "max_delay": "10m", "jitter": "20%"});
    let task = |path| {
        let callback = json!({"url": sink.url(path), "body": {}});
        json!({"schedule": {"after": "1s"}, "callback": callback, "retry": once, "delivery": "at_least_once"})
    };
    call(browser, Method::PUT, "/v1/tasks/order", task("/fail")).await;
    shows(browser, "/failed", "/tasks/order").await;
    shows(browser, "/?namespace=other", "Namespace default needs attention").await;
    let mut send = async |path, compared: &str| {
        let fields = [
            ("do", "save"),
            ("revision", "1"),
            ("compared", compared),
            ("text", &task(path).to_string()),
        ];
        submit(browser, "/tasks/order/edit", &fields).await.0
    };
    let shown = send("/ok", "").await.text();
    assert!(
        shown.contains("callback.url") && shown.matches("<ins>").count() == 1,
        "{shown}"
    );
    let compared = value_of(&shown, "compared");
    assert_eq!(
        send("/unseen", compared).await.status,
        StatusCode::OK,
        "it is compared first"
    );
    assert_eq!(send("/ok", compared).await.status, StatusCode::SEE_OTHER);
    assert_eq!(send("/gone", "").await.status, StatusCode::PRECONDITION_FAILED);
    let stored = call(browser, Method::GET, "/v1/tasks/order", Value::Null).await;
    assert_eq!(stored["status"], "finished");
    let dry_run = shows(browser, "/retry", "/tasks/order").await;
    assert_eq!(sink.of("order").len(), 1);
    let (_, form) = dry_run.split_once("retry-preview").expect("the confirmation form");
    submit(browser, "/retry", &[("until", value_of(form, "until"))]).await;
    assert_eq!(sink.wait_for("order", 2).await[1].path, "/ok");
}

async fn bulk(browser: &mut Client, sink: &Sink) {
    let task = |number: u32| {
        json!({"id": format!("t{number}"), "labels": {"odd": (number % 2).to_string()},
        "schedule": {"at": "2100-01-01T00:00:00Z"}, "callback": {"url": sink.url("/ok")}})
    };
    for path in ["/v1/tasks:batch", "/v1/tasks:batch?namespace=shop"] {
        call(browser, Method::POST, path, (0..100).map(task).collect()).await;
    }
    shows(
        browser,
        "/new?kind=at&value=2100-01-01T00:00:00Z",
        "other tasks are due in the same second",
    )
    .await;
    let (list, mut fields) = (
        "/selection?namespace=shop",
        vec![("scope", "matching"), ("action", "delete"), ("label", "odd=1")],
    );
    let review = format!("{list}&scope=matching&action=delete&label=odd%3D1");
    let dry_run = page(browser, &review).await.text();
    let count = value_of(&dry_run, "count");
    fields.extend([("confirm", value_of(&dry_run, "confirm")), ("count", count)]);
    assert_eq!(submit(browser, list, &fields).await.0.status, StatusCode::BAD_REQUEST);
    // The clock has moved on since the dry run, which did not count this one.
    tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    call(browser, Method::POST, "/v1/tasks?namespace=shop", task(101)).await;
    fields.push(("typed", count));
    let (_, operation) = submit(browser, list, &fields).await;
    assert!(
        shows(browser, &operation, "class=\"done\"")
            .await
            .contains("<dd id=\"changed\">50</dd>")
    );
    for (path, status) in [
        ("/tasks/t1?namespace=shop", 404),
        ("/tasks/t2?namespace=shop", 200),
        ("/tasks/t1", 200),
    ] {
        assert_eq!(page(browser, path).await.status, status, "{path}");
    }
}

async fn limits(browser: &mut Client) {
    let (wrong, _) = submit(
        browser,
        "/flows",
        &[("do", "set"), ("name", "bank"), ("concurrency", "many")],
    )
    .await;
    assert!(wrong.status.is_client_error() && wrong.text().contains("value=\"many\""));
    submit(
        browser,
        "/flows",
        &[("do", "set"), ("name", "bank"), ("concurrency", "7")],
    )
    .await;
    shows(browser, "/flows", "7 concurrent").await;
    submit(browser, "/flows", &[("do", "pause"), ("name", "bank")]).await;
    shows(browser, "/", "bank is paused").await;
    submit(browser, "/namespaces", &[("name", "shop"), ("pending", "12345")]).await;
    submit(browser, "/namespaces", &[("name", "shop"), ("task_bytes", "900")]).await;
    shows(browser, "/namespaces", "12,345").await;
    let (made, _) = submit(
        browser,
        "/tokens",
        &[("name", "till"), ("scope", "write"), ("only", "shop")],
    )
    .await;
    assert!(made.text().contains("<code>xcron_"), "{}", made.text());
    assert!(
        !shows(browser, "/tokens", "<td>shop</td>")
            .await
            .contains("<code>xcron_")
    );
    submit(browser, "/tokens", &[("revoke", "till")]).await;
    shows(browser, "/audit?search=till", "DELETE /v1/tokens/till").await;
}
