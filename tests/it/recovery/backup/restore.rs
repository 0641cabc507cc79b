//! What a restore does to firing, and backups that are made again and again.

use std::fs;

use hyper::Method;
use serde_json::json;

use super::get;
use crate::flows::call;
use crate::harness::cluster::{Cluster, free_address};
use crate::harness::command::{ends, xcron};
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::harness::{eventually, wall_ms, wall_secs};

#[tokio::test(flavor = "multi_thread")]
async fn each_restore_of_one_backup_has_higher_generations() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let mut node = place.node().set("groups", 1).start().await;
    let task = json!({"schedule": {"after": "1d"}, "callback": {"url": sink.url("/ok/x")}});
    call(&mut node.client(), Method::PUT, "/v1/tasks/t", task).await;
    let backup = place.path("backup").display().to_string();
    ends(&format!("backup create {backup} --api {}", node.address()), 0, "saved");
    for runs in 1..=2 {
        node.kill();
        fs::remove_dir_all(place.data()).expect("there");
        ends(
            &format!("backup restore {backup} --data {}", place.data().display()),
            0,
            "restored",
        );
        node = place.node().set("groups", 1).start().await;
        call(&mut node.client(), Method::POST, "/v1/cluster/resume-firing", json!({})).await;
        call(&mut node.client(), Method::POST, "/v1/tasks/t/run", json!({})).await;
        sink.wait_for("t", runs).await;
    }
    let arrivals = sink.of("t");
    assert!(arrivals[1].generation > arrivals[0].generation, "{arrivals:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hold_of_a_restore_lasts_through_joins_and_restarts_until_firing_is_resumed() {
    const TASKS: usize = 24;
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().set("groups", 1).start().await;
    let backup = place.path("backup").display().to_string();
    ends(&format!("backup create {backup} --api {}", node.address()), 0, "saved");
    node.kill();
    let mut cluster = Cluster::waiting(3).await;
    cluster.kill(0);
    fs::create_dir_all(cluster.data(0)).expect("writable");
    cluster.wipe(0);
    let restore = format!(
        "backup restore {backup} --groups 16 --data {}",
        cluster.data(0).display()
    );
    ends(&restore, 0, "resume-runs");
    cluster.heal().await;
    cluster.at_rest().await;
    cluster.kill_all();
    cluster.heal().await;
    cluster.at_rest().await;
    let (mut client, callback) = (cluster.client(1), json!({"url": sink.url("/ok/x")}));
    for number in 0..TASKS {
        let task = json!({"schedule": {"after": "0s"}, "callback": callback});
        call(&mut client, Method::PUT, &format!("/v1/tasks/t{number}"), task).await;
    }
    let each = json!({"schedule": {"every": "1s", "max_runs": 3}, "misfire": {"policy": "all"}, "callback": callback});
    call(&mut client, Method::PUT, "/v1/tasks/each", each).await;
    let all_due_secs = wall_secs() + 4;
    eventually("all wait in the queues", async || {
        let mut queued = 0;
        for index in 0..3 {
            queued += cluster.client(index).count("xcron_fires_queued").await;
        }
        assert_eq!(sink.count(), 0);
        (queued > TASKS as u64 && wall_secs() > all_due_secs).then_some(())
    })
    .await;
    for index in 0..3 {
        assert_eq!(cluster.client(index).count("xcron_firing_held").await, 1);
        ends(
            &format!("cluster status --api {}", cluster.apis()[index]),
            0,
            "Runs are on hold",
        );
    }
    let explained = get(&mut client, "/v1/tasks/t0/explain").await.to_string();
    assert!(explained.contains("are on hold"), "{explained}");
    ends(
        &format!("cluster resume-runs --api {}", cluster.apis()[2]),
        0,
        "runs resumed",
    );
    sink.wait_for_count(TASKS + 1).await;
    let ended = eventually("its runs are over", async || {
        Some(get(&mut client, "/v1/tasks/each").await).filter(|task| task["next_due_at"].is_null())
    })
    .await;
    assert_eq!(
        ended["counts"]["skipped"], 0,
        "what a hold has kept back was missed: {ended}"
    );
    assert_eq!(cluster.client(2).count("xcron_firing_held").await, 0);
    let problems = get(&mut cluster.client(2), "/v1/cluster").await["problems"].to_string();
    assert!(!problems.contains("held"), "{problems}");
}

