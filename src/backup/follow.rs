//! `xcron backup follow`: writes a full snapshot (a *base*), and then saves the log entries of all Raft groups as they
//! are applied.
//!
//! A base and its log form a *series*, which goes through three states:
//!
//! 1. Awaiting its snapshot: the log is saved while the base is written and verified. A failure discards the series.
//! 2. Active: the base is verified, so the series can be restored. Its log keeps growing.
//! 3. Closed: a newer series has become active, or this one has a gap or is damaged. It is pruned eventually.
//!
//! For example, while Tuesday's base is being written, new entries go to both Monday's and Tuesday's series, so every
//! point in time stays restorable. See doc/design/backups.md#continuous-backups.

mod keys;
mod open_series;
mod progress;
mod snapshot;

use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::timeout;

use crate::error::{BackupError, FailureKind};
use crate::follow::keys::key_id;
use crate::follow::open_series::OpenSeries;
use crate::follow::progress::{PendingSeries, Progress};
use crate::follow::snapshot::save_snapshot;
use crate::history::{directory_in, lineage_of};
use crate::key::{BackupKey, KeySource};
use crate::location::Location;
use crate::manifest::{SERIES, SeriesStart};
use crate::output::notify;
use crate::probe;
use crate::problems::{Problems, Work};
use crate::rotation::{self, CONTINUOUS};
use crate::series::{self, BackupSeries, Histories, position_of};
use xcron_client::Client;
use xcron_core::backup::BackupPart;
use xcron_core::backup::log::LogRead;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_types::backup::BackupLogRequest;
use xcron_types::id::GroupId;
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
    snapshot_failure_signal: Rc<Notify>,
}

/// When to fetch the next batch of log entries.
#[derive(Clone, Copy)]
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
    if probe::has_temporary_credentials(location) {
        notify(&format!("warning: {}", probe::TEMPORARY_CREDENTIALS));
    }

    let root = Location::create(location).await?;
    let mut follower = Follower::new(client, root, keep, keys, forces_new_snapshot);

    loop {
        let interval_end = follower.clock.monotonic() + POLL_INTERVAL;

        // Pick up a rotated key, but only once the initial keys have been checked against the existing backups.
        if follower.progress.has_checked_existing_backups() {
            follower.refresh_keys(key_file, is_reloadable);
        }

        match follower.fetch_and_save_batch().await? {
            NextPoll::Immediately => {}
            NextPoll::AfterInterval => follower.sleep_until(interval_end).await,
        }
    }
}

