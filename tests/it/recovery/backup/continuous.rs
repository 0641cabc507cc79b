//! Continuous backups, restores to a point in time, and freezes.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use hyper::Method;
use serde_json::json;
use tokio::process::{Child, Command};

use crate::flows::call;
use crate::harness::client::Client;
use crate::harness::cluster::free_address;
use crate::harness::command::{ends, xcron};
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;
use crate::harness::{eventually, wall_ms};
use crate::recovery::backup::get;
use xcron_types::instant::{instant_ms, rfc3339_ms};

struct Shop {
    place: Place,
    sink: Sink,
    client: Client,
    api: String,
    /// The location, with its key.
    backup: String,
}

impl Shop {
    async fn open() -> (Self, Node) {
        let place = Place::new();
        let node = place.node().set("groups", 2).start().await;
        fs::write(place.path("key"), "k".repeat(40)).expect("writable");
        let backup = format!(
            "{} --key-file {}",
            place.path("backup").display(),
            place.path("key").display()
        );
        (
            Self {
                place,
                sink: Sink::start().await,
                client: node.client(),
                api: format!("--api {}", node.address()),
                backup,
            },
            node,
        )
    }

    fn follow(&self) -> Child {
        let line = format!("backup follow {} --keep 1 {}", self.backup, self.api);
        Command::new(env!("CARGO_BIN_EXE_xcron"))
            .args(line.split(' '))
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("it starts")
    }

    async fn order(&mut self, id: &str, after: &str, delivery: &str) {
        let task =
            json!({"schedule": {"after": after}, "delivery": delivery, "callback": {"url": self.sink.url("/ok/x")}});
        call(&mut self.client, Method::PUT, &format!("/v1/tasks/{id}"), task).await;
    }

    /// Waits until the backup has all that was written. Returns a time at which it has.
    async fn saved(&self) -> String {
        let now_ms = wall_ms();
        eventually("it is saved", async || {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            let said = xcron(&format!("backup verify {}", self.backup), &[]).1;
            (instant_ms(said.split_once("as of ")?.1.lines().next()?)? > now_ms).then(|| rfc3339_ms(wall_ms()))
        })
        .await
    }

    fn series(&self) -> Vec<PathBuf> {
        fs::read_dir(self.place.path("backup"))
            .expect("there")
            .flatten()
            .map(|file| file.path())
            .collect()
    }

