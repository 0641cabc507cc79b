//! Stores what a review of incidents has decided (`core/features/alerts/incidents.rs`).

use std::mem::take;

use crate::apply::{Batch, View};
use crate::auxiliary::AuxKey;
use crate::features::alerts::incidents::{IncidentLog, IncidentUpdate};
use crate::features::alerts::message::{AlertMessage, Readers};
use crate::features::alerts::paging::IncidentPage;
use crate::features::alerts::rows::{Mailbox, MailboxId, allocate_message_id};
use crate::features::alerts::rules::GroupRule;

impl<V: View> Batch<'_, V> {
    /// Moves the pending events of a mailbox (one rule's queue for one channel) to its incident log, from which the
    /// leader later groups them into incidents.
    ///
    /// Returns false if the mailbox does not exist, or if its rule no longer sends to its channel.
    pub(super) fn move_events_to_incident_log(&mut self, id: &MailboxId) -> Result<bool, V::Error> {
        let rules = self.alert_rules()?;
        if id.rule_in(&rules).is_none() {
            return Ok(false);
        }
        let Some(mut mailbox) = self.row::<Mailbox>(&id.row())? else {
            return Ok(false);
        };

        let mut log: IncidentLog = self.row(&IncidentLog::row(id))?.unwrap_or_default();
        log.new_events.merge(take(&mut mailbox.pending));
        // Invalidate any update that was computed without these events, because it would overwrite them.
        log.version += 1;

        self.put_row(IncidentLog::row(id), &log)?;
        self.put_row(id.row(), &mailbox)?;
        Ok(true)
    }

    /// Stores the updated incident log of one rule and channel. If the update has a notice for the channel, puts that
    /// into their mailbox as the next message to send.
    ///
    /// Returns false and changes nothing if the rule no longer sends to the channel, the log has changed since the
    /// leader read it, or an earlier message is still unsent.
    pub(super) fn update_incidents(&mut self, update: &IncidentUpdate, readers: Readers) -> Result<bool, V::Error> {
        let mailbox_id = &update.mailbox;
        let rules = self.alert_rules()?;
        let Some(rule) = mailbox_id.rule_in(&rules) else {
            return Ok(false);
        };

        // `row` on a stored type gives the key of its row, and `self.row` reads that row.
        let log_key = IncidentLog::row(mailbox_id);
        let mailbox_key = mailbox_id.row();
        let stored_log: IncidentLog = self.row(&log_key)?.unwrap_or_default();
        let mut mailbox = self
            .row(&mailbox_key)?
            .unwrap_or_else(|| Mailbox::new(mailbox_id.clone()));

        let is_update_outdated = stored_log.version != update.log.version;
        if is_update_outdated || mailbox.message.is_some() {
            return Ok(false);
        }

        let mut log = update.log.clone();
        log.version += 1;
        if let Some((text, open_incidents)) = &update.notice {
            // Move the log's unreported events into a message, which uses up the mailbox's next message id.
            let mut message = take_events_as_message(&mut log, rule, &mut mailbox, &mailbox_key);
            message.set_notice(text.clone(), *open_incidents);
            message.set_readers(readers);
            mailbox.message = Some(message);
        }

        // Store even an empty mailbox. A log is only removed together with its mailbox, so it would leak without one.
        self.put_row(mailbox_key, &mailbox)?;
        self.put_row(log_key, &log)?;
        Ok(true)
    }

    /// Like [`Self::update_incidents`], but also replaces the mailbox's pages.
    pub(super) fn update_incidents_and_pages(
        &mut self,
        update: &IncidentUpdate,
        is_for_team: bool,
        pages: &[IncidentPage],
    ) -> Result<bool, V::Error> {
        let readers = if is_for_team { Readers::Team } else { Readers::Operators };
        if !self.update_incidents(update, readers)? {
            return Ok(false);
        }

        let row = update.mailbox.row();
        if let Some(mut mailbox) = self.row::<Mailbox>(&row)? {
            mailbox.pages = pages.to_vec();
            self.put_row(row, &mailbox)?;
        }
        Ok(true)
    }
}

/// Moves the log's unreported events into a new message, which gets the mailbox's next message id.
fn take_events_as_message(
    log: &mut IncidentLog,
    rule: &GroupRule,
    mailbox: &mut Mailbox,
    mailbox_key: &AuxKey,
) -> AlertMessage {
    // The message will carry the log's latest notice about incidents, so it gets the time of that notice.
    let created_ms = log.last_notice_ms;
    AlertMessage {
        id: allocate_message_id(mailbox, mailbox_key, created_ms),
        namespace: rule.namespace.clone(),
        rule: rule.name.clone(),
        created_ms,
        events: take(&mut log.unreported_events),
    }
}
