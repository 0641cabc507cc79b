//! The edits that write the directory's marks (`marks.rs`), and what the directory concludes from them.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::backup::{OTHER_SECRET, is_other_secret};
use crate::directory::marks::{
    FOLLOWED, FOLLOWER_NODE, FOLLOWER_PROBLEM, FROZEN, Followed, LAST_BACKUP, LINEAGE, Lineage, Marks, REHEARSAL,
    RESTORED, ROSTER, Restored,
};
use crate::directory::{Directory, Edit};
use crate::flow::FlowPause;
use xcron_types::cluster::ClusterProblem;
use xcron_types::instant::rfc3339_ms;

const PROBLEM_CHARS_MAX: usize = 1_000;

/// The cluster's status reports a problem if the continuous backup lags by more than this.
const LAG_MS_MAX: u64 = 2 * 60_000;
/// For this long after a restore, a cluster secret that differs from the backup's is reported as a mistake rather than
/// accepted as a rotation.
const SECRET_WARNING_DURATION_MS: u64 = 24 * 3_600_000;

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
    use crate::flow::{FlowLimits, parts_of};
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
