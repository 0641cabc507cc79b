//! Grants the callbacks of the flows whose home this node leads.

use crate::router::flows::{Asked, home_of};
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use xcron_core::apply::View;
use xcron_core::flow::{FlowLedger, FlowTurn, FlowTurns, Grant};
use xcron_core::op::Op;
use xcron_core::release::Feature;
use xcron_core::target::Target;

impl Replicas {
    /// The turn of a slow flow is recorded before it is given.
    pub(super) async fn grant(&self, flow: Target, asked: Asked) -> Result<Grant, Refusal> {
        let group = self.led(home_of(self.groups(), flow))?;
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
            let recorded = self
                .propose(&group, &Op::Turn(FlowTurn { flow, at_ms, until_ms }))
                .await;
            // The flow must not wait a whole interval for a turn that nobody has got.
            recorded.inspect_err(|_| self.0.flows.forget(flow))?;
        }
        Ok(grant)
    }
}
