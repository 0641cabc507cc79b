//! Tells the adaptive limit of a target what only the dispatcher knows: an attempt's flow, and the number of sending nodes.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use crate::dispatch::Dispatcher;
use xcron_core::target::Target;
use xcron_outbound::deliver::{Pacing, Precedence};

/// A flow with at most so many attempts under way is not in a burst, and does not wait behind the burst of another flow.
const QUIET_FLOW_MAX: usize = 4;
/// Bounds the estimate of a node that leads very few groups, for example just after its start.
const SENDING_NODES_MAX: usize = 16;

impl Dispatcher {
    /// These flows have an explicit `concurrency`, which replaces the adaptive limit.
    pub(crate) fn set_explicit_flows(&self, flows: BTreeSet<Target>) {
        *self.0.explicit_flows.lock() = flows;
    }

    /// Estimates the number of sending nodes from the share of all groups that this node leads.
    pub(crate) fn note_led_groups(&self, (led, all): (usize, usize)) {
        let nodes = (all + led / 2).checked_div(led).unwrap_or(1);
        self.0
            .sending_nodes
            .store(nodes.min(SENDING_NODES_MAX), Ordering::Relaxed);
    }

    pub(super) fn pacing(&self, flow: Target) -> Pacing {
        let queues = self.0.queues.lock();
        let precedence = if queues.needs_permit(flow) && self.0.explicit_flows.lock().contains(&flow) {
            Precedence::Exempt
        } else if queues.counts(flow).1 <= QUIET_FLOW_MAX && !queues.is_silent(flow) {
            Precedence::Priority
        } else {
            Precedence::Normal
        };
        Pacing::new(precedence, self.0.sending_nodes.load(Ordering::Relaxed))
    }
}
