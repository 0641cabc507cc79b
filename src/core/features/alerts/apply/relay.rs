//! Moves alert events from outboxes (in the Raft group that raised them) into mailboxes (one per rule and channel, in
//! the group that sends the alerts), and from there into messages. Each step keeps its events until the next step has
//! stored them, and ignores duplicates.

use std::collections::BTreeMap;
use std::mem::take;

use crate::apply::{Batch, View};
use crate::features::alerts::message::{AlertMessage, EventDigest};
use crate::features::alerts::rows::{
    BatchNumber, Collected, EventBatch, KeptMessage, Mailbox, MailboxId, Outbox, OutboxId, SendFailure, SentMessages,
    allocate_message_id,
};
use crate::features::alerts::rules::GroupRule;
use crate::features::alerts::sending::{MessageEnd, is_digest_due};
use xcron_types::id::{FireId, TaskKey};

/// The number of the last batch of events that was received from each Raft group, keyed by [`raft_group_id`].
type LastBatchByGroup = BTreeMap<u16, BatchNumber>;

impl<V: View> Batch<'_, V> {
    /// Turns an outbox's new events into a numbered batch. Returns false if there is no such outbox, or if an earlier
    /// batch is still unacknowledged.
    pub(super) fn seal_events(&mut self, id: OutboxId) -> Result<bool, V::Error> {
        let Some(mut outbox) = self.row::<Outbox>(&id.row())? else {
            return Ok(false);
        };
        if outbox.sealed.is_some() {
            return Ok(false);
        }

        outbox.sealed = Some(EventBatch {
            number: self.next_batch_number(),
            events: take(&mut outbox.open),
        });
        self.put_row(id.row(), &outbox)?;
        Ok(true)
    }

    pub(super) fn next_batch_number(&self) -> BatchNumber {
        // The log index makes the number unique. One log entry cannot seal two batches of the same outbox: the second
        // needs the first to be acknowledged, which happens only after that entry was applied.
        BatchNumber {
            generation: self.group.generation,
            log_index: self.log_index,
        }
    }

    /// Receives a batch of alert events from a Raft group's `outbox`, and adds them to their rule's mailboxes (one
    /// queue for each channel). A batch that was received before is ignored.
    ///
    /// Returns false if the receiving group does not know the rule, in which case the batch must not be acknowledged.
    pub(super) fn collect_events(&mut self, outbox: OutboxId, batch: &EventBatch) -> Result<bool, V::Error> {
        let rules = self.alert_rules()?;
        let Some(rule) = rules.get(outbox.rule) else {
            return Ok(false);
        };

        let source_group = raft_group_id(outbox.source);
        let mut last_batches = self.read_last_batch_numbers(rule)?;
        if is_duplicate_batch(&last_batches, source_group, batch.number) {
            return Ok(true);
        }

        last_batches.insert(source_group, batch.number);
        self.store_last_batch_numbers(rule, last_batches)?;
        self.add_to_mailboxes(rule, &batch.events)?;
        Ok(true)
    }

    /// Reads the number of the last batch of the rule's events that was received from each Raft group.
    fn read_last_batch_numbers(&mut self, rule: &GroupRule) -> Result<LastBatchByGroup, V::Error> {
        let key = Collected::row(rule);
        let Collected(last_batches) = self.row::<Collected>(&key)?.unwrap_or_default();
        Ok(last_batches)
    }

    /// Stores the number of the last batch of the rule's events that was received from each Raft group.
    fn store_last_batch_numbers(&mut self, rule: &GroupRule, last_batches: LastBatchByGroup) -> Result<(), V::Error> {
        let key = Collected::row(rule);
        self.put_row(key, &Collected(last_batches))
    }

    /// Adds `events` to the rule's mailbox for each of its channels, where they wait for the next message.
    pub(super) fn add_to_mailboxes(&mut self, rule: &GroupRule, events: &EventDigest) -> Result<(), V::Error> {
        for channel in &rule.channels {
            let id = MailboxId {
                namespace: rule.namespace.clone(),
                channel: channel.clone(),
                rule: rule.id,
            };
            let row = id.row();
            let mut mailbox = self.row(&row)?.unwrap_or_else(|| Mailbox::new(id));
            mailbox.pending.merge(events.clone());
            self.put_row(row, &mailbox)?;
        }
        Ok(())
    }

    /// Removes the forwarded batch `number` from an outbox. Returns false if the outbox does not hold that batch.
    pub(super) fn acknowledge_events(&mut self, id: OutboxId, number: BatchNumber) -> Result<bool, V::Error> {
        let mut outbox: Outbox = self.row(&id.row())?.unwrap_or_default();
        if outbox.sealed.take_if(|batch| batch.number == number).is_none() {
            return Ok(false);
        }

        if outbox.open.is_empty() {
            return self.remove_row(id.row());
        }
        self.put_row(id.row(), &outbox)?;
        Ok(true)
    }

    /// Combines a mailbox's pending events into its next message. Returns false if no message is due at `at_ms`, or if
    /// the mailbox or its rule is gone.
    pub(super) fn compose_message(&mut self, id: &MailboxId, at_ms: u64) -> Result<bool, V::Error> {
        let rules = self.alert_rules()?;
        let row = id.row();
        let Some(mut mailbox) = self.row::<Mailbox>(&row)? else {
            return Ok(false);
        };
        let Some(rule) = id.rule_in(&rules) else {
            return Ok(false);
        };

        // No new message is due while the mailbox still holds one, so none is overwritten below.
        if !is_digest_due(&mailbox, rule.digest_ms, at_ms) {
            return Ok(false);
        }

        let message_id = allocate_message_id(&mut mailbox, &row, at_ms);
        mailbox.message = Some(AlertMessage {
            id: message_id,
            namespace: rule.namespace.clone(),
            rule: rule.name.clone(),
            created_ms: at_ms,
            events: take(&mut mailbox.pending),
        });

        self.put_row(row, &mailbox)?;
        Ok(true)
    }

    /// Records an attempt to send a message: `result` is the time of sending, or the failure. Returns false if the
    /// mailbox no longer has this message.
    pub(super) fn record_send_result(
        &mut self,
        id: &MailboxId,
        message_id: FireId,
        result: Result<u64, &SendFailure>,
    ) -> Result<bool, V::Error> {
        let Some(mut mailbox) = self.mailbox_if_current_message_is(id, Some(message_id))? else {
            return Ok(false);
        };

        // A success clears the earlier failure. After a failure, the message stays in the mailbox for a retry.
        mailbox.failure = result.err().cloned();
        if let Ok(at_ms) = result {
            self.add_to_history(id, &mailbox, Some(at_ms))?;
            mailbox.message = None;
            mailbox.sent_ms = Some(at_ms);
            mailbox.mark_pages_sent(None);
        }

        self.put_row(id.row(), &mailbox)?;
        Ok(true)
    }

    /// Records that a pager has accepted one page of a message that has more. Returns false if the mailbox no longer
    /// has this message.
    pub(super) fn record_sent_page(&mut self, id: &MailboxId, message_id: FireId, key: u64) -> Result<bool, V::Error> {
        let Some(mut mailbox) = self.mailbox_if_current_message_is(id, Some(message_id))? else {
            return Ok(false);
        };

        mailbox.failure = None;
        mailbox.mark_pages_sent(Some(key));
        self.put_row(id.row(), &mailbox)?;
        Ok(true)
    }

    /// Stops trying to deliver a mailbox's current message, and moves it to the rule's history. `ending` says why.
    ///
    /// `message_id` is the message that the leader saw in the mailbox. Returns false if the mailbox has another by now.
    ///
    /// If the leader saw no message (`None`), nothing is added to the history. The call then serves to clear an old
    /// failure that the mailbox still shows.
    pub(super) fn close_message(
        &mut self,
        id: &MailboxId,
        message_id: Option<FireId>,
        at_ms: u64,
        ending: &MessageEnd,
    ) -> Result<bool, V::Error> {
        let Some(mut mailbox) = self.mailbox_if_current_message_is(id, message_id)? else {
            return Ok(false);
        };

        mailbox.failure = ending.failure().cloned();

        // A message that has reached some of its recipients counts as sent.
        if ending.has_reached_some_recipients() {
            mailbox.sent_ms = Some(at_ms);
            self.add_to_history(id, &mailbox, Some(at_ms))?;
        } else {
            let never_sent = None;
            self.add_to_history(id, &mailbox, never_sent)?;
        }

        // If the message was closed because it kept failing and blocked later events, the next one counts its events.
        if ending.carries_events_over() {
            merge_message_into_next(&mut mailbox);
        } else {
            mailbox.message = None;
        }

        self.put_row(id.row(), &mailbox)?;
        Ok(true)
    }

    /// Reads a mailbox, provided that `message` is still its current message. With `None`, the mailbox must have none.
    fn mailbox_if_current_message_is(
        &mut self,
        id: &MailboxId,
        message: Option<FireId>,
    ) -> Result<Option<Mailbox>, V::Error> {
        let mailbox = self.row::<Mailbox>(&id.row())?;
        Ok(mailbox.filter(|mailbox| mailbox.message.as_ref().map(|current| current.id) == message))
    }

    /// Adds the mailbox's current message to the history of its rule.
    fn add_to_history(&mut self, id: &MailboxId, mailbox: &Mailbox, sent_ms: Option<u64>) -> Result<(), V::Error> {
        // Write no history for a rule that was deleted meanwhile, because nothing would ever remove that row.
        if self.alert_rules()?.get(id.rule).is_none() {
            return Ok(());
        }
        let Some(message) = KeptMessage::of(mailbox, sent_ms) else {
            return Ok(());
        };

        let row = SentMessages::row(&id.namespace, id.rule);
        let mut history: SentMessages = self.row(&row)?.unwrap_or_default();
        history.add(message);
        self.put_row(row, &history)
    }
}

/// Removes the mailbox's current message, and adds its event counts to the events that wait for the next message.
fn merge_message_into_next(mailbox: &mut Mailbox) {
    if let Some(mut message) = mailbox.message.take() {
        // Drop the example events, because their text may be why the service rejects the message.
        message.events.samples.clear();
        mailbox.pending.merge(message.events);
    }
}

/// Identifies a Raft group by the number of its first shard. `group_key` is the key of the group's own rows, which lies
/// in that shard.
pub(super) fn raft_group_id(group_key: TaskKey) -> u16 {
    group_key.shard().0
}

/// Whether the batch `number` from `source_group` was received before. Each group numbers its batches in rising order.
pub(super) fn is_duplicate_batch(
    last_batch_by_group: &BTreeMap<u16, BatchNumber>,
    source_group: u16,
    number: BatchNumber,
) -> bool {
    last_batch_by_group
        .get(&source_group)
        .is_some_and(|last| number <= *last)
}
