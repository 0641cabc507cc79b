//! Moves a Raft group's due runs into the queues of their flows (sets of tasks that share limits). The due
//! index, which lists timers by time, does not record a flow's namespace or host, so these are read from the flow's
//! first task.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use crate::dispatch::attempt_report::NextStep;
use crate::dispatch::batch::WaitingRun;
use crate::dispatch::{Dispatcher, Queued};
use crate::keys::{FlowKey, HostKey};
use crate::queues::FlowOwner;
use crate::window::Next;
use crate::windows::GroupWindow;
use xcron_cluster::raft::Group;
use xcron_core::apply::View;
use xcron_core::flow::{flow_key_of, target_of_flow, timers_flow_of};
use xcron_core::target::{Target, target_in};
use xcron_core::task::Task;
use xcron_storage::store::StoreError;
use xcron_types::id::{GroupId, Namespace, TaskId};

impl Queued {
    /// The flow in whose queue the run waits.
    pub(super) fn flow(&self) -> FlowKey {
        self.target
    }

    /// Returns the same run, assigned to the queue of `flow`.
    fn with_flow(self, flow: FlowKey) -> Self {
        Self { target: flow, ..self }
    }

    /// Whether the run sends a notification to its task's `on_result` URL, instead of the task's callback.
    pub(super) fn is_result_notification(&self) -> bool {
        self.is_result
    }
}

/// The properties of a flow that decide how its runs are queued.
struct FlowFacts {
    owner: FlowOwner<Target>,
    /// For transactional timers, the flow `timers-HASH` whose limits all their handlers share. May be this flow itself.
    parent_flow: Option<FlowKey>,
    /// The key of a named flow, which a pattern may match.
    key: Option<Arc<str>>,
}

/// The result of looking up the flows of some runs.
#[derive(Default)]
struct FlowLookup {
    flows: BTreeMap<FlowKey, FlowFacts>,
    /// The runs whose tasks turned out to be deleted.
    deleted_runs: Vec<Queued>,
}

impl Dispatcher {
    /// Queues due runs for sending, and starts as many as the limits allow. A store error stops the node.
    ///
    /// Each run comes with a [`Target`]: the hash that identifies the flow whose queue the run joins.
    pub fn queue(&self, runs: impl Iterator<Item = (Target, Queued)>) {
        let mut runs_by_group = BTreeMap::<GroupId, Vec<Queued>>::new();
        for (flow, run) in runs {
            runs_by_group.entry(run.group).or_default().push(run.with_flow(flow));
        }

        for (group_id, runs) in runs_by_group {
            let Some(group) = self.0.parts.groups.get(group_id) else {
                // The Raft group has moved to other nodes, which will send these runs.
                continue;
            };
            if let Err(fault) = self.enqueue_as_due_now(&group, runs) {
                // Reporting a failure shuts the node down.
                self.0.parts.failure.report(fault.to_string());
            }
        }
    }

    /// Queues runs of one group, and starts as many as the limits allow.
    pub fn queue_of(&self, group: &Group, runs: Vec<Queued>) -> Result<(), StoreError> {
        self.enqueue_as_due_now(group, runs)
    }

    /// Queues runs of one Raft group as if they had just become due, and starts as many as the limits allow.
    fn enqueue_as_due_now(&self, group: &Group, runs: Vec<Queued>) -> Result<(), StoreError> {
        let now_ms = self.0.parts.trusted_clock.best_ms();
        self.queue_due(group, runs.into_iter().map(|run| (run, now_ms)))
    }

    /// Queues due runs of one Raft group for sending, and starts as many as the limits allow. Each run comes with the
    /// time at which it became due, and joins the queue of its flow: the tasks with which it shares rate limits.
    pub(crate) fn queue_due(&self, group: &Group, runs: impl Iterator<Item = (Queued, u64)>) -> Result<(), StoreError> {
        let mut runs: Vec<_> = runs.map(|(run, due_ms)| WaitingRun::new(run, due_ms)).collect();
        let window = self.0.parts.windows.of(group.id());
        let now_ms = self.0.parts.trusted_clock.best_ms();

        let FlowLookup { flows, deleted_runs } = self.look_up_flows(group, &runs)?;

        // Discard the runs whose tasks no longer exist. The window, which holds the group's timers in memory, counts
        // them as handed out until they are released.
        for run in &deleted_runs {
            release_unstarted(window, run, now_ms);
        }
        runs.retain(|queued| !deleted_runs.contains(&queued.run));

        let held_runs = self.take_held_runs(group, &mut runs, &flows)?;
        self.enqueue_and_start(group.id(), &runs, &held_runs, &flows, now_ms);
        Ok(())
    }

