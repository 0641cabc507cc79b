//! Lets `xcron setup` check that `xcron backup follow` (the follower) will be able to use a backup location.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use bytes::Bytes;

use crate::location::{Location, is_in_s3, log_name};
use crate::output::notify;
use crate::s3::Variables;
use crate::series;
use xcron_runtime::entropy::{Entropy, SystemEntropy};

/// The directories that the systemd unit `scripts/deploy/xcron-follow.service` hides from `xcron backup follow`, or
/// makes read-only. A backup location inside one of them would not work.
const UNWRITABLE_UNDER_SYSTEMD: [&str; 8] = [
    "/boot",
    "/efi",
    "/etc",
    "/home",
    "/root",
    "/run/user",
    "/usr",
    "/var/lib/xcron",
];

/// Fails if the location already holds a continuous backup.
pub async fn check_unused(location: &str) -> anyhow::Result<()> {
    ensure!(
        series::names(&Location::create(location).await?).await?.is_empty(),
        "{location} has the backup of another cluster. To restore it, run 'xcron join' with that cluster's file (doc/operate/backup.md)"
    );
    Ok(())
}

/// Checks that the backup follower (`xcron backup follow`, which systemd runs as `xcron-follow.service`) can use the
/// backup location.
///
/// Runs [`probe`] in a child process with the follower's user, group and environment, because `xcron setup` itself may
/// have more permissions.
pub fn probe_as_service(
    variables: &BTreeMap<String, String>,
    user: u32,
    group: u32,
    uses_systemd: bool,
) -> anyhow::Result<()> {
    let location = variables.get("BACKUP_LOCATION").context("the backup has no location")?;
    let is_blocked_by_sandbox = UNWRITABLE_UNDER_SYSTEMD
        .iter()
        .any(|directory| Path::new(location).starts_with(directory));
    ensure!(
        !(uses_systemd && is_blocked_by_sandbox),
        "xcron-follow.service may not write to {location}: choose a directory outside {}",
        UNWRITABLE_UNDER_SYSTEMD.join(", ")
    );

    let output = Command::new(std::env::current_exe()?)
        .args(["backup", "probe", "--", location.as_str()])
        .env_clear()
        .envs(variables)
        .current_dir("/")
        .uid(user)
        .gid(group)
        .output()
        .with_context(|| format!("cannot run xcron as user {user}"))?;

    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "the backup follower, which runs as user {user}, cannot use {location}:\n{}",
        stderr.trim_end()
    );
    stderr.lines().for_each(notify);
    Ok(())
}

/// Tests a backup location by trying each operation that `xcron backup follow` needs: writing a snapshot part and a log
/// file, reading, listing and deleting.
pub async fn probe(text: &str) -> anyhow::Result<()> {
    // `xcron setup` saves the credentials, and nothing would renew them.
    ensure!(!has_temporary_credentials(text), TEMPORARY_CREDENTIALS);
    let root = Location::create(text).await?;

    let name = format!("xcron-probe-{:016x}", SystemEntropy::default().next_u64());
    let scratch = root.child(&name)?;

    // Clean up after a failure too, but report the first error.
    let access = write_and_read(&root, &scratch, &name).await;
    let cleanup = scratch.remove().await;
    access.and(cleanup)
}

/// Writes files to `scratch`, which is the directory `name` in `root`, and checks that they can be listed and read.
async fn write_and_read(root: &Location, scratch: &Location, name: &str) -> anyhow::Result<()> {
    let path = &root.text;
    let file = Bytes::from_static(b"probe");
    scratch.add(&file).await?;
    scratch.put_new(&log_name(1), &file).await?;

    let is_listed = root.children().await?.contains(name) && scratch.log_length().await? == 1;
    ensure!(is_listed, "{path} does not list a file that was just written");

    let is_returned = scratch.read(&log_name(1)).await? == Some(file);
    ensure!(is_returned, "{path} does not return a file that was just written");
    Ok(())
}

pub(crate) const TEMPORARY_CREDENTIALS: &str = "AWS_SESSION_TOKEN is set, so the credentials are temporary, and the backup stops when \
    they expire. Use a role of the machine or pod, or a permanent access key";

pub(crate) fn has_temporary_credentials(location: &str) -> bool {
    is_in_s3(location) && Variables::new(std::env::vars_os()).is_ok_and(|variables| variables.are_temporary())
}
