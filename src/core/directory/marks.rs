//! The *marks* with which the directory (the replicated cluster settings) records backups, restores, freezes, its nodes
//! and revoked tokens.
//!
//! [`Marks`] has a field for each. In the log and on disk, a mark is the pause of a flow in a namespace that cannot
//! exist, because unlike a new section of the directory, that does not prevent a downgrade. Times are in milliseconds
//! since the Unix epoch.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::access::TokenDigest;
use crate::due::DueAttempt;
use crate::flow::{FlowLimits, FlowPause};
use crate::op::AttemptResult;

const PREFIX: &str = "xcron.internal/";
pub(super) const LAST_BACKUP: &str = "xcron.internal/last-backup";
pub(super) const FOLLOWED: &str = "xcron.internal/followed";
pub(super) const RESTORED: &str = "xcron.internal/restored";
pub(super) const FROZEN: &str = "xcron.internal/frozen";
pub(super) const LINEAGE: &str = "xcron.internal/lineage";
pub(super) const REHEARSAL: &str = "xcron.internal/rehearsal";
pub(super) const FOLLOWER_PROBLEM: &str = "xcron.internal/follower-problem";
pub(super) const FOLLOWER_NODE: &str = "xcron.internal/follower-node";
pub(super) const ROSTER: &str = "xcron.internal/roster";
pub(super) const REVOKED_TOKENS: &str = "xcron.internal/revoked-tokens";

/// Maximum length of each list in a [`Lineage`], because every node keeps the directory in memory.
const LINEAGE_MAX: usize = 64;

/// The facts that the directory records about the cluster itself. Only an edit changes them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    pub(super) last_backup_ms: Option<u64>,
    pub(super) followed: Option<Followed>,
    pub(super) follower_node: Option<String>,
    pub(super) follower_problem: Option<String>,
    pub(super) restored: Option<Restored>,
    pub(super) lineage: Lineage,
    pub(super) is_frozen: bool,
    pub(super) is_rehearsal: bool,
    /// JSON, whose form `cluster/admin/roster.rs` owns.
    pub(super) roster: Option<String>,
    pub(super) revoked_tokens: Vec<RevokedToken>,
    /// The entries from which the fields above are decoded. All replicas must store the same bytes, so each mark keeps
    /// its text, and so do the marks that this release does not know.
    stored: BTreeMap<String, FlowLimits>,
}

impl Marks {
    /// Whether the stored flow with this key is a mark.
    pub(crate) fn is_key(key: &str) -> bool {
        key.starts_with(PREFIX)
    }

    pub(crate) fn decode(stored: BTreeMap<String, FlowLimits>) -> Self {
        let pause = |key: &str| stored.get(key)?.pause.as_ref();

        Self {
            last_backup_ms: pause(LAST_BACKUP).map(|pause| pause.at_ms),
            followed: parse_note(pause(FOLLOWED)),
            follower_node: parse_note(pause(FOLLOWER_NODE)),
            follower_problem: parse_note(pause(FOLLOWER_PROBLEM)),
            restored: parse_note(pause(RESTORED)),
            lineage: parse_note(pause(LINEAGE)).unwrap_or_default(),
            is_frozen: stored.contains_key(FROZEN),
            is_rehearsal: stored.contains_key(REHEARSAL),
            roster: pause(ROSTER).map(|pause| pause.note.clone()),
            revoked_tokens: parse_note(pause(REVOKED_TOKENS)).unwrap_or_default(),
            stored,
        }
    }

    pub(crate) fn stored(&self) -> &BTreeMap<String, FlowLimits> {
        &self.stored
    }
}

fn parse_note<T: DeserializeOwned>(pause: Option<&FlowPause>) -> Option<T> {
    serde_json::from_str(&pause?.note).ok()
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RevokedToken {
    pub name: String,
    pub digest: TokenDigest,
    /// The token's namespace, or `default` if it was valid for all.
    pub namespace: String,
    /// When the token becomes like any unknown one, in milliseconds since the Unix epoch.
    pub forget_ms: u64,
}

/// The progress of the continuous backup (`xcron backup follow`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Followed {
    /// The backup has saved every log entry applied before this time.
    pub saved_ms: u64,
    /// The latest time to which the backup can be restored, which needs a complete base backup as well as the log.
    /// Until the first base is complete, the time at which the continuous backup began.
    pub restorable_ms: u64,
}

/// Describes the restore that created this cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    pub at_ms: u64,
    /// The times of the backup and of the restore, between which the old cluster may have sent runs. `None` if nothing
    /// can have happened in between.
    pub doubt_ms: Option<(u64, u64)>,
    /// Restored runs that should have started before this time are marked as failed without being sent.
    pub fail_before_ms: u64,
    /// The fingerprints of the old cluster's secret, if the backup has them.
    pub secrets: Vec<String>,
}

