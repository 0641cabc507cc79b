//! Auxiliary rows: the replicated rows of a group that are neither a task nor derived from one, such as responses, the list of runs
//! and alert events.
//!
//! Only operations write them (`core/apply/auxiliary.rs`). They count towards the group's digest, and are part of snapshots and
//! backups. See doc/decisions/052-auxiliary-rows.md.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::apply::digest_of_row;
use crate::stored::{self, RecordError};
use xcron_types::id::TaskKey;

const ROW_V1: u8 = 1;

/// What a row holds. The ordinals are stored: append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum AuxKind {
    /// Present once every node can read auxiliary rows. From then on, outcomes are listed and counted, and raise alerts.
    Recording,
    /// The response to an attempt, and the reports of its job.
    AttemptDetail,
    /// An entry in the list of runs.
    Run,
    /// The outcomes of a namespace in one minute.
    RunCounts,
    /// How much of the list of runs a namespace occupies.
    RunUsage,
    /// The group's copy of the alert rules.
    AlertRules,
    /// Events that the home group of their rule has not acknowledged.
    AlertEvents,
    /// What the home group of a rule has collected and sent.
    AlertState,
    /// A message that has not reached its channel.
    AlertMessage,
    /// The group's copy of a calendar.
    Calendar,
    /// When slow flows had their latest turns.
    FlowTurns,
    /// The latest messages that a rule has sent.
    AlertHistory,
    /// Present once every node can read [`crate::task::tracking`]. From then on, operations keep it up to date.
    Tracking,
    /// Events for several rules that the home group of their namespace has not acknowledged.
    SharedEvents,
    /// Those that it has collected, and not yet put into mailboxes.
    AlertInbox,
    /// The size of an [`Self::AttemptDetail`], in the order in which a namespace loses them.
    Output,
    /// Their sum for a namespace.
    OutputUsage,
    /// The details of a closed period.
    ClosedPeriod,
    /// Says that the group's ledgers come from a backup.
    RestoredLedgers,
    /// Whether the group is frozen.
    Freeze,
    /// Present once every node can read [`crate::release::Feature::Ledgers`]. From then on, operations upgrade the ledgers that they touch.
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

/// Identifies a row. Logs and backups contain it: frozen.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AuxKey {
    pub kind: AuxKind,
    /// Sorts the rows of a kind.
    pub order: Vec<u8>,
    /// A restore puts the row into the group of this key, however many groups the new cluster has. It is the key of a task or a
    /// rule, or [`crate::apply::View::home`] for a row about the whole group.
    pub home: TaskKey,
}

impl AuxKey {
    /// The row's part in [`crate::apply::GroupState::digest`].
    pub fn digest(&self, value: &[u8]) -> u64 {
        digest_of_row(self.home, &[&[self.kind as u8][..], &self.order, value].concat())
    }
}

/// The value of the rows of one kind. Its fields are stored: frozen.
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

/// The row of [`AuxKind::Recording`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recording;

impl AuxRow for Recording {
    const KIND: AuxKind = AuxKind::Recording;
}

/// The row of [`AuxKind::LedgersKept`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgersKept;

impl AuxRow for LedgersKept {
    const KIND: AuxKind = AuxKind::LedgersKept;
}

/// The row of [`AuxKind::Tracking`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupTracking {
    /// That of the latest claim. A task's own would start again when its id is reused.
    pub(crate) fence: u64,
    /// The next leadership has at least this generation.
    pub(crate) generation_min: u64,
}

impl AuxRow for GroupTracking {
    const KIND: AuxKind = AuxKind::Tracking;
}

/// The row of [`AuxKind::Freeze`]. It only rises, so a request that arrives late undoes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Freeze {
    /// The revision of the directory at the request.
    pub epoch: u64,
    pub stage: FreezeStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FreezeStage {
    /// The group refuses writes, and starts no attempt.
    Draining,
    /// Every attempt also has its outcome.
    Settled,
    Ended,
}

impl AuxRow for Freeze {
    const KIND: AuxKind = AuxKind::Freeze;
}
