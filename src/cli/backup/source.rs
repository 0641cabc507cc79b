//! The input of a restore: a single backup, or a continuous one that is replayed up to a point in time.

use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Context, ensure};
use futures_util::{StreamExt, stream};
use indicatif::ProgressBar;
use tempfile::TempDir;

use crate::backup::key_file::KeyFile;
use crate::complain;
use crate::exit::{CliError, Exit, usage};
use xcron_backup::history::{self, Tip};
use xcron_backup::key::{Keys, PUBLIC_KEY_WARNING};
use xcron_backup::location::{Location, REQUESTS_AT_ONCE, log_name};
use xcron_backup::manifest::{MANIFEST, Manifest};
use xcron_backup::series::{self, BackupSeries, Histories};
use xcron_backup::verify::read_parts;
use xcron_backup::{BackupError, FailureKind};
use xcron_core::backup::log::{ChainLink, LogObject, LogRead};
use xcron_core::backup::{BackupCheck, BackupPart, Inventory};
use xcron_server::config::Config;
use xcron_server::node::{Replaying, Restoring};
use xcron_types::instant::{instant_ms, rfc3339_ms};

const LATEST: u64 = u64::MAX;
/// Largest accepted gap between the requested restore time and the earlier point that the backup can provide.
const SHORTFALL_MS_MAX: u64 = 30_000;

#[derive(Debug, clap::Args)]
pub(crate) struct Point {
    /// In a continuous backup: a time such as 2026-12-24T07:59:00+08:00, or latest [default: latest]
    #[arg(long, value_name = "TIME", value_parser = parse_until)]
    until: Option<u64>,
    /// The id of the cluster whose history to read, if several clusters have written to the location
    #[arg(long, value_name = "ID")]
    history: Option<String>,
    #[command(flatten)]
    keys: KeyFile,
}

fn parse_until(text: &str) -> Result<u64, &'static str> {
    if text == "latest" {
        return Ok(LATEST);
    }
    instant_ms(text).ok_or("must be latest, or a time with its offset, such as 2026-12-24T07:59:00Z")
}

pub(crate) struct Source {
    location: Location,
    /// The backup's manifest. For a continuous backup, it is updated to describe the state after the log replay.
    pub(super) manifest: Manifest,
    /// How far each cluster's backups at this location had got when they were opened for this restore. The restored
    /// cluster records this, so that a later restore can tell whether an old cluster has written more since.
    pub(super) last_backup_positions: Vec<Tip>,
    /// The temporary store in which a continuous backup has been rebuilt. `None` for a single backup.
    scratch_store: Option<(Replaying, TempDir)>,
    /// For each Raft group, the index of the last log entry in the replayed state.
    last_log_indexes: Vec<u64>,
    /// The log files that come after the restore point. Each item is the directory of one series (a full snapshot and
    /// its log), and the range of file numbers in it.
    unreplayed_logs: Vec<(Location, RangeInclusive<u64>)>,
}

/// The command for which errors are worded. Each command has its own flag for the point in time.
#[derive(Clone, Copy)]
enum ErrorWording {
    Restore,
    ExportDeleted,
}

impl ErrorWording {
    fn time_flag(self) -> &'static str {
        match self {
            Self::Restore => "--until",
            Self::ExportDeleted => "--deleted-since",
        }
    }

    /// Builds an error from `text` that suggests `at_ms`, the last intact point before the problem.
    fn error_suggesting_time(self, text: String, at_ms: u64) -> anyhow::Error {
        let flag = self.time_flag();
        let advice = format!("the last whole point before that is {flag} {}", rfc3339_ms(at_ms));
        CliError::new(Exit::Failed, text).next(advice).into()
    }
}

impl Point {
    pub(super) fn is_given(&self) -> bool {
        self.until.is_some()
    }

    pub(super) fn is_latest(&self) -> bool {
        self.until.unwrap_or(LATEST) == LATEST
    }

    /// Opens the backup at the location `text`, as of this restore point. A continuous backup is replayed in the
    /// directory `scratch`, which needs disk space for all tasks.
    pub(crate) async fn open(&self, text: &str, scratch: &Path, config: &Config) -> anyhow::Result<Source> {
        self.open_for(ErrorWording::Restore, text, scratch, config).await
    }

