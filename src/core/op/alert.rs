//! The logged operations on alerts. Each is safe to apply more than once.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::auxiliary::AuxKey;
use crate::features::alerts::conditions::CheckContext;
use crate::features::alerts::message::EventDigest;
use crate::features::alerts::rows::{BatchNumber, EventBatch, MailboxId, OutboxId, SendFailure};
use crate::features::alerts::rules::RuleSet;
use crate::features::alerts::sending::MessageEnd;
use crate::features::alerts::shared::SharedOp;
use crate::task::RuleId;
use crate::task::overdue::OverdueMarks;
use xcron_types::id::{FireId, TaskKey};

/// An operation on a group's alert state. Stored in the log, so add variants only at the end. Times are in milliseconds
/// since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertOp {
    /// Replaces the alert rules that this Raft group has copied from the cluster settings, if `rules` has a higher
    /// version or the copy's version equals `replaces`.
    SetRules {
        rules: RuleSet,
        replaces: Option<u64>,
    },
    /// Raises an alert event for each time-based rule condition that the task meets, such as being late or running too
    /// long.
    Inspect(TaskKey, CheckContext),
    /// Turns the new events in an outbox (this Raft group's queue of events for one alert rule) into a numbered batch,
    /// unless an earlier batch is still unacknowledged.
    Seal(OutboxId),
    /// Adds a batch of alert events to its rule's mailboxes (one queue per channel), ignoring duplicates. Applied only
    /// in the home group of the rule's namespace, the Raft group that holds those mailboxes.
    Collect(OutboxId, EventBatch),
    /// Removes a batch of alert events from the Raft group that raised them, after the group that sends the namespace's
    /// alerts has collected the batch.
    Acknowledge(OutboxId, BatchNumber),
    /// Turns the pending events in a mailbox (one alert rule's queue for one channel) into a message, if a message is
    /// due.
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
    /// Removes a row that no rule needs any more, provided that the group's rules still have this `version`.
    Discard {
        row: AuxKey,
        version: u64,
    },
    Shared(SharedOp),
    /// Like [`Self::SetRules`], but carries only the differences from version `base`. `changed` has the new version
    /// number.
    EditRules {
        base: u64,
        changed: RuleSet,
        removed: Vec<RuleId>,
    },
    /// Removes a message that was not fully delivered from its mailbox (one alert rule's queue for one channel). If
    /// `message` is `None`, clears the failure that such a message left behind.
    Close {
        mailbox: MailboxId,
        message: Option<FireId>,
        at_ms: u64,
        ending: MessageEnd,
    },
    ReportOverdue(OverdueReport),
    /// Resolves this many open failures of expired tasks, by subtracting them from the row's count.
    ResolveExpired(AuxKey, u64),
}

/// A report of the overdue runs and periods of many tasks. Its events are combined into one digest per alert rule,
/// which keeps the log entry small when a receiver with a million timers is down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverdueReport {
    /// Each task's updated record of reported work, carrying the version that the leader read.
    pub(crate) marks: Vec<(TaskKey, OverdueMarks)>,
    pub(crate) events: BTreeMap<RuleId, EventDigest>,
}

impl OverdueReport {
    pub fn is_empty(&self) -> bool {
        self.marks.is_empty()
    }

    /// Whether the report is large enough that it should be proposed now. One digest alone can take 12 KiB.
    pub fn is_full(&self) -> bool {
        self.marks.len() >= 128 || self.events.values().map(|digest| digest.samples.len()).sum::<usize>() >= 128
    }
}

impl AlertOp {
    /// Builds the operation that updates a Raft group's `copy` of the alert rules to `rules`, carrying only the
    /// differences.
    pub fn edit(copy: &RuleSet, rules: &RuleSet) -> Self {
        let changed = rules
            .rules
            .iter()
            .filter(|rule| copy.get(rule.id) != Some(rule.as_ref()));
        let removed = copy.rules.iter().filter(|rule| rules.get(rule.id).is_none());

        Self::EditRules {
            base: copy.version,
            changed: RuleSet {
                version: rules.version,
                rules: changed.cloned().collect(),
            },
            removed: removed.map(|rule| rule.id).collect(),
        }
    }
}
