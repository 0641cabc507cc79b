//! The input of a restore: a single backup, or a continuous one that is replayed up to a point in time.

use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Context, ensure};
use futures_util::{StreamExt, stream};
use indicatif::ProgressBar;
use tempfile::TempDir;

use crate::backup::history::{self, Tip};
use crate::backup::key::{KeyFile, Keys, PUBLIC_KEY_WARNING};
use crate::backup::location::{Location, REQUESTS_AT_ONCE, is_denied, log_name};
use crate::backup::manifest::{MANIFEST, Manifest};
use crate::backup::series::{self, Series};
use crate::complain;
use crate::exit::{CliError, Exit, usage};
use xcron_core::backup::log::{ChainLink, LogRead};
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
    instant_ms(text)
        .or((text == "latest").then_some(LATEST))
        .ok_or("must be latest, or a time with its offset, such as 2026-12-24T07:59:00Z")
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

/// Builds an error from `text` that suggests restoring to `at_ms`, the last intact point before the problem.
fn offer(text: String, at_ms: u64) -> anyhow::Error {
    CliError::new(Exit::Failed, text)
        .next(format!(
            "the last whole point before that is --until {}",
            rfc3339_ms(at_ms)
        ))
        .into()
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
        let (root, keys) = (Location::open(text).await?, self.keys.for_reading());
        let (manifest, names) = tokio::join!(root.manifest(), series::names(&root));
        match (names, &manifest) {
            // Prefer a continuous backup over a single backup that a release before 0.3.0 may have put beside it.
            (Ok(names), _) if !names.is_empty() => {
                let histories = series::survey(&root, &keys.all).await?;
                if !histories.is_empty() {
                    let chosen =
                        history::choose(&histories, self.history.as_ref(), self.until.unwrap_or(LATEST), &keys);
                    let history = &histories[&chosen.await.with_context(|| text.to_owned())?];
                    let mut source = Box::pin(self.replay(text, history, &keys, scratch, config)).await?;
                    source.seen = histories.values().flat_map(|history| history::tips(history)).collect();
                    source.seen.sort_by_key(|(_, began_ms, _)| std::cmp::Reverse(*began_ms));
                    return Ok(source);
                }
            }
            (Ok(_), _) => {}
            // Tolerate a denied listing, because restoring a single backup must need only `s3:GetObject`.
            (Err(error), Ok(_)) if is_denied(&error) => {
                complain(&format!(
                    "warning: {text} may not be listed, so only its own {MANIFEST} is considered"
                ));
            }
            (Err(error), _) => {
                // The listing has failed. Try a read before returning that error, because a read's error identifies a
                // missing bucket or permission better than a listing's.
                root.read(MANIFEST).await?;
                return Err(error);
            }
        }
        let manifest = manifest?;
        if let Some(wanted) = self.history.as_ref().filter(|wanted| **wanted != manifest.cluster) {
            let text = format!("{text} is a backup of cluster {}, not of {wanted:?}", manifest.cluster);
            return Err(CliError::new(Exit::NotFound, text).into());
        }
        if manifest.details.ended_ms.is_some() {
            let history = [Series::inspect(root, &keys.all).await?];
            Box::pin(self.replay(text, &history, &keys, scratch, config)).await
        } else if self.is_latest() {
            Source::unlock(root, manifest, &keys)
        } else {
            Err(usage(format!(
                "{text} is not a continuous backup, so --until cannot choose a time"
            )))
        }
    }

    /// Loads the latest base snapshot in `history` that ended by the restore point, and replays its log up to that
    /// point.
    async fn replay(
        &self,
        text: &str,
        history: &[Series],
        keys: &Keys,
        scratch: &Path,
        config: &Config,
    ) -> anyhow::Result<Source> {
        let (until_ms, mut earliest_ms) = (self.until.unwrap_or(LATEST), None);
        for (index, series) in history.iter().enumerate() {
            let path = &series.location.text;
            let older = |error: anyhow::Error| match history[index + 1..].iter().find(|older| older.manifest.is_some())
            {
                // Suggest restoring from an older snapshot only if this one is damaged, and not if a request to the
                // backup store has failed.
                Some(older) if !error.is::<CliError>() => CliError::new(Exit::Failed, format!("{path}: {error:#}"))
                    .next(format!(
                        "the last whole point before it is the end of {}: use that location",
                        older.location.text
                    ))
                    .into(),
                _ => error.context(path.clone()),
            };
            let manifest = match series.manifest.clone() {
                Some(manifest) => manifest,
                None if series.finished_ms.is_none() || series.start.began_ms > until_ms => continue,
                None => series.location.manifest().await.map_err(older)?,
            };
            if manifest.details.ended_ms > Some(until_ms) {
                earliest_ms = manifest.details.ended_ms;
                continue;
            }
            let mut source = Source::unlock(series.location.clone(), manifest, keys)?;
            std::fs::create_dir_all(scratch).with_context(|| format!("cannot create {}", scratch.display()))?;
            let directory = TempDir::with_prefix_in(Restoring::SCRATCH_PREFIX, scratch)?;
            let mut replaying = Replaying::begin(directory.path(), config)?;
            let add = async |part: BackupPart| {
                source
                    .positions
                    .extend(part.from.is_empty().then_some(part.head.log_index));
                Ok(replaying.add(part)?)
            };
            read_parts(&source.location, &source.manifest, add)
                .await
                .map_err(older)?;
            let end_ms = source.replay(&mut replaying, series.length, until_ms).await?;
            for newer in history[..index].iter().rev() {
                if self.is_latest() && goes_further(newer, series, end_ms) {
                    let text = format!(
                        "{}/{MANIFEST} is missing: the newest base is unfinished or lost",
                        newer.location.text
                    );
                    return Err(offer(text, end_ms));
                }
                source.later.push((newer.location.clone(), 1..=newer.length));
            }
            source.replayed = Some((replaying, directory));
            return Ok(source);
        }
        let why = earliest_ms.map_or_else(
            || format!("none of its bases has a {MANIFEST}"),
            |at_ms| format!("its earliest point is --until {}", rfc3339_ms(at_ms)),
        );
        Err(CliError::new(Exit::NotFound, format!("{text} cannot be restored to that time: {why}")).into())
    }
}

