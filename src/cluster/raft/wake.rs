//! The groups that have work for the next turn of `engine.rs`. Any thread may add one.

use parking_lot::Mutex;
use tokio::sync::Notify;

use xcron_types::id::GroupId;

#[derive(Debug, Default)]
pub(super) struct Wake {
    pending: Mutex<Pending>,
    loop_called: Notify,
}

#[derive(Debug, Default)]
struct Pending {
    groups: Vec<GroupId>,
    is_loop_called: bool,
}

impl Wake {
    /// Adds a group, and has the engine's loop take a turn.
    pub fn add(&self, group: GroupId) {
        self.add_for_writer(group);
        self.call_loop();
    }

    /// Adds a group whose work can wait for the next turn that the log's writer takes.
    pub fn add_for_writer(&self, group: GroupId) {
        self.pending.lock().groups.push(group);
    }

    pub fn call_loop(&self) {
        let was_called = std::mem::replace(&mut self.pending.lock().is_loop_called, true);
        if !was_called {
            self.loop_called.notify_one();
        }
    }

    /// Completes when the loop must take a turn. Only one task may wait here.
    pub async fn called(&self) {
        while !std::mem::take(&mut self.pending.lock().is_loop_called) {
            self.loop_called.notified().await;
        }
    }

    /// Replaces the content of `groups` by those that were added, each of them once.
    pub fn take(&self, groups: &mut Vec<GroupId>) {
        groups.clear();
        std::mem::swap(groups, &mut self.pending.lock().groups);
        groups.sort_unstable();
        groups.dedup();
    }
}
