//! Finds the series in a continuous backup's location, and sorts those of each cluster.
//!
//! A series is one full snapshot (its base) with the log that follows. Series are ordered by the cluster's Raft log
//! positions, so neither a renamed directory nor a wrong clock changes which one is the latest.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use crate::key::BackupKey;
use crate::location::Location;
use crate::manifest::{MANIFEST, Manifest, SERIES, SeriesStart};
use crate::output::notify;
use crate::rotation::{ABANDONED_MS, CONTINUOUS, time_of};
use xcron_core::backup::log::{LogObject, LogRead};
use xcron_types::instant::instant_ms;

/// The backup series (each a full snapshot and the log that follows it) of each cluster, by cluster id, latest first.
/// No list is empty.
pub type Histories = BTreeMap<String, Vec<BackupSeries>>;

#[derive(Clone)]
pub struct BackupSeries {
    /// The directory that holds this snapshot and its log. The location's decryption key is set if that key was among
    /// those supplied.
    pub location: Location,
    pub start: SeriesStart,
    start_source: StartSource,
    /// When the backup store received the base snapshot's manifest. `None` while that snapshot is unfinished.
    pub finished_ms: Option<u64>,
    /// The manifest of the base snapshot. `None` if the snapshot is unfinished or the manifest is damaged.
    pub manifest: Option<Manifest>,
    /// The number of log files that this backup series has, in addition to its base snapshot.
    pub length: u64,
    /// The log position (summed over all Raft groups) and the time at which the saved log ends. `None` if the last log
    /// file cannot be decoded.
    pub end: Option<SeriesEnd>,
}

/// The source from which [`BackupSeries::start`] (a backup's cluster, start time and first log position) was read, least
/// reliable first. The normal source is `series.json`; the others are fallbacks, because release 0.3.0 did not write
/// that file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum StartSource {
    /// Only the directory name is available, so both the cluster and the log position are estimated.
    Name,
    /// The manifest gives the cluster and the start time, but the log position is estimated.
    Manifest,
    FirstLogObject,
    SeriesFile,
}

#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct SeriesEnd {
    pub position: u64,
    pub at_ms: u64,
}

/// The sum of the log positions of all Raft groups at the end of the batch of log entries `read`.
pub(crate) fn position_of(read: &LogRead) -> u64 {
    read.positions().into_iter().fold(0, u64::saturating_add)
}

impl BackupSeries {
    /// Reads the metadata of the series (a full snapshot and its log) in the directory `location`. A damaged file only
    /// leaves fields unset, but a failed request to the backup store is an error.
    pub async fn inspect(mut location: Location, keys: &[BackupKey]) -> anyhow::Result<Self> {
        // A manifest that appears between these two requests is ignored, so that the two results agree.
        let finished_ms = location.stored_ms(MANIFEST).await?;
        let manifest = match location.read(MANIFEST).await? {
            Some(file) if finished_ms.is_some() => Manifest::decode(&file).ok(),
            _ => None,
        };

        let length = location.log_length().await?;
        let last_log_file = select_key_and_read_log(&mut location, length, manifest.as_ref(), keys).await?;
        let end = last_log_file.map(|LogObject { read: batch, .. }| SeriesEnd {
            position: position_of(&batch),
            at_ms: batch.ended_ms,
        });

        let (start, start_source) = read_start(&location, manifest.as_ref()).await?;
        Ok(Self {
            location,
            start,
            start_source,
            finished_ms,
            manifest,
            length,
            end,
        })
    }

    /// Returns how far this backup series extends: its epoch (how often the cluster's log positions have gone
    /// backwards), and its last known log position.
    pub fn reach(&self) -> (u64, u64) {
        (
            self.start.epoch,
            self.end.map_or(self.start.position, |end| end.position),
        )
    }

    /// Whether `xcron backup follow` may extend or delete this backup, which requires that its directory still has a
    /// generated name. A directory that a person has renamed is left alone.
    pub(crate) fn has_generated_name(&self) -> bool {
        time_in_name(&self.location).is_some()
    }

    pub(crate) fn has_finished_snapshot(&self) -> bool {
        self.finished_ms.is_some()
    }

