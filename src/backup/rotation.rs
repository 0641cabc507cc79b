//! `xcron backup create --keep N`: names backups by their start time, and removes old ones.
//!
//! Only directories whose name is such a start time are ever removed. Backups of another cluster always stay: after a
//! disaster, the scheduled backups of a new, empty cluster must not rotate out those needed for the restore.

use std::fmt::Write;
use std::num::NonZeroUsize;

use crate::error::FailureKind;
use crate::location::{Location, join_path};
use crate::output::notify;
use xcron_types::instant::{instant_ms, rfc3339_ms};

/// Age after which an unfinished backup counts as abandoned and may be deleted. A younger one may still be running.
pub(crate) const ABANDONED_MS: u64 = 24 * 60 * 60 * 1_000;

/// The suffix of the directories of a continuous backup. Continuous and single backups are rotated separately.
pub(crate) const CONTINUOUS: &str = "-continuous";

/// The name of a backup that begins at this instant. It has no colons, which some file systems refuse.
pub fn name_at(at_ms: u64) -> String {
    rfc3339_ms(at_ms).replace(':', "-")
}

/// Parses a backup's directory name, as [`name_at`] produces it, into the backup's start time in Unix milliseconds.
/// `None` for any other name.
pub(crate) fn time_of(name: &str) -> Option<u64> {
    let (day, time) = name.split_once('T')?;
    instant_ms(&format!("{day}T{}", time.replace('-', ":"))).filter(|at_ms| name_at(*at_ms) == name)
}

/// The times and paths of the single backups in a location, newest first.
pub async fn list(location: &str) -> anyhow::Result<Vec<(u64, String)>> {
    let children = Location::open(location).await?.children().await?;
    let mut backups: Vec<_> = children
        .iter()
        .filter_map(|name| Some((time_of(name)?, join_path(location, name))))
        .collect();
    backups.sort_unstable_by(|a, b| b.cmp(a));
    Ok(backups)
}

/// Deletes the oldest backups of `cluster` until `keep` remain, and any unfinished backup that was abandoned. The
/// backup that the caller has just written began at `current_ms`, and is never deleted. Returns a report with one line
/// for each deleted backup.
pub async fn prune(location: &str, current_ms: u64, cluster: &str, keep: NonZeroUsize) -> anyhow::Result<String> {
    // The number of complete backups of `cluster` seen so far, starting with the current one.
    let mut complete_backups = 1;
    let mut report = String::new();

    // The list is newest first, so the oldest backups exceed the limit.
    for (began_ms, path) in list(location).await? {
        if began_ms == current_ms {
            continue;
        }

        let backup = Location::open(&path).await?;
        let should_delete = match backup.manifest().await {
            Ok(manifest) if manifest.cluster == cluster => {
                complete_backups += 1;
                complete_backups > keep.get()
            }
            Ok(manifest) => {
                notify(&format!(
                    "{path} is kept: it is a backup of another cluster, {}",
                    manifest.cluster
                ));
                false
            }
            // A backup without a manifest is unfinished. Delete it only once it is too old to be still running.
            Err(error) if FailureKind::of(&error) == FailureKind::NotFound => began_ms + ABANDONED_MS < current_ms,
            Err(error) => {
                notify(&format!("warning: {path} is kept, and not counted: {error:#}"));
                false
            }
        };

        if should_delete {
            backup.remove().await?;
            // Writing to a `String` cannot fail.
            let _ = writeln!(report, "removed {path}");
        }
    }
    Ok(report)
}
