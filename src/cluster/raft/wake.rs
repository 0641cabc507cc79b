//! The groups that have work for the next turn of `engine.rs`. Any thread may add one.

use parking_lot::Mutex;
use tokio::sync::Notify;

use xcron_types::id::GroupId;

#[derive(Debug, Default)]
pub(super) struct Wake {
    groups: Mutex<Vec<GroupId>>,
    added: Notify,
}

impl Wake {
    pub fn add(&self, group: GroupId) {
        let mut groups = self.groups.lock();
        groups.push(group);
        if groups.len() == 1 {
            drop(groups);
            self.added.notify_one();
        }
    }

    /// Completes when there is a group. Only one task may wait here.
    pub async fn any(&self) {
        while self.groups.lock().is_empty() {
            self.added.notified().await;
        }
    }

    /// Replaces the content of `groups` by those that were added, each of them once.
    pub fn take(&self, groups: &mut Vec<GroupId>) {
        groups.clear();
        std::mem::swap(groups, &mut self.groups.lock());
        groups.sort_unstable();
        groups.dedup();
    }
}
