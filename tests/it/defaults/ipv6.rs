//! Starts a node with the addresses of the container image and the Kubernetes manifest, with and without IPv6.

use std::net::SocketAddr;

use crate::defaults::has_own_network;
use crate::harness::client::Client;
use crate::harness::eventually;
use crate::harness::namespace::not_run;
use crate::harness::node::{Node, Place};

fn image_setting(variable: &str) -> &'static str {
    let words = include_str!("../../../scripts/deploy/Dockerfile").split_whitespace();
    let mut values = words.filter_map(|word| word.strip_prefix(variable)?.strip_prefix('='));
    values.next().expect("the image sets the variable")
}

/// Turns on a setting below `net.ipv6` in the test's own network. Returns whether the test can continue.
fn has_network_with(test: &str, setting: &str) -> bool {
    if !has_own_network(test) {
        return false;
    }

    let is_set = std::fs::write(format!("/proc/sys/net/ipv6/{setting}"), "1").is_ok();
    if !is_set {
        not_run(test, "needs a kernel with IPv6, and a writable /proc/sys/net");
    }
    is_set
}

fn spawn_pod(place: &Place, pod_ip: &str) -> Node {
    place
        .node()
        .listen(image_setting("XCRON_LISTEN").parse().expect("an address"))
        .set_text("metrics_listen", image_setting("XCRON_METRICS_LISTEN"))
        .set_text("peer_listen", &format!("{pod_ip}:8100"))
        .set("groups", 1)
        .argument("--allow-remote")
        .spawn()
}

async fn expect_ready(ip: &str) {
    for port in [8_000, 9_100] {
        let address = SocketAddr::new(ip.parse().expect("an address"), port);
        let mut client = Client::new(address);
        eventually(&format!("the node is ready at {address}"), async || {
            let reply = client.request(hyper::Method::GET, "/readyz", "").await.ok()?;
            (reply.status == 200).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ipv6_pod_serves_both_families() {
    if !has_network_with("defaults::ipv6::an_ipv6_pod_serves_both_families", "bindv6only") {
        return;
    }
    let place = Place::new();
    let _node = spawn_pod(&place, "::1");

    expect_ready("::1").await;
    expect_ready("127.0.0.1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_without_ipv6_serves_ipv4() {
    if !has_network_with(
        "defaults::ipv6::a_pod_without_ipv6_serves_ipv4",
        "conf/all/disable_ipv6",
    ) {
        return;
    }
    let place = Place::new();
    let _node = spawn_pod(&place, "127.0.0.1");

    expect_ready("127.0.0.1").await;
}