#[tokio::test(flavor = "multi_thread")]
async fn keep_removes_only_old_backups_of_the_same_cluster() {
    let places = [Place::new(), Place::new()];
    let [own, other] = places.each_ref().map(|place| place.node().set("groups", 1));
    let (own, other) = tokio::join!(own.start(), other.start());
    let backups = places[0].path("backups");
    let create = |api| {
        let told = ends(
            &format!("backup create {} --keep 2 --api {api}", backups.display()),
            0,
            "saved",
        );
        let location = told.lines().find_map(|line| line.strip_prefix("location "));
        location
            .expect("it is named")
            .rsplit('/')
            .next()
            .expect("a name")
            .to_owned()
    };
    let foreign = create(other.address());
    let (abandoned, running) = ("2020-01-01T00-00-00.000Z", "2999-01-01T00-00-00.000Z");
    for name in [abandoned, running, "notes"] {
        fs::create_dir_all(backups.join(name).join("parts")).expect("writable");
        fs::write(backups.join(name).join("parts/a"), "").expect("writable");
    }
    let [_, second, third] = [(); 3].map(|()| create(own.address()));
    let names = fs::read_dir(&backups).expect("there").flatten();
    let mut names: Vec<String> = names.map(|entry| entry.file_name().display().to_string()).collect();
    names.sort();
    assert_eq!(names, [&foreign, &second, &third, running, "notes"]);
    ends(
        &format!("backup verify {}", backups.join(second).display()),
        0,
        "verified",
    );
    ends(&format!("backup create {} --keep 0", backups.display()), 2, "--keep");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_time_of_the_last_backup_is_a_metric_that_outlasts_a_restart() {
    const METRIC: &str = "xcron_last_backup_timestamp_seconds";
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;
    assert_eq!(node.client().count(METRIC).await, 0);
    let before = wall_secs();
    ends(
        &format!(
            "backup create {} --api {}",
            place.path("backup").display(),
            node.address()
        ),
        0,
        "saved",
    );
    let after = wall_secs();
    node.kill();
    let node = place.node().set("groups", 1).start().await;
    let mut client = node.client();
    let shown = eventually(METRIC, async || {
        Some(client.count(METRIC).await).filter(|secs| *secs > 0)
    })
    .await;
    assert!((before..=after).contains(&shown), "{before} {shown} {after}");
    assert_eq!(
        ends(&format!("export --all --api {}", node.address()), 0, ""),
        "",
        "it is no flow"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_chat_hears_of_a_hold_that_is_forgotten() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().set("groups", 1).start().await;
    let chat = json!({"kind": "slack", "url": sink.url("/ok/chat")});
    call(&mut node.client(), Method::PUT, "/v1/channels/chat", chat).await;
    call(
        &mut node.client(),
        Method::PUT,
        "/v1/alerts/all",
        json!({"channels": ["chat"]}),
    )
    .await;

    let (backup, data) = (place.path("backup").display().to_string(), place.path("restored"));
    ends(&format!("backup create {backup} --api {}", node.address()), 0, "saved");
    node.kill();
    ends(
        &format!("backup restore {backup} --data {}", data.display()),
        0,
        "on hold",
    );

    // This is how the demo runs a data directory on the test clock.
    let (api, now) = (free_address(), xcron_types::instant::rfc3339_ms(wall_ms()));
    let mut dev = tokio::process::Command::new(env!("CARGO_BIN_EXE_xcron"));
    dev.args(["dev", "--clock", &now, "--port", &api.port().to_string(), "--demo-data"]);
    let _restored = dev.arg(&data).kill_on_drop(true).spawn().expect("it starts");

    eventually("the chat has the command", async || {
        xcron(&format!("clock advance --by 1m --api {api}"), &[]);
        let mut messages = sink.arrivals().into_iter();
        messages.find(|message| String::from_utf8_lossy(&message.body).contains("xcron cluster resume-runs"))
    })
    .await;
}
