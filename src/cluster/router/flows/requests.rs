//! Requests permission to send a rate-limited flow's callbacks from the flow's home group: the one Raft group that
//! enforces the flow's limits for the whole cluster. A flow is a set of tasks that share rate limits.

use crate::raft::Group;
use crate::router::call::Router;
use crate::router::flows::{Asked, SlotRequest};
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::rpc::{Route, requests};
use xcron_core::apply::View;
use xcron_core::flow::{FlowLedger, Grant, RateLimitSlot, RateLimitSlots};
use xcron_core::op::Op;
use xcron_core::target::Target;
use xcron_types::id::{GroupId, TaskKey};

/// Identifies a flow. The type is that of a callback target, because by default each target is one flow.
type FlowId = Target;

requests! { |replicas, group|
    AskFlowByAge(flow: Target, asked: Asked, oldest_due_ms: u64) -> Grant {
        wire: ([32, 0], [11]),
        to: (Route::Leader, TaskKey(flow.0)),
        serve: {
            let request = SlotRequest { asked: *asked, oldest_due_ms: *oldest_due_ms };
            replicas.grant_slots(group, *flow, request).await?
        },
    }
}

impl Router {
    /// Asks the group that enforces a flow's limits how many callbacks may start, and when. Returns `None` if there is
    /// no response.
    /// The request yields to nodes whose runs were due before `oldest_due_ms`.
    pub async fn ask_flow(&self, flow: Target, asked: Asked, oldest_due_ms: u64) -> Option<Grant> {
        self.call(AskFlowByAge(flow, asked, oldest_due_ms)).await.ok()
    }
}

impl Replicas {
    /// Grants rate-limit slots to a node that requests them. Each slot lets the node start one callback of `flow`, a
    /// set of tasks that share rate limits.
    async fn grant_slots(&self, group: &Group, flow: FlowId, request: SlotRequest) -> Result<Grant, Refusal> {
        let lead = group.leads().ok_or(Refusal::NotLeader(None))?;
        let leadership_id = (group.id(), lead.generation);

        // For a slow flow, such as one call per hour, a new leader must know when the last slot was granted.
        let flow_limits = request.asked.pace;
        if FlowLedger::needs_record(flow_limits) {
            return self.grant_and_log_slot(group, leadership_id, flow, request).await;
        }

        let rate_limiter = &self.0.flows;
        let no_logged_slot = None;
        Ok(rate_limiter.grant(leadership_id, flow, request, no_logged_slot, self.0.clock.as_ref()))
    }

    /// Grants a rate-limit slot of a slow flow, which is a set of tasks that may start a callback only rarely, such as
    /// once per hour. The slot is first committed to the Raft log, so that a new leader does not grant the next one too
    /// early.
    ///
    /// Logging one slot is enough: the rate limiter only grants slots that begin within the next second, so a slow flow
    /// gets at most one.
    ///
    /// `leadership_id` is the group's id and the generation of this node's leadership.
    async fn grant_and_log_slot(
        &self,
        group: &Group,
        leadership_id: (GroupId, u64),
        flow: FlowId,
        request: SlotRequest,
    ) -> Result<Grant, Refusal> {
        let rate_limiter = &self.0.flows;
        let clock = self.0.clock.as_ref();

        // The rate limiter is only in memory. Tell it about the last slot, which an earlier leader may have granted.
        let last_slot_age_ms = self.ms_since_logged_slot(group, flow)?;
        let grant = rate_limiter.grant(leadership_id, flow, request, last_slot_age_ms, clock);
        if grant.count == 0 {
            return Ok(grant);
        }

        // In the log, a slot is called a turn.
        let record_slot_op = Op::Turn(granted_slot(flow, &grant, clock.wall_ms()));
        if let Err(refusal) = self.propose(group, &record_slot_op).await {
            // Reset the flow's state in memory, so that it does not wait a whole interval because of an unused slot.
            rate_limiter.forget(flow);
            return Err(refusal);
        }
        Ok(grant)
    }

    /// Returns the time since the flow's last rate-limit slot that was committed to the log, or `None` if none is
    /// stored.
    fn ms_since_logged_slot(&self, group: &Group, flow: FlowId) -> Result<Option<u64>, Refusal> {
        let store = group.store();
        // One row of the group has the last slot of each of its slow flows.
        let row_key = RateLimitSlots::row(store.home());
        let logged_slots: RateLimitSlots = store.row(&row_key)?.unwrap_or_default();

        let last_slot_ms = logged_slots.last_ms(flow);
        Ok(last_slot_ms.map(|last_ms| self.0.clock.wall_ms().saturating_sub(last_ms)))
    }
}

/// Converts the relative times of a grant of one slot to wall-clock times: when the slot begins, and when the next may.
fn granted_slot(flow: FlowId, grant: &Grant, now_ms: u64) -> RateLimitSlot {
    let at_ms = now_ms + grant.after_us.div_ceil(1_000);
    let until_ms = at_ms + grant.interval_us / 1_000;
    RateLimitSlot { flow, at_ms, until_ms }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::router::rpc::GroupRequest;
    use xcron_core::flow::{Ask, Pace};

    #[test]
    fn the_bytes_of_a_request_by_age_are_frozen() {
        let asked = Asked {
            node: 2,
            ask: Ask {
                wanted: 3,
                held: 4,
                last_ago_us: None,
            },
            pace: Pace {
                rate: None,
                concurrency: Some(5),
            },
        };

        let expected = [&[1, 32, 0][..], &[7; 16], &[2, 3, 4, 0, 0, 1, 5, 6]].concat();
        assert_eq!(AskFlowByAge(Target([7; 16]), asked, 6).encode(), expected);
    }
}
