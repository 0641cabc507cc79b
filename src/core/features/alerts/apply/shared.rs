//! Stores and relays the events of a namespace with several rules (`core/features/alerts/shared.rs`).

use std::mem::take;

use crate::apply::{Batch, View};
use crate::auxiliary::{AuxKey, AuxRow};
use crate::features::alerts::message::{AlertEvent, EventDigest, EventKind};
use crate::features::alerts::rows::BatchNumber;
use crate::features::alerts::shared::{Addressed, EventInbox, SharedOp, SharedOutbox};
use crate::task::RuleId;
use xcron_types::limits::{ALERT_AUDIENCES_MAX, ALERT_INBOX_AUDIENCES_MAX};

impl<V: View> Batch<'_, V> {
    /// Adds the events that rules have just raised for one task to the outboxes. Where possible, an event that several
    /// rules report is stored only once.
    pub(super) fn add_events(&mut self, namespace: &str, events: Vec<(RuleId, AlertEvent)>) -> Result<(), V::Error> {
        if events.is_empty() {
            return Ok(());
        }
        if !self.shares_events(namespace)? {
            for (rule, event) in events {
                self.add_event(rule, event)?;
            }
            return Ok(());
        }

        // Pair each distinct event with its audience: the rules that report it. Recoveries go last.
        let mut distinct = Vec::<(Vec<RuleId>, AlertEvent)>::new();
        for (rule, event) in events {
            match distinct.iter_mut().find(|(_, known)| *known == event) {
                Some((audience, _)) => audience.push(rule),
                None => distinct.push((vec![rule], event)),
            }
        }
        distinct.sort_by_key(|(_, event)| event.kind == EventKind::Recovered);

        let row = SharedOutbox::key(namespace, self.view.home());
        let mut outbox: SharedOutbox = self.row(&row)?.unwrap_or_default();
        for (audience, event) in distinct {
            let has_room = outbox.open.0.len() < ALERT_AUDIENCES_MAX || outbox.open.has(&audience);
            if has_room {
                outbox.open.add(audience, event.into());
            } else {
                // Fall back to each rule's own outbox.
                for rule in audience {
                    self.add_event(rule, event.clone())?;
                }
            }
        }
        self.put_row(row, &outbox)
    }

    /// Whether every replica can read a shared outbox, and the namespace has several rules to share one.
    fn shares_events(&mut self, namespace: &str) -> Result<bool, V::Error> {
        Ok(self.is_tracking()? && self.alert_rules()?.of_namespace(namespace).nth(1).is_some())
    }

    /// Applies `op`, and returns whether it took effect.
    pub(super) fn relay_shared(&mut self, op: &SharedOp) -> Result<bool, V::Error> {
        match op {
            SharedOp::Seal(row) => self.seal_shared(row),
            SharedOp::Collect {
                namespace,
                source,
                number,
                events,
            } => self.collect_shared(namespace, source.shard().0, *number, events),
            SharedOp::Acknowledge(row, number) => self.acknowledge_shared(row, *number),
            SharedOp::Distribute(namespace) => self.distribute_inbox(namespace),
            SharedOp::TakeEvents(mailbox) => self.take_events(mailbox),
            SharedOp::UpdateIncidents(update) => self.update_incidents(update),
            SharedOp::InspectCoarse { key, at_ms } => self.raise_time_based(*key, *at_ms, |rule, state, created_ms| {
                rule.without_success(*key, state, *at_ms, created_ms)
            }),
        }
    }

    /// Turns a shared outbox's new events into a numbered batch. Returns false if there is no such outbox, or if an
    /// earlier batch is still unacknowledged.
    fn seal_shared(&mut self, row: &AuxKey) -> Result<bool, V::Error> {
        let Some(mut outbox) = self.row::<SharedOutbox>(row)? else {
            return Ok(false);
        };
        if outbox.sealed.is_some() {
            return Ok(false);
        }

        outbox.sealed = Some((self.next_batch_number(), take(&mut outbox.open)));
        self.put_row(row.clone(), &outbox)?;
        Ok(true)
    }

    /// Removes the forwarded batch `number` from a shared outbox. Returns false if the outbox does not hold that batch.
    fn acknowledge_shared(&mut self, row: &AuxKey, number: BatchNumber) -> Result<bool, V::Error> {
        let mut outbox: SharedOutbox = self.row(row)?.unwrap_or_default();
        let acknowledged = outbox.sealed.take_if(|(sealed, _)| *sealed == number);
        if acknowledged.is_none() {
            return Ok(false);
        }

        if outbox.open.0.is_empty() {
            return self.remove_row(row.clone());
        }
        self.put_row(row.clone(), &outbox)?;
        Ok(true)
    }

    /// Moves all events of the namespace's inbox to the mailboxes of their rules.
    fn distribute_inbox(&mut self, namespace: &str) -> Result<bool, V::Error> {
        let row = EventInbox::row(namespace);
        let Some(mut inbox) = self.row::<EventInbox>(&row)? else {
            return Ok(false);
        };
        let collected = take(&mut inbox.events);

        for rule in self.alert_rules()?.of_namespace(namespace) {
            let mut digest = EventDigest::default();
            for events in collected.of(rule.id) {
                digest.merge(events.clone());
            }
            if digest.is_empty() {
                continue;
            }

            // Restore the time order: a task's failure and its recovery may have been stored under different sets of
            // rules.
            digest
                .samples
                .sort_by_key(|sample| (!sample.is_prominent, sample.at_ms));
            self.post_events(rule, &digest)?;
        }

        self.put_row(row, &inbox)?;
        Ok(true)
    }

    /// Adds a batch to the namespace's inbox, ignoring duplicates. Returns false if the inbox is full or this group
    /// lacks one of the rules, in which case the batch must not be acknowledged.
    fn collect_shared(
        &mut self,
        namespace: &str,
        source_shard: u16,
        number: BatchNumber,
        events: &Addressed,
    ) -> Result<bool, V::Error> {
        let rules = self.alert_rules()?;
        let row = EventInbox::row(namespace);
        let mut inbox: EventInbox = self.row(&row)?.unwrap_or_default();

        // Each group numbers its batches in rising order. `inbox` is a copy, so an early return stores nothing.
        let previous = inbox.collected.insert(source_shard, number);
        let is_duplicate = previous.is_some_and(|previous| number <= previous);
        if events.0.is_empty() || is_duplicate {
            return Ok(true);
        }

        for (rule_ids, digest) in &events.0 {
            if rule_ids.iter().any(|rule| rules.get(*rule).is_none()) {
                return Ok(false);
            }
            inbox.events.add(rule_ids.clone(), digest.clone());
        }
        if inbox.events.0.len() > ALERT_INBOX_AUDIENCES_MAX {
            return Ok(false);
        }

        self.put_row(row, &inbox)?;
        Ok(true)
    }
}
