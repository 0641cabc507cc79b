//! A cluster is founded once, by an operator or by a first node, and never next to an existing one.

use std::net::SocketAddr;
use std::process::Command;

use bytes::Bytes;
use hyper::{Method, StatusCode};
use serde_json::Value;

use super::{FAR_SECS, NODES};
use crate::harness::client::{CallResult, Client, Reply, one_shot};
use crate::harness::cluster::{Cluster, free_address};
use crate::harness::command::ends;
use crate::harness::eventually;
use crate::harness::node::{Launch, Node, Place};

async fn get(cluster: &Cluster, index: usize, path: &str) -> Option<Reply> {
    cluster
        .client(index)
        .request(Method::GET, path, Bytes::new())
        .await
        .ok()
}

/// Waits until the node reports that it waits for a cluster. Returns the report.
async fn waits(cluster: &Cluster, index: usize) -> String {
    eventually(&format!("node {index} says that it waits"), async || {
        let reply = get(cluster, index, "/readyz").await?;
        assert_eq!(reply.status, StatusCode::SERVICE_UNAVAILABLE, "{}", reply.text());
        let text = reply.text();
        text.contains("waiting for a cluster").then_some(text)
    })
    .await
}

fn problem(reply: &Reply) -> String {
    let body: Value = serde_json::from_slice(&reply.body).expect("a problem document");
    body["code"].as_str().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_wait_until_an_operator_founds_their_cluster() {
    let mut cluster = Cluster::waiting(2).await;
    for index in 0..2 {
        let reason = waits(&cluster, index).await;
        let command = format!("xcron cluster init --api http://{}", cluster.apis()[index]);
        assert!(reason.contains(&command), "{reason}");
        let alive = get(&cluster, index, "/healthz").await.expect("it answers");
        assert_eq!(alive.status, StatusCode::OK);
        let metrics = get(&cluster, index, "/metrics").await.expect("it answers");
        assert!(metrics.text().contains("xcron_ready 0"), "{}", metrics.text());
        let task = one_shot("early", FAR_SECS, "http://127.0.0.1:9/", "{}");
        match cluster.client(index).create(task).await {
            CallResult::Unknown(said) => assert!(said.contains("nothing was done"), "{said}"),
            result => panic!("a node without a cluster takes tasks: {result:?}"),
        }
        let v1 = get(&cluster, index, "/v1/tasks/early").await.expect("it answers");
        assert_eq!(
            (v1.status, problem(&v1).as_str()),
            (StatusCode::SERVICE_UNAVAILABLE, "unavailable")
        );
    }
    cluster.found(0).await;
    for index in 0..2 {
        cluster.ready(index).await;
    }
    cluster.at_rest().await;
    for index in 0..2 {
        let again = cluster.init(index).await.expect("it answers");
        assert_eq!(
            (again.status, problem(&again).as_str()),
            (StatusCode::CONFLICT, "already_member")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn init_returns_when_the_loss_of_a_disk_is_tolerated() {
    let cluster = Cluster::waiting(NODES).await;
    for index in 0..NODES {
        waits(&cluster, index).await;
    }
    let api = format!("http://{}", cluster.apis()[0]);
    let mut command = Command::new(env!("CARGO_BIN_EXE_xcron"));
    command.args(["cluster", "init", "--api", &api]);
    let ended = tokio::task::spawn_blocking(move || command.output()).await;
    let output = ended.expect("no panic").expect("the program is built and can be run");
    let result = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        output.status.success() && result.contains("all 16 groups are replicated"),
        "{result}"
    );
    let view = cluster.view(0).await.expect("it serves");
    let voters: Vec<usize> = view.groups.iter().map(|group| group.voters.len()).collect();
    assert_eq!(voters, [NODES; 16]);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_simultaneous_inits_found_one_cluster() {
    let mut cluster = Cluster::waiting(NODES).await;
    for index in 0..NODES {
        waits(&cluster, index).await;
    }
    let (first, second) = tokio::join!(cluster.init(0), cluster.init(1));
    let answers = [first.expect("it answers"), second.expect("it answers")];
    let founded = answers.iter().filter(|answer| answer.status == StatusCode::OK).count();
    let refused: Vec<String> = answers
        .iter()
        .filter(|answer| answer.status != StatusCode::OK)
        .map(problem)
        .collect();
    println!("{founded} founded, refused: {refused:?}");
    assert!(founded <= 1, "{refused:?}");
    let why = ["cluster_exists", "init_elsewhere", "already_member"];
    assert!(refused.iter().all(|code| why.contains(&code.as_str())), "{refused:?}");
    if founded == 0 {
        cluster.found(0).await;
    }
    for index in 0..NODES {
        cluster.ready(index).await;
    }
    // All nodes are in the same cluster.
    cluster.at_rest().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_founder_that_lost_its_disk_joins_the_existing_cluster() {
    let mut cluster = Cluster::start(NODES).await;
    let before = cluster.view(1).await.expect("it serves");
    cluster.kill(0);
    cluster.wipe(0);
    // Its start line has no `--join`, like that of a first node.
    cluster.spawn_alone(0);
    let init = eventually("the node answers", async || cluster.init(0).await).await;
    assert_ne!(
        init.status,
        StatusCode::OK,
        "a second cluster beside the living one: {}",
        init.text()
    );
    cluster.ready(0).await;
    let view = cluster.view(0).await.expect("it serves");
    assert_eq!(view.cluster, before.cluster);
    let task = one_shot("after", FAR_SECS, "http://127.0.0.1:9/", "{}");
    cluster.client(0).create(task).await.done();
    assert_eq!(cluster.client(1).query("after").await.done()["task_id"], "after");
}

/// A node with a peer port, and no setting that refers to other nodes.
fn with_peer_port(place: &Place, api: SocketAddr, peer: SocketAddr) -> Launch {
    let launch = place.node().listen(api).set("groups", 4);
    launch.set_text("peer_listen", &peer.to_string())
}

/// Starts a first node, and one that joins it as soon as there is a secret to read.
async fn first_and_second(places: &[Place; 2], api: SocketAddr, peer: SocketAddr) -> [Node; 2] {
    let mut first = with_peer_port(&places[0], api, peer).spawn();
    // The node listens after it has written the secret.
    says(api, "listening on the peer port").await;
    let secret = places[0].data().join("secret");
    let second = with_peer_port(&places[1], free_address(), free_address())
        .set_text("join", &peer.to_string())
        .set_text("secret_file", secret.to_str().expect("text"));
    let second = second.start().await;
    first.ready().await.expect("it serves");
    [first, second]
}

/// Waits until `/readyz` has this text.
async fn says(api: SocketAddr, text: &str) {
    eventually(text, async || {
        let reply = Client::new(api).request(Method::GET, "/readyz", "").await.ok()?;
        assert_ne!(reply.status, StatusCode::OK, "it has founded a cluster");
        reply.text().contains(text).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_node_founds_a_cluster_by_itself_and_init_succeeds_on_it() {
    let places = [Place::new(), Place::new()];
    let [first, second] = first_and_second(&places, free_address(), free_address()).await;
    let task = one_shot("t", FAR_SECS, "http://127.0.0.1:9/", "{}");
    first.client().create(task).await.done();
    second.client().query("t").await.done();
    ends(
        &format!("cluster init --no-wait --api {}", first.address()),
        0,
        "initialized cluster",
    );
    let again = second.client().request(Method::POST, "/v1/cluster/init", "").await;
    assert_eq!(problem(&again.expect("it answers")), "already_member");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_node_that_lost_its_disk_founds_nothing_by_itself_and_reports_a_second_cluster() {
    let (api, peer) = (free_address(), free_address());
    let places = [Place::new(), Place::new()];
    let [first, _second] = first_and_second(&places, api, peer).await;
    first.kill();
    let empty = Place::new();
    let mut wiped = with_peer_port(&empty, api, peer).spawn();
    says(api, "lost its disk").await;
    ends(&format!("cluster init --no-wait --api {api}"), 0, "initialized cluster");
    wiped.ready().await.expect("it serves");
    eventually("the first cluster is a problem of the second", async || {
        let status = wiped.client().request(Method::GET, "/v1/cluster", "").await.ok()?;
        let log = wiped.stderr();
        let is_logged = log
            .lines()
            .any(|line| line.contains("ERROR") && line.contains("Another cluster"));
        (is_logged && status.text().contains("Another cluster")).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_given_secret_or_with_found_never_waits() {
    let places = [Place::new(), Place::new(), Place::new()];
    let apis = [free_address(), free_address(), free_address()];
    std::fs::create_dir(places[0].data()).expect("a directory");
    std::fs::write(places[0].data().join("secret"), "the secret of some cluster").expect("written");
    let launches = [
        with_peer_port(&places[0], apis[0], free_address()),
        with_peer_port(&places[1], apis[1], free_address()).set_text("found", "never"),
        places[2].node().listen(apis[2]).set_text("found", "never"),
    ];
    let _nodes = launches.map(|launch| launch.spawn());
    for api in apis {
        says(api, "no cluster member among the --join").await;
    }
}

#[test]
fn the_cluster_script_founds_a_new_cluster_after_its_only_node_was_wiped() {
    if Command::new("ps").output().is_err() {
        return crate::harness::namespace::not_run("scripts/cluster.sh", "needs ps");
    }
    let place = Place::new();
    // Between the ports of the other tests and those that the system gives out.
    let port = (30_100 + std::process::id() % 2_000).to_string();
    let script = |line: &str| {
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/cluster.sh"));
        command.env("XCRON", env!("CARGO_BIN_EXE_xcron"));
        command.arg("--dir").arg(place.data()).args(["--base-port", &port]);
        let output = command.args(line.split(' ')).output().expect("the script can be run");
        (!output.status.success()).then(|| format!("{line}: {}", String::from_utf8_lossy(&output.stderr)))
    };
    let failed = ["up 1 -- --groups 4", "wipe 1", "start 1"].into_iter().find_map(script);
    assert_eq!((script("down"), failed), (None, None));
}
