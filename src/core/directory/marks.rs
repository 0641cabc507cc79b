//! The *marks* with which the directory (the replicated cluster settings) records backups, restores, freezes, its nodes
//! and revoked tokens.
//!
//! [`Marks`] has a field for each. In the log and on disk, a mark is the pause of a flow in a namespace that cannot
//! exist, because unlike a new section of the directory, that does not prevent a downgrade. Times are in milliseconds
//! since the Unix epoch.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::backup::{OTHER_SECRET, is_other_secret};
use crate::directory::{Directory, Edit, RevokedToken};
use crate::due::DueAttempt;
use crate::flow::{FlowLimits, FlowPause};
use crate::op::AttemptResult;
use xcron_types::cluster::ClusterProblem;
use xcron_types::instant::rfc3339_ms;

const PREFIX: &str = "xcron.internal/";
const LAST_BACKUP: &str = "xcron.internal/last-backup";
const FOLLOWED: &str = "xcron.internal/followed";
const RESTORED: &str = "xcron.internal/restored";
const FROZEN: &str = "xcron.internal/frozen";
const LINEAGE: &str = "xcron.internal/lineage";
const REHEARSAL: &str = "xcron.internal/rehearsal";
const FOLLOWER_PROBLEM: &str = "xcron.internal/follower-problem";
const FOLLOWER_NODE: &str = "xcron.internal/follower-node";
const ROSTER: &str = "xcron.internal/roster";
pub(super) const REVOKED_TOKENS: &str = "xcron.internal/revoked-tokens";

/// Maximum length of each list in a [`Lineage`], because every node keeps the directory in memory.
const LINEAGE_MAX: usize = 64;
const PROBLEM_CHARS_MAX: usize = 1_000;

/// The cluster's status reports a problem if the continuous backup lags by more than this.
const LAG_MS_MAX: u64 = 2 * 60_000;
/// For this long after a restore, a cluster secret that differs from the backup's is reported as a mistake rather than
/// accepted as a rotation.
const SECRET_WARNING_DURATION_MS: u64 = 24 * 3_600_000;

/// The facts that the directory records about the cluster itself. Only an [`Edit`] changes them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    last_backup_ms: Option<u64>,
    followed: Option<Followed>,
    follower_node: Option<String>,
    follower_problem: Option<String>,
    restored: Option<Restored>,
    lineage: Lineage,
    is_frozen: bool,
    is_rehearsal: bool,
    /// JSON, whose form `cluster/admin/roster.rs` owns.
    roster: Option<String>,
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

impl Edit {
    pub fn lineage(mark: &Lineage) -> Self {
        Self::mark(LINEAGE, Some(mark))
    }

    /// Returns the edit that makes the cluster a restore rehearsal: a trial restore that never sends callbacks or
    /// alerts. No edit undoes this.
    pub fn rehearsal() -> Self {
        Self::mark(REHEARSAL, Some(true))
    }

    /// Records the problem that the continuous backup process (`xcron backup follow`) reports, as one line. An empty
    /// text clears it.
    pub fn follower_problem(text: &str) -> Self {
        let line: String = text
            .replace(char::is_control, " ")
            .chars()
            .take(PROBLEM_CHARS_MAX)
            .collect();
        Self::mark(FOLLOWER_PROBLEM, Some(line).filter(|line| !line.is_empty()))
    }

    /// Records the id of the node through which the continuous backup reads.
    pub fn follower_node(id: &str) -> Self {
        Self::mark(FOLLOWER_NODE, Some(id))
    }

    /// Records that a backup was completed at this instant.
    pub fn backed_up(at_ms: u64) -> Self {
        let note = String::new();
        Self::PauseFlow(LAST_BACKUP.to_owned(), Some(FlowPause { at_ms, note }))
    }

    pub fn followed(mark: Option<Followed>) -> Self {
        Self::mark(FOLLOWED, mark)
    }

    pub fn restored(mark: &Restored) -> Self {
        Self::mark(RESTORED, Some(mark))
    }

    /// The edit that freezes the cluster, or unfreezes it if `request` is `None`. Storing the request's number makes
    /// every freeze raise the directory revision.
    pub fn frozen(request: Option<u64>) -> Self {
        Self::mark(FROZEN, request)
    }

