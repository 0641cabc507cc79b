//! Replays the log of a continuous backup on top of its snapshot, in a temporary store.

use std::path::Path;

use anyhow::{Context, ensure};
use futures_util::{StreamExt, stream};
use indicatif::ProgressBar;
use tempfile::TempDir;

use crate::backup::source::{ErrorWording, LATEST, OpenedBackup, SHORTFALL_MS_MAX, is_damage};
use xcron_backup::location::{Location, REQUESTS_AT_ONCE, log_name};
use xcron_backup::manifest::Manifest;
use xcron_core::backup::log::{ChainLink, LogObject, LogRead};
use xcron_server::config::Config;
use xcron_server::node::{Replaying, Restoring};
use xcron_types::instant::{instant_ms, rfc3339_ms};

/// A task store in a temporary directory, which is deleted when this is dropped.
pub(super) struct ScratchStore {
    pub(super) store: Replaying,
    /// Comes after `store`, so that the store is closed before its files are deleted.
    _directory: TempDir,
}

impl ScratchStore {
    /// Creates an empty store in a new subdirectory of `parent`.
    pub(super) fn create_in(parent: &Path, config: &Config) -> anyhow::Result<Self> {
        std::fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
        let directory = TempDir::with_prefix_in(Restoring::SCRATCH_PREFIX, parent)?;
        let store = Replaying::begin(directory.path(), config)?;
        Ok(Self {
            store,
            _directory: directory,
        })
    }
}

impl OpenedBackup {
    /// Applies the log files 1 to `file_count` to `store`, and stops before the first one that ends after `until_ms`.
    /// Returns the time that the store has reached.
    ///
    /// Also updates the manifest to describe the new state, and records the remaining files in `unreplayed_logs`.
    ///
    /// `wording` adapts the error messages to the command that the user ran.
    pub(super) async fn replay_log(
        &mut self,
        store: &mut Replaying,
        file_count: u64,
        until_ms: u64,
        wording: ErrorWording,
    ) -> anyhow::Result<u64> {
        // The replay borrows this backup's manifest, and updates it as it applies the files.
        let mut replay = LogReplay::new(self, store, until_ms, wording);
        let stop = replay.apply_files(file_count).await?;
        // Fail if the log ends before `until_ms`, or if the state reached is too much older than that.
        replay.check_stopped_close_enough(stop)?;

        let reached_ms = replay.reached_ms;
        let remaining_files = replay.next_file_number..=file_count;
        self.unreplayed_logs.push((self.location.clone(), remaining_files));
        Ok(reached_ms)
    }
}

/// Why the replay of a log has stopped.
#[derive(Clone, Copy)]
enum ReplayStop {
    AtRequestedTime,
    EndOfLog { last_file: u64 },
    NextFileTooLate { ended_ms: u64 },
}

/// The content of one log file.
struct LogFile {
    batch: LogRead,
    checksum: ChainLink,
}

/// The state of a replay that applies one log file after another to `store`.
struct LogReplay<'a> {
    location: &'a Location,
    manifest: &'a mut Manifest,
    last_log_indexes: &'a mut Vec<u64>,
    store: &'a mut Replaying,
    /// The time that the user has requested.
    until_ms: u64,
    wording: ErrorWording,
    next_file_number: u64,
    /// The checksum of the last applied file. All zeros before the first.
    previous_checksum: ChainLink,
    /// The time whose state `store` holds.
    reached_ms: u64,
}

impl<'a> LogReplay<'a> {
    /// Starts at the first log file. `store` must hold the snapshot of `backup` already.
    fn new(backup: &'a mut OpenedBackup, store: &'a mut Replaying, until_ms: u64, wording: ErrorWording) -> Self {
        let snapshot_end_ms = backup.manifest.details.ended_ms.unwrap_or(0);
        Self {
            location: &backup.location,
            manifest: &mut backup.manifest,
            last_log_indexes: &mut backup.last_log_indexes,
            store,
            until_ms,
            wording,
            next_file_number: 1,
            previous_checksum: ChainLink::default(),
            reached_ms: snapshot_end_ms,
        }
    }

