//! Decides which cluster may write to a backup location, and whose backups a restore reads.
//!
//! A *history* is all the series (base snapshots with their logs) that one cluster has written. A restore creates a new
//! cluster, and records in it where each existing history ended. The new cluster's history *replaces* those that have
//! not grown since. If exactly one history is not replaced, a restore reads that one; otherwise the operator must
//! choose.
//!
//! A follower and a restore follow these rules:
//!
//! - **Who may write.** The directory lists a cluster's ancestors, from which its data came. A follower writes only to
//!   an empty location, or beside a history of its own cluster or of an ancestor. A failed read is an error, and never
//!   counts as an empty location.
//! - **Which series is the latest.** `series.json` has the sum of the groups' log positions, which orders a cluster's
//!   series without a clock. An epoch counts the times that the logs went backwards. For a series without that file,
//!   the first log object gives the position.
//!
//! After a recovery or some restores, the directory does not record where each history ended. Then both
//! the clusters' clocks and the storage service's must show that the ancestor had stopped.

use anyhow::Context;

use crate::error::{BackupError, FailureKind};
use crate::key::Keys;
use crate::location::lengths::length_record_name;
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
    /// Whether the cluster's runs were on hold (`--hold-runs`) when its latest base snapshot was taken.
    are_runs_on_hold: bool,
    /// Where the logs that may still grow end now.
    current_log_ends: Vec<Tip>,
    /// The number of tasks in the cluster's latest base snapshot. `None` if there is no usable snapshot.
    tasks: Option<u64>,
    /// When the cluster last wrote to its backup. The time is by the cluster's clock if the last log file can be
    /// decoded, and otherwise by the backup store's clock.
    last_write_ms: u64,
    /// When the backup store received the oldest base snapshot, by the store's clock. `last_upload_ms` uses the same
    /// clock.
    first_upload_ms: u64,
    last_upload_ms: u64,
}

impl Summary {
    /// Summarises one cluster's backups: when they were written, and which clusters it was restored from.
    ///
    /// Without a readable snapshot, the summary has only the write times and the log ends. A failed request is an
    /// error.
    async fn read(cluster: &str, histories: &Histories) -> anyhow::Result<Self> {
        // A history is a list of backup series, newest first. Each series is a snapshot and the log of later writes.
        let history = &histories[cluster];
        let mut summary = Self::read_write_times(cluster, history).await?;
        // Record the current end of each log that may still grow. It shows whether the log has grown since a restore.
        summary.current_log_ends = tips(history).collect();

        // The remaining facts come from the latest snapshot that is readable.
        let Some((series, manifest)) = readable_snapshots(history).next() else {
            return Ok(summary);
        };
        summary.tasks = Some(manifest.tasks);

        // The settings are `None` if their part of the snapshot is missing, damaged or cannot be decrypted.
        if let Some(settings) = read_cluster_settings(series, manifest).await? {
            let series_began_ms = series.start.began_ms;
            summary.lineage = lineage_of(&settings, cluster, series_began_ms, histories);
            summary.are_runs_on_hold = settings.firing_held_ms.is_some();
        }
        Ok(summary)
    }

    /// Starts a summary with the times at which the cluster's backups were written. `history` holds the cluster's
    /// backup series, latest first, and must not be empty.
    async fn read_write_times(cluster: &str, history: &[BackupSeries]) -> anyhow::Result<Self> {
        let latest = &history[0];

        // Take times from both the backup store's clock and the cluster's, because either can be wrong. Upload times
        // are by the store's clock.
        let snapshot_upload_times = history.iter().filter_map(|series| series.finished_ms);
        let first_upload_ms = snapshot_upload_times.min().unwrap_or(0);
        let last_upload_ms = read_last_upload_ms(latest).await?;

        // The time of the last write is by the cluster's clock, unless the end of the log is unreadable.
        let last_write_ms = match latest.end {
            Some(log_end) => log_end.at_ms,
            None => last_upload_ms,
        };

        Ok(Self {
            cluster: cluster.to_owned(),
            last_write_ms,
            first_upload_ms,
            last_upload_ms,
            ..Self::default()
        })
    }

