//! Serves the calls of this node's clients: finds the task's group and its leader, does the call here or sends it to the leader,
//! follows its hints, and ends in time.
//!
//! Owns the meaning of a failed search: without an answer the result is unknown, never "not done". `batch.rs` does the same for
//! many writes at once.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::net::{CallError, Service};
use crate::peer::{BoxFuture, Call};
use crate::raft::Groups;
use crate::router::refusal::Refusal;
use crate::router::rpc::{GroupRequest, Outgoing, Route};
use crate::router::wire::{self, Codec, WriteReplyCodec};
use crate::router::{CallResult, Failed, LeaderHints, Missing, NotDone, Replicas};
use xcron_core::intent::{Rejection, Request, Written};
use xcron_runtime::clock::Clock;
use xcron_runtime::metrics::Counters;
use xcron_types::id::{GroupId, NodeId, TaskId};

mod batch;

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
pub(super) const STALE_DEADLINE: Duration = Duration::from_millis(500);

/// Groups that are called at the same time, when all are.
pub(super) const GROUPS_AT_ONCE: usize = 64;
/// How long a write to all groups waits for them.
pub(super) const SPREAD_DEADLINE: Duration = Duration::from_secs(3);

pub(super) const NOT_FOUND: Failed = Failed::Rejected(Rejection::NotFound);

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

pub struct Router(pub(super) RouterParts);

impl Router {
    pub fn new(parts: RouterParts) -> Self {
        Self(parts)
    }

    pub fn is_led(&self, group: GroupId) -> bool {
        self.leader(group, None).is_some()
    }

