//! Who may do what on a real cluster: tokens are made on one node, and hold on all. TLS of the API, with the commands as its clients.

mod secrets;
mod secured;

use std::fs;

use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::harness::client::Client;
use crate::harness::cluster::{Cluster, free_address};
use crate::harness::command::xcron;
use crate::harness::eventually;
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;

const TASK: &str = r#"{"schedule":{"after":"1h"},"callback":{"url":"http://127.0.0.1:9/"}}"#;

/// Makes a token with this scope.
async fn make(client: &mut Client, token: Value) -> String {
    let reply = client.request(Method::POST, "/v1/tokens", token.to_string()).await;
    let reply = reply.expect("it answers");
    assert_eq!(reply.status, StatusCode::CREATED, "{}", reply.text());
    let made: Value = serde_json::from_slice(&reply.body).expect("JSON");
    made["token"].as_str().expect("a text").to_owned()
}

async fn status(client: &mut Client, method: Method, path: &str, body: &'static str) -> StatusCode {
    client.request(method, path, body).await.expect("it answers").status
}

/// The first status that is no 5xx. While leaders move back to a restarted node, it can be unready for a moment, and a
/// write's outcome can be unknown.
async fn settled_status(client: &mut Client, method: Method, path: &str) -> StatusCode {
    eventually(path, async || {
        let found = status(client, method.clone(), path, "").await;
        (!found.is_server_error()).then_some(found)
    })
    .await
}

/// Revokes a token and expects 200. A 404 is accepted only after a 5xx, because that request may have revoked the token.
async fn revoke(client: &mut Client, path: &str) {
    let first = status(client, Method::DELETE, path, "").await;
    if first.is_server_error() {
        let repeated = settled_status(client, Method::DELETE, path).await;
        assert!(matches!(repeated, StatusCode::OK | StatusCode::NOT_FOUND), "{repeated}");
    } else {
        assert_eq!(first, StatusCode::OK);
    }
}

