//! Tests backups to a directory whose file system has no hard links, or that the service may not write to.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::process::Command;

use crate::harness::command::{ends, xcron};
use crate::harness::node::Place;
use crate::harness::{namespace, shim};
use crate::recovery::backup::follower::{Follower, Site};

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_needs_no_hard_links() {
    let site = Site::start(Place::new()).await;
    let Some(shim) = shim::build("recovery/backup/no_links.c", &site.place.path("")) else {
        namespace::not_run(
            "recovery::backup::directories::a_backup_needs_no_hard_links",
            "needs a C compiler (cc)",
        );
        return;
    };
    let (backup, mut command) = (site.path("backup"), Command::new(env!("CARGO_BIN_EXE_xcron")));
    command
        .args(format!("backup follow {backup} {}", site.api()).split(' '))
        .env("LD_PRELOAD", shim);
    let said = Follower::spawn(command).says(&["saved a base", "warning"]).await;
    assert!(said.contains("saved a base"), "{said}");
    ends(&format!("backup verify {backup}"), 0, "verified");
}

#[test]
fn setup_refuses_a_directory_that_the_service_cannot_write() {
    const NOBODY: Option<u32> = Some(65_534);
    let place = Place::new();
    let [backup, data, etc, home] =
        ["backup", "node", "etc", "home"].map(|name| place.path(name).display().to_string());
    for directory in [&backup, &data] {
        fs::create_dir(directory).expect("writable");
    }
    fs::set_permissions(&backup, fs::Permissions::from_mode(0o555)).expect("the owner");
    // The service runs as the owner of the data directory. If that is root, which can write anywhere, give the
    // directory to `nobody` so that the backup directory is really unwritable.
    if fs::metadata(&data).expect("there").uid() == 0 {
        chown(&data, NOBODY, NOBODY).expect("root");
    }
    let host = format!("127.78.{}.1", std::process::id() % 250);
    let setup = format!("setup {host} --backup {backup} --directory {etc} --data {data}");
    let (code, _, said) = xcron(&setup, &[("XDG_CONFIG_HOME", &home)]);
    assert!(code == 1 && said.contains("as user"), "{said}");
}
