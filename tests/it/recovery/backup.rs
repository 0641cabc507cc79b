//! Backups of real nodes, and clusters that are made of them.

mod continuous;
mod directories;
mod export;
mod follower;
mod histories;
mod keys;
mod recover;
mod restore;
mod revisions;
mod s3;

use std::fs;

use hyper::Method;
use serde_json::{Value, json};
use xcron_core::backup::{BackupCheck, BackupPart};

use crate::flows::call;
use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::command::ends;
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

/// Tasks that fill several parts.
async fn fill(client: &mut Client, url: &str) {
    for number in 0..40 {
        let callback = json!({"url": url, "body": "x".repeat(40_000)});
        let task = json!({"schedule": {"after": format!("{}d", number + 1)}, "labels": {"odd": (number % 2).to_string()}, "callback": callback});
        call(client, Method::PUT, &format!("/v1/tasks/t{number}"), task).await;
    }
}

async fn get(client: &mut Client, path: &str) -> Value {
    let answer = async || {
        client
            .request(Method::GET, path, "")
            .await
            .ok()
            .filter(|reply| reply.status == 200)
    };
    serde_json::from_slice(&eventually(path, answer).await.body).expect("JSON")
}

/// What each index and table shows.
async fn shown(client: &mut Client) -> Vec<Value> {
    let mut all = Vec::new();
    for filter in ["order=due", "label=odd=1", "id_prefix=t1", "status=paused"] {
        let (mut tasks, mut token) = (Vec::new(), json!(""));
        while let Some(text) = token.as_str() {
            let page = get(client, &format!("/v1/tasks?{filter}&page_token={text}")).await;
            tasks.extend(
                page["tasks"]
                    .as_array()
                    .expect("a list")
                    .iter()
                    .map(|task| format!("{} {}", task["id"], task["next_due_at"])),
            );
            token = page["next_page_token"].clone();
        }
        assert!(!tasks.is_empty(), "{filter}");
        tasks.sort();
        all.push(json!(tasks));
    }
    all.push(get(client, "/v1/tasks/t0/fires").await["fires"].take());
    all.push(get(client, "/v1/tokens").await);
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_becomes_a_cluster_of_another_shape() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().set("groups", 2).start().await;
    let mut client = node.client();
    fill(&mut client, &sink.url("/ok/x")).await;
    call(
        &mut client,
        Method::POST,
        "/v1/tokens",
        json!({"name": "a", "scope": "read"}),
    )
    .await;
    call(&mut client, Method::POST, "/v1/tasks/t1/pause", json!({})).await;
    client.delete("t2").await.done();
    // Enough for pages of history.
    for runs in 1..=40 {
        call(&mut client, Method::POST, "/v1/tasks/t0/run", json!({})).await;
        eventually("it is recorded", async || {
            (client.count(r#"xcron_outcomes_total{verdict="delivered"}"#).await == runs).then_some(())
        })
        .await;
    }
    let before = shown(&mut client).await;
    let [first, second] = ["first", "second"].map(|name| place.path(name).display().to_string());
    let saved = ends(
        &format!("backup create {first} --api {}", node.address()),
        0,
        "saved 39 tasks",
    );
    let digest = saved.lines().last().expect("the digest");
    node.kill();

    let mut cluster = Cluster::waiting(3).await;
    cluster.kill(0);
    fs::create_dir_all(cluster.data(0)).expect("writable");
    cluster.wipe(0);
    ends(
        &format!(
            "backup restore {first} --groups 16 --data {}",
            cluster.data(0).display()
        ),
        0,
        digest,
    );
    cluster.heal().await;
    cluster.at_rest().await;
    // Only the nodes that have joined are left, and the backup begins during their elections.
    cluster.kill(0);
    ends(
        &format!("backup create {second} --api {}", cluster.apis()[1]),
        0,
        digest,
    );
    let mut client = cluster.client(2);
    call(&mut client, Method::POST, "/v1/cluster/resume-firing", json!({})).await;
    assert_eq!(shown(&mut client).await, before);
    call(&mut client, Method::POST, "/v1/tasks/t0/run", json!({})).await;
    let arrivals = sink.wait_for("t0", 41).await;
    assert!(arrivals[40].generation > arrivals[39].generation + 1_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_parts_of_a_group_are_of_one_moment() {
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;
    let mut client = node.client();
    fill(&mut client, "http://127.0.0.1:9/").await;
    // Abandoned backups hold up no other.
    for _ in 0..20 {
        let reply = client.request(Method::GET, "/v1/backup?group=0", "").await;
        assert_eq!(reply.expect("an answer").status, 200);
    }
    let (mut check, mut parts) = (BackupCheck::default(), 0);
    let mut paths = vec!["/v1/backup".to_owned(), "/v1/backup?group=0".to_owned()];
    while let Some(path) = paths.pop() {
        let reply = client.request(Method::GET, &path, "").await.expect("an answer");
        check
            .add(&BackupPart::decode(&reply.body).expect("a part"))
            .expect("the next one");
        let link = reply
            .headers
            .get("link")
            .and_then(|link| link.to_str().ok()?.split(['<', '>']).nth(1));
        paths.extend(link.map(str::to_owned));
        client.delete(&format!("t{parts}")).await.done();
        parts += 1;
    }
    assert!(parts > 3, "{parts}");
    assert_eq!(check.finish().map(|found| found.tasks), Ok(40));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_written_over_and_no_damaged_backup_is_used() {
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;
    let (path, data) = (place.path("backup"), place.data());
    let [create, verify, restore] =
        ["create", "verify", "restore"].map(|verb| format!("backup {verb} {}", path.display()));
    let (create, restore) = (
        format!("{create} --api {}", node.address()),
        format!("{restore} --data {}", data.display()),
    );
    ends(&verify, 3, "not a backup");
    ends(&create, 0, "saved");
    ends(&verify, 0, "verified");
    for (wrong, why) in [("s3:/a".as_ref(), "two slashes"), (data.as_path(), "data directory")] {
        ends(
            &format!("backup create {} --api {}", wrong.display(), node.address()),
            2,
            why,
        );
    }
    ends(&create, 4, "already contains a backup");
    node.kill();
    ends(&restore, 1, "is not empty");
    let manifest = fs::read_to_string(path.join("manifest.json")).expect("there");
    for (text, code, told) in [
        (manifest.replace(r#"_at": "2"#, r#"_at": "3"#), 1, "is damaged"),
        (manifest, 0, "verified"),
    ] {
        fs::write(path.join("manifest.json"), text).expect("writable");
        ends(&verify, code, told);
    }
    let part = fs::read_dir(path.join("parts"))
        .expect("there")
        .flatten()
        .next()
        .expect("a part")
        .path();
    fs::write(&part, "other").expect("writable");
    ends(&verify, 1, "checksum is wrong");
    fs::remove_file(part).expect("there");
    fs::remove_dir_all(data).expect("there");
    ends(&restore, 1, "is missing");
    let refused = place
        .node()
        .argument("--rejoin")
        .try_start()
        .await
        .expect_err("half of a restore");
    assert!(refused.stderr.contains("restore again"), "{refused}");
    ends(&format!("doctor --data {}", place.data().display()), 1, "restore again");
}
