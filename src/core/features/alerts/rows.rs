//! The rows in which alert events wait: first an [`Outbox`] in the task's group, then a [`Mailbox`] in the namespace's
//! home group (the Raft group that sends all of the namespace's alerts).
//!
//! Each row has a bounded size however many events it holds, and the number of rows depends only on the rules. All
//! types except [`Delivery`] are stored, so their encoding is frozen.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::features::alerts::message::{AlertMessage, EventDigest};
use crate::features::alerts::paging::IncidentPage;
use crate::features::alerts::rules::{GroupRule, RuleSet, home_of};
use crate::stored::{RecordError, Sections};
use crate::task::RuleId;
use xcron_types::id::{FireId, TaskKey};
use xcron_types::instant::rfc3339_ms;
use xcron_types::limits::{ALERT_MESSAGES_KEPT, ALERT_SAMPLES_KEPT};

/// Identifies an outbox: the row in which one Raft group queues one alert rule's events until they are forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutboxId {
    pub rule: RuleId,
    /// The key that identifies the group which raised the events.
    pub source: TaskKey,
}

impl OutboxId {
    pub fn row(self) -> AuxKey {
        Outbox::key(self.rule.0, self.source)
    }

    /// Recovers the outbox's id from a row key made by [`Self::row`].
    pub fn of_row(row: &AuxKey) -> Option<Self> {
        Some(Self {
            rule: RuleId(*row.order.first_chunk()?),
            source: row.home,
        })
    }
}

/// The sequence number of an outbox's batch. It increases even across a restore, which restarts the log index but
/// raises the generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BatchNumber {
    pub generation: u64,
    pub log_index: u64,
}

/// A numbered batch of events. A batch never changes, so it can safely be sent again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventBatch {
    pub number: BatchNumber,
    pub events: EventDigest,
}

/// The alert events that one Raft group has raised for one rule, and that the namespace's home group (which sends its
/// alerts) has not acknowledged yet. An empty outbox is not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outbox {
    pub sealed: Option<EventBatch>,
    /// The events raised since the last batch was sealed (numbered and fixed for forwarding), which will form the next
    /// batch.
    pub open: EventDigest,
}

impl AuxRow for Outbox {
    const KIND: AuxKind = AuxKind::AlertEvents;
}

/// The number of the latest batch that a rule has collected from each group, for detecting duplicates. Keyed by the
/// group's first shard.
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

/// Identifies a mailbox: the row that holds one alert rule's unsent events for one channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailboxId {
    pub namespace: String,
    pub channel: String,
    pub rule: RuleId,
}

impl MailboxId {
    /// The key prefix of all mailbox rows of a namespace. A zero byte ends it, because no name contains one.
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

    /// The key under which the directory stores the mailbox's channel.
    pub fn channel_key(&self) -> String {
        format!("{}/{}", self.namespace, self.channel)
    }

    /// The mailbox's rule. `None` if the rule was deleted or no longer sends to this channel.
    pub fn rule_in<'r>(&self, rules: &'r RuleSet) -> Option<&'r GroupRule> {
        rules
            .get(self.rule)
            .filter(|rule| rule.channels.contains(&self.channel))
    }
}

/// The unsent events and the delivery state of one alert rule for one channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mailbox {
    pub id: MailboxId,
    /// The message being delivered. Its content stays the same across retries.
    pub message: Option<AlertMessage>,
    /// The events for the next message.
    pub pending: EventDigest,
    /// The number of messages composed so far.
    pub composed: u32,
    /// When the latest message was sent, in milliseconds since the Unix epoch.
    pub sent_ms: Option<u64>,
    /// Why the latest message could not be delivered, if it could not.
    pub failure: Option<SendFailure>,
    /// The incidents that a pager or a webhook knows as open, or gets with `message`.
    #[serde(skip)]
    pub pages: Vec<IncidentPage>,
}

const PAGES_SECTION: u8 = 1;

impl AuxRow for Mailbox {
    const KIND: AuxKind = AuxKind::AlertMessage;
    const SECTIONS: &[u8] = &[PAGES_SECTION];

    fn write_sections(&self, sections: &mut Sections<'_>) {
        sections.put(PAGES_SECTION, (!self.pages.is_empty()).then_some(&self.pages));
    }

    fn read_sections(&mut self, sections: &Sections<'_>) -> Result<(), RecordError> {
        self.pages = sections.get("mailbox", PAGES_SECTION)?.unwrap_or_default();
        Ok(())
    }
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
            pages: Vec::new(),
        }
    }

    /// The number of events not yet delivered to the channel. A notice without events counts as one.
    pub fn waiting(&self) -> u64 {
        let in_message = self.message.as_ref().map_or(0, |message| message.events.total().max(1));
        in_message.saturating_add(self.pending.total())
    }
}

/// Counts a new message of the mailbox that is stored in `row`, and returns its id, which has the format of a run's id.
pub(super) fn allocate_message_id(mailbox: &mut Mailbox, row: &AuxKey, created_ms: u64) -> FireId {
    mailbox.composed = mailbox.composed.wrapping_add(1);

    // The id includes the time, because the counter alone would repeat after a restore.
    let mailbox_hash = TaskKey::of(&row.order);
    FireId::new(mailbox_hash, mailbox.composed, created_ms, None)
}

/// A message to one channel, shortened for the history of its rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptMessage {
    pub channel: String,
    pub message: AlertMessage,
    /// When the message was sent, in milliseconds since the Unix epoch. `None` if it was not sent.
    pub sent_ms: Option<u64>,
    /// The error, if sending failed for some or all recipients.
    pub failure: Option<String>,
}

impl KeptMessage {
    /// Makes a shortened copy of the mailbox's current message. `None` if the mailbox has no message.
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
    /// Why the latest attempt failed.
    pub cause: String,
    /// When the next attempt is due.
    pub retry_ms: u64,
    /// Whether the service itself asked for the delay. If so, other rules' messages to this channel wait too.
    pub is_throttled: bool,
    /// A hash of the channel's settings. When they change, the next attempt is due at once.
    pub settings: u64,
}

/// The delivery status of one rule's messages to one channel. Sent between nodes, so the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    pub rule: String,
    pub channel: String,
    /// The number of events not yet delivered to the channel.
    pub waiting: u64,
    /// When the latest message was sent, in milliseconds since the Unix epoch.
    pub sent_ms: Option<u64>,
    pub failure: Option<SendFailure>,
}

impl Delivery {
    /// The delivery status of `mailbox`. `None` if its rule was deleted or no longer uses the channel.
    pub fn of(mailbox: Mailbox, rules: &RuleSet) -> Option<Self> {
        Some(Self {
            rule: mailbox.id.rule_in(rules)?.name.clone(),
            waiting: mailbox.waiting(),
            channel: mailbox.id.channel,
            sent_ms: mailbox.sent_ms,
            failure: mailbox.failure,
        })
    }

    /// Describes a failing channel for the namespace's status. `None` if the channel is not failing.
    pub fn problem(&self) -> Option<String> {
        let Self {
            rule, channel, waiting, ..
        } = self;
        let failure = self.failure.as_ref()?;

        let since = rfc3339_ms(failure.since_ms);
        let events = if *waiting == 1 { "event" } else { "events" };
        Some(format!(
            "Channel {channel} has been failing since {since}, with {waiting} unsent {events} of alert rule {rule}: {}",
            failure.cause
        ))
    }
}
