//! The leader's part in verifying a Raft group: it asks all replicas to check their rows at the same log position,
//! compares the results, and tells each replica whether it is intact.
//!
//! `checking.rs` is the replicas' part, `core/verify.rs` has the rules, and `verifier.rs` says when it runs.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use crate::net::Service;
use crate::raft::group::Group;
use crate::raft::groups::Groups;
use crate::raft::members::Members;
use crate::raft::records::LogId;
use crate::raft::replica::Replica;
use crate::raft::transfer::{DRAIN_TIMEOUT, TransferMode};
use crate::raft::wire::{self, CheckPace, RaftAnswer, RaftRequest};
use xcron_core::verify::{Checked, Integrity, Verified, judge};
use xcron_types::id::NodeId;

const CALL_DEADLINE: Duration = Duration::from_secs(3);
/// A replica that lags by more than this many log entries is not verified, so that the others need not wait for it.
const LAG_MAX: u64 = 4_096;
/// The leader gives up on a replica's check after this many consecutive polls without progress. There is about one poll
/// a second.
const STALLED_POLLS_MAX: u32 = 120;

impl Groups {
    /// Checks that the replicas of a Raft group are intact and equal. A replica that lags or does not respond gets no
    /// verdict. Returns `None` if this node does not lead the group.
    pub(super) async fn verify(&self, group: &Group, pace: CheckPace) -> Option<Verified> {
        let (last_entry, members) = last_entry_and_members_if_leading(group)?;

        // All replicas must check their data at the same log position. So first ask them to watch the log for a marker,
        // and then append that marker.
        let acknowledgements = self.request_checks(group, &members, last_entry, pace).await;
        append_marker_if_leading(group)?;
        let check_results = self.await_checks(group, &acknowledgements, last_entry).await;

        let mut verdicts = judge(&check_results, &members.voters());
        self.send_verdicts(group, &verdicts).await;

        // A replica that already knew of its damage has said so in its acknowledgement, and has run no check. It needs
        // no verdict sent to it, but belongs in the result.
        add_known_damage(&mut verdicts, acknowledgements);
        Some(verification_result(group, &members, verdicts))
    }

    /// Asks each replica that is caught up to check its stored data for damage. Returns each node's immediate answer,
    /// which is `None` if it did not respond.
    ///
    /// The check does not start yet, because all replicas must check the same state. The caller next appends a marker
    /// entry to the Raft log, somewhere after `last_entry`. Each replica starts its check on reaching that marker.
    async fn request_checks(
        &self,
        group: &Group,
        members: &Members,
        last_entry: LogId,
        pace: CheckPace,
    ) -> Vec<(NodeId, Option<RaftAnswer>)> {
        let request_check = async |node| {
            let request = RaftRequest::Check {
                after: last_entry,
                pace,
            };
            (node, self.ask(group, node, request).await)
        };
        join_all(caught_up_nodes(members).map(request_check)).await
    }

    /// Waits for the replicas whose acknowledgement says that they run a check, and returns their results. Omits
    /// those that do not finish.
    async fn await_checks(
        &self,
        group: &Group,
        acknowledgements: &[(NodeId, Option<RaftAnswer>)],
        started_after: LogId,
    ) -> BTreeMap<NodeId, Checked> {
        let checking = acknowledgements
            .iter()
            .filter(|(_, answer)| matches!(answer, Some(RaftAnswer::Checking(_))));
        let await_result = async |node| Some((node, self.await_check(group, node, started_after).await?));
        let results = join_all(checking.map(|(node, _)| await_result(*node))).await;
        results.into_iter().flatten().collect()
    }

    /// Polls the replica on `node` until it has checked the integrity of its rows. Returns `None` if it stops
    /// responding or makes no progress.
    ///
    /// `started_after` identifies the check. It is the leader's last log entry at the time when it requested the check.
    async fn await_check(&self, group: &Group, node: NodeId, started_after: LogId) -> Option<Checked> {
        let mut steps_done = 0;
        let mut stalled_polls = 0;

        while stalled_polls < STALLED_POLLS_MAX {
            // The replica holds each request for up to a second, so this loop needs no sleep.
            let request = RaftRequest::CheckResult { after: started_after };
            match self.ask(group, node, request).await? {
                RaftAnswer::Checked(checked) => return Some(checked),
                RaftAnswer::Checking(steps) if steps != steps_done => {
                    steps_done = steps;
                    stalled_polls = 0;
                }
                RaftAnswer::Checking(_) => stalled_polls += 1,
                // The check has failed, or the replica no longer knows it.
                _ => break,
            }
        }
        None
    }