    /// Stores the list of the cluster's nodes, whose form `cluster/admin/roster.rs` owns.
    pub fn roster(roster: &impl Serialize) -> Self {
        Self::mark(ROSTER, Some(roster))
    }

    pub(super) fn mark(key: &str, value: Option<impl Serialize>) -> Self {
        let note = value.map(|value| serde_json::to_string(&value).expect("plain structs always encode"));
        Self::PauseFlow(key.to_owned(), note.map(|note| FlowPause { at_ms: 0, note }))
    }

    /// Whether this edit is allowed while the cluster is frozen. Revoking a leaked token or removing a dead node cannot
    /// wait.
    pub fn passes_freeze(&self) -> bool {
        matches!(self, Self::RemoveToken(_) | Self::RemoveNode(_))
            || matches!(self, Self::PauseFlow(key, _) if Marks::is_key(key) && key != RESTORED)
    }
}

impl Directory {
    /// When the last backup was completed.
    pub fn last_backup_ms(&self) -> Option<u64> {
        self.marks.last_backup_ms
    }

    pub fn followed(&self) -> Option<Followed> {
        self.marks.followed
    }

    /// Whether the cluster has a continuous backup that last read through the node with this id.
    pub fn is_followed_through(&self, id: &str) -> bool {
        self.followed().is_some() && self.marks.follower_node.as_deref() == Some(id)
    }

    pub fn restored(&self) -> Option<&Restored> {
        self.marks.restored.as_ref()
    }

    pub fn lineage(&self) -> Lineage {
        self.marks.lineage.clone()
    }

    /// Whether the cluster is a restore rehearsal, which sends no callbacks or alerts and cannot be backed up.
    pub fn is_rehearsal(&self) -> bool {
        self.marks.is_rehearsal
    }

    pub(crate) fn without_marks(self) -> Self {
        Self {
            marks: Marks::default(),
            revision: 0,
            firing_held_ms: None,
            ..self
        }
    }

    pub fn is_frozen(&self) -> bool {
        self.marks.is_frozen
    }

    /// Whether no node may begin a callback.
    pub fn holds_firing(&self) -> bool {
        self.firing_held_ms.is_some() || self.is_frozen() || self.is_rehearsal()
    }

