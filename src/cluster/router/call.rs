//! Serves the calls of this node's clients: finds the task's group and its leader, does the call here or sends it to the leader,
//! follows its hints, and ends in time.
//!
//! Owns the meaning of a failed search: without an answer the result is unknown, never "not done". `batch.rs` does the same for
//! many writes at once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};

use crate::net::{CallError, Service};
use crate::peer::{BoxFuture, Call};
use crate::raft::Groups;
use crate::router::details::{DeletedAt, History};
use crate::router::refusal::Refusal;
use crate::router::replica::OLDER_RELEASE;
use crate::router::wire::{self, GroupCall, GroupReply};
use crate::router::{
    BackupCursor, BackupPage, CallResult, Consistency, Cursor, DueCursor, Failed, Failures, Fires, LeaderHints,
    NotDone, Outlook, Page, Replicas, Tasks, Upcoming,
};
use xcron_core::intent::{Rejection, Request, Written};
use xcron_core::reason::Reason;
use xcron_core::release::{FIRST, Feature};
use xcron_core::secondary_index::{Facet, FoundBy};
use xcron_core::target::Target;
use xcron_core::task::TaskView;
use xcron_runtime::clock::Clock;
use xcron_runtime::metrics::Counters;
use xcron_types::id::{GroupId, Namespace, NodeId, TaskId};

mod alerts;
mod backup;
mod batch;
mod calendars;
mod details;
mod flow;
mod jobs;
mod runs;
mod usage;

/// The limit that is reported when a proposal is refused.
const LIMIT: &str = "proposals_per_group";
/// When a refused client should try again, in milliseconds: the queue holds work for less than a second.
const RETRY_AFTER_MS: u64 = 1_000;
/// How long a leader is searched for. Usually longer than an election.
const SEARCH: Duration = Duration::from_millis(1_700);
/// Delay before the next attempt to find a leader.
const SEARCH_PAUSE: Duration = Duration::from_millis(25);
/// How long another node may take for a call.
const FORWARD_DEADLINE: Duration = Duration::from_millis(1_500);
/// How long each node may take for a read that any replica can answer.
const STALE_DEADLINE: Duration = Duration::from_millis(500);

/// Groups that are called at the same time, when all are.
const GROUPS_AT_ONCE: usize = 64;
/// How long a write to all groups waits for them.
const SPREAD_DEADLINE: Duration = Duration::from_secs(3);

pub struct RouterParts {
    pub node: NodeId,
    pub replicas: Replicas,
    pub call: Arc<dyn Call>,
    /// Knows the leaders of other groups.
    pub hints: Arc<dyn LeaderHints>,
    pub clock: Arc<dyn Clock>,
    /// Counts the calls to other nodes.
    pub forwarded: Counters,
}

pub struct Router(RouterParts);

impl Router {
    pub fn new(parts: RouterParts) -> Self {
        Self(parts)
    }

    pub fn supports(&self, feature: Feature) -> bool {
        self.0.hints.supports(feature)
    }

    /// Refuses what some node cannot read.
    fn require(&self, feature: Feature) -> CallResult<()> {
        self.supports(feature)
            .then_some(())
            .ok_or_else(|| unavailable(OLDER_RELEASE))
    }

    pub fn is_led(&self, group: GroupId) -> bool {
        self.leader(group, None).is_some()
    }

