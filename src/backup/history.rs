//! Decides which cluster may write to a backup location, and whose backups a restore reads.
//!
//! A *history* is all the series (base snapshots with their logs) that one cluster has written. A restore creates a new
//! cluster, and records in it where each existing history ended. The new cluster's history *replaces* those that have
//! not grown since. If exactly one history is not replaced, a restore reads that one; otherwise the operator must
//! choose.

use anyhow::Context;

use crate::error::{BackupError, FailureKind};
use crate::key::Keys;
use crate::location::log_name;
use crate::manifest::Manifest;
use crate::output::notify;
use crate::series::{BackupSeries, Histories};
use xcron_core::backup::{BackupPart, BackupRow};
use xcron_core::directory::{Directory, Lineage};
use xcron_core::stored::decode_directory;
use xcron_types::instant::rfc3339_ms;

/// How far a backup series (a full snapshot and the log that follows it) had got: its cluster id, start time and number
/// of log files, as in [`Lineage::seen`].
pub type Tip = (String, u64, u64);

/// The facts about one cluster's backups that decide whether another cluster's backups replace them.
#[derive(Clone, Default)]
struct Summary {
    cluster: String,
    lineage: Lineage,
    /// Whether the cluster's runs were on hold (`--hold-firing`) when its latest base snapshot was taken.
    are_runs_on_hold: bool,
    open_log_ends: Vec<Tip>,
    /// The number of tasks in the cluster's latest base snapshot. `None` if there is no usable snapshot.
    tasks: Option<u64>,
    /// When the cluster last wrote to its backup. The time is by the cluster's clock if the last log file can be
    /// decoded, and otherwise by the backup store's clock.
    last_write_ms: u64,
    /// When the backup store received the oldest base snapshot, by the store's clock. `last_stored_ms` uses the same
    /// clock.
    first_stored_ms: u64,
    last_stored_ms: u64,
}

impl Summary {
    /// Summarises one cluster's backups: when they were written, and which clusters it was restored from.
    async fn read(cluster: &str, histories: &Histories) -> anyhow::Result<Self> {
        let history = &histories[cluster];
        let mut summary = Self::read_write_times(cluster, history).await?;

        let Some((series, manifest)) = readable_snapshots(history).next() else {
            return Ok(summary);
        };
        summary.tasks = Some(manifest.tasks);

        // If the settings are unreadable, the cluster's origin stays unknown, so it replaces no other cluster.
        if let Some(settings) = read_cluster_settings(series, manifest).await? {
            summary.lineage = lineage_of(&settings, cluster, series.start.began_ms, histories);
            summary.are_runs_on_hold = settings.firing_held_ms.is_some();
        }
        Ok(summary)
    }

    /// Starts a summary with when the cluster's backups were written and where their logs end. `history` holds the
    /// cluster's backup series, latest first, and must not be empty.
    async fn read_write_times(cluster: &str, history: &[BackupSeries]) -> anyhow::Result<Self> {
        let latest = &history[0];

        // Ask the store when it received the latest log file. If there is none, use the start of the series.
        let last_log_file = log_name(latest.length);
        let last_log_stored_ms = latest.location.stored_ms(&last_log_file).await?;
        let last_stored_ms = last_log_stored_ms.unwrap_or(latest.start.began_ms);
        let oldest_snapshot_stored_ms = history.iter().filter_map(|series| series.finished_ms).min();

        Ok(Self {
            cluster: cluster.to_owned(),
            open_log_ends: tips(history).collect(),
            // Prefer the time that the cluster itself recorded in that log file.
            last_write_ms: latest.end.map_or(last_stored_ms, |end| end.at_ms),
            first_stored_ms: oldest_snapshot_stored_ms.unwrap_or(0),
            last_stored_ms,
            ..Self::default()
        })
    }

    /// Whether this cluster replaces `other`, because it was restored after `other` stopped writing backups.
    fn replaces(&self, other: &Self) -> bool {
        // A cluster that was restored to an earlier time, and may not run its tasks yet, may exist only for inspection.
        // It must not replace the original cluster, whose backups contain later writes.
        if self.lineage.is_rewound && self.are_runs_on_hold {
            return false;
        }

        // A restore normally records where each backup's log ended. `other` has stopped if its logs still end there.
        let log_ends_at_restore = &self.lineage.seen;
        if log_ends_at_restore
            .iter()
            .any(|(cluster, ..)| *cluster == other.cluster)
        {
            return other.open_log_ends.iter().all(|end| log_ends_at_restore.contains(end));
        }

        // There is no such record if this cluster was rebuilt from a node's disk, restored from a one-off backup, or
        // restored by release 0.3.0. Compare times instead, and require two independent clocks to agree.
        let restored_at_ms = self.lineage.since_ms;
        let stopped_first_by_cluster_clocks = other.last_write_ms <= restored_at_ms;
        let stopped_first_by_store_clock = other.last_stored_ms <= self.first_stored_ms;
        self.lineage.ancestors.contains(&other.cluster)
            && stopped_first_by_cluster_clocks
            && stopped_first_by_store_clock
    }

