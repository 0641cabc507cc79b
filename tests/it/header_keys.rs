//! Secret headers of tasks with a file of keys: no file of the node has them, and no callback leaves without them.

use std::process::Command;

use hyper::Method;
use serde_json::json;

use crate::flows::call;
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

#[tokio::test(flavor = "multi_thread")]
async fn secret_headers_are_encrypted_on_disk_and_fires_wait_for_their_key() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let file = place.path("keys");
    std::fs::write(&file, "the first key of the headers").expect("writable");
    let with_keys = place.node().set_text("header_key_file", file.to_str().expect("text"));
    let node = with_keys.start().await;
    let task = |id: &str| {
        let headers = json!({"authorization": format!("hush-{id}"), "accept": "for-all-eyes"});
        json!({"id": id, "schedule": {"after": "30d"}, "callback": {"url": sink.url("/ok/x"), "headers": headers}})
    };
    let patch = json!({"callback": {"headers": {"x-api-key": "hush-patched", "x-pin": "hush-marked"}, "secret_headers": ["x-pin"]}});
    for (method, path, body) in [
        (Method::POST, "/v1/tasks", task("a")),
        (Method::POST, "/v1/tasks", task("a")),
        (Method::POST, "/v1/tasks:batch", json!([task("b")])),
        (Method::PATCH, "/v1/tasks/a", patch),
    ] {
        call(&mut node.client(), method, path, body).await;
    }
    node.terminate().await;
    let is_stored = |text| {
        Command::new("grep")
            .args(["-rqF", text])
            .arg(place.data())
            .status()
            .expect("grep")
            .success()
    };
    assert!(is_stored("for-all-eyes") && !is_stored("hush-"));

    let mut export = Command::new(env!("CARGO_BIN_EXE_xcron"));
    let refused = export
        .args(["export", "--data"])
        .arg(place.data())
        .output()
        .expect("it runs");
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("--header-key-file"));
    let exported = export.arg("--header-key-file").arg(&file).output().expect("it runs");
    assert!(String::from_utf8_lossy(&exported.stdout).contains("hush-b"));

    let node = place.node().start().await;
    call(&mut node.client(), Method::POST, "/v1/tasks/a/run", json!({})).await;
    eventually("it names the setting", async || {
        node.stderr().contains("header_key_file").then_some(())
    })
    .await;
    let mut export = Command::new(env!("CARGO_BIN_EXE_xcron"));
    let refused = export
        .args(["export", "--api", &format!("http://{}", node.address())])
        .output()
        .expect("it runs");
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("header_key_file"));
    node.kill();
    assert_eq!(sink.count(), 0);

    std::fs::write(&file, "the second key of the headers\nthe first key of the headers").expect("writable");
    let _node = with_keys.start().await;
    let headers = &sink.wait_for("a", 1).await[0].headers;
    assert_eq!(
        [&headers["authorization"], &headers["x-api-key"], &headers["x-pin"]],
        ["hush-a", "hush-patched", "hush-marked"]
    );
}