impl Restored {
    /// Returns the backup's time if the old cluster may have sent or deleted this run after the backup, otherwise
    /// `None`. `created_ms` is the task's creation time, and `is_once` is true for a one-shot task.
    pub fn marks(&self, created_ms: u64, is_once: bool, due_ms: u64) -> Option<u64> {
        let (from_ms, until_ms) = self.doubt_ms?;
        (created_ms < until_ms && (is_once || due_ms < until_ms)).then_some(from_ms)
    }

    /// Returns the result to record in place of `attempt`, if the restore from a backup forbids sending it. `None`
    /// means that it may be sent. `task_created_ms` is when the attempt's task was created.
    pub fn withholds(&self, task_created_ms: u64, at_most_once: bool, attempt: &DueAttempt) -> Option<AttemptResult> {
        // Sending the run again would break its guarantee.
        if at_most_once && self.old_cluster_may_have_sent(task_created_ms, run_time_ms(attempt)) {
            return Some(AttemptResult::Withheld);
        }

        // The restore has set a cutoff. Runs in the backup that should have started before it fail without being sent.
        let planned_start_ms = attempt.not_before_ms;
        if planned_start_ms < self.fail_before_ms && self.is_from_backup(task_created_ms, attempt) {
            return Some(AttemptResult::Failed);
        }

        None
    }

    /// Whether the run of `attempt` comes from the backup. It does not if its task was created after the restore, or if
    /// a client has requested the run since then.
    fn is_from_backup(&self, task_created_ms: u64, attempt: &DueAttempt) -> bool {
        let restored_ms = self.at_ms;
        let is_new_task = task_created_ms >= restored_ms;

        let is_requested_by_client = !attempt.fire.trigger.is_scheduled();
        let is_new_request = is_requested_by_client && run_time_ms(attempt) >= restored_ms;

        !is_new_task && !is_new_request
    }

    /// Whether the old cluster may have sent the run at `run_ms` between the backup and the restore.
    fn old_cluster_may_have_sent(&self, created_ms: u64, run_ms: u64) -> bool {
        self.doubt_ms
            .is_some_and(|(_, until_ms)| created_ms < until_ms && run_ms < until_ms)
    }
}

/// The time by which a run counts as before or after a restore. That is its due time, except for a backfill or manual
/// retry. Those are sent long after their due time, so their planned start counts instead.
fn run_time_ms(attempt: &DueAttempt) -> u64 {
    let is_backfill_or_manual_retry = attempt.fire.trigger.is_replay();
    if is_backfill_or_manual_retry {
        attempt.not_before_ms
    } else {
        attempt.fire.due_ms
    }
}

/// The clusters from which this cluster's data came, by restores and recoveries.
///
/// A backup location uses the lineage to refuse unrelated clusters, and to tell which history replaces which.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Lineage {
    /// The id of the cluster from which this data was last continuously backed up. Empty just after a restore.
    cluster: String,
    /// The ids of the earlier clusters, nearest first.
    pub ancestors: Vec<String>,
    /// When the data was taken over from the nearest ancestor cluster.
    pub since_ms: u64,
    /// How far each still open backup series (a full snapshot and the log that follows it) had got at the time of the
    /// restore: its cluster id, start time and number of log files. A later restore uses this to tell whether an old
    /// cluster has written more since.
    pub seen: Vec<(String, u64, u64)>,
    /// Whether the restore chose an earlier time, and so left out writes that the backup has.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_rewound: bool,
}

impl Lineage {
    /// Updates the lineage for `cluster`, which now holds the data. If another id was recorded, as before a recovery,
    /// that id becomes the nearest ancestor.
    #[must_use]
    pub fn held_by(mut self, cluster: &str, now_ms: u64) -> Self {
        let previous = std::mem::replace(&mut self.cluster, cluster.to_owned());
        if !previous.is_empty() && previous != cluster {
            self.ancestors.insert(0, previous);
            self.ancestors.truncate(LINEAGE_MAX);
            self.since_ms = now_ms;
        }
        self
    }

    /// The lineage of a new cluster that is restored from a backup of `source`.
    #[must_use]
    pub fn restored_from(self, source: &str, seen: &[(String, u64, u64)], now_ms: u64) -> Self {
        Self {
            seen: seen.iter().take(LINEAGE_MAX).cloned().collect(),
            ..self.held_by(source, now_ms).held_by("", now_ms)
        }
    }
}
