//! `xcron backup follow`: writes a full snapshot (a *base*), and then saves the log entries of all Raft groups as they
//! are applied.
//!
//! A base and its log form a *series*, which goes through three states:
//!
//! 1. Awaiting its snapshot: the log is saved while the base is written and verified. A failure discards the series.
//! 2. Restorable: the base is verified, and the log keeps growing.
//! 3. Closed: a newer series has become restorable, or this one has a gap or is damaged. It is pruned eventually.
//!
//! For example, while Tuesday's base is being written, new entries go to both Monday's and Tuesday's series, so every
//! point in time stays restorable. See doc/design/backups.md#continuous-backups.

mod open_series;

use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::timeout;

use crate::error::{BackupError, FailureKind};
use crate::follow::open_series::OpenSeries;
use crate::history::{directory_in, lineage_of};
use crate::key::{BackupKey, KeySource, PUBLIC_KEY_WARNING, pem_refusal};
use crate::location::Location;
use crate::manifest::{SERIES, SeriesStart};
use crate::output::notify;
use crate::problems::{Problems, Work};
use crate::rotation::{self, CONTINUOUS};
use crate::series::{self, BackupSeries, Histories, position_of};
use crate::{create, probe, verify};
use xcron_client::Client;
use xcron_core::backup::BackupPart;
use xcron_core::backup::log::{ChainLink, LogObject, LogRead};
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_types::backup::BackupLogRequest;
use xcron_types::id::GroupId;
use xcron_types::instant::rfc3339_ms;
use xcron_types::json::Timestamp;

const INTERVAL: Duration = Duration::from_secs(5);
const SNAPSHOT_INTERVAL_MS: u64 = 24 * 3_600_000;
/// Delay before a failed base snapshot is tried again.
const SNAPSHOT_RETRY_DELAY: Duration = Duration::from_mins(1);
/// How often `xcron backup follow` checks that no file of the backup that it is appending to has gone missing.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);

type BackgroundTask = JoinHandle<anyhow::Result<()>>;

struct Follower {
    client: Client,
    root: Location,
    keep: NonZeroUsize,
    /// The backup encryption keys. Each new series (a full snapshot and the log that follows it) is encrypted with the
    /// first key.
    keys: Vec<BackupKey>,
    forces_new_snapshot: bool,
    clock: SystemClock,
    problems: Problems,
    progress: Progress,
    /// Wakes the polling loop early, so that a failed base snapshot is reported at once.
    wake: Rc<Notify>,
}

#[derive(Default)]
struct Progress {
    /// The id of the cluster being backed up. Empty until `Follower::adopt_cluster` has checked that this cluster may
    /// write to the backup location.
    cluster: String,
    /// How far the cluster's Raft logs have got, as `(epoch, position)`. The epoch counts how often the log positions
    /// have gone backwards, as when disks are reset to a snapshot. The position is the sum of all Raft groups' log
    /// positions. The pair orders backups without relying on clocks; see [`SeriesStart`].
    epoch_and_position: (u64, u64),
    /// The latest batch of log entries that was saved to the backup. The next request to the cluster asks for the
    /// entries that follow it.
    last_batch: Option<LogRead>,
    saved_ms: Option<u64>,
    restorable: Option<OpenSeries>,
    /// The new series (a full snapshot and the log that follows it) whose snapshot is not finished yet, and the
    /// background task that writes the snapshot.
    awaiting_snapshot: Option<(OpenSeries, BackgroundTask)>,
    pruning: Option<BackgroundTask>,
    snapshot_failed_at: Option<Duration>,
    files_checked_at: Option<Duration>,
}

async fn read_log(client: &Client, request: &BackupLogRequest) -> anyhow::Result<LogRead> {
    Ok(LogRead::decode(&client.backup_log(request).await?)?)
}

/// Tells the cluster whether to expect a continuous backup from now on. While it expects one, the cluster reports a
/// problem if `xcron backup follow` is not running.
pub async fn expect(client: &Client, is_expected: bool) -> anyhow::Result<()> {
    // An empty request only fetches the cluster's id and time.
    let mut request = BackupLogRequest::default();
    let current = read_log(client, &request).await?;

    request.cluster = current.cluster;
    request.stop = !is_expected;
    request.saved_at = Some(Timestamp::from_millis(current.began_ms));
    read_log(client, &request).await?;
    Ok(())
}

