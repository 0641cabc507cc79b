//! The input of a restore: a single backup, or a continuous one that is replayed up to a point in time.

mod replay;

use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Context, ensure};
use futures_util::{StreamExt, stream};

use crate::backup::key_file::KeyFile;
use crate::backup::source::replay::ScratchStore;
use crate::complain;
use crate::exit::{CliError, Exit, usage};
use xcron_backup::history::{self, Tip};
use xcron_backup::key::{Keys, PUBLIC_KEY_WARNING};
use xcron_backup::location::{Location, REQUESTS_AT_ONCE};
use xcron_backup::manifest::{MANIFEST, Manifest};
use xcron_backup::series::{self, BackupSeries, Histories};
use xcron_backup::verify::read_parts;
use xcron_backup::{BackupError, FailureKind};
use xcron_core::backup::log::{LogRead, LogSlice};
use xcron_core::backup::{BackupCheck, BackupPart, Inventory};
use xcron_server::config::Config;
use xcron_server::node::Replaying;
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

/// A backup that is ready to be read, as of its restore point.
pub(crate) struct OpenedBackup {
    location: Location,
    /// The backup's manifest. For a continuous backup, it is updated to describe the state after the log replay.
    pub(super) manifest: Manifest,
    /// How far each cluster's backups at this location had got when they were opened for this restore. The restored
    /// cluster records this, so that a later restore can tell whether an old cluster has written more since.
    pub(super) last_backup_positions: Vec<Tip>,
    /// The temporary store in which a continuous backup has been rebuilt. `None` for a single backup.
    rebuilt_continuous_backup: Option<ScratchStore>,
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
    pub(crate) async fn open(&self, text: &str, scratch: &Path, config: &Config) -> anyhow::Result<OpenedBackup> {
        self.open_with_wording(ErrorWording::Restore, text, scratch, config)
            .await
    }

    /// Like [`Self::open`], but errors are worded for `xcron export --deleted-since`.
    pub(crate) async fn open_for_export(
        &self,
        text: &str,
        scratch: &Path,
        config: &Config,
    ) -> anyhow::Result<OpenedBackup> {
        self.open_with_wording(ErrorWording::ExportDeleted, text, scratch, config)
            .await
    }

    /// Opens the backup at `location`, at the point in time that these flags select. A continuous backup is replayed in
    /// the directory `scratch`. `wording` decides which command's flags the error messages mention.
    async fn open_with_wording(
        &self,
        wording: ErrorWording,
        location: &str,
        scratch: &Path,
        config: &Config,
    ) -> anyhow::Result<OpenedBackup> {
        let loader = Loader {
            root: Location::open(location).await?,
            keys: self.read_decryption_keys(),
            until_ms: self.until.unwrap_or(LATEST),
            wanted_cluster: self.wanted_cluster_id(),
            wording,
            scratch,
            config,
        };
        // Box this large future, so that it does not enlarge the future of every caller.
        Box::pin(loader.load()).await
    }

    /// Reads the keys in `--key-file`. An unreadable file causes an error only later, if the backup is encrypted.
    fn read_decryption_keys(&self) -> Keys {
        self.keys.source().for_reading()
    }

    /// The value of `--history`, which chooses a cluster if several have written backups to one location.
    fn wanted_cluster_id(&self) -> Option<&String> {
        self.history.as_ref()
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
    async fn load(self) -> anyhow::Result<OpenedBackup> {
        let (manifest, listing) = tokio::join!(self.root.manifest(), series::names(&self.root));

        let may_have_series = match listing {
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
                // A missing bucket or permission is explained best by the store's error for a plain read, so try one.
                // The error in `manifest` is not used, because it may only say that there is no valid manifest.
                self.root.read(MANIFEST).await?;
                return Err(error);
            }
        };

        // A location may hold both kinds of backup. Prefer the continuous one.
        if may_have_series {
            // The listing went by directory names only. The survey reads the files, and may find no real series.
            let series_by_cluster = series::survey(&self.root, &self.keys.all).await?;
            if !series_by_cluster.is_empty() {
                return self.load_continuous(&series_by_cluster).await;
            }
        }

        self.load_root(manifest?).await
    }

    async fn load_continuous(&self, histories: &Histories) -> anyhow::Result<OpenedBackup> {
        let cluster = history::choose(histories, self.wanted_cluster, self.until_ms, &self.keys)
            .await
            .with_context(|| self.root.text.clone())?;

        let mut backup = Box::pin(self.restore_to_scratch_store(&histories[&cluster])).await?;
        backup.last_backup_positions = histories.values().flat_map(|history| history::tips(history)).collect();
        backup
            .last_backup_positions
            .sort_by_key(|(_, began_ms, _)| std::cmp::Reverse(*began_ms));
        Ok(backup)
    }

