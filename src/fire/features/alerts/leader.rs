//! State and helpers shared by a group leader's alert loops.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::metrics::Metrics;
use crate::windows::Windows;
use xcron_cluster::raft::Groups;
use xcron_cluster::router::{KnownDirectory, Router};
use xcron_cluster::supervisor::LedGroup;
use xcron_core::directory::Directory;
use xcron_core::features::alerts::rules::RuleSet;
use xcron_core::op::Op;
use xcron_core::op::alert::AlertOp;
use xcron_outbound::channels::Messenger;
use xcron_runtime::clock::Clock;
use xcron_runtime::failure::Failure;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_storage::store::StoreError;

/// How often a leader looks for new events and messages while there are rules.
pub(super) const TICK: Duration = Duration::from_millis(500);

/// The empty key prefix, which selects all rows of a kind.
pub(super) const ALL_ROWS: &[u8] = &[];

pub struct AlertParts {
    pub groups: Groups,
    pub router: Arc<Router>,
    pub directory: KnownDirectory,
    /// Each Raft group's window (its in-memory timers and started runs), used to check whether a task has a request in
    /// flight.
    pub windows: Windows,
    pub messenger: Arc<dyn Messenger>,
    pub clock: Arc<dyn Clock>,
    pub trusted_clock: TrustedClock,
    pub metrics: Arc<Metrics>,
    /// Stops the node after a fault of the store.
    pub failure: Failure,
}

pub(super) struct Shared {
    pub parts: AlertParts,

    /// The alert rules from the latest known version of the directory (the replicated cluster settings).
    cluster_rules: Mutex<Arc<RuleSet>>,
}

impl Shared {
    pub fn new(parts: AlertParts) -> Self {
        Self {
            parts,

            cluster_rules: Mutex::default(),
        }
    }

    pub fn directory(&self) -> Option<Arc<Directory>> {
        self.parts.directory.borrow().clone()
    }

    /// Whether the cluster settings are known, and allow nodes to send callbacks now.
    pub(crate) fn are_callbacks_allowed(&self) -> bool {
        self.directory().is_some_and(|directory| !directory.holds_firing())
    }

    /// Returns the alert rules that every Raft group should store, according to this node's copy of the directory (the
    /// replicated cluster settings). `None` until the directory is known.
    pub(crate) fn cluster_rules(&self) -> Option<Arc<RuleSet>> {
        let directory = self.directory()?;

        let mut cluster_rules = self.cluster_rules.lock();
        if cluster_rules.version != directory.revision {
            *cluster_rules = Arc::new(RuleSet::of(&directory));
        }
        Some(cluster_rules.clone())
    }
}

#[derive(Clone)]
pub(super) struct Leader {
    pub shared: Arc<Shared>,
    pub group: LedGroup,
}

impl Leader {
    /// Reads the alert rules stored in this Raft group. They are a copy of the cluster-wide rules, and may lag behind
    /// them.
    pub fn rules(&self) -> Result<Arc<RuleSet>, StoreError> {
        self.group.store().alert_rules()
    }

    /// Commits an alert operation, and returns whether it succeeded. Callers need not retry, because a later round
    /// finds the same work.
    pub async fn propose(&self, op: AlertOp) -> bool {
        let op = Op::Alert(Box::new(op));
        self.group.commit(op).await
    }
}
