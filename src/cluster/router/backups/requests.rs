//! Fetches the parts of a backup from the nodes that have them.

use std::time::Duration;

use crate::router::call::Router;
use crate::router::rpc::{Route, requests};
use crate::router::{BackupCursor, BackupPage, CallResult, wire};
use xcron_types::id::{GroupCount, GroupId};

/// Timeout for fetching each part of a group's backup after the first. If a part does not arrive, the whole group is
/// read again.
const PART_DEADLINE: Duration = Duration::from_secs(5);

requests! { |replicas, group|
    /// Takes a consistent snapshot of the group, and returns the first part of its backup.
    StartBackup(id: GroupId) -> BackupPage {
        wire: ([18], wire::BACKUP_PAGE),
        to: (Route::Linearizable, id),
        serve: replicas.0.backups.first(replicas.groups(), group).await?,
    }
}

impl Router {
    /// Fetches the page of a group's backup at `cursor`. Without a cursor, starts a backup and returns its first page.
    ///
    /// Returns `None` if the group does not exist. Also returns `None` if the page at `cursor` cannot be fetched; the
    /// caller must then start the group's backup again.
    pub(in crate::router) async fn backup(
        &self,
        group: GroupId,
        cursor: Option<BackupCursor>,
    ) -> CallResult<Option<BackupPage>> {
        // Only the node that took the snapshot has the further pages.
        if let Some(cursor) = cursor {
            let request = wire::BACKUP_NEXT.encode(&cursor);
            let response = self.send(Some(cursor.node), request, PART_DEADLINE).await;
            return Ok(response.ok().and_then(|page| wire::BACKUP_PAGE.decode(&page)));
        }

        if !self.group_exists(group) {
            return Ok(None);
        }
        let first_page = self.call(StartBackup(group)).await?;
        Ok(Some(first_page))
    }

    /// Whether the cluster has a Raft group with this id.
    fn group_exists(&self, group: GroupId) -> bool {
        // Groups are numbered consecutively, so their count determines which ids exist.
        let existing_groups: GroupCount = self.groups().count();
        existing_groups.position(group).is_some()
    }
}
