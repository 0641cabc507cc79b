//! A replica's part in verifying that all replicas of a Raft group are intact and equal: it checks its rows at an
//! agreed position of the log, and acts on the leader's verdict.
//!
//! The position is the next blank log entry. The leader appends one once it has asked the replicas to wait for it, so
//! the log needs no new kind of entry. `verify.rs` is the leader's part. See
//! doc/design/storage.md#replica-verification.
//!
//! A replica is *damaged* if it fails its check while some voter passes, or differs from a majority of voters. It
//! stops serving and installs a snapshot, but keeps its vote and log. Any other mismatch is *disputed*, and only
//! reported. Stopping would halt intact tasks, with no good copy to repair from.
//!
//! A group waits for a lost leader if only a damaged replica has its last entries.
//!
//! Rejected:
//!
//! - A running digest of all tables: every delete would read the task and its history, and data would need conversion.
//! - A special operation instead of a blank entry: every restart would repeat the check.
//! - Removing and re-adding the replica: the group would lack a vote during the snapshot.

use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::raft::checks::{Check, Progress};
use crate::raft::group::{Group, Shared};
use crate::raft::groups::Groups;
use crate::raft::records::LogId;
use crate::raft::replica::Replica;
use crate::raft::wire::{CheckPace, RaftAnswer};
use xcron_core::release::RELEASE;
use xcron_core::verify::{Checked, Integrity};
use xcron_storage::store::snapshot::Chunks;
use xcron_storage::store::{Snapshot, StoreError};
use xcron_types::id::GroupId;

/// How long a replica may take to apply the log up to the entry at which its rows are checked.
const POSITION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a request for a check's result waits. If the check is still running then, the response gives its progress
/// instead.
const RESULT_WAIT: Duration = Duration::from_secs(1);

impl CheckPace {
    /// Returns how long to sleep after a step that took `worked` and read `bytes`, so that checks stay within their CPU
    /// and I/O budgets.
    fn pause(self, worked: Duration, bytes: u64) -> Duration {
        let (parts_of_core, bytes_per_ms) = match self {
            Self::Background => (50, 4 << 10),
            Self::OnDemand => (2, 128 << 10),
        };
        (worked * (parts_of_core - 1)).max(Duration::from_millis(bytes / bytes_per_ms))
    }
}

impl Groups {
    /// Starts checking this replica's rows as of the first blank log entry after `after`. Cancels any earlier check of
    /// the group.
    pub(super) fn begin_check(&self, group: &Group, after: LogId, pace: CheckPace) -> RaftAnswer {
        if let Integrity::Damaged(cause) = group.integrity() {
            return RaftAnswer::Damaged(cause);
        }

        let (publish, progress) = watch::channel(Progress::Steps(0));
        let view = group.machine().view_at_blank(after.index);
        let task = tokio::spawn(check_snapshot(group.clone(), view, pace, publish)).abort_handle();
        let mut checks = self.0.checks.lock();
        checks.insert(group.id(), Check { after, progress, task });
        RaftAnswer::Checking(0)
    }

    /// Waits up to `RESULT_WAIT` for the integrity check of this node's replica. Returns its result, or its progress if
    /// it is still running.
    ///
    /// `started_after` identifies the check. It is the leader's last log entry at the time when it requested the check.
    pub(super) async fn check_result(&self, group: GroupId, started_after: LogId) -> Result<RaftAnswer, String> {
        let mut receiver = match self.0.checks.lock().get(&group) {
            Some(check) if check.after == started_after => check.progress.clone(),
            _ => return Err("unknown check on this replica".into()),
        };
        wait_briefly_for_result(&mut receiver).await?;

        let latest_progress = receiver.borrow();
        Ok(match &*latest_progress {
            Progress::Steps(steps) => RaftAnswer::Checking(*steps),
            Progress::Done(result) => RaftAnswer::Checked(result.clone()),
        })
    }
}

/// Waits until a check is done, or for at most `RESULT_WAIT`. Fails if the check has ended without a result.
async fn wait_briefly_for_result(receiver: &mut watch::Receiver<Progress>) -> Result<(), String> {
    let until_done = receiver.wait_for(|progress| matches!(progress, Progress::Done(_)));
    let Ok(wait_result) = timeout(RESULT_WAIT, until_done).await else {
        // The check is still running, which is no error.
        return Ok(());
    };

    // Waiting fails only if the task that runs the check has dropped its sender.
    wait_result
        .map(drop)
        .map_err(|_| "the check ended without a result".to_owned())
}

