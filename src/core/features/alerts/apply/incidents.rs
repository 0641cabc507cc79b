//! Stores what a review of incidents has decided (`core/features/alerts/incidents.rs`).

use std::mem::take;

use crate::apply::{Batch, View};
use crate::features::alerts::incidents::{IncidentLog, IncidentUpdate};
use crate::features::alerts::message::AlertMessage;
use crate::features::alerts::rows::{Mailbox, MailboxId};
use xcron_types::id::{FireId, TaskKey};

impl<V: View> Batch<'_, V> {
    /// Moves a mailbox's pending events to its incident log, where the next review finds them.
    ///
    /// Returns false if the mailbox does not exist, or if its rule no longer sends to its channel.
    pub(super) fn take_events(&mut self, id: &MailboxId) -> Result<bool, V::Error> {
        let rules = self.alert_rules()?;
        if id.rule_in(&rules).is_none() {
            return Ok(false);
        }
        let Some(mut mailbox) = self.row::<Mailbox>(&id.row())? else {
            return Ok(false);
        };

        let mut log: IncidentLog = self.row(&IncidentLog::row(id))?.unwrap_or_default();
        log.version += 1;
        log.new_events.merge(take(&mut mailbox.pending));

        self.put_row(IncidentLog::row(id), &log)?;
        self.put_row(id.row(), &mailbox)?;
        Ok(true)
    }

    /// Stores a mailbox's updated incident log, and queues the message that announces the update, if there is one.
    ///
    /// Returns false and changes nothing if the rule no longer sends to the channel, the log has changed since the
    /// leader read it, or an earlier message is still unsent.
    pub(super) fn update_incidents(&mut self, update: &IncidentUpdate) -> Result<bool, V::Error> {
        let id = &update.mailbox;
        let rules = self.alert_rules()?;
        let Some(rule) = id.rule_in(&rules) else {
            return Ok(false);
        };

        let stored: IncidentLog = self.row(&IncidentLog::row(id))?.unwrap_or_default();
        let mut mailbox = self.row(&id.row())?.unwrap_or_else(|| Mailbox::new(id.clone()));
        if stored.version != update.log.version || mailbox.message.is_some() {
            return Ok(false);
        }

        let mut log = update.log.clone();
        log.version += 1;
        if let Some((text, open_incidents)) = &update.notice {
            mailbox.composed = mailbox.composed.wrapping_add(1);
            let mut message = AlertMessage {
                // The id includes the time, because the counter alone would repeat after a restore.
                id: FireId::new(TaskKey::of(&id.row().order), mailbox.composed, log.noticed_ms, None),
                namespace: rule.namespace.clone(),
                rule: rule.name.clone(),
                created_ms: log.noticed_ms,
                events: take(&mut log.untold_events),
            };
            message.set_notice(text.clone(), *open_incidents);
            mailbox.message = Some(message);
        }

        // The mailbox is stored even if it is empty, because the log is removed together with it.
        self.put_row(id.row(), &mailbox)?;
        self.put_row(IncidentLog::row(id), &log)?;
        Ok(true)
    }
}
