//! The rows in which events wait: an [`Outbox`] in the group of their task, then a [`Mailbox`] in the home of their namespace.
//!
//! Each has a bounded size however many events it holds, and their number follows from the rules. All but [`Delivery`] are stored:
//! frozen.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::features::alerts::message::{AlertMessage, EventDigest};
use crate::features::alerts::rules::{GroupRule, RuleSet, home_of};
use crate::task::RuleId;
use xcron_types::id::TaskKey;
use xcron_types::instant::rfc3339_ms;
use xcron_types::limits::{ALERT_MESSAGES_KEPT, ALERT_SAMPLES_KEPT};

/// Identifies an outbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutboxId {
    pub rule: RuleId,
    /// The home of the group that has raised the events.
    pub source: TaskKey,
}

impl OutboxId {
    pub fn row(self) -> AuxKey {
        Outbox::key(self.rule.0, self.source)
    }

    /// The reverse of [`Self::row`].
    pub fn of_row(row: &AuxKey) -> Option<Self> {
        Some(Self {
            rule: RuleId(*row.order.first_chunk()?),
            source: row.home,
        })
    }
}

/// Orders the batches of an outbox. A restore begins a new log, but under a higher generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BatchNumber {
    pub generation: u64,
    pub log_index: u64,
}

/// Events that no longer change, so that they can be sent again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventBatch {
    pub number: BatchNumber,
    pub events: EventDigest,
}

/// The events of one rule that the home of its namespace has not acknowledged. An empty one has no row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outbox {
    pub sealed: Option<EventBatch>,
    /// The events after those.
    pub open: EventDigest,
}

impl AuxRow for Outbox {
    const KIND: AuxKind = AuxKind::AlertEvents;
}

/// The latest batch that a rule has collected from each group, by the group's first shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collected(pub BTreeMap<u16, BatchNumber>);

impl AuxRow for Collected {
    const KIND: AuxKind = AuxKind::AlertState;
}

impl Collected {
    pub fn row(rule: &GroupRule) -> AuxKey {
        Self::key(rule.id.0, home_of(&rule.namespace))
    }
}

/// Identifies a mailbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailboxId {
    pub namespace: String,
    pub channel: String,
    pub rule: RuleId,
}

impl MailboxId {
    /// What the rows of a namespace's mailboxes begin with. No name has a zero byte.
    pub fn prefix(namespace: &str) -> Vec<u8> {
        [namespace.as_bytes(), &[0]].concat()
    }

    pub fn row(&self) -> AuxKey {
        let order = [
            &Self::prefix(&self.namespace),
            self.channel.as_bytes(),
            &[0],
            &self.rule.0,
        ];
        Mailbox::key(order.concat(), home_of(&self.namespace))
    }

    /// The key of its channel in the directory.
    pub fn channel_key(&self) -> String {
        format!("{}/{}", self.namespace, self.channel)
    }

    /// Its rule, unless that was deleted or has lost the channel.
    pub fn rule_in<'r>(&self, rules: &'r RuleSet) -> Option<&'r GroupRule> {
        rules
            .get(self.rule)
            .filter(|rule| rule.channels.contains(&self.channel))
    }
}

/// What one rule has to say to one channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mailbox {
    pub id: MailboxId,
    /// It does not change until it is sent.
    pub message: Option<AlertMessage>,
    /// The events for the next message.
    pub pending: EventDigest,
    /// The number of messages so far.
    pub composed: u32,
    /// When the latest one was sent, in milliseconds since the Unix epoch.
    pub sent_ms: Option<u64>,
    /// Why `message` is still here.
    pub failure: Option<SendFailure>,
}

impl AuxRow for Mailbox {
    const KIND: AuxKind = AuxKind::AlertMessage;
}

impl Mailbox {
    pub fn new(id: MailboxId) -> Self {
        Self {
            id,
            message: None,
            pending: EventDigest::default(),
            composed: 0,
            sent_ms: None,
            failure: None,
        }
    }

    /// The number of events that the channel has not got yet.
    pub fn waiting(&self) -> u64 {
        let in_message = self.message.as_ref().map_or(0, |message| message.events.total());
        in_message.saturating_add(self.pending.total())
    }
}

/// A message to one channel, shortened for the history of its rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptMessage {
    pub channel: String,
    pub message: AlertMessage,
    /// When it was sent, in milliseconds since the Unix epoch.
    pub sent_ms: Option<u64>,
    /// Why it was not.
    pub failure: Option<String>,
}

impl KeptMessage {
    /// The message that is in this mailbox.
    pub fn of(mailbox: &Mailbox, sent_ms: Option<u64>) -> Option<Self> {
        let mut message = mailbox.message.clone()?;
        message.events.samples.truncate(ALERT_SAMPLES_KEPT);
        message.events.counts.truncate(ALERT_SAMPLES_KEPT);
        Some(Self {
            channel: mailbox.id.channel.clone(),
            message,
            sent_ms,
            failure: mailbox.failure.as_ref().map(|failure| failure.cause.clone()),
        })
    }
}

/// The latest messages that a rule has sent, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentMessages(pub Vec<KeptMessage>);

impl AuxRow for SentMessages {
    const KIND: AuxKind = AuxKind::AlertHistory;
}

impl SentMessages {
    pub fn row(namespace: &str, rule: RuleId) -> AuxKey {
        Self::key(rule.0, home_of(namespace))
    }

    pub fn add(&mut self, message: KeptMessage) {
        self.0.insert(0, message);
        self.0.truncate(ALERT_MESSAGES_KEPT);
    }
}

/// The failed attempts to send one message. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendFailure {
    /// When the first attempt failed.
    pub since_ms: u64,
    pub attempts: u32,
    /// Why the latest one failed.
    pub cause: String,
    /// When the next one is due.
    pub retry_ms: u64,
    /// The service has asked for that pause, so it holds for the messages of other rules too.
    pub is_throttled: bool,
    /// A hash of the channel's settings. When they change, the next attempt is due at once.
    pub settings: u64,
}

/// How the messages of one rule get through to one channel. Sent between nodes: frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    pub rule: String,
    pub channel: String,
    /// The number of events that the channel has not got yet.
    pub waiting: u64,
    /// When the latest message was sent, in milliseconds since the Unix epoch.
    pub sent_ms: Option<u64>,
    pub failure: Option<SendFailure>,
}

impl Delivery {
    /// `None` if the mailbox is about to be removed.
    pub fn of(mailbox: Mailbox, rules: &RuleSet) -> Option<Self> {
        Some(Self {
            rule: mailbox.id.rule_in(rules)?.name.clone(),
            waiting: mailbox.waiting(),
            channel: mailbox.id.channel,
            sent_ms: mailbox.sent_ms,
            failure: mailbox.failure,
        })
    }

    /// The line in the namespace's status while the channel fails.
    pub fn problem(&self) -> Option<String> {
        let failure = self.failure.as_ref()?;
        let (
            Self {
                rule, channel, waiting, ..
            },
            since,
        ) = (self, rfc3339_ms(failure.since_ms));
        let events = if *waiting == 1 { "event" } else { "events" };
        Some(format!(
            "Channel {channel} has been failing since {since}, with {waiting} unsent {events} of alert rule {rule}: {}",
            failure.cause
        ))
    }
}
