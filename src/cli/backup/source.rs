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

    /// Opens the backup at `location`, as of this restore point. A continuous backup is replayed in the directory
    /// `scratch`.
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
    /// Loads the location's continuous backup, whose subdirectories each hold one series (a snapshot and its log). If
    /// there is none, loads the backup at the location's root.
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
                // Try a read first, because its error identifies a missing bucket or permission better than a listing's.
                self.root.read(MANIFEST).await?;
                return Err(error);
            }
        };

        // Prefer a continuous backup over a single backup that a release before 0.3.0 may have put beside it.
        if has_series {
            let histories = series::survey(&self.root, &self.keys.all).await?;
            if !histories.is_empty() {
                return self.load_continuous(&histories).await;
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

    /// Loads a location that has a manifest of its own: a single backup, or one series of a continuous backup.
    async fn load_root(self, manifest: Manifest) -> anyhow::Result<Source> {
        let path = &self.root.text;
        if let Some(wanted) = self.wanted_cluster
            && *wanted != manifest.cluster
        {
            let text = format!("{path} is a backup of cluster {}, not of {wanted:?}", manifest.cluster);
            return Err(CliError::new(Exit::NotFound, text).into());
        }

        // Only the base snapshot of a series records its end time.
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
        Source::unlock(self.root, manifest, &self.keys)
    }

    /// Loads the latest base snapshot in `history` that ended by the restore point, and replays its log up to that
    /// point. `history` has one cluster's series (each a base snapshot and its log), latest first.
    async fn restore_to_scratch_store(&self, history: &[BackupSeries]) -> anyhow::Result<Source> {
        let (index, manifest) = self.choose_base(history).await?;
        let series = &history[index];
        let mut source = Source::unlock(series.location.clone(), manifest, &self.keys)?;

        std::fs::create_dir_all(self.scratch).with_context(|| format!("cannot create {}", self.scratch.display()))?;
        let directory = TempDir::with_prefix_in(Restoring::SCRATCH_PREFIX, self.scratch)?;
        let mut store = Replaying::begin(directory.path(), self.config)?;

        if let Err(error) = source.load_base(&mut store).await {
            return Err(explain_base_error(error, series, &history[index + 1..]));
        }
        let log_file_count = series.length;
        let end_ms = source
            .replay_log(&mut store, log_file_count, self.until_ms, self.wording)
            .await?;

        // The logs of newer series come after the restore point. Remember them, because an export of deleted tasks
        // reads on from there.
        for newer in history[..index].iter().rev() {
            // A restore of the latest state passes over a newer series only if its snapshot has no manifest. Fail if
            // that would lose writes.
            if self.until_ms == LATEST && has_later_writes(newer, series, end_ms) {
                let path = &newer.location.text;
                let text = format!("{path}/{MANIFEST} is missing: the newest base is unfinished or lost");
                return Err(self.wording.error_suggesting_time(text, end_ms));
            }
            source.unreplayed_logs.push((newer.location.clone(), 1..=newer.length));
        }

        source.scratch_store = Some((store, directory));
        Ok(source)
    }

    /// Returns the index and the manifest of the latest series whose base snapshot ended by the restore point.
    ///
    /// `history` lists the series (each a snapshot and its log) from latest to earliest. If all are too recent, the
    /// error names the earliest time that can be restored.
    async fn choose_base(&self, history: &[BackupSeries]) -> anyhow::Result<(usize, Manifest)> {
        let mut earliest_ms = None;
        for (index, series) in history.iter().enumerate() {
            // A snapshot is finished once its manifest has been stored.
            let has_manifest_file = series.finished_ms.is_some();
            let began_too_late = series.start.began_ms > self.until_ms;
            let manifest = match &series.manifest {
                Some(manifest) => manifest.clone(),
                None if !has_manifest_file || began_too_late => continue,
                // The manifest exists, but could not be decoded. Read it again to learn why.
                None => series
                    .location
                    .manifest()
                    .await
                    .map_err(|error| explain_base_error(error, series, &history[index + 1..]))?,
            };

            // Reject a snapshot only if its manifest shows that it may contain writes from after the restore point.
            match manifest.details.ended_ms {
                Some(ended_ms) if ended_ms > self.until_ms => earliest_ms = Some(ended_ms),
                _ => return Ok((index, manifest)),
            }
        }

        let reason = match (earliest_ms.map(rfc3339_ms), self.wording) {
            (None, _) => format!("cannot be restored to that time: none of its bases has a {MANIFEST}"),
            (Some(earliest), ErrorWording::Restore) => {
                format!("cannot be restored to that time: its earliest point is --until {earliest}")
            }
            (Some(earliest), ErrorWording::ExportDeleted) => {
                format!("does not go back that far. To read all its deletes, pass --deleted-since {earliest}")
            }
        };
        Err(CliError::new(Exit::NotFound, format!("{} {reason}", self.root.text)).into())
    }
}

/// Whether an error in reading a backup means that its content is damaged. Failures of access, such as a failed request
/// to the store, have the type [`BackupError`], and are no reason to restore an older state.
fn is_damage(error: &anyhow::Error) -> bool {
    !error.is::<BackupError>()
}

/// Adds the path of `series` (a base snapshot and its log) to an error in reading its snapshot. If the snapshot is
/// damaged, suggests restoring the latest of the `older` series that has a readable manifest.
fn explain_base_error(error: anyhow::Error, series: &BackupSeries, older: &[BackupSeries]) -> anyhow::Error {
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
    /// Opens the backup with the key that its manifest names, if it is encrypted. No log is replayed yet.
    fn unlock(mut location: Location, manifest: Manifest, keys: &Keys) -> anyhow::Result<Self> {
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

    async fn load_base(&mut self, store: &mut Replaying) -> anyhow::Result<()> {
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

    /// Applies the backup's numbered log files to `store`, and stops before the first one that ends after `until_ms`.
    /// Returns the time reached. Each file holds one batch of writes, and the checksum of the file before it.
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
            let damage_error = |cause: anyhow::Error| {
                let text = format!("{}/{}: {cause:#}", location.text, log_name(applied_files + 1));
                wording.error_suggesting_time(text, reached_ms)
            };

            let file = file.and_then(|file| check_chain(file, &previous_checksum, &self.manifest.cluster));
            let (batch, checksum) = match file {
                Ok(file) => (file.read, file.checksum),
                // The requested time has been reached exactly, so this file is not needed.
                Err(_) if reached_ms == until_ms => break,
                Err(error) if is_damage(&error) => return Err(damage_error(error)),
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
                .map_err(|error| damage_error(error.into()))?;

            previous_checksum = checksum;
            applied_files += 1;
            reached_ms = reached_ms.max(batch.ended_ms);
            record_replayed_batch(batch, &mut self.manifest, &mut self.last_log_indexes);
        }

        self.unreplayed_logs
            .push((location.clone(), applied_files + 1..=file_count));
        if until_ms != LATEST && until_ms != reached_ms {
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

    /// Passes the log entries after the restore point to `take`, in order and without duplicates. A gap is an error.
    pub(crate) async fn read_log_after_restore_point(
        &self,
        mut take: impl AsyncFnMut(LogRead) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut last_log_indexes = self.last_log_indexes.clone();
        for (location, numbers) in &self.unreplayed_logs {
            let path = &location.text;
            let mut objects = stream::iter(numbers.clone())
                .map(|number| location.log_object(number))
                .buffered(REQUESTS_AT_ONCE);

            while let Some(object) = objects.next().await {
                let mut object =
                    object.with_context(|| format!("cannot read a log object of {path}; is its key in --key-file?"))?;
                skip_known_entries(&mut object.read, &mut last_log_indexes)?;
                take(object.read).await?;
            }
        }
        Ok(())
    }

    /// Verifies each part of the backup and passes it to `take`. Returns the task counts and the digest.
    pub(crate) async fn read(
        &mut self,
        mut take: impl AsyncFnMut(BackupPart) -> anyhow::Result<()>,
    ) -> anyhow::Result<Inventory> {
        // A single backup is read straight from its files. A continuous one has been rebuilt in a temporary store.
        let Some((store, _)) = &self.scratch_store else {
            return read_parts(&self.location, &self.manifest, take).await;
        };

        let mut check = BackupCheck::default();
        for part in store.parts() {
            let part = part?;
            check.add(&part)?;
            take(part).await?;
        }

        // The manifest still has the totals of the base snapshot. This replaces them, and returns the new ones.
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

/// Removes from `batch` the entries that each Raft group has seen already, and advances the groups' `last_log_indexes`.
/// Entries repeat because a continuous backup starts a new log with each full snapshot, and the old log overlaps the
/// new one.
fn skip_known_entries(batch: &mut LogRead, last_log_indexes: &mut [u64]) -> anyhow::Result<()> {
    for (last_index, slice) in last_log_indexes.iter_mut().zip(&mut batch.slices) {
        // `last_index` is the index of the group's last known entry, and the slice starts after the index
        // `slice.after`.
        let Some(known_count) = last_index.checked_sub(slice.after) else {
            anyhow::bail!("the backup has a gap before {}", rfc3339_ms(batch.began_ms));
        };
        let known_count = usize::try_from(known_count)?;

        if known_count > slice.entries.len() {
            // The digest describes an earlier state than the one that the group has reached.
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