    /// The node to which a call for the group would be sent.
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.leader(group, None)
    }

    /// Sends the call to the leader until there is an answer or the time is over. If the result of one try is unknown, it is
    /// repeated: a write is done once, however often it is sent.
    pub(super) async fn search(&self, group: GroupId, call: &GroupCall) -> CallResult<GroupReply> {
        // A leader of an older release would take such a call for damaged bytes.
        self.require(call.feature())?;
        let end = self.0.clock.monotonic() + SEARCH;
        let (mut is_unknown, mut trail) = (false, Trail::default());
        let mut why = "the group for this request currently has no leader".to_owned();
        loop {
            let leader = trail.next(self, group);
            let left = end.saturating_sub(self.0.clock.monotonic());
            match self.ask(leader, call, left.min(FORWARD_DEADLINE)).await {
                Ok(reply) => return Ok(reply),
                Err(Refusal::NotLeader(told)) => {
                    trail = Trail::behind(leader, told.filter(|told| *told != self.0.node));
                }
                Err(Refusal::Unknown) => is_unknown |= call.is_write(),
                Err(Refusal::Failed(what)) => why = what,
                Err(refusal) => return Err(last(refusal, is_unknown)),
            }
            if self.0.clock.monotonic() >= end {
                return Err(last(Refusal::Failed(why), is_unknown));
            }
            tokio::time::sleep(SEARCH_PAUSE).await;
        }
    }

    /// Sends every group its call, and returns the groups that have not answered in time.
    async fn tell_all(&self, call: impl Fn(GroupId) -> GroupCall) -> Vec<GroupId> {
        let mut lacking: BTreeSet<GroupId> = self.groups().count().iter().collect();
        let mut replies = stream::iter(lacking.clone())
            .map(|group| (group, call(group)))
            .map(|(group, call)| async move { (group, self.search(group, &call).await) })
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
    }

    /// Does the call on this node's own replica, or sends it to another node.
    async fn ask(&self, node: Option<NodeId>, call: &GroupCall, deadline: Duration) -> Result<GroupReply, Refusal> {
        let Some(node) = node.filter(|node| *node != self.0.node) else {
            return self.0.replicas.execute(call).await;
        };
        self.send(node, call.encode(), deadline).await
    }

    /// Sends an encoded call to another node.
    async fn send(&self, node: NodeId, call: Bytes, deadline: Duration) -> Result<GroupReply, Refusal> {
        let answer = match self.0.call.call(node, Service::Router, call, deadline).await {
            Ok(answer) => wire::decode_answer(&answer),
            Err(CallError::NotSent(_)) => Err(Refusal::NotLeader(None)),
            Err(CallError::Unknown(_)) => Err(Refusal::Unknown),
        };
        self.0.forwarded.inc(match answer {
            Err(Refusal::NotLeader(_)) => "no_leader",
            Err(Refusal::Unknown) => "unknown",
            _ => "answered",
        });
        answer
    }

    /// The leader of the group, from this node's replica or else from gossip. A source that names the node `avoided` is ignored.
    fn leader(&self, group: GroupId, avoided: Option<NodeId>) -> Option<NodeId> {
        let replica = self.0.replicas.groups().get(group);
        if replica.as_ref().is_some_and(|replica| replica.leads().is_some()) {
            return Some(self.0.node);
        }
        // This node does not count as leader until it has applied its first entry.
        let heard = replica.and_then(|replica| replica.leader());
        let heard = heard.filter(|leader| *leader != self.0.node && Some(*leader) != avoided);
        heard.or_else(|| self.0.hints.leader(group).filter(|leader| Some(*leader) != avoided))
    }

    pub(super) fn groups(&self) -> &Groups {
        self.0.replicas.groups()
    }

    fn group_of(&self, id: &TaskId) -> GroupId {
        self.groups().group_of(id.key())
    }

    async fn write(&self, request: Request) -> CallResult<Written> {
        self.check_release(&request)?;
        let group = self.group_of(&request.id);
        let call = GroupCall::Write(Box::new(request));
        let mut result = match self.search(group, &call).await {
            Ok(GroupReply::Written(written)) => return Ok(written),
            other => [Err(other.err().unwrap_or(Failed::Unknown))],
        };
        if let GroupCall::Write(request) = &call
            && calendars::lacks_calendar(&result[0])
        {
            Box::pin(self.check_unknown_calendars(std::slice::from_ref(request), &mut result)).await;
        }
        let [result] = result;
        result
    }

    async fn read(&self, id: TaskId, consistency: Consistency) -> CallResult<TaskView> {
        let group = self.group_of(&id);
        let reply = match consistency {
            Consistency::Linearizable => self.search(group, &GroupCall::Read(id)).await?,
            Consistency::Stale => self.ask_any(group, &GroupCall::ReadStale(id)).await?,
        };
        match reply {
            GroupReply::Task(Some(task)) => Ok(*task),
            GroupReply::Task(None) => Err(Failed::Rejected(Rejection::NotFound)),
            _ => Err(unavailable("unexpected response from the task's group")),
        }
    }

    async fn fires(&self, id: TaskId, before: u64, limit: usize) -> CallResult<Fires> {
        let group = self.group_of(&id);
        match self.search(group, &GroupCall::Fires { id, before, limit }).await? {
            GroupReply::Fires(Some(fires)) => Ok(fires),
            GroupReply::Fires(None) => Err(Failed::Rejected(Rejection::NotFound)),
            _ => Err(unavailable("unexpected response from the task's group")),
        }
    }

    /// The tasks of one group, and where to go on: in the same group, or in the next one.
    pub(super) async fn page(&self, from: Cursor, consistency: Consistency) -> CallResult<Page> {
        let groups = self.0.replicas.groups().count();
        if from.group.0 >= groups.get() {
            return Ok(Page::default());
        }
        let found = match consistency {
            Consistency::Linearizable => self.search(from.group, &GroupCall::Page(from.group, from.row)).await,
            Consistency::Stale => {
                let call = GroupCall::PageStale(from.group, from.row);
                self.ask_newest(from.group, &call).await
            }
        };
        let named = found.map_err(|failed| match failed {
            Failed::NotDone(NotDone::Unavailable(why)) => unavailable(&format!("group {}: {why}", from.group.0)),
            other => other,
        });
        match named? {
            GroupReply::Page(rows) => Ok(rows.page(from.group, groups)),
            _ => Err(unavailable("unexpected response from the group")),
        }
    }

    /// The same for the tasks that an index finds, as any replica has them.
    pub(super) async fn find(&self, index: FoundBy, from: Cursor) -> CallResult<Page> {
        let groups = self.groups().count();
        if from.group.0 >= groups.get() {
            return Ok(Page::default());
        }
        let call = match index {
            FoundBy::Facet(facet) => GroupCall::Find(from.group, facet, from.row),
            FoundBy::Ids(start) => GroupCall::FindIds(from.group, start, from.row),
        };
        match self.ask_newest(from.group, &call).await? {
            GroupReply::Page(rows) => Ok(rows.page(from.group, groups)),
            _ => Err(unavailable("unexpected response from the group")),
        }
    }

    /// Asks the group's leader, if one is known, else whoever has a replica: what is read may lack the latest changes.
    pub(super) async fn ask_newest(&self, group: GroupId, call: &GroupCall) -> CallResult<GroupReply> {
        if let Some(leader) = self.leader(group, None)
            && let Ok(reply) = self.ask(Some(leader), call, STALE_DEADLINE).await
        {
            return Ok(reply);
        }
        self.ask_any(group, call).await
    }

    /// Asks this node's copy, else whoever may have one, those that lead it first.
    pub(super) async fn ask_any(&self, group: GroupId, call: &GroupCall) -> CallResult<GroupReply> {
        let end = self.0.clock.monotonic() + SEARCH;
        let leader = self.leader(group, None).filter(|leader| *leader != self.0.node);
        let others = self.0.hints.live().into_iter();
        let others = others.filter(|node| *node != self.0.node && Some(*node) != leader);
        let mut answered = self.ask(None, call, STALE_DEADLINE).await;
        for node in leader.into_iter().chain(others) {
            let left = end.saturating_sub(self.0.clock.monotonic());
            if answered.is_ok() || left.is_zero() {
                break;
            }
            answered = self.ask(Some(node), call, left.min(STALE_DEADLINE)).await;
        }
        answered.map_err(|_| unavailable("no live node has a replica of the task's group"))
    }
}

