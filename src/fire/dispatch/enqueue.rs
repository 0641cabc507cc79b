//! Moves a Raft group's due runs into the queues of their flows (sets of tasks that share limits). The due
//! index, which lists timers by time, does not record a flow's namespace or host, so these are read from the flow's
//! first task.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use crate::dispatch::batch::QueuedRun;
use crate::dispatch::{Dispatcher, Queued};
use crate::queues::FlowOwner;
use crate::window::Next;
use crate::windows::GroupWindow;
use xcron_cluster::raft::Group;
use xcron_core::apply::View;
use xcron_core::flow::{flow_key_of, target_of_flow, timers_flow_of};
use xcron_core::target::{Target, target_in};
use xcron_storage::store::StoreError;
use xcron_types::id::{Namespace, TaskId};

/// The properties of a flow that decide how its runs are queued.
struct FlowFacts {
    owner: FlowOwner<Target>,
    /// For transactional timers, the flow `timers-HASH` whose limits all their handlers share. May be this flow itself.
    parent_flow: Option<Target>,
}

impl Dispatcher {
    /// Queues due runs of any Raft groups for sending, and starts as many as the limits allow. The caller chooses each
    /// run's queue by pairing the run with that queue's key. A store error stops the node.
    pub fn queue(&self, runs: impl Iterator<Item = (Target, Queued)>) {
        let mut by_group = BTreeMap::<_, Vec<_>>::new();
        for (queue_key, run) in runs {
            // A run remembers its queue in `target`, so that it can free its permit there when it ends.
            by_group.entry(run.group).or_default().push(Queued {
                target: queue_key,
                ..run
            });
        }

        for (id, runs) in by_group {
            // If this node no longer has a replica of the Raft group, the group's in-memory timers are gone too, so its
            // runs can be discarded.
            let Some(group) = self.0.parts.groups.get(id) else {
                continue;
            };
            let enqueued = self.queue_of(&group, runs);
            if let Err(fault) = enqueued {
                self.0.parts.failure.report(fault.to_string());
            }
        }
    }

    /// Queues runs of one group, and starts as many as the limits allow.
    pub fn queue_of(&self, group: &Group, runs: Vec<Queued>) -> Result<(), StoreError> {
        let now_ms = self.0.parts.trusted_clock.best_ms();
        self.queue_due(group, runs.into_iter().map(|run| (run, now_ms)))
    }

    /// Queues due runs of one Raft group for sending, and starts as many as the limits allow. Each run comes with the
    /// time at which it became due. Its `target` is the key of its flow: a set of tasks that share a queue and limits.
    pub(crate) fn queue_due(&self, group: &Group, runs: impl Iterator<Item = (Queued, u64)>) -> Result<(), StoreError> {
        let mut runs: Vec<_> = runs.map(|(run, due_ms)| QueuedRun::new(run, due_ms)).collect();
        let window = self.0.parts.windows.of(group.id());
        let now_ms = self.0.parts.trusted_clock.best_ms();

        let flows = self.describe_flows_and_drop_deleted(group, window, &mut runs, now_ms)?;
        let flows_over_limit = count_flows_and_list_excess(window, &flows);
        self.push_to_queues(&runs, &flows);
        self.start_allowed();

        // A namespace may keep only a limited number of flows waiting in memory. The flows over that limit have just
        // had their chance to start runs. Their remaining runs are dropped, and reloaded from disk later.
        for (flow, namespace) in flows_over_limit {
            let is_of_group = |queued: &QueuedRun| queued.run.group == group.id();
            let unstarted = self.0.queues.lock().withdraw(flow, is_of_group);
            for QueuedRun { run, .. } in unstarted {
                drop_until_reloaded(window, &run, namespace, now_ms);
            }
        }

        Ok(())
    }

    /// Looks up the namespace, host and parent of each flow that occurs in `runs`.
    ///
    /// For a flow without a queue, this reads a run's task. If that task has been deleted, the run is removed from
    /// `runs` and handed back to `window`, the group's in-memory schedule.
    fn describe_flows_and_drop_deleted(
        &self,
        group: &Group,
        window: &GroupWindow,
        runs: &mut Vec<QueuedRun>,
        now_ms: u64,
    ) -> Result<BTreeMap<Target, FlowFacts>, StoreError> {
        let mut flows = BTreeMap::new();
        let mut deleted = Vec::new();
        for QueuedRun { run, .. } in &*runs {
            let flow = run.target;
            let Entry::Vacant(entry) = flows.entry(flow) else {
                continue;
            };
            if let Some(facts) = self.flow_facts(group, run)? {
                entry.insert(facts);
            } else {
                deleted.push(*run);
            }
        }

        for run in &deleted {
            release_unstarted(window, run, now_ms);
        }
        runs.retain(|queued| !deleted.contains(&queued.run));
        Ok(flows)
    }

