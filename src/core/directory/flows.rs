//! Finds the limits and pauses that apply to a task.

use crate::directory::Directory;
use crate::flow::{FlowLimits, flow_key_of, timers_flow_of};
use xcron_types::id::TaskId;

impl Directory {
    /// The keys of the flows whose limits and pauses apply to a task with these fields: its own, for a timer also
    /// `timers-HASH` and its target's, and for every task that of a paused target.
    pub fn governing_flow_keys(&self, task: &TaskId, flow: Option<&str>, url: &str) -> Vec<String> {
        let mut keys = vec![flow_key_of(task, flow, url)];
        let timers = flow.and_then(timers_flow_of);
        if timers.is_some() {
            keys.push(flow_key_of(task, timers, url));
        }
        if timers.is_some() || self.is_target_paused(task, url) {
            keys.push(flow_key_of(task, None, url));
        }
        keys.dedup();
        keys
    }

    /// Whether the task's namespace has paused the scheme, host and port of `url`.
    pub fn is_target_paused(&self, task: &TaskId, url: &str) -> bool {
        let limits = self.flows.get(&flow_key_of(task, None, url));
        limits.is_some_and(|limits| limits.pause.is_some())
    }

    pub fn has_paused_target(&self, namespace: &str) -> bool {
        let mut flows = self.resources_of::<FlowLimits>(namespace);
        flows.any(|(name, limits)| limits.pause.is_some() && name.contains("://"))
    }
}
