//! Fetches the parts of a backup from the nodes that have them.

use std::time::Duration;

use crate::router::CallResult;
use crate::router::backups::{BackupCursor, BackupPage};
use crate::router::call::Router;
use crate::router::wire::{GroupCall, GroupReply};
use xcron_types::id::GroupId;

/// How long a later part may take. Without it the whole group is read again.
const PART_DEADLINE: Duration = Duration::from_secs(5);

impl Router {
    pub(super) async fn backup(&self, group: GroupId, cursor: Option<BackupCursor>) -> CallResult<Option<BackupPage>> {
        let reply = match cursor {
            Some(cursor) => self
                .ask(Some(cursor.node), &GroupCall::BackupNext(cursor), PART_DEADLINE)
                .await
                .ok(),
            None if self.groups().count().position(group).is_none() => None,
            None => Some(self.search(group, &GroupCall::Backup(group)).await?),
        };
        Ok(match reply {
            Some(GroupReply::Backup(page)) => Some(page),
            _ => None,
        })
    }
}