/// Whether `batch` reaches the newest log entry of every Raft group.
fn reaches_end_of_log(batch: &LogRead) -> bool {
    batch.is_whole()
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

async fn result_of(task: BackgroundTask) -> anyhow::Result<()> {
    task.await?
}

impl Follower {
    fn new(
        client: Client,
        root: Location,
        keep: NonZeroUsize,
        keys: Vec<BackupKey>,
        forces_new_snapshot: bool,
    ) -> Self {
        Self {
            client,
            root,
            keep,
            keys,
            forces_new_snapshot,
            clock: SystemClock::default(),
            problems: Problems::default(),
            progress: Progress::default(),
            snapshot_failure_signal: Rc::default(),
        }
    }

    /// Fetches the next batch of log entries from the cluster, and saves it. Fails only if retrying cannot help.
    async fn fetch_and_save_batch(&mut self) -> anyhow::Result<NextPoll> {
        let batch = match read_log(&self.client, &self.progress.next_request()).await {
            Ok(batch) => batch,
            Err(error) if is_fatal(&error) => return Err(error),
            Err(error) => {
                notify(&format!("warning: cannot read the cluster; retrying: {error:#}"));
                return Ok(NextPoll::AfterInterval);
            }
        };

        // The futures are boxed to keep this function's own future small.
        if batch.cluster == self.progress.cluster {
            Box::pin(self.handle_batch(batch)).await
        } else {
            // This is the first batch after startup, or another cluster now responds at the same address.
            Box::pin(self.handle_new_cluster(&batch)).await
        }
    }

    /// Sleeps until the monotonic time `deadline`. Wakes early if a snapshot fails, so that this is reported at once.
    async fn sleep_until(&self, deadline: Duration) {
        let delay = deadline.saturating_sub(self.clock.monotonic());
        let _ = timeout(delay, self.snapshot_failure_signal.notified()).await;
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

        let backups_by_cluster = series::survey(&self.root, &self.keys).await?;
        self.check_may_use_location(batch, &backups_by_cluster).await?;
        self.check_key(&backups_by_cluster)?;

        if let Some(own_backups) = backups_by_cluster.get(&batch.cluster) {
            self.resume_latest_series(own_backups).await?;
            // Remember how far the backups reach in the cluster's log, to notice if that log has been rolled back.
            self.progress.load_log_position(own_backups);
        }

        self.progress.cluster.clone_from(&batch.cluster);
        Ok(())
    }

    /// Tries to continue the latest backup series (a snapshot and the log that follows it) that has a finished
    /// snapshot. `history` lists the cluster's series, latest first.
    async fn resume_latest_series(&mut self, history: &[BackupSeries]) -> anyhow::Result<()> {
        // Never append to a series whose directory a person has renamed.
        let latest = history
            .iter()
            .find(|series| series.has_finished_snapshot() && series.has_generated_name());

        match latest {
            Some(series) if self.may_append_to(series) => self.resume_if_intact(series).await,
            _ => Ok(()),
        }
    }

    /// Whether the options of this process allow continuing an existing backup series, instead of starting a new one.
    fn may_append_to(&self, series: &BackupSeries) -> bool {
        // A process that was given a key must never write plain text, and one without a key cannot encrypt.
        let is_series_encrypted = series.location.key.is_some();
        let wants_encryption = self.encryption_key().is_some();
        !self.forces_new_snapshot && is_series_encrypted == wants_encryption
    }

    /// Checks that the cluster that sent `batch` may write to the backup location. It may if the location is empty,
    /// already has backups of this cluster, or has backups of a cluster that this one was restored from.
    async fn check_may_use_location(&self, batch: &LogRead, series_by_cluster: &Histories) -> anyhow::Result<()> {
        // Any cluster in the location will do, because it is only named in the error. `None` means an empty location.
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

    /// Makes an existing backup series the active one, to which new log entries are appended. Does nothing if its first
    /// or last log file is unreadable, so that the follower begins a new series instead.
    async fn resume_if_intact(&mut self, series: &BackupSeries) -> anyhow::Result<()> {
        let location = &series.location;
        let log_file_count = series.length;

        // The first file tells which release the cluster ran when the series began. The last tells where to continue.
        let Some(first_file) = location.intact_log_file(1).await? else {
            return Ok(());
        };
        let Some(last_file) = location.intact_log_file(log_file_count).await? else {
            return Ok(());
        };

        notify(&format!("continuing {}", location.text));
        self.progress.active_series = Some(OpenSeries {
            location: location.clone(),
            start: series.start.clone(),
            release: first_file.batch.release,
            log_file_count,
            last_checksum: last_file.checksum,
        });
        self.progress.last_batch = Some(last_file.batch);
        Ok(())
    }

    /// Appends a batch of log entries to each open backup series (a snapshot and the log that follows it). Before that,
    /// closes any series that is broken, and begins a new one if a snapshot is due.
    async fn save(&mut self, batch: LogRead) -> anyhow::Result<()> {
        self.close_broken_series(&batch).await?;
        self.handle_finished_background_tasks().await;

        // Only a batch that leaves no entries to fetch shows where the cluster's log ends now. A new series records
        // that position as its start, so only such a batch can begin one.
        let is_caught_up = reaches_end_of_log(&batch);
        if is_caught_up {
            self.progress.record_log_position(position_of(&batch));
            self.begin_series_if_due(&batch).await;
        }

        self.append_to_open_series(&batch).await?;
        self.progress.advance_past(batch);
        Ok(())
    }

    /// Closes each open backup series that `batch` cannot extend, because of missing log entries or damaged files.
    async fn close_broken_series(&mut self, batch: &LogRead) -> anyhow::Result<()> {
        self.close_series_on_gap(batch).await;
        self.check_stored_files().await
    }

    async fn handle_finished_background_tasks(&mut self) {
        self.handle_finished_pruning().await;
        self.handle_finished_snapshot().await;
    }

    /// Writes `batch` to the log of the active backup series, and to that of a new series that still awaits its
    /// snapshot. Both need it, because only the active series can be restored until that snapshot is finished.
    async fn append_to_open_series(&mut self, batch: &LogRead) -> anyhow::Result<()> {
        if let Some(series) = &mut self.progress.active_series {
            series.append(batch, &self.client, &mut self.problems).await?;
        }
        if let Some(pending) = &mut self.progress.awaiting_snapshot {
            pending.series.append(batch, &self.client, &mut self.problems).await?;
        }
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

    /// Checks that the recent files of the backup can be read back, and stops writing to any series (a snapshot and its
    /// log) that is damaged.
    ///
    /// Fails only if a second process writes to the same backup. Other errors may be temporary, so they are only
    /// reported.
    async fn check_stored_files(&mut self) -> anyhow::Result<()> {
        // Up to two series are being written. The pending one cannot be restored until its snapshot is finished, so it
        // is deleted if damaged. The active one has a finished snapshot, so it is only closed.
        let mut result = self.abandon_pending_series_if_damaged().await;
        if result.is_ok() {
            result = self.close_active_series_if_damaged().await;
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

        if let Some(series) = &self.progress.active_series {
            let cluster_now_ms = batch.began_ms;
            // `abs_diff` also covers a series that seems to begin in the future, because the clock was set back.
            let is_recent = cluster_now_ms.abs_diff(series.start.began_ms) < SNAPSHOT_INTERVAL_MS;
            let was_upgraded = batch.release > series.release;
            let has_current_key = key_id(series.location.key.as_ref()) == key_id(self.encryption_key());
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

    /// Begins a new backup series, and starts writing its snapshot in the background. The caller then appends
    /// `first_batch` to the series' empty log.
    async fn begin_series(&mut self, first_batch: &LogRead) -> anyhow::Result<()> {
        let location = self.new_series_location(first_batch.began_ms)?;

        // Record where the series starts in the cluster's log, so that a restore can order series without using clocks.
        let start = self.progress.series_start(first_batch);
        location.put_new(SERIES, &start.encode()?.into()).await?;

        let snapshot_task = self.spawn_snapshot(location.clone(), start.clone());
        let series = OpenSeries::with_empty_log(location, start, first_batch.release);
        self.progress.awaiting_snapshot = Some(PendingSeries { series, snapshot_task });
        Ok(())
    }

    /// The subdirectory for a backup series that begins at `began_ms`. Its name is that time, followed by
    /// `-continuous`. Files in it are encrypted with the current key, if there is one.
    fn new_series_location(&self, began_ms: u64) -> anyhow::Result<Location> {
        let directory_name = rotation::name_at(began_ms) + CONTINUOUS;
        let mut location = self.root.child(&directory_name)?;
        location.key = self.encryption_key().cloned();
        Ok(location)
    }

    /// Writes a snapshot in the background. A failure wakes the polling loop, so that it is reported at once.
    fn spawn_snapshot(&self, location: Location, start: SeriesStart) -> BackgroundTask {
        let saving = save_snapshot(self.client.clone(), location, start);
        let failure_signal = self.snapshot_failure_signal.clone();
        spawn_local(async move { saving.await.inspect_err(|_| failure_signal.notify_one()) })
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
                self.progress.active_series = Some(series);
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

    /// Stops appending to the active backup series if its files are missing or damaged. A series is a full snapshot,
    /// which messages call its "base", and a log of later writes. The follower then starts a new series.
    ///
    /// Reads the last log file on every call. Once per `FILE_LISTING_INTERVAL`, also lists all files, and records the
    /// log's length for a restore to check.
    async fn close_active_series_if_damaged(&mut self) -> anyhow::Result<()> {
        let Some(series) = &self.progress.active_series else {
            return Ok(());
        };
        let mut is_intact = series.is_last_log_file_intact().await?;
        if is_intact && self.has_elapsed_since(self.progress.files_checked_at, FILE_LISTING_INTERVAL) {
            let has_missing_files = series.location.lacks_files(series.log_file_count).await?;
            is_intact = !has_missing_files;
            self.progress.files_checked_at = Some(self.clock.monotonic());
            if is_intact {
                series.location.record_log_length(series.log_file_count).await?;
            }
        }

        if !is_intact {
            let path = &series.location.text;
            let problem = format!("files of {path} are missing or damaged; taking a new base");
            self.problems.set(Work::Snapshot, problem);
            self.progress.active_series = None;
        }
        Ok(())
    }
}
