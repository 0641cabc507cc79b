//! The records of format 1: one version byte, then the postcard encoding of these types. They are only read.
//!
//! The fields and variants are in their stored order. Raft's records are those of openraft 0.10.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::Deserialize;

use crate::format1::error::MigrationError;
use xcron_core::stored::{RecordError, decode};
use xcron_core::task::{self, Counts, Life};
use xcron_storage::identity::{Identity, Stage};
use xcron_types::id::{GroupCount, NodeId, TaskId, TaskKey};

const V1: u8 = 1;
/// Record version 2, used only for tasks and task states: the fields of version 1, followed by further fields.
const V2: u8 = 2;

/// Reads a record that has only one version.
pub(super) fn read<'a, T: Deserialize<'a>>(what: &'static str, bytes: &'a [u8]) -> Result<T, RecordError> {
    decode(what, V1, bytes)
}

/// Decodes a format 1 node identity into the current type. The node's key is added at the next start.
pub(super) fn identity(bytes: &[u8]) -> Result<Identity, MigrationError> {
    let (node, cluster, groups, stage): (NodeId, u128, GroupCount, Stage) = read("identity", bytes)?;
    Ok(Identity {
        stage,
        ..Identity::joining(node, cluster, groups)
    })
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) enum Schedule {
    Once { at_ms: u64 },
    Cron { expression: String, timezone: String },
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Spec {
    pub id: TaskId,
    pub schedule: Schedule,
    pub url: String,
    pub body: Bytes,
    pub created_ms: u64,
    #[serde(skip)]
    pub is_at_most_once: bool,
    #[serde(skip)]
    pub revision: u32,
}

impl Spec {
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let (spec, is_at_most_once, revision) = match bytes.first() {
            Some(&V2) => decode("task", V2, bytes)?,
            _ => (read("task", bytes)?, false, 1),
        };
        Ok(Self {
            is_at_most_once,
            revision,
            ..spec
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) enum Verdict {
    Delivered,
    Failed,
    SkippedMisfire,
    Cancelled,
    SkippedUnknown,
}

impl Verdict {
    pub(crate) fn to_current_format(self) -> task::Verdict {
        match self {
            Self::Delivered => task::Verdict::Delivered,
            Self::Failed => task::Verdict::Failed,
            Self::SkippedMisfire | Self::SkippedUnknown => task::Verdict::Skipped,
            Self::Cancelled => task::Verdict::Cancelled,
        }
    }
}

#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct Outcome {
    pub due_ms: u64,
    pub count: u64,
    pub attempts: u16,
    pub verdict: Verdict,
    /// The HTTP status, or 0 if there was no response.
    pub status: u16,
    pub at_ms: u64,
}

/// A run that is waiting for its next attempt.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct RetryingRun {
    pub due_ms: u64,
    pub run_number: u64,
    pub attempts: u16,
    pub retry_ms: u64,
}

#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct Claim {
    pub due_ms: u64,
    pub run_number: u64,
    pub generation: u64,
    pub at_ms: u64,
}

/// The hash of a callback's target. The migration discards it and recomputes it from the URL.
type TargetHash = u32;

#[derive(Clone, Debug, Deserialize)]
pub(super) struct State {
    _unused_target_hash: TargetHash,
    pub revision: u32,
    pub life: Life,
    pub next_due_ms: Option<u64>,
    pub due_times_passed: u64,
    pub counts: Counts,
    pub duplicate_reports: u64,
    pub retrying: Vec<RetryingRun>,
    pub outcomes: Vec<Outcome>,
    pub expire_ms: Option<u64>,
    #[serde(skip)]
    pub claim: Option<Claim>,
}

