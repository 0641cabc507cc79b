//! Reads a full snapshot, and checks it against its manifest.

use anyhow::{Context, ensure};

use crate::location::Location;
use crate::manifest::Manifest;
use crate::output::start_progress;
use xcron_core::backup::{BackupCheck, BackupPart, Inventory};

const UNUSABLE: &str = "the backup cannot be used";

/// Verifies each part (file) of the snapshot and passes it to `on_part`. Returns the task counts and a hash of all the
/// snapshot's rows, after checking that they match the manifest.
pub async fn read_parts(
    location: &Location,
    manifest: &Manifest,
    mut on_part: impl AsyncFnMut(BackupPart) -> anyhow::Result<()>,
) -> anyhow::Result<Inventory> {
    let mut check = BackupCheck::default();
    let progress = start_progress(manifest.parts.len() as u64);

    for name in &manifest.parts {
        let part = location
            .part(name)
            .await
            .with_context(|| format!("{UNUSABLE}: parts/{name}"))?;
        check.add(&part).context(UNUSABLE)?;
        ensure!(
            part.head.groups.get() == manifest.groups,
            "{UNUSABLE}: manifest.json has a different number of groups"
        );

        on_part(part).await?;
        progress.advance();
    }

    let inventory = check.finish().context(UNUSABLE)?;
    ensure!(
        manifest.describes(inventory),
        "{UNUSABLE}: its parts do not match manifest.json"
    );
    Ok(inventory)
}
