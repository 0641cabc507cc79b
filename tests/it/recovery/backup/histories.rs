//! Tests several clusters that back up to one location, which backup series (a full copy with its change log) counts as
//! the latest, and restores with `--rehearsal`.

use std::fs;
use std::process::Command;

use hyper::Method;
use serde_json::json;

use crate::clock::WrongClock;
use crate::flows::call;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::recovery::backup::follower::{Site, order};
use crate::recovery::backup::get;

/// Starts a cluster with one task and backs it up. Returns the cluster and the backup's path.
async fn production() -> (Site, String) {
    let site = Site::start(Place::new()).await;
    let backup = site.path("backup");
    site.save("first", &backup).await;
    (site, backup)
}

async fn id_of(site: &Site) -> String {
    get(&mut site.node.client(), "/v1/cluster").await["cluster"]
        .as_str()
        .expect("an id")
        .to_owned()
}

#[track_caller]
fn has_tasks(backup: &str, count: usize) {
    ends(
        &format!("backup verify {backup}"),
        0,
        &format!("verified {count} tasks"),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_original_that_wrote_after_a_restore_forces_a_choice_until_the_next_restore() {
    let (original, backup) = production().await;
    let copy = Site::restore(&backup).await;
    copy.save("of-copy", &backup).await;
    has_tasks(&backup, 2);
    for id in ["second", "third"] {
        order(original.node.client(), id).await;
    }
    let mut follower = original.follow(&backup);
    follower.says(&["continuing"]).await;
    let ids = [id_of(&original).await, id_of(&copy).await];
    let chosen = format!("{backup} --history {}", ids[0]);
    let is_saved = async || {
        xcron(&format!("backup verify {chosen}"), &[])
            .1
            .contains(" 3 tasks")
            .then_some(())
    };
    eventually("the original's writes are saved", is_saved).await;
    follower.kill().await;
    for id in &ids {
        ends(
            &format!("backup restore {backup} --data {}", original.path("new")),
            4,
            &format!("{id}  last write"),
        );
    }
    ends(&format!("backup verify {backup} --history typo"), 3, &ids[0]);
    Site::restore(&chosen).await.save("fourth", &backup).await;
    has_tasks(&backup, 4);
    ends(&format!("backup verify {chosen}"), 0, "was replaced");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_to_an_earlier_time_replaces_a_stopped_original_once_its_runs_are_resumed() {
    let (original, backup) = production().await;
    let said = xcron(&format!("backup verify {backup} --until 2100-01-01T00:00:00Z"), &[]).2;
    let earlier = format!("{backup} --until {}", said.rsplit(' ').next().expect("a time").trim());
    order(original.node.client(), "mistake").await;
    original.save("another-mistake", &backup).await;
    let rewound = Site::restore(&earlier).await;
    rewound.save("second", &backup).await;
    ends(&format!("backup verify {backup}"), 4, "--history");
    ends(&format!("cluster resume-runs --api {}", rewound.node.address()), 0, "");
    rewound.save("second", &backup).await;
    has_tasks(&backup, 2);
    has_tasks(&earlier, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_prunes_only_its_own_series() {
    let (original, backup) = production().await;
    let copy = Site::restore(&backup).await;
    let own = copy.save("of-copy", &backup).await;
    let newer = original.save("second", &backup).await;
    let removed = copy
        .follow(&format!("{backup} --new-base --keep 1"))
        .says(&["removed"])
        .await;
    assert_eq!(removed, format!("removed {}", own.display()));
    has_tasks(&newer.display().to_string(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_an_unrelated_past_is_refused_even_before_the_first_base() {
    let ((_owner, backup), (followed, elsewhere)) = tokio::join!(production(), production());
    let restored = Site::restore(&elsewhere).await;
    let series = fs::read_dir(&backup)
        .expect("there")
        .flatten()
        .next()
        .expect("a series")
        .path();
    for has_base in [true, false] {
        if !has_base {
            fs::remove_file(series.join("manifest.json")).expect("there");
        }
        for site in [&followed, &restored] {
            let said = site.follow(&backup).says(&["xcron:", "saved"]).await;
            assert!(said.contains("another cluster"), "{said}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_restored_from_a_single_backup_takes_over_the_continuous_one() {
    let (original, backup) = production().await;
    ends(
        &format!("backup create {} {}", original.path("single"), original.api()),
        0,
        "saved",
    );
    Site::restore(&original.path("single"))
        .await
        .save("second", &backup)
        .await;
    has_tasks(&backup, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_latest_series_does_not_depend_on_directory_names() {
    let (site, backup) = production().await;
    let renamed = site.place.path("backup/2020-01-01T00-00-00.000Z-continuous");
    fs::rename(site.save("second", &backup).await, renamed).expect("writable");
    has_tasks(&backup, 2);
    // Imitate release 0.3.0, which did not write `series.json`.
    for series in fs::read_dir(&backup).expect("there").flatten() {
        fs::remove_file(series.path().join("series.json")).expect("there");
    }
    has_tasks(&backup, 2);
    let said = site.follow(&backup).says(&["continuing", "saved"]).await;
    assert!(said.contains("2020-01-01"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_latest_series_does_not_depend_on_the_clock() {
    let place = Place::new();
    let Some(clock) = WrongClock::new(
        &place,
        "recovery::backup::histories::the_latest_series_does_not_depend_on_the_clock",
    ) else {
        return;
    };
    clock.set(7 * 86_400);
    let node = clock.before(place.node().set("groups", 1)).start().await;
    let site = Site { node, place };
    let backup = site.path("backup");
    let first = site.save("first", &backup).await;
    order(site.node.client(), "second").await;
    clock.set(0);
    let accept = format!("clock accept {}", site.api());
    eventually("the node takes the right time", async || {
        (xcron(&accept, &[]).0 == 0).then_some(())
    })
    .await;
    let second = site.follow(&format!("{backup} --new-base")).saves_base().await;
    assert!(second < first);
    has_tasks(&backup, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_whose_disk_was_reset_to_a_snapshot_has_the_latest_series() {
    let (Site { node, place }, backup) = production().await;
    node.kill();
    let snapshot = Place::new();
    assert!(
        Command::new("cp")
            .arg("-aT")
            .args([place.data(), snapshot.data()])
            .status()
            .expect("cp runs")
            .success()
    );
    let site = Site::start(place).await;
    for number in 0..20 {
        order(site.node.client(), &format!("t{number}")).await;
    }
    site.save("last", &backup).await;
    Site::start(snapshot).await.save("second", &backup).await;
    has_tasks(&backup, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_neither_sends_callbacks_nor_writes_to_the_backup() {
    let ((_original, backup), sink) = (production().await, Sink::start().await);
    let rehearsal = Site::restore(&format!("{backup} --rehearsal")).await;
    for command in [
        "cluster resume-runs".to_owned(),
        format!("backup follow {backup}"),
        format!("backup create {backup} --keep 1"),
    ] {
        ends(&format!("{command} {}", rehearsal.api()), 4, "restore rehearsal");
    }
    let mut client = rehearsal.node.client();
    let task = json!({"schedule": {"after": "0s"}, "callback": {"url": sink.url("/ok/x")}});
    call(&mut client, Method::PUT, "/v1/tasks/due", task).await;
    eventually("the run waits", async || {
        (client.count("xcron_fires_queued").await == 1).then_some(())
    })
    .await;
    assert_eq!((sink.count(), fs::read_dir(&backup).expect("there").count()), (0, 1));
}
