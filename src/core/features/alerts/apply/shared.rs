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
    /// Queues the events that rules have just raised for one task. If the namespace's rules share an outbox, an event
    /// that several rules report is stored once, with the list of those rules (its audience).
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

        let row = SharedOutbox::key(namespace, self.view.home());
        let mut outbox: SharedOutbox = self.row(&row)?.unwrap_or_default();
        let next_batch = &mut outbox.open;
        for (audience, event) in group_identical_events(events) {
            let has_room = audience_count(next_batch) < ALERT_AUDIENCES_MAX || next_batch.has(&audience);
            if has_room {
                next_batch.add(audience, event.into());
            } else {
                // The batch cannot take another audience, so fall back to each rule's own outbox.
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

    /// Applies an operation on a shared outbox or on incidents, and returns whether it took effect.
    ///
    /// The rules of a namespace share one outbox in each Raft group. Its events are forwarded in batches to the
    /// namespace's inbox, and from there to each rule's mailboxes.
    pub(super) fn apply_shared_outbox_or_incident_op(&mut self, op: &SharedOp) -> Result<bool, V::Error> {
        match op {
            // Forward events.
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

            // Group the forwarded events into incidents.
            SharedOp::TakeEvents(mailbox) => self.move_events_to_incident_log(mailbox),
            SharedOp::UpdateIncidents(update) => self.update_incidents(update),

            // The task runs less often than its work requires, for example weekly although it must process each day.
            // So check the rules' `no_success_for` now, instead of waiting for the next run.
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

            // Merging can put a recovery before its failure, so sort by time again. Prominent events (those of
            // recurring tasks and long jobs) go before all others.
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

        // Each group numbers its batches in rising order.
        let last_batch = inbox.last_batch_by_group.get(&source_group);
        let is_duplicate = last_batch.is_some_and(|last| number <= *last);
        if events_by_audience.is_empty() || is_duplicate {
            return Ok(true);
        }

        // `inbox` is a local copy, so an early return below discards these changes.
        inbox.last_batch_by_group.insert(source_group, number);
        for (audience, digest) in events_by_audience {
            let has_unknown_rule = audience.iter().any(|rule| rules.get(*rule).is_none());
            if has_unknown_rule {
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

/// Merges identical events, and returns each distinct event with the rules that report it. Recoveries come last.
fn group_identical_events(events: Vec<(RuleId, AlertEvent)>) -> Vec<(Vec<RuleId>, AlertEvent)> {
    let mut distinct = Vec::<(Vec<RuleId>, AlertEvent)>::new();
    for (rule, event) in events {
        match distinct.iter_mut().find(|(_, known)| *known == event) {
            Some((rules, _)) => rules.push(rule),
            None => distinct.push((vec![rule], event)),
        }
    }

    // A run that succeeds late raises both "late" and "recovered". People must see them in that order.
    distinct.sort_by_key(|(_, event)| event.kind == EventKind::Recovered);
    distinct
}

/// The number of different sets of rules under which `events` are stored.
fn audience_count(events: &Addressed) -> usize {
    events.0.len()
}
