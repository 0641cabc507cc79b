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
use xcron_core::target::{Target, target_in};
use xcron_storage::store::StoreError;
use xcron_types::id::Namespace;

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
    pub fn queue_of(&self, group: &Group, mut fires: Vec<Queued>) -> Result<(), StoreError> {
        let (window, now_ms) = (
            self.0.parts.windows.of(group.id()),
            self.0.parts.trusted_clock.best_ms(),
        );
        let mut owners = BTreeMap::new();
        let mut gone = Vec::new();
        for fire in &fires {
            if let Entry::Vacant(vacant) = owners.entry(fire.target) {
                let known = self.0.queues.lock().owner(fire.target);
                match known.map_or_else(|| read_owner(group, fire), |known| Ok(Some(known)))? {
                    Some(owner) => _ = vacant.insert(owner),
                    None => gone.push(*fire),
                }
            }
        }
        for fire in &gone {
            window.released(&fire.ticket(), Next::Nothing, now_ms);
        }
        fires.retain(|fire| !gone.contains(fire));
        let over_share: Option<Vec<_>> = window.with(|window| {
            let refused = |(target, owner): &(&Target, &FlowOwner<_>)| !window.admit(**target, &owner.namespace);
            owners.iter().filter(refused).collect()
        });
        self.push(&fires, &owners);
        self.start_allowed();
        for (target, owner) in over_share.unwrap_or_default() {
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

    fn push(&self, fires: &[Queued], owners: &BTreeMap<Target, FlowOwner<Target>>) {
        let mut queues = self.0.queues.lock();
        let mut throttled = 0;
        for &fire in fires {
            let (target, owner) = (fire.target, &owners[&fire.target]);
            queues.push_for(target, owner, fire.into());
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
fn read_owner(group: &Group, fire: &Queued) -> Result<Option<FlowOwner<Target>>, StoreError> {
    Ok(group.store().task(fire.key)?.map(|task| {
        let namespace = task.id.namespace();
        let host = if task.definition.flow.is_some() && !fire.is_result {
            let other = Some(namespace).filter(|name| *name != Namespace::default().as_str());
            target_in(other, &task.definition.callback.url)
        } else {
            fire.target
        };
        let namespace = namespace.into();
        FlowOwner { namespace, host }
    }))
}