/// Whether restoring `replayed` as the latest state could lose data. Both arguments are series (a full snapshot and its
/// log). `unfinished` is newer but lacks its snapshot, so it cannot be restored. Returns true if it shows that the
/// cluster kept running well after the log of `replayed` ended at `end_ms`.
fn goes_further(unfinished: &Series, replayed: &Series, end_ms: u64) -> bool {
    let at_ms = unfinished.end.map_or(unfinished.start.began_ms, |end| end.at_ms);
    let is_ahead = unfinished.reach() > replayed.reach() || unfinished.end.is_none() && at_ms > end_ms;
    // Ignore it if `unfinished` is only slightly ahead, because a running `xcron backup follow` appends to both logs
    // while they are being read.
    is_ahead && at_ms.abs_diff(end_ms) > SHORTFALL_MS_MAX
}

impl Source {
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

    /// Applies the backup's log files in order, and stops before the first one that ends after `until_ms`. Returns the
    /// time reached.
    async fn replay(&mut self, replaying: &mut Replaying, length: u64, until_ms: u64) -> anyhow::Result<u64> {
        let Self {
            location,
            manifest,
            positions,
            later,
            ..
        } = self;
        let (mut link, mut end_ms, mut applied) = (ChainLink::default(), manifest.details.ended_ms.unwrap_or(0), 0);
        let (mut objects, progress) = (
            stream::iter(1..=length)
                .map(|number| location.log_object(number))
                .buffered(REQUESTS_AT_ONCE),
            ProgressBar::new(length),
        );
        let mut next_ms = None;
        while let Some(object) = objects.next().await {
            progress.inc(1);
            let broken = |why: anyhow::Error| {
                offer(
                    format!("{}/{}: {why:#}", location.text, log_name(progress.position())),
                    end_ms,
                )
            };
            let object = match object.and_then(|object| {
                ensure!(
                    object.previous == link && object.read.cluster == manifest.cluster,
                    "it does not follow the object before it"
                );
                Ok(object)
            }) {
                Err(_) if end_ms == until_ms => break,
                Err(error) if error.is::<CliError>() => {
                    return Err(error.context(format!("cannot read the log after {}", rfc3339_ms(end_ms))));
                }
                object => object.map_err(broken)?,
            };
            if object.read.ended_ms > until_ms {
                next_ms = Some(object.read.ended_ms);
                break;
            }
            replaying
                .replay_with(&object.read, None)
                .map_err(|error| broken(error.into()))?;
            applied += 1;
            for (position, slice) in positions.iter_mut().zip(&object.read.slices) {
                *position = slice.last().max(*position);
            }
            if object.read.is_whole() {
                manifest.began_at = rfc3339_ms(object.read.began_ms);
            }
            (link, end_ms, manifest.details.secrets) =
                (object.checksum, end_ms.max(object.read.ended_ms), object.read.secrets);
        }
        later.push((location.clone(), applied + 1..=length));
        let is_short = next_ms.is_none() || instant_ms(&manifest.began_at).unwrap_or(0) + SHORTFALL_MS_MAX < until_ms;
        if is_short && until_ms != LATEST && until_ms != end_ms {
            let next = next_ms.map_or_else(
                || format!("it ends with {}", log_name(length)),
                |at_ms| format!("the next one is {}", rfc3339_ms(at_ms)),
            );
            return Err(offer(
                format!("{} has no point at {}: {next}", location.text, rfc3339_ms(until_ms)),
                end_ms,
            ));
        }
        Ok(end_ms)
    }

