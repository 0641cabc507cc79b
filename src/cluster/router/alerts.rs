//! The calls for alerts: rules go to every group, and events to the home of their namespace, which knows how its channels fare.

use crate::peer::BoxFuture;
use crate::raft::Group;
use crate::router::CallResult;
use crate::router::call::Router;
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::rpc::{Route, requests};
use xcron_core::apply::View;
use xcron_core::auxiliary::{AuxKey, AuxRow};
use xcron_core::directory::Directory;
use xcron_core::features::alerts::rows::{Delivery, KeptMessage, Mailbox, MailboxId, SentMessages};
use xcron_core::features::alerts::rules::{RuleSet, home_of};
use xcron_core::op::alert::AlertOp;
use xcron_core::op::{Op, Reply};
use xcron_core::release::Feature;
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::GroupId;

/// Rows that are read without a pause.
const ROWS_AT_ONCE: usize = 64;
const EDIT_RACES_MAX: usize = 4;

/// The API's access to alerts.
pub trait AlertCalls: Send + Sync + 'static {
    /// Gives every group the rules of this directory, and returns the groups that may lack them. Their leaders fetch them later.
    fn spread_rules<'a>(&'a self, directory: &'a Directory) -> BoxFuture<'a, Vec<GroupId>>;

    /// One entry for each rule of the namespace and each of its channels, from the rule's first event on.
    fn deliveries<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, CallResult<Vec<Delivery>>>;

    /// The unsent messages of a rule, and the latest ones that it has sent.
    fn messages<'a>(&'a self, namespace: &'a str, rule: &'a str) -> BoxFuture<'a, CallResult<Vec<KeptMessage>>>;
}

/// All rows of a kind that begin with `prefix`. Only for kinds with a few rows for each rule or namespace.
pub async fn alert_rows<R: AuxRow>(store: &GroupStore, prefix: &[u8]) -> Result<Vec<(AuxKey, R)>, StoreError> {
    let (mut rows, mut from) = (Vec::new(), Vec::new());
    loop {
        let part = store.rows_bounded::<R>(prefix, &from, ROWS_AT_ONCE)?;
        let last = part.found.last().filter(|_| part.found.len() == ROWS_AT_ONCE);
        let next = last.map(|(key, _)| [&key.order[..], &key.home.0, &[0]].concat());
        rows.extend(part.found);
        match next.or(part.stopped_at) {
            Some(next) => from = next,
            None => return Ok(rows),
        }
        tokio::task::yield_now().await;
    }
}

requests! { |replicas, group|
    /// Whether its reply was `Done`.
    ProposeAlert(id: GroupId, op: AlertOp) -> bool {
        wire: ([28, 0], [18, 0], op.feature()),
        to: (Route::Write, id),
        serve: replicas.propose_alert(group, op).await?,
    }
    ReadDeliveries(namespace: String) -> Vec<Delivery> {
        wire: ([28, 1], [18, 1], Feature::Alerts),
        to: (Route::Leader, home_of(namespace)),
        serve: deliveries(group.store(), namespace).await?,
    }
    ReadMessages(namespace: String, rule: String) -> Vec<KeptMessage> {
        wire: ([28, 2], [18, 2], Feature::Alerts),
        to: (Route::Leader, home_of(namespace)),
        serve: messages(group.store(), namespace, rule)?,
    }
}

impl Router {
    /// Whether every node can read the operations on alerts.
    pub fn supports_alerts(&self) -> bool {
        self.supports(Feature::Alerts)
    }

    /// Has the leader of any group apply an operation. Returns whether its reply was `Done`.
    pub async fn propose_alert(&self, group: GroupId, op: AlertOp) -> CallResult<bool> {
        self.call(ProposeAlert(group, op)).await
    }

    /// The rules with every edit that was acknowledged before. `None`: the directory's leader has not responded.
    pub async fn newest_rules(&self) -> Option<RuleSet> {
        Some(RuleSet::of(&self.newest_directory().await?))
    }
}

impl AlertCalls for Router {
    fn spread_rules<'a>(&'a self, directory: &'a Directory) -> BoxFuture<'a, Vec<GroupId>> {
        let (rules, replaces) = (RuleSet::of(directory), None);
        let op = AlertOp::SetRules { rules, replaces };
        // A group that refuses them has a later version.
        Box::pin(self.tell_all(move |group| ProposeAlert(group, op.clone())))
    }

    fn deliveries<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, CallResult<Vec<Delivery>>> {
        Box::pin(self.call(ReadDeliveries(namespace.to_owned())))
    }

    fn messages<'a>(&'a self, namespace: &'a str, rule: &'a str) -> BoxFuture<'a, CallResult<Vec<KeptMessage>>> {
        Box::pin(self.call(ReadMessages(namespace.to_owned(), rule.to_owned())))
    }
}

async fn deliveries(store: &GroupStore, namespace: &str) -> Result<Vec<Delivery>, StoreError> {
    let rules = store.row(&RuleSet::row(store.home()))?.unwrap_or_default();
    let mailboxes = alert_rows::<Mailbox>(store, &MailboxId::prefix(namespace)).await?;
    let deliveries = (mailboxes.into_iter()).filter_map(|(_, mailbox)| Delivery::of(mailbox, &rules));
    Ok(deliveries.collect())
}

fn messages(store: &GroupStore, namespace: &str, rule: &str) -> Result<Vec<KeptMessage>, StoreError> {
    let RuleSet { rules, .. } = store.row(&RuleSet::row(store.home()))?.unwrap_or_default();
    let Some(rule) = rules
        .iter()
        .find(|own| own.namespace == *namespace && own.name == *rule)
    else {
        return Ok(Vec::new());
    };
    let mut messages = Vec::new();
    for channel in &rule.channels {
        let id = MailboxId {
            namespace: namespace.to_owned(),
            channel: channel.clone(),
            rule: rule.id,
        };
        let mailbox: Option<Mailbox> = store.row(&id.row())?;
        messages.extend(mailbox.and_then(|mailbox| KeptMessage::of(&mailbox, None)));
    }
    let SentMessages(sent) = store.row(&SentMessages::row(namespace, rule.id))?.unwrap_or_default();
    messages.extend(sent);
    Ok(messages)
}

impl Replicas {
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
