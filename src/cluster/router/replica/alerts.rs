//! Serves the calls for alerts from this node's replicas.

use crate::router::alerts::{AlertsCall, AlertsReply, alert_rows};
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use xcron_core::alert::rows::{Delivery, Mailbox, MailboxId};
use xcron_core::alert::rules::{RuleSet, home_of};
use xcron_core::apply::View;
use xcron_core::op::{Op, Reply};

impl Replicas {
    pub(super) async fn alerts(&self, call: &AlertsCall) -> Result<AlertsReply, Refusal> {
        match call {
            AlertsCall::Propose(group, op) => {
                let reply = self.propose(&self.led(*group)?, &Op::Alert(op.clone())).await?;
                let is_done = reply == Reply::Done;
                Ok(AlertsReply::Applied { is_done })
            }
            AlertsCall::Deliveries(namespace) => {
                let group = self.led(self.groups().group_of(home_of(namespace)))?;
                let store = group.store();
                let rules = store.row(&RuleSet::row(store.home()))?.unwrap_or_default();
                let mailboxes = alert_rows::<Mailbox>(store, &MailboxId::prefix(namespace)).await?;
                let deliveries = (mailboxes.into_iter()).filter_map(|(_, mailbox)| Delivery::of(mailbox, &rules));
                Ok(AlertsReply::Deliveries(deliveries.collect()))
            }
        }
    }
}