/// Backs up the cluster continuously, and returns only on an error that retrying cannot fix. Killing the process at any
/// time is safe.
///
/// `keep` is the number of full snapshots to retain, each with the log that follows it. `forces_new_snapshot` starts
/// with a new snapshot instead of continuing the latest log.
pub async fn run(
    client: Client,
    location: &str,
    keep: NonZeroUsize,
    key_file: KeySource<'_>,
    forces_new_snapshot: bool,
) -> anyhow::Result<std::convert::Infallible> {
    let keys = key_file.read()?;
    let is_reloadable = key_file.is_reloadable();
    probe::warn_of_temporary_credentials(location);

    let mut follower = Follower {
        client,
        root: Location::create(location).await?,
        keep,
        keys,
        forces_new_snapshot,
        clock: SystemClock::default(),
        problems: Problems::default(),
        progress: Progress::default(),
        wake: Rc::default(),
    };

    loop {
        let next_poll = follower.clock.monotonic() + INTERVAL;

        // Read the key file again, so that a key can be rotated without a restart. The initial keys stay until `step`
        // has accepted the cluster, which includes checking those keys against the existing backups.
        if follower.progress.has_accepted_cluster() {
            let keys_or_error = if is_reloadable {
                key_file.read()
            } else {
                // A pipe cannot be read twice. The update is still needed, because it also warns of a guessable key.
                Ok(follower.keys.clone())
            };
            follower.update_keys_or_report(keys_or_error);
        }

        match read_log(&follower.client, &follower.progress.request()).await {
            Ok(batch) => {
                let has_more = Box::pin(follower.step(batch)).await?;
                if has_more {
                    continue;
                }
            }
            Err(error) if is_fatal(&error) => return Err(error),
            Err(error) => notify(&format!("warning: cannot read the cluster; retrying: {error:#}")),
        }

        // Sleep until the next poll. A failed snapshot ends the sleep early, so that it is reported at once.
        let delay = next_poll.saturating_sub(follower.clock.monotonic());
        let _ = timeout(delay, follower.wake.notified()).await;
    }
}

fn is_fatal(error: &anyhow::Error) -> bool {
    matches!(
        FailureKind::of(error),
        FailureKind::Unauthorised | FailureKind::NotFound | FailureKind::Usage | FailureKind::Conflict
    )
}

fn key_id(key: Option<&BackupKey>) -> Option<&String> {
    key.map(|key| &key.id)
}

async fn result_of(task: BackgroundTask) -> anyhow::Result<()> {
    task.await?
}

impl Follower {
    /// Switches to the keys just read from the key file. If the file is unusable, reports a problem and keeps the
    /// previous keys, so that the backup continues.
    fn update_keys_or_report(&mut self, keys: anyhow::Result<Vec<BackupKey>>) {
        if let Err(error) = keys.and_then(|keys| self.replace_keys(keys)) {
            let problem = format!("the previous key stays in use: {error:#}");
            self.problems.set(Work::Key, problem);
        } else if self.keys.first().is_some_and(|key| key.is_public) {
            self.problems.set(Work::Key, PUBLIC_KEY_WARNING.to_owned());
        } else {
            self.problems.clear(Work::Key);
        }
    }

    /// Replaces the keys, unless that would switch to a key that anybody can know.
    fn replace_keys(&mut self, keys: Vec<BackupKey>) -> anyhow::Result<()> {
        if let Some(key) = keys.first()
            && key.is_public
            && key_id(self.keys.first()) != Some(&key.id)
        {
            return Err(pem_refusal());
        }

        self.keys = keys;
        Ok(())
    }

    /// Saves a batch of log entries. If the batch is the first from its cluster, as at startup, checks instead that
    /// this cluster may write to the backup location. Returns whether the next batch should be fetched without a delay.
    async fn step(&mut self, batch: LogRead) -> anyhow::Result<bool> {
        let cluster = batch.cluster.clone();
        let mut has_more = false;

        if cluster == self.progress.cluster {
            // A group's slice has a digest only if it reaches the end of that group's log.
            has_more = batch
                .slices
                .iter()
                .any(|slice| slice.digest.is_none() && !slice.entries.is_empty());
            self.save(batch).await?;
        } else {
            match self.adopt_cluster(&batch).await {
                // `progress` now names this cluster. Discard the batch, and fetch the next at once: that request asks
                // for the entries after the end of the resumed backup, if there is one.
                Ok(()) => return Ok(true),
                Err(error) if is_fatal(&error) => return Err(error),
                Err(error) => {
                    let problem = format!("cannot check who owns the location; retrying: {error:#}");
                    self.problems.set(Work::Write, problem);
                }
            }
        }

        self.problems.publish(&self.client, &cluster).await;
        Ok(has_more)
    }