/// Waits until every node answers a caller with this token so.
async fn everywhere(cluster: &Cluster, token: &str, wanted: StatusCode) {
    for index in 0..cluster.len() {
        let mut client = cluster.client(index).with_token(token);
        eventually(&format!("node {index} answers {wanted}"), async || {
            (status(&mut client, Method::GET, "/v1/whoami", "").await == wanted).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_holds_on_every_node_until_it_is_revoked() {
    let mut cluster = Cluster::start(3).await;
    let mut anybody = cluster.client(0);
    let reader = make(&mut anybody, json!({"name": "reader", "scope": "read"})).await;
    let biller = make(
        &mut anybody,
        json!({"name": "biller", "scope": "write", "namespace": "billing"}),
    )
    .await;
    let short = make(
        &mut anybody,
        json!({"name": "short", "scope": "admin", "expires_in": "1s"}),
    )
    .await;
    everywhere(&cluster, &reader, StatusCode::OK).await;
    everywhere(&cluster, &biller, StatusCode::OK).await;
    everywhere(&cluster, &short, StatusCode::UNAUTHORIZED).await;
    everywhere(&cluster, "xcron_forged", StatusCode::UNAUTHORIZED).await;

    // The scope, and the namespace.
    let (mut reads, mut bills) = (
        cluster.client(1).with_token(&reader),
        cluster.client(2).with_token(&biller),
    );
    assert_eq!(
        status(&mut reads, Method::POST, "/v1/tasks", TASK).await,
        StatusCode::FORBIDDEN
    );
    assert_eq!(
        status(&mut bills, Method::PUT, "/v1/tasks/invoice", TASK).await,
        StatusCode::CREATED
    );
    for (path, wanted) in [
        ("/v1/tasks/invoice", StatusCode::NOT_FOUND),
        ("/v1/tasks/invoice?namespace=billing", StatusCode::OK),
    ] {
        assert_eq!(status(&mut reads, Method::GET, path, "").await, wanted, "{path}");
    }
    for (path, wanted) in [
        ("/v1/tasks/invoice", StatusCode::OK),
        ("/v1/tasks/invoice?namespace=default", StatusCode::FORBIDDEN),
        ("/v1/cluster", StatusCode::FORBIDDEN),
        ("/v1/tokens", StatusCode::FORBIDDEN),
        ("/v1/events?type=activity", StatusCode::FORBIDDEN),
    ] {
        assert_eq!(status(&mut bills, Method::GET, path, "").await, wanted, "{path}");
    }

    assert_eq!(reads.count(r#"xcron_api_refusals_total{status="403"}"#).await, 1);

    // A node that demands tokens, in the same cluster.
    cluster.stop(1).await;
    let launch = cluster.launch_again(1).argument("--require-token");
    cluster.spawn_as(1, &launch);
    cluster.ready(1).await;
    let mut nobody = cluster.client(1);
    assert_eq!(
        status(&mut nobody, Method::GET, "/v1/tasks", "").await,
        StatusCode::UNAUTHORIZED
    );
    assert_eq!(
        status(&mut nobody, Method::GET, "/metrics", "").await,
        StatusCode::UNAUTHORIZED
    );
    assert_eq!(
        settled_status(&mut nobody, Method::GET, "/readyz").await,
        StatusCode::OK
    );
    everywhere(&cluster, &reader, StatusCode::OK).await;

    // An answer without an end ends with its token.
    let mut listens = cluster.client(2).with_token(&reader);
    let events = tokio::spawn(async move { listens.request(Method::GET, "/v1/events", "").await.map(drop) });
    revoke(&mut anybody, "/v1/tokens/reader").await;
    everywhere(&cluster, &reader, StatusCode::UNAUTHORIZED).await;
    eventually("the events end", async || events.is_finished().then_some(())).await;
    cluster.terminate().await;
}

/// A task of the namespace `billing` that has ended.
async fn ended_task(client: &mut Client) -> &'static str {
    let sink = Sink::start().await;
    let once = r#"{"schedule":{"after":"1s"},"callback":{"url":"URL"}}"#;
    let ended = "/v1/tasks/ended?namespace=billing";
    let once = once.replace("URL", &sink.url("/ok/x"));
    let reply = client.request(Method::PUT, ended, once).await.expect("it answers");
    assert_eq!(reply.status, StatusCode::CREATED, "{}", reply.text());
    eventually("it has ended", async || {
        let reply = client.request(Method::GET, ended, "").await.ok()?;
        reply.text().contains(r#""status":"finished""#).then_some(())
    })
    .await;
    ended
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_has_no_more_tasks_than_its_quota_and_changes_are_audited() {
    let cluster = Cluster::start(3).await;
    let mut client = cluster.client(0);
    let ended = ended_task(&mut client).await;
    let quota = r#"{"pending":10}"#;
    assert_eq!(
        status(&mut client, Method::PUT, "/v1/namespaces/billing", quota).await,
        StatusCode::OK
    );
    // Each node may take some until it has heard of the others.
    let mut created = Vec::new();
    eventually("the quota is reached", async || {
        let (id, node) = (created.len(), created.len() % 3);
        let path = format!("/v1/tasks/t{id}?namespace=billing");
        match status(&mut cluster.client(node), Method::PUT, &path, TASK).await {
            StatusCode::CREATED => created.push(path),
            StatusCode::TOO_MANY_REQUESTS => return Some(()),
            other => panic!("{other}"),
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        None
    })
    .await;
    assert!(created.len() >= 10, "{}", created.len());
    for index in 0..3 {
        eventually("every node has counted them", async || {
            let namespace = cluster
                .client(index)
                .request(Method::GET, "/v1/namespaces/billing", "")
                .await
                .ok()?;
            let namespace: Value = serde_json::from_slice(&namespace.body).ok()?;
            (namespace["pending"].as_u64() >= Some(10)).then_some(())
        })
        .await;
    }
    // A task that has ended would be one more.
    assert_eq!(
        status(&mut client, Method::PUT, ended, TASK).await,
        StatusCode::TOO_MANY_REQUESTS
    );
    // Other namespaces, and what is there already, are not concerned.
    assert_eq!(
        status(&mut client, Method::PUT, "/v1/tasks/t", TASK).await,
        StatusCode::CREATED
    );
    assert_eq!(
        status(&mut client, Method::PUT, &created[0], TASK).await,
        StatusCode::OK
    );
    for path in &created {
        assert_eq!(status(&mut client, Method::DELETE, path, "").await, StatusCode::OK);
    }
    eventually("there is room again", async || {
        let status = status(&mut client, Method::PUT, "/v1/tasks/new?namespace=billing", TASK).await;
        (status == StatusCode::CREATED).then_some(())
    })
    .await;

    let mut forged = cluster.client(0).with_token("xcron_forged");
    assert_eq!(
        status(&mut forged, Method::GET, "/v1/tasks", "").await,
        StatusCode::UNAUTHORIZED
    );
    let reply = client.request(Method::GET, "/v1/audit", "").await.expect("it answers");
    let audit: Value = serde_json::from_slice(&reply.body).expect("JSON");
    let entry = |at: usize| {
        let entry = &audit["entries"][at];
        json!([entry["who"], entry["method"], entry["path"], entry["status"]])
    };
    assert_eq!(entry(0), json!([null, "GET", "/v1/tasks", 401]));
    assert_eq!(entry(1), json!(["anybody", "PUT", "/v1/namespaces/billing", 200]));
    let file = fs::read_to_string(cluster.data(0).join("audit.log")).expect("it is written");
    assert!(file.contains("/v1/namespaces/billing"), "{file}");
    cluster.terminate().await;
}

/// What a command prints and how it ends.
fn types(node: &Node, line: &str, variables: &[(&str, &str)]) -> (i32, String, String) {
    let api = format!("https://{}", node.address());
    xcron(line, &[&[("XCRON_API", api.as_str())], variables].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_speak_tls_with_a_token() {
    let place = Place::new();
    let certificate = |name: &str| format!("{}/tests/certificates/{name}", env!("CARGO_MANIFEST_DIR"));
    let (cert, ca) = (place.path("node.pem"), certificate("ca.pem"));
    fs::copy(certificate("node.pem"), &cert).expect("copied");
    let node = place
        .node()
        .set_text("tls_cert_file", cert.to_str().expect("UTF-8"))
        .set_text("tls_key_file", &certificate("node.key"))
        .set_text("require_token", "true")
        .start()
        .await;

    let trusting = ("XCRON_CA_FILE", ca.as_str());
    let (code, _, error) = types(&node, "task list", &[]);
    assert!(code == 5 && error.contains("--ca-file"), "{code} {error}");
    let (code, _, error) = types(&node, "task list", &[trusting]);
    assert!(code == 6 && error.contains("XCRON_TOKEN"), "{code} {error}");
    let operator = types(&node, &format!("token operator --data {}", place.data().display()), &[]).1;
    let operator = ("XCRON_TOKEN", operator.trim());
    let (code, token, told) = types(
        &node,
        "token create ci --scope write --namespace ci",
        &[trusting, operator],
    );
    assert!(
        code == 0 && token.starts_with("xcron_") && told.contains("save this token"),
        "{code} {token} {told}"
    );
    let (_, listed, _) = types(&node, "token list", &[trusting, operator]);
    assert!(listed.contains("ci") && !listed.contains(token.trim()), "{listed}");
    let own = ("XCRON_TOKEN", token.trim());
    let (code, made, error) = types(
        &node,
        "task create --id a --after 1h --to http://localhost:9/",
        &[trusting, own],
    );
    assert!(code == 0, "{made} {error}");
    assert_eq!(types(&node, "task show a -o id", &[trusting, own]).1, "a\n");
    assert_eq!(
        types(&node, "task show a", &[trusting, operator]).0,
        3,
        "it is in another namespace"
    );
    assert_eq!(types(&node, "token list", &[trusting, own]).0, 6);

    // Who forgets the s is told so.
    let mut plain = node.client();
    let reply = plain.request(Method::GET, "/healthz", "").await.expect("an answer");
    assert!(
        reply.status == StatusCode::BAD_REQUEST && reply.text().contains("https://"),
        "{}",
        reply.text()
    );

    // A new certificate needs no restart.
    fs::copy(certificate("expired.pem"), &cert).expect("copied");
    eventually("the new certificate is used, and it has expired", async || {
        let (code, _, error) = types(&node, "token whoami", &[trusting, own]);
        (code == 5 && error.contains("expired")).then_some(())
    })
    .await;
    eventually("the node warns of it", async || {
        node.stderr().contains("it expired at 20").then_some(())
    })
    .await;
    node.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn monitoring_has_an_address_of_its_own_which_needs_no_token_and_has_nothing_else() {
    let place = Place::new();
    let monitoring = free_address();
    // It is for other machines, which call it by any name.
    let listen = format!("--metrics-listen=0.0.0.0:{}", monitoring.port());
    let node = place.node().argument("--require-token").argument(&listen).start().await;
    let mut api = node.client();
    assert_eq!(
        status(&mut api, Method::GET, "/metrics", "").await,
        StatusCode::UNAUTHORIZED
    );
    node.logs("this node is ready").await;

    for (path, wanted) in [
        ("/metrics", "200"),
        ("/readyz", "200"),
        ("/v1/tasks", "404"),
        ("/v1/whoami", "404"),
    ] {
        let mut stream = TcpStream::connect(monitoring).await.expect("it listens");
        let request = format!("GET {path} HTTP/1.1\r\nhost: node.example:9100\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("connected");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("an answer");
        assert_eq!(answer.split(' ').nth(1), Some(wanted), "{path}: {answer}");
    }
    node.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_is_no_larger_than_the_quota_of_its_namespace_allows() {
    let place = Place::new();
    let node = place.node().start().await;
    let mut client = node.client();
    let large = r#"{"task_bytes":500}"#;
    assert_eq!(
        status(&mut client, Method::PUT, "/v1/namespaces/large", large).await,
        StatusCode::OK
    );
    let task =
        |bytes| json!({"schedule": {"after": "1h"}, "callback": {"url": "http://h/", "body": "x".repeat(bytes)}});
    eventually("a large task is refused, and a small one is not", async || {
        let mut put = async |id: &str, bytes| {
            let path = format!("/v1/tasks/{id}?namespace=large");
            let reply = client.request(Method::PUT, &path, task(bytes).to_string()).await;
            reply.expect("it answers").status
        };
        assert!(put("small", 10).await.is_success());
        // The first ones may come before every leader knows the quota.
        (put("small", 600).await == StatusCode::PAYLOAD_TOO_LARGE).then_some(())
    })
    .await;
    node.terminate().await;
}