    /// Whether the directory holds any evidence of a backup, beyond its name.
    fn has_backup_files(&self) -> bool {
        let has_log_files = self.length > 0;
        self.names_its_cluster() || self.has_finished_snapshot() || has_log_files
    }

    fn has_readable_snapshot(&self) -> bool {
        self.manifest.is_some()
    }

    /// Whether `xcron backup create` wrote this directory. Only continuous backups record an end time in the manifest.
    fn is_single_backup(&self) -> bool {
        matches!(&self.manifest, Some(manifest) if manifest.details.ended_ms.is_none())
    }

    fn log_extends_beyond(&self, other: &Self) -> bool {
        self.reach() > other.reach()
    }

    /// Whether a file of this series says which cluster wrote it. Otherwise `start.cluster` is empty or a guess.
    fn names_its_cluster(&self) -> bool {
        self.start_source > StartSource::Name
    }

    /// Fills in `start.position` and `start.epoch` (how often the log positions have gone backwards) if this backup's
    /// own files do not record them. Both are estimated from `previous`, the same cluster's preceding backup.
    fn fill_in_missing_log_position(&mut self, previous: &Self) {
        if self.start_source < StartSource::FirstLogObject {
            self.start.position = previous.start.position;
        }

        if self.start_source < StartSource::SeriesFile {
            // If the backup store's timestamps confirm that this series was written after `previous`, a lower position
            // means that the cluster's logs went backwards in between, which starts a new epoch.
            let is_later = previous.has_finished_snapshot() && self.finished_ms > previous.finished_ms;
            let went_backwards = is_later && self.start.position < previous.start.position;
            self.start.epoch = previous.start.epoch + u64::from(went_backwards);
        }
    }
}

/// Sets the key of `location`, and returns its log object `number` if that can be decoded. The manifest names the key.
/// Without a manifest, each key is tried, and finally no encryption.
async fn select_key_and_read_log(
    location: &mut Location,
    number: u64,
    manifest: Option<&Manifest>,
    keys: &[BackupKey],
) -> anyhow::Result<Option<LogObject>> {
    for key in keys.iter().map(Some).chain([None]) {
        let key_id = key.map(|key| &key.id);
        if let Some(manifest) = manifest
            && manifest.details.key.as_ref() != key_id
        {
            continue;
        }

        location.key = key.cloned();
        if let Some(object) = location.intact_log_object(number).await? {
            return Ok(Some(object));
        }
    }
    Ok(None)
}

/// Reads the cluster, time and log position at which a backup series began, from the most reliable of its files that is
/// intact. The `StartSource` says which source that was.
async fn read_start(location: &Location, manifest: Option<&Manifest>) -> anyhow::Result<(SeriesStart, StartSource)> {
    if let Some(file) = location.read(SERIES).await?
        && let Some(start) = SeriesStart::decode(&file)
    {
        return Ok((start, StartSource::SeriesFile));
    }

    let mut start = SeriesStart::default();
    if let Some(first) = location.intact_log_object(1).await? {
        start.position = position_of(&first.read);
        start.began_ms = first.read.began_ms;
        start.cluster = first.read.cluster;
        return Ok((start, StartSource::FirstLogObject));
    }

    if let Some(manifest) = manifest {
        start.cluster.clone_from(&manifest.cluster);
        start.began_ms = instant_ms(&manifest.began_at).unwrap_or(0);
        return Ok((start, StartSource::Manifest));
    }

    // Only the directory name is left. A name without a time sorts after all others.
    start.began_ms = time_in_name(location).unwrap_or(u64::MAX);
    Ok((start, StartSource::Name))
}

fn time_in_name(location: &Location) -> Option<u64> {
    let name = location.text.rsplit('/').next()?;
    time_of(name.strip_suffix(CONTINUOUS)?)
}

/// Lists the subdirectories of a backup location that are named like a continuous backup's series (a full snapshot and
/// its log).
pub async fn names(root: &Location) -> anyhow::Result<Vec<String>> {
    let children = root.children().await?.into_iter();
    Ok(children.filter(|name| name.ends_with(CONTINUOUS)).collect())
}