    /// Like [`Self::open`], but errors are worded for `xcron export --deleted-since`.
    pub(crate) async fn open_for_export(&self, text: &str, scratch: &Path, config: &Config) -> anyhow::Result<Source> {
        self.open_for(ErrorWording::ExportDeleted, text, scratch, config).await
    }

    /// Opens the backup at `location`, at the point in time that these flags select. A continuous backup is replayed in
    /// the directory `scratch`. `wording` decides which command's flags the error messages mention.
    async fn open_for(
        &self,
        wording: ErrorWording,
        location: &str,
        scratch: &Path,
        config: &Config,
    ) -> anyhow::Result<Source> {
        let loader = Loader {
            root: Location::open(location).await?,
            keys: self.keys.source().for_reading(),
            until_ms: self.until.unwrap_or(LATEST),
            // Several clusters may have written to one location. `--history` chooses one by its id.
            wanted_cluster: self.history.as_ref(),
            wording,
            scratch,
            config,
        };
        Box::pin(loader.load()).await
    }
}

/// Finds the backup in the location `root` that contains the restore point, and loads it.
struct Loader<'a> {
    root: Location,
    keys: Keys,
    until_ms: u64,
    wanted_cluster: Option<&'a String>,
    wording: ErrorWording,
    scratch: &'a Path,
    config: &'a Config,
}