    /// Passes the log entries after the restore point to `take`, in order and without duplicates. A gap is an error.
    pub(crate) async fn read_later(
        &self,
        mut take: impl AsyncFnMut(LogRead) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut positions = self.positions.clone();
        for (location, numbers) in &self.later {
            let objects = stream::iter(numbers.clone()).map(|number| location.log_object(number));
            let mut objects = objects.buffered(REQUESTS_AT_ONCE);
            while let Some(object) = objects.next().await {
                let unreadable = || {
                    format!(
                        "cannot read a log object of {}; is its key in --key-file?",
                        location.text
                    )
                };
                let mut read = object.with_context(unreadable)?.read;
                for (position, slice) in positions.iter_mut().zip(&mut read.slices) {
                    let gap = || format!("the backup has a gap before {}", rfc3339_ms(read.began_ms));
                    let known = usize::try_from(position.checked_sub(slice.after).with_context(gap)?)?;
                    slice.digest = slice.digest.filter(|_| known <= slice.entries.len());
                    slice.entries.drain(..known.min(slice.entries.len()));
                    slice.after = *position;
                    *position = slice.last();
                }
                take(read).await?;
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

pub(super) async fn read_parts(
    location: &Location,
    manifest: &Manifest,
    mut take: impl AsyncFnMut(BackupPart) -> anyhow::Result<()>,
) -> anyhow::Result<Inventory> {
    const UNUSABLE: &str = "the backup cannot be used";
    let (mut check, progress) = (BackupCheck::default(), ProgressBar::new(manifest.parts.len() as u64));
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
        take(part).await?;
        progress.inc(1);
    }
    let found = check.finish().context(UNUSABLE)?;
    ensure!(
        manifest.describes(found),
        "{UNUSABLE}: its parts do not match manifest.json"
    );
    Ok(found)
}
