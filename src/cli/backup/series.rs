//! Finds the series in a continuous backup's location, and sorts those of each cluster.
//!
//! A series is one full snapshot (its base) with the log that follows. Series are ordered by the cluster's Raft log
//! positions, so neither a renamed directory nor a wrong clock changes which one is the latest.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use crate::backup::key::BackupKey;
use crate::backup::location::Location;
use crate::backup::manifest::{MANIFEST, Manifest, SERIES, SeriesStart};
use crate::backup::rotation::{ABANDONED_MS, CONTINUOUS, time_of};
use crate::complain;
use xcron_core::backup::log::LogRead;
use xcron_types::instant::instant_ms;

/// The backup series (each a full snapshot and the log that follows it) of each cluster, by cluster id, latest first.
/// No list is empty.
pub(super) type Histories = BTreeMap<String, Vec<Series>>;

#[derive(Clone)]
pub(super) struct Series {
    /// The directory that holds this snapshot and its log. The location's decryption key is set if that key was among
    /// those supplied.
    pub location: Location,
    pub start: SeriesStart,
    pub evidence: Evidence,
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

/// The source from which [`Series::start`] (a backup's cluster, start time and first log position) was read, least
/// reliable first. The normal source is `series.json`; the others are fallbacks, because release 0.3.0 did not write
/// that file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    /// Only the directory name is available, so both the cluster and the log position are estimated.
    Name,
    /// The manifest gives the cluster and the start time, but the log position is estimated.
    Manifest,
    FirstLogObject,
    SeriesFile,
}

#[derive(Clone, Copy)]
pub(super) struct SeriesEnd {
    pub position: u64,
    pub at_ms: u64,
}

/// The sum of the log positions of all Raft groups at the end of the batch of log entries `read`.
pub(super) fn position_of(read: &LogRead) -> u64 {
    read.positions().into_iter().fold(0, u64::saturating_add)
}

impl Series {
    /// Reads the metadata of the series (a full snapshot and its log) in the directory `location`. A damaged file only
    /// leaves fields unset, but a failed request to the backup store is an error.
    pub(super) async fn inspect(mut location: Location, keys: &[BackupKey]) -> anyhow::Result<Self> {
        let finished_ms = location.stored_ms(MANIFEST).await?;
        let manifest = location.read(MANIFEST).await?.filter(|_| finished_ms.is_some());
        let manifest = manifest.and_then(|file| Manifest::decode(&file).ok());
        let (length, mut last) = (location.log_length().await?, None);
        for key in keys.iter().map(Some).chain([None]) {
            let fits = |manifest: &Manifest| manifest.details.key.as_ref() == key.map(|key| &key.id);
            if last.is_none() && manifest.as_ref().is_none_or(fits) {
                location.key = key.cloned();
                last = location.intact_log_object(length).await?;
            }
        }
        let mut start = SeriesStart::default();
        let evidence = if let Some(recorded) = location.read(SERIES).await?.and_then(|file| SeriesStart::decode(&file))
        {
            start = recorded;
            Evidence::SeriesFile
        } else if let Some(first) = location.intact_log_object(1).await? {
            (start.position, start.began_ms) = (position_of(&first.read), first.read.began_ms);
            start.cluster = first.read.cluster;
            Evidence::FirstLogObject
        } else if let Some(manifest) = &manifest {
            start.cluster.clone_from(&manifest.cluster);
            start.began_ms = instant_ms(&manifest.began_at).unwrap_or(0);
            Evidence::Manifest
        } else {
            start.began_ms = time_in_name(&location).unwrap_or(u64::MAX);
            Evidence::Name
        };
        let end = last.map(|last| SeriesEnd {
            position: position_of(&last.read),
            at_ms: last.read.ended_ms,
        });
        Ok(Self {
            location,
            start,
            evidence,
            finished_ms,
            manifest,
            length,
            end,
        })
    }

    /// Returns how far this backup series extends: its epoch (how often the cluster's log positions have gone
    /// backwards), and its last known log position.
    pub(super) fn reach(&self) -> (u64, u64) {
        (
            self.start.epoch,
            self.end.map_or(self.start.position, |end| end.position),
        )
    }

    /// Whether `xcron backup follow` may extend or delete this backup, which requires that its directory still has a
    /// generated name. A directory that a person has renamed is left alone.
    pub(super) fn is_managed(&self) -> bool {
        time_in_name(&self.location).is_some()
    }