    /// Checks that the cluster that sent `batch` may write to the backup location, and that the encryption key is
    /// acceptable. If possible, resumes appending to that cluster's latest series (a full snapshot and the log that
    /// follows it).
    async fn adopt_cluster(&mut self, batch: &LogRead) -> anyhow::Result<()> {
        self.progress.end_series().await;
        self.progress = Progress::default();

        let histories = series::survey(&self.root, &self.keys).await?;
        self.check_owner(batch, &histories).await?;
        self.check_key(&histories)?;

        if let Some(history) = histories.get(&batch.cluster) {
            // The history is sorted latest first. A directory that a person has renamed is left alone.
            let resumable = history
                .iter()
                .find(|series| series.has_finished_snapshot() && series.has_generated_name());
            if let Some(series) = resumable {
                self.resume(series).await?;
            }

            // Remember the furthest log position that was ever saved, to notice if the cluster has gone backwards.
            self.progress.epoch_and_position = history.iter().map(BackupSeries::reach).max().unwrap_or_default();
        }

        self.progress.cluster.clone_from(&batch.cluster);
        Ok(())
    }

    /// Accepts a location that is empty, or has backups of the cluster that sent `batch` or of one that it was restored from.
    async fn check_owner(&self, batch: &LogRead, histories: &Histories) -> anyhow::Result<()> {
        let Some(owner) = histories.keys().next() else {
            return Ok(());
        };
        if histories.contains_key(&batch.cluster) {
            return Ok(());
        }

        // The cluster's replicated settings (the directory) record which clusters it was restored from.
        let bytes = self.client.backup_group(GroupId::DIRECTORY.0).await?;
        let directory = directory_in(&BackupPart::decode(&bytes)?)?;
        let ancestors = lineage_of(&directory, &batch.cluster, batch.began_ms, histories).ancestors;
        if ancestors.iter().any(|ancestor| histories.contains_key(ancestor)) {
            return Ok(());
        }

        let path = &self.root.text;
        let text = format!("{path} has the backup of another cluster, {owner}, and this one was not restored from it");
        let advice = "restore that backup, or choose another location";
        Err(BackupError::new(FailureKind::Conflict, text).next(advice).into())
    }

    /// Refuses a public key, unless the backup uses it already: an upgrade must not stop a running backup.
    fn check_key(&self, histories: &Histories) -> anyhow::Result<()> {
        let Some(key) = self.keys.first().filter(|key| key.is_public) else {
            return Ok(());
        };

        let mut all_series = histories.values().flatten();
        let is_in_use = all_series.any(|series| key_id(series.location.key.as_ref()) == Some(&key.id));
        if is_in_use { Ok(()) } else { Err(pem_refusal()) }
    }

    /// Continues an existing series (a full snapshot and the log that follows it) if that is safe. Otherwise does
    /// nothing, so that a new snapshot is taken.
    async fn resume(&mut self, series: &BackupSeries) -> anyhow::Result<()> {
        let location = &series.location;

        // Append to the existing backup only if it is encrypted exactly when this process has a key. In particular, a
        // process that was given a key must never write plain text.
        let encryption_matches = location.key.is_none() == self.keys.is_empty();
        if self.forces_new_snapshot || !encryption_matches {
            return Ok(());
        }

        // Each log file holds one batch of entries, and they are numbered from 1. The first names the release that
        // began the series, and a new file must link to the checksum of the last.
        let log_file_count = series.length;
        let Some(LogObject { read: first_batch, .. }) = location.intact_log_object(1).await? else {
            return Ok(());
        };
        let Some(last_file) = location.intact_log_object(log_file_count).await? else {
            return Ok(());
        };

        notify(&format!("continuing {}", location.text));
        self.progress.restorable = Some(OpenSeries {
            location: location.clone(),
            start: series.start.clone(),
            release: first_batch.release,
            log_file_count,
            last_checksum: last_file.checksum,
        });
        self.progress.last_batch = Some(last_file.read);
        Ok(())
    }

