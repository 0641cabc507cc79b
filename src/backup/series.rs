//! Finds the series in a continuous backup's location, and sorts those of each cluster.
//!
//! A series is one full snapshot (its base) with the log that follows. Series are ordered by the cluster's Raft log
//! positions, so neither a renamed directory nor a wrong clock changes which one is the latest.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use crate::key::BackupKey;
use crate::location::{Location, LogFile};
use crate::manifest::{MANIFEST, Manifest, SERIES, SeriesStart};
use crate::output::notify;
use crate::rotation::{ABANDONED_MS, CONTINUOUS, time_of};
use xcron_core::backup::log::LogRead;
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
/// reliable first. The normal source is `series.json`; the others are fallbacks, because a stored series may lack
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
        // A snapshot's manifest is written last, so the time at which it was stored is when the snapshot finished.
        let finished_ms = location.stored_ms(MANIFEST).await?;
        let manifest = match location.read(MANIFEST).await? {
            // The manifest was written between the two requests, so its time is unknown. Treat the snapshot as
            // unfinished.
            Some(_) if finished_ms.is_none() => None,
            Some(file) => Manifest::decode(&file).ok(),
            None => None,
        };

        let log_file_count = location.log_length().await?;
        // Reading the log needs the backup's encryption key, so this also stores the matching key in `location`.
        let last_log_file = set_key_and_read_log_file(&mut location, log_file_count, manifest.as_ref(), keys).await?;
        let end = last_log_file.map(|file| SeriesEnd {
            position: position_of(&file.batch),
            at_ms: file.batch.ended_ms,
        });

        let (start, start_source) = read_start(&location, manifest.as_ref()).await?;
        Ok(Self {
            location,
            start,
            start_source,
            finished_ms,
            manifest,
            length: log_file_count,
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

/// Looks for the backup's encryption key in `keys`, stores it in `location.key`, and reads log file `number` with it.
/// Returns `None` if the key is not in `keys`, or if the file is missing or damaged.
async fn set_key_and_read_log_file(
    location: &mut Location,
    number: u64,
    manifest: Option<&Manifest>,
    keys: &[BackupKey],
) -> anyhow::Result<Option<LogFile>> {
    // Only the manifest says which key was used.
    let Some(manifest) = manifest else {
        return read_log_trying_each_key(location, number, keys).await;
    };

    if let Some(key_id) = &manifest.details.key {
        let Some(key) = keys.iter().find(|key| key.id == *key_id) else {
            return Ok(None);
        };
        location.key = Some(key.clone());
    } else {
        // The backup is not encrypted.
        location.key = None;
    }
    location.intact_log_file(number).await
}

/// Tries to read log file `number` with each of `keys`, and finally as an unencrypted file. Leaves `location.key` set
/// to the key that worked, or to `None` if none did.
async fn read_log_trying_each_key(
    location: &mut Location,
    number: u64,
    keys: &[BackupKey],
) -> anyhow::Result<Option<LogFile>> {
    for key in keys {
        location.key = Some(key.clone());
        if let Some(file) = location.intact_log_file(number).await? {
            return Ok(Some(file));
        }
    }

    location.key = None;
    location.intact_log_file(number).await
}

/// Reads the cluster, time and log position at which a backup series began, and also returns where they came from.
///
/// They are normally in `series.json`. If that is missing or damaged, the first log file, the manifest and the
/// directory's name are tried in that order, each of which gives less information than the one before.
async fn read_start(location: &Location, manifest: Option<&Manifest>) -> anyhow::Result<(SeriesStart, StartSource)> {
    if let Some(file) = location.read(SERIES).await?
        && let Some(start) = SeriesStart::decode(&file)
    {
        return Ok((start, StartSource::SeriesFile));
    }

    let mut start = SeriesStart::default();
    if let Some(first) = location.intact_log_file(1).await? {
        start.position = position_of(&first.batch);
        start.began_ms = first.batch.began_ms;
        start.cluster = first.batch.cluster;
        return Ok((start, StartSource::FirstLogObject));
    }

    if let Some(manifest) = manifest {
        start.cluster.clone_from(&manifest.cluster);
        start.began_ms = instant_ms(&manifest.began_at).unwrap_or(0);
        return Ok((start, StartSource::Manifest));
    }

    // Only the directory name is left. If a person has renamed the directory, the name may have no time. The series
    // then counts as having begun last.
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
        sort_latest_first(history);
    }
    Ok(histories)
}

/// Groups backup series by cluster, oldest first. If the files of a series do not record its starting log position or
/// its epoch (how often the log was rolled back), these are estimated from the series before it.
///
/// A series whose files name no cluster is assigned to the cluster of the series before it. If there is none before it,
/// it is assigned to the cluster of the oldest series that names one.
fn group_by_cluster(mut all_series: Vec<BackupSeries>) -> Histories {
    all_series.sort_by_key(|series| series.start.began_ms);
    let mut current_cluster = match all_series.iter().find(|series| series.names_its_cluster()) {
        Some(series) => series.start.cluster.clone(),
        None => "unknown".to_owned(),
    };

    let mut histories = Histories::new();
    for mut series in all_series {
        if series.names_its_cluster() {
            current_cluster.clone_from(&series.start.cluster);
        } else {
            series.start.cluster.clone_from(&current_cluster);
        }

        let history = histories.entry(current_cluster.clone()).or_default();
        if let Some(previous) = history.last() {
            series.fill_in_missing_log_position(previous);
        }
        history.push(series);
    }
    histories
}

/// Sorts one cluster's backup series, so that the one with the most recent data comes first.
fn sort_latest_first(history: &mut [BackupSeries]) {
    // Clocks can be wrong, so the log position decides before the time does. The epoch comes first, because it counts
    // how often the cluster's log was rolled back to a lower position.
    history.sort_by_key(|BackupSeries { start, .. }| Reverse((start.epoch, start.position, start.began_ms)));
    promote_series_with_furthest_log_end(history);
}

/// Moves an older backup series in front of the newest restorable one if its log extends further. `history` must be
/// sorted by start, latest first.
///
/// For example, a second `xcron backup follow` process begins series B and then stops, while the first process keeps
/// appending to the older series A. Then A has the latest data, so `[B, A]` becomes `[A, B]`.
fn promote_series_with_furthest_log_end(history: &mut [BackupSeries]) {
    // Series that are still writing their snapshot cannot be restored, and keep their places.
    let Some(first_finished) = history.iter().position(BackupSeries::has_finished_snapshot) else {
        return;
    };
    let candidates = &mut history[first_finished..];

    // Without a readable last log file, there is no end to compare with.
    if candidates[0].end.is_none() {
        return;
    }

    for index in 1..candidates.len() {
        let furthest_so_far = &candidates[0];
        let older = &candidates[index];
        // Do not promote a series that cannot be restored because its snapshot's manifest is missing or damaged.
        if older.has_readable_snapshot() && older.log_extends_beyond(furthest_so_far) {
            // Move it to the front, and keep the order of the others.
            candidates[..=index].rotate_right(1);
        }
    }
}

/// Deletes a cluster's oldest backup series until `keep` remain, and any unfinished series that was abandoned.
/// `current` identifies the cluster, and the series that is being written, which is never deleted.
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

    // Count the restorable series, starting with the current one. `history` is latest first, so the oldest ones exceed
    // the limit.
    let mut restorable_count = 1;
    for series in history {
        // A directory that a person has renamed is left alone.
        if series.start == *current || !series.has_generated_name() {
            continue;
        }

        let should_delete = if series.has_readable_snapshot() {
            restorable_count += 1;
            restorable_count > keep.get()
        } else if series.has_finished_snapshot() {
            notify(&format!(
                "warning: {} is kept, and not counted: its {MANIFEST} cannot be read",
                series.location.text
            ));
            false
        } else {
            // An unfinished series may not say which cluster wrote it. It is then taken to be ours only if no other
            // cluster has backups here.
            let is_ours = series.names_its_cluster() || histories.len() == 1;
            // `abs_diff` also catches a series that a wrong clock has dated far in the future.
            let is_abandoned = series.start.began_ms.abs_diff(current.began_ms) > ABANDONED_MS;
            is_ours && is_abandoned
        };

        if should_delete {
            series.location.remove().await?;
            notify(&format!("removed {}", series.location.text));
        }
    }
    Ok(())
}
