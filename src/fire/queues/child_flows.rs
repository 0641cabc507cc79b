//! Marks the flows of transactional timers. Such a *child flow* obeys the limits of `timers-HASH` and of its host as
//! well as its own. `flows/child_flows.rs` shares their flow permits with it.

use std::hash::Hash;

use crate::queues::Queues;

/// The other flows whose limits apply to a child flow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parents<K> {
    /// The flow `timers-HASH`, which may be the child flow itself.
    pub(super) timers: K,
    pub(super) host: K,
}

impl<K: Copy + Ord + Hash, T> Queues<K, T> {
    /// Makes a flow that has items a child flow, until it is idle. Call this before any of its new items can start.
    pub(crate) fn inherit_limits(&mut self, flow: K, timers: K) {
        let Some(host) = self.by_flow.get(&flow).map(|queue| queue.owner.host) else {
            return;
        };
        if self.followers.insert(flow, Parents { timers, host }).is_some() {
            return;
        }

        if self.limits_of(flow).next().is_some() {
            self.flow_permits.entry(flow).or_insert(0);
        }
        self.restart_estimate(flow);
    }

    pub(super) fn stop_following(&mut self, flow: K) {
        if self.followers.remove(&flow).is_some() && !self.limited.contains(&flow) {
            self.flow_permits.remove(&flow);
        }
    }

    pub(crate) fn followed_timers(&self, flow: K) -> Option<K> {
        self.followers.get(&flow).map(|parents| parents.timers)
    }

    /// The limited flows that an item of `flow` must pass, in their order.
    pub(crate) fn limits_of(&self, flow: K) -> impl Iterator<Item = K> {
        let is_matched = self.is_matched(flow);
        let parents = self.followers.get(&flow);
        let timers = parents.map(|parents| parents.timers).filter(|timers| *timers != flow);
        let host = match parents {
            Some(parents) => Some(parents.host),
            None if is_matched => Some(self.by_flow[&flow].owner.host),
            None => None,
        };

        let own = (is_matched || self.limited.contains(&flow)).then_some(flow);
        let inherited = timers.into_iter().chain(host);
        own.into_iter()
            .chain(inherited.filter(|limit| self.limited.contains(limit)))
    }

    /// The child flows to which any limit applies.
    pub(crate) fn limited_child_flows(&self) -> impl Iterator<Item = K> {
        let child_flows = self.followers.keys().copied();
        child_flows.filter(|flow| self.limits_of(*flow).next().is_some())
    }

    /// The flows whose items need a flow permit, except those that have only a pattern's limits of their own.
    pub(crate) fn needing_permits(&self) -> impl Iterator<Item = K> {
        let is_other = |flow: &K| !self.limited.contains(flow) && !self.is_matched(*flow);
        let others = self.limited_child_flows().filter(is_other);
        self.limited.iter().copied().chain(others)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use crate::queues::{FlowOwner, QueueLimits, Queues};

    const HOST: u8 = 1;
    const TIMERS: u8 = 2;

    fn with_one_timer(limited: &[u8]) -> Queues<u8, ()> {
        let mut queues = Queues::new(QueueLimits {
            in_flight_max: 100,
            in_flight_per_target_max: 8,
        });
        queues.limit(&limited.iter().copied().collect());

        let owner = FlowOwner {
            namespace: "default".into(),
            host: HOST,
        };
        queues.push_for(TIMERS, &owner, ());
        queues.inherit_limits(TIMERS, TIMERS);
        queues
    }

    #[test]
    fn a_child_flow_of_a_limited_host_starts_only_with_a_permit() {
        let mut queues = with_one_timer(&[HOST]);
        assert_eq!(queues.pop_at(Duration::ZERO), None);

        queues.permit(TIMERS, 1);
        assert_eq!(queues.pop_at(Duration::ZERO), Some((TIMERS, ())));
    }

    #[test]
    fn a_hosts_limit_holds_and_frees_the_timers_that_already_wait() {
        let mut queues = with_one_timer(&[]);
        queues.limit(&BTreeSet::from([HOST]));
        assert_eq!(queues.pop_at(Duration::ZERO), None);

        queues.limit(&BTreeSet::new());
        assert_eq!(queues.pop_at(Duration::ZERO), Some((TIMERS, ())));
    }

    #[test]
    fn an_idle_child_flow_keeps_only_its_own_limit() {
        for (limited, needs_permit) in [(&[HOST][..], false), (&[HOST, TIMERS], true)] {
            let mut queues = with_one_timer(limited);
            queues.retain(|()| false);

            assert_eq!(queues.followed_timers(TIMERS), None);
            assert_eq!(queues.needs_permit(TIMERS), needs_permit);
        }
    }
}
