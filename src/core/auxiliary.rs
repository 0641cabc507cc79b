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
//! A row's type gains a field through [`AuxRow::SECTIONS`], which leaves the bytes of rows without that field as they are.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::group::hash_joined;
use crate::stored::{self, RecordError, Sections};
use xcron_types::id::TaskKey;

pub(crate) const ROW_V1: u8 = 1;
const WHAT: &str = "auxiliary row";

/// The kind of an auxiliary row. Variants are stored by position, so add new ones only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum AuxKind {
    /// A marker of [`crate::history`].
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
    /// The counters of [`GroupTracking`]. The index of parked runs (`features/recovery.rs`), a marker of
    /// [`crate::history`] and the incident logs (`features/alerts/incidents.rs`) have this kind too, under other sort
    /// keys.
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
    /// A marker of [`crate::history`].
    LedgersKept,
    /// The number of a namespace's open failures whose tasks have expired.
    ExpiredFailures,
    /// Open failures of a task for which its state has no room.
    FailurePage,
    /// The edits that a recurring task remembers.
    Revisions,
}

impl AuxKind {
    /// Every kind, in the order of the ordinals.
    pub const ALL: [Self; 24] = [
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
        Self::FailurePage,
        Self::Revisions,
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

/// The value type for one kind of auxiliary row. Implementors are stored, so their serialised fields are frozen.
///
/// To add a field, mark it `#[serde(skip)]`, give it a number in [`Self::SECTIONS`], and implement the two methods for
/// sections.
pub trait AuxRow: Serialize + DeserializeOwned {
    const KIND: AuxKind;
    /// The numbers of the sections that may follow the frozen fields. Append-only.
    const SECTIONS: &[u8] = &[];

    /// Adds a section for each later field that has a value.
    fn write_sections(&self, _sections: &mut Sections<'_>) {}

    /// Sets the later fields. Not called for a row without sections.
    fn read_sections(&mut self, _sections: &Sections<'_>) -> Result<(), RecordError> {
        Ok(())
    }

    fn key(order: impl Into<Vec<u8>>, home: TaskKey) -> AuxKey {
        AuxKey {
            kind: Self::KIND,
            order: order.into(),
            home,
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut sections = Sections::default();
        self.write_sections(&mut sections);

        let mut bytes = stored::versioned(ROW_V1, self);
        sections.append_if_any(&mut bytes);
        bytes
    }

    fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let (mut row, rest): (Self, _) = stored::decode_start(WHAT, ROW_V1, bytes)?;
        if !rest.is_empty() {
            row.read_sections(&Sections::decode_trailing(WHAT, rest, Self::SECTIONS)?)?;
        }
        Ok(row)
    }
}

/// Group-wide counters for run tracking. The row's presence is also a marker of [`crate::history`].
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

#[cfg(test)]
mod tests {
    use super::*;

    /// A row's type as it is first stored.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Before(u8);

    impl AuxRow for Before {
        const KIND: AuxKind = AuxKind::Freeze;
    }

    /// The same type after it has gained a field.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct After(u8, #[serde(skip)] Option<u16>);

    impl AuxRow for After {
        const KIND: AuxKind = AuxKind::Freeze;
        const SECTIONS: &[u8] = &[1];

        fn write_sections(&self, sections: &mut Sections<'_>) {
            sections.put(1, self.1);
        }

        fn read_sections(&mut self, sections: &Sections<'_>) -> Result<(), RecordError> {
            self.1 = sections.get(WHAT, 1)?;
            Ok(())
        }
    }

    #[test]
    fn a_row_without_the_later_field_keeps_its_bytes() {
        assert_eq!(After(7, None).encode(), Before(7).encode());
        assert_eq!(After::decode(&Before(7).encode()), Ok(After(7, None)));
    }

    #[test]
    fn a_later_field_is_stored_as_a_section() {
        let bytes = After(7, Some(9)).encode();
        assert_eq!(bytes, [1, 7, 1, 1, 1, 9]);
        assert_eq!(After::decode(&bytes), Ok(After(7, Some(9))));
    }

    #[test]
    fn an_unknown_section_is_refused_instead_of_dropped() {
        let refused = Before::decode(&After(7, Some(9)).encode());
        assert_eq!(refused, Err(RecordError::Section { what: WHAT, section: 1 }));
    }

    #[test]
    fn surplus_bytes_are_damage() {
        for surplus in [&[0][..], &[1], &[1, 1, 1, 9, 0]] {
            let bytes = [&Before(7).encode(), surplus].concat();
            assert!(
                matches!(After::decode(&bytes), Err(RecordError::Damaged { .. })),
                "{surplus:?}"
            );
        }
    }
}
