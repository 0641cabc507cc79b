//! The operations on alerts. Each may be applied any number of times.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::auxiliary::AuxKey;
use crate::features::alerts::conditions::Look;
use crate::features::alerts::message::EventDigest;
use crate::features::alerts::rows::{BatchNumber, EventBatch, MailboxId, OutboxId, SendFailure};
use crate::features::alerts::rules::RuleSet;
use crate::features::alerts::sending::MessageEnd;
use crate::features::alerts::shared::SharedOp;
use crate::task::RuleId;
use crate::task::overdue::OverdueMarks;
use xcron_types::id::{FireId, TaskKey};

/// Logs contain it: append-only. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertOp {
    /// Sets the group's copy of the rules, if theirs is a higher version or the copy has the version that it `replaces`.
    SetRules {
        rules: RuleSet,
        replaces: Option<u64>,
    },
    /// Raises the events of the time-based conditions that a task meets.
    Inspect(TaskKey, Look),
    /// Makes a batch of an outbox's open events, unless it has one.
    Seal(OutboxId),
    /// Adds a batch to the mailboxes of its rule, unless they have it. Only in the home of the rule's namespace.
    Collect(OutboxId, EventBatch),
    /// Removes a batch that was collected.
    Acknowledge(OutboxId, BatchNumber),
    /// Makes a message of a mailbox's pending events, if one is due.
    Compose {
        mailbox: MailboxId,
        at_ms: u64,
    },
    Sent {
        mailbox: MailboxId,
        message: FireId,
        at_ms: u64,
    },
    NotSent {
        mailbox: MailboxId,
        message: FireId,
        failure: SendFailure,
    },
    /// Removes a row that the rules of this version do not need.
    Discard {
        row: AuxKey,
        version: u64,
    },
    Shared(SharedOp),
    /// [`Self::SetRules`] as the difference from the copy with the version `base`. `changed` has the new version.
    EditRules {
        base: u64,
        changed: RuleSet,
        removed: Vec<RuleId>,
    },
    /// Ends a message that has not plainly been sent, or without one, the failure that such a message has left.
    Close {
        mailbox: MailboxId,
        message: Option<FireId>,
        at_ms: u64,
        ending: MessageEnd,
    },
    ReportOverdue(OverdueReport),
    /// Closes this many of the expired failures that the row counts.
    ResolveExpired(AuxKey, u64),
}

/// The overdue work of many tasks. One digest for each rule keeps the log entry small when a receiver with a million timers is down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverdueReport {
    /// The new marks of each task, with the version that the leader has read.
    pub(crate) marks: Vec<(TaskKey, OverdueMarks)>,
    pub(crate) events: BTreeMap<RuleId, EventDigest>,
}

impl OverdueReport {
    pub fn is_empty(&self) -> bool {
        self.marks.is_empty()
    }

    /// Whether the report should be proposed before it grows further. A digest can have 12 KiB.
    pub fn is_full(&self) -> bool {
        self.marks.len() >= 128 || self.events.values().map(|digest| digest.samples.len()).sum::<usize>() >= 128
    }
}

impl AlertOp {
    /// The operation that turns `copy` into `rules`.
    pub fn edit(copy: &RuleSet, rules: &RuleSet) -> Self {
        let changed = rules.rules.iter().filter(|rule| copy.get(rule.id) != Some(rule));
        Self::EditRules {
            base: copy.version,
            changed: RuleSet {
                version: rules.version,
                rules: changed.cloned().collect(),
            },
            removed: copy
                .rules
                .iter()
                .map(|rule| rule.id)
                .filter(|id| rules.get(*id).is_none())
                .collect(),
        }
    }

    /// The task of which this operation may end fires: none does.
    pub fn ends_fires_of(&self) -> Option<TaskKey> {
        None
    }
}
