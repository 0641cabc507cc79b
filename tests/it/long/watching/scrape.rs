//! `/metrics` of a real node in both formats, judged by `promtool`.

use std::fs::{self, File};
use std::process::Command;

use hyper::Method;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::flows::call;
use crate::harness::namespace::not_run;
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;

/// The head and the body of the answer.
async fn scrape(node: &Node, query: &str, accept: &str) -> (String, String) {
    let mut stream = TcpStream::connect(node.address()).await.expect("it listens");
    let request = format!("GET /metrics{query} HTTP/1.0\r\naccept: {accept}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("it reads");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("text");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
    (head.to_owned(), body.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_format_has_its_type() {
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;
    for (accept, answered, is_open) in [
        ("*/*", "application/openmetrics-text; version=1.0.0", true),
        ("text/plain; version=0.0.4", "text/plain; version=0.0.4", false),
    ] {
        let (head, page) = scrape(&node, "", accept).await;
        assert!(head.contains(answered) && head.contains("vary: accept"), "{head}");
        assert_eq!(page.ends_with("# EOF\n"), is_open);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn promtool_objects_to_nothing() {
    if Command::new("promtool").arg("--version").output().is_err() {
        let test = "long::watching::scrape::promtool_objects_to_nothing";
        return not_run(test, "needs promtool");
    }
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().set("groups", 1).start().await;
    // Series with labels appear with their first event.
    let task = json!({"schedule": {"after": "1s"}, "callback": {"url": sink.url("/ok")}});
    call(&mut node.client(), Method::POST, "/v1/tasks", task).await;
    sink.wait_for_count(1).await;
    for query in ["?deprecated=false", ""] {
        let file = place.path("page");
        fs::write(&file, scrape(&node, query, "text/plain; version=0.0.4").await.1).expect("writable");
        let mut promtool = Command::new("promtool");
        promtool
            .args(["check", "metrics"])
            .stdin(File::open(file).expect("there"));
        let checked = promtool.output().expect("it could be run a moment ago");
        let remarks = String::from_utf8_lossy(&checked.stderr);
        assert!(checked.status.success() && remarks.is_empty(), "{remarks}");
    }
}