    /// Removes the runs of named flows whose target is paused from `runs`, and returns them.
    fn take_held_runs(
        &self,
        group: &Group,
        runs: &mut Vec<WaitingRun>,
        flows: &BTreeMap<FlowKey, FlowFacts>,
    ) -> Result<Vec<Queued>, StoreError> {
        let mut held_runs = Vec::new();
        for (flow, facts) in flows {
            // The queue of a timer's flow obeys its target's pause by itself.
            let is_named = facts.owner.host != *flow && facts.parent_flow.is_none();
            let may_be_held = is_named
                && (self.known_directory())
                    .is_some_and(|known| known.has_paused_target(&facts.owner.namespace, self.now_ms()));
            if !may_be_held {
                continue;
            }

            for queued in runs
                .extract_if(.., |queued| queued.run.flow() == *flow)
                .collect::<Vec<_>>()
            {
                if self.read_is_held_by_target(group, queued.run)? {
                    held_runs.push(queued.run);
                } else {
                    runs.push(queued);
                }
            }
        }
        Ok(held_runs)
    }

    /// Adds one Raft group's `runs` to the queues of their `flows`, and starts as many as the limits allow.
    ///
    /// The group's window holds its timers in memory, and has room for only so many flows per namespace. The runs of
    /// further flows either start at once or are evicted, to be reloaded from disk later. `held_runs` join no queue.
    fn enqueue_and_start(
        &self,
        group: GroupId,
        runs: &[WaitingRun],
        held_runs: &[Queued],
        flows: &BTreeMap<FlowKey, FlowFacts>,
        now_ms: u64,
    ) {
        let window = self.0.parts.windows.of(group);
        let flows_without_room = admit_flows_and_list_overflow(window, flows);

        // Queue the runs of all flows, even those without room, so that each gets the chance to start at once.
        self.push_to_queues(runs, flows);
        self.start_allowed();

        for run in held_runs {
            match flows_without_room.iter().find(|(flow, _)| *flow == run.flow()) {
                Some((_, namespace)) => drop_until_reloaded(window, run, namespace, now_ms),
                None => window.released(&run.ticket(), run.window_instruction(NextStep::Requeue, now_ms), now_ms),
            }
        }

        // If a flow has no room, evict those of its runs that did not start just now.
        for (flow, namespace) in flows_without_room {
            let is_of_group = |queued: &WaitingRun| queued.run.group == group;
            let unstarted = self.0.queues.lock().withdraw(flow, is_of_group);
            for queued in unstarted {
                drop_until_reloaded(window, &queued.run, namespace, now_ms);
            }
        }
    }

    /// Finds the namespace, host and parent (`FlowFacts`) of each flow in `runs`. A flow is a set of tasks that share a
    /// queue.
    ///
    /// The facts come from the flow's queue if it has them, and otherwise from one run's task. If that task
    /// turns out to be deleted, its run is listed in `deleted_runs`. The other runs are not checked for deletion.
    fn look_up_flows(&self, group: &Group, runs: &[WaitingRun]) -> Result<FlowLookup, StoreError> {
        let mut lookup = FlowLookup::default();

        for WaitingRun { run, .. } in runs {
            let Entry::Vacant(new_flow) = lookup.flows.entry(run.flow()) else {
                // An earlier run has already supplied this flow's facts.
                continue;
            };

            if let Some(cached_facts) = self.facts_from_queue(run.flow()) {
                new_flow.insert(cached_facts);
            } else if let Some(task) = group.store().task(run.key)? {
                new_flow.insert(facts_from_task(run, &task));
            } else {
                lookup.deleted_runs.push(*run);
            }
        }
        Ok(lookup)
    }

    /// Returns what the flow's queue remembers about it, or `None` if there is no such queue or it may be outdated.
    fn facts_from_queue(&self, flow: FlowKey) -> Option<FlowFacts> {
        let queues = self.0.queues.lock();
        Some(FlowFacts {
            owner: queues.owner(flow)?,
            parent_flow: queues.followed_timers(flow),
            key: queues.flow_key(flow),
        })
    }