impl Loader<'_> {
    /// Detects which kind of backup the location holds, and loads it.
    ///
    /// A continuous backup has one subdirectory for each series, which is a full snapshot and the log of later writes.
    /// A single backup has its manifest directly in the location.
    async fn load(self) -> anyhow::Result<Source> {
        let (manifest, listing) = tokio::join!(self.root.manifest(), series::names(&self.root));

        let has_series = match listing {
            Ok(names) => !names.is_empty(),
            // Tolerate a denied listing, because restoring a single backup must need only `s3:GetObject`.
            Err(error) if manifest.is_ok() && FailureKind::of(&error) == FailureKind::StoreDenied => {
                complain(&format!(
                    "warning: {} may not be listed, so only its own {MANIFEST} is considered",
                    self.root.text
                ));
                false
            }
            Err(error) => {
                // A failed read explains a missing bucket or permission better, so return its error if it fails too.
                self.root.read(MANIFEST).await?;
                return Err(error);
            }
        };

        // Releases before 0.3.0 could write both kinds of backup to one location. Prefer the continuous one.
        if has_series {
            let series_by_cluster = series::survey(&self.root, &self.keys.all).await?;
            if !series_by_cluster.is_empty() {
                return self.load_continuous(&series_by_cluster).await;
            }
        }

        self.load_root(manifest?).await
    }

    async fn load_continuous(&self, histories: &Histories) -> anyhow::Result<Source> {
        let cluster = history::choose(histories, self.wanted_cluster, self.until_ms, &self.keys)
            .await
            .with_context(|| self.root.text.clone())?;

        let mut source = Box::pin(self.restore_to_scratch_store(&histories[&cluster])).await?;
        source.last_backup_positions = histories.values().flat_map(|history| history::tips(history)).collect();
        source
            .last_backup_positions
            .sort_by_key(|(_, began_ms, _)| std::cmp::Reverse(*began_ms));
        Ok(source)
    }

    /// Loads the backup whose `manifest` is directly in the location. That is either a single backup, or one series (a
    /// snapshot and its log) whose subdirectory the user has named within a continuous backup.
    async fn load_root(self, manifest: Manifest) -> anyhow::Result<Source> {
        let path = &self.root.text;
        if let Some(wanted) = self.wanted_cluster
            && *wanted != manifest.cluster
        {
            let text = format!("{path} is a backup of cluster {}, not of {wanted:?}", manifest.cluster);
            return Err(CliError::new(Exit::NotFound, text).into());
        }

        // The manifest of a single backup has no `ended_ms`.
        let is_series = manifest.details.ended_ms.is_some();
        if is_series {
            let history = [BackupSeries::inspect(self.root.clone(), &self.keys.all).await?];
            return Box::pin(self.restore_to_scratch_store(&history)).await;
        }

        if self.until_ms != LATEST {
            let flag = self.wording.time_flag();
            return Err(usage(format!(
                "{path} is not a continuous backup, so {flag} cannot choose a time"
            )));
        }
        Source::from_manifest(self.root, manifest, &self.keys)
    }

    /// Rebuilds the state at `self.until_ms` in a temporary store, by loading a snapshot and replaying its log.
    ///
    /// `history` lists one cluster's series, newest first. A series is a snapshot and the log of later writes.
    async fn restore_to_scratch_store(&self, history: &[BackupSeries]) -> anyhow::Result<Source> {
        let (index, manifest) = self.choose_snapshot(history).await?;
        let newer_series = &history[..index];
        let series = &history[index];
        let older_series = &history[index + 1..];
        let mut source = Source::from_manifest(series.location.clone(), manifest, &self.keys)?;

        std::fs::create_dir_all(self.scratch).with_context(|| format!("cannot create {}", self.scratch.display()))?;
        let directory = TempDir::with_prefix_in(Restoring::SCRATCH_PREFIX, self.scratch)?;
        let mut store = Replaying::begin(directory.path(), self.config)?;

        if let Err(error) = source.load_snapshot(&mut store).await {
            return Err(explain_snapshot_error(error, series, older_series));
        }
        let log_file_count = series.length;
        let end_ms = source
            .replay_log(&mut store, log_file_count, self.until_ms, self.wording)
            .await?;

        // Remember the logs of the newer series, oldest first. `xcron export --deleted-since` reads them.
        for newer in newer_series.iter().rev() {
            self.check_no_writes_are_lost(newer, series, end_ms)?;
            source.unreplayed_logs.push((newer.location.clone(), 1..=newer.length));
        }

        source.scratch_store = Some((store, directory));
        Ok(source)
    }

    /// Fails if the latest state was requested, but the series `skipped` has writes that the restored one lacks.
    ///
    /// Such a restore skips a newer series only if its snapshot is unfinished. `end_ms` is the time that replaying the
    /// log of `restored` has reached.
    fn check_no_writes_are_lost(
        &self,
        skipped: &BackupSeries,
        restored: &BackupSeries,
        end_ms: u64,
    ) -> anyhow::Result<()> {
        if self.until_ms == LATEST && has_later_writes(skipped, restored, end_ms) {
            let path = &skipped.location.text;
            let text = format!("{path}/{MANIFEST} is missing: the newest base is unfinished or lost");
            return Err(self.wording.error_suggesting_time(text, end_ms));
        }
        Ok(())
    }

    /// Finds the newest snapshot that was complete by `self.until_ms`. Returns its index in `history` and its manifest.
    ///
    /// `history` lists one cluster's series, newest first. A series is a snapshot and the log of later writes.
    async fn choose_snapshot(&self, history: &[BackupSeries]) -> anyhow::Result<(usize, Manifest)> {
        let mut earliest_ms = None;
        for (index, series) in history.iter().enumerate() {
            let is_unfinished = series.finished_ms.is_none();
            let began_too_late = series.start.began_ms > self.until_ms;
            let manifest = match &series.manifest {
                Some(manifest) => manifest.clone(),
                // This snapshot could not be used anyway, so it does not matter that it has no readable manifest.
                None if is_unfinished || began_too_late => continue,
                // The manifest exists, but could not be decoded. Read it again to learn why.
                None => series
                    .location
                    .manifest()
                    .await
                    .map_err(|error| explain_snapshot_error(error, series, &history[index + 1..]))?,
            };

            match manifest.details.ended_ms {
                // This snapshot may contain writes from after the requested time, so try an older one.
                Some(ended_ms) if ended_ms > self.until_ms => earliest_ms = Some(ended_ms),
                _ => return Ok((index, manifest)),
            }
        }

        Err(self.no_snapshot_error(earliest_ms))
    }

    /// The error for a backup that has no usable snapshot at the requested time. `earliest_ms` is the earliest time
    /// that can be restored, or `None` if no snapshot has a manifest.
    fn no_snapshot_error(&self, earliest_ms: Option<u64>) -> anyhow::Error {
        let reason = match (earliest_ms.map(rfc3339_ms), self.wording) {
            (None, _) => format!("cannot be restored to that time: none of its bases has a {MANIFEST}"),
            (Some(earliest), ErrorWording::Restore) => {
                format!("cannot be restored to that time: its earliest point is --until {earliest}")
            }
            (Some(earliest), ErrorWording::ExportDeleted) => {
                format!("does not go back that far. To read all its deletes, pass --deleted-since {earliest}")
            }
        };
        CliError::new(Exit::NotFound, format!("{} {reason}", self.root.text)).into()
    }
}

