//! Records when the outcome of each job was first stored, in true time.
//!
//! An outcome's own timestamp comes from the leader's clock, which may be wrong. So only the true time shows exactly
//! whether the outcome was stored before the report was acknowledged.

use std::collections::BTreeMap;

use xcron_core::reason::Reason;
use xcron_core::stored;
use xcron_core::task::Outcome;
use xcron_storage::store::GroupMeta;
use xcron_storage::store::key::{self, Fact, Table};
use xcron_storage::store::kv::{ReadKv, Write};
use xcron_types::id::{GroupCount, TaskKey};

/// Time within which a node that resumes from a pause has compared its clock with its peers.
const CLOCK_COMPARED_US: u64 = 3_000_000;

/// The first commit, on any node, that contained an outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FirstCommit {
    /// True time of the commit.
    pub at_us: u64,
    /// Microseconds by which the leader's monotonic clock ran ahead of true time during a pause just before the commit.
    /// Zero if there was no such pause. A node can mistake this drift for a backward jump of its wall clock, and its
    /// timestamps then include the drift until peers confirm the time.
    pub leader_gain_us: u64,
}

/// The end of a node's pause.
#[derive(Clone, Copy, Debug)]
struct Resumed {
    at_us: u64,
    gain_us: u64,
}

/// The first commits of the outcomes that a job's report or its silence has decided.
#[derive(Clone, Debug, Default)]
pub(crate) struct JobOutcomes {
    /// The latest pause of each node, by node id.
    resumed: BTreeMap<u64, Resumed>,
    /// Keyed by the task, the run's due time and the outcome's timestamp.
    commits: BTreeMap<(TaskKey, u64, u64), FirstCommit>,
}

impl JobOutcomes {
    /// Records the end of a pause during which the node's monotonic clock gained `gain_us` on true time.
    pub fn record_resume(&mut self, node_id: u64, at_us: u64, gain_us: u64) {
        self.resumed.insert(node_id, Resumed { at_us, gain_us });
    }

    /// Records the job outcomes among the writes of a commit. `rows` is the node's store after the commit.
    pub fn record_commit(&mut self, writes: &[Write], rows: &dyn ReadKv, groups: GroupCount, at_us: u64) {
        let states = writes.iter().filter(|write| write.table == Table::State);
        let states = states.filter_map(|write| {
            // The key of a task's state is the shard, in two bytes, followed by the task's key.
            let task = TaskKey(write.key.get(2..)?.try_into().ok()?);
            Some((task, stored::decode_state(write.value.as_ref()?).ok()?))
        });
        for (task, state) in states {
            for outcome in &state.outcomes {
                if matches!(
                    outcome.reason,
                    Reason::JobSucceeded | Reason::JobFailed | Reason::JobTimeout | Reason::HeartbeatLost
                ) {
                    self.record(task, outcome, leader_of(task, rows, groups), at_us);
                }
            }
        }
    }

    /// Records that a node stored `outcome` under the given leader, unless a node has stored that outcome before.
    pub fn record(&mut self, task: TaskKey, outcome: &Outcome, leader: Option<u64>, at_us: u64) {
        let leader_gain_us = leader
            .and_then(|leader| self.resumed.get(&leader))
            .filter(|resumed| at_us < resumed.at_us + CLOCK_COMPARED_US)
            .map_or(0, |resumed| resumed.gain_us);
        self.commits
            .entry((task, outcome.fire.due_ms, outcome.at_ms))
            .or_insert(FirstCommit { at_us, leader_gain_us });
    }

    /// Returns the outcome's first commit. `None` means that no commit had the outcome in the task's state.
    pub fn first_commit(&self, task: TaskKey, outcome: &Outcome) -> Option<FirstCommit> {
        self.commits.get(&(task, outcome.fire.due_ms, outcome.at_ms)).copied()
    }
}

fn leader_of(task: TaskKey, rows: &dyn ReadKv, groups: GroupCount) -> Option<u64> {
    let row = key::fact(Fact::Applied, groups.group_of(task.shard()));
    GroupMeta::decode(&rows.get(Table::State, &row).ok()??)
        .ok()?
        .state
        .leader
}
