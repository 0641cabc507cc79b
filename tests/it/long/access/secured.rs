//! Three nodes with TLS and tokens: each of them refuses, and counts, every kind of stranger.

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;

use chitchat::{ChitchatMessage, Serializable};
use hyper::Method;
use tokio::net::UdpSocket;
use xcron_cluster::gossip::Sealer;
use xcron_runtime::clock::SystemClock;
use xcron_runtime::entropy::SystemEntropy;
use xcron_runtime::secret::ClusterSecret;

use crate::harness::client::Client;
use crate::harness::cluster::{Cluster, free_address};
use crate::harness::command::xcron;
use crate::harness::eventually;
use crate::harness::node::Place;

const CERTIFICATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/certificates");

/// Repeats a command until it ends with this code and has printed `part`. Returns its output.
async fn until(api: SocketAddr, token: &str, line: &str, wanted: i32, part: &str) -> String {
    let line = format!("{line} --api https://{api} --ca-file {CERTIFICATES}/ca.pem");
    eventually(&format!("{line}: {wanted} {part}"), async || {
        let (code, output, errors) = xcron(&line, &[("XCRON_TOKEN", token)]);
        (code == wanted && errors.contains(part)).then(|| output.trim().to_owned())
    })
    .await
}

/// The sum of the series that begin like this.
async fn counted(monitoring: SocketAddr, start: &str) -> u64 {
    let page = Client::new(monitoring)
        .request(Method::GET, "/metrics", "")
        .await
        .expect("an answer")
        .text();
    let series = page.lines().filter(|line| line.starts_with(start));
    series
        .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
        .sum()
}

/// Sends a datagram of a node twice, and one with a changed bit.
async fn forge_gossip(secret: &ClusterSecret, peer: SocketAddr) {
    let (clock, entropy) = (Arc::new(SystemClock::default()), Arc::new(SystemEntropy::default()));
    let sealer = Sealer::new(&secret.gossip_keys(), None, clock, entropy).expect("one key");
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    for (change, times) in [(0, 2), (1, 1)] {
        let mut datagram = Vec::new();
        sealer.seal(&ChitchatMessage::BadCluster.serialize_to_vec(), &mut datagram);
        *datagram.last_mut().expect("it has a tag") ^= change;
        for _ in 0..times {
            socket.send_to(&datagram, peer).await.expect("loopback");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_three_nodes_refuses_and_counts_every_stranger() {
    let (mut cluster, place) = (Cluster::waiting(3).await, Place::new());
    let (apis, monitoring, cert) = (cluster.apis(), [(); 3].map(|()| free_address()), place.path("node.pem"));
    fs::copy(format!("{CERTIFICATES}/node.pem"), &cert).expect("copied");
    for (index, monitoring) in monitoring.iter().enumerate() {
        cluster.kill(index);
        let launch = cluster.launch_again(index).argument("--require-token");
        let launch = launch.set_text("metrics_listen", &monitoring.to_string());
        let launch = launch.set_text("tls_cert_file", cert.to_str().expect("UTF-8"));
        cluster.spawn_as(
            index,
            &launch.set_text("tls_key_file", &format!("{CERTIFICATES}/node.key")),
        );
    }
    let secret = fs::read_to_string(cluster.data(0).with_file_name("secret")).expect("the harness has made it");
    let secret = ClusterSecret::parse(&secret).expect("a secret");
    let operator = &secret.operator_tokens()[0];
    until(apis[0], operator, "cluster init", 0, "").await;
    let reader = until(apis[0], operator, "token create a --scope read --namespace a", 0, "").await;
    let revoked = until(apis[0], operator, "token create b --scope read", 0, "").await;
    for api in &apis {
        until(*api, &revoked, "task list", 0, "").await;
    }
    until(apis[0], operator, "token revoke b", 0, "").await;
    // To found a cluster, it connects to each of the three.
    let (_stranger, its_api) = cluster.spawn_non_member("another secret, long enough as well");
    for (index, (api, monitoring)) in apis.iter().zip(monitoring).enumerate() {
        for (token, line, status) in [
            ("", "task list", 401),
            (&revoked, "task list", 401),
            (&reader, "task delete t", 403),
            (&reader, "task list --namespace b", 403),
        ] {
            let series = format!(r#"xcron_api_refusals_total{{status="{status}"}}"#);
            let before = counted(monitoring, &series).await;
            until(*api, token, line, 6, "").await;
            assert_eq!(counted(monitoring, &series).await, before + 1, "{line}");
        }
        for reason in [
            r#"gossip_dropped_total{reason="forged"#,
            r#"gossip_dropped_total{reason="replayed"#,
            r#"gossip_dropped_total{reason="unknown_key"#,
            r#"peer_refusals_total{reason="secret"#,
        ] {
            eventually(reason, async || {
                forge_gossip(&secret, cluster.peer(index)).await;
                drop(Client::new(its_api).request(Method::POST, "/v1/cluster/init", "").await);
                (counted(monitoring, &format!("xcron_{reason}")).await > 0).then_some(())
            })
            .await;
        }
    }
    assert!(until(apis[1], operator, "check", 0, "").await.contains("nodes=3"));
    fs::copy(format!("{CERTIFICATES}/expired.pem"), &cert).expect("copied");
    for (api, monitoring) in apis.into_iter().zip(monitoring) {
        until(api, operator, "task list", 5, "expired").await;
        eventually("it is counted", async || {
            (counted(monitoring, "xcron_api_tls_failures_total").await > 0).then_some(())
        })
        .await;
    }
}
