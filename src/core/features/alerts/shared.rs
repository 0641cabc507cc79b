//! Alert events of a namespace with several rules. Each event is stored and forwarded once, with its *audience*: the
//! list of rules that report it. These types are stored, so their encoding is frozen.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::features::alerts::incidents::{IncidentUpdate, Notice};
use crate::features::alerts::message::EventDigest;
use crate::features::alerts::paging::IncidentPage;
use crate::features::alerts::rows::{BatchNumber, Mailbox, MailboxId};
use crate::features::alerts::rules::home_of;
use crate::task::RuleId;
use xcron_types::id::{FireId, TaskKey};

/// Events grouped by the set of rules that report them. The set with the most recently added event comes last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addressed(pub Vec<(Vec<RuleId>, EventDigest)>);

impl Addressed {
    pub(crate) fn has(&self, audience: &[RuleId]) -> bool {
        self.0.iter().any(|(known, _)| known == audience)
    }

    pub(crate) fn add(&mut self, audience: Vec<RuleId>, later: EventDigest) {
        let known = self.0.iter().position(|(known, _)| *known == audience);
        let mut events = known.map_or_default(|index| self.0.remove(index).1);
        events.merge(later);
        self.0.push((audience, events));
    }

    /// The events of one rule.
    pub fn of(&self, rule: RuleId) -> impl Iterator<Item = &EventDigest> {
        self.0
            .iter()
            .filter(move |(audience, _)| audience.contains(&rule))
            .map(|(_, events)| events)
    }
}

/// Like [`crate::features::alerts::rows::Outbox`], but shared by all rules of a namespace. Keyed by the namespace and
/// the group that raised the events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SharedOutbox {
    pub sealed: Option<(BatchNumber, Addressed)>,
    pub open: Addressed,
}

impl AuxRow for SharedOutbox {
    const KIND: AuxKind = AuxKind::SharedEvents;
}

/// Collects a namespace's event batches from all groups, so that each mailbox is written once for many batches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventInbox {
    /// The number of the latest batch from each group, for detecting duplicates. Keyed by the group's first shard.
    pub(crate) last_batch_by_group: BTreeMap<u16, BatchNumber>,
    pub events: Addressed,
}

impl AuxRow for EventInbox {
    const KIND: AuxKind = AuxKind::AlertInbox;
}

impl EventInbox {
    pub fn row(namespace: &str) -> AuxKey {
        Self::key(namespace, home_of(namespace))
    }
}

/// The operations that move events from a [`SharedOutbox`] to the mailboxes, and those of incidents. All are idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SharedOp {
    Seal(AuxKey),
    /// Adds a sealed batch to the namespace's inbox. Applied only in the namespace's home group, the Raft group that
    /// sends its alerts.
    Collect {
        namespace: String,
        source: TaskKey,
        number: BatchNumber,
        events: Addressed,
    },
    Acknowledge(AuxKey, BatchNumber),
    /// Moves all events that a namespace has collected in its `EventInbox` to the mailboxes of their rules and
    /// channels.
    Distribute(String),
    /// Moves a mailbox's pending events to its incident log, where the next review finds them.
    TakeEvents(MailboxId),
    UpdateIncidents(Box<IncidentUpdate>),
    /// Checks `no_success_for` for a task whose schedule the leader has found to be coarser than its period.
    InspectCoarse {
        key: TaskKey,
        at_ms: u64,
    },
    /// Like `UpdateIncidents`, and records that the tokens of the rule's namespace may read the notice.
    UpdateTeamIncidents(Box<IncidentUpdate>),
    /// Like `UpdateIncidents` or `UpdateTeamIncidents`, but also replaces the mailbox's pages.
    UpdateIncidentsAndPages {
        update: Box<IncidentUpdate>,
        is_for_team: bool,
        pages: Vec<IncidentPage>,
    },
    /// Records that a pager has accepted the page with this key, and that the message has further pages.
    PageSent {
        mailbox: MailboxId,
        message: FireId,
        key: u64,
    },
}

impl IncidentUpdate {
    /// The operation that stores the update, and who may read its `notice`.
    pub fn into_op(self, notice: Option<&Notice>) -> SharedOp {
        if notice.is_some_and(|notice| notice.is_for_team) {
            SharedOp::UpdateTeamIncidents(Box::new(self))
        } else {
            SharedOp::UpdateIncidents(Box::new(self))
        }
    }

    /// Like [`Self::into_op`], but also stores the pages that go with the notice.
    pub fn into_op_with_pages(self, notice: &Notice, mailbox: &Mailbox) -> SharedOp {
        SharedOp::UpdateIncidentsAndPages {
            update: Box::new(self),
            is_for_team: notice.is_for_team,
            pages: mailbox.pages_for(&notice.listed_incidents()),
        }
    }
}
