//! Moves a Raft group's due fires (runs) into the queues of their flows (sets of tasks that share limits). The due
//! index, which lists timers by time, does not record a flow's namespace or host, so these are read from the flow's
//! first task.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::dispatch::batch::QueuedRun;
use crate::dispatch::{Dispatcher, Queued};
use crate::queues::FlowOwner;
use crate::window::Next;
use xcron_cluster::raft::Group;
use xcron_core::apply::View;
use xcron_core::flow::{flow_key_of, target_of_flow, timers_flow_of};
use xcron_core::target::{Target, target_in};
use xcron_storage::store::StoreError;
use xcron_types::id::Namespace;

/// The properties of a flow that decide how its fires are queued.
struct FlowFacts {
    owner: FlowOwner<Target>,
    /// The flow `timers-HASH`, if this is that flow or the flow of one of its handlers.
    timers: Option<Target>,
}

impl Dispatcher {
    /// Like [`Self::queue_of`], but accepts fires from several groups. A store error stops the node.
    pub fn queue(&self, fires: impl Iterator<Item = (Target, Queued)>) {
        let mut by_group = BTreeMap::<_, Vec<_>>::new();
        for (target, fire) in fires {
            by_group.entry(fire.group).or_default().push(Queued { target, ..fire });
        }

        for (id, fires) in by_group {
            // If this node no longer has a replica of the Raft group, the group's in-memory timers are gone too, so its
            // fires can be discarded.
            let Some(group) = self.0.parts.groups.get(id) else {
                continue;
            };
            if let Err(fault) = self.queue_of(&group, fires) {
                self.0.parts.failure.report(fault.to_string());
            }
        }
    }

    /// Queues fires of one group, and starts as many as the limits allow.
    pub fn queue_of(&self, group: &Group, fires: Vec<Queued>) -> Result<(), StoreError> {
        let now_ms = self.0.parts.trusted_clock.best_ms();
        self.queue_due(group, fires.into_iter().map(|fire| (fire, now_ms)))
    }

    /// Queues due runs of one Raft group by flow, and starts as many as the limits allow. Each run comes with the time
    /// at which it became due.
    pub(crate) fn queue_due(
        &self,
        group: &Group,
        fires: impl Iterator<Item = (Queued, u64)>,
    ) -> Result<(), StoreError> {
        let mut runs: Vec<_> = fires.map(|(fire, due_ms)| QueuedRun::new(fire, due_ms)).collect();
        let window = self.0.parts.windows.of(group.id());
        let now_ms = self.0.parts.trusted_clock.best_ms();

        // Find each flow's owner. That may need a task to be read, which may turn out to be deleted.
        let mut flows = BTreeMap::new();
        let mut deleted = Vec::new();
        for QueuedRun { fire, .. } in &runs {
            let Entry::Vacant(entry) = flows.entry(fire.target) else {
                continue;
            };
            if let Some(facts) = self.flow_facts(group, fire)? {
                entry.insert(facts);
            } else {
                deleted.push(*fire);
            }
        }

        for fire in &deleted {
            window.released(&fire.ticket(), Next::Nothing, now_ms);
        }
        runs.retain(|run| !deleted.contains(&run.fire));

        // The window holds the group's timers in memory, and limits how many flows each namespace has there.
        let mut flows_over_share = Vec::new();
        window.with(|window| {
            for (target, facts) in &flows {
                if !window.admit(*target, &facts.owner.namespace) {
                    flows_over_share.push((*target, &facts.owner.namespace));
                }
            }
        });

        self.push(&runs, &flows);
        self.start_allowed();

        // A flow beyond its namespace's share of the window may start fires, but not keep any waiting in memory.
        // They remain in the due index, from which they are read again.
        for (target, namespace) in flows_over_share {
            let withdrawn = self
                .0
                .queues
                .lock()
                .withdraw(target, |run| run.fire.group == group.id());
            for QueuedRun { fire, .. } in withdrawn {
                window.with(|window| window.drop_waiting(&fire.ticket(), namespace));
                window.released(&fire.ticket(), Next::Nothing, now_ms);
            }
        }

        Ok(())
    }

    /// Takes the facts from the flow's queue if it has one, and otherwise from the fire's task.
    fn flow_facts(&self, group: &Group, fire: &Queued) -> Result<Option<FlowFacts>, StoreError> {
        match self.known_facts(fire.target) {
            Some(facts) => Ok(Some(facts)),
            None => read_facts(group, fire),
        }
    }

    fn known_facts(&self, flow: Target) -> Option<FlowFacts> {
        let queues = self.0.queues.lock();
        Some(FlowFacts {
            owner: queues.owner(flow)?,
            timers: queues.followed_timers(flow),
        })
    }

    /// Appends each fire to its flow's queue, and wakes the loop that enforces flow limits if any fire needs a permit.
    fn push(&self, fires: &[QueuedRun], flows: &BTreeMap<Target, FlowFacts>) {
        let mut queues = self.0.queues.lock();
        let mut throttled = 0;

        for &waiting in fires {
            let target = waiting.fire.target;
            let facts = &flows[&target];
            queues.push_for(target, &facts.owner, waiting);

            // Transactional timers also obey the limits of their common flow, `timers-HASH`, and of their host.
            if let Some(timers) = facts.timers {
                queues.follow(target, timers);
            }
            if queues.needs_permit(target) {
                throttled += 1;
            }
        }

        if throttled > 0 {
            self.0.parts.metrics.throttled.add(throttled);
            self.0.wanted.notify_one();
        }
    }
}

/// Reads from the fire's task the namespace and host whose share of the concurrency permits the fire's flow uses.
/// Returns `None` if the task was deleted.
fn read_facts(group: &Group, fire: &Queued) -> Result<Option<FlowFacts>, StoreError> {
    let Some(task) = group.store().task(fire.key)? else {
        return Ok(None);
    };
    let namespace = task.id.namespace();

    // A result notification goes to its own URL, and is not part of the task's named flow.
    let named_flow = if fire.is_result {
        None
    } else {
        task.definition.flow.as_deref()
    };

    // Without a named flow, the fire's target already identifies the host.
    let host = if named_flow.is_some() {
        let is_default = namespace == Namespace::default().as_str();
        let scope = if is_default { None } else { Some(namespace) };
        target_in(scope, &task.definition.callback.url)
    } else {
        fire.target
    };

    let timers_flow = named_flow.and_then(timers_flow_of);
    Ok(Some(FlowFacts {
        owner: FlowOwner {
            namespace: namespace.into(),
            host,
        },
        // The key of a named flow does not depend on a URL, so none is passed.
        timers: timers_flow.map(|name| target_of_flow(&flow_key_of(&task.id, Some(name), ""))),
    }))
}