    /// Appends a batch of log entries to each open series (a full snapshot, or base, and the log that follows it).
    /// Before that, closes broken series, and begins a new one if it is due.
    async fn save(&mut self, batch: LogRead) -> anyhow::Result<()> {
        if let Some(last) = &self.progress.last_batch
            && !batch.continues(last)
        {
            notify("warning: the cluster no longer has the next entries, so the backup has a gap");
            self.progress.end_series().await;
        }

        match self.end_damaged_series().await {
            Ok(()) => self.problems.clear(Work::ReadBack),
            // A second process writes to the same backup, so this one must stop. Other errors may be temporary.
            Err(error) if FailureKind::of(&error) == FailureKind::Conflict => return Err(error),
            Err(error) => {
                let problem = format!("cannot read the backup back: {error:#}");
                self.problems.set(Work::ReadBack, problem);
            }
        }
        self.handle_finished_snapshot_and_pruning().await;

        // A series can begin only with a batch that reaches the end of every group's log.
        if batch.is_whole() {
            self.progress.advance_to(position_of(&batch));
            if self.needs_snapshot(&batch)
                && let Err(error) = self.begin_series(&batch).await
            {
                let problem = format!("cannot begin a base; retrying: {error:#}");
                self.problems.set(Work::Snapshot, problem);
            }
        }

        // While a new snapshot is being written, both series get the batch: only the old one can be restored so far.
        if let Some(series) = &mut self.progress.restorable {
            series.append(&batch, &self.client, &mut self.problems).await?;
        }
        if let Some((series, _)) = &mut self.progress.awaiting_snapshot {
            series.append(&batch, &self.client, &mut self.problems).await?;
        }

        if batch.is_whole() {
            self.progress.saved_ms = Some(batch.began_ms);
        }
        let has_open_series = self.progress.restorable.is_some() || self.progress.awaiting_snapshot.is_some();
        self.progress.last_batch = if has_open_series { Some(batch) } else { None };
        Ok(())
    }

    /// Whether a new full snapshot should be started now: there is none, or it is a day old, or the release or
    /// the encryption key has changed. After a failed snapshot, the next one waits for `SNAPSHOT_RETRY_DELAY`.
    fn needs_snapshot(&self, batch: &LogRead) -> bool {
        // Take one snapshot at a time, and none while old ones are being pruned, which could delete the new one too.
        if self.progress.awaiting_snapshot.is_some() || self.progress.pruning.is_some() {
            return false;
        }

        if let Some(series) = &self.progress.restorable {
            let cluster_now_ms = batch.began_ms;
            let is_recent = cluster_now_ms.abs_diff(series.start.began_ms) < SNAPSHOT_INTERVAL_MS;
            let was_upgraded = batch.release > series.release;
            let has_current_key = key_id(series.location.key.as_ref()) == key_id(self.keys.first());
            if is_recent && !was_upgraded && has_current_key {
                return false;
            }
        }

        self.is_due(self.progress.snapshot_failed_at, SNAPSHOT_RETRY_DELAY)
    }

    /// Whether work that was `last` done at that time, or never, is due again.
    fn is_due(&self, last: Option<Duration>, interval: Duration) -> bool {
        last.is_none_or(|last| self.clock.monotonic() >= last + interval)
    }

    /// Creates the directory of a new series: a log that starts with `first_batch`, and a full snapshot (the base),
    /// which is written in the background.
    async fn begin_series(&mut self, first_batch: &LogRead) -> anyhow::Result<()> {
        let mut location = self
            .root
            .child(&(rotation::name_at(first_batch.began_ms) + CONTINUOUS))?;
        location.key = self.keys.first().cloned();

        // Series are ordered by Raft log position, within an epoch that rises whenever positions go backwards.
        let (epoch, position) = self.progress.epoch_and_position;
        let start = SeriesStart {
            cluster: first_batch.cluster.clone(),
            epoch,
            position,
            began_ms: first_batch.began_ms,
        };
        location.put_new(SERIES, &start.encode()?.into()).await?;

        // A failure wakes the polling loop, so that it is reported at once.
        let saving = save_snapshot(self.client.clone(), location.clone(), start.clone());
        let wake = self.wake.clone();
        let snapshot_task = spawn_local(async move { saving.await.inspect_err(|_| wake.notify_one()) });

        let series = OpenSeries {
            location,
            start,
            release: first_batch.release,
            log_file_count: 0,
            // Each log file includes its predecessor's checksum, which is all zeros for the first.
            last_checksum: ChainLink::default(),
        };
        self.progress.awaiting_snapshot = Some((series, snapshot_task));
        Ok(())
    }

    /// Handles finished background tasks. When a new full snapshot is complete, it replaces the previous one as the
    /// backup that receives log entries, and the deletion of old backups starts.
    async fn handle_finished_snapshot_and_pruning(&mut self) {
        if let Some(pruning) = self.progress.pruning.take_if(|task| task.is_finished()) {
            match result_of(pruning).await {
                Ok(()) => self.problems.clear(Work::Prune),
                Err(error) => {
                    let problem = format!("old backups could not be removed: {error:#}");
                    self.problems.set(Work::Prune, problem);
                }
            }
        }

        if let Some((series, snapshot_task)) = self
            .progress
            .awaiting_snapshot
            .take_if(|(_, snapshot_task)| snapshot_task.is_finished())
        {
            match result_of(snapshot_task).await {
                Ok(()) => {
                    self.problems.clear(Work::Snapshot);
                    self.progress.pruning = Some(self.spawn_pruning(series.start.clone()));
                    self.progress.restorable = Some(series);
                }
                Err(error) => self.abandon_snapshot(series, &format!("{error:#}")),
            }
        }
    }