    /// A node without data, which has this shop's secret.
    fn waiting(&self, place: &Place) -> (Node, String) {
        let (secret, address) = (self.place.data().join("secret"), free_address());
        (
            place
                .node()
                .listen(address)
                .set_text("secret_file", &secret.to_string_lossy())
                .set_text("found", "never")
                .spawn(),
            format!("--api {address}"),
        )
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_has_the_writes_up_to_its_time_through_a_kill_of_the_follower() {
    let (mut shop, _node) = Shop::open().await;
    shop.order("paid", "1h", "at_least_once").await;
    let follower = shop.follow();
    shop.saved().await;
    shop.order("unpaid", "1h", "at_least_once").await;
    shop.order("released", "0s", "at_most_once").await;
    eventually("it is recorded", async || {
        (shop.client.run_count("released").await == 1).then_some(())
    })
    .await;
    let before_payment = shop.saved().await;
    drop(follower);
    shop.client.delete("paid").await.done();
    let _follower = shop.follow();
    shop.saved().await;
    assert_eq!(shop.series().len(), 1);
    let whole = ends(
        &format!("backup create {} {}", shop.place.path("whole").display(), shop.api),
        0,
        "(1 pending)",
    );
    let restore = |until: &str, code, part| {
        ends(
            &format!(
                "backup restore {} --until {until} --groups 4 --data {}",
                shop.backup,
                Place::new().data().display()
            ),
            code,
            part,
        )
    };
    assert!(restore("latest", 0, whole.lines().last().expect("the digest")).contains("on hold"));
    restore(&before_payment, 0, "(2 pending)");
    restore("2020-01-01T00:00:00Z", 3, "earliest point");
    restore("2099-01-01T00:00:00Z", 1, "last whole point");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_object_is_named_and_the_offered_point_works() {
    let (mut shop, _node) = Shop::open().await;
    let follower = shop.follow();
    for id in ["a", "b", "c"] {
        shop.order(id, "1h", "at_least_once").await;
        shop.saved().await;
    }
    drop(follower);
    let (log, verify) = (shop.series()[0].join("log"), format!("backup verify {}", shop.backup));
    let [first, second] = ["00000001", "00000002"].map(|name| fs::read(log.join(name)).expect("there"));
    let flipped = [&second[..40], &[!second[40]], &second[41..]].concat();
    for damage in [
        Some(&flipped[..]),
        Some(&second[..50]),
        Some(&[][..]),
        Some(&first[..]),
        None,
    ] {
        let path = log.join("00000002");
        damage
            .map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes))
            .expect("writable");
        let (code, _, said) = xcron(&verify, &[]);
        assert!(code == 1 && said.contains("log/00000002"), "{said}");
        ends(
            &format!("{verify} --until {}", said.rsplit(' ').next().expect("a time").trim()),
            0,
            "verified 1 tasks",
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_fails_if_the_last_log_objects_are_missing() {
    let (shop, _node) = Shop::open().await;
    let mut follower = shop.follow();
    shop.saved().await;
    let series = shop.series().remove(0);
    let recorded = eventually("the log's length is recorded", async || {
        let mut names = fs::read_dir(series.join("lengths")).ok()?.flatten();
        names.find_map(|file| file.file_name().to_str()?.parse::<u64>().ok())
    })
    .await;
    follower.kill().await.expect("it ends");

    for number in recorded.. {
        if fs::remove_file(series.join(format!("log/{number:08}"))).is_err() {
            break;
        }
    }

    let place = Place::new();
    let restore = format!("backup restore {} --data {}", shop.backup, place.data().display());
    ends(&restore, 1, &format!("log/{recorded:08}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_key_begins_a_new_series_and_the_old_one_is_pruned() {
    let (shop, _node) = Shop::open().await;
    let follower = shop.follow();
    shop.saved().await;
    drop(follower);
    let old = shop.series().remove(0);
    ends(&format!("backup verify {}", old.display()), 2, "is encrypted");
    fs::write(shop.place.path("key"), "n".repeat(40)).expect("writable");
    ends(&format!("backup verify {}", shop.backup), 2, "does not contain the key");
    let _follower = shop.follow();
    eventually("it is pruned", async || (!old.exists()).then_some(())).await;
    shop.saved().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_cluster_does_not_take_over_the_backup_of_a_lost_one() {
    let ((lost, _node), (empty, _other)) = tokio::join!(Shop::open(), Shop::open());
    let _follower = lost.follow();
    lost.saved().await;
    ends(
        &format!("backup follow {} {}", lost.backup, empty.api),
        4,
        "another cluster",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn overdue_runs_of_a_restore_are_listed_and_can_wait_for_a_person() {
    let ((mut shop, node), place) = (Shop::open().await, Place::new());
    shop.order("order", "12s", "at_least_once").await;
    shop.order("clearing", "12s", "at_most_once").await;
    ends(&format!("backup create {} {}", shop.backup, shop.api), 0, "(2 pending)");
    shop.sink.wait_for_count(2).await;
    node.kill();
    let (mut node, api) = shop.waiting(&place);
    ends(
        &format!("cluster init --from-backup {} {api}", shop.backup),
        0,
        "on hold",
    );
    node.ready().await.expect("it runs");
    let listed = ends(
        &format!("cluster resume-runs --dry-run {api}"),
        0,
        "fires     default  order",
    );
    assert!(listed.contains("withheld  default  clearing"), "{listed}");
    ends(&format!("cluster resume-runs --overdue fail {api}"), 0, "open failures");
    let mut client = node.client();
    eventually("both are open", async || {
        (get(&mut client, "/v1/fires?open=true").await["fires"].as_array()?.len() == 2).then_some(())
    })
    .await;
    assert_eq!(shop.sink.count(), 2);
    for id in ["order", "clearing"] {
        ends(&format!("task retry {id} {api}"), 0, "");
        let sent = shop.sink.wait_for(id, 2).await;
        assert_eq!(
            [0, 1].map(|index| sent[index].headers.contains_key("xcron-restored-from")),
            [false, true]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_secret_stops_a_restore_and_is_a_problem_if_it_is_forced() {
    let ((shop, node), place) = (Shop::open().await, Place::new());
    ends(&format!("backup create {} {}", shop.backup, shop.api), 0, "saved");
    node.kill();
    fs::write(shop.place.data().join("secret"), "s".repeat(40)).expect("writable");
    let (mut node, api) = shop.waiting(&place);
    let init = format!("cluster init --from-backup {} {api}", shop.backup);
    ends(&init, 5, "secret is not that of the backup");
    ends(&format!("{init} --new-secret"), 0, "restored");
    node.ready().await.expect("it runs");
    ends(&format!("cluster status {api}"), 0, "secret is not that of the backup");
    ends(&format!("cluster status {api}"), 0, "old secret if it has not leaked");
    ends(&init, 4, "never overwrites");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_backup_loses_and_repeats_nothing() {
    let ((mut shop, node), place) = (Shop::open().await, Place::new());
    for number in 0..60 {
        shop.order(&format!("t{number}"), &format!("{}ms", number * 80), "at_most_once")
            .await;
    }
    ends(&format!("cluster freeze {}", shop.api), 0, "frozen");
    let sent = shop.sink.count();
    ends(&format!("task delete t59 {}", shop.api), 5, "frozen");
    ends(&format!("backup create {} {}", shop.backup, shop.api), 0, "saved");
    let (_new, api) = shop.waiting(&place);
    ends(
        &format!("cluster init --from-backup {} --groups 8 {api}", shop.backup),
        0,
        "nothing is lost or repeated",
    );
    assert_eq!(shop.sink.count(), sent);
    node.kill();
    ends(&format!("cluster resume-runs {api}"), 0, "resumed");
    for number in 0..60 {
        shop.sink.wait_for(&format!("t{number}"), 1).await;
    }
    assert_eq!(shop.sink.count(), 60);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_freeze_lasts_through_a_restart_until_it_is_ended() {
    let (mut shop, node) = Shop::open().await;
    shop.order("t", "1h", "at_least_once").await;
    ends(&format!("cluster freeze {}", shop.api), 0, "frozen");
    node.kill();
    let node = shop.place.node().start().await;
    let api = format!("--api {}", node.address());
    ends(&format!("task run t {api}"), 5, "frozen");
    ends(&format!("cluster unfreeze {api}"), 0, "unfrozen");
    ends(&format!("task run t {api}"), 0, "");
    shop.sink.wait_for("t", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_backup_cannot_hide_the_continuous_one() {
    let (shop, _node) = Shop::open().await;
    let _follower = shop.follow();
    shop.saved().await;
    ends(
        &format!("backup create {} {}", shop.backup, shop.api),
        4,
        "has a continuous backup",
    );
    fs::write(shop.place.path("backup/manifest.json"), "{}").expect("writable");
    shop.saved().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_replaces_a_base_that_has_lost_files() {
    let (shop, _node) = Shop::open().await;
    let follower = shop.follow();
    shop.saved().await;
    drop(follower);
    fs::remove_dir_all(shop.series()[0].join("parts")).expect("there");
    let _follower = shop.follow();
    shop.saved().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_doubtful_due_time_of_an_at_most_once_schedule_is_an_open_failure() {
    let ((mut shop, node), place) = (Shop::open().await, Place::new());
    let start_ms = wall_ms() / 1_000 * 1_000 + 12_000;
    let schedule =
        json!({"cron": "* * * * * *", "start_at": rfc3339_ms(start_ms), "end_at": rfc3339_ms(start_ms + 2_500)});
    let task = json!({"schedule": schedule, "delivery": "at_most_once", "callback": {"url": shop.sink.url("/ok/x")}});
    call(&mut shop.client, Method::PUT, "/v1/tasks/t", task).await;
    ends(&format!("backup create {} {}", shop.backup, shop.api), 0, "(1 pending)");
    eventually("it has ended", async || {
        (get(&mut shop.client, "/v1/tasks/t").await["status"] != "pending").then_some(())
    })
    .await;
    node.kill();
    let (sent, (mut node, api)) = (shop.sink.count(), shop.waiting(&place));
    ends(
        &format!("cluster init --from-backup {} {api}", shop.backup),
        0,
        "on hold",
    );
    node.ready().await.expect("it runs");
    ends(&format!("cluster resume-runs {api}"), 0, "resumed");
    eventually("all are open", async || {
        (get(&mut node.client(), "/v1/fires?open=true").await["fires"]
            .as_array()?
            .len()
            == 3)
            .then_some(())
    })
    .await;
    assert_eq!(shop.sink.count(), sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_logs_wait_for_a_follower_that_is_down() {
    let (mut shop, _node) = Shop::open().await;
    let follower = shop.follow();
    eventually("the cluster knows of it", async || {
        (shop.client.count("xcron_continuous_backup_timestamp_seconds").await > 0).then_some(())
    })
    .await;
    shop.saved().await;
    drop(follower);
    let series = shop.series();
    // More entries than a log has otherwise, and time to cut it.
    for number in 0..4_200 {
        shop.order("t", &format!("{}h", number + 1), "at_least_once").await;
    }
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    let _follower = shop.follow();
    shop.saved().await;
    assert_eq!(shop.series(), series);
}