    /// Whether this cluster already existed at `at_ms`, judging by the time of its restore or by any of its snapshots.
    /// Those times may come from different clocks. A snapshot without an end time counts as early enough.
    fn existed_at(&self, at_ms: u64, histories: &Histories) -> bool {
        if self.lineage.since_ms <= at_ms {
            return true;
        }

        readable_snapshots(&histories[&self.cluster])
            .any(|(_, manifest)| manifest.details.ended_ms.is_none_or(|ended_ms| ended_ms <= at_ms))
    }

    /// Describes this cluster as one line of a list, which starts with a line break.
    fn line(&self) -> String {
        let base = match self.tasks {
            Some(tasks) => format!("{tasks} tasks in its last base"),
            None => "no usable base".to_owned(),
        };
        let origin = match self.lineage.ancestors.first() {
            Some(parent) => format!(", restored from {parent} at {}", rfc3339_ms(self.lineage.since_ms)),
            None => String::new(),
        };

        let last_write = rfc3339_ms(self.last_write_ms);
        format!("\n  {}  last write {last_write}, {base}{origin}", self.cluster)
    }
}

/// The current end of each series (a full snapshot and its log) to which `xcron backup follow` may still append: the
/// latest series with a finished snapshot, and all newer ones. `history` holds one cluster's series, latest first.
pub fn tips(history: &[BackupSeries]) -> impl Iterator<Item = Tip> {
    let unfinished = history.iter().take_while(|series| series.finished_ms.is_none()).count();
    let open = history.iter().take(unfinished + 1);
    open.map(|series| (series.start.cluster.clone(), series.start.began_ms, series.length))
}

/// Decodes the `Directory` (the replicated cluster settings) from a backup part of the Raft group that stores it.
/// Returns the default if the part has no such row, as in a cluster that has never changed these settings.
pub fn directory_in(part: &BackupPart) -> anyhow::Result<Directory> {
    match part.rows.first() {
        Some(BackupRow::Directory(bytes)) => Ok(decode_directory(bytes)?),
        _ => Ok(Directory::default()),
    }
}

/// Reads the cluster's replicated settings, which are in the last part of the series' snapshot. Returns `None` if that
/// part is missing, damaged or cannot be decrypted.
async fn read_cluster_settings(series: &BackupSeries, manifest: &Manifest) -> anyhow::Result<Option<Directory>> {
    let last_part = manifest.parts.last().context("a base has no parts")?;
    match series.location.part(last_part).await {
        Ok(part) => Ok(Some(directory_in(&part)?)),
        // A `BackupError` means that the request to the store failed, which says nothing about the file.
        Err(error) if error.is::<BackupError>() => Err(error),
        Err(_) => Ok(None),
    }
}

/// Determines which clusters `cluster` was restored or rebuilt from. `settings` are its replicated settings as of
/// `at_ms`, which record its origin.
pub(crate) fn lineage_of(settings: &Directory, cluster: &str, at_ms: u64, histories: &Histories) -> Lineage {
    // A cluster that was rebuilt from a node's disk has a new id, but its settings still have the old one. In that
    // case, `held_by` adds the old id to the ancestors.
    let mut lineage = settings.lineage().held_by(cluster, at_ms);

    // A restore by release 0.3.0 recorded no ancestors, only fingerprints of the old cluster's secret.
    if let Some(restore) = settings.restored()
        && lineage.ancestors.is_empty()
    {
        lineage.since_ms = restore.at_ms;
        for (other_cluster, history) in histories {
            if other_cluster != cluster && has_any_fingerprint(history, &restore.secrets) {
                lineage.ancestors.push(other_cluster.clone());
            }
        }
    }

    lineage
}

/// Whether any snapshot in `history` was taken of a cluster whose secret has one of these `fingerprints`.
fn has_any_fingerprint(history: &[BackupSeries], fingerprints: &[String]) -> bool {
    readable_snapshots(history)
        .flat_map(|(_, manifest)| &manifest.details.secrets)
        .any(|fingerprint| fingerprints.contains(fingerprint))
}

/// Returns the clusters whose backups are not replaced by those of another cluster in `all`.
fn not_replaced(all: &[Summary]) -> Vec<&Summary> {
    all.iter()
        .filter(|own| !all.iter().any(|other| other.replaces(own)))
        .collect()
}