    /// Appends each run to the queue of its flow. `flows` must have an entry for each of those flows.
    fn push_to_queues(&self, runs: &[WaitingRun], flows: &BTreeMap<FlowKey, FlowFacts>) {
        let mut queues = self.0.queues.lock();
        let mut throttled_count = 0;

        for &queued in runs {
            let flow = queued.run.flow();
            let facts = &flows[&flow];
            // `owner` is the flow's namespace and host, towards whose concurrency limits the run will count.
            queues.push_for(flow, &facts.owner, queued);

            if let Some(key) = &facts.key {
                queues.name_flow(flow, key);
            }
            // For example, the flow `timers-HASH:HANDLER` must also obey the limits of its parent, `timers-HASH`.
            if let Some(parent_flow) = facts.parent_flow {
                queues.inherit_limits(flow, parent_flow);
            }
            if queues.needs_permit(flow) {
                throttled_count += 1;
            }
        }

        // The runs of a flow with limits wait until the limiter, a background loop, gives them permits.
        if throttled_count > 0 {
            self.0.parts.metrics.throttled.add(throttled_count);
            self.wake_flow_limiter();
        }
    }

    /// Wakes this node's loop that enforces flow limits, so that it hands out permits to the waiting runs.
    pub(super) fn wake_flow_limiter(&self) {
        self.0.wanted.notify_one();
    }
}

/// Reserves room for each flow in a Raft group's `window`, which holds only a limited number of flows per namespace.
/// Returns the flows that got no room, each with its namespace.
fn admit_flows_and_list_overflow<'f>(
    window: &GroupWindow,
    flows: &'f BTreeMap<FlowKey, FlowFacts>,
) -> Vec<(FlowKey, &'f Arc<str>)> {
    let mut flows_without_room = Vec::new();
    window.with(|timers| {
        for (flow, facts) in flows {
            let namespace = &facts.owner.namespace;
            let has_got_room = timers.admit(*flow, namespace);
            if !has_got_room {
                flows_without_room.push((*flow, namespace));
            }
        }
    });
    flows_without_room
}

/// Tells a Raft group's `window` that the dispatcher has given the run up, without scheduling another try.
fn release_unstarted(window: &GroupWindow, run: &Queued, now_ms: u64) {
    window.released(&run.ticket(), Next::Nothing, now_ms);
}

/// Drops a run from memory, and has its Raft group's `window` read it from disk again later.
fn drop_until_reloaded(window: &GroupWindow, run: &Queued, namespace: &Arc<str>, now_ms: u64) {
    window.with(|timers| timers.drop_waiting(&run.ticket(), namespace));
    release_unstarted(window, run, now_ms);
}

/// Derives the namespace and host of the run's flow from its `task`, and any parent flow whose limits also apply.
fn facts_from_task(run: &Queued, task: &Task) -> FlowFacts {
    let namespace = task.id.namespace();
    let flow_name = explicit_flow_name(run, task);

    let host = match flow_name {
        // A named flow is identified by a hash of its name, so the host's hash must be computed from the URL.
        Some(_) => host_key(namespace, &task.definition.callback.url),
        // An unnamed flow consists of the tasks that call one host, and is identified by that host's hash.
        None => run.flow(),
    };

    FlowFacts {
        owner: FlowOwner {
            namespace: namespace.into(),
            host,
        },
        parent_flow: flow_name.and_then(|name| parent_flow_of(&task.id, name)),
        key: flow_name.map(|name| format!("{namespace}/{name}").into()),
    }
}

/// Returns the name of the flow that the user has chosen for the run, if any. The task's `flow` setting applies only to
/// its callback, and not to notifications to its `on_result` URL.
fn explicit_flow_name<'t>(run: &Queued, task: &'t Task) -> Option<&'t str> {
    if run.is_result_notification() {
        None
    } else {
        task.definition.flow.as_deref()
    }
}

/// Hashes the namespace together with the URL's scheme, host and port.
pub(super) fn host_key(namespace: &str, url: &str) -> HostKey {
    let is_default = namespace == Namespace::default().as_str();
    let scope = if is_default { None } else { Some(namespace) };
    target_in(scope, url)
}

/// Returns the flow `timers-HASH` for the names `timers-HASH` and `timers-HASH:HANDLER`, which the SDKs give to
/// transactional timers. Other flows have no parent.
fn parent_flow_of(task_id: &TaskId, flow_name: &str) -> Option<FlowKey> {
    let parent_name = timers_flow_of(flow_name)?;
    // The key of a named flow does not depend on a URL, so none is passed.
    Some(target_of_flow(&flow_key_of(task_id, Some(parent_name), "")))
}
