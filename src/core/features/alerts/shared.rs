//! The events of a namespace with several rules. Each is stored and forwarded once, with the list of the rules that report it. All types
//! in here are stored: frozen.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::features::alerts::message::EventDigest;
use crate::features::alerts::rows::BatchNumber;
use crate::features::alerts::rules::home_of;
use crate::task::RuleId;
use xcron_types::id::TaskKey;

/// Events by the rules that report them, in the order in which each such audience had its latest event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addressed(pub Vec<(Vec<RuleId>, EventDigest)>);

impl Addressed {
    pub(crate) fn has(&self, audience: &[RuleId]) -> bool {
        self.0.iter().any(|(known, _)| known == audience)
    }

    pub(crate) fn add(&mut self, audience: Vec<RuleId>, later: EventDigest) {
        let known = self.0.iter().position(|(known, _)| *known == audience);
        let mut events = known.map(|index| self.0.remove(index).1).unwrap_or_default();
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

/// Like [`crate::features::alerts::rows::Outbox`]. Its key has the namespace, and the home of the group that has raised the events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SharedOutbox {
    pub sealed: Option<(BatchNumber, Addressed)>,
    pub open: Addressed,
}

impl AuxRow for SharedOutbox {
    const KIND: AuxKind = AuxKind::SharedEvents;
}

/// The batches of all groups wait here together, so that a mailbox is written once for all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventInbox {
    /// The latest batch of each group, by the group's first shard.
    pub(crate) collected: BTreeMap<u16, BatchNumber>,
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

/// The steps from a [`SharedOutbox`] to the mailboxes. Each may be applied any number of times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SharedOp {
    Seal(AuxKey),
    /// Only in the home of the namespace.
    Collect {
        namespace: String,
        source: TaskKey,
        number: BatchNumber,
        events: Addressed,
    },
    Acknowledge(AuxKey, BatchNumber),
    /// Empties the inbox of a namespace into its mailboxes.
    Distribute(String),
}
