//! Sends the calls for alerts to the leaders of their groups.

use crate::peer::BoxFuture;
use crate::router::alerts::{AlertCalls, AlertsCall, AlertsReply};
use crate::router::call::{Router, unavailable};
use crate::router::wire::{GroupCall, GroupReply};
use crate::router::{CallResult, Failed};
use xcron_core::alert::rows::{Delivery, KeptMessage};
use xcron_core::alert::rules::{RuleSet, home_of};
use xcron_core::directory::Directory;
use xcron_core::op::alert::AlertOp;
use xcron_core::release::Feature;
use xcron_types::id::GroupId;

impl Router {
    /// Whether every node can read the operations on alerts.
    pub fn supports_alerts(&self) -> bool {
        self.supports(Feature::Alerts)
    }

    /// Has the leader of any group apply an operation. Returns whether its reply was `Done`.
    pub async fn propose_alert(&self, group: GroupId, op: AlertOp) -> CallResult<bool> {
        let call = GroupCall::Alerts(AlertsCall::Propose(group, Box::new(op)));
        match self.search(group, &call).await? {
            GroupReply::Alerts(AlertsReply::Applied { is_done }) => Ok(is_done),
            _ => Err(Failed::Unknown),
        }
    }

    /// The rules with every edit that was acknowledged before. `None`: the directory's leader has not responded.
    pub async fn newest_rules(&self) -> Option<RuleSet> {
        match self.search(GroupId::DIRECTORY, &GroupCall::ReadNewestDirectory).await {
            Ok(GroupReply::Directory(directory)) => Some(RuleSet::of(&directory)),
            _ => None,
        }
    }
}

impl AlertCalls for Router {
    fn spread_rules<'a>(&'a self, directory: &'a Directory) -> BoxFuture<'a, Vec<GroupId>> {
        let (rules, replaces) = (RuleSet::of(directory), None);
        let op = Box::new(AlertOp::SetRules { rules, replaces });
        // A group that refuses them has a later version.
        Box::pin(self.tell_all(move |group| GroupCall::Alerts(AlertsCall::Propose(group, op.clone()))))
    }

    fn deliveries<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, CallResult<Vec<Delivery>>> {
        Box::pin(async move {
            let call = GroupCall::Alerts(AlertsCall::Deliveries(namespace.to_owned()));
            match self.search(self.groups().group_of(home_of(namespace)), &call).await? {
                GroupReply::Alerts(AlertsReply::Deliveries(deliveries)) => Ok(deliveries),
                _ => Err(unavailable("unexpected response from the group")),
            }
        })
    }

    fn messages<'a>(&'a self, namespace: &'a str, rule: &'a str) -> BoxFuture<'a, CallResult<Vec<KeptMessage>>> {
        Box::pin(async move {
            let call = GroupCall::Alerts(AlertsCall::Messages {
                namespace: namespace.to_owned(),
                rule: rule.to_owned(),
            });
            match self.search(self.groups().group_of(home_of(namespace)), &call).await? {
                GroupReply::Alerts(AlertsReply::Messages(messages)) => Ok(messages),
                _ => Err(unavailable("unexpected response from the group")),
            }
        })
    }
}