/// What the refusals of one search have told about the leader.
#[derive(Default)]
struct Trail {
    /// The leader, as another node has said.
    hint: Option<NodeId>,
    /// This node cannot be reached, or knows no other leader. The next hint that names it is ignored.
    avoided: Option<NodeId>,
}

impl Trail {
    fn next(&mut self, router: &Router, group: GroupId) -> Option<NodeId> {
        let avoided = self.avoided.take();
        self.hint.take().or_else(|| router.leader(group, avoided))
    }

    /// After the node `asked` has refused, and has `told` who leads.
    fn behind(asked: Option<NodeId>, told: Option<NodeId>) -> Self {
        let hint = told.filter(|told| Some(*told) != asked);
        let avoided = asked.filter(|_| hint.is_none());
        Self { hint, avoided }
    }
}

/// The result for the client after the last refusal. `is_unknown`: an earlier try may have been done. No refusal proves the contrary: a
/// task that is not there may have been changed first, and then deleted by somebody else.
fn last(refusal: Refusal, is_unknown: bool) -> Failed {
    match refusal {
        _ if is_unknown => Failed::Unknown,
        Refusal::Rejected(rejection) => Failed::Rejected(rejection),
        Refusal::Overloaded => Failed::NotDone(NotDone::TooMany {
            limit: LIMIT,
            retry_after_ms: RETRY_AFTER_MS,
        }),
        Refusal::StoreBehind => Failed::NotDone(NotDone::TooMany {
            limit: "store_backlog",
            retry_after_ms: RETRY_AFTER_MS,
        }),
        Refusal::Searches => Failed::NotDone(NotDone::TooMany {
            limit: xcron_runtime::searches::LIMIT,
            retry_after_ms: RETRY_AFTER_MS,
        }),
        Refusal::DiskReserve => Failed::NotDone(NotDone::DiskReserve),
        Refusal::Quota(exceeded) => Failed::NotDone(NotDone::Quota(exceeded)),
        Refusal::Failed(why) => unavailable(&why),
        Refusal::NotLeader(_) => unavailable("the group for this request currently has no leader"),
        Refusal::Unknown => Failed::Unknown,
    }
}

fn unavailable(why: &str) -> Failed {
    Failed::NotDone(NotDone::Unavailable(why.to_owned()))
}

impl Tasks for Router {
    fn is_firing(&self) -> bool {
        self.0.replicas.groups().with_tasks().any(|group| group.has_fires())
    }

    fn lacks_leader(&self) -> bool {
        !(0..self.0.replicas.groups().count().get()).all(|group| self.is_led(GroupId(group)))
    }

