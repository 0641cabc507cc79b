//! Writes the full snapshot that the log of a continuous backup builds on.

use anyhow::Context;

use crate::follow::read_log;
use crate::location::Location;
use crate::manifest::{Manifest, SeriesStart};
use crate::output::notify;
use crate::{create, verify};
use xcron_client::Client;
use xcron_types::backup::BackupLogRequest;
use xcron_types::instant::rfc3339_ms;

/// Writes and verifies the full snapshot that a continuous backup's log builds on. Messages call it a "base".
pub(super) async fn save_snapshot(client: Client, location: Location, start: SeriesStart) -> anyhow::Result<()> {
    let mut manifest = create::save_parts(&client, &location).await?;

    let ended_ms = fetch_cluster_time_ms(&client, &start.cluster).await?;
    manifest.began_at = rfc3339_ms(start.began_ms);
    manifest.details.ended_ms = Some(ended_ms);

    verify_and_write_manifest(&location, &manifest).await?;
    announce_snapshot(&client, &location, &manifest).await;
    Ok(())
}

/// Asks the cluster for its current time. Fails if its id is not `expected_cluster`.
async fn fetch_cluster_time_ms(client: &Client, expected_cluster: &str) -> anyhow::Result<u64> {
    // An empty request fetches no log entries, only the cluster's id and time.
    let response = read_log(client, &BackupLogRequest::default()).await?;
    anyhow::ensure!(
        response.cluster == expected_cluster,
        "another cluster responds at the same address"
    );
    Ok(response.ended_ms)
}

/// Makes a snapshot usable by writing its manifest, but only once all its parts have been read back intact.
async fn verify_and_write_manifest(location: &Location, manifest: &Manifest) -> anyhow::Result<()> {
    const UNREADABLE: &str = "it cannot be read back";

    // Reading a part verifies it, so its content is not needed.
    verify::read_parts(location, manifest, async |_part| Ok(()))
        .await
        .context(UNREADABLE)?;

    // Write the manifest, and read it back too.
    location.finish(manifest).await?;
    location.manifest().await.context(UNREADABLE)?;
    Ok(())
}

/// Reports a finished snapshot to the cluster, which has a metric for the time of its last backup, and to the user.
async fn announce_snapshot(client: &Client, location: &Location, manifest: &Manifest) {
    create::record(client).await;
    notify(&format!(
        "saved a base of {} tasks in {}",
        manifest.tasks, location.text
    ));
}
