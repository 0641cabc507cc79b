//! The operations of [`crate::release::Feature::Ledgers`]. These types are stored in the log, so they may only gain
//! variants at the end.

use serde::{Deserialize, Serialize};

use crate::features::periods::packed::PackedLedger;
use crate::op::{Op, Stamp};
use crate::task::{FireKey, LiveFire};
use xcron_types::id::{TaskId, TaskKey};

/// An operation on a task's period ledger or on a run that waits for a retry. The first one in a group's log also
/// writes the marker [`crate::auxiliary::LedgersKept`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerOp {
    /// The task to change. `None` if the operation only writes the group's `LedgersKept` marker.
    pub(crate) key: Option<TaskKey>,
    pub(crate) stamp: Stamp,
    pub(crate) action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Upgrades a ledger of release 0.3.0, as any other operation on its task would.
    Upgrade,
    /// Brings the next attempt of a run forward, unless the run has changed.
    RetryNow(LiveFire),
    /// Resolves a run that has no period and is waiting for a retry, unless the run has changed.
    ResolveWaiting {
        run: LiveFire,
        note: String,
        expire_ms: u64,
    },
    /// Closes a period of a retired ledger, with a note.
    ResolveRetired(u32, String),
    /// Records the result of a job that was running when its ledger was retired.
    Report { fire: FireKey, has_succeeded: bool },
    /// Imports a ledger into the task's unused one. If the id has no ledger, stores the import as a retired ledger.
    Import(TaskId, Box<PackedLedger>),
    /// Removes a retired ledger.
    Purge,
}

impl Action {
    pub(crate) fn on(self, key: TaskKey, stamp: Stamp) -> Op<'static> {
        Op::Ledger(Box::new(LedgerOp {
            key: Some(key),
            stamp,
            action: self,
        }))
    }
}

impl LedgerOp {
    /// The operation that only writes the group's `LedgersKept` marker, which enables ledger upgrades.
    pub fn start() -> Op<'static> {
        Op::Ledger(Box::new(Self {
            key: None,
            stamp: Stamp::default(),
            action: Action::Upgrade,
        }))
    }

    /// Upgrades the ledger of one task.
    pub fn upgrade(key: TaskKey, at_ms: u64) -> Op<'static> {
        Action::Upgrade.on(key, Stamp { request: 0, at_ms })
    }
}
