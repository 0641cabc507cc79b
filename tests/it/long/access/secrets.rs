//! On a node without tokens, only its own account and root get at secrets.

use std::os::unix::process::CommandExt;
use std::process::Command;

use hyper::Method;
use serde_json::{Value, json};

use crate::harness::client::Client;
use crate::harness::command::ends;
use crate::harness::eventually;
use crate::harness::namespace::not_run;
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;

const NOBODY: u32 = 65_534;
const URL: &str = "http://127.0.0.1:9/pay?token=url-secret";
const WAYS_TO_SECRETS: [(Method, &str, &str); 7] = [
    (Method::GET, "/v1/export", ""),
    (Method::GET, "/v1/export/limits", ""),
    (Method::GET, "/v1/backup", ""),
    (Method::POST, "/v1/backup/log", "{}"),
    (Method::GET, "/v1/secrets/worker", ""),
    (Method::POST, "/v1/tokens", r#"{"name":"mine","scope":"write"}"#),
    (
        Method::POST,
        "/v1/tasks:bulk",
        r#"{"action":"update","dry_run":true,"filter":{},"update":{"from":"http://127.0.0.1:9","to":"http://127.0.0.1:10","send_secrets":true}}"#,
    ),
];

/// Starts a node with the task `pay`, whose URL has a secret.
async fn start(place: &Place) -> Node {
    let node = place.node().set("groups", 1).start().await;
    let task = json!({"schedule": {"after": "1h"}, "callback": {"url": URL}});
    send(&mut node.client(), Method::PUT, "/v1/tasks/pay", &task.to_string()).await;
    node
}

fn through_proxy(node: &Node) -> Client {
    node.client().with_header("x-forwarded-for", "192.0.2.7")
}

async fn send(client: &mut Client, method: Method, path: &str, body: &str) -> (u16, String) {
    let reply = client.request(method, path, body.to_owned()).await.expect("a response");
    (reply.status.as_u16(), String::from_utf8_lossy(&reply.body).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxys_client_is_refused_what_the_owner_gets() {
    let place = Place::new();
    let node = start(&place).await;

    for (method, path, body) in WAYS_TO_SECRETS {
        let (status, text) = send(&mut through_proxy(&node), method.clone(), path, body).await;
        assert!(status == 403 && text.contains("access to secrets"), "{path}: {text}");

        let (status, text) = send(&mut node.client(), method, path, body).await;
        assert!(status < 300, "{path}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_account_reads_tasks_but_no_secrets() {
    if !rustix::process::geteuid().is_root() {
        return not_run("a request from another account", "needs root");
    }
    let place = Place::new();
    let node = start(&place).await;
    let get = |path: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sq", "--noproxy", "*", &format!("http://{}{path}", node.address())]);
        let output = curl
            .uid(NOBODY)
            .gid(NOBODY)
            .current_dir("/")
            .output()
            .expect("curl runs");
        String::from_utf8(output.stdout).expect("UTF-8")
    };

    assert!(get("/v1/tasks/pay").contains("?token=***"));
    assert!(get("/v1/export").contains("access to secrets"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_reads_the_secret_in_a_url() {
    let place = Place::new();
    let node = start(&place).await;

    for path in [
        "/v1/tasks/pay",
        "/v1/tasks",
        "/xcron/queryTask?task_id=pay",
        "/tasks/pay",
    ] {
        let (_, whole) = send(&mut node.client(), Method::GET, path, "").await;
        let (_, masked) = send(&mut through_proxy(&node), Method::GET, path, "").await;
        assert!(whole.contains("url-secret"), "{path}: {whole}");
        assert!(
            masked.contains("token=***") && !masked.contains("url-secret"),
            "{path}: {masked}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxys_client_keeps_what_leads_to_no_secret() {
    let place = Place::new();
    let node = start(&place).await;

    for (method, path, body) in [
        (Method::PATCH, "/v1/tasks/pay", r#"{"name":"Payout"}"#),
        (Method::PUT, "/v1/namespaces/shop", r#"{"pending":10}"#),
        (Method::GET, "/v1/audit", ""),
        (Method::GET, "/v1/tokens", ""),
    ] {
        let (status, text) = send(&mut through_proxy(&node), method, path, body).await;
        assert!(status < 300, "{path}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_gets_at_secrets_through_a_proxy() {
    let place = Place::new();
    let node = start(&place).await;
    let token = ends(
        &format!("token operator --data {}", place.data().display()),
        0,
        "xcron_",
    );

    let mut client = through_proxy(&node).with_token(token.trim());

    assert!(
        send(&mut client, Method::GET, "/v1/export", "")
            .await
            .1
            .contains("url-secret")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_callback_to_its_own_node_gets_no_secrets() {
    let place = Place::new();
    let node = start(&place).await;
    let call = json!({"callback": {"url": format!("http://{}/v1/export", node.address()), "method": "GET"}});

    let (_, text) = send(
        &mut through_proxy(&node),
        Method::POST,
        "/v1/callbacks:test",
        &call.to_string(),
    )
    .await;

    assert!(text.contains("http_403") && !text.contains("url-secret"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_moves_the_secret_in_a_url_to_another_host() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = start(&place).await;
    let mut request =
        json!({"action": "update", "filter": {}, "update": {"from": "http://127.0.0.1:9", "to": sink.url("")}});

    for (mut client, is_moved) in [(through_proxy(&node), false), (node.client(), true)] {
        let mut post = async |body: &Value| -> Value {
            let (_, text) = send(&mut client, Method::POST, "/v1/tasks:bulk", &body.to_string()).await;
            serde_json::from_str(&text).expect("JSON")
        };
        request["dry_run"] = json!(true);
        request["confirm"] = Value::Null;
        request["confirm"] = post(&request).await["confirm"].take();
        request["dry_run"] = json!(false);
        let operation = post(&request).await;

        let path = format!("/v1/operations/{}", operation["id"].as_str().expect("an operation"));
        eventually("the move has ended", async || {
            let (_, text) = send(&mut node.client(), Method::GET, &path, "").await;
            (!text.contains(r#""running""#)).then_some(())
        })
        .await;
        let (_, task) = send(&mut node.client(), Method::GET, "/v1/tasks/pay", "").await;
        assert_eq!(!task.contains(URL), is_moved, "{task}");
    }
}
