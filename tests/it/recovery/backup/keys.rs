//! Tests the encryption key of a backup: PEM files that are given as the key, and rotating the key while
//! `xcron backup follow` runs.

use std::fs;

use crate::harness::command::ends;
use crate::harness::node::Place;
use crate::recovery::backup::follower::{Site, health_shows};

const PEM: &str = "-----BEGIN PUBLIC KEY-----\nc29tZSBtYWRlLXVwIGJ5dGVzIGZvciBhIHRlc3Q=\n-----END PUBLIC KEY-----\n";

/// Starts a cluster and writes `key` to a file. Also returns the command-line arguments for a backup location that uses
/// this key file.
async fn site_with_key(key: &str) -> (Site, String) {
    let site = Site::start(Place::new()).await;
    fs::write(site.path("key"), key).expect("writable");
    let backup = format!("{} --key-file {}", site.path("backup"), site.path("key"));
    (site, backup)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_location_refuses_a_pem_file_however_it_was_saved() {
    let (site, backup) = site_with_key(PEM).await;
    for text in [
        PEM.to_owned(),
        format!("\u{feff}{}", PEM.replace('\n', "\r\n")),
        format!("subject=CN = example.com\n{PEM}"),
        PEM.repeat(4),
    ] {
        fs::write(site.path("key"), text).expect("writable");
        for verb in ["create", "create --keep 1", "follow"] {
            ends(
                &format!("backup {verb} {backup} {}", site.api()),
                2,
                "xcron key generate",
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_follower_reports_a_bad_key_file_and_switches_to_a_good_one() {
    let (site, backup) = site_with_key(&"k".repeat(40)).await;
    let mut follower = site.follow(&backup);
    follower.saves_base().await;
    fs::write(site.path("key"), PEM).expect("writable");
    health_shows(&site.node, "previous key stays", true).await;
    fs::write(site.path("key"), "n".repeat(40)).expect("writable");
    follower.saves_base().await;
    ends(&format!("backup verify {backup}"), 0, "verified");
    health_shows(&site.node, "previous key stays", false).await;
}

/// The archive `follow-pem.tar.gz` holds a continuous backup that has [`PEM`] as its key file. It was written by commit
/// 63e48a6, whose `xcron backup follow` is that of release 0.3.0.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_with_a_pem_key_opens_continues_and_can_be_rotated() {
    let place = Place::new();
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/it/recovery/backup/follow-pem.tar.gz"
    );
    let mut tar = std::process::Command::new("tar");
    tar.args(["xzf", archive, "--no-same-owner", "-C"]).arg(place.path(""));
    assert!(tar.status().expect("tar runs").success());
    fs::write(place.path("key"), PEM).expect("writable");
    let backup = format!(
        "{} --key-file {}",
        place.path("backup").display(),
        place.path("key").display()
    );
    let site = Site::restore(&backup).await;
    let mut follower = site.follow(&backup);
    follower.saves_base().await;
    health_shows(&site.node, "which is public", true).await;
    let new = "n".repeat(40);
    fs::write(place.path("key"), format!("{new}\n{PEM}")).expect("writable");
    follower.saves_base().await;
    health_shows(&site.node, "which is public", false).await;
    fs::write(place.path("key"), new).expect("writable");
    ends(&format!("backup verify {backup}"), 0, "verified 1 tasks");
}