/// Whether an error in reading a backup means that its content is damaged. Failures of access, such as a failed request
/// to the store, have the type [`BackupError`], and are no reason to restore an older state.
fn is_damage(error: &anyhow::Error) -> bool {
    !error.is::<BackupError>()
}

/// Adds the location of `series` to an error from reading its snapshot. If the snapshot is damaged, also suggests a
/// fallback: the first of the `older` series, which are sorted newest first, that has a readable manifest.
fn explain_snapshot_error(error: anyhow::Error, series: &BackupSeries, older: &[BackupSeries]) -> anyhow::Error {
    let path = &series.location.text;

    if is_damage(&error)
        && let Some(fallback) = older.iter().find(|series| series.manifest.is_some())
    {
        let fallback = &fallback.location.text;
        let advice = format!("the last whole point before it is the end of {fallback}: use that location");
        return CliError::new(Exit::Failed, format!("{path}: {error:#}"))
            .next(advice)
            .into();
    }

    error.context(path.clone())
}

/// Whether restoring `replayed` as the latest state could lose data. Both arguments are series (a full snapshot and its
/// log). `unfinished` is newer but lacks its snapshot, so it cannot be restored. Returns true if it shows that the
/// cluster kept running well after the log of `replayed` ended at `end_ms`.
fn has_later_writes(unfinished: &BackupSeries, replayed: &BackupSeries, end_ms: u64) -> bool {
    let at_ms = unfinished.end.map_or(unfinished.start.began_ms, |end| end.at_ms);
    let is_ahead = unfinished.reach() > replayed.reach() || unfinished.end.is_none() && at_ms > end_ms;
    // Ignore it if `unfinished` is only slightly ahead, because a running `xcron backup follow` appends to both logs
    // while they are being read.
    is_ahead && at_ms.abs_diff(end_ms) > SHORTFALL_MS_MAX
}

/// Why the replay of a log has stopped before the requested time.
#[derive(Clone, Copy)]
enum ReplayStop {
    EndOfLog { last_file: u64 },
    NextFileTooLate { ended_ms: u64 },
}

impl Source {
    /// Creates a source for the snapshot that `manifest` describes. If the snapshot is encrypted, selects its key from
    /// `keys`. No data is read yet.
    fn from_manifest(mut location: Location, manifest: Manifest, keys: &Keys) -> anyhow::Result<Self> {
        location.key = keys.find(manifest.details.key.as_ref())?;
        let is_key_publicly_known = location.key.as_ref().is_some_and(|key| key.is_public);
        if is_key_publicly_known {
            complain(&format!("warning: {PUBLIC_KEY_WARNING}"));
        }

        Ok(Self {
            location,
            manifest,
            last_backup_positions: Vec::new(),
            scratch_store: None,
            last_log_indexes: Vec::new(),
            unreplayed_logs: Vec::new(),
        })
    }

    pub(crate) fn is_continuous_backup(&self) -> bool {
        self.scratch_store.is_some()
    }

    /// The id of the cluster that was backed up.
    pub(crate) fn cluster(&self) -> &str {
        &self.manifest.cluster
    }

    /// The time of the restore point. The source contains every write that was acknowledged before it.
    pub(crate) fn at_ms(&self) -> anyhow::Result<u64> {
        instant_ms(&self.manifest.began_at).context("the backup has no valid time")
    }

