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
const REPORTS_WITHOUT_PROGRESS_MAX: u32 = 120;

impl Groups {
    /// Checks that the replicas of a Raft group are intact and equal. Returns `None` if this node does not lead the
    /// group.
    ///
    /// All replicas must check the same state, so the leader marks a log position with a blank entry. A replica that
    /// lags or does not respond gets no verdict.
    pub(super) async fn verify(&self, group: &Group, pace: CheckPace) -> Option<Verified> {
        let (last_entry, members) =
            group.with(|replica| Some((replica.last_entry_if_leading()?, replica.members())))?;
        let nodes = || members.members.keys().copied();

        // Ask the replicas to check their rows at the next blank entry, and then append that entry.
        let is_caught_up = |node: &NodeId| members.members[node].lag.is_some_and(|lag| lag <= LAG_MAX);
        let begin_check = async |node| {
            let request = RaftRequest::Check {
                after: last_entry,
                pace,
            };
            (node, self.ask(group, node, request).await)
        };
        let first_answers = join_all(nodes().filter(is_caught_up).map(begin_check)).await;
        group.with(Replica::append_blank)?;

        let checking = first_answers
            .iter()
            .filter(|(_, answer)| matches!(answer, Some(RaftAnswer::Checking(_))));
        let await_result = async |node| Some((node, self.await_check(group, node, last_entry).await?));
        let results = join_all(checking.map(|(node, _)| await_result(*node))).await;
        let results_by_node = results.into_iter().flatten().collect();

        let mut verdicts = judge(&results_by_node, &members.voters());
        self.send_verdicts(group, &verdicts).await;

        // A replica that already knew of its damage has run no check, but belongs in the result.
        for (node, answer) in first_answers {
            if let Some(RaftAnswer::Damaged(cause)) = answer {
                verdicts.insert(node, Integrity::Damaged(cause));
            }
        }
        Some(Verified {
            group: group.id(),
            replicas: nodes().map(|node| (node, verdicts.remove(&node))).collect(),
        })
    }

    /// Polls the replica on `node` until it has checked the integrity of its rows. Returns `None` if it stops
    /// responding or makes no progress. The check is identified by `started_after`, the leader's last log entry when it
    /// began.
    async fn await_check(&self, group: &Group, node: NodeId, started_after: LogId) -> Option<Checked> {
        let mut steps_done = 0;
        let mut without_progress = 0;

        while without_progress < REPORTS_WITHOUT_PROGRESS_MAX {
            // The replica holds each request for up to a second, so this loop needs no sleep.
            let request = RaftRequest::CheckResult { after: started_after };
            match self.ask(group, node, request).await? {
                RaftAnswer::Checked(checked) => return Some(checked),
                RaftAnswer::Checking(steps) if steps != steps_done => {
                    steps_done = steps;
                    without_progress = 0;
                }
                RaftAnswer::Checking(_) => without_progress += 1,
                _ => break,
            }
        }
        None
    }

    /// Sends each replica its verification result. Failures are not retried, because the next verification finds the
    /// same fault.
    async fn send_verdicts(&self, group: &Group, verdicts: &BTreeMap<NodeId, Integrity>) {
        let is_damaged = |node: &NodeId| matches!(verdicts.get(node), Some(Integrity::Damaged(_)));
        let send = async |(node, integrity): (&NodeId, &Integrity)| {
            if *node == self.node() && is_damaged(node) {
                // A damaged leader transfers its leadership first, which gives the successor the whole log. Otherwise
                // elections could stall: a damaged replica must not lead, yet refuses its vote to any shorter log.
                let voters = group.members().voters();
                let mut undamaged_voters = voters.into_iter().filter(|voter| !is_damaged(voter));
                if let Some(successor) =
                    undamaged_voters.find(|voter| group.with(|replica| replica.is_in_touch(*voter)))
                {
                    drop(
                        group
                            .transfer_leadership(successor, DRAIN_TIMEOUT, TransferMode::Forced)
                            .await,
                    );
                }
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
