//! Supplies the inputs of a target's adaptive concurrency limit: the attempt's priority, the number of sending nodes,
//! and which responses mean that the receiver is busy.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use crate::dispatch::Dispatcher;
use crate::dispatch::fired::Fired;
use xcron_core::target::Target;
use xcron_outbound::deliver::{Pacing, Precedence};

/// A flow with at most this many attempts in flight gets priority, so that it does not wait behind another flow's
/// burst.
const QUIET_FLOW_MAX: usize = 4;
/// Cap on the estimated number of nodes that send callbacks. The estimate is the number of all Raft groups divided by
/// those that this node leads, so it is far too high on a node that leads very few, as after a restart.
const SENDING_NODES_MAX: usize = 16;

impl Dispatcher {
    /// Sets the flows that have an explicit `concurrency` and are therefore exempt from the adaptive limit.
    pub(crate) fn set_explicit_flows(&self, flows: BTreeSet<Target>) {
        self.0.queues.lock().set_explicit(flows);
    }

    /// Estimates the number of sending nodes from the share of all groups that this node leads.
    pub(crate) fn note_led_groups(&self, (led, all): (usize, usize)) {
        let nodes = (all + led / 2).checked_div(led).unwrap_or(1);
        self.0
            .sending_nodes
            .store(nodes.min(SENDING_NODES_MAX), Ordering::Relaxed);
    }

    /// Builds the inputs for the adaptive limit on concurrent requests to a host: the attempt's priority, and which
    /// responses mean that the receiver is overloaded.
    ///
    /// Several flows (queues of runs) may share the host. A flow with few requests in flight gets priority, so that
    /// it does not wait behind another's burst, unless its receiver has stopped responding.
    pub(super) fn pacing(&self, flow_key: Target, task: &Fired) -> Pacing {
        let overload_responses = self.busy_rule(flow_key, task);

        let queues = self.0.queues.lock();
        let precedence = if queues.has_own_concurrency_limit(flow_key) {
            // A `concurrency` that the user has set replaces the adaptive limit.
            Precedence::Exempt
        } else {
            let (_waiting, in_flight) = queues.counts(flow_key);
            let is_receiver_responding = || !queues.is_silent(flow_key);
            if in_flight <= QUIET_FLOW_MAX && is_receiver_responding() {
                Precedence::Priority
            } else {
                Precedence::Normal
            }
        };

        // The nodes divide the initial limit, so that a cluster starts no more requests than a single node would.
        let sending_nodes = self.0.sending_nodes.load(Ordering::Relaxed);
        let mut pacing = Pacing::new(precedence, sending_nodes);
        pacing.flow = flow_key;
        pacing.busy = overload_responses;
        pacing
    }
}
