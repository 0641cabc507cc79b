//! A store that has lost rows, although all its files are whole: `xcron cluster verify` finds that, and the others repair it.

use std::path::Path;

use xcron_storage::store::Kv;
use xcron_storage::store::fjall_kv::FjallKv;
use xcron_storage::store::fjall_kv::StoreMemory;
use xcron_storage::store::key::{self, Table};
use xcron_storage::store::kv::Write;
use xcron_types::id::TaskId;

use crate::harness::client::one_shot;
use crate::harness::cluster::Cluster;
use crate::harness::command::xcron;
use crate::harness::eventually;
use crate::harness::node::Place;

use super::{FAR_SECS, NODES};

fn lose_task(data: &Path, id: &str) {
    let kv =
        FjallKv::open_sized(&data.join("state"), StoreMemory::of_cache(8 << 20), 900).expect("the node has stopped");
    let lost = Write {
        table: Table::Task,
        key: key::task(TaskId::parse(id).expect("valid").key()).to_vec(),
        value: None,
    };
    kv.commit(vec![lost]).and_then(|()| kv.flush()).expect("writable");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_row_is_reported_and_repaired_from_the_other_nodes() {
    let mut cluster = Cluster::start(NODES).await;
    let task = one_shot("kept", FAR_SECS, "http://127.0.0.1:9/", "{}");
    cluster.client(0).create(task).await.done();
    let verify = format!("cluster verify --api {}", cluster.apis()[0]);
    let is_intact = async || (xcron(&verify, &[]).0 == 0).then_some(());
    eventually("all replicas have the task", is_intact).await;
    cluster.stop(2).await;
    lose_task(&cluster.data(2), "kept");
    cluster.restart(2).await;

    let found = async || Some(xcron(&verify, &[])).filter(|(code, ..)| *code == 1);
    let (_, report, _) = eventually("the loss is found", found).await;
    assert!(report.contains("table `task` does not match table `state`"), "{report}");
    eventually("it is repaired", is_intact).await;
    let log = cluster.log_of(2);
    assert!(
        log.lines()
            .any(|line| line.contains("ERROR") && line.contains("is damaged")),
        "{log}"
    );
    for metric in ["xcron_replica_faults_total", "xcron_replica_repairs_total"] {
        assert_eq!(cluster.client(2).count(metric).await, 1, "{metric}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_finds_a_lost_row_by_itself_and_keeps_saying_so() {
    let place = Place::new();
    let launch = place.node().set("groups", 1).set("store.verify_interval_secs", 1);
    let node = launch.start().await;
    let task = one_shot("lost", FAR_SECS, "http://127.0.0.1:9/", "{}");
    node.client().create(task).await.done();
    node.terminate().await;
    lose_task(&place.data(), "lost");

    let node = launch.start().await;
    let counted = async || (node.client().count("xcron_replicas_damaged").await == 1).then_some(());
    eventually("the loss is found", counted).await;
    let (_, status, _) = xcron(&format!("cluster status --api {}", node.address()), &[]);
    assert!(status.contains("has failed verification"), "{status}");
    assert_eq!(xcron(&format!("cluster verify --api {}", node.address()), &[]).0, 1);
}