impl State {
    /// Returns the state of a newly created task that is first due at `due_ms`.
    pub fn new(due_ms: u64) -> Self {
        Self {
            // This field exists only so that stored states can be decoded.
            _unused_target_hash: 0,
            revision: 1,
            life: Life::Pending,
            next_due_ms: Some(due_ms),
            due_times_passed: 0,
            counts: Counts::default(),
            duplicate_reports: 0,
            retrying: Vec::new(),
            outcomes: Vec::new(),
            expire_ms: None,
            claim: None,
        }
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let (state, claim) = match bytes.first() {
            Some(&V2) => decode("task state", V2, bytes)?,
            _ => (read("task state", bytes)?, None),
        };
        Ok(Self { claim, ..state })
    }
}

/// A task's definition (`spec`) and state. `spec` is `None` for a deleted task.
#[derive(Clone, Debug)]
pub(super) struct Rows {
    pub spec: Option<Spec>,
    pub state: State,
}

#[derive(Debug, Deserialize)]
pub(super) enum Op<'a> {
    Lead(NodeId),
    Create {
        key: TaskKey,
        spec: &'a [u8],
        due_ms: u64,
        _unused_target_hash: TargetHash,
    },
    Delete {
        key: TaskKey,
        at_ms: u64,
        expire_ms: u64,
    },
    Settle(RunRef, AttemptReport),
    Expire {
        key: TaskKey,
        at_ms: u64,
    },
    Update {
        key: TaskKey,
        spec: &'a [u8],
        due_ms: u64,
        _unused_target_hash: TargetHash,
        revision: u32,
        at_ms: u64,
    },
    Claim {
        of: RunRef,
        at_ms: u64,
        next_due_ms: Option<u64>,
    },
}

/// Identifies the run that an operation applies to.
#[derive(Debug, Deserialize)]
pub(super) struct RunRef {
    pub key: TaskKey,
    pub generation: u64,
    pub revision: u32,
    pub due_ms: u64,
    /// The task's next due time when the run started. If the run skips missed due times, this is the first of them, and
    /// `skipped` is their number.
    pub oldest_due_ms: u64,
    pub skipped: u64,
}

#[derive(Debug, Deserialize)]
pub(super) struct AttemptReport {
    pub attempt: u16,
    pub result: AttemptResult,
    pub status: u16,
    pub at_ms: u64,
    pub next_due_ms: Option<u64>,
    pub expire_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) enum AttemptResult {
    Delivered,
    Retry { at_ms: u64 },
    Failed,
    Stop,
    Unknown,
}

/// Identifies a Raft leader. In format 1 a term may have several leaders, ordered by node id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Leader {
    pub term: u64,
    pub node: NodeId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct LogId {
    pub leader: Leader,
    /// The entry's position in the log, starting at 0.
    pub index: u64,
}

#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct Vote {
    pub leader: Leader,
    _is_committed: bool,
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct Membership {
    /// The voters. During a joint consensus there are two sets, the old one first.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// Voters and learners.
    pub nodes: BTreeSet<NodeId>,
}

#[derive(Debug, Deserialize)]
pub(super) enum Payload<'a> {
    Blank,
    Operations(&'a [u8]),
    Members(Membership),
}

/// How far the store has applied a log.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Position {
    pub applied: Option<LogId>,
    pub members_id: Option<LogId>,
    pub members: Membership,
}

/// The metadata of a group, as format 1 stores it.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Meta {
    /// An encoded [`Position`]: how far the log has been applied.
    pub position: Bytes,
    pub generation: u64,
    pub leader: Option<NodeId>,
    _pending: u64,
    /// A checksum of the group's tasks: the wrapping sum of the hashes of their state rows.
    pub digest: u64,
}

/// The removal of a group's replica from this node.
pub(super) struct Removal {
    pub tombstone: Tombstone,
    /// `false` if the node stopped while it was still deleting the replica.
    pub is_done: bool,
}

/// The last Raft vote and last log id of a removed replica. Later votes on this node must respect them.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Tombstone {
    pub vote: Option<Vote>,
    pub last: Option<LogId>,
}
