//! Responses in the history and success by body, from a real target to the API, the command line and the dashboard.

use std::convert::Infallible;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

const LOCKED: &str = "ledger is locked\u{1b}[2J<script>";

/// The URL of a target that responds with the status in the path, and with the request's body.
async fn mirror() -> String {
    async fn respond(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let response = Response::builder().status(&request.uri().path()[1..]);
        let body = request.into_body().collect().await.expect("a body").to_bytes();
        Ok(response.body(body.into()).expect("a status"))
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(respond)));
        }
    });
    url
}

/// Creates a task that is due at once, and waits an hour before any retry.
async fn create(client: &mut Client, id: &str, callback: Value, attempts: u16) {
    let retry = json!({"max_attempts": attempts, "initial_delay": "1h", "max_delay": "1h"});
    let task = json!({"id": id, "schedule": {"after": "1ms"}, "callback": callback, "retry": retry});
    let reply = client
        .request(Method::POST, "/v1/tasks", task.to_string())
        .await
        .expect("a reply");
    assert_eq!(reply.status, 201, "{}", reply.text());
}

/// The newest run in this array of the task's history, once there is one.
async fn newest(client: &mut Client, id: &str, array: &str) -> Value {
    eventually("a run", async || {
        let reply = client
            .request(Method::GET, &format!("/v1/tasks/{id}/fires"), "")
            .await
            .ok()?;
        let page: Value = serde_json::from_slice(&reply.body).ok()?;
        page[array].get(0).cloned()
    })
    .await
}

#[tokio::test]
async fn a_run_that_is_being_retried_shows_its_response_on_every_node_and_after_a_crash() {
    let (mut cluster, url) = (Cluster::start(3).await, mirror().await);
    let callback =
        json!({"url": format!("{url}/500"), "body_text": "key hush-1 is locked", "headers": {"x-api-key": "hush-1"}});
    create(&mut cluster.client(0), "t", callback, 2).await;
    let run = newest(&mut cluster.client(0), "t", "in_progress").await;
    assert_eq!((&run["status"], &run["attempts"]), (&json!("retrying"), &json!(1)));
    assert_eq!(
        run["log"][0]["response"],
        json!({"status": 500, "body": "key *** is locked", "truncated": false})
    );
    cluster.kill_all();
    cluster.heal().await;
    for node in 0..3 {
        assert_eq!(newest(&mut cluster.client(node), "t", "in_progress").await, run);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn success_if_fails_a_200_until_the_body_matches_and_notifies_of_it() {
    let (place, url, sink) = (Place::new(), mirror().await, Sink::start().await);
    let node = place.node().start().await;
    let (mut client, task) = (node.client(), format!("task --api {}", node.address()));
    let flags = format!(
        "--to {url}/200 --retry none --success-if /code=0,ok --on-result {}",
        sink.url("/ok")
    );
    ends(
        &format!(r#"{task} create --id t --after 1ms {flags} --body {{"code":500}}"#),
        0,
        "t",
    );
    let notified: Value = serde_json::from_slice(&sink.wait_for("t", 1).await[0].body).expect("JSON");
    assert_eq!(
        [&notified["reason"], &notified["http_status"]],
        [&json!("rejected"), &json!(200)]
    );
    // The notification's empty response is not checked.
    let notification = eventually("the notification's outcome", async || {
        Some(newest(&mut client, "t", "fires").await).filter(|run| run["trigger"] == "result")
    });
    assert_eq!(notification.await["verdict"], "delivered");
    ends(&format!("{task} history t --responses"), 0, "rejected (other_value)");
    ends(&format!("{task} explain t"), 0, "did not meet callback.success_if");

    ends(
        &format!(r#"{task} create --id u --after 1ms {flags} --body {{"code":"ok"}}"#),
        0,
        "u",
    );
    let notified: Value = serde_json::from_slice(&sink.wait_for("u", 1).await[0].body).expect("JSON");
    assert_eq!(notified["verdict"], "delivered");
}

#[tokio::test]
async fn the_command_line_and_the_dashboard_show_a_response_as_text() {
    let (place, url) = (Place::new(), mirror().await);
    let node = place.node().start().await;
    let (mut client, task) = (node.client(), format!("task --api {}", node.address()));
    for (id, attempts, array) in [("over", 1, "fires"), ("again", 2, "in_progress")] {
        create(
            &mut client,
            id,
            json!({"url": format!("{url}/500"), "body_text": LOCKED}),
            attempts,
        )
        .await;
        newest(&mut client, id, array).await;
        ends(
            &format!("{task} history {id} --responses"),
            0,
            r"| ledger is locked\u001b[2J<script>",
        );
        ends(
            &format!("{task} history {id} --responses -o json"),
            0,
            "ledger is locked",
        );
        let page = client
            .request(Method::GET, &format!("/tasks/{id}"), "")
            .await
            .expect("a page")
            .text();
        assert!(page.contains(r"<samp>ledger is locked\u001b[2J&#60;script"), "{page}");
    }
    ends(
        &format!("runs --failed --responses --api {}", node.address()),
        0,
        r"| ledger is locked\u001b[2J",
    );
    let (_, output, errors) = xcron(&format!("{task} history again -o json"), &[]);
    assert!(
        output.is_empty() && errors.contains("retrying, attempt 2 at"),
        "{output} {errors}"
    );
}

#[tokio::test]
async fn a_token_with_the_scope_read_sees_no_body() {
    let (place, url) = (Place::new(), mirror().await);
    let node = place.node().start().await;
    let mut admin = node.client();
    create(
        &mut admin,
        "t",
        json!({"url": format!("{url}/500"), "body_text": "private"}),
        1,
    )
    .await;
    for (scope, body) in [("read", Value::Null), ("write", json!("private"))] {
        let request = json!({"name": scope, "scope": scope}).to_string();
        let reply = admin
            .request(Method::POST, "/v1/tokens", request)
            .await
            .expect("a reply");
        let token: Value = serde_json::from_slice(&reply.body).expect("JSON");
        let mut client = node.client().with_token(token["token"].as_str().expect("a token"));
        let response = &newest(&mut client, "t", "fires").await["log"][0]["response"];
        assert_eq!(
            [&response["status"], &response["body"]],
            [&json!(500), &body],
            "{scope}"
        );
    }
}

#[tokio::test]
async fn a_task_overrides_the_setting() {
    let (place, url) = (Place::new(), mirror().await);
    let node = place.node().set_text("fire.capture", "never").start().await;
    for (id, status, capture, body) in [
        ("default", 500, Value::Null, Value::Null),
        ("own", 200, json!("always"), json!("{}")),
    ] {
        create(
            &mut node.client(),
            id,
            json!({"url": format!("{url}/{status}"), "capture": capture}),
            1,
        )
        .await;
        assert_eq!(
            newest(&mut node.client(), id, "fires").await["log"][0]["response"]["body"],
            body
        );
    }
}
