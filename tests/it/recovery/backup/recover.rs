//! `xcron recover` on a node that holds only some groups.

use std::fs;

use hyper::Method;
use serde_json::json;

use super::get;
use crate::flows::call;
use crate::harness::cluster::Cluster;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

const NODES: usize = 4;
const TASKS: usize = 60;

/// Half of the tasks are periodic; the others are overdue, in a paused flow.
async fn fill(cluster: &Cluster, url: &str) {
    let mut client = cluster.client(0);
    call(&mut client, Method::POST, "/v1/flows/held/pause", json!({})).await;
    call(&mut client, Method::PUT, "/v1/namespaces/shop", json!({"pending": 9})).await;
    call(
        &mut client,
        Method::POST,
        "/v1/tokens",
        json!({"name": "a", "scope": "read"}),
    )
    .await;
    for index in 0..NODES {
        let mut client = cluster.client(index);
        eventually("it knows the pause", async || {
            get(&mut client, "/v1/flows/held").await["paused"].as_object().map(drop)
        })
        .await;
    }
    for number in 0..TASKS {
        let schedule = if number % 2 == 0 {
            json!({"after": "0s"})
        } else {
            json!({"every": "1d"})
        };
        let task = json!({"schedule": schedule, "flow": "held", "callback": {"url": url}});
        let path = format!("/v1/tasks/t{number}");

        // On a busy machine, a leader can lose its lease during a write. The API then asks for the same request again.
        eventually("the task is stored", async || {
            let reply = client.request(Method::PUT, &path, task.to_string()).await.ok()?;
            assert!(!reply.status.is_client_error(), "{}", reply.text());
            reply.status.is_success().then_some(())
        })
        .await;
    }
    eventually("every replica has all", async || {
        let status = get(&mut client, "/v1/cluster").await;
        status["groups"]
            .as_array()?
            .iter()
            .all(|group| group["lag"] == 0)
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_names_what_its_node_lacks_and_its_advice_brings_it_back() {
    let (mut cluster, sink, place) = (Cluster::start(NODES).await, Sink::start().await, Place::new());
    fill(&cluster, &sink.url("/ok/x")).await;
    let view = cluster.view(0).await.expect("it serves");
    let voters = &view.directory.as_ref().expect("there is one").voters;
    let lacks = |api: &_| !voters.contains(&view.node_at(*api).expect("a member").id);
    let survivor = cluster.apis().iter().position(lacks).expect("three of four have it");
    // The founder had every replica, and removes those of other nodes some seconds after they have moved.
    let is_removed = |line: &str| line.contains("no longer a member of its group") && line.contains("group=65534");
    let has_none = async || (survivor != 0 || cluster.log_of(0).lines().any(is_removed)).then_some(());
    eventually("the survivor has no replica of the directory", has_none).await;
    cluster.kill_all();
    let recover = format!("recover --as-sole-voter --data {}", cluster.data(survivor).display());
    ends(&recover, 1, "MISSING: all API tokens, flows");
    let told = ends(&format!("{recover} --yes"), 0, "MISSING: all API tokens, flows");
    assert!(told.contains("MISSING: all tasks of"), "{told}");
    let advice = told
        .lines()
        .find_map(|line| line.trim().strip_prefix("xcron ")?.split_once(" | xcron "));
    let (export, import) = advice.expect("a command line");
    cluster.spawn(survivor);
    cluster.ready(survivor).await;
    let (api, file) = (cluster.apis()[survivor], place.path("export.ndjson"));
    let others: Vec<usize> = (0..NODES).filter(|index| *index != survivor).collect();
    for &other in &others {
        let export = export.replace("DIR", &cluster.data(other).display().to_string());
        let (code, lines, errors) = xcron(&export, &[]);
        assert!(code == 0 || errors.contains("only other nodes have"), "{errors}");
        fs::write(&file, lines).expect("writable");
        ends(
            &format!("{import} {} --api {api}", file.display()),
            0,
            "already present: 2 of 2",
        );
    }
    assert_eq!(
        ends(&format!("export --tasks-only --api {api}"), 0, "").lines().count(),
        TASKS
    );
    // The hold is an entry of the log, so a node that joins has it too.
    cluster.wipe(others[0]);
    cluster.spawn(others[0]);
    cluster.ready(others[0]).await;
    let mut client = cluster.client(others[0]);
    eventually("it holds", async || {
        (client.count("xcron_firing_held").await == 1).then_some(())
    })
    .await;
    assert_eq!(get(&mut client, "/v1/namespaces/shop").await["quota"]["pending"], 9);
    assert_eq!(sink.count(), 0);
    let mut client = cluster.client(survivor);
    call(&mut client, Method::POST, "/v1/cluster/resume-firing", json!({})).await;
    call(&mut client, Method::POST, "/v1/flows/held/resume", json!({})).await;
    for number in (0..TASKS).step_by(2) {
        sink.wait_for(&format!("t{number}"), 1).await;
    }
    // A fencing receiver would refuse a generation that had started again at 1.
    for arrival in sink.arrivals() {
        assert!(arrival.generation > 1_000, "{arrival:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_the_directory_keeps_it_and_can_hold_firing() {
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;
    call(
        &mut node.client(),
        Method::POST,
        "/v1/tokens",
        json!({"name": "kept", "scope": "read"}),
    )
    .await;
    node.kill();
    let recover = format!("recover --as-sole-voter --yes --data {}", place.data().display());
    assert!(!ends(&recover, 0, "resume-runs").contains("MISSING"));
    let node = place.node().set("groups", 1).start().await;
    let mut client = node.client();
    eventually("it holds", async || {
        (client.count("xcron_firing_held").await == 1).then_some(())
    })
    .await;
    assert_eq!(get(&mut client, "/v1/tokens").await["tokens"][0]["name"], "kept");
}
