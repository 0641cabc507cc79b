//! The state of `xcron backup follow` for the cluster that it is backing up.

use std::time::Duration;

use crate::follow::open_series::OpenSeries;
use crate::follow::{BackgroundTask, result_of};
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
    /// How far the cluster's Raft logs have got, as `(epoch, position)`. The epoch counts how often the log positions
    /// have gone backwards, as when disks are reset to a snapshot. The position is the sum of all Raft groups' log
    /// positions. The pair orders backups without relying on clocks; see `SeriesStart`.
    pub(super) epoch_and_position: (u64, u64),
    /// The latest batch of log entries that was saved to the backup. The next request to the cluster asks for the
    /// entries that follow it.
    pub(super) last_batch: Option<LogRead>,
    pub(super) saved_ms: Option<u64>,
    /// The series whose snapshot is finished, and whose log is still being extended.
    pub(super) restorable: Option<OpenSeries>,
    pub(super) awaiting_snapshot: Option<PendingSeries>,
    pub(super) pruning: Option<BackgroundTask>,
    pub(super) snapshot_failed_at: Option<Duration>,
    pub(super) files_checked_at: Option<Duration>,
}

impl Progress {
    pub(super) fn has_adopted_cluster(&self) -> bool {
        !self.cluster.is_empty()
    }

    /// Stops appending log entries to any series (a full snapshot and its log). A series whose snapshot is still
    /// unfinished is deleted.
    pub(super) async fn close_all_series(&mut self) {
        self.restorable = None;
        if let Some(PendingSeries { series, snapshot_task }) = self.awaiting_snapshot.take() {
            snapshot_task.abort();
            if result_of(snapshot_task).await.is_err() {
                series.discard();
            }
        }
    }

    /// Records the cluster's latest log position. A position that has gone backwards starts a new epoch.
    pub(super) fn record_log_position(&mut self, position: u64) {
        let (mut epoch, previous_position) = self.epoch_and_position;
        if position < previous_position {
            epoch += 1;
        }
        self.epoch_and_position = (epoch, position);
    }

    /// Builds the request for the log entries after the last saved batch. It also reports how current the backup is.
    pub(super) fn next_request(&self) -> BackupLogRequest {
        let mut request = BackupLogRequest::default();
        request.cluster.clone_from(&self.cluster);
        request.positions = self.last_batch.as_ref().map(LogRead::positions).unwrap_or_default();
        request.saved_at = self.saved_ms.map(Timestamp::from_millis);
        request.restorable = self.restorable.is_some();
        request
    }
}