    async fn load_snapshot(&mut self, store: &mut Replaying) -> anyhow::Result<()> {
        let add_part = async |part: BackupPart| {
            let starts_group = part.from.is_empty();
            if starts_group {
                self.last_log_indexes.push(part.head.log_index);
            }
            Ok(store.add(part)?)
        };

        read_parts(&self.location, &self.manifest, add_part).await?;
        Ok(())
    }

    /// Applies the log files 1 to `file_count` to `store`, and stops before the first one that ends after `until_ms`.
    /// Returns the time that the store has reached.
    ///
    /// Also updates the manifest to describe the new state, and records the remaining files in `unreplayed_logs`.
    async fn replay_log(
        &mut self,
        store: &mut Replaying,
        file_count: u64,
        until_ms: u64,
        wording: ErrorWording,
    ) -> anyhow::Result<u64> {
        let location = &self.location;
        let mut files = stream::iter(1..=file_count)
            .map(|number| location.log_object(number))
            .buffered(REQUESTS_AT_ONCE);
        let progress = ProgressBar::new(file_count);

        let mut previous_checksum = ChainLink::default();
        let mut applied_files = 0;
        // The end of the base snapshot is the earliest time that can be restored.
        let mut reached_ms = self.manifest.details.ended_ms.unwrap_or(0);
        let mut stop = ReplayStop::EndOfLog { last_file: file_count };

        while let Some(file) = files.next().await {
            progress.inc(1);
            let damaged_file_error = |cause: anyhow::Error| {
                let text = format!("{}/{}: {cause:#}", location.text, log_name(applied_files + 1));
                wording.error_suggesting_time(text, reached_ms)
            };

            // Each file has the checksum of the one before it, which reveals a missing or foreign file.
            let file = file.and_then(|file| check_chain(file, &previous_checksum, &self.manifest.cluster));
            let (batch, checksum) = match file {
                Ok(file) => (file.read, file.checksum),
                // Ignore an unreadable file if the store is already exactly at the requested time.
                Err(_) if reached_ms == until_ms => break,
                Err(error) if is_damage(&error) => return Err(damaged_file_error(error)),
                Err(error) => {
                    return Err(error.context(format!("cannot read the log after {}", rfc3339_ms(reached_ms))));
                }
            };
            if batch.ended_ms > until_ms {
                stop = ReplayStop::NextFileTooLate {
                    ended_ms: batch.ended_ms,
                };
                break;
            }

            let on_delete = None;
            store
                .replay_with(&batch, on_delete)
                .map_err(|error| damaged_file_error(error.into()))?;

            previous_checksum = checksum;
            applied_files += 1;
            reached_ms = reached_ms.max(batch.ended_ms);
            record_replayed_batch(batch, &mut self.manifest, &mut self.last_log_indexes);
        }

        let remaining_files = applied_files + 1..=file_count;
        self.unreplayed_logs.push((location.clone(), remaining_files));

        let missed_requested_time = until_ms != LATEST && until_ms != reached_ms;
        if missed_requested_time {
            self.check_stopped_close_to(until_ms, stop)
                .map_err(|text| wording.error_suggesting_time(text, reached_ms))?;
        }
        Ok(reached_ms)
    }

    /// Accepts a replay that stopped before the requested time only if the log goes on beyond that time, and the
    /// restored state is at most [`SHORTFALL_MS_MAX`] older than requested.
    fn check_stopped_close_to(&self, until_ms: u64, stop: ReplayStop) -> Result<(), String> {
        // A backup has every write that was acknowledged before its manifest's `began_at`.
        let complete_until_ms = instant_ms(&self.manifest.began_at).unwrap_or(0);
        let reason = match stop {
            ReplayStop::NextFileTooLate { .. } if until_ms <= complete_until_ms + SHORTFALL_MS_MAX => return Ok(()),
            ReplayStop::NextFileTooLate { ended_ms } => format!("the next one is {}", rfc3339_ms(ended_ms)),
            ReplayStop::EndOfLog { last_file } => format!("it ends with {}", log_name(last_file)),
        };

        let path = &self.location.text;
        Err(format!("{path} has no point at {}: {reason}", rfc3339_ms(until_ms)))
    }

