//! A node whose disk is much slower than its peers'. `slow_disk.c` makes the fault.

use crate::harness::cluster::Cluster;
use crate::harness::command::xcron;
use crate::harness::node::Place;
use crate::harness::{eventually, namespace, shim};

use super::NODES;

const SLOW: usize = 0;
const HEALTHY: usize = 1;

/// Whether the slow node leads any group. `None` while some group has no leader.
async fn slow_node_leads(cluster: &Cluster) -> Option<bool> {
    let view = cluster.view(HEALTHY).await?;
    let led = view.led();
    if led.values().sum::<usize>() < view.groups.len() {
        return None;
    }

    let node = view.node_at(cluster.apis()[SLOW])?;
    Some(led.get(node.id.as_str()).is_some_and(|groups| *groups > 0))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_node_stands_down_while_its_disk_is_slow() {
    let place = Place::new();
    let Some(shim) = shim::build("recovery/cluster/slow_disk.c", &place.path("")) else {
        namespace::not_run("recovery::cluster::slow_disk", "needs a C compiler (cc)");
        return;
    };
    let flag = place.path("slow");
    let preload = format!("export LD_PRELOAD='{}' SLOW_DISK='{}'", shim.display(), flag.display());

    let mut cluster = Cluster::start(NODES).await;
    cluster.stop(SLOW).await;
    cluster.spawn_as(SLOW, &cluster.launch_again(SLOW).before(&preload));
    cluster.ready(SLOW).await;
    eventually("the node leads", async || {
        slow_node_leads(&cluster).await.filter(|leads| *leads)
    })
    .await;

    std::fs::write(&flag, "").expect("writable");
    eventually("the node leads nothing", async || {
        slow_node_leads(&cluster).await.filter(|leads| !leads)
    })
    .await;
    eventually("the check blames the disk", async || {
        let (code, line, _) = xcron(&format!("check --strict --api {}", cluster.apis()[HEALTHY]), &[]);
        (code == 1 && line.contains("its disk has been slow")).then_some(())
    })
    .await;

    std::fs::remove_file(&flag).expect("it is there");
    eventually("the node leads again", async || {
        slow_node_leads(&cluster).await.filter(|leads| *leads)
    })
    .await;
}
