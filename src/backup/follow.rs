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
mod progress;

use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::timeout;

use crate::error::{BackupError, FailureKind};
use crate::follow::open_series::OpenSeries;
use crate::follow::progress::{PendingSeries, Progress};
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

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const SNAPSHOT_INTERVAL_MS: u64 = 24 * 3_600_000;
/// Delay before a failed base snapshot is tried again.
const SNAPSHOT_RETRY_DELAY: Duration = Duration::from_mins(1);
/// How often `xcron backup follow` checks that no file of the backup that it is appending to has gone missing.
const FILE_LISTING_INTERVAL: Duration = Duration::from_mins(1);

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
    snapshot_failure: Rc<Notify>,
}

/// When to fetch the next batch of log entries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NextPoll {
    Immediately,
    AfterInterval,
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
        snapshot_failure: Rc::default(),
    };

    loop {
        let next_poll_at = follower.clock.monotonic() + POLL_INTERVAL;

        // The keys must not change while `adopt_cluster` has yet to check them against the existing backups.
        if follower.progress.has_adopted_cluster() {
            follower.refresh_keys(key_file, is_reloadable);
        }

        let next_poll = match read_log(&follower.client, &follower.progress.next_request()).await {
            Ok(batch) if batch.cluster == follower.progress.cluster => Box::pin(follower.handle_batch(batch)).await?,
            // This is the first batch after startup, or another cluster now responds at the same address.
            Ok(batch) => Box::pin(follower.handle_new_cluster(&batch)).await?,
            Err(error) if is_fatal(&error) => return Err(error),
            Err(error) => {
                notify(&format!("warning: cannot read the cluster; retrying: {error:#}"));
                NextPoll::AfterInterval
            }
        };

        if next_poll == NextPoll::AfterInterval {
            // A failed snapshot ends the sleep early, so that it is reported at once.
            let delay = next_poll_at.saturating_sub(follower.clock.monotonic());
            let _ = timeout(delay, follower.snapshot_failure.notified()).await;
        }
    }
}

