//! Names of nodes, the succession of a dead namesake, and `/readyz?scope=node`.
//!
//! `XCRON_TEST_MACHINES` sets the number of machines that are replaced in turn.

use bytes::Bytes;
use hyper::{Method, StatusCode};

use crate::harness::client::{CallResult, Reply, one_shot};
use crate::harness::cluster::Cluster;
use crate::harness::command::{ends, xcron};
use crate::harness::{eventually, random, setting, wall_ms};

use super::load::Load;
use super::{FAR_SECS, NODES};

const PROBE: &str = "/readyz?scope=node";

fn spawn_named(cluster: &mut Cluster, index: usize, name: &str) {
    cluster.spawn_as(index, &cluster.launch_again(index).argument("--name").argument(name));
}

/// Nodes named `xcron-0` and so on.
async fn named_cluster(nodes: usize) -> Cluster {
    let mut cluster = Cluster::waiting(0).await;
    for _ in 0..nodes {
        cluster.enlist();
    }
    for index in 0..nodes {
        spawn_named(&mut cluster, index, &format!("xcron-{index}"));
    }
    cluster.found(0).await;
    cluster.at_rest().await;
    for index in 0..nodes {
        until_status(&cluster, index, PROBE, StatusCode::OK).await;
    }
    cluster
}

async fn get(cluster: &Cluster, index: usize, path: &str) -> Option<Reply> {
    cluster
        .client(index)
        .request(Method::GET, path, Bytes::new())
        .await
        .ok()
}

async fn until_status(cluster: &Cluster, index: usize, path: &str, status: StatusCode) -> Reply {
    let what = format!("{path} of node {index} is {status}");
    eventually(&what, async || {
        get(cluster, index, path).await.filter(|reply| reply.status == status)
    })
    .await
}

/// Destroys a machine, and starts an empty one at another peer address.
fn replace(cluster: &mut Cluster, index: usize, name: &str) {
    cluster.kill(index);
    cluster.wipe(index);
    cluster.move_peer(index);
    spawn_named(cluster, index, name);
}