    /// The node to which a call for the group would be sent.
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.leader(group, None)
    }

    /// Sends a request to its group.
    pub(super) async fn call<R: GroupRequest>(&self, request: R) -> CallResult<R::Reply> {
        decoded::<R>(self.deliver(request.outgoing(self.groups())).await)
    }

    /// Sends requests to their groups, so many `at_once`, and passes each reply to `gather`. Returns the groups without one.
    pub(super) async fn scatter<R: GroupRequest>(
        &self,
        mut requests: impl Iterator<Item = R>,
        at_once: usize,
        mut gather: impl FnMut(GroupId, R::Reply),
    ) -> Vec<Missing> {
        let (mut pending, mut missing) = (FuturesUnordered::new(), Vec::new());
        loop {
            for request in requests.by_ref().take(at_once - pending.len()) {
                pending.push(self.deliver_named(request.outgoing(self.groups())));
            }
            let Some((group, response)) = pending.next().await else {
                return missing;
            };
            let reason = match decoded::<R>(response).map(|reply| gather(group, reply)) {
                Ok(()) => continue,
                Err(Failed::NotDone(NotDone::Unavailable(why))) => why,
                Err(_) => "no response".to_owned(),
            };
            let at = missing.partition_point(|other: &Missing| other.group < group);
            missing.insert(at, Missing { group, reason });
        }
    }

    /// Sends every group its request, and fails unless all have replied.
    pub(super) async fn ask_all<R: GroupRequest>(
        &self,
        request: impl Fn(GroupId) -> R,
        gather: impl FnMut(GroupId, R::Reply),
    ) -> CallResult<()> {
        let requests = self.groups().count().iter().map(request);
        let missing = self.scatter(requests, GROUPS_AT_ONCE, gather).await;
        missing.first().map_or(Ok(()), |first| Err(unavailable(&first.reason)))
    }

    /// The same for a change that leaders also fetch by themselves. Returns the groups that have not replied in time.
    pub(super) async fn tell_all<R: GroupRequest>(&self, request: impl Fn(GroupId) -> R) -> Vec<GroupId> {
        let mut lacking: BTreeSet<GroupId> = self.groups().count().iter().collect();
        let all = self.ask_all(request, |group, _| _ = lacking.remove(&group));
        let _ = tokio::time::timeout(SPREAD_DEADLINE, all).await;
        lacking.into_iter().collect()
    }

    async fn deliver_named(&self, request: Outgoing) -> (GroupId, CallResult<Bytes>) {
        (request.group, self.deliver(request).await)
    }

    fn deliver(&self, request: Outgoing) -> BoxFuture<'_, CallResult<Bytes>> {
        Box::pin(async move {
            let Outgoing { group, route, .. } = request;
            let attempt = |node, deadline| self.send(node, request.message.clone(), deadline);
            if !matches!(route, Route::Newest | Route::Nearest) {
                return self.search(group, route == Route::Write, attempt).await;
            }
            if route == Route::Newest
                && let Some(leader) = self.leader(group, None)
                && let Ok(response) = attempt(Some(leader), STALE_DEADLINE).await
            {
                return Ok(response);
            }
            self.ask_any(group, &request.message).await
        })
    }

    /// Sends the call to the leader until there is an answer or the time is over. If the result of one try is unknown, it is
    /// repeated: a write is done once, however often it is sent.
    async fn search<T, F: Future<Output = Result<T, Refusal>>>(
        &self,
        group: GroupId,
        is_write: bool,
        attempt: impl Fn(Option<NodeId>, Duration) -> F,
    ) -> CallResult<T> {
        let end = self.0.clock.monotonic() + SEARCH;
        let (mut is_unknown, mut trail) = (false, Trail::default());
        let mut why = Cow::Borrowed("the group for this request currently has no leader");
        loop {
            let leader = trail.next(self, group);
            let left = end.saturating_sub(self.0.clock.monotonic());
            match attempt(leader, left.min(FORWARD_DEADLINE)).await {
                Ok(reply) => return Ok(reply),
                Err(Refusal::NotLeader(told)) => {
                    trail = Trail::behind(leader, told.filter(|told| *told != self.0.node));
                }
                Err(Refusal::Unknown) => is_unknown |= is_write,
                Err(Refusal::Failed(what)) => why = what.into(),
                Err(refusal) => return Err(last(refusal, is_unknown)),
            }
            if self.0.clock.monotonic() >= end {
                return Err(last(Refusal::Failed(why.into()), is_unknown));
            }
            tokio::time::sleep(SEARCH_PAUSE).await;
        }
    }

    /// Sends an encoded request to a node, by default this one.
    pub(super) async fn send(&self, node: Option<NodeId>, call: Bytes, deadline: Duration) -> Result<Bytes, Refusal> {
        let Some(node) = node.filter(|node| *node != self.0.node) else {
            return self.0.replicas.serve(&call).await;
        };
        let answer = match self.0.call.call(node, Service::Router, call, deadline).await {
            Ok(answer) => wire::REFUSED.decode(&answer).map_or(Ok(answer), Err),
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

    /// Returns the ids of all Raft groups that hold tasks.
    pub(super) fn task_group_ids(&self) -> impl Iterator<Item = GroupId> + use<> {
        self.groups().count().iter()
    }

    /// Returns the number of Raft groups that hold tasks.
    pub(super) fn task_group_count(&self) -> usize {
        self.0.replicas.count()
    }

    pub(super) fn group_of(&self, id: &TaskId) -> GroupId {
        self.groups().group_of(id.key())
    }

    /// Sends a write to the leader of its group. If that is this node, the write is passed on without being encoded.
    pub(super) async fn route_write(&self, request: &Request) -> CallResult<Written> {
        let attempt = |node: Option<NodeId>, deadline| async move {
            if node.is_none_or(|node| node == self.0.node) {
                return self.0.replicas.write(request).await;
            }
            let response = self.send(node, wire::tagged(wire::WRITE, request), deadline).await?;
            WriteReplyCodec.decode(&response).ok_or_else(wire::unreadable)
        };
        self.search(self.group_of(&request.id), true, attempt).await
    }

    /// Asks this node's copy, else whoever may have one, those that lead it first.
    async fn ask_any(&self, group: GroupId, call: &Bytes) -> CallResult<Bytes> {
        let end = self.0.clock.monotonic() + SEARCH;
        let leader = self.leader(group, None).filter(|leader| *leader != self.0.node);
        let others = self.0.hints.live().into_iter();
        let others = others.filter(|node| *node != self.0.node && Some(*node) != leader);
        let mut answered = self.send(None, call.clone(), STALE_DEADLINE).await;
        for node in leader.into_iter().chain(others) {
            let left = end.saturating_sub(self.0.clock.monotonic());
            if answered.is_ok() || left.is_zero() {
                break;
            }
            answered = self.send(Some(node), call.clone(), left.min(STALE_DEADLINE)).await;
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
        Refusal::Frozen => unavailable("the cluster is frozen until 'xcron cluster unfreeze'"),
        Refusal::NotLeader(_) => unavailable("the group for this request currently has no leader"),
        Refusal::Unknown => Failed::Unknown,
    }
}

fn decoded<R: GroupRequest>(response: CallResult<Bytes>) -> CallResult<R::Reply> {
    let reply = R::codec().decode(&response?);
    reply.ok_or_else(|| last(wire::unreadable(), true))
}

pub(super) fn unavailable(why: &str) -> Failed {
    Failed::NotDone(NotDone::Unavailable(why.to_owned()))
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
