//! Stores and relays the events of a namespace with several rules (`core/features/alerts/shared.rs`).

use std::mem::take;

use crate::apply::{Batch, View};
use crate::auxiliary::AuxRow;
use crate::features::alerts::message::{AlertEvent, EventDigest, EventKind};
use crate::features::alerts::rows::BatchNumber;
use crate::features::alerts::shared::{Addressed, EventInbox, SharedOp, SharedOutbox};
use crate::task::RuleId;
use xcron_types::limits::{ALERT_AUDIENCES_MAX, ALERT_INBOX_AUDIENCES_MAX};

impl<V: View> Batch<'_, V> {
    /// Adds the events that rules have just raised for one task to the outboxes. Where possible, an event that several
    /// rules report is stored only once.
    pub(super) fn add_events(&mut self, namespace: &str, events: Vec<(RuleId, AlertEvent)>) -> Result<(), V::Error> {
        if events.is_empty() || !self.is_tracking()? || self.alert_rules()?.of_namespace(namespace).nth(1).is_none() {
            return events
                .into_iter()
                .try_for_each(|(rule, event)| self.add_event(rule, event));
        }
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
            if outbox.open.0.len() < ALERT_AUDIENCES_MAX || outbox.open.has(&audience) {
                outbox.open.add(audience, event.into());
            } else {
                audience
                    .into_iter()
                    .try_for_each(|rule| self.add_event(rule, event.clone()))?;
            }
        }
        self.put_row(row, &outbox)
    }

    pub(super) fn relay_shared(&mut self, op: &SharedOp) -> Result<bool, V::Error> {
        match op {
            SharedOp::TakeEvents(mailbox) => return self.take_events(mailbox),
            SharedOp::UpdateIncidents(update) => return self.update_incidents(update),
            SharedOp::InspectCoarse { key, at_ms } => {
                return self.inspect(*key, *at_ms, |rule, state, created_ms| {
                    rule.without_success(*key, state, *at_ms, created_ms)
                });
            }
            SharedOp::Seal(row) => {
                let Some(mut outbox) = self.row::<SharedOutbox>(row)?.filter(|outbox| outbox.sealed.is_none()) else {
                    return Ok(false);
                };
                let number = BatchNumber {
                    generation: self.group.generation,
                    log_index: self.log_index,
                };
                outbox.sealed = Some((number, take(&mut outbox.open)));
                self.put_row(row.clone(), &outbox)?;
            }
            SharedOp::Collect {
                namespace,
                source,
                number,
                events,
            } => return self.collect_shared(namespace, source.shard().0, *number, events),
            SharedOp::Acknowledge(row, number) => {
                let mut outbox: SharedOutbox = self.row(row)?.unwrap_or_default();
                if outbox.sealed.take_if(|(sealed, _)| sealed == number).is_none() {
                    return Ok(false);
                } else if outbox.open.0.is_empty() {
                    return self.remove_row(row.clone());
                }
                self.put_row(row.clone(), &outbox)?;
            }
            SharedOp::Distribute(namespace) => {
                let Some(mut inbox) = self.row::<EventInbox>(&EventInbox::row(namespace))? else {
                    return Ok(false);
                };
                let waiting = take(&mut inbox.events);
                for rule in self.alert_rules()?.of_namespace(namespace) {
                    let mut events = EventDigest::default();
                    waiting.of(rule.id).for_each(|more| events.merge(more.clone()));
                    // Restore the time order: a task's failure and its recovery may have been stored under different
                    // sets of rules.
                    events
                        .samples
                        .sort_by_key(|sample| (!sample.is_prominent, sample.at_ms));
                    if !events.is_empty() {
                        self.post_events(rule, &events)?;
                    }
                }
                self.put_row(EventInbox::row(namespace), &inbox)?;
            }
        }
        Ok(true)
    }

    /// Adds a batch to the namespace's inbox, ignoring duplicates. Returns false if the inbox is full or this group
    /// lacks one of the rules, in which case the batch must not be acknowledged.
    fn collect_shared(
        &mut self,
        namespace: &str,
        source: u16,
        number: BatchNumber,
        events: &Addressed,
    ) -> Result<bool, V::Error> {
        let (rules, mut inbox) = (
            self.alert_rules()?,
            self.row::<EventInbox>(&EventInbox::row(namespace))?.unwrap_or_default(),
        );
        if events.0.is_empty()
            || inbox
                .collected
                .insert(source, number)
                .is_some_and(|latest| number <= latest)
        {
            return Ok(true);
        }
        for (audience, events) in events.0.clone() {
            if audience.iter().any(|rule| rules.get(*rule).is_none()) {
                return Ok(false);
            }
            inbox.events.add(audience, events);
        }
        let fits = inbox.events.0.len() <= ALERT_INBOX_AUDIENCES_MAX;
        if fits {
            self.put_row(EventInbox::row(namespace), &inbox)?;
        }
        Ok(fits)
    }
}
