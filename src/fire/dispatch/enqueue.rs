//! Moves a Raft group's due fires (runs) into the queues of their flows (sets of tasks that share limits). The due
//! index, which lists timers by time, does not record a flow's namespace or host, so these are read from the flow's
//! first task.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::dispatch::batch::Waiting;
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
            if let Some(Err(fault)) = self.0.parts.groups.get(id).map(|group| self.queue_of(&group, fires)) {
                self.0.parts.failure.report(fault.to_string());
            }
        }
    }

    /// Queues fires of one group, and starts as many as the limits allow.
    pub fn queue_of(&self, group: &Group, fires: Vec<Queued>) -> Result<(), StoreError> {
        let now_ms = self.0.parts.trusted_clock.best_ms();
        self.queue_due(group, fires.into_iter().map(|fire| (fire, now_ms)))
    }

    /// Like [`Self::queue_of`], with the time at which each fire became due.
    pub(crate) fn queue_due(
        &self,
        group: &Group,
        fires: impl Iterator<Item = (Queued, u64)>,
    ) -> Result<(), StoreError> {
        let mut fires: Vec<_> = fires.map(|(fire, due_ms)| Waiting::new(fire, due_ms)).collect();
        let (window, now_ms) = (
            self.0.parts.windows.of(group.id()),
            self.0.parts.trusted_clock.best_ms(),
        );
        let mut flows = BTreeMap::new();
        let mut gone = Vec::new();
        for Waiting { fire, .. } in &fires {
            if let Entry::Vacant(vacant) = flows.entry(fire.target) {
                let known = self.known_facts(fire.target);
                match known.map_or_else(|| read_facts(group, fire), |known| Ok(Some(known)))? {
                    Some(owner) => _ = vacant.insert(owner),
                    None => gone.push(*fire),
                }
            }
        }
        for fire in &gone {
            window.released(&fire.ticket(), Next::Nothing, now_ms);
        }
        fires.retain(|waiting| !gone.contains(&waiting.fire));
        let over_share: Option<Vec<_>> = window.with(|window| {
            let refused = |(target, facts): &(&Target, &FlowFacts)| !window.admit(**target, &facts.owner.namespace);
            flows.iter().filter(refused).collect()
        });
        self.push(&fires, &flows);
        self.start_allowed();
        for (target, FlowFacts { owner, .. }) in over_share.unwrap_or_default() {
            let waiting = self
                .0
                .queues
                .lock()
                .withdraw(*target, |waiting| waiting.fire.group == group.id());
            for Waiting { fire, .. } in waiting {
                window.with(|window| window.drop_waiting(&fire.ticket(), &owner.namespace));
                window.released(&fire.ticket(), Next::Nothing, now_ms);
            }
        }
        Ok(())
    }

    fn known_facts(&self, flow: Target) -> Option<FlowFacts> {
        let queues = self.0.queues.lock();
        Some(FlowFacts {
            owner: queues.owner(flow)?,
            timers: queues.followed_timers(flow),
        })
    }

    fn push(&self, fires: &[Waiting], flows: &BTreeMap<Target, FlowFacts>) {
        let mut queues = self.0.queues.lock();
        let mut throttled = 0;
        for &waiting in fires {
            let target = waiting.fire.target;
            let facts = &flows[&target];
            queues.push_for(target, &facts.owner, waiting);
            if let Some(timers) = facts.timers {
                queues.follow(target, timers);
            }
            throttled += u64::from(queues.needs_permit(target));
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
    Ok(group.store().task(fire.key)?.map(|task| {
        let namespace = task.id.namespace();
        let host = if task.definition.flow.is_some() && !fire.is_result {
            let other = Some(namespace).filter(|name| *name != Namespace::default().as_str());
            target_in(other, &task.definition.callback.url)
        } else {
            fire.target
        };

        let flow = if fire.is_result {
            None
        } else {
            task.definition.flow.as_deref()
        };
        let timers = flow.and_then(timers_flow_of);
        let namespace = namespace.into();
        FlowFacts {
            owner: FlowOwner { namespace, host },
            timers: timers.map(|name| target_of_flow(&flow_key_of(&task.id, Some(name), ""))),
        }
    }))
}
