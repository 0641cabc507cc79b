//! Supplies the inputs of a target's adaptive concurrency limit: the attempt's priority, the number of sending nodes,
//! and which responses mean that the receiver is busy.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use crate::dispatch::Dispatcher;
use crate::dispatch::batch::WaitingRun;
use crate::dispatch::loaded_task::LoadedTask;
use crate::keys::FlowKey;
use crate::queues::Queues;
use xcron_core::target::Target;
use xcron_outbound::deliver::{Pacing, Precedence};

/// A flow with at most this many attempts in flight gets priority, so that it does not wait behind another flow's
/// burst.
const QUIET_FLOW_MAX: usize = 4;
/// Cap on the estimated number of nodes that send callbacks. The estimate is the number of all Raft groups divided by
/// those that this node leads, so it is far too high on a node that leads very few, as after a restart.
const SENDING_NODES_MAX: usize = 16;

impl Dispatcher {
    /// Sets the `concurrency` of each flow that has one, and is therefore exempt from the adaptive limit.
    pub(crate) fn set_explicit_flows(&self, flows: BTreeMap<Target, usize>) {
        self.0.queues.lock().set_explicit(flows);
    }

    /// Estimates the number of sending nodes from the share of all groups that this node leads.
    pub(crate) fn note_led_groups(&self, (led, all): (usize, usize)) {
        let nodes = (all + led / 2).checked_div(led).unwrap_or(1);
        self.0
            .sending_nodes
            .store(nodes.min(SENDING_NODES_MAX), Ordering::Relaxed);
    }

    /// Builds the inputs that the adaptive limit on concurrent requests to a host needs for one attempt of `task`.
    pub(super) fn pacing(&self, flow: FlowKey, task: &LoadedTask) -> Pacing {
        // This rule says which responses mean that the receiver is busy.
        let busy_rule = self.busy_rule(flow, task);

        let queues = self.0.queues.lock();
        let precedence = precedence_of(flow, &queues);
        // The nodes divide the initial limit, so that a cluster starts no more requests than a single node would.
        let sending_nodes = self.0.sending_nodes.load(Ordering::Relaxed);

        let mut pacing = Pacing::new(precedence, sending_nodes);
        pacing.flow = flow;
        pacing.busy = busy_rule;
        pacing
    }
}

/// Decides how a flow's requests rank under the adaptive concurrency limit of their host, which several flows may
/// share.
///
/// A flow with few requests in flight gets priority, so that it does not wait behind another flow's burst. It loses
/// that priority if its receiver has stopped responding.
fn precedence_of(flow: FlowKey, queues: &Queues<FlowKey, WaitingRun>) -> Precedence {
    if queues.has_own_concurrency_limit(flow) {
        return Precedence::Exempt;
    }

    let (_waiting, in_flight) = queues.counts(flow);
    if in_flight <= QUIET_FLOW_MAX && !queues.is_silent(flow) {
        Precedence::Priority
    } else {
        Precedence::Normal
    }
}