    /// Sends each replica its verification result. Failures are not retried, because the next verification finds the
    /// same fault.
    async fn send_verdicts(&self, group: &Group, verdicts: &BTreeMap<NodeId, Integrity>) {
        let send = async |(node, integrity): (&NodeId, &Integrity)| {
            let is_damaged_leader = *node == self.node() && matches!(integrity, Integrity::Damaged(_));
            if is_damaged_leader {
                transfer_to_undamaged_voter(group, verdicts).await;
            }

            self.ask(group, *node, RaftRequest::Verdict(integrity.clone())).await;
        };

        join_all(verdicts.iter().map(send)).await;
    }

    /// Sends a request to the group's replica on `node`, which may be this node. Returns `None` if there is no valid
    /// response.
    pub(super) async fn ask(&self, group: &Group, node: NodeId, request: RaftRequest) -> Option<RaftAnswer> {
        let request = wire::encode_request(group.id(), &request);
        let answer = if node == self.node() {
            self.answer(node, &request).await
        } else {
            let call = &self.parts().call;
            call.call(node, Service::Raft, request, CALL_DEADLINE).await.ok()?
        };
        wire::decode_answer(&answer).ok()
    }
}

/// Returns the group's last log entry and its members, both as of the same moment. Returns `None` if this node does not
/// lead the group.
fn last_entry_and_members_if_leading(group: &Group) -> Option<(LogId, Members)> {
    group.with(|replica| Some((replica.last_entry_if_leading()?, replica.members())))
}

/// Appends a blank log entry, which marks the position at which the replicas check their data. Returns `None` if this
/// node does not lead the group.
fn append_marker_if_leading(group: &Group) -> Option<()> {
    group.with(Replica::append_blank)
}

/// Returns the members whose replicas are known to lag by at most `LAG_MAX` log entries.
fn caught_up_nodes(Members { members, .. }: &Members) -> impl Iterator<Item = NodeId> {
    members
        .iter()
        .filter(|(_, member)| member.lag.is_some_and(|lag| lag <= LAG_MAX))
        .map(|(node, _)| *node)
}

/// Adds a verdict for each replica that already knew of its damage. Such a replica says so when it acknowledges the
/// request for a check, and runs no check.
fn add_known_damage(verdicts: &mut BTreeMap<NodeId, Integrity>, acknowledgements: Vec<(NodeId, Option<RaftAnswer>)>) {
    for (node, answer) in acknowledgements {
        if let Some(RaftAnswer::Damaged(cause)) = answer {
            verdicts.insert(node, Integrity::Damaged(cause));
        }
    }
}

/// Lists each member of the group with its verdict, which is `None` if its replica could not be checked.
fn verification_result(
    group: &Group,
    Members { members, .. }: &Members,
    mut verdicts: BTreeMap<NodeId, Integrity>,
) -> Verified {
    Verified {
        group: group.id(),
        replicas: members.keys().map(|node| (*node, verdicts.remove(node))).collect(),
    }
}

/// Tries to transfer the leadership to a reachable voter that `verdicts` does not list as damaged.
///
/// A damaged leader does this before it goes out of service, because a transfer gives the successor the whole log.
/// Otherwise the election could stall: the damaged replica must not lead, but it refuses to vote for a shorter log.
async fn transfer_to_undamaged_voter(group: &Group, verdicts: &BTreeMap<NodeId, Integrity>) {
    let voters = group.members().voters();
    let successor = voters.into_iter().find(|voter| {
        let is_damaged = matches!(verdicts.get(voter), Some(Integrity::Damaged(_)));
        !is_damaged && group.with(|replica| replica.is_in_touch(*voter))
    });

    if let Some(successor) = successor {
        let transfer = group.transfer_leadership(successor, DRAIN_TIMEOUT, TransferMode::Forced);
        // The replica must go out of service even if the transfer fails.
        drop(transfer.await);
    }
}
