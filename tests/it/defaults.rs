//! Starts the program without arguments in an empty directory, as the README describes.
//!
//! The port is fixed, so the test runs in a new network namespace, where the port is free.

mod ipv6;
mod secret;

use std::fs::File;
use std::process::{Command, Stdio};

use crate::harness::client::{Client, one_shot};
use crate::harness::eventually;
use crate::harness::namespace;
use crate::harness::node::Place;

/// Whether the test with this full name runs in a network namespace of its own, and should continue.
fn has_own_network(test: &str) -> bool {
    let needs = "needs user and network namespaces (unshare -rn), and ip";
    namespace::is_inside(&["--map-root-user", "--net"], test, needs)
}

#[tokio::test(flavor = "multi_thread")]
async fn without_arguments_a_node_uses_port_8000_and_the_current_directory() {
    let test = "defaults::without_arguments_a_node_uses_port_8000_and_the_current_directory";
    if !has_own_network(test) {
        return;
    }
    let place = Place::new();
    let empty = place.path("empty");
    std::fs::create_dir(&empty).expect("the directory can be made");
    let log = File::create(place.path("node.log")).expect("the log can be written");
    let mut node = Command::new(env!("CARGO_BIN_EXE_xcron"));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("XCRON_") {
            node.env_remove(name);
        }
    }
    let node = node
        .current_dir(&empty)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log);
    let mut node = Ends(node.spawn().expect("the program is built and can be run"));
    let mut client = Client::new(([127, 0, 0, 1], 8_000).into());
    eventually("the node is ready", async || {
        let ended = node.0.try_wait().expect("it is our child");
        assert!(ended.is_none(), "the node ended: {ended:?}");
        let reply = client.request(hyper::Method::GET, "/readyz", "").await.ok()?;
        (reply.status == 200).then_some(())
    })
    .await;
    let task = one_shot("kept", 4_000_000_000, "http://127.0.0.1:9/", "{}");
    client.create(task).await.done();
    assert!(empty.join("xcron-data").is_dir(), "its data is in ./xcron-data");
    let found = std::fs::read_dir(&empty).expect("it is there").count();
    assert_eq!(found, 1, "and nowhere else");
}

/// A process that is killed at the end of the test.
struct Ends(std::process::Child);

impl Drop for Ends {
    fn drop(&mut self) {
        // The process may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
