//! Decides which cluster may write to a backup location, and whose backups a restore reads.
//!
//! A *history* is all the series (base snapshots with their logs) that one cluster has written. A restore creates a new
//! cluster, and records in it where each existing history ended. The new cluster's history *replaces* those that have
//! not grown since. If exactly one history is not replaced, a restore reads that one; otherwise the operator must
//! choose.

use anyhow::Context;

use crate::backup::key::Keys;
use crate::backup::location::log_name;
use crate::backup::series::{Histories, Series};
use crate::complain;
use crate::exit::{CliError, Exit};
use xcron_core::backup::{BackupPart, BackupRow};
use xcron_core::directory::{Directory, Lineage};
use xcron_core::stored::decode_directory;
use xcron_types::instant::rfc3339_ms;

/// How far a backup series (a full snapshot and the log that follows it) had got: its cluster id, start time and number
/// of log files, as in [`Lineage::seen`].
pub(super) type Tip = (String, u64, u64);

/// The facts about one cluster's backups that decide whether another cluster's backups supersede them.
#[derive(Clone, Default)]
struct Summary {
    cluster: String,
    lineage: Lineage,
    /// Whether the cluster's runs were on hold (`--hold-firing`) when its latest base snapshot was taken.
    is_held: bool,
    tips: Vec<Tip>,
    /// The number of tasks in the cluster's latest base snapshot. `None` if there is no usable snapshot.
    tasks: Option<u64>,
    /// When the cluster last wrote to its backup. The time is by the cluster's clock if the last log file can be
    /// decoded, and otherwise by the backup store's clock.
    ended_ms: u64,
    /// When the backup store received the oldest base snapshot, by the store's clock. `last_stored_ms` uses the same
    /// clock.
    first_stored_ms: u64,
    last_stored_ms: u64,
}

impl Summary {
    async fn read(cluster: &str, histories: &Histories) -> anyhow::Result<Self> {
        let history = &histories[cluster];
        let (latest, base) = (&history[0], history.iter().find(|series| series.manifest.is_some()));
        let last_stored_ms = latest
            .location
            .stored_ms(&log_name(latest.length))
            .await?
            .unwrap_or(latest.start.began_ms);
        let mut summary = Self {
            cluster: cluster.to_owned(),
            tips: tips(history).collect(),
            ended_ms: latest.end.map_or(last_stored_ms, |end| end.at_ms),
            first_stored_ms: history
                .iter()
                .filter_map(|series| series.finished_ms)
                .min()
                .unwrap_or(0),
            last_stored_ms,
            ..Self::default()
        };
        if let Some(Series {
            manifest: Some(manifest),
            location,
            start,
            ..
        }) = base
        {
            summary.tasks = Some(manifest.tasks);
            // Find out which clusters this one was restored from. That is recorded in the directory (the replicated
            // cluster settings), which is in the last part of a snapshot.
            match location
                .part(manifest.parts.last().context("a base has no parts")?)
                .await
            {
                Ok(part) => {
                    let directory = directory_in(&part)?;
                    summary.lineage = lineage_of(&directory, cluster, start.began_ms, histories);
                    summary.is_held = directory.firing_held_ms.is_some();
                }
                Err(error) if error.is::<CliError>() => return Err(error),
                // The base snapshot is damaged or cannot be decrypted, so it is unknown which cluster this one was
                // restored from. Its backups then supersede no other cluster's.
                Err(_) => {}
            }
        }
        Ok(summary)
    }

    /// Whether this cluster's backups supersede those of `other`, because it was restored after `other` stopped
    /// writing.
    fn replaces(&self, other: &Self) -> bool {
        let Lineage {
            seen,
            ancestors,
            since_ms,
            ..
        } = &self.lineage;
        // A cluster that was restored to an earlier point in time, and whose runs are still on hold, may exist only for
        // inspection. Its backups must not supersede those of the original cluster, which contain later writes.
        if self.lineage.is_rewound && self.is_held {
            return false;
        }
        if seen.iter().any(|(cluster, ..)| *cluster == other.cluster) {
            return other.tips.iter().all(|tip| seen.contains(tip));
        }
        // This cluster has no record of where the backups of `other` ended. That happens after a recovery, a restore
        // from a single backup, or a restore by release 0.3.0. Compare times instead: both the clusters' clocks and the
        // backup store's clock must show that `other` stopped first.
        ancestors.contains(&other.cluster)
            && other.ended_ms <= *since_ms
            && other.last_stored_ms <= self.first_stored_ms
    }

    fn line(&self) -> String {
        let base = self.tasks.map_or_else(
            || "no usable base".to_owned(),
            |tasks| format!("{tasks} tasks in its last base"),
        );
        let origin = self
            .lineage
            .ancestors
            .first()
            .map(|parent| format!(", restored from {parent} at {}", rfc3339_ms(self.lineage.since_ms)));
        format!(
            "\n  {}  last write {}, {base}{}",
            self.cluster,
            rfc3339_ms(self.ended_ms),
            origin.unwrap_or_default()
        )
    }
}

/// The current end of each series (a full snapshot and its log) to which `xcron backup follow` may still append: the
/// latest series with a finished snapshot, and all newer ones. `history` holds one cluster's series, latest first.
pub(super) fn tips(history: &[Series]) -> impl Iterator<Item = Tip> {
    let unfinished = history.iter().take_while(|series| series.finished_ms.is_none()).count();
    let open = history.iter().take(unfinished + 1);
    open.map(|series| (series.start.cluster.clone(), series.start.began_ms, series.length))
}

