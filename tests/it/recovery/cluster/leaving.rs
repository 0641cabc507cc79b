//! Nodes that leave for good: a drained node stays out, and a dead one can be removed.

use hyper::Method;
use serde_json::{Value, json};

use crate::harness::client::one_shot;
use crate::harness::cluster::Cluster;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;

use super::{FAR_SECS, NODES};

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_through_the_leaving_node_succeeds_and_names_the_backup_that_reads_there() {
    let mut cluster = Cluster::start(2).await;
    let api = cluster.apis()[1];
    let view = cluster.view(1).await.expect("the node responds");
    let id = view.node_at(api).expect("it is known").id.clone();
    let status = ends(&format!("cluster status -o json --api {api}"), 0, "");
    let status: Value = serde_json::from_str(&status).expect("JSON");
    let progress = json!({"cluster": status["cluster"], "saved_at": "2027-01-01T00:00:00Z"}).to_string();
    let reply = cluster
        .client(1)
        .request(Method::POST, "/v1/backup/log", progress)
        .await;
    assert!(reply.expect("the node responds").status.is_success());

    let (code, output, errors) = xcron(&format!("cluster drain {id} --wait -o json --api {api}"), &[]);

    assert!(code == 0 && errors.contains("has left"), "{code} {errors}");
    let response: Value = serde_json::from_str(&output).expect("only JSON");
    assert!(response["notes"].to_string().contains("continuous backup"), "{output}");
    assert!(cluster.ended(1).await.status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_node_returns_only_with_rejoin() {
    let mut cluster = Cluster::start(2).await;
    cluster.drain(1, 0).await;
    cluster.spawn(1);
    let ended = cluster.ended(1).await;
    assert!(
        !ended.status.success() && ended.to_string().contains("was drained"),
        "{ended}"
    );
    cluster.spawn_as(1, &cluster.launch_again(1).argument("--rejoin"));
    cluster.ready(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_node_is_removed_and_stays_out_when_it_starts_again() {
    let mut cluster = Cluster::start(NODES + 1).await;
    let task = one_shot("kept", FAR_SECS, "http://127.0.0.1:9/", "{}");
    cluster.client(0).create(task).await.done();
    let view = cluster.view(0).await.expect("it answers");
    let api = cluster.apis()[0];
    // The first one is replaced. For the second one no node is left.
    for (index, voters) in [(3, 3), (2, 1)] {
        let id = &view.node_at(cluster.apis()[index]).expect("it is known").id;
        let remove = format!("cluster remove {id} --wait --api {api}");
        ends(&remove, 4, "drain it instead");
        cluster.kill(index);
        let removed = async || Some(xcron(&remove, &[])).filter(|(code, ..)| *code == 0);
        let (_, _, errors) = eventually("it is removed", removed).await;
        assert_eq!(errors.contains("single disk"), voters == 1, "{errors}");
        eventually("the others have its votes", async || {
            let view = cluster.view(0).await.filter(|view| !view.ids().contains(id))?;
            let mut groups = view.groups.iter().chain(&view.directory);
            groups
                .all(|group| group.voters.len() == voters && !group.voters.contains(id))
                .then_some(())
        })
        .await;
    }
    cluster.client(0).query("kept").await.done();
    cluster.spawn(2);
    let ended = cluster.ended(2).await;
    assert!(
        ended.status.success() && ended.to_string().contains("was removed"),
        "{ended}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_is_refused_if_its_replicas_have_nowhere_to_go() {
    let cluster = Cluster::start(3).await;
    let api = cluster.apis()[0];
    let view = cluster.view(0).await.expect("the node responds");
    let drain = format!(
        "cluster drain {} --api {api}",
        view.node_at(cluster.apis()[2]).expect("it is known").id
    );

    ends(&drain, 4, "nowhere to go");
    ends(&format!("{drain} --allow-fewer-replicas"), 0, "draining");
}
