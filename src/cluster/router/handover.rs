//! The requests of a former leader whose attempts are still in flight (`fire/handover.rs`).

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};

use crate::raft::{AttemptHolder, Group, OpenAttempt};
use crate::router::refusal::Refusal;
use crate::router::rpc::{GroupRequest as _, Route, requests};
use crate::router::{CallResult, Router};
use xcron_core::op::job::JobOp;
use xcron_core::op::tracking::TrackingOp;
use xcron_core::op::{self, EncodedOps, Op, RecordAttempt, Reply};
use xcron_types::id::{GroupId, NodeId};

/// How long a node may take to confirm its holds.
const HOLD_DEADLINE: Duration = Duration::from_secs(1);

requests! { |replicas, group|
    Hold(id: GroupId, open: Vec<OpenAttempt>, ended: Vec<OpenAttempt>) -> () {
        wire: ([40, 0], [40, 0]),
        to: (Route::Nearest, id),
        serve: holder_of(group)?.hold(group.id(), open, ended, &|| group.begin_fire()),
    }
    /// `entry` has the operations that the former leader would have proposed.
    RecordOutcomes(id: GroupId, entry: Vec<u8>) -> Vec<Reply> {
        wire: ([40, 1], [40, 1]),
        to: (Route::Write, id),
        serve: record_outcomes(group, entry).await?,
    }
}

impl Router {
    /// Asks `node` to hold the tasks of the `open` attempts, and to release those of the `ended` ones. Returns whether it
    /// has confirmed that.
    pub async fn hold_on(&self, node: NodeId, group: GroupId, open: Vec<OpenAttempt>, ended: Vec<OpenAttempt>) -> bool {
        let request = Hold(group, open, ended).encode();
        self.send(Some(node), request, HOLD_DEADLINE).await.is_ok()
    }

    /// Like [`Self::hold_on`], for all other live nodes. The group's replicas may change meanwhile, and this node may no
    /// longer be one of them.
    pub async fn hold_everywhere(&self, group: GroupId, open: Vec<OpenAttempt>, ended: Vec<OpenAttempt>) {
        let request = Hold(group, open, ended).encode();
        let others = self.0.hints.live().into_iter().filter(|node| *node != self.0.node);
        join_all(others.map(|node| self.send(Some(node), request.clone(), HOLD_DEADLINE))).await;
    }

    /// Has the group's leader record outcomes of an earlier leadership. Returns one reply for each operation.
    pub async fn forward_outcomes(&self, group: GroupId, ops: &EncodedOps) -> CallResult<Vec<Reply>> {
        self.call(RecordOutcomes(group, op::join([ops].into_iter()))).await
    }
}

fn holder_of(group: &Group) -> Result<&dyn AttemptHolder, Refusal> {
    let holder = group.attempt_holder();
    holder.ok_or_else(|| Refusal::Failed("this node runs no tasks".to_owned()))
}

async fn record_outcomes(group: &Group, entry: &[u8]) -> Result<Vec<Reply>, Refusal> {
    let mut ops = op::decode(entry).map_err(|_| rpc::undecodable())?;

    // An operation that parks a run belongs to the outcome before it.
    let is_park = |op: &Op<'_>| matches!(op, Op::Tracking(op) if matches!(**op, TrackingOp::Park(_)));
    let outcomes = ops.chunk_by_mut(|_, next| is_park(next));
    let proposals: Vec<_> = outcomes.map(|outcome| record_outcome(group, outcome)).collect();
    let replies = try_join_all(proposals).await?;
    Ok(replies.concat())
}

/// Proposes the operations of one outcome under this leader's generation, if it awaits that outcome. The group itself
/// refuses every earlier generation, which keeps two leaders apart.
async fn record_outcome(group: &Group, outcome: &mut [Op<'_>]) -> Result<Vec<Reply>, Refusal> {
    let holder = holder_of(group)?;
    let leadership = group.leads().ok_or(Refusal::NotLeader(None))?;

    let settle = outcome.first_mut().and_then(settle_of);
    let Some(settle) = settle.filter(|settle| holder.awaits(group.id(), settle)) else {
        return Ok(vec![Reply::Stale; outcome.len()]);
    };
    let original = settle.clone();
    settle.of.generation = leadership.generation;

    let mut ops = EncodedOps::default();
    ops.push_with(&outcome[0], outcome.get(1));
    let replies = group.propose_all_waiting(ops).await.map_err(|_| Refusal::Unknown)?;
    if replies.first() == Some(&Reply::Stale) {
        return Err(Refusal::NotLeader(None));
    }

    holder.recorded(group.id(), &original);
    Ok(replies)
}

fn settle_of<'a>(op: &'a mut Op<'_>) -> Option<&'a mut RecordAttempt> {
    match op {
        Op::Attempted(settle, _) => Some(settle),
        Op::Job(op) => match &mut **op {
            JobOp::Accept { settle, .. } => Some(settle),
            _ => None,
        },
        _ => None,
    }
}
