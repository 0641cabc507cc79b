//! The majority of a cluster is lost for good. The surviving node becomes a new cluster with all its data, and the tasks can
//! also be moved to another cluster.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::harness::client::one_shot;
use crate::harness::cluster::Cluster;
use crate::harness::node::Place;

use super::{FAR_SECS, NODES};

const TASKS: usize = 40;

fn xcron(arguments: &[&str], data: &Path) -> Output {
    let output = Command::new(env!("CARGO_BIN_EXE_xcron"))
        .args(arguments)
        .arg("--data")
        .arg(data)
        .stdin(Stdio::null())
        .output();
    output.expect("the program is built and can be run")
}

fn said(output: &Output) -> String {
    let both = [&output.stdout[..], &output.stderr[..]].concat();
    String::from_utf8_lossy(&both).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_surviving_node_recovers_and_new_nodes_join_it() {
    let mut cluster = Cluster::start(NODES).await;
    for number in 0..TASKS {
        let task = one_shot(
            &format!("kept-{number}"),
            FAR_SECS,
            "http://127.0.0.1:9/",
            r#"{"n": 1}"#,
        );
        cluster.client(number % NODES).create(task).await.done();
    }
    cluster.at_rest().await;
    let old = cluster.view(0).await.expect("it serves").cluster;
    let running = xcron(&["recover", "--as-sole-voter", "--yes"], &cluster.data(0));
    assert!(
        !running.status.success() && said(&running).contains("in use"),
        "{}",
        said(&running)
    );
    cluster.kill_all();
    cluster.wipe(1);
    cluster.wipe(2);
    // Without the operator's confirmation nothing is done.
    let asked = xcron(&["recover", "--as-sole-voter"], &cluster.data(0));
    assert!(!asked.status.success(), "{}", said(&asked));
    for part in [old.as_str(), "16 of 16 groups are here", "nothing was done"] {
        assert!(said(&asked).contains(part), "{part}: {}", said(&asked));
    }
    let recovered = xcron(&["recover", "--as-sole-voter", "--yes"], &cluster.data(0));
    assert!(recovered.status.success(), "{}", said(&recovered));
    cluster.spawn(0);
    cluster.ready(0).await;
    let view = cluster.view(0).await.expect("it serves");
    assert_ne!(view.cluster, old, "the lost nodes would belong to another cluster");
    for number in 0..TASKS {
        cluster.client(0).query(&format!("kept-{number}")).await.done();
    }
    // New nodes join it like any other cluster.
    for index in 1..NODES {
        cluster.spawn(index);
    }
    for index in 1..NODES {
        cluster.ready(index).await;
    }
    cluster.at_rest().await;
    cluster.client(2).query("kept-7").await.done();
    carried_elsewhere(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exports_of_killed_members_have_every_acknowledged_task() {
    const TASKS: usize = 150;
    let mut cluster = Cluster::start(NODES).await;
    for number in 0..TASKS {
        let task = one_shot(&format!("kept-{number}"), FAR_SECS, "http://127.0.0.1:9/", "{}");
        cluster.client(number % NODES).create(task).await.done();
    }
    // The latest entries of followers are only in their logs.
    cluster.kill_all();
    let mut copies: BTreeMap<String, usize> = BTreeMap::new();
    for node in 0..NODES {
        let export = xcron(&["export"], &cluster.data(node));
        let lacks_groups = said(&export).contains("only other nodes have");
        assert_eq!(export.status.success(), !lacks_groups, "{}", said(&export));
        let again = xcron(&["export"], &cluster.data(node));
        assert_eq!(
            sorted(&export),
            sorted(&again),
            "an export does not change the directory"
        );
        for line in sorted(&export) {
            let line: serde_json::Value = serde_json::from_str(&line).expect("a line of JSON");
            *copies
                .entry(line["task"]["id"].as_str().expect("an id").to_owned())
                .or_default() += 1;
        }
    }
    let few = copies.iter().filter(|(_, copies)| **copies <= NODES / 2);
    assert_eq!(
        few.collect::<Vec<_>>(),
        [],
        "acknowledged writes are in the logs of a majority"
    );
    assert_eq!(copies.len(), TASKS);
    cluster.heal().await;
    cluster.client(0).query("kept-7").await.done();
}

fn sorted(output: &Output) -> Vec<String> {
    let text = String::from_utf8_lossy(&output.stdout);
    let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

/// Imports the tasks of a stopped node's directory into a new cluster.
async fn carried_elsewhere(mut cluster: Cluster) {
    let of_cluster = Command::new(env!("CARGO_BIN_EXE_xcron"))
        .args(["export", "--api", &format!("http://{}", cluster.apis()[1])])
        .output();
    let of_cluster = of_cluster.expect("the program is built and can be run");
    assert!(of_cluster.status.success(), "{}", said(&of_cluster));
    cluster.stop(1).await;
    let export = xcron(&["export"], &cluster.data(1));
    assert!(export.status.success(), "{}", said(&export));
    assert_eq!(
        sorted(&of_cluster),
        sorted(&export),
        "the export of the cluster is the same"
    );
    let lines = String::from_utf8(export.stdout.clone()).expect("JSON is UTF-8");
    assert_eq!(lines.lines().count(), TASKS);
    assert!(
        lines
            .lines()
            .all(|line| line.starts_with(r#"{"v":1,"task":{"id":"kept-"#)),
        "{lines}"
    );
    let place = Place::new();
    let node = place.node().set("groups", 4).start().await;
    let file = place.path("tasks.ndjson");
    std::fs::write(&file, &export.stdout).expect("the place can be written");
    let taken = one_shot("kept-3", FAR_SECS + 60, "http://127.0.0.1:9/other", "{}");
    node.client().create(taken).await.done();
    for _ in 0..2 {
        let imported = Command::new(env!("CARGO_BIN_EXE_xcron"))
            .args(["import", "--api", &format!("http://{}", node.address())])
            .arg(&file)
            .output()
            .expect("the program is built and can be run");
        let wanted = format!("{} imported or already present, 1 with an id in use", TASKS - 1);
        let is_named = String::from_utf8_lossy(&imported.stderr)
            .contains("not imported: kept-3: a different task with this id exists");
        assert!(
            imported.status.code() == Some(1) && is_named && said(&imported).contains(&wanted),
            "{}",
            said(&imported)
        );
    }
    let mut client = node.client();
    for number in 0..TASKS {
        let task = client.query(&format!("kept-{number}")).await.done();
        let url = if number == 3 {
            "http://127.0.0.1:9/other"
        } else {
            "http://127.0.0.1:9/"
        };
        assert_eq!(
            task["callback"]["url"], url,
            "kept-{number}: an existing task is not changed"
        );
    }
}
