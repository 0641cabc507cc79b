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
    pub(super) seen: Vec<Tip>,
    replayed: Option<(Replaying, TempDir)>,
    /// For each Raft group, the index of the last log entry in the replayed state.
    positions: Vec<u64>,
    /// The log files that come after the restore point. Each item is the directory of one series (a full snapshot and
    /// its log), and the range of file numbers in it.
    later: Vec<(Location, RangeInclusive<u64>)>,
}

/// The command that opens a backup. Errors name that command's flag for the point in time.
#[derive(Clone, Copy)]
enum Purpose {
    Restore,
    ExportDeleted,
}

impl Purpose {
    fn time_flag(self) -> &'static str {
        match self {
            Self::Restore => "--until",
            Self::ExportDeleted => "--deleted-since",
        }
    }

    /// Builds an error from `text` that suggests `at_ms`, the last intact point before the problem.
    fn suggest_point(self, text: String, at_ms: u64) -> anyhow::Error {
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
        self.open_for(Purpose::Restore, text, scratch, config).await
    }

    /// Like [`Self::open`], but errors are worded for `xcron export --deleted-since`.
    pub(crate) async fn open_for_export(&self, text: &str, scratch: &Path, config: &Config) -> anyhow::Result<Source> {
        self.open_for(Purpose::ExportDeleted, text, scratch, config).await
    }

    /// Opens the backup at `location`, as of this restore point. A continuous backup is replayed in the directory
    /// `scratch`. `purpose` affects only the wording of errors.
    async fn open_for(
        &self,
        purpose: Purpose,
        location: &str,
        scratch: &Path,
        config: &Config,
    ) -> anyhow::Result<Source> {
        let loader = Loader {
            root: Location::open(location).await?,
            keys: self.keys.source().for_reading(),
            until_ms: self.until.unwrap_or(LATEST),
            wanted_cluster: self.history.as_ref(),
            purpose,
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
    purpose: Purpose,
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

        let mut source = Box::pin(self.replay(&histories[&cluster])).await?;
        source.seen = histories.values().flat_map(|history| history::tips(history)).collect();
        source.seen.sort_by_key(|(_, began_ms, _)| std::cmp::Reverse(*began_ms));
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

        let is_series = manifest.details.ended_ms.is_some();
        if is_series {
            let history = [BackupSeries::inspect(self.root.clone(), &self.keys.all).await?];
            return Box::pin(self.replay(&history)).await;
        }

        if self.until_ms != LATEST {
            let flag = self.purpose.time_flag();
            return Err(usage(format!(
                "{path} is not a continuous backup, so {flag} cannot choose a time"
            )));
        }
        Source::unlock(self.root, manifest, &self.keys)
    }

    /// Loads the latest base snapshot in `history` that ended by the restore point, and replays its log up to that
    /// point. `history` has one cluster's series, latest first.
    async fn replay(&self, history: &[BackupSeries]) -> anyhow::Result<Source> {
        let (index, manifest) = self.choose_base(history).await?;
        let series = &history[index];
        let mut source = Source::unlock(series.location.clone(), manifest, &self.keys)?;

        std::fs::create_dir_all(self.scratch).with_context(|| format!("cannot create {}", self.scratch.display()))?;
        let directory = TempDir::with_prefix_in(Restoring::SCRATCH_PREFIX, self.scratch)?;
        let mut replaying = Replaying::begin(directory.path(), self.config)?;

        if let Err(error) = source.load_base(&mut replaying).await {
            return Err(explain_base_error(error, series, &history[index + 1..]));
        }
        let end_ms = source
            .replay(&mut replaying, series.length, self.until_ms, self.purpose)
            .await?;

        // The logs of newer series come after the restore point. A restore of the latest state must not lose them.
        for newer in history[..index].iter().rev() {
            if self.until_ms == LATEST && goes_further(newer, series, end_ms) {
                let path = &newer.location.text;
                let text = format!("{path}/{MANIFEST} is missing: the newest base is unfinished or lost");
                return Err(self.purpose.suggest_point(text, end_ms));
            }
            source.later.push((newer.location.clone(), 1..=newer.length));
        }

        source.replayed = Some((replaying, directory));
        Ok(source)
    }

    /// Returns the index and the manifest of the latest series whose base snapshot ended by the restore point.
    ///
    /// `history` lists the series (each a snapshot and its log) from latest to earliest. If all are too recent, the
    /// error names the earliest time that can be restored.
    async fn choose_base(&self, history: &[BackupSeries]) -> anyhow::Result<(usize, Manifest)> {
        let mut earliest_ms = None;
        for (index, series) in history.iter().enumerate() {
            let manifest = match &series.manifest {
                Some(manifest) => manifest.clone(),
                None if series.finished_ms.is_none() || series.start.began_ms > self.until_ms => continue,
                // The manifest exists, but could not be decoded. Read it again to learn why.
                None => series
                    .location
                    .manifest()
                    .await
                    .map_err(|error| explain_base_error(error, series, &history[index + 1..]))?,
            };

            match manifest.details.ended_ms {
                Some(ended_ms) if ended_ms > self.until_ms => earliest_ms = Some(ended_ms),
                _ => return Ok((index, manifest)),
            }
        }

        let reason = match (earliest_ms.map(rfc3339_ms), self.purpose) {
            (None, _) => format!("cannot be restored to that time: none of its bases has a {MANIFEST}"),
            (Some(earliest), Purpose::Restore) => {
                format!("cannot be restored to that time: its earliest point is --until {earliest}")
            }
            (Some(earliest), Purpose::ExportDeleted) => {
                format!("does not go back that far. To read all its deletes, pass --deleted-since {earliest}")
            }
        };
        Err(CliError::new(Exit::NotFound, format!("{} {reason}", self.root.text)).into())
    }
}

