//! Finds the flows to which a pattern's limits must be applied on this node.

use std::collections::BTreeMap;

use crate::dispatch::Dispatcher;
use crate::dispatch::enqueue::host_key;
use crate::queues::MatchedFlow;
use xcron_core::activity::FlowActivity;
use xcron_core::apply::View;
use xcron_core::flow::target_of_flow;
use xcron_core::secondary_index::IndexTerm;
use xcron_core::target::Target;
use xcron_types::id::GroupId;

/// Most tasks with a running job that are read from one group.
const RUNNING_TASKS_MAX: usize = 4_096;

impl Dispatcher {
    pub(crate) fn take_newly_matched(&self) -> Vec<MatchedFlow<Target>> {
        self.0.queues.lock().take_newly_matched()
    }

    /// The named flows with a running job in a group. They hold slots although they may have no queue.
    pub(crate) fn flows_with_jobs(&self, group: GroupId) -> Vec<MatchedFlow<Target>> {
        let Some(group) = self.0.parts.groups.get(group) else {
            return Vec::new();
        };
        // Read errors can be ignored here, because an unreadable group stops the node anyway.
        let store = group.store();
        let Ok(Some(running)) = store.with_index_term_bounded(IndexTerm::Running, &[], RUNNING_TASKS_MAX) else {
            return Vec::new();
        };

        let mut flows = Vec::new();
        for (_, task_key) in running.found {
            if let Ok(Some(task)) = store.task(task_key)
                && let Some(name) = &task.definition.flow
            {
                let key = format!("{}/{name}", task.id.namespace());
                flows.push(MatchedFlow {
                    flow: target_of_flow(&key),
                    key: key.into(),
                    host: host_key(task.id.namespace(), &task.definition.callback.url),
                });
            }
        }
        flows
    }

    /// Adds the runs of each matched flow that `flows` does not list to the activity of its pattern.
    pub(super) fn count_unlisted_for_their_patterns(&self, flows: &mut BTreeMap<Target, (String, FlowActivity)>) {
        let queues = self.0.queues.lock();
        for (flow, pattern) in queues.matched_flows() {
            if !flows.contains_key(&flow)
                && let Some((_, activity)) = flows.get_mut(&pattern)
            {
                let (waiting, in_flight) = queues.counts(flow);
                activity.waiting += waiting as u64;
                activity.in_flight += in_flight as u64;
            }
        }
    }
}
