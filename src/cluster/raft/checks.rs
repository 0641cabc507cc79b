//! Tracks the latest integrity check of each replica on this node. `checking.rs` runs the checks.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use crate::raft::records::LogId;
use xcron_core::verify::Checked;
use xcron_types::id::GroupId;

#[derive(Clone, Debug)]
pub(super) enum Progress {
    Steps(u64),
    Done(Checked),
}

/// Handle to the integrity check of one replica. Dropping the handle cancels the check.
#[derive(Debug)]
pub(super) struct Check {
    pub after: LogId,
    pub progress: watch::Receiver<Progress>,
    pub task: AbortHandle,
}

impl Drop for Check {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) type Checks = Mutex<BTreeMap<GroupId, Check>>;
