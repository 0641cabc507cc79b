//! The operations on upgraded period ledgers. These types are stored in the log, so they may only gain
//! variants at the end.

use serde::{Deserialize, Serialize};

use crate::features::periods::packed::PackedLedger;
use crate::op::Stamp;
use crate::task::{FireKey, LiveFire};
use xcron_types::id::{TaskId, TaskKey};

/// An operation on a task's period ledger or on a run that waits for a retry. The first one in a group's log also
/// turns on a rule of [`crate::history`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerOp {
    /// The task to change. `None` if the operation only turns on that rule.
    pub(crate) key: Option<TaskKey>,
    pub(crate) stamp: Stamp,
    pub(crate) action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Upgrades the task's period ledger, as any other operation on its task would.
    Upgrade,
    /// Makes the next attempt of a run that waits for a retry due now, unless the run has changed since the leader read
    /// it.
    RetryNow(LiveFire),
    /// Ends a run that has no period and is waiting for a retry, because a user has marked it as resolved. Does nothing
    /// if the run has changed since the leader read it.
    ResolveWaiting {
        run: LiveFire,
        note: String,
        expire_ms: u64,
    },
    /// Marks the period with this index as resolved, with the user's note, after its task was deleted or has lost its
    /// `period`.
    ResolveRetired(u32, String),
    /// Records the result of a job that was running when its task was deleted or lost its `period`.
    Report { fire: FireKey, has_succeeded: bool },
    /// Imports a period ledger into the task's own, which must not record any period yet. If the id has no ledger,
    /// stores the import as a retired ledger, which starts no runs until a task with `period` takes it into use.
    Import(TaskId, Box<PackedLedger>),
    /// Removes the period ledger that was kept when its task was deleted or lost its `period`.
    Purge,
}