    /// Downloads and applies the log files 1 to `file_count`, up to the requested time. Returns why it has stopped.
    async fn apply_files(&mut self, file_count: u64) -> anyhow::Result<ReplayStop> {
        let location = self.location;
        let mut downloads = stream::iter(1..=file_count)
            .map(|number| location.log_object(number))
            .buffered(REQUESTS_AT_ONCE);
        let progress = ProgressBar::new(file_count);

        while let Some(download) = downloads.next().await {
            progress.inc(1);
            let file = match download.and_then(|object| self.check_continues_log(object)) {
                Ok(file) => file,
                // The file is unreadable, or does not follow the previous one. That does not matter if the store is
                // already exactly at the requested time.
                Err(_) if self.reached_ms == self.until_ms => return Ok(ReplayStop::AtRequestedTime),
                Err(error) => return Err(self.unreadable_file_error(error)),
            };

            let ended_ms = file.batch.ended_ms;
            if ended_ms > self.until_ms {
                return Ok(ReplayStop::NextFileTooLate { ended_ms });
            }
            self.apply_file(file)?;
        }
        Ok(ReplayStop::EndOfLog { last_file: file_count })
    }

    /// Checks that a downloaded log file is the next one of this cluster, and returns its content. Each file has the
    /// checksum of the one before it, which reveals a missing or foreign file.
    fn check_continues_log(&self, object: LogObject) -> anyhow::Result<LogFile> {
        let batch = object.read;
        ensure!(
            object.previous == self.previous_checksum && batch.cluster == self.manifest.cluster,
            "it does not follow the object before it"
        );
        Ok(LogFile {
            batch,
            checksum: object.checksum,
        })
    }

    /// Applies the log entries in `file` to the store, and advances the replay past that file.
    fn apply_file(&mut self, file: LogFile) -> anyhow::Result<()> {
        let on_delete = None;
        if let Err(error) = self.store.replay_with(&file.batch, on_delete) {
            return Err(self.damaged_file_error(&anyhow::Error::from(error)));
        }

        self.next_file_number += 1;
        self.previous_checksum = file.checksum;
        self.reached_ms = self.reached_ms.max(file.batch.ended_ms);
        record_replayed_batch(file.batch, self.manifest, self.last_log_indexes);
        Ok(())
    }

    /// Fails if the replay has stopped too early to count as a restore of the requested time.
    ///
    /// A log file is applied whole or not at all, so only the end of a file is a "point" that can be restored. Stopping
    /// up to [`SHORTFALL_MS_MAX`] early is accepted if the next file ends after the requested time.
    fn check_stopped_close_enough(&self, stop: ReplayStop) -> anyhow::Result<()> {
        // `LATEST` means that no particular time was requested, so the end of the log is always acceptable.
        if self.until_ms == LATEST || self.until_ms == self.reached_ms {
            return Ok(());
        }

        // The error names the next point that could be restored, or else the log's last file.
        let reason = match stop {
            ReplayStop::AtRequestedTime => return Ok(()),
            ReplayStop::NextFileTooLate { .. } if self.is_shortfall_acceptable() => return Ok(()),
            ReplayStop::NextFileTooLate { ended_ms } => format!("the next one is {}", rfc3339_ms(ended_ms)),
            ReplayStop::EndOfLog { last_file } => format!("it ends with {}", log_name(last_file)),
        };

        let path = &self.location.text;
        let text = format!("{path} has no point at {}: {reason}", rfc3339_ms(self.until_ms));
        Err(self.wording.error_suggesting_time(text, self.reached_ms))
    }

    /// Whether the store has all writes up to [`SHORTFALL_MS_MAX`] before the requested time.
    fn is_shortfall_acceptable(&self) -> bool {
        // A backup has every write that was acknowledged before its manifest's `began_at`.
        let complete_until_ms = instant_ms(&self.manifest.began_at).unwrap_or(0);
        self.until_ms <= complete_until_ms + SHORTFALL_MS_MAX
    }

    /// The error for a failure to read the next log file, because it is damaged or because the request has failed.
    fn unreadable_file_error(&self, cause: anyhow::Error) -> anyhow::Error {
        if is_damage(&cause) {
            return self.damaged_file_error(&cause);
        }
        cause.context(format!("cannot read the log after {}", rfc3339_ms(self.reached_ms)))
    }

    /// The error for a damaged next log file. It suggests restoring to the time that the replay has reached.
    fn damaged_file_error(&self, cause: &anyhow::Error) -> anyhow::Error {
        let text = format!("{}/{}: {cause:#}", self.location.text, log_name(self.next_file_number));
        self.wording.error_suggesting_time(text, self.reached_ms)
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