/// Chooses which cluster's backups to restore from, and returns that cluster's id. A location has the backups of
/// several clusters after a restore, because each restore creates a new cluster.
///
/// `wanted` is the cluster that the user named with `--history`, and `until_ms` is the time to restore to. If the
/// choice is ambiguous, the error lists the candidates.
pub async fn choose(
    histories: &Histories,
    wanted: Option<&String>,
    until_ms: u64,
    keys: &Keys,
) -> anyhow::Result<String> {
    if histories.len() == 1
        && let Some(only_cluster) = histories.keys().next()
        && wanted.is_none_or(|wanted| wanted == only_cluster)
    {
        return Ok(only_cluster.clone());
    }

    let mut candidates = Vec::new();
    for cluster in histories.keys() {
        candidates.push(Summary::read(cluster, histories).await?);
    }
    // Messages list an original cluster before those that were restored from it.
    candidates.sort_by_key(|summary| summary.lineage.ancestors.len());
    let candidate_list: String = candidates.iter().map(Summary::line).collect();

    if let Some(wanted) = wanted {
        check_requested_cluster(wanted, &candidates, &candidate_list)?;
        return Ok(wanted.clone());
    }

    // Start with the cluster that no other has replaced, and go back to the one that existed at `until_ms`. Give up if
    // there is no single latest cluster.
    while let [latest] = not_replaced(&candidates)[..] {
        let cluster = latest.cluster.clone();
        if latest.existed_at(until_ms, histories) || candidates.len() == 1 {
            return Ok(cluster);
        }

        // The time to restore to is before this cluster was itself restored, so try the cluster that it replaced.
        candidates.retain(|summary| summary.cluster != cluster);
    }

    // The record of which cluster replaced which is encrypted, so a missing key may be the real cause.
    check_can_decrypt_any(&candidates, histories, keys)?;

    let text = format!("several clusters have written here, and none of them replaces all others:{candidate_list}");
    let advice = "choose the cluster that served your users with --history ID, or with the Helm value restore.history";
    Err(BackupError::new(FailureKind::Conflict, text).next(advice).into())
}

/// Fails if the `wanted` cluster has no backups here, and warns if another cluster has replaced it.
fn check_requested_cluster(wanted: &str, candidates: &[Summary], list: &str) -> anyhow::Result<()> {
    let Some(chosen) = candidates.iter().find(|summary| summary.cluster == wanted) else {
        let text = format!("there is no history of cluster {wanted:?}, only of:{list}");
        return Err(BackupError::new(FailureKind::NotFound, text).into());
    };

    if let Some(successor) = candidates.iter().rfind(|other| other.replaces(chosen)) {
        notify(&format!(
            "warning: --history names a cluster that was replaced by this one:{}",
            successor.line()
        ));
    }
    Ok(())
}

/// Fails if the candidates have base snapshots, but `keys` can decrypt the latest one of none of them.
fn check_can_decrypt_any(candidates: &[Summary], histories: &Histories, keys: &Keys) -> anyhow::Result<()> {
    let mut result = Ok(());
    for candidate in candidates {
        let Some((_, manifest)) = readable_snapshots(&histories[&candidate.cluster]).next() else {
            continue;
        };

        match keys.find(manifest.details.key.as_ref()) {
            Ok(_) => return Ok(()),
            Err(error) => result = Err(error),
        }
    }
    result
}

/// The series whose base snapshot has a readable manifest, each with that manifest.
fn readable_snapshots(history: &[BackupSeries]) -> impl Iterator<Item = (&BackupSeries, &Manifest)> {
    history
        .iter()
        .filter_map(|series| Some((series, series.manifest.as_ref()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn original(length: u64) -> Summary {
        Summary {
            cluster: "a".into(),
            open_log_ends: vec![("a".into(), 1, length)],
            last_write_ms: 100,
            last_stored_ms: 100,
            ..Summary::default()
        }
    }

    fn restored(cluster: &str, seen: &[Tip], at_ms: u64, first_stored_ms: u64) -> Summary {
        let lineage = Lineage::default()
            .restored_from("a", seen, at_ms)
            .held_by(cluster, at_ms);
        Summary {
            cluster: cluster.into(),
            lineage,
            first_stored_ms,
            ..Summary::default()
        }
    }

    #[test]
    fn a_history_is_replaced_unless_it_has_grown_whatever_the_clocks_say() {
        for clock_ms in [0, 1_000] {
            let new = restored("b", &original(5).open_log_ends, clock_ms, clock_ms);
            assert!(new.replaces(&original(5)) && !new.replaces(&original(6)) && !original(6).replaces(&new));
        }
    }

    #[test]
    fn without_recorded_ends_both_clocks_must_agree() {
        let replaces = |(at_ms, stored_ms)| restored("b", &[], at_ms, stored_ms).replaces(&original(5));
        assert_eq!([(200, 200), (200, 50), (50, 200)].map(replaces), [true, false, false]);
    }

    #[test]
    fn two_restores_that_did_not_see_each_other_both_remain() {
        let [first, second] = ["b", "c"].map(|cluster| restored(cluster, &original(5).open_log_ends, 200, 200));
        assert_eq!(not_replaced(&[original(5), first, second]).len(), 2);
    }

    #[test]
    fn a_recovery_adds_an_ancestor_and_the_stored_text_is_frozen() {
        let recovered = restored("b", &original(5).open_log_ends, 7, 7)
            .lineage
            .held_by("c", 9)
            .held_by("c", 11);
        assert_eq!(
            serde_json::to_string(&recovered).expect("JSON"),
            r#"{"cluster":"c","ancestors":["b","a"],"since_ms":9,"seen":[["a",1,5]]}"#
        );
    }
}
