//! Serves the calls for alerts from this node's replicas.

use crate::raft::Group;
use crate::router::alerts::{AlertsCall, AlertsReply, alert_rows};
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use xcron_core::alert::rows::{Delivery, KeptMessage, Mailbox, MailboxId, SentMessages};
use xcron_core::alert::rules::{RuleSet, home_of};
use xcron_core::apply::View;
use xcron_core::op::alert::AlertOp;
use xcron_core::op::{Op, Reply};

const EDIT_RACES_MAX: usize = 4;

impl Replicas {
    pub(super) async fn alerts(&self, call: &AlertsCall) -> Result<AlertsReply, Refusal> {
        match call {
            AlertsCall::Propose(group, op) => {
                let is_done = self.propose_alert(&self.led(*group)?, op).await?;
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
            AlertsCall::Messages { namespace, rule } => {
                let group = self.led(self.groups().group_of(home_of(namespace)))?;
                let store = group.store();
                let RuleSet { rules, .. } = store.row(&RuleSet::row(store.home()))?.unwrap_or_default();
                let Some(rule) = rules
                    .iter()
                    .find(|own| own.namespace == *namespace && own.name == *rule)
                else {
                    return Ok(AlertsReply::Messages(Vec::new()));
                };
                let mut messages = Vec::new();
                for channel in &rule.channels {
                    let id = MailboxId {
                        namespace: namespace.clone(),
                        channel: channel.clone(),
                        rule: rule.id,
                    };
                    let mailbox: Option<Mailbox> = store.row(&id.row())?;
                    messages.extend(mailbox.and_then(|mailbox| KeptMessage::of(&mailbox, None)));
                }
                let SentMessages(sent) = store.row(&SentMessages::row(namespace, rule.id))?.unwrap_or_default();
                messages.extend(sent);
                Ok(AlertsReply::Messages(messages))
            }
        }
    }

    /// New rules enter the log as their difference from the group's copy: most of them are other namespaces', and unchanged.
    async fn propose_alert(&self, group: &Group, op: &AlertOp) -> Result<bool, Refusal> {
        let propose = async |op| Ok::<_, Refusal>(self.propose(group, &Op::Alert(Box::new(op))).await? == Reply::Done);
        if let AlertOp::SetRules { rules, replaces: None } = op
            && group.store().has_started_tracking()
        {
            // The leader's own loop often proposes the same rules at the same moment.
            for _ in 0..EDIT_RACES_MAX {
                let copy: RuleSet = group
                    .store()
                    .row(&RuleSet::row(group.store().home()))?
                    .unwrap_or_default();
                if copy.version >= rules.version {
                    return Ok(false);
                } else if propose(AlertOp::edit(&copy, rules)).await? {
                    return Ok(true);
                }
            }
        }
        propose(op.clone()).await
    }
}