    fn pause_per_write(&self) -> Duration {
        // It doubles with each step, so the rate settles where the store keeps up, on any disk.
        Duration::from_micros((1 << self.0.replicas.groups().kv().backlog()) / 2)
    }

    fn write(&self, request: Request) -> BoxFuture<'_, CallResult<Written>> {
        Box::pin(self.write(request))
    }

    fn write_all<'r>(&'r self, requests: &'r [Request]) -> BoxFuture<'r, Vec<CallResult<Written>>> {
        Box::pin(async move {
            let mut results = self.write_all(requests).await;
            if results.iter().any(calendars::lacks_calendar) {
                Box::pin(self.check_unknown_calendars(requests, &mut results)).await;
            }
            results
        })
    }

    fn read(&self, id: TaskId, consistency: Consistency) -> BoxFuture<'_, CallResult<TaskView>> {
        Box::pin(self.read(id, consistency))
    }

    fn page(&self, from: Cursor, consistency: Consistency) -> BoxFuture<'_, CallResult<Page>> {
        Box::pin(self.page(from, consistency))
    }

    fn find(&self, index: FoundBy, from: Cursor) -> BoxFuture<'_, CallResult<Page>> {
        Box::pin(self.find(index, from))
    }

    fn fires(&self, id: TaskId, before: u64, limit: usize) -> BoxFuture<'_, CallResult<Fires>> {
        Box::pin(self.fires(id, before, limit))
    }

    fn history(&self, id: TaskId, before: u64, limit: usize) -> BoxFuture<'_, CallResult<History>> {
        Box::pin(self.history(id, before, limit))
    }

    fn failures(&self, from: DueCursor, before_ms: u64, limit: usize) -> BoxFuture<'_, Failures> {
        Box::pin(self.failures(None, from, before_ms, limit))
    }

    fn next_dues(&self, from: DueCursor, before_ms: u64, limit: usize) -> BoxFuture<'_, Upcoming> {
        Box::pin(self.next_dues(None, from, before_ms, limit))
    }

    fn page_of<'r>(
        &'r self,
        namespace: &'r Namespace,
        facet: Option<Facet>,
        from: Cursor,
        consistency: Consistency,
    ) -> BoxFuture<'r, CallResult<Page>> {
        Box::pin(self.page_of(namespace, facet, from, consistency))
    }

    fn failures_of<'r>(
        &'r self,
        namespace: &'r Namespace,
        from: DueCursor,
        before_ms: u64,
        limit: usize,
    ) -> BoxFuture<'r, Failures> {
        Box::pin(self.failures(Some(namespace), from, before_ms, limit))
    }

    fn next_dues_of<'r>(
        &'r self,
        namespace: &'r Namespace,
        from: DueCursor,
        before_ms: u64,
        limit: usize,
    ) -> BoxFuture<'r, Upcoming> {
        Box::pin(self.next_dues(Some(namespace), from, before_ms, limit))
    }

    fn unreachable(&self, id: TaskId, flow: Target) -> BoxFuture<'_, Option<(u64, Reason)>> {
        Box::pin(self.unreachable(id, flow))
    }

    fn deletion(&self, id: TaskId) -> BoxFuture<'_, CallResult<Option<DeletedAt>>> {
        Box::pin(self.deletion(id))
    }

    fn group_count(&self) -> u16 {
        self.groups().count().get()
    }

    fn has_older_node(&self) -> bool {
        self.0.hints.release() <= FIRST
    }

    fn supports(&self, feature: Feature) -> bool {
        self.supports(feature)
    }

    fn backup(&self, group: GroupId, cursor: Option<BackupCursor>) -> BoxFuture<'_, CallResult<Option<BackupPage>>> {
        Box::pin(self.backup(group, cursor))
    }

    fn pending_of(&self, namespace: &str) -> Option<u64> {
        self.0.replicas.quotas().pending(namespace)
    }

    fn forecast(&self, from_ms: u64) -> BoxFuture<'_, Outlook> {
        Box::pin(self.forecast(move |group| GroupCall::Forecast { group, from_ms }))
    }

    fn forecast_of(&self, namespace: Namespace, from_ms: u64) -> BoxFuture<'_, Outlook> {
        Box::pin(self.forecast(move |group| GroupCall::ForecastOf(group, namespace.to_string(), from_ms)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_try_of_unknown_outcome_no_refusal_is_certain() {
        for refusal in [
            Refusal::Rejected(Rejection::NotFound),
            Refusal::Rejected(Rejection::Deleted),
            Refusal::Overloaded,
            Refusal::NotLeader(None),
        ] {
            assert_eq!(last(refusal.clone(), true), Failed::Unknown, "{refusal:?}");
            assert_ne!(last(refusal, false), Failed::Unknown);
        }
    }
}
