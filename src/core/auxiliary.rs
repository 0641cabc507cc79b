//! Auxiliary rows: the replicated rows of a group that are neither a task nor derived from one, such as responses, the list of runs
//! and alert events.
//!
//! Only operations write them (`core/apply/auxiliary.rs`). They count towards the group's digest, and are part of snapshots and
//! backups. See doc/design/storage.md#auxiliary-rows.
//!
//! Each auxiliary row names a *home* key, from which a restore computes its group.
//!
//! Applying an operation never scans auxiliary rows, because the result of a scan could depend on a replica's
//! tombstones. Instead the leader scans, and names the keys in the operation.
//!
//! Replicas must write the same bytes for the same log, and 0.1.0 writes no auxiliary rows. So a group starts writing
//! them at the first operation that 0.1.0 cannot read. A leader proposes that operation only when every node has
//! announced a newer release; `downgrade_to` makes a node announce the older one.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::group::hash_joined;
use crate::stored::{self, RecordError};
use xcron_types::id::TaskKey;

const ROW_V1: u8 = 1;

/// The kind of an auxiliary row. Variants are stored by position, so add new ones only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum AuxKind {
    /// A marker that is written once every node can read auxiliary rows. From then on, outcomes are listed and counted,
    /// and raise alerts.
    Recording,
    /// The response to an attempt, and the reports of its job.
    AttemptDetail,
    /// An entry in the list of runs.
    Run,
    /// A namespace's outcome counts for each minute of one hour.
    RunCounts,
    /// How much of the list of runs a namespace occupies.
    RunUsage,
    /// The alert rules, copied from the cluster settings into each Raft group so that replicas can read them while
    /// applying the log.
    AlertRules,
    /// An outbox: one rule's alert events that were raised in this Raft group, and that the group which sends the
    /// namespace's alerts has not acknowledged yet.
    AlertEvents,
    /// The number of the latest batch of alert events that a rule has collected from each group, for detecting
    /// duplicates.
    AlertState,
    /// A mailbox: a rule's events and message that have not reached their channel yet.
    AlertMessage,
    /// A calendar, copied from the cluster settings into each Raft group so that replicas can read it while applying
    /// the log.
    Calendar,
    /// When each flow with a slow rate limit was last allowed to send, so that a new leader keeps to the limit.
    FlowTurns,
    /// The latest messages that a rule has sent.
    AlertHistory,
    /// A marker that is written once every node can read [`crate::task::tracking`]. From then on, operations maintain
    /// that state. The index of parked runs (`features/recovery.rs`), [`CausesKept`] and the incident logs
    /// (`features/alerts/incidents.rs`) have this kind too, under other sort keys.
    Tracking,
    /// An outbox shared by several rules: alert events that the Raft group which sends the namespace's alerts has not
    /// acknowledged yet.
    SharedEvents,
    /// Alert events for several rules that the Raft group which sends the namespace's alerts has collected, but not yet
    /// distributed to each rule's mailboxes.
    AlertInbox,
    /// The size of one [`Self::AttemptDetail`]. These rows sort in the order in which a namespace's details are
    /// evicted.
    Output,
    /// The total size of a namespace's attempt details.
    OutputUsage,
    /// The details of a task's period (a day, week or month) that has succeeded or was marked as resolved.
    ClosedPeriod,
    /// A marker that the group's period ledgers (each task's record of which periods are done) were restored from a
    /// backup.
    RestoredLedgers,
    /// Whether the group is frozen by `xcron cluster freeze`, so that it refuses writes and starts no callbacks.
    Freeze,
    /// A marker that is written once every node can read [`crate::release::Feature::Ledgers`]. From then on, operations
    /// convert the ledgers (records of finished periods) that they touch to the newer format.
    LedgersKept,
    /// The number of a namespace's open failures whose tasks have expired.
    ExpiredFailures,
}

impl AuxKind {
    /// Every kind, in the order of the ordinals.
    pub const ALL: [Self; 22] = [
        Self::Recording,
        Self::AttemptDetail,
        Self::Run,
        Self::RunCounts,
        Self::RunUsage,
        Self::AlertRules,
        Self::AlertEvents,
        Self::AlertState,
        Self::AlertMessage,
        Self::Calendar,
        Self::FlowTurns,
        Self::AlertHistory,
        Self::Tracking,
        Self::SharedEvents,
        Self::AlertInbox,
        Self::Output,
        Self::OutputUsage,
        Self::ClosedPeriod,
        Self::RestoredLedgers,
        Self::Freeze,
        Self::LedgersKept,
        Self::ExpiredFailures,
    ];
}

/// The key of an auxiliary row. Stored in logs and backups, so the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AuxKey {
    pub kind: AuxKind,
    /// The sort key among rows of the same kind.
    pub order: Vec<u8>,
    /// Determines the row's group, so that a restore can place the row in a cluster with any number of groups. The key
    /// of a task or a rule, or [`crate::apply::View::home`] for a row about the whole group.
    pub home: TaskKey,
}

impl AuxKey {
    /// The hash that the row with this key and `value` contributes to [`crate::apply::GroupState::digest`].
    pub fn digest(&self, value: &[u8]) -> u64 {
        hash_joined([&self.home.0, &[self.kind as u8], &self.order, value])
    }
}

/// The value type for one kind of auxiliary row. Implementors are stored, so their fields are frozen.
pub trait AuxRow: Serialize + DeserializeOwned {
    const KIND: AuxKind;

    fn key(order: impl Into<Vec<u8>>, home: TaskKey) -> AuxKey {
        AuxKey {
            kind: Self::KIND,
            order: order.into(),
            home,
        }
    }

    fn encode(&self) -> Vec<u8> {
        stored::versioned(ROW_V1, self)
    }

    fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        stored::decode("auxiliary row", ROW_V1, bytes)
    }
}

/// Marker row: the group lists and counts outcomes, and raises alerts. See [`AuxKind::Recording`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recording;

impl AuxRow for Recording {
    const KIND: AuxKind = AuxKind::Recording;
}

/// Marker row: every replica of the group can read upgraded period ledgers. See [`AuxKind::LedgersKept`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgersKept;

impl AuxRow for LedgersKept {
    const KIND: AuxKind = AuxKind::LedgersKept;
}

/// Marker row: every replica of the group keeps the response and the output of each open failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CausesKept;

impl AuxRow for CausesKept {
    const KIND: AuxKind = AuxKind::Tracking;
}

impl CausesKept {
    pub fn row(home: TaskKey) -> AuxKey {
        Self::key(*b"causes", home)
    }
}

/// Group-wide counters for run tracking. The row's presence also turns tracking on: see [`AuxKind::Tracking`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupTracking {
    /// The fencing token (a rising number) given to the worker that most recently claimed a long job. Kept per group,
    /// because a task's own counter would restart when its id is reused.
    pub(crate) fence: u64,
    /// A lower bound on the generation of the group's next leader.
    pub(crate) generation_min: u64,
}

impl AuxRow for GroupTracking {
    const KIND: AuxKind = AuxKind::Tracking;
}

/// The progress of a cluster freeze in this group. The stored value only increases, so a delayed request cannot undo a
/// newer one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Freeze {
    /// The revision of the directory (the replicated cluster settings) when the freeze or unfreeze was requested. A
    /// request with a higher value is the newer one.
    pub epoch: u64,
    pub stage: FreezeStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FreezeStage {
    /// The group refuses writes, and starts no attempt.
    Draining,
    /// As in `Draining`, and every attempt that was in flight has been recorded.
    Settled,
    Ended,
}

impl AuxRow for Freeze {
    const KIND: AuxKind = AuxKind::Freeze;
}
