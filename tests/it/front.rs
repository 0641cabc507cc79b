//! What stands between a client and the API: reverse proxies, and callbacks that call a node.

mod nginx;

mod long {
    mod balancer;
}

use hyper::Method;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::harness::client::Client;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;
use crate::harness::node::Place;

fn operator_token(place: &Place) -> String {
    let token = ends(
        &format!("token operator --data {}", place.data().display()),
        0,
        "xcron_",
    );
    token.trim().to_owned()
}

async fn json_of(client: &mut Client, method: Method, path: &str, body: String) -> Value {
    let reply = client.request(method, path, body).await.expect("it answers");
    serde_json::from_slice(&reply.body).expect("JSON")
}

/// A task of the namespace `team` calls `deleteTask` of its node for a task of `default`. Returns how its fire ends.
async fn delete_by_callback(client: &mut Client, node: std::net::SocketAddr, id: &str) -> Value {
    let url = format!("http://{node}/xcron/deleteTask");
    let target = json!({"id": id, "schedule": {"after": "1h"}, "callback": {"url": url}});
    json_of(client, Method::POST, "/v1/tasks", target.to_string()).await;
    let callback = json!({"url": url, "body": {"task_id": id}});
    let task = json!({"schedule": {"after": "1s"}, "retry": "none", "callback": callback});
    let path = format!("/v1/tasks/{id}?namespace=team");
    json_of(client, Method::PUT, &path, task.to_string()).await;
    eventually("the fire has ended", async || {
        let task = json_of(client, Method::GET, &path, String::new()).await;
        Some(task["outcomes"].get(0)?["reason"].clone())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_callback_does_not_get_into_the_original_api_by_the_address_of_its_node() {
    let place = Place::new();
    let node = place.node().set("groups", 1).argument("--require-token");
    let node = node.set_text("compat_without_token", "127.0.0.0/8");
    let node = node.set_text("fire.allow_targets", "127.0.0.1").start().await;
    let mut operator = node.client().with_token(&operator_token(&place));
    assert_eq!(delete_by_callback(&mut operator, node.address(), "t").await, "http_401");
    node.client().query("t").await.done();
    node.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_may_call_an_open_node_until_there_are_teams() {
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;
    let mut client = node.client();
    assert_eq!(delete_by_callback(&mut client, node.address(), "a").await, "http_200");
    let token = json!({"name": "team", "scope": "write", "namespace": "team"});
    let token = json_of(&mut client, Method::POST, "/v1/tokens", token.to_string()).await;
    let mut team = node.client().with_token(token["token"].as_str().expect("a text"));
    eventually("the node knows the token", async || {
        let reply = team.request(Method::GET, "/v1/whoami", "").await.ok()?;
        reply.status.is_success().then_some(())
    })
    .await;
    assert_eq!(delete_by_callback(&mut client, node.address(), "b").await, "http_401");
    node.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_request_at_an_open_loopback_node_is_warned_of_in_the_log_and_by_doctor() {
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;
    let doctor = format!("doctor --listen 127.0.0.1:0 --data {}", place.data().display());
    let warning = |flags: &str| {
        let (_, found, _) = xcron(&format!("{doctor} {flags}"), &[]);
        found.lines().find(|line| line.contains(" proxy ")).map(str::to_owned)
    };
    assert_eq!(warning(""), None);
    assert!(warning("--trusted-proxies 127.0.0.1").is_some());
    for _ in 0..3 {
        let mut stream = TcpStream::connect(node.address()).await.expect("it listens");
        let request = b"GET /v1/tasks HTTP/1.0\r\nx-forwarded-for: 192.0.2.7\r\n\r\n";
        stream.write_all(request).await.expect("sent");
        stream.read_to_end(&mut Vec::new()).await.expect("an answer");
    }
    let found = eventually("doctor knows of it", async || warning("")).await;
    assert!(
        found.starts_with("warning") && found.contains("require_token"),
        "{found}"
    );
    assert_eq!(warning("--require-token"), None);
    let log = node.terminate().await.stderr;
    let is_warning = |line: &&str| line.contains("WARN") && line.contains("a proxy forwarded");
    assert_eq!(log.lines().filter(is_warning).count(), 1, "{log}");
}

#[test]
fn doctor_names_a_file_for_callbacks_that_cannot_be_used() {
    let place = Place::new();
    let file = place.path("junk");
    std::fs::write(&file, "neither PEM nor TOML").expect("writable");
    for flag in ["--fire-ca-file", "--fire-credentials-file"] {
        let (data, file) = (place.data(), file.display());
        let line = format!("doctor --listen 127.0.0.1:0 --data {} {flag} {file}", data.display());
        let (code, found, _) = xcron(&line, &[]);
        let is_named = |line: &str| line.starts_with("PROBLEM") && line.contains(&file.to_string());
        assert!(code == 1 && found.lines().any(is_named), "{found}");
    }
}
