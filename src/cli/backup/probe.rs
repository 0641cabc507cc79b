//! Lets `xcron setup` check that `xcron backup follow` (the follower) will be able to use a backup location.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use bytes::Bytes;

use crate::backup::location::{Location, log_name};
use crate::backup::s3::Variables;
use crate::backup::series;
use crate::complain;
use xcron_runtime::entropy::{Entropy, SystemEntropy};

/// The directories that the systemd unit `scripts/deploy/xcron-follow.service` hides from `xcron backup follow`, or
/// makes read-only. A backup location inside one of them would not work.
const PROTECTED: [&str; 8] = [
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
pub(crate) async fn check_unused(location: &str) -> anyhow::Result<()> {
    ensure!(
        series::names(&Location::create(location).await?).await?.is_empty(),
        "{location} has the backup of another cluster. To restore it, run 'xcron join' with that cluster's file (doc/backup.md)"
    );
    Ok(())
}

/// Runs [`probe`] in a child process with the backup service's user, group and environment, because `xcron setup`
/// itself may have more permissions.
pub(crate) fn probe_as_service(
    variables: &BTreeMap<String, String>,
    (user, group): (u32, u32),
    uses_systemd: bool,
) -> anyhow::Result<()> {
    let location = variables.get("BACKUP_LOCATION").context("the backup has no location")?;
    ensure!(
        !uses_systemd
            || !PROTECTED
                .iter()
                .any(|protected| Path::new(location).starts_with(protected)),
        "xcron-follow.service may not write to {location}: choose a directory outside {}",
        PROTECTED.join(", ")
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
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "the backup follower, which runs as user {user}, cannot use {location}:\n{}",
        said.trim_end()
    );
    said.lines().for_each(complain);
    Ok(())
}

/// Tests a backup location by trying each operation that `xcron backup follow` needs: writing a snapshot part and a log
/// file, reading, listing and deleting.
pub(super) async fn probe(text: &str) -> anyhow::Result<()> {
    let root = Location::create(text).await?;
    warn_of_temporary_credentials(text);
    let name = format!("xcron-probe-{:016x}", SystemEntropy::default().next_u64());
    let (location, file) = (root.child(&name)?, Bytes::from_static(b"probe"));
    let used = async {
        location.add(&file).await?;
        location.put_new(&log_name(1), &file).await?;
        let is_listed = root.children().await?.contains(&name) && location.log_length().await? == 1;
        ensure!(is_listed, "{text} does not list a file that was just written");
        let read = location.read(&log_name(1)).await?;
        ensure!(
            read.as_ref() == Some(&file),
            "{text} does not return a file that was just written"
        );
        anyhow::Ok(())
    };
    used.await.and(location.remove().await)
}

pub(super) fn warn_of_temporary_credentials(location: &str) {
    if location.starts_with("s3:") && Variables::new(std::env::vars_os()).is_ok_and(|all| all.are_temporary()) {
        complain(
            "warning: AWS_SESSION_TOKEN is set, so the credentials are temporary, and the backup stops when they expire. \
             Use a role of the machine or pod, or a permanent access key",
        );
    }
}
