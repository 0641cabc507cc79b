//! The state of `xcron backup follow` for the cluster that it is backing up.

use std::time::Duration;

use crate::follow::open_series::OpenSeries;
use crate::follow::{BackgroundTask, reaches_end_of_log, result_of};
use crate::manifest::SeriesStart;
use crate::series::BackupSeries;
use xcron_core::backup::log::LogRead;
use xcron_types::backup::BackupLogRequest;
use xcron_types::json::Timestamp;

/// A new backup series whose log is already being saved, while a background task still writes its snapshot.
pub(super) struct PendingSeries {
    pub(super) series: OpenSeries,
    pub(super) snapshot_task: BackgroundTask,
}

#[derive(Default)]
pub(super) struct Progress {
    /// The id of the cluster being backed up. Empty until `Follower::adopt_cluster` has checked that this cluster may
    /// write to the backup location.
    pub(super) cluster: String,
    /// How often the cluster's log position has gone backwards, as when disks are reset to a snapshot.
    epoch: u64,
    /// The sum of all Raft groups' log positions. Together with `epoch`, it orders backups without relying on clocks.
    log_position: u64,
    /// The latest batch of log entries that was saved to the backup. The next request to the cluster asks for the
    /// entries that follow it.
    pub(super) last_batch: Option<LogRead>,
    /// The backup has every write that was acknowledged before this time.
    saved_ms: Option<u64>,
    /// The series whose snapshot is finished, and whose log is still being extended.
    pub(super) active_series: Option<OpenSeries>,
    pub(super) awaiting_snapshot: Option<PendingSeries>,
    pub(super) pruning: Option<BackgroundTask>,
    pub(super) snapshot_failed_at: Option<Duration>,
    pub(super) files_checked_at: Option<Duration>,
}

impl Progress {
    pub(super) fn has_checked_existing_backups(&self) -> bool {
        !self.cluster.is_empty()
    }

    /// Stops appending log entries to any series (a full snapshot and its log). A series whose snapshot is still
    /// unfinished is deleted.
    pub(super) async fn close_all_series(&mut self) {
        self.active_series = None;
        if let Some(PendingSeries { series, snapshot_task }) = self.awaiting_snapshot.take() {
            snapshot_task.abort();
            if result_of(snapshot_task).await.is_err() {
                series.discard();
            }
        }
    }

    /// Loads the furthest log position that any of the cluster's backups has reached. If the cluster later reports a
    /// lower one, its log was rolled back.
    pub(super) fn load_log_position(&mut self, backups: &[BackupSeries]) {
        let furthest = backups.iter().map(BackupSeries::reach).max();
        (self.epoch, self.log_position) = furthest.unwrap_or_default();
    }

    /// Records the cluster's latest log position. A position that has gone backwards starts a new epoch.
    pub(super) fn record_log_position(&mut self, position: u64) {
        if position < self.log_position {
            self.epoch += 1;
        }
        self.log_position = position;
    }

    /// Describes the start of a backup series that begins at the current log position, with `first_batch`.
    pub(super) fn series_start(&self, first_batch: &LogRead) -> SeriesStart {
        SeriesStart {
            cluster: first_batch.cluster.clone(),
            epoch: self.epoch,
            position: self.log_position,
            began_ms: first_batch.began_ms,
        }
    }

    /// Records that `batch` has been handled, so that the next request asks for the log entries after it.
    pub(super) fn advance_past(&mut self, batch: LogRead) {
        if reaches_end_of_log(&batch) {
            // No write that was acknowledged before this time is left to fetch.
            self.saved_ms = Some(batch.began_ms);
        }

        // Without an open backup series, there is no log that the next batch has to continue.
        let has_open_series = self.active_series.is_some() || self.awaiting_snapshot.is_some();
        self.last_batch = if has_open_series { Some(batch) } else { None };
    }

    /// Builds the request for the log entries after the last saved batch. It also reports how current the backup is.
    pub(super) fn next_request(&self) -> BackupLogRequest {
        let mut request = BackupLogRequest::default();
        request.cluster.clone_from(&self.cluster);
        request.positions = self.last_batch.as_ref().map_or_default(LogRead::positions);
        request.saved_at = self.saved_ms.map(Timestamp::from_millis);
        request.restorable = self.active_series.is_some();
        request
    }
}