/// Decodes the `Directory` (the replicated cluster settings) from a backup part of the Raft group that stores it.
/// Returns the default if the part has no such row, as in a cluster that has never changed these settings.
pub(super) fn directory_in(part: &BackupPart) -> anyhow::Result<Directory> {
    match part.rows.first() {
        Some(BackupRow::Directory(bytes)) => Ok(decode_directory(bytes)?),
        _ => Ok(Directory::default()),
    }
}

/// Determines which clusters `cluster` was restored or recovered from. `directory` is that cluster's replicated
/// settings as of `at_ms`, which record its origin.
pub(super) fn lineage_of(directory: &Directory, cluster: &str, at_ms: u64, histories: &Histories) -> Lineage {
    let mut lineage = directory.lineage().held_by(cluster, at_ms);
    // A restore by release 0.3.0 recorded only fingerprints of the old cluster's secret, so find ancestors by those.
    if let Some(restored) = directory.restored().filter(|_| lineage.ancestors.is_empty()) {
        lineage.since_ms = restored.at_ms;
        for (other, history) in histories.iter().filter(|(other, _)| *other != cluster) {
            let bases = history.iter().filter_map(|series| series.manifest.as_ref());
            if bases
                .flat_map(|base| &base.details.secrets)
                .any(|secret| restored.secrets.contains(secret))
            {
                lineage.ancestors.push(other.clone());
            }
        }
    }
    lineage
}

/// Returns the clusters whose backups are not superseded by those of another cluster in `all`.
fn remaining(all: &[Summary]) -> Vec<&Summary> {
    all.iter()
        .filter(|own| !all.iter().any(|other| other.replaces(own)))
        .collect()
}

/// Chooses the cluster whose backups a restore to `until_ms` reads, and returns its id. `wanted` is the value of
/// `--history`. If the choice is ambiguous, the error lists the candidates.
pub(super) async fn choose(
    histories: &Histories,
    wanted: Option<&String>,
    until_ms: u64,
    keys: &Keys,
) -> anyhow::Result<String> {
    let only = histories.keys().next().filter(|_| histories.len() == 1);
    if let Some(cluster) = only.filter(|only| wanted.is_none_or(|wanted| wanted == *only)) {
        return Ok(cluster.clone());
    }
    let mut all = Vec::new();
    for cluster in histories.keys() {
        all.push(Summary::read(cluster, histories).await?);
    }
    all.sort_by_key(|summary| summary.lineage.ancestors.len());
    let list: String = all.iter().map(Summary::line).collect();
    if let Some(wanted) = wanted {
        let unknown = || {
            CliError::new(
                Exit::NotFound,
                format!("there is no history of cluster {wanted:?}, only of:{list}"),
            )
        };
        let chosen = all
            .iter()
            .find(|summary| summary.cluster == *wanted)
            .ok_or_else(unknown)?;
        if let Some(newer) = all.iter().rfind(|other| other.replaces(chosen)) {
            complain(&format!(
                "warning: --history names a cluster that was replaced by this one:{}",
                newer.line()
            ));
        }
        return Ok(wanted.clone());
    }
    let bases = |summary: &Summary| {
        histories[&summary.cluster]
            .iter()
            .filter_map(|series| series.manifest.as_ref())
    };
    while let [latest] = remaining(&all)[..] {
        let cluster = latest.cluster.clone();
        // If the time to restore to is before this cluster was itself restored, fall back to the backups of the cluster
        // that it replaced.
        let has_time =
            latest.lineage.since_ms <= until_ms || bases(latest).any(|base| base.details.ended_ms <= Some(until_ms));
        if has_time || all.len() == 1 {
            return Ok(cluster);
        }
        all.retain(|summary| summary.cluster != cluster);
    }
    // If none of the clusters' backups can be decrypted, report the missing key. It is the real reason why no cluster
    // could be chosen, because the record of which cluster replaced which is encrypted.
    let opened = all
        .iter()
        .filter_map(|summary| bases(summary).next())
        .map(|base| keys.find(base.details.key.as_ref()));
    opened.reduce(Result::or).transpose()?;
    let text = format!("several clusters have written here, and none of them replaces all others:{list}");
    Err(CliError::new(Exit::Conflict, text)
        .next("choose the cluster that served your users with --history ID, or with the Helm value restore.history")
        .into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn original(length: u64) -> Summary {
        Summary {
            cluster: "a".into(),
            tips: vec![("a".into(), 1, length)],
            ended_ms: 100,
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
            let new = restored("b", &original(5).tips, clock_ms, clock_ms);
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
        let [first, second] = ["b", "c"].map(|cluster| restored(cluster, &original(5).tips, 200, 200));
        assert_eq!(remaining(&[original(5), first, second]).len(), 2);
    }

    #[test]
    fn a_recovery_adds_an_ancestor_and_the_stored_text_is_frozen() {
        let recovered = restored("b", &original(5).tips, 7, 7)
            .lineage
            .held_by("c", 9)
            .held_by("c", 11);
        assert_eq!(
            serde_json::to_string(&recovered).expect("JSON"),
            r#"{"cluster":"c","ancestors":["b","a"],"since_ms":9,"seen":[["a",1,5]]}"#
        );
    }
}
