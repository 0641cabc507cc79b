//! `xcron backup create`: reads one group after the other, and begins a group again if its node fails.

use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http::StatusCode;

use crate::error::FailureKind;
use crate::location::Location;
use crate::manifest::{FORMAT, Manifest};
use crate::output::{ProgressMeter, notify, start_progress};
use xcron_client::{Client, Request, Response};

use xcron_core::backup::{BackupCheck, BackupPart, FINGERPRINT_NAME, fingerprints};
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_types::id::{GroupCount, GroupId};
use xcron_types::instant::rfc3339_ms;

/// How often a group is tried, and the time between two tries: enough for the restart of a node.
const TRIES_MAX: u32 = 20;
const PAUSE: Duration = Duration::from_secs(1);

/// Saves a snapshot of every Raft group as files (parts) in `location`, and returns the manifest that lists them. They
/// become a backup only once the caller has written that manifest.
pub async fn save_parts(client: &Client, location: &Location) -> anyhow::Result<Manifest> {
    let began_at = rfc3339_ms(SystemClock::default().wall_ms());
    let status = client.cluster().await?;
    let groups = GroupCount::new(status.groups.len().try_into()?).context("the node knows no groups")?;

    let mut validator = BackupCheck::default();
    let mut parts = Vec::new();
    // Besides the groups that hold tasks, one more Raft group, the directory, holds the cluster's settings.
    let progress = start_progress(u64::from(groups.get()) + 1);

    for group in groups.with_directory() {
        let part_names = save_group_with_retries(client, location, group, &mut validator, &*progress).await?;
        parts.extend(part_names);
        progress.advance();
    }

    let mut manifest = Manifest {
        format: FORMAT,
        cluster: status.cluster,
        began_at,
        groups: groups.get(),
        parts,
        ..Manifest::default()
    };

    // The validator has counted and hashed the tasks of all parts. Store its totals in the manifest.
    manifest.count(&validator)?;
    manifest.details.key = location.key.as_ref().map(|key| key.id.clone());

    // Identify the cluster's secret without revealing it: record hashes of the signing secrets for the fixed name
    // `FINGERPRINT_NAME`. A failure is ignored, because the backup can be restored without them.
    if let Ok(signing) = client.get_secret(FINGERPRINT_NAME).await {
        manifest.details.secrets = fingerprints(&signing.secrets);
    }
    Ok(manifest)
}

/// Notifies the cluster of a finished backup, for its metric. The backup is good without that, so a failure is only a warning.
pub async fn record(client: &Client) {
    if let Err(error) = client.complete_backup().await.map_err(anyhow::Error::new) {
        notify(&format!(
            "warning: the backup is complete, but the cluster has not recorded its time: {error:#}"
        ));
    }
}

/// Saves one Raft group's snapshot, and starts it over after a temporary failure. Returns the names of the stored
/// files. Only the parts of the successful attempt are added to `validator`.
async fn save_group_with_retries(
    client: &Client,
    location: &Location,
    group: GroupId,
    validator: &mut BackupCheck,
    progress: &dyn ProgressMeter,
) -> anyhow::Result<Vec<String>> {
    let mut attempt = 1;
    loop {
        match save_group(client, location, group, validator.clone()).await {
            Ok((updated_validator, part_names)) => {
                *validator = updated_validator;
                return Ok(part_names);
            }
            Err(error) if attempt < TRIES_MAX && is_temporary(&error) => {
                progress.notify(&format!("retrying group {}: {error}", group.0));
                tokio::time::sleep(PAUSE).await;
                attempt += 1;
            }
            Err(error) => return Err(error.context(format!("backup failed: group {}", group.0))),
        }
    }
}

/// Whether downloading a snapshot again from its start may succeed after `error`.
fn is_temporary(error: &anyhow::Error) -> bool {
    // A node that has lost our position in the snapshot rejects the next request as invalid, which is `Usage`.
    matches!(FailureKind::of(error), FailureKind::Unavailable | FailureKind::Usage)
}

/// Downloads one Raft group's snapshot part by part, and stores each part in `location`. `validator` checks and counts
/// the parts. Returns the updated `validator`, and the names of the stored files.
async fn save_group(
    client: &Client,
    location: &Location,
    group: GroupId,
    mut validator: BackupCheck,
) -> anyhow::Result<(BackupCheck, Vec<String>)> {
    let mut next_request = Some(client.backup_group(group.0));
    let mut part_names = Vec::new();

    while let Some(request) = next_request {
        let part = send_retrying_if_throttled(&request).await?;
        validator.add(&BackupPart::decode(&part.value)?)?;
        part_names.push(location.add(&part.value).await?);
        next_request = part.next;
    }
    Ok((validator, part_names))
}

/// Sends `request`, and repeats it up to `TRIES_MAX` times while the node responds with 429 Too Many Requests.
async fn send_retrying_if_throttled(request: &Request<Bytes>) -> xcron_client::Result<Response<Bytes>> {
    let mut retries = 0;
    loop {
        match request.clone().send().await {
            Err(error) if error.status() == Some(StatusCode::TOO_MANY_REQUESTS) && retries < TRIES_MAX => {
                retries += 1;
                tokio::time::sleep(PAUSE).await;
            }
            result => return result,
        }
    }
}
