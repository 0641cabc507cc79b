//! Sends the calls for alerts to the leaders of their groups.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, stream};

use crate::peer::BoxFuture;
use crate::router::alerts::{AlertCalls, AlertsCall, AlertsReply};
use crate::router::call::{Router, unavailable};
use crate::router::wire::{GroupCall, GroupReply};
use crate::router::{CallResult, Failed};
use xcron_core::alert::rows::Delivery;
use xcron_core::alert::rules::{RuleSet, home_of};
use xcron_core::directory::Directory;
use xcron_core::op::alert::AlertOp;
use xcron_core::release::SECOND;
use xcron_types::id::GroupId;

/// Groups that are sent the rules at the same time.
const GROUPS_AT_ONCE: usize = 64;
/// How long a write of a rule waits for all groups.
const SPREAD_DEADLINE: Duration = Duration::from_secs(3);

impl Router {
    /// Whether every node can read the operations on alerts.
    pub fn supports_alerts(&self) -> bool {
        self.release() >= SECOND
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
        Box::pin(async move {
            let (rules, replaces) = (RuleSet::of(directory), None);
            let op = &AlertOp::SetRules { rules, replaces };
            let mut lacking: BTreeSet<GroupId> = self.groups().count().iter().collect();
            // A group that refuses them has a later version.
            let mut replies = stream::iter(lacking.clone())
                .map(|group| async move { (group, self.propose_alert(group, op.clone()).await) })
                .buffer_unordered(GROUPS_AT_ONCE);
            let all = async {
                while let Some((group, reply)) = replies.next().await {
                    if reply.is_ok() {
                        lacking.remove(&group);
                    }
                }
            };
            let _ = tokio::time::timeout(SPREAD_DEADLINE, all).await;
            lacking.into_iter().collect()
        })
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
}