    /// Whether this cluster replaces `other`, because it was restored after `other` stopped writing backups.
    fn replaces(&self, other: &Self) -> bool {
        // A cluster that was restored to an earlier time, with its runs on hold, may be only a copy for looking at old
        // data. It must not replace the original cluster, whose backups contain later writes.
        if self.may_be_copy_for_inspection() {
            return false;
        }

        // When this cluster was restored, it normally recorded where the backup logs of `other` ended.
        if self.has_recorded_log_ends_of(other) {
            let other_kept_writing = other.has_grown_since_restore_of(self);
            return !other_kept_writing;
        }

        // There is no such record if this cluster was rebuilt from a node's disk, restored from a one-off backup, or
        // restored without its ancestors. Compare times instead.
        let descends_from_other = self.lineage.ancestors.contains(&other.cluster);
        descends_from_other && self.began_after_last_write_of(other)
    }

    /// Whether this cluster was restored to an earlier time than the backup's end, and may not run its tasks yet.
    fn may_be_copy_for_inspection(&self) -> bool {
        self.lineage.is_rewound && self.are_runs_on_hold
    }

    /// Whether the restore that created this cluster recorded where the backup logs of `other` ended.
    fn has_recorded_log_ends_of(&self, other: &Self) -> bool {
        let log_ends_at_restore = &self.lineage.seen;
        log_ends_at_restore
            .iter()
            .any(|(cluster, _began_ms, _file_count)| *cluster == other.cluster)
    }

    /// Whether any backup log of this cluster now ends elsewhere than it did when the cluster `restored` was created.
    fn has_grown_since_restore_of(&self, restored: &Self) -> bool {
        let log_ends_at_restore = &restored.lineage.seen;
        self.current_log_ends
            .iter()
            .any(|end| !log_ends_at_restore.contains(end))
    }