/// Reads the metadata of all series (each a full snapshot and its log) in a backup location, grouped by cluster and
/// sorted latest first.
pub async fn survey(root: &Location, keys: &[BackupKey]) -> anyhow::Result<Histories> {
    let mut all_series = Vec::new();
    for name in names(root).await? {
        let series = BackupSeries::inspect(root.child(&name)?, keys).await?;

        // A single (non-continuous) backup may be in a directory that happens to be named like a series.
        if series.has_backup_files() && !series.is_single_backup() {
            all_series.push(series);
        }
    }

    let mut histories = group_by_cluster(all_series);
    for history in histories.values_mut() {
        put_latest_first(history);
    }
    Ok(histories)
}

/// Groups series by cluster, oldest first. A series whose files name no cluster is assigned to the cluster of the series
/// before it, or else to the first cluster that is known.
fn group_by_cluster(mut all_series: Vec<BackupSeries>) -> Histories {
    all_series.sort_by_key(|series| series.start.began_ms);
    let mut owner = match all_series.iter().find(|series| series.names_its_cluster()) {
        Some(series) => series.start.cluster.clone(),
        None => "unknown".to_owned(),
    };

    let mut histories = Histories::new();
    for mut series in all_series {
        if series.names_its_cluster() {
            owner.clone_from(&series.start.cluster);
        } else {
            series.start.cluster.clone_from(&owner);
        }

        let history = histories.entry(owner.clone()).or_default();
        if let Some(previous) = history.last() {
            series.fill_in_missing_log_position(previous);
        }
        history.push(series);
    }
    histories
}

/// Sorts one cluster's backup series, latest first. Log positions count before start times, because clocks can be
/// wrong. The epoch rises whenever the positions have gone backwards.
fn put_latest_first(history: &mut [BackupSeries]) {
    history.sort_by_key(|BackupSeries { start, .. }| Reverse((start.epoch, start.position, start.began_ms)));

    // A restore needs a finished snapshot, so newer series without one do not compete below.
    let Some(newest_finished) = history.iter().position(BackupSeries::has_finished_snapshot) else {
        return;
    };
    // If its last log file cannot be decoded, it is unknown how far this series extends.
    if history[newest_finished].end.is_none() {
        return;
    }

    // Prefer an older series (a snapshot and its log) if its log extends further than the newest one's. That happens if
    // a second `xcron backup follow` process started a series and stopped, while the first kept appending to its own.
    for older in newest_finished + 1..history.len() {
        if history[older].has_readable_snapshot() && history[older].log_extends_beyond(&history[newest_finished]) {
            // Move the older series in front, and keep the order of the others.
            history[newest_finished..=older].rotate_right(1);
        }
    }
}

/// Deletes a cluster's oldest series (each a full snapshot and its log) until `keep` remain. `current` identifies the
/// cluster and the series that is being written, which is always among those kept. Series of other clusters are never
/// deleted.
pub(crate) async fn prune(
    root: &Location,
    keys: &[BackupKey],
    current: &SeriesStart,
    keep: NonZeroUsize,
) -> anyhow::Result<()> {
    let histories = survey(root, keys).await?;
    let Some(history) = histories.get(&current.cluster) else {
        return Ok(());
    };

    // The count starts with the current series. The others come latest first.
    let mut kept = 1;
    for series in history {
        // A directory that a person has renamed is left alone.
        if series.start == *current || !series.has_generated_name() {
            continue;
        }

        let is_surplus = if series.has_readable_snapshot() {
            kept += 1;
            kept > keep.get()
        } else if series.has_finished_snapshot() {
            notify(&format!(
                "warning: {} is kept, and not counted: its {MANIFEST} cannot be read",
                series.location.text
            ));
            false
        } else {
            // The snapshot is unfinished, so delete it once it is abandoned. If its files name no cluster, `survey` has
            // only guessed the owner, which is trusted only if no other cluster has backups here.
            let belongs_to_this_cluster = series.names_its_cluster() || histories.len() == 1;
            belongs_to_this_cluster && series.start.began_ms.abs_diff(current.began_ms) > ABANDONED_MS
        };

        if is_surplus {
            series.location.remove().await?;
            notify(&format!("removed {}", series.location.text));
        }
    }
    Ok(())
}
