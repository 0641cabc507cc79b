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
        if !self.uses_shared_outbox(namespace)? {
            for (rule, event) in events {
                self.add_event(rule, event)?;
            }
            return Ok(());
        }

        // Pair each distinct event with its audience: the rules that report it.
        let mut distinct = Vec::<(Vec<RuleId>, AlertEvent)>::new();
        for (rule, event) in events {
            match distinct.iter_mut().find(|(_, known)| *known == event) {
                Some((audience, _)) => audience.push(rule),
                None => distinct.push((vec![rule], event)),
            }
        }
        // One outcome can raise both an alert, such as "late", and the recovery, which must be read last.
        distinct.sort_by_key(|(_, event)| event.kind == EventKind::Recovered);

        let row = SharedOutbox::key(namespace, self.view.home());
        let mut outbox: SharedOutbox = self.row(&row)?.unwrap_or_default();
        let next_batch = &mut outbox.open;
        for (audience, event) in distinct {
            let has_room = audience_count(next_batch) < ALERT_AUDIENCES_MAX || next_batch.has(&audience);
            if has_room {
                next_batch.add(audience, event.into());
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
    fn uses_shared_outbox(&mut self, namespace: &str) -> Result<bool, V::Error> {
        Ok(self.is_tracking()? && self.alert_rules()?.of_namespace(namespace).nth(1).is_some())
    }

    /// Applies one step in forwarding alert events, or a check that raises them. Returns whether it took effect.
    ///
    /// The rules of a namespace share one outbox in each Raft group. Its events are sealed into a batch, collected into
    /// the namespace's inbox, acknowledged, and distributed to each rule's mailboxes, where they may become incidents.
    pub(super) fn apply_shared_outbox_or_incident_op(&mut self, op: &SharedOp) -> Result<bool, V::Error> {
        match op {
            SharedOp::Seal(row) => self.seal_shared_outbox(row),
            SharedOp::Collect {
                namespace,
                source,
                number,
                events,
            } => {
                // A Raft group is identified by the number of its first shard.
                let source_group = source.shard().0;
                self.collect_into_inbox(namespace, source_group, *number, events)
            }
            SharedOp::Acknowledge(row, number) => self.acknowledge_shared_batch(row, *number),
            SharedOp::Distribute(namespace) => self.distribute_inbox(namespace),
            SharedOp::TakeEvents(mailbox) => self.move_events_to_incident_log(mailbox),
            SharedOp::UpdateIncidents(update) => self.update_incidents(update),
            // Unlike the steps above, this one raises events. The task runs too rarely for its work, such as weekly
            // although it must process each day. Check how long it has had no success, without waiting for its next
            // run.
            SharedOp::InspectCoarse { key, at_ms } => {
                self.raise_time_based_alerts(*key, *at_ms, |rule, state, created_ms| {
                    rule.without_success(*key, state, *at_ms, created_ms)
                })
            }
        }
    }

    /// Turns a shared outbox's new events into a numbered batch. Returns false if there is no such outbox, or if an
    /// earlier batch is still unacknowledged.
    fn seal_shared_outbox(&mut self, row: &AuxKey) -> Result<bool, V::Error> {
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
    fn acknowledge_shared_batch(&mut self, row: &AuxKey, number: BatchNumber) -> Result<bool, V::Error> {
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

    /// Moves all events of the namespace's inbox to the mailboxes of their rules. Returns false if there is no inbox.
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

            // Put recurring tasks and long jobs (the prominent events) first, and then sort by time. The merge may have
            // put a recovery before its failure, if the two were stored under different sets of rules.
            digest
                .samples
                .sort_by_key(|sample| (!sample.is_prominent, sample.at_ms));
            self.add_to_mailboxes(rule, &digest)?;
        }

        self.put_row(row, &inbox)?;
        Ok(true)
    }

    /// Adds a batch of alert events from one Raft group to the namespace's inbox, ignoring duplicates. The events are
    /// grouped by *audience*, the set of rules that report them.
    ///
    /// Returns false if the inbox is full or this group lacks one of the rules, in which case the batch must not be
    /// acknowledged.
    fn collect_into_inbox(
        &mut self,
        namespace: &str,
        source_group: u16,
        number: BatchNumber,
        Addressed(events_by_audience): &Addressed,
    ) -> Result<bool, V::Error> {
        let rules = self.alert_rules()?;
        let row = EventInbox::row(namespace);
        let mut inbox: EventInbox = self.row(&row)?.unwrap_or_default();

        // Each group numbers its batches in rising order. `inbox` is a copy, so an early return stores nothing.
        let previous = inbox.last_batch_by_group.insert(source_group, number);
        let is_duplicate = previous.is_some_and(|previous| number <= previous);
        if events_by_audience.is_empty() || is_duplicate {
            return Ok(true);
        }

        for (audience, digest) in events_by_audience {
            if audience.iter().any(|rule| rules.get(*rule).is_none()) {
                return Ok(false);
            }
            inbox.events.add(audience.clone(), digest.clone());
        }
        if audience_count(&inbox.events) > ALERT_INBOX_AUDIENCES_MAX {
            return Ok(false);
        }

        self.put_row(row, &inbox)?;
        Ok(true)
    }
}

/// The number of different sets of rules under which `events` are stored.
fn audience_count(events: &Addressed) -> usize {
    events.0.len()
}