    /// Loads the backup whose `manifest` is directly in the location, and not in a subdirectory.
    ///
    /// That is normally a single backup. But the user may also name one subdirectory of a continuous backup, which
    /// holds a snapshot and its log.
    async fn load_root(self, manifest: Manifest) -> anyhow::Result<OpenedBackup> {
        self.check_is_wanted_cluster(&manifest.cluster)?;

        if is_snapshot_of_continuous_backup(&manifest) {
            let history = [BackupSeries::inspect(self.root.clone(), &self.keys.all).await?];
            return Box::pin(self.restore_to_scratch_store(&history)).await;
        }

        if self.until_ms != LATEST {
            let path = &self.root.text;
            let flag = self.wording.time_flag();
            return Err(usage(format!(
                "{path} is not a continuous backup, so {flag} cannot choose a time"
            )));
        }
        OpenedBackup::from_manifest(self.root, manifest, &self.keys)
    }

    /// Fails if `--history` names another cluster than the one that was backed up.
    fn check_is_wanted_cluster(&self, cluster: &str) -> anyhow::Result<()> {
        if let Some(wanted) = self.wanted_cluster
            && wanted != cluster
        {
            let text = format!("{} is a backup of cluster {cluster}, not of {wanted:?}", self.root.text);
            return Err(CliError::new(Exit::NotFound, text).into());
        }
        Ok(())
    }

    /// Rebuilds the state at `self.until_ms` in a temporary store, by loading a snapshot and replaying its log.
    ///
    /// `history` lists one cluster's series, newest first. A series is a snapshot and the log of later writes.
    async fn restore_to_scratch_store(&self, history: &[BackupSeries]) -> anyhow::Result<OpenedBackup> {
        let (index, manifest) = self.choose_snapshot(history).await?;
        // The `newer` snapshots cannot be used: they ended after the requested time, or are unusable.
        let newer = &history[..index];
        let chosen = &history[index];
        let older = &history[index + 1..];

        let mut backup = OpenedBackup::from_manifest(chosen.location.clone(), manifest, &self.keys)?;
        let mut scratch = ScratchStore::create_in(self.scratch, self.config)?;
        if let Err(error) = backup.load_snapshot(&mut scratch.store).await {
            return Err(explain_snapshot_error(error, chosen, older));
        }

        let log_file_count = chosen.length;
        let reached_ms = backup
            .replay_log(&mut scratch.store, log_file_count, self.until_ms, self.wording)
            .await?;

        // The newer series were skipped. If the latest state was requested, fail rather than lose their writes.
        for skipped in newer.iter().rev() {
            self.check_no_writes_are_lost(skipped, chosen, reached_ms)?;
        }

        // `xcron export --deleted-since` later reads the logs that were not replayed.
        backup.record_unreplayed_logs(newer);
        // From now on, the backup's contents are read from the temporary store instead of the snapshot's files.
        backup.rebuilt_continuous_backup = Some(scratch);
        Ok(backup)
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
        let mut earliest_restorable_ms = None;
        for (index, series) in history.iter().enumerate() {
            let older = &history[index + 1..];
            let Some(manifest) = self.manifest_of(series, older).await? else {
                continue;
            };

            // A snapshot may contain any write up to its end, so it cannot restore an earlier time. Only a single
            // backup lacks `ended_ms`; the snapshots of a continuous backup always have it.
            let snapshot_end_ms = manifest.details.ended_ms.unwrap_or(0);
            if snapshot_end_ms <= self.until_ms {
                return Ok((index, manifest));
            }

            // The loop goes back in time, so this ends up as the end of the oldest snapshot.
            earliest_restorable_ms = Some(snapshot_end_ms);
        }

        Err(self.no_snapshot_error(earliest_restorable_ms))
    }

