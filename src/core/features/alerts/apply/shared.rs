//! Stores and relays the events of a namespace with several rules (`core/features/alerts/shared.rs`).

use std::mem::take;

use crate::apply::{Batch, View};
use crate::auxiliary::{AuxKey, AuxRow};
use crate::features::alerts::apply::relay::{is_duplicate_batch, raft_group_id};
use crate::features::alerts::message::{AlertEvent, EventDigest, EventKind, Readers};
use crate::features::alerts::rows::BatchNumber;
use crate::features::alerts::rules::RuleSet;
use crate::features::alerts::shared::{Addressed, EventInbox, SharedOp, SharedOutbox};
use crate::history::ApplyRule;
use crate::task::RuleId;
use xcron_types::id::TaskKey;
use xcron_types::limits::{ALERT_AUDIENCES_MAX, ALERT_INBOX_AUDIENCES_MAX};

impl<V: View> Batch<'_, V> {
    /// Queues the alert events that rules have just raised for one task, to be forwarded to the rules' channels.
    ///
    /// They wait in the outbox that the namespace's rules share, if it uses one, and otherwise in each rule's own.
    pub(super) fn add_events(&mut self, namespace: &str, events: Vec<(RuleId, AlertEvent)>) -> Result<(), V::Error> {
        if events.is_empty() {
            return Ok(());
        }
        if self.uses_shared_outbox(namespace)? {
            return self.queue_in_shared_outbox(namespace, events);
        }

        for (rule, event) in events {
            self.queue_for_single_rule(rule, event)?;
        }
        Ok(())
    }

    /// Adds alert events to the outbox that the namespace's rules share in this Raft group. An event that several rules
    /// report is stored once, with the list of those rules, which is called its *audience*.
    fn queue_in_shared_outbox(&mut self, namespace: &str, events: Vec<(RuleId, AlertEvent)>) -> Result<(), V::Error> {
        let outbox_key = SharedOutbox::key(namespace, self.group_key());
        let mut outbox: SharedOutbox = self.row(&outbox_key)?.unwrap_or_default();

        // `open` collects new events until they are forwarded as one batch.
        let next_batch = &mut outbox.open;
        for (audience, event) in group_identical_events(events) {
            let has_room = audience_count(next_batch) < ALERT_AUDIENCES_MAX || next_batch.has(&audience);
            if has_room {
                next_batch.add(audience, event.into());
            } else {
                // The batch cannot take another audience, so fall back to each rule's own outbox.
                for rule in audience {
                    self.queue_for_single_rule(rule, event.clone())?;
                }
            }
        }
        self.put_row(outbox_key, &outbox)
    }

    /// Whether every replica can read a shared outbox, and the namespace has several rules to share one.
    fn uses_shared_outbox(&mut self, namespace: &str) -> Result<bool, V::Error> {
        Ok(self.follows(ApplyRule::TrackRuns)? && self.alert_rules()?.of_namespace(namespace).nth(1).is_some())
    }

    /// Applies an alert operation that forwards events, updates incidents or checks a task. Returns whether it took
    /// effect.
    ///
    /// Events pass through three queues: the *outbox* of the Raft group that raised them, the *inbox* of their
    /// namespace, and a *mailbox* for each rule and channel.
    pub(super) fn apply_shared_alert_op(&mut self, op: &SharedOp) -> Result<bool, V::Error> {
        match op {
            // Forwarding, step 1: the Raft group that raised the events closes its outbox's batch, and numbers it.
            SharedOp::Seal(outbox_key) => self.seal_shared_outbox(outbox_key),
            // Step 2: the group that sends the namespace's alerts receives the batch.
            SharedOp::Collect {
                namespace,
                source,
                number,
                events,
            } => self.collect_into_inbox(namespace, raft_group_id(*source), *number, events),
            // Step 3: the first group deletes its copy of the batch.
            SharedOp::Acknowledge(outbox_key, number) => self.acknowledge_shared_batch(outbox_key, *number),
            // Step 4: the received events are copied to a queue (mailbox) for each rule and channel.
            SharedOp::Distribute(namespace) => self.distribute_inbox(namespace),

            // Group a mailbox's events into incidents.
            SharedOp::TakeEvents(mailbox) => self.move_events_to_incident_log(mailbox),
            SharedOp::UpdateIncidents(update) => self.update_incidents(update, Readers::Operators),
            SharedOp::UpdateTeamIncidents(update) => self.update_incidents(update, Readers::Team),
            SharedOp::UpdateIncidentsAndPages {
                update,
                is_for_team,
                pages,
            } => self.update_incidents_and_pages(update, *is_for_team, pages),
            SharedOp::PageSent { mailbox, message, key } => self.record_sent_page(mailbox, *message, *key),

            // A schedule is coarse if it is due less often than its period, such as weekly for daily periods. The usual
            // check for a lack of successes waits until the next run is due, which is too late for such a task.
            SharedOp::InspectCoarse { key, at_ms } => self.alert_if_too_long_without_success(*key, *at_ms),
        }
    }

    /// Raises an event for each rule whose limit on the time without a success (`no_success_for`) the task exceeds at
    /// `at_ms`. Returns whether there was any.
    ///
    /// Unlike the regular check, this does not wait until the task's next run is due.
    fn alert_if_too_long_without_success(&mut self, key: TaskKey, at_ms: u64) -> Result<bool, V::Error> {
        self.raise_time_based_alerts(key, at_ms, |rule, state, task_created_ms| {
            rule.without_success(key, state, at_ms, task_created_ms)
        })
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

        // Keep the emptied inbox, because its batch numbers are needed to detect duplicates.
        self.put_row(row, &inbox)?;
        Ok(true)
    }

    /// Receives batch `number` of alert events from the Raft group `source_group`, and adds it to the namespace's
    /// inbox. A batch that was received before is ignored.
    ///
    /// Returns false and stores nothing if the batch does not fit, or if it is for a rule that the receiving group does
    /// not know. The batch must then not be acknowledged.
    fn collect_into_inbox(
        &mut self,
        namespace: &str,
        source_group: u16,
        number: BatchNumber,
        batch: &Addressed,
    ) -> Result<bool, V::Error> {
        let rules = self.alert_rules()?;
        let inbox_key = EventInbox::row(namespace);
        let mut inbox: EventInbox = self.row(&inbox_key)?.unwrap_or_default();

        if has_no_events(batch) || is_duplicate_batch(&inbox.last_batch_by_group, source_group, number) {
            return Ok(true);
        }
        if names_unknown_rule(batch, &rules) {
            return Ok(false);
        }

        inbox.last_batch_by_group.insert(source_group, number);
        merge_batch(&mut inbox.events, batch);

        // The inbox has one entry for each audience: a set of rules that report the same events. Returning here
        // discards the changes above, because `inbox` is only a copy of the row.
        if audience_count(&inbox.events) > ALERT_INBOX_AUDIENCES_MAX {
            return Ok(false);
        }

        self.put_row(inbox_key, &inbox)?;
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

fn has_no_events(Addressed(entries): &Addressed) -> bool {
    entries.is_empty()
}

/// Whether any event of a batch is addressed to a rule that is not among `known_rules`.
fn names_unknown_rule(Addressed(entries): &Addressed, known_rules: &RuleSet) -> bool {
    let mut named_rules = entries.iter().flat_map(|(rule_ids, _events)| rule_ids);
    named_rules.any(|rule_id| known_rules.get(*rule_id).is_none())
}

/// Adds the events of a batch to those already `received`. Each event stays addressed to the same rules.
fn merge_batch(received: &mut Addressed, Addressed(batch_entries): &Addressed) {
    for (rule_ids, events) in batch_entries {
        received.add(rule_ids.clone(), events.clone());
    }
}