/// Whether the cluster has more log entries than fitted into `batch`.
fn has_more_entries(batch: &LogRead) -> bool {
    // The batch has one slice for each Raft group. A slice has a digest only if it reaches the end of the group's log.
    batch
        .slices
        .iter()
        .any(|slice| slice.digest.is_none() && !slice.entries.is_empty())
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
    /// Reads the key file again, so that a key can be rotated without a restart. If the file is unusable, reports a
    /// problem and keeps the previous keys. Also warns for as long as the key in use is one that anybody can guess.
    fn refresh_keys(&mut self, key_file: KeySource<'_>, is_reloadable: bool) {
        let keys = if is_reloadable {
            key_file.read()
        } else {
            // A pipe cannot be read twice.
            Ok(self.keys.clone())
        };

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

    /// Saves a batch of log entries, and then reports the backup's current problems to the cluster.
    async fn handle_batch(&mut self, batch: LogRead) -> anyhow::Result<NextPoll> {
        let cluster = batch.cluster.clone();
        let next_poll = if has_more_entries(&batch) {
            NextPoll::Immediately
        } else {
            NextPoll::AfterInterval
        };

        self.save(batch).await?;
        self.problems.publish(&self.client, &cluster).await;
        Ok(next_poll)
    }

    /// Tries to start backing up the cluster that sent `batch`. After a temporary failure, the next poll tries again.
    ///
    /// The batch itself is not saved, because it was requested before we knew where the cluster's existing backup ends.
    async fn handle_new_cluster(&mut self, batch: &LogRead) -> anyhow::Result<NextPoll> {
        match self.adopt_cluster(batch).await {
            Ok(()) => Ok(NextPoll::Immediately),
            Err(error) if is_fatal(&error) => Err(error),
            Err(error) => {
                let problem = format!("cannot check who owns the location; retrying: {error:#}");
                self.problems.set(Work::Write, problem);
                self.problems.publish(&self.client, &batch.cluster).await;
                Ok(NextPoll::AfterInterval)
            }
        }
    }

    /// Makes the cluster that sent `batch` the one that is backed up, and continues its existing backup if possible.
    /// Fails if the location belongs to an unrelated cluster, or if the encryption key is refused.
    async fn adopt_cluster(&mut self, batch: &LogRead) -> anyhow::Result<()> {
        // Forget the previous cluster, if there was one.
        self.progress.close_all_series().await;
        self.progress = Progress::default();

        let series_by_cluster = series::survey(&self.root, &self.keys).await?;
        self.check_may_use_location(batch, &series_by_cluster).await?;
        self.check_key(&series_by_cluster)?;

        if let Some(latest_first) = series_by_cluster.get(&batch.cluster) {
            // Never append to a series whose directory a person has renamed.
            let resumable = latest_first
                .iter()
                .find(|series| series.has_finished_snapshot() && series.has_generated_name());
            if let Some(series) = resumable {
                self.resume_if_possible(series).await?;
            }

            // Remember the furthest log position that was ever saved, to notice if the cluster's log was rolled back.
            let furthest_saved = latest_first.iter().map(BackupSeries::reach).max();
            self.progress.epoch_and_position = furthest_saved.unwrap_or_default();
        }

        self.progress.cluster.clone_from(&batch.cluster);
        Ok(())
    }

    /// Checks that the cluster that sent `batch` may write to the backup location. It may if the location is empty,
    /// already has backups of this cluster, or has backups of a cluster that this one was restored from.
    async fn check_may_use_location(&self, batch: &LogRead, series_by_cluster: &Histories) -> anyhow::Result<()> {
        let Some(other_cluster) = series_by_cluster.keys().next() else {
            return Ok(());
        };
        if series_by_cluster.contains_key(&batch.cluster) {
            return Ok(());
        }

        // Download the cluster's replicated settings, which record the clusters that it was restored from.
        let bytes = self.client.backup_group(GroupId::DIRECTORY.0).await?;
        let settings = directory_in(&BackupPart::decode(&bytes)?)?;
        let ancestors = lineage_of(&settings, &batch.cluster, batch.began_ms, series_by_cluster).ancestors;
        if ancestors
            .iter()
            .any(|ancestor| series_by_cluster.contains_key(ancestor))
        {
            return Ok(());
        }

        let path = &self.root.text;
        let text =
            format!("{path} has the backup of another cluster, {other_cluster}, and this one was not restored from it");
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

    /// Reopens an existing backup series, so that new log entries are appended to it. Leaves it closed if a new
    /// snapshot was requested, if its encryption does not match, or if its first or last log file is unreadable.
    async fn resume_if_possible(&mut self, series: &BackupSeries) -> anyhow::Result<()> {
        let location = &series.location;

        // A process that was given a key must never write plain text, and one without a key cannot encrypt.
        let is_series_encrypted = location.key.is_some();
        let wants_encryption = !self.keys.is_empty();
        if self.forces_new_snapshot || is_series_encrypted != wants_encryption {
            return Ok(());
        }

        // Log files are numbered from 1, and each holds one batch. The first records the cluster's release when the
        // series began. The last has the checksum that the next file must include.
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

    /// Appends a batch of log entries to each open backup series (a snapshot and the log that follows it). Before that,
    /// closes any series that is broken, and begins a new one if a snapshot is due.
    async fn save(&mut self, batch: LogRead) -> anyhow::Result<()> {
        self.close_series_on_gap(&batch).await;
        self.check_stored_files().await?;
        self.handle_finished_pruning().await;
        self.handle_finished_snapshot().await;

        let reaches_end_of_log = batch.is_whole();
        if reaches_end_of_log {
            self.progress.record_log_position(position_of(&batch));
            self.begin_series_if_due(&batch).await;
        }

        // Until a new series has its snapshot, only the old series can be restored, so both get the batch.
        if let Some(series) = &mut self.progress.restorable {
            series.append(&batch, &self.client, &mut self.problems).await?;
        }
        if let Some(pending) = &mut self.progress.awaiting_snapshot {
            pending.series.append(&batch, &self.client, &mut self.problems).await?;
        }

        if reaches_end_of_log {
            // No write that was acknowledged before this time is left to fetch.
            self.progress.saved_ms = Some(batch.began_ms);
        }
        let has_open_series = self.progress.restorable.is_some() || self.progress.awaiting_snapshot.is_some();
        self.progress.last_batch = if has_open_series { Some(batch) } else { None };
        Ok(())
    }

    /// Closes all open backup series if log entries are missing between the last saved batch and `batch`.
    async fn close_series_on_gap(&mut self, batch: &LogRead) {
        if let Some(last) = &self.progress.last_batch
            && !batch.continues(last)
        {
            notify("warning: the cluster no longer has the next entries, so the backup has a gap");
            self.progress.close_all_series().await;
        }
    }

    /// Checks the stored files of the open backup series, and closes any series that is damaged. Fails only if a second
    /// process writes to the same backup. Other errors may be temporary, so they are only reported.
    async fn check_stored_files(&mut self) -> anyhow::Result<()> {
        let mut result = self.abandon_pending_series_if_damaged().await;
        if result.is_ok() {
            result = self.close_restorable_series_if_damaged().await;
        }

        match result {
            Ok(()) => self.problems.clear(Work::ReadBack),
            Err(error) if FailureKind::of(&error) == FailureKind::Conflict => return Err(error),
            Err(error) => {
                let problem = format!("cannot read the backup back: {error:#}");
                self.problems.set(Work::ReadBack, problem);
            }
        }
        Ok(())
    }

    /// Begins a new backup series with `batch` if a snapshot is due. A failure is reported, and a later batch retries.
    async fn begin_series_if_due(&mut self, batch: &LogRead) {
        if self.needs_snapshot(batch)
            && let Err(error) = self.begin_series(batch).await
        {
            let problem = format!("cannot begin a base; retrying: {error:#}");
            self.problems.set(Work::Snapshot, problem);
        }
    }

    /// Whether to start a new full snapshot now. One is needed if there is none, if the current one is a day old, if
    /// the cluster was upgraded, or if the encryption key has changed.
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

        // A snapshot is needed. If the previous attempt failed, wait before trying again.
        self.has_elapsed_since(self.progress.snapshot_failed_at, SNAPSHOT_RETRY_DELAY)
    }

    /// Whether `interval` has passed since the monotonic time `last`. True if `last` is `None`.
    fn has_elapsed_since(&self, last: Option<Duration>, interval: Duration) -> bool {
        last.is_none_or(|last| self.clock.monotonic() >= last + interval)
    }

    /// Begins a new backup series: creates its directory, and starts writing its snapshot in the background. The caller
    /// then appends `first_batch` to the series' empty log.
    async fn begin_series(&mut self, first_batch: &LogRead) -> anyhow::Result<()> {
        let directory_name = rotation::name_at(first_batch.began_ms) + CONTINUOUS;
        let mut location = self.root.child(&directory_name)?;
        location.key = self.keys.first().cloned();

        // Write `series.json`. Its log position lets a restore order the series without trusting clocks. The epoch
        // counts how often the cluster's log was rolled back.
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
        let snapshot_failure = self.snapshot_failure.clone();
        let snapshot_task = spawn_local(async move { saving.await.inspect_err(|_| snapshot_failure.notify_one()) });

        let series = OpenSeries {
            location,
            start,
            release: first_batch.release,
            log_file_count: 0,
            // Each log file includes its predecessor's checksum, which is all zeros for the first.
            last_checksum: ChainLink::default(),
        };
        self.progress.awaiting_snapshot = Some(PendingSeries { series, snapshot_task });
        Ok(())
    }

    /// Reports the result of the background task that deletes old backups, if it has finished.
    async fn handle_finished_pruning(&mut self) {
        let Some(pruning) = self.progress.pruning.take_if(|task| task.is_finished()) else {
            return;
        };

        match result_of(pruning).await {
            Ok(()) => self.problems.clear(Work::Prune),
            Err(error) => {
                let problem = format!("old backups could not be removed: {error:#}");
                self.problems.set(Work::Prune, problem);
            }
        }
    }

    /// Handles the result of the background task that writes a snapshot, if it has finished. On success, the new backup
    /// series replaces the previous one, and the deletion of old backups starts.
    async fn handle_finished_snapshot(&mut self) {
        let finished = self
            .progress
            .awaiting_snapshot
            .take_if(|pending| pending.snapshot_task.is_finished());
        let Some(PendingSeries { series, snapshot_task }) = finished else {
            return;
        };

        match result_of(snapshot_task).await {
            Ok(()) => {
                self.problems.clear(Work::Snapshot);
                self.progress.pruning = Some(self.spawn_pruning(series.start.clone()));
                self.progress.restorable = Some(series);
            }
            Err(error) => self.abandon_snapshot(series, &format!("{error:#}")),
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

    /// Cancels the snapshot that is being written, and deletes its backup series, if the series' last log file is
    /// missing or damaged.
    async fn abandon_pending_series_if_damaged(&mut self) -> anyhow::Result<()> {
        let Some(pending) = &self.progress.awaiting_snapshot else {
            return Ok(());
        };
        if pending.series.is_last_log_file_intact().await? {
            return Ok(());
        }

        if let Some(damaged) = self.progress.awaiting_snapshot.take() {
            damaged.snapshot_task.abort();
            self.abandon_snapshot(damaged.series, "its log cannot be read back");
        }
        Ok(())
    }

    /// Stops appending to the current backup series if its files are missing or damaged, which causes a new snapshot.
    /// Reads the last log file on every call, but lists all files only once per `FILE_LISTING_INTERVAL`.
    async fn close_restorable_series_if_damaged(&mut self) -> anyhow::Result<()> {
        let Some(series) = &self.progress.restorable else {
            return Ok(());
        };
        let mut is_intact = series.is_last_log_file_intact().await?;
        if is_intact && self.has_elapsed_since(self.progress.files_checked_at, FILE_LISTING_INTERVAL) {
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

    // Writing the manifest (`finish`) makes the snapshot usable, so verify the parts before that. Afterwards, check
    // that the manifest can be read too.
    verify::read_parts(&location, &manifest, async |_| Ok(()))
        .await
        .context(UNREADABLE)?;
    location.finish(&manifest).await?;
    location.manifest().await.context(UNREADABLE)?;

    // Update the cluster's metric that shows when the last backup finished.
    create::record(&client).await;
    notify(&format!(
        "saved a base of {} tasks in {}",
        manifest.tasks, location.text
    ));
    Ok(())
}