    /// Reads what [`Edit::roster`] has stored.
    pub fn roster<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_str(self.marks.roster.as_ref()?).ok()
    }

    /// The problem to show in the cluster's status while runs are on hold, frozen or in a rehearsal. Otherwise `None`.
    pub fn hold_finding(&self) -> Option<ClusterProblem> {
        if self.is_rehearsal() {
            return Some(ClusterProblem::Rehearsal);
        }
        if self.is_frozen() {
            return Some(ClusterProblem::Frozen);
        }

        let since = rfc3339_ms(self.firing_held_ms?);
        Some(ClusterProblem::RunsOnHold { since })
    }

    /// Lists the backup and restore problems to show in the cluster's status. `secrets` are the fingerprints of this
    /// node's cluster secret.
    pub fn backup_findings(&self, secrets: &[String], now_ms: u64) -> Vec<ClusterProblem> {
        let mut problems = self.continuous_backup_problems(now_ms);
        if self.was_recently_restored_with_other_secret(secrets, now_ms) {
            let message = OTHER_SECRET.to_owned();
            problems.push(ClusterProblem::Other { message });
        }
        problems
    }

    /// Lists the problems of the continuous backup: it may be lagging, failing or both. Empty if there is no such
    /// backup.
    fn continuous_backup_problems(&self, now_ms: u64) -> Vec<ClusterProblem> {
        // The backup process, `xcron backup follow`, stores its progress and its current error in this directory.
        let Some(progress) = self.followed() else {
            return Vec::new();
        };

        let mut problems = Vec::new();
        if progress.restorable_ms + LAG_MS_MAX < now_ms {
            let since = rfc3339_ms(progress.restorable_ms);
            problems.push(ClusterProblem::BackupBehind { since });
        }
        if let Some(detail) = self.marks.follower_problem.clone() {
            problems.push(ClusterProblem::BackupFailing { detail });
        }
        problems
    }

    /// Whether the cluster was recently restored from a backup whose cluster secret matches none of the fingerprints in
    /// `secrets`. That is probably a mistake, whereas a later difference is taken for a deliberate rotation.
    fn was_recently_restored_with_other_secret(&self, secrets: &[String], now_ms: u64) -> bool {
        let Some(restore) = self.restored() else { return false };

        // A restore counts as recent for as long as it keeps runs on hold.
        let are_runs_on_hold = self.firing_held_ms.is_some();
        let is_recent = are_runs_on_hold || now_ms < restore.at_ms + SECRET_WARNING_DURATION_MS;

        is_recent && is_other_secret(&restore.secrets, secrets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flow::parts_of;
    use crate::stored::{decode_directory, encode_directory};
    use xcron_types::id::Namespace;
    use xcron_types::limits::FLOWS_MAX;

    #[test]
    fn the_text_of_marks_is_frozen() {
        let note = |edit| match edit {
            Edit::PauseFlow(_, Some(pause)) => pause.note,
            _ => unreachable!(),
        };
        let restored = Restored {
            at_ms: 2,
            doubt_ms: Some((1, 2)),
            fail_before_ms: 3,
            secrets: vec!["a".into()],
        };
        assert_eq!(
            note(Edit::restored(&restored)),
            r#"{"at_ms":2,"doubt_ms":[1,2],"fail_before_ms":3,"secrets":["a"]}"#
        );
        assert_eq!(
            note(Edit::followed(Some(Followed {
                saved_ms: 2,
                restorable_ms: 1
            }))),
            r#"{"saved_ms":2,"restorable_ms":1}"#
        );
    }

    #[test]
    fn the_time_of_a_backup_is_no_flow() {
        let directory = Directory::default().edited(&Edit::backed_up(7)).expect("there is room");

        assert_eq!((directory.last_backup_ms(), directory.flows.len()), (Some(7), 0));
        assert!(Namespace::parse(parts_of(LAST_BACKUP).0).is_err());
    }

    #[test]
    fn marks_are_stored_among_the_flows_with_their_own_text() {
        let entries = [
            ("shop/api", "maintenance"),
            (FOLLOWED, r#"{ "restorable_ms": 1, "saved_ms": 2, "later": true }"#),
            ("xcron.internal/unknown", "?"),
            ("zoo/api", ""),
        ];
        let mut directory = Directory::default();
        let mut as_flows = Directory::default();
        for (key, note) in entries {
            let pause = Some(FlowPause {
                at_ms: 0,
                note: note.to_owned(),
            });
            let edit = Edit::PauseFlow(key.to_owned(), pause.clone());
            directory = directory.edited(&edit).expect("there is room");

            as_flows.flows.entry(key.to_owned()).or_default().pause = pause;
            as_flows.revision += 1;
        }

        assert_eq!(Vec::from_iter(directory.flows.keys()), ["shop/api", "zoo/api"]);
        assert_eq!(directory.followed().map(|followed| followed.saved_ms), Some(2));
        assert_eq!(encode_directory(&directory), encode_directory(&as_flows));
        assert_eq!(decode_directory(&encode_directory(&directory)), Ok(directory));
    }

    #[test]
    fn a_mark_takes_the_place_of_a_flow() {
        let mut directory = Directory::default().edited(&Edit::backed_up(7)).expect("there is room");
        let keys = (1..FLOWS_MAX).map(|number| format!("shop/{number}"));
        directory.flows = keys.map(|key| (key, FlowLimits::default())).collect();

        let pause = FlowPause {
            at_ms: 0,
            note: String::new(),
        };
        assert_eq!(
            directory.edited(&Edit::PauseFlow("shop/last".to_owned(), Some(pause))),
            None
        );
    }

    #[test]
    fn a_lag_is_a_problem_even_while_logs_are_saved() {
        let edit = Edit::followed(Some(Followed {
            saved_ms: LAG_MS_MAX,
            restorable_ms: 0,
        }));
        let directory = Directory::default().edited(&edit).expect("there is room");
        assert_eq!(
            [0, 1].map(|late| directory.backup_findings(&[], LAG_MS_MAX + late).len()),
            [0, 1]
        );
    }
}