    /// Fills in `start.position` and `start.epoch` (how often the log positions have gone backwards) if this backup's
    /// own files do not record them. Both are estimated from `previous`, the same cluster's preceding backup.
    fn estimate_start(&mut self, previous: &Self) {
        if self.evidence < Evidence::FirstLogObject {
            self.start.position = previous.start.position;
        }
        if self.evidence < Evidence::SeriesFile {
            // If the backup store's timestamps confirm that this series was written after `previous`, a lower position
            // means that the cluster's logs went backwards in between, which starts a new epoch.
            let is_later = previous.finished_ms.is_some() && self.finished_ms > previous.finished_ms;
            self.start.epoch =
                previous.start.epoch + u64::from(is_later && self.start.position < previous.start.position);
        }
    }
}

fn time_in_name(location: &Location) -> Option<u64> {
    time_of(location.text.rsplit('/').next()?.strip_suffix(CONTINUOUS)?)
}

/// Lists the subdirectories of a backup location that are named like a continuous backup's series (a full snapshot and
/// its log).
pub(super) async fn names(root: &Location) -> anyhow::Result<Vec<String>> {
    let children = root.children().await?.into_iter();
    Ok(children.filter(|name| name.ends_with(CONTINUOUS)).collect())
}

/// Reads the metadata of all series (each a full snapshot and its log) in a backup location, grouped by cluster and
/// sorted latest first.
pub(super) async fn survey(root: &Location, keys: &[BackupKey]) -> anyhow::Result<Histories> {
    let mut all = Vec::new();
    for name in names(root).await? {
        let series = Series::inspect(root.child(&name)?, keys).await?;
        // Skip a single (non-continuous) backup whose directory happens to be named like a series.
        let is_single = series
            .manifest
            .as_ref()
            .is_some_and(|base| base.details.ended_ms.is_none());
        if !is_single && (series.evidence > Evidence::Name || series.finished_ms.is_some() || series.length > 0) {
            all.push(series);
        }
    }
    all.sort_by_key(|series| series.start.began_ms);
    let first_known = all.iter().find(|series| series.evidence > Evidence::Name);
    let mut owner = first_known.map_or_else(|| "unknown".to_owned(), |series| series.start.cluster.clone());
    let mut histories = Histories::new();
    for mut series in all {
        if series.evidence > Evidence::Name {
            owner.clone_from(&series.start.cluster);
        }
        series.start.cluster.clone_from(&owner);
        let history = histories.entry(owner.clone()).or_default();
        if let Some(previous) = history.last() {
            series.estimate_start(previous);
        }
        history.push(series);
    }
    for history in histories.values_mut() {
        put_latest_first(history);
    }
    Ok(histories)
}

fn put_latest_first(history: &mut [Series]) {
    history.sort_by_key(|Series { start, .. }| Reverse((start.epoch, start.position, start.began_ms)));
    // Prefer an older series (a snapshot and its log) if its log extends further than the newest one's. That happens if
    // a second `xcron backup follow` process started a series and stopped, while the first kept appending to its own.
    let newest = history.iter().position(|series| series.finished_ms.is_some());
    if let Some(newest) = newest.filter(|index| history[*index].end.is_some()) {
        for index in newest + 1..history.len() {
            if history[index].manifest.is_some() && history[index].reach() > history[newest].reach() {
                history[newest..=index].rotate_right(1);
            }
        }
    }
}

/// Deletes a cluster's oldest series (each a full snapshot and its log) until `keep` remain. `own` identifies the
/// cluster and the series that is being written, which is always among those kept. Series of other clusters are never
/// deleted.
pub(super) async fn prune(
    root: &Location,
    keys: &[BackupKey],
    own: &SeriesStart,
    keep: NonZeroUsize,
) -> anyhow::Result<()> {
    let (histories, mut kept) = (survey(root, keys).await?, 1);
    let history = histories.get(&own.cluster).into_iter().flatten();
    for series in history.filter(|series| series.start != *own && series.is_managed()) {
        let is_surplus = if series.manifest.is_some() {
            kept += 1;
            kept > keep.get()
        } else if series.finished_ms.is_some() {
            complain(&format!(
                "warning: {} is kept, and not counted: its {MANIFEST} cannot be read",
                series.location.text
            ));
            false
        } else {
            let is_own = series.evidence > Evidence::Name || histories.len() == 1;
            is_own && series.start.began_ms.abs_diff(own.began_ms) > ABANDONED_MS
        };
        if is_surplus {
            series.location.remove().await?;
            complain(&format!("removed {}", series.location.text));
        }
    }
    Ok(())
}