    fn spawn_pruning(&self, current: SeriesStart) -> BackgroundTask {
        let root = self.root.clone();
        let keys = self.keys.clone();
        let keep = self.keep;
        spawn_local(async move { series::prune(&root, &keys, &current, keep).await })
    }

    fn abandon_snapshot(&mut self, series: OpenSeries, reason: &str) {
        self.problems.set(
            Work::Snapshot,
            format!("the new base failed; retrying in a minute: {reason}"),
        );
        self.progress.snapshot_failed_at = Some(self.clock.monotonic());
        series.discard();
    }

    /// Stops appending to any series (a full snapshot, or base, and its log) whose files are missing or damaged, so
    /// that a new snapshot is taken. Reads back the last log file on every call, and lists all files once per
    /// `CHECK_INTERVAL`.
    ///
    /// Two series can be open at once: a new one whose snapshot is still being written, and the previous, restorable
    /// one.
    async fn end_damaged_series(&mut self) -> anyhow::Result<()> {
        if let Some((series, _)) = &self.progress.awaiting_snapshot
            && !series.is_last_log_file_intact().await?
            && let Some((series, snapshot_task)) = self.progress.awaiting_snapshot.take()
        {
            snapshot_task.abort();
            self.abandon_snapshot(series, "its log cannot be read back");
        }

        let Some(series) = &self.progress.restorable else {
            return Ok(());
        };
        let mut is_intact = series.is_last_log_file_intact().await?;
        if is_intact && self.is_due(self.progress.files_checked_at, CHECK_INTERVAL) {
            is_intact = !series.location.lacks_files(series.log_file_count).await?;
            self.progress.files_checked_at = Some(self.clock.monotonic());
        }

        if !is_intact {
            let path = &series.location.text;
            let problem = format!("files of {path} are missing or damaged; taking a new base");
            self.problems.set(Work::Snapshot, problem);
            self.progress.restorable = None;
        }
        Ok(())
    }
}

/// Writes the full snapshot that a continuous backup's log builds on, and verifies it by reading all of it back.
async fn save_snapshot(client: Client, location: Location, start: SeriesStart) -> anyhow::Result<()> {
    const UNREADABLE: &str = "it cannot be read back";

    let mut manifest = create::save_parts(&client, &location).await?;

    // An empty request fetches the cluster's id and its current time, which is when the snapshot ended.
    let end = read_log(&client, &BackupLogRequest::default()).await?;
    anyhow::ensure!(
        end.cluster == start.cluster,
        "another cluster responds at the same address"
    );
    manifest.began_at = rfc3339_ms(start.began_ms);
    manifest.details.ended_ms = Some(end.ended_ms);

    // The manifest makes the snapshot usable, so write it only after the parts are verified.
    verify::read_parts(&location, &manifest, async |_| Ok(()))
        .await
        .context(UNREADABLE)?;
    location.finish(&manifest).await?;
    location.manifest().await.context(UNREADABLE)?;

    // Tell the cluster that a backup has finished, for its metric of the last backup's time.
    create::record(&client).await;
    notify(&format!(
        "saved a base of {} tasks in {}",
        manifest.tasks, location.text
    ));
    Ok(())
}

impl Progress {
    fn has_accepted_cluster(&self) -> bool {
        !self.cluster.is_empty()
    }

    /// Stops appending log entries to any series (a full snapshot and its log). A series whose snapshot is still
    /// unfinished is deleted.
    async fn end_series(&mut self) {
        self.restorable = None;
        if let Some((series, snapshot_task)) = self.awaiting_snapshot.take() {
            snapshot_task.abort();
            if result_of(snapshot_task).await.is_err() {
                series.discard();
            }
        }
    }

    /// Records the cluster's latest log position. A position that has gone backwards starts a new epoch.
    fn advance_to(&mut self, position: u64) {
        let (mut epoch, previous_position) = self.epoch_and_position;
        if position < previous_position {
            epoch += 1;
        }
        self.epoch_and_position = (epoch, position);
    }

    fn request(&self) -> BackupLogRequest {
        let mut request = BackupLogRequest::default();
        request.cluster.clone_from(&self.cluster);
        request.positions = self.last_batch.as_ref().map(LogRead::positions).unwrap_or_default();
        request.saved_at = self.saved_ms.map(Timestamp::from_millis);
        request.restorable = self.restorable.is_some();
        request
    }
}