mod campaign {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_machine_is_replaced_in_turn_under_load() {
        const PENDING: usize = 100;
        let machines = usize::try_from(setting("XCRON_TEST_MACHINES", 3)).expect("few");
        let mut cluster = named_cluster(machines).await;
        for number in 0..PENDING {
            let task = one_shot(&format!("pending-{number}"), FAR_SECS, "http://127.0.0.1:9/", "{}");
            cluster.client(0).create(task).await.done();
        }
        let first = cluster.view(0).await.expect("it answers");
        let load = Load::start(cluster.apis(), &mut random(51)).await;
        for index in 0..machines {
            let old = &first.node_at(cluster.apis()[index]).expect("it is known").id;
            let from_ms = wall_ms();
            replace(&mut cluster, index, &format!("xcron-{index}"));
            load.oracle().killed(from_ms, wall_ms());
            until_status(&cluster, index, PROBE, StatusCode::OK).await;
            println!("machine {index} was replaced in {} ms", wall_ms() - from_ms);
            let view = cluster.view(index).await.expect("it answers");
            // So each group has one dead voter of three at most when the next machine goes.
            for group in view
                .groups
                .iter()
                .chain(&view.directory)
                .filter(|group| group.leader.is_some())
            {
                assert!(
                    group.voters.len() == NODES && !group.voters.contains(old),
                    "{old}: {group:?}"
                );
            }
        }
        let verdict = load.finish("every machine replaced", &cluster).await;
        assert!(
            verdict.acked > 200,
            "too few acknowledged tasks for a result: {verdict:?}"
        );
        cluster.at_rest().await;
        for number in 0..PENDING {
            let id = format!("pending-{number}");
            let known =
                async || Some(cluster.client(0).query(&id).await).filter(|it| !matches!(it, CallResult::Unknown(_)));
            eventually(&id, known).await.done();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_of_another_name_is_not_ready_until_the_dead_one_is_removed() {
    let mut cluster = named_cluster(NODES).await;
    replace(&mut cluster, 2, "other");
    for is_restarted in [false, true] {
        if is_restarted {
            cluster.kill(2);
            spawn_named(&mut cluster, 2, "other");
        }
        until_status(&cluster, 2, "/readyz", StatusCode::OK).await;
        eventually("the probe names the dead voter", async || {
            let reply = get(&cluster, 2, PROBE).await?;
            assert_ne!(reply.status, StatusCode::OK, "restarted: {is_restarted}");
            reply.text().contains("is not responding and still votes").then_some(())
        })
        .await;
    }
    let (code, line, _) = xcron(&format!("check --ready --scope node --api {}", cluster.apis()[2]), &[]);
    assert_eq!(code, 2, "{line}");
    let remove = format!("cluster remove xcron-2 --api {}", cluster.apis()[0]);
    eventually("it is removed", async || (xcron(&remove, &[]).0 == 0).then_some(())).await;
    until_status(&cluster, 2, PROBE, StatusCode::OK).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_probe_needs_a_majority_of_the_members_and_not_every_group() {
    let mut cluster = named_cluster(5).await;
    let view = cluster.view(0).await.expect("it answers");
    let mut nodes: Vec<usize> = (0..5).collect();
    nodes.sort_by_key(|index| {
        view.groups[0]
            .voters
            .contains(&view.node_at(cluster.apis()[*index]).expect("known").id)
    });
    cluster.kill(nodes[4]);
    cluster.kill(nodes[3]);
    until_status(&cluster, nodes[0], "/readyz", StatusCode::SERVICE_UNAVAILABLE).await;
    until_status(&cluster, nodes[0], PROBE, StatusCode::OK).await;
    cluster.kill(nodes[2]);
    let is_cut_off = |reply: &Reply| reply.text().contains("only 2 of 5 members");
    eventually("a minority is not ready", async || {
        get(&cluster, nodes[0], PROBE).await.filter(is_cut_off)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_stands_for_its_node_unless_two_have_it() {
    let mut cluster = named_cluster(2).await;
    let api = cluster.apis()[0];
    let (_, table, _) = xcron(&format!("cluster status --api {api}"), &[]);
    assert!(table.contains("xcron-1"), "{table}");
    ends(&format!("cluster remove xcron-1 --api {api}"), 4, "drain it instead");
    let twin = cluster.enlist();
    spawn_named(&mut cluster, twin, "xcron-0");
    let is_told = |reply: &Reply| reply.text().contains("are all named xcron-0");
    eventually("the problem", async || {
        get(&cluster, 0, "/v1/cluster").await.filter(is_told)
    })
    .await;
    ends(
        &format!("cluster drain xcron-0 --api {api}"),
        2,
        "several nodes are named",
    );
    for (method, node, status) in [
        (Method::DELETE, "xcron-1", StatusCode::CONFLICT),
        (Method::POST, "xcron-0:drain", StatusCode::BAD_REQUEST),
        (Method::POST, "xcron-9:drain", StatusCode::NOT_FOUND),
        (
            Method::POST,
            "xcron-1:drain?allow_fewer_replicas=true",
            StatusCode::ACCEPTED,
        ),
    ] {
        let reply = cluster
            .client(0)
            .request(method, &format!("/v1/cluster/nodes/{node}"), Bytes::new())
            .await;
        assert_eq!(reply.expect("it answers").status, status, "{node}");
    }
    assert!(cluster.ended(1).await.status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_page_shows_names() {
    let page = get(&named_cluster(1).await, 0, "/cluster")
        .await
        .expect("it answers")
        .text();
    assert!(page.contains("Node xcron-0 ("), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_scope_is_refused() {
    let reply = get(&named_cluster(1).await, 0, "/readyz?scope=nod")
        .await
        .expect("it answers");
    assert_eq!(reply.status, StatusCode::BAD_REQUEST);
    assert!(reply.text().contains("`scope` must be"), "{}", reply.text());
}