/// Adds the path of `series` to an error in reading its base. If the base is damaged, suggests one of the `older` series.
fn explain_base_error(error: anyhow::Error, series: &BackupSeries, older: &[BackupSeries]) -> anyhow::Error {
    let path = &series.location.text;

    // A failed request to the backup store is no damage, and no reason to restore an older state.
    let is_damage = !error.is::<BackupError>();
    if is_damage && let Some(fallback) = older.iter().find(|series| series.manifest.is_some()) {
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
fn goes_further(unfinished: &BackupSeries, replayed: &BackupSeries, end_ms: u64) -> bool {
    let at_ms = unfinished.end.map_or(unfinished.start.began_ms, |end| end.at_ms);
    let is_ahead = unfinished.reach() > replayed.reach() || unfinished.end.is_none() && at_ms > end_ms;
    // Ignore it if `unfinished` is only slightly ahead, because a running `xcron backup follow` appends to both logs
    // while they are being read.
    is_ahead && at_ms.abs_diff(end_ms) > SHORTFALL_MS_MAX
}

impl Source {
    /// Opens the backup with the key that its manifest names, if it is encrypted. No log is replayed yet.
    fn unlock(mut location: Location, manifest: Manifest, keys: &Keys) -> anyhow::Result<Self> {
        location.key = keys.find(manifest.details.key.as_ref())?;
        if location.key.as_ref().is_some_and(|key| key.is_public) {
            complain(&format!("warning: {PUBLIC_KEY_WARNING}"));
        }

        Ok(Self {
            location,
            manifest,
            seen: Vec::new(),
            replayed: None,
            positions: Vec::new(),
            later: Vec::new(),
        })
    }

    pub(crate) fn is_replayed(&self) -> bool {
        self.replayed.is_some()
    }

    /// The id of the cluster that was backed up.
    pub(crate) fn cluster(&self) -> &str {
        &self.manifest.cluster
    }

    /// The time of the restore point. The source contains every write that was acknowledged before it.
    pub(crate) fn at_ms(&self) -> anyhow::Result<u64> {
        instant_ms(&self.manifest.began_at).context("the backup has no valid time")
    }

    async fn load_base(&mut self, replaying: &mut Replaying) -> anyhow::Result<()> {
        let add_part = async |part: BackupPart| {
            let starts_group = part.from.is_empty();
            if starts_group {
                self.positions.push(part.head.log_index);
            }
            Ok(replaying.add(part)?)
        };

        read_parts(&self.location, &self.manifest, add_part).await?;
        Ok(())
    }

    /// Applies the backup's log files in order, and stops before the first one that ends after `until_ms`. Returns the
    /// time reached.
    async fn replay(
        &mut self,
        replaying: &mut Replaying,
        object_count: u64,
        until_ms: u64,
        purpose: Purpose,
    ) -> anyhow::Result<u64> {
        let location = &self.location;
        let mut objects = stream::iter(1..=object_count)
            .map(|number| location.log_object(number))
            .buffered(REQUESTS_AT_ONCE);
        let progress = ProgressBar::new(object_count);

        let mut previous_checksum = ChainLink::default();
        let mut applied_objects = 0;
        let mut reached_ms = self.manifest.details.ended_ms.unwrap_or(0);
        let mut next_point_ms = None;

        while let Some(object) = objects.next().await {
            progress.inc(1);
            let damage_error = |cause: anyhow::Error| {
                let text = format!("{}/{}: {cause:#}", location.text, log_name(applied_objects + 1));
                purpose.suggest_point(text, reached_ms)
            };

            let object = match object.and_then(|object| check_chain(object, &previous_checksum, &self.manifest.cluster))
            {
                Ok(object) => object,
                // The restore point has been reached exactly, so this object is not needed.
                Err(_) if reached_ms == until_ms => break,
                Err(error) if error.is::<BackupError>() => {
                    return Err(error.context(format!("cannot read the log after {}", rfc3339_ms(reached_ms))));
                }
                Err(error) => return Err(damage_error(error)),
            };

            let batch = object.read;
            if batch.ended_ms > until_ms {
                next_point_ms = Some(batch.ended_ms);
                break;
            }

            replaying
                .replay_with(&batch, None)
                .map_err(|error| damage_error(error.into()))?;

            previous_checksum = object.checksum;
            applied_objects += 1;
            reached_ms = reached_ms.max(batch.ended_ms);
            for (position, slice) in self.positions.iter_mut().zip(&batch.slices) {
                *position = slice.last().max(*position);
            }
            // The time of the restored state advances only with a batch that has a digest for every Raft group.
            if batch.is_whole() {
                self.manifest.began_at = rfc3339_ms(batch.began_ms);
            }
            self.manifest.details.secrets = batch.secrets;
        }

        // Keep the numbers of the remaining objects, for `read_later`.
        self.later.push((location.clone(), applied_objects + 1..=object_count));
        if until_ms == LATEST || until_ms == reached_ms {
            return Ok(reached_ms);
        }

        // The requested time must lie between two points of the log, and soon after the first of them.
        let complete_until_ms = instant_ms(&self.manifest.began_at).unwrap_or(0);
        let reason = match next_point_ms {
            Some(_) if until_ms <= complete_until_ms + SHORTFALL_MS_MAX => return Ok(reached_ms),
            Some(at_ms) => format!("the next one is {}", rfc3339_ms(at_ms)),
            None => format!("it ends with {}", log_name(object_count)),
        };
        let text = format!("{} has no point at {}: {reason}", location.text, rfc3339_ms(until_ms));
        Err(purpose.suggest_point(text, reached_ms))
    }

    /// Passes the log entries after the restore point to `take`, in order and without duplicates. A gap is an error.
    pub(crate) async fn read_later(
        &self,
        mut take: impl AsyncFnMut(LogRead) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut positions = self.positions.clone();
        for (location, numbers) in &self.later {
            let path = &location.text;
            let mut objects = stream::iter(numbers.clone())
                .map(|number| location.log_object(number))
                .buffered(REQUESTS_AT_ONCE);

            while let Some(object) = objects.next().await {
                let mut object =
                    object.with_context(|| format!("cannot read a log object of {path}; is its key in --key-file?"))?;
                skip_known_entries(&mut object.read, &mut positions)?;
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
        let Some((replaying, _)) = &self.replayed else {
            return read_parts(&self.location, &self.manifest, take).await;
        };

        let mut check = BackupCheck::default();
        for part in replaying.parts() {
            let part = part?;
            check.add(&part)?;
            take(part).await?;
        }
        self.manifest.count(&check)
    }
}

/// Returns `object` if it is the next one in the log of `cluster`, after the object whose checksum is `link`.
fn check_chain(object: LogObject, link: &ChainLink, cluster: &str) -> anyhow::Result<LogObject> {
    ensure!(
        object.previous == *link && object.read.cluster == cluster,
        "it does not follow the object before it"
    );
    Ok(object)
}

/// Removes from `batch` the entries that each Raft group has seen already, and advances the groups' `positions`. Entries
/// repeat because consecutive series overlap.
fn skip_known_entries(batch: &mut LogRead, positions: &mut [u64]) -> anyhow::Result<()> {
    for (position, slice) in positions.iter_mut().zip(&mut batch.slices) {
        // `position` is the index of the group's last known entry, and the slice starts after the index `slice.after`.
        let Some(known_count) = position.checked_sub(slice.after) else {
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

        slice.after = *position;
        *position = slice.last();
    }
    Ok(())
}