    /// Returns the manifest of the snapshot in `series`, which is one snapshot and the log of later writes.
    ///
    /// If the manifest is unreadable, the result depends on whether the restore may need this snapshot. If not, returns
    /// `None`. If so, fails with an error that may suggest one of the `older` series.
    async fn manifest_of(&self, series: &BackupSeries, older: &[BackupSeries]) -> anyhow::Result<Option<Manifest>> {
        if let Some(manifest) = &series.manifest {
            return Ok(Some(manifest.clone()));
        }

        let is_unfinished = series.finished_ms.is_none();
        let began_too_late = series.start.began_ms > self.until_ms;
        if is_unfinished || began_too_late {
            return Ok(None);
        }

        // The file could not be decoded when the backups were listed, and that error was not kept. Read it again.
        match series.location.manifest().await {
            Ok(now_readable) => Ok(Some(now_readable)),
            Err(error) => Err(explain_snapshot_error(error, series, older)),
        }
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

/// Whether `xcron backup follow` wrote this snapshot. Unlike a single backup, it records when a snapshot ended.
fn is_snapshot_of_continuous_backup(manifest: &Manifest) -> bool {
    manifest.details.ended_ms.is_some()
}

/// Whether an error in reading a backup means that its content is damaged. Failures of access, such as a failed request
/// to the store, have the type [`BackupError`], and are no reason to restore an older state.
fn is_damage(error: &anyhow::Error) -> bool {
    !error.is::<BackupError>()
}

/// Adds the location of `series` (a snapshot and the log of later writes) to an error from reading that snapshot.
///
/// If the snapshot is damaged, also suggests restoring the newest of the `older` series that has a readable manifest.
/// `older` must be sorted newest first.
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

impl OpenedBackup {
    /// Opens the snapshot that `manifest` describes. If the snapshot is encrypted, selects its key from `keys`. No
    /// data is read yet.
    fn from_manifest(mut location: Location, manifest: Manifest, keys: &Keys) -> anyhow::Result<Self> {
        location.key = keys.find(manifest.details.key.as_ref())?;
        // A key is publicly known if it was taken from a boilerplate line of a PEM file, such as its BEGIN line.
        let is_key_publicly_known = location.key.as_ref().is_some_and(|key| key.is_public);
        if is_key_publicly_known {
            complain(&format!("warning: {PUBLIC_KEY_WARNING}"));
        }

        // The empty fields are filled in later, and only for a continuous backup.
        Ok(Self {
            location,
            manifest,
            last_backup_positions: Vec::new(),
            rebuilt_continuous_backup: None,
            last_log_indexes: Vec::new(),
            unreplayed_logs: Vec::new(),
        })
    }

    pub(crate) fn is_continuous_backup(&self) -> bool {
        self.rebuilt_continuous_backup.is_some()
    }

    /// The id of the cluster that was backed up.
    pub(crate) fn cluster(&self) -> &str {
        &self.manifest.cluster
    }

    /// The time of the restore point. The backup contains every write that was acknowledged before it.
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

    /// Remembers the logs of the series that are `newer` than the restore point, which are given newest first.
    /// `xcron export --deleted-since` reads those logs.
    fn record_unreplayed_logs(&mut self, newer: &[BackupSeries]) {
        for series in newer.iter().rev() {
            let file_numbers = 1..=series.length;
            self.unreplayed_logs.push((series.location.clone(), file_numbers));
        }
    }

    /// Reads the log entries that were not replayed, because they come after the restored time. Passes each batch of
    /// them to `on_batch`, in order. Fails if entries are missing.
    pub(crate) async fn read_log_after_restore_point(
        &self,
        mut on_batch: impl AsyncFnMut(LogRead) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        // Each snapshot starts a new log, which overlaps the end of the previous one. Track the last index seen in each
        // Raft group, so that no entry is passed twice.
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

    /// Verifies each part of the backup (some rows of one Raft group) and passes it to `on_part`. Returns the totals:
    /// the numbers of tasks, and a digest of all rows.
    ///
    /// For a continuous backup, also stores these totals in the manifest.
    pub(crate) async fn read(
        &mut self,
        mut on_part: impl AsyncFnMut(BackupPart) -> anyhow::Result<()>,
    ) -> anyhow::Result<Inventory> {
        let Some(rebuilt) = &self.rebuilt_continuous_backup else {
            // This is a single backup, which is read straight from its files.
            return read_parts(&self.location, &self.manifest, on_part).await;
        };

        let mut totals = BackupCheck::default();
        for part in rebuilt.store.parts() {
            let part = part?;
            // This fails if the part is inconsistent with the parts before it.
            totals.add(&part)?;
            on_part(part).await?;
        }

        // The manifest still has the snapshot's totals, from before the log was replayed. Replace and return them.
        overwrite_totals(&mut self.manifest, &totals)
    }
}

/// Stores the task counts and the digest of `totals` in `manifest`, and returns them.
fn overwrite_totals(manifest: &mut Manifest, totals: &BackupCheck) -> anyhow::Result<Inventory> {
    manifest.count(totals)
}

/// Removes the log entries from `batch` that have been seen already. `last_log_indexes` has the last index seen for
/// each Raft group, and is advanced past the batch. Fails if entries are missing before the batch.
///
/// Entries repeat because each snapshot starts a new log, which overlaps the end of the previous one.
fn skip_known_entries(batch: &mut LogRead, last_log_indexes: &mut [u64]) -> anyhow::Result<()> {
    for (last_index, slice) in last_log_indexes.iter_mut().zip(&mut batch.slices) {
        let has_gap = slice.after > *last_index;
        ensure!(!has_gap, "the backup has a gap before {}", rfc3339_ms(batch.began_ms));

        remove_entries_up_to(*last_index, slice)?;

        let new_entry_count = slice.entries.len() as u64;
        *last_index = last_index.saturating_add(new_entry_count);
    }
    Ok(())
}

/// Removes the log entries up to and including `last_index` from `slice`. Requires `slice.after <= last_index`.
fn remove_entries_up_to(last_index: u64, slice: &mut LogSlice) -> anyhow::Result<()> {
    // For example, a slice with `after == 10` starts at index 11. If `last_index` is 12, two entries are removed.
    let count = usize::try_from(last_index - slice.after)?;

    if count > slice.entries.len() {
        // The slice ends before `last_index`, so its digest describes an outdated state and must not be verified.
        slice.digest = None;
        slice.entries.clear();
    } else {
        slice.entries.drain(..count);
    }

    slice.after = last_index;
    Ok(())
}