    /// Passes each batch of log entries after the restore point to `on_batch`, in order. Entries that appear in two
    /// overlapping logs are passed only once. Fails if entries are missing.
    pub(crate) async fn read_log_after_restore_point(
        &self,
        mut on_batch: impl AsyncFnMut(LogRead) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut last_log_indexes = self.last_log_indexes.clone();
        for (location, file_numbers) in &self.unreplayed_logs {
            let path = &location.text;
            let mut files = stream::iter(file_numbers.clone())
                .map(|number| location.log_object(number))
                .buffered(REQUESTS_AT_ONCE);

            while let Some(file) = files.next().await {
                let file =
                    file.with_context(|| format!("cannot read a log object of {path}; is its key in --key-file?"))?;
                let mut batch = file.read;
                skip_known_entries(&mut batch, &mut last_log_indexes)?;
                on_batch(batch).await?;
            }
        }
        Ok(())
    }

    /// Verifies each part of the backup and passes it to `on_part`. Returns the task counts and the digest.
    ///
    /// For a continuous backup, also stores these totals in the manifest.
    pub(crate) async fn read(
        &mut self,
        mut on_part: impl AsyncFnMut(BackupPart) -> anyhow::Result<()>,
    ) -> anyhow::Result<Inventory> {
        // A single backup is read straight from its files. A continuous one has been rebuilt in a temporary store.
        let Some((store, _)) = &self.scratch_store else {
            return read_parts(&self.location, &self.manifest, on_part).await;
        };

        let mut check = BackupCheck::default();
        for part in store.parts() {
            let part = part?;
            check.add(&part)?;
            on_part(part).await?;
        }

        // The manifest's totals predate the log replay. `count` overwrites them, and returns the new totals.
        self.manifest.count(&check)
    }
}

/// Updates a backup's manifest, and each Raft group's last log index, to describe the state after `batch`.
fn record_replayed_batch(batch: LogRead, manifest: &mut Manifest, last_log_indexes: &mut [u64]) {
    for (last_index, slice) in last_log_indexes.iter_mut().zip(&batch.slices) {
        *last_index = slice.last().max(*last_index);
    }

    // `began_at` promises that the backup has every earlier write, which takes a batch that covers all groups.
    if batch.is_whole() {
        manifest.began_at = rfc3339_ms(batch.began_ms);
    }
    manifest.details.secrets = batch.secrets;
}

/// Returns `object` if it is the next one in the log of `cluster`, after the object whose checksum is `link`.
fn check_chain(object: LogObject, link: &ChainLink, cluster: &str) -> anyhow::Result<LogObject> {
    ensure!(
        object.previous == *link && object.read.cluster == cluster,
        "it does not follow the object before it"
    );
    Ok(object)
}

/// Removes the log entries from `batch` that have been seen already. `last_log_indexes` has the last index seen for
/// each Raft group, and is advanced past the batch. Fails if entries are missing before the batch.
///
/// Entries repeat because each snapshot starts a new log, which overlaps the end of the previous one.
fn skip_known_entries(batch: &mut LogRead, last_log_indexes: &mut [u64]) -> anyhow::Result<()> {
    for (last_index, slice) in last_log_indexes.iter_mut().zip(&mut batch.slices) {
        // For example, a slice with `after == 10` starts at index 11. If `last_index` is 12, two entries are known.
        let Some(known_count) = last_index.checked_sub(slice.after) else {
            anyhow::bail!("the backup has a gap before {}", rfc3339_ms(batch.began_ms));
        };
        let known_count = usize::try_from(known_count)?;

        if known_count > slice.entries.len() {
            // The slice ends before `last_index`, so its digest describes an outdated state and must not be verified.
            slice.digest = None;
            slice.entries.clear();
        } else {
            slice.entries.drain(..known_count);
        }

        slice.after = *last_index;
        *last_index = slice.last();
    }
    Ok(())
}