    /// Takes the facts from the flow's queue if it has one, and otherwise from the run's task.
    fn flow_facts(&self, group: &Group, run: &Queued) -> Result<Option<FlowFacts>, StoreError> {
        match self.known_facts(run.target) {
            Some(facts) => Ok(Some(facts)),
            None => read_flow_facts(group, run),
        }
    }

    fn known_facts(&self, flow: Target) -> Option<FlowFacts> {
        let queues = self.0.queues.lock();
        Some(FlowFacts {
            owner: queues.owner(flow)?,
            parent_flow: queues.followed_timers(flow),
        })
    }

    /// Appends each run to the queue of its flow (a set of tasks that share limits), whose key is the run's `target`.
    /// `flows` must have an entry for each of those flows.
    fn push_to_queues(&self, runs: &[QueuedRun], flows: &BTreeMap<Target, FlowFacts>) {
        let mut queues = self.0.queues.lock();
        let mut throttled = 0;

        for &queued in runs {
            let flow = queued.run.target;
            let facts = &flows[&flow];
            queues.push_for(flow, &facts.owner, queued);

            // A flow with a parent must obey the parent's limits too.
            if let Some(parent_flow) = facts.parent_flow {
                queues.inherit_limits(flow, parent_flow);
            }
            // The runs of a flow with limits wait until the limiter, a background loop, lets them start.
            let waits_for_limiter = queues.needs_permit(flow);
            if waits_for_limiter {
                throttled += 1;
            }
        }

        if throttled > 0 {
            self.0.parts.metrics.throttled.add(throttled);
            self.wake_flow_limiter();
        }
    }

    /// Wakes this node's loop that enforces flow limits, so that it hands out permits to the waiting runs.
    pub(super) fn wake_flow_limiter(&self) {
        self.0.wanted.notify_one();
    }
}

/// Counts each flow towards its namespace's limit on flows in the window. Returns those beyond the limit, each with its
/// namespace.
fn count_flows_and_list_excess<'f>(
    window: &GroupWindow,
    flows: &'f BTreeMap<Target, FlowFacts>,
) -> Vec<(Target, &'f Arc<str>)> {
    let mut over_limit = Vec::new();
    window.with(|window| {
        for (flow, facts) in flows {
            if !window.admit(*flow, &facts.owner.namespace) {
                over_limit.push((*flow, &facts.owner.namespace));
            }
        }
    });
    over_limit
}

/// Tells the window that the dispatcher no longer holds the run, without scheduling another try.
fn release_unstarted(window: &GroupWindow, run: &Queued, now_ms: u64) {
    window.released(&run.ticket(), Next::Nothing, now_ms);
}

/// Drops a run from memory, and has the window read it from disk again later.
fn drop_until_reloaded(window: &GroupWindow, run: &Queued, namespace: &Arc<str>, now_ms: u64) {
    window.with(|window| window.drop_waiting(&run.ticket(), namespace));
    release_unstarted(window, run, now_ms);
}

/// Reads the run's task to find the namespace, host and parent of its flow (the set of tasks that share its queue).
/// Returns `None` if the task was deleted.
fn read_flow_facts(group: &Group, run: &Queued) -> Result<Option<FlowFacts>, StoreError> {
    let Some(task) = group.store().task(run.key)? else {
        return Ok(None);
    };
    let namespace = task.id.namespace();

    // A notification of a run's result goes to the task's `on_result` URL, so the task's `flow` setting does not apply.
    let flow_name = if run.is_result {
        None
    } else {
        task.definition.flow.as_deref()
    };
    let host = match flow_name {
        Some(_) => host_key(namespace, &task.definition.callback.url),
        // Runs without a named flow are already queued under the key of their host.
        None => run.target,
    };

    Ok(Some(FlowFacts {
        owner: FlowOwner {
            namespace: namespace.into(),
            host,
        },
        parent_flow: flow_name.and_then(|name| parent_flow_of(&task.id, name)),
    }))
}

/// Hashes the namespace together with the URL's scheme, host and port.
fn host_key(namespace: &str, url: &str) -> Target {
    let is_default = namespace == Namespace::default().as_str();
    let scope = if is_default { None } else { Some(namespace) };
    target_in(scope, url)
}

/// Returns the flow `timers-HASH` for the names `timers-HASH` and `timers-HASH:HANDLER`, which the SDKs give to
/// transactional timers. Other flows have no parent.
fn parent_flow_of(task_id: &TaskId, flow_name: &str) -> Option<Target> {
    let parent_name = timers_flow_of(flow_name)?;
    // The key of a named flow does not depend on a URL, so none is passed.
    Some(target_of_flow(&flow_key_of(task_id, Some(parent_name), "")))
}
