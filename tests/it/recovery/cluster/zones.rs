//! Tests that a cluster of four nodes in three zones survives the loss of its largest zone.

use crate::harness::client::one_shot;
use crate::harness::cluster::Cluster;
use crate::harness::command::xcron;
use crate::harness::eventually;

use super::FAR_SECS;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_says_it_can_lose_any_zone_survives_the_loss_of_the_largest() {
    let mut cluster = Cluster::waiting(0).await;
    for (index, zone) in ["a", "a", "b", "c"].map(|zone| (cluster.enlist(), zone)) {
        cluster.spawn_as(index, &cluster.launch_again(index).set_text("zone", zone));
    }
    cluster.found(0).await;
    for index in 0..4 {
        cluster.ready(index).await;
    }
    // The usual helper `at_rest` waits for replicas to be spread evenly over the nodes, which never happens when the
    // zones differ in size.
    eventually("every group has its planned voters", async || {
        let view = cluster.view(2).await?;
        let is_planned = view
            .groups
            .iter()
            .chain(&view.directory)
            .all(|group| group.voters == group.planned);
        (is_planned && view.led().len() == 4).then_some(())
    })
    .await;
    let api = cluster.apis()[2];
    let says = async |command: &str, text: &str| {
        eventually(text, async || {
            xcron(&format!("{command} --api {api}"), &[])
                .1
                .contains(text)
                .then_some(())
        })
        .await;
    };
    says("cluster status", "can lose any one of its zones: a, b, c").await;
    cluster.kill(0);
    cluster.kill(1);
    says("check --details", "would stop tasks: b, c").await;
    says("check --details", "No node runs in zone a").await;
    for number in 0..48 {
        let task = one_shot(&format!("task-{number}"), FAR_SECS, "http://127.0.0.1:9/", "{}");
        cluster.client(2).create(task).await.done();
    }
}