/// Checks the rows of a replica's snapshot at a limited `pace`. Publishes its progress, and at the end the digest of
/// the rows, which the leader compares with those of the other replicas.
async fn check_snapshot(
    group: Group,
    pending_snapshot: oneshot::Receiver<(Snapshot, LogId)>,
    pace: CheckPace,
    publish: watch::Sender<Progress>,
) {
    // The snapshot is taken when this replica reaches the log position at which all replicas check their rows.
    let Ok(Ok((snapshot, position))) = timeout(POSITION_TIMEOUT, pending_snapshot).await else {
        // The snapshot has not arrived in time, or never will.
        return;
    };
    let shared = &group.0.shared;
    let Some(checked_chunks) = check_all_chunks(shared, snapshot.chunks(), pace, &publish).await else {
        // A read has failed. That is already reported, and stops the node.
        return;
    };

    shared.parts.metrics.replica_checks.inc();
    publish.send_replace(Progress::Done(Checked {
        index: position.index,
        release: RELEASE,
        digest: checked_chunks.digest(),
        // This describes how the replica's own rows contradict each other, if they do.
        fault: checked_chunks.fault(),
    }));
}

/// Checks a snapshot chunk by chunk, pausing after each to keep to `pace`, and publishes the progress. Returns the
/// `reader`, which then has the digest of all rows. Returns `None` after a read error, which stops the node.
async fn check_all_chunks(
    shared: &Shared,
    mut reader: Chunks,
    pace: CheckPace,
    publish: &watch::Sender<Progress>,
) -> Option<Chunks> {
    // All checks at the same pace share one CPU and I/O budget. So they take turns, and a turn includes its pause.
    let turns = &shared.check_turns[pace as usize];

    for chunks_done in 1.. {
        let _turn = turns.lock().await;
        let step = check_next_chunk(shared, reader).await;
        reader = step.reader;

        match step.bytes_read {
            Ok(Some(bytes)) => sleep(pace.pause(step.work_time, bytes)).await,
            // No chunk is left.
            Ok(None) => break,
            Err(error) => {
                shared.parts.failure.report(error.to_string());
                return None;
            }
        }
        publish.send_replace(Progress::Steps(chunks_done));
    }
    Some(reader)
}

/// The result of checking one chunk of a snapshot.
struct CheckStep {
    /// The snapshot's reader, which the blocking thread has owned during the step.
    reader: Chunks,
    /// The size of the chunk, or `None` if no chunk was left.
    bytes_read: Result<Option<u64>, StoreError>,
    work_time: Duration,
}

/// Checks the next chunk of a snapshot on a blocking thread, and measures how long that takes.
async fn check_next_chunk(shared: &Shared, mut reader: Chunks) -> CheckStep {
    let clock = shared.parts.clock.clone();
    let check_chunk = move || {
        let began = clock.monotonic();
        // The reader checks and hashes every row that it passes, even one that it skips.
        let bytes_read = reader.skip_chunk();
        let work_time = clock.monotonic().saturating_sub(began);
        CheckStep {
            reader,
            bytes_read,
            work_time,
        }
    };

    let step = shared.parts.blocking.run(check_chunk).await;
    shared.parts.metrics.check_step.observe(step.work_time);
    step
}

impl Group {
    /// Returns whether verification has found this replica intact, damaged, or disputed (possibly damaged, and not
    /// repairable automatically).
    pub(crate) fn integrity(&self) -> Integrity {
        self.with(|replica| replica.integrity().clone())
    }

    /// Records and logs the result of a verification, and takes the replica out of service if it is damaged.
    pub(super) fn set_integrity(&self, integrity: Integrity) {
        let has_changed = self.with(|replica| replica.set_integrity(integrity.clone()));
        if !has_changed {
            return;
        }

        let group = self.id().0;
        let parts = self.parts();
        match integrity {
            Integrity::Intact => tracing::info!(group, "the replicas of this group are consistent again"),
            // Something is wrong, but no replica is known to be right, so this one stays in service.
            Integrity::Disputed(cause) => {
                parts.metrics.replica_faults.inc();
                tracing::error!(
                    group,
                    cause,
                    "a replica on this node may be damaged and cannot be repaired automatically; see \
                     doc/runbooks/replica-damaged.md"
                );
            }
            Integrity::Damaged(cause) => {
                parts.metrics.replica_faults.inc();
                tracing::error!(
                    group,
                    cause,
                    "a replica on this node is damaged and out of service until it receives a snapshot from the \
                     leader. Check this machine's disk and memory"
                );
                // Spawn a task, so that this finishes even if the leader's request is cancelled.
                tokio::spawn(self.clone().take_out_of_service(cause));
            }
        }
    }

    /// Stops applying log entries to a damaged replica, and marks it as damaged on disk so that this survives a
    /// restart. Only then may the repair begin.
    async fn take_out_of_service(self, cause: String) {
        let parts = self.parts();
        let store = self.store().clone();
        self.machine().close(&parts.blocking).await;

        let marked = async {
            parts.blocking.run(move || store.mark_damaged(&cause)).await?;
            Ok::<_, StoreError>(parts.kv.persist().await?)
        };
        match marked.await {
            Ok(()) => self.with(Replica::await_repair),
            Err(error) => parts.failure.report(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_background_check_takes_a_fiftieth_of_a_core_and_4_mb_a_second() {
        let ms = Duration::from_millis;
        assert_eq!(CheckPace::Background.pause(ms(2), 1), ms(98));
        assert_eq!(CheckPace::Background.pause(ms(2), 4_096_000), ms(1_000));
    }
}
