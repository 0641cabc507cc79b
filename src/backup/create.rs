//! `xcron backup create`: reads one group after the other, and begins a group again if its node fails.

use std::time::Duration;

use anyhow::Context;
use http::StatusCode;

use crate::error::FailureKind;
use crate::location::Location;
use crate::manifest::{FORMAT, Manifest};
use crate::output::{notify, start_progress};
use xcron_client::Client;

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
    // The extra group is the directory, which holds the cluster's settings.
    let progress = start_progress(u64::from(groups.get()) + 1);

    for group in groups.with_directory() {
        for attempt in 1..=TRIES_MAX {
            // The validator also counts the tasks. Each attempt gets a copy, so that a failed one is not counted.
            match save_group(client, location, group, validator.clone()).await {
                Ok((updated_validator, part_names)) => {
                    validator = updated_validator;
                    parts.extend(part_names);
                    break;
                }
                // `Usage` means that the node has lost our position in the snapshot, so the group starts over.
                Err(error)
                    if attempt < TRIES_MAX
                        && matches!(FailureKind::of(&error), FailureKind::Unavailable | FailureKind::Usage) =>
                {
                    progress.notify(&format!("retrying group {}: {error}", group.0));
                    tokio::time::sleep(PAUSE).await;
                }
                Err(error) => return Err(error.context(format!("backup failed: group {}", group.0))),
            }
        }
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

    // Copy the validator's task counts and digests into the manifest.
    manifest.count(&validator)?;
    manifest.details.key = location.key.as_ref().map(|key| key.id.clone());

    // Record which cluster secret was in use, without revealing it: fingerprint the signing secrets that the cluster
    // derives from it for a fixed name. Nodes of release 0.1.0 cannot provide them.
    if let Ok(signing) = client.get_secret(FINGERPRINT_NAME).await {
        manifest.details.secrets = fingerprints(&signing.secrets);
    }
    Ok(manifest)
}

/// Notifies the cluster of a finished backup, for its metric. The backup is good without that, so a failure is only a warning.
pub async fn record(client: &Client) {
    let why = match client.complete_backup().await.map_err(anyhow::Error::new) {
        Ok(_) => return,
        Err(error) if FailureKind::of(&error) == FailureKind::NotFound => {
            "that needs release 0.2.0 or later".to_owned()
        }
        Err(error) => format!("{error:#}"),
    };
    notify(&format!(
        "warning: the backup is complete, but the cluster has not recorded its time: {why}"
    ));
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
    let is_throttled = |error: &xcron_client::Error| error.status() == Some(StatusCode::TOO_MANY_REQUESTS);

    while let Some(request) = next_request {
        let mut response = request.clone().send().await;
        for _ in 0..TRIES_MAX {
            if response.as_ref().is_err_and(is_throttled) {
                tokio::time::sleep(PAUSE).await;
                response = request.clone().send().await;
            }
        }

        let part = response?;
        validator.add(&BackupPart::decode(&part.value)?)?;
        part_names.push(location.add(&part.value).await?);
        next_request = part.next;
    }
    Ok((validator, part_names))
}