    /// Whether this cluster began after `other` last wrote to its backup. A clock can be wrong, so the clusters' own
    /// clocks and that of the backup store must agree.
    fn began_after_last_write_of(&self, other: &Self) -> bool {
        let restored_at_ms = self.lineage.since_ms;
        let by_cluster_clocks = other.last_write_ms <= restored_at_ms;
        let by_store_clock = other.last_upload_ms <= self.first_upload_ms;
        by_cluster_clocks && by_store_clock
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

/// When the backup store received the last log file of `series`. If there is no such file, when the series began.
async fn read_last_upload_ms(series: &BackupSeries) -> anyhow::Result<u64> {
    // Log files are numbered from 1, so the log's length is the number of its last file.
    let last_file_name = log_name(series.length);
    let upload_ms = match series.location.stored_ms(&last_file_name).await? {
        // A history must not look older because its last files were lost.
        None => series.location.stored_ms(&length_record_name(series.length)).await?,
        stored_ms => stored_ms,
    };
    Ok(upload_ms.unwrap_or(series.start.began_ms))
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
/// `at_ms`, and `backups_by_cluster` has all the backups in the location.
pub(crate) fn lineage_of(settings: &Directory, cluster: &str, at_ms: u64, backups_by_cluster: &Histories) -> Lineage {
    let mut lineage = lineage_in_settings(settings, cluster, at_ms);

    // A stored restore may have no ancestors, only fingerprints of the old cluster's secret.
    if let Some(restore) = settings.restored()
        && lineage.ancestors.is_empty()
    {
        lineage.since_ms = restore.at_ms;
        lineage.ancestors = other_clusters_with_secret(cluster, &restore.secrets, backups_by_cluster);
    }

    lineage
}

/// The ancestors of `cluster` according to its replicated settings.
///
/// A cluster that was rebuilt from a node's disk has a new id, but its settings still have the old one. The old id then
/// becomes the nearest ancestor, as of `at_ms`.
fn lineage_in_settings(settings: &Directory, cluster: &str, at_ms: u64) -> Lineage {
    settings.lineage().held_by(cluster, at_ms)
}

/// The ids of the clusters, except `own_cluster`, whose backups show a secret with one of these `fingerprints`.
fn other_clusters_with_secret(own_cluster: &str, fingerprints: &[String], histories: &Histories) -> Vec<String> {
    let mut clusters = Vec::new();
    for (cluster, history) in histories {
        if cluster != own_cluster && has_any_fingerprint(history, fingerprints) {
            clusters.push(cluster.clone());
        }
    }
    clusters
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

    let mut candidates = summarise_clusters(histories).await?;
    let candidate_list: String = candidates.iter().map(Summary::line).collect();

    if let Some(wanted) = wanted {
        check_requested_cluster(wanted, &candidates, &candidate_list)?;
        return Ok(wanted.clone());
    }

    // A cluster that did not exist yet at `until_ms` has no backup of that time.
    drop_clusters_restored_after(until_ms, &mut candidates, histories);
    if let Some(latest) = sole_unreplaced_cluster(&candidates) {
        return Ok(latest.cluster.clone());
    }

    // The record of which cluster replaced which is encrypted, so a missing key may be why the choice is ambiguous.
    check_can_decrypt_any(&candidates, histories, keys)?;
    Err(ambiguous_choice_error(&candidate_list))
}

/// Summarises the backups of each cluster. An original cluster comes before those that were restored from it.
async fn summarise_clusters(histories: &Histories) -> anyhow::Result<Vec<Summary>> {
    let mut summaries = Vec::new();
    for cluster in histories.keys() {
        summaries.push(Summary::read(cluster, histories).await?);
    }
    summaries.sort_by_key(|summary| summary.lineage.ancestors.len());
    Ok(summaries)
}

/// The only cluster that no other has replaced. `None` if there are several such clusters, or none.
fn sole_unreplaced_cluster(candidates: &[Summary]) -> Option<&Summary> {
    let remaining = not_replaced(candidates);
    if remaining.len() == 1 { Some(remaining[0]) } else { None }
}

/// Removes the latest cluster for as long as it is one that did not exist yet at `at_ms`. Keeps at least one cluster.
///
/// For example, if B was restored from A at 12:00 and `at_ms` is 11:00, B is removed, which makes A the latest.
fn drop_clusters_restored_after(at_ms: u64, candidates: &mut Vec<Summary>, histories: &Histories) {
    while candidates.len() > 1 {
        let too_new = match sole_unreplaced_cluster(candidates) {
            Some(latest) if !latest.existed_at(at_ms, histories) => latest.cluster.clone(),
            _ => return,
        };
        candidates.retain(|summary| summary.cluster != too_new);
    }
}

fn ambiguous_choice_error(candidate_list: &str) -> anyhow::Error {
    let text = format!("several clusters have written here, and none of them replaces all others:{candidate_list}");
    let advice = "choose the cluster that served your users with --history ID, or with the Helm value restore.history";
    BackupError::new(FailureKind::Conflict, text).next(advice).into()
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
            current_log_ends: vec![("a".into(), 1, length)],
            last_write_ms: 100,
            last_upload_ms: 100,
            ..Summary::default()
        }
    }

    fn restored(cluster: &str, seen: &[Tip], at_ms: u64, first_upload_ms: u64) -> Summary {
        let lineage = Lineage::default()
            .restored_from("a", seen, at_ms)
            .held_by(cluster, at_ms);
        Summary {
            cluster: cluster.into(),
            lineage,
            first_upload_ms,
            ..Summary::default()
        }
    }

    #[test]
    fn a_history_is_replaced_unless_it_has_grown_whatever_the_clocks_say() {
        for clock_ms in [0, 1_000] {
            let new = restored("b", &original(5).current_log_ends, clock_ms, clock_ms);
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
        let [first, second] = ["b", "c"].map(|cluster| restored(cluster, &original(5).current_log_ends, 200, 200));
        assert_eq!(not_replaced(&[original(5), first, second]).len(), 2);
    }

    #[test]
    fn a_recovery_adds_an_ancestor_and_the_stored_text_is_frozen() {
        let recovered = restored("b", &original(5).current_log_ends, 7, 7)
            .lineage
            .held_by("c", 9)
            .held_by("c", 11);
        assert_eq!(
            serde_json::to_string(&recovered).expect("JSON"),
            r#"{"cluster":"c","ancestors":["b","a"],"since_ms":9,"seen":[["a",1,5]]}"#
        );
    }
}
