//! Asks the home of a flow for callbacks that may begin.

use crate::raft::Group;
use crate::router::call::Router;
use crate::router::flows::Asked;
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::rpc::{Route, requests};
use xcron_core::apply::View;
use xcron_core::flow::{FlowLedger, FlowTurn, FlowTurns, Grant};
use xcron_core::op::Op;
use xcron_core::release::Feature;
use xcron_core::target::Target;
use xcron_types::id::TaskKey;

requests! { |replicas, group|
    AskFlow(flow: Target, asked: Asked) -> Grant {
        wire: ([16], [11], Feature::Base),
        to: (Route::Leader, TaskKey(flow.0)),
        serve: replicas.grant(group, *flow, *asked).await?,
    }
}

impl Router {
    /// Asks the home of a flow for callbacks. `None`: there was no answer.
    pub async fn ask_flow(&self, flow: Target, asked: Asked) -> Option<Grant> {
        self.call(AskFlow(flow, asked)).await.ok()
    }
}

impl Replicas {
    /// The turn of a slow flow is recorded before it is given.
    async fn grant(&self, group: &Group, flow: Target, asked: Asked) -> Result<Grant, Refusal> {
        let lead = group.leads().ok_or(Refusal::NotLeader(None))?;
        let (home, clock, store) = ((group.id(), lead.generation), self.0.clock.as_ref(), group.store());
        if !FlowLedger::needs_record(asked.pace) || !self.0.hints.supports(Feature::FlowTurns) {
            return Ok(self.0.flows.grant(home, flow, asked, None, clock));
        }
        let turns: FlowTurns = store.row(&FlowTurns::row(store.home()))?.unwrap_or_default();
        let ago_ms = turns
            .last_ms(flow)
            .map(|last_ms| clock.wall_ms().saturating_sub(last_ms));
        let grant = self.0.flows.grant(home, flow, asked, ago_ms, clock);
        if grant.count > 0 {
            let at_ms = clock.wall_ms() + grant.after_us.div_ceil(1_000);
            let until_ms = at_ms + grant.interval_us / 1_000;
            let recorded = self.propose(group, &Op::Turn(FlowTurn { flow, at_ms, until_ms })).await;
            // The flow must not wait a whole interval for a turn that nobody has got.
            recorded.inspect_err(|_| self.0.flows.forget(flow))?;
        }
        Ok(grant)
    }
}
