//! Fetches the parts of a backup from the nodes that have them.

use std::time::Duration;

use crate::router::call::Router;
use crate::router::rpc::{Route, requests};
use crate::router::{BackupCursor, BackupPage, CallResult, wire};
use xcron_core::release::Feature;
use xcron_types::id::GroupId;

/// Timeout for fetching each part of a group's backup after the first. If a part does not arrive, the whole group is
/// read again.
const PART_DEADLINE: Duration = Duration::from_secs(5);

requests! { |replicas, group|
    /// Takes a consistent snapshot of the group, and returns the first part of its backup.
    StartBackup(id: GroupId) -> BackupPage {
        wire: ([18], wire::BACKUP_PAGE, Feature::Base),
        to: (Route::Linearizable, id),
        serve: replicas.0.backups.first(replicas.groups(), group).await?,
    }
}

impl Router {
    /// Fetches the page of a group's backup at `cursor`, or starts a backup if there is no cursor. Returns `None` if
    /// the group does not exist, or if a later page cannot be fetched, in which case the group must be read again.
    pub(in crate::router) async fn backup(
        &self,
        group: GroupId,
        cursor: Option<BackupCursor>,
    ) -> CallResult<Option<BackupPage>> {
        // Only the node that took the snapshot has its further parts.
        if let Some(cursor) = cursor {
            let request = wire::BACKUP_NEXT.encode(&cursor);
            let response = self.send(Some(cursor.node), request, PART_DEADLINE).await;
            return Ok(response.ok().and_then(|page| wire::BACKUP_PAGE.decode(&page)));
        }

        if self.groups().count().position(group).is_none() {
            return Ok(None);
        }
        let first_page = self.call(StartBackup(group)).await?;
        Ok(Some(first_page))
    }
}
