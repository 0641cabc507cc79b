//! `watchdog_url` is called only while every group can fire, and stays a secret.

use crate::harness::cluster::{Cluster, free_address};
use crate::harness::command::xcron;
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

use super::NODES;

/// Waits for a line about the watchdog that has `part`.
async fn until_logged(log: impl Fn() -> String, part: &str) {
    let fits = |line: &str| line.contains("watchdog_url") && line.contains(part);
    eventually(part, async || log().lines().any(fits).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_not_called_without_a_majority() {
    let (mut cluster, monitor) = (Cluster::start(NODES).await, Sink::start().await);
    cluster.kill_all();
    cluster.spawn_as(
        0,
        &cluster
            .launch_again(0)
            .set_text("watchdog_url", &monitor.url("/ok?key=1")),
    );
    until_logged(|| cluster.log_of(0), "not calling").await;
    assert_eq!(monitor.count(), 0);
    cluster.spawn(1);
    monitor.wait_for_count(1).await;
    assert!(monitor.arrivals()[0].query.contains("key=1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_not_called_while_firing_is_held() {
    let (place, monitor) = (Place::new(), Sink::start().await);
    place.node().start().await.terminate().await;
    let recover = format!("recover --as-sole-voter --yes --data {}", place.data().display());
    assert_eq!(xcron(&recover, &[]).0, 0);
    let node = place.node().set_text("watchdog_url", &monitor.url("/ok")).start().await;
    until_logged(|| node.stderr(), "runs are on hold").await;
    assert_eq!(monitor.count(), 0);
    assert_eq!(
        xcron(&format!("cluster resume-runs --api {}", node.address()), &[]).0,
        0
    );
    monitor.wait_for_count(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_call_is_logged_without_the_url() {
    let (place, url) = (Place::new(), format!("http://{}/s3cret?s3cret", free_address()));
    let launch = place
        .node()
        .set_text("watchdog_url", &url)
        .set_text("log.filter", "debug");
    let node = launch.start().await;
    until_logged(|| node.stderr(), "failed").await;
    assert!(!node.stderr().contains("s3cret"), "{}", node.stderr());
}
