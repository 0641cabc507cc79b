//! What the groups of a node need to run.

use std::sync::Arc;

use crate::peer::Call;
use crate::raft::hook::AppliedHook;
use crate::raft::metrics::Metrics;
use xcron_runtime::blocking::Blocking;
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::failure::Failure;
use xcron_storage::header_keys::HeaderKeys;
use xcron_storage::store::{Kv, Spools};
use xcron_storage::wal::Wal;
use xcron_types::id::{GroupCount, NodeId};

/// Everything that the groups of a node need.
pub struct RaftParts {
    /// This node.
    pub node: NodeId,
    /// The shared log stream.
    pub wal: Wal,
    /// The store of the state.
    pub kv: Arc<dyn Kv>,
    /// For the secret headers of the tasks in it.
    pub header_keys: HeaderKeys,
    /// Storage for snapshots that other nodes send.
    pub spools: Arc<dyn Spools>,
    /// Threads for work that blocks.
    pub blocking: Arc<dyn Blocking>,
    /// The thread that applies entries.
    pub applying: Arc<dyn Blocking>,
    /// For the times of elections.
    pub entropy: Arc<dyn Entropy>,
    /// Number of groups.
    pub count: GroupCount,
    /// Only the simulation has others than the default.
    pub log_steps: LogSteps,
    /// Receives the changes of each applied batch.
    pub hook: Arc<dyn AppliedHook>,
    /// Sends calls to other nodes.
    pub call: Arc<dyn Call>,
    /// Where a fatal fault is reported.
    pub failure: Failure,
    /// The metrics of the groups.
    pub metrics: Arc<Metrics>,
    /// A clock that includes the time during which the machine was suspended.
    pub clock: Arc<dyn Clock>,
}

/// How many entries of a group's log are snapshotted and sent at once.
#[derive(Clone, Copy, Debug)]
pub struct LogSteps {
    /// A log with this many applied entries is shortened.
    pub snapshot_entries: u64,
    /// Largest number of entries in one message to a follower.
    pub message_entries: u64,
}

impl Default for LogSteps {
    fn default() -> Self {
        Self {
            snapshot_entries: 4_000,
            message_entries: 300,
        }
    }
}
