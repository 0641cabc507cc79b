//! The latest snapshot install of each group on this node, so that none is started twice. `install.rs` runs the installs.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::raft::records::LogId;
use xcron_types::id::{GroupId, NodeId};

/// Identifies the snapshot that is to be installed.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Wanted {
    /// The node that has sent it.
    pub from: NodeId,
    /// The term in which the sender leads.
    pub term: u64,
    /// Last entry in it.
    pub last: LogId,
}

/// The result of an install, with the text of its error.
pub(super) type Result = std::result::Result<(), String>;
/// Receives the result of an install when it has ended.
pub(super) type Following = watch::Receiver<Option<Result>>;

/// The latest install of each group. A successful one is kept, because its answer may have been lost.
#[derive(Debug, Default)]
pub(super) struct Installs(Mutex<BTreeMap<GroupId, (Wanted, Following)>>);

impl Installs {
    /// Forgets the last install of a group whose replica starts again: it is not valid for the new replica.
    pub(super) fn forget(&self, group: GroupId) {
        self.0.lock().remove(&group);
    }

    /// Returns the result of the wanted install. Joins a running one, or starts a new one with `begin`. `None` while a
    /// different install is running.
    pub(super) fn follow(
        &self,
        group: GroupId,
        wanted: &Wanted,
        begin: impl FnOnce() -> Following,
    ) -> Option<Following> {
        let mut installs = self.0.lock();
        if let Some((before, result)) = installs.get(&group) {
            // If the sender was dropped without a result, the install is no longer running.
            let goes_on = result.borrow().is_none() && result.has_changed().is_ok();
            let has_succeeded = matches!(&*result.borrow(), Some(Ok(())));
            if before == wanted && (goes_on || has_succeeded) {
                return Some(result.clone());
            }
            if goes_on {
                return None;
            }
        }
        let result = begin();
        installs.insert(group, (wanted.clone(), result.clone()));
        Some(result)
    }
}
