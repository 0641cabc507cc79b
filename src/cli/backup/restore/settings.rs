//! Adapts the cluster settings in a backup to the new cluster, while the backup is being read.

use anyhow::Context;

use crate::backup::restore::Restore;
use crate::backup::source::OpenedBackup;
use crate::complain;
use xcron_backup::history::{Tip, directory_in};
use xcron_core::apply::digest_of_row;
use xcron_core::backup::{BackupPart, BackupRow};
use xcron_core::directory::{Directory, Edit};
use xcron_core::stored::encode_directory;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_types::id::{GroupId, TaskKey};

/// Rewrites the cluster settings in the parts of a backup. It must be given all parts, in order.
pub(super) struct SettingsRewriter<'a> {
    flags: &'a Restore,
    old_cluster: String,
    last_backup_positions: Vec<Tip>,
    /// The amount by which the new settings change the digest of their Raft group. It is known after the first part of
    /// that group.
    digest_correction: u64,
}

impl<'a> SettingsRewriter<'a> {
    pub(super) fn new(flags: &'a Restore, backup: &OpenedBackup) -> Self {
        Self {
            flags,
            old_cluster: backup.cluster().to_owned(),
            last_backup_positions: backup.last_backup_positions.clone(),
            digest_correction: 0,
        }
    }

    /// Replaces the cluster settings in a backup with those of the new cluster. A `part` holds some rows of one Raft
    /// group. Only the group called the "directory" stores the settings, so parts of other groups are left unchanged.
    ///
    /// Parts must be passed in order: the group's first part sets `digest_correction`, and its later parts need that.
    pub(super) fn rewrite(&mut self, part: &mut BackupPart) -> anyhow::Result<()> {
        let is_settings_group = part.head.group == GroupId::DIRECTORY;
        if !is_settings_group {
            return Ok(());
        }

        // The settings are in the group's first part. `from` is the position at which a part begins in its group.
        let is_first_part = part.from.is_empty();
        if is_first_part {
            let old_settings = directory_in(part)?;
            let new_settings = self.settings_of_new_cluster(old_settings)?;
            self.digest_correction = replace_settings_and_diff_digest(&mut part.rows, &new_settings);
        }

        // Every part carries the digest of its whole group, which is the wrapping sum of the rows' hashes.
        part.head.state.digest = part.head.state.digest.wrapping_add(self.digest_correction);
        Ok(())
    }

    /// Turns the cluster settings from the backup into those of the new cluster.
    fn settings_of_new_cluster(&self, old_settings: Directory) -> anyhow::Result<Directory> {
        if self.flags.rehearsal {
            return settings_of_rehearsal(old_settings);
        }

        let lineage_edit = self.lineage_edit(&old_settings);
        Ok(settings_of_successor(old_settings, lineage_edit))
    }

    /// Builds the edit that adds the old cluster to the lineage, the list of clusters that this data was restored from.
    ///
    /// The lineage also stores how far the backups had got. From that, a later restore can tell whether an old cluster
    /// has written more since.
    fn lineage_edit(&self, settings: &Directory) -> Edit {
        let now_ms = SystemClock::default().wall_ms();
        let mut lineage = settings
            .lineage()
            .restored_from(&self.old_cluster, &self.last_backup_positions, now_ms);
        lineage.is_rewound = !self.flags.point_in_time.is_latest();
        Edit::lineage(&lineage)
    }
}

/// Adapts `settings` to a trial restore (`--rehearsal`), which must never send callbacks or write to a backup.
fn settings_of_rehearsal(mut settings: Directory) -> anyhow::Result<Directory> {
    let mark_as_rehearsal = Edit::rehearsal();
    for edit in [clear_backup_problem(), expect_no_continuous_backup(), mark_as_rehearsal] {
        // These facts are stored as special entries in the table of flows, so an edit fails if that table is full.
        settings = settings
            .edited(&edit)
            .context("too many flows have limits, so the rehearsal cannot be recorded")?;
    }
    Ok(settings)
}

/// Adapts `settings` to a cluster that takes the old one's place. `lineage_edit` records which cluster that was, so
/// that the new one may go on writing to the same backup location.
fn settings_of_successor(mut settings: Directory, lineage_edit: Edit) -> Directory {
    for edit in [clear_backup_problem(), lineage_edit] {
        // An edit fails only if it adds an entry to the table of flows, and that is full. Only the lineage adds one.
        match settings.edited(&edit) {
            Some(edited) => settings = edited,
            None => complain("warning: too many flows have limits, so the new cluster may need a new backup location"),
        }
    }
    settings
}

/// The edit that removes any problem which `xcron backup follow` has reported about the old cluster's backup.
fn clear_backup_problem() -> Edit {
    let no_problem = "";
    Edit::follower_problem(no_problem)
}

/// The edit after which the cluster no longer reports a problem if `xcron backup follow` is not running.
fn expect_no_continuous_backup() -> Edit {
    let backup_status = None;
    Edit::followed(backup_status)
}

/// Writes the cluster's settings (`directory`) as the first of these backup rows, replacing any old copy. Returns the
/// change in the rows' checksum, which the caller must apply with a wrapping add.
fn replace_settings_and_diff_digest(rows: &mut Vec<BackupRow>, directory: &Directory) -> u64 {
    let key = TaskKey([0; 16]);
    let new = encode_directory(directory);

    let mut change = digest_of_row(key, &new);
    if let Some(BackupRow::Directory(old)) = rows.first() {
        change = change.wrapping_sub(digest_of_row(key, old));
        rows.remove(0);
    }
    rows.insert(0, BackupRow::Directory(new.into()));
    change
}
