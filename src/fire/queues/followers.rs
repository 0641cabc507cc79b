//! Marks the flows that obey the limits of their host as well as their own. Such a *follower* is the flow of an
//! application's transactional timers. `flows/followers.rs` shares the host's flow permits with it.

use std::hash::Hash;

use crate::queues::Queues;

impl<K: Copy + Ord + Hash, T> Queues<K, T> {
    /// Makes a flow that has items a follower, until it is idle. Call this before any of its new items can start.
    pub(crate) fn follow_host(&mut self, flow: K) {
        let Some(host) = self.targets.get(&flow).map(|queue| queue.owner.host) else {
            return;
        };

        let is_new = self.followers.insert(flow, host).is_none();
        if is_new && self.limited.contains(&host) {
            self.flow_permits.entry(flow).or_insert(0);
            self.change(flow, |_| ());
        }
    }

    pub(super) fn stop_following(&mut self, flow: K) {
        if self.followers.remove(&flow).is_some() && !self.limited.contains(&flow) {
            self.flow_permits.remove(&flow);
        }
    }

    pub(crate) fn followed_host(&self, flow: K) -> Option<K> {
        self.followers.get(&flow).copied()
    }

    pub(crate) fn follows_limited_host(&self, flow: K) -> bool {
        self.followed_host(flow)
            .is_some_and(|host| self.limited.contains(&host))
    }

    /// Each follower whose host has limits, and that host.
    pub(crate) fn limited_followers(&self) -> impl Iterator<Item = (K, K)> {
        let followers = self.followers.iter().map(|(flow, host)| (*flow, *host));
        followers.filter(|(_, host)| self.limited.contains(host))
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
        queues.follow_host(TIMERS);
        queues
    }

    #[test]
    fn a_follower_of_a_limited_host_starts_only_with_a_permit() {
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
    fn an_idle_follower_keeps_only_its_own_limit() {
        for (limited, needs_permit) in [(&[HOST][..], false), (&[HOST, TIMERS], true)] {
            let mut queues = with_one_timer(limited);
            queues.retain(|()| false);

            assert_eq!(queues.followed_host(TIMERS), None);
            assert_eq!(queues.needs_permit(TIMERS), needs_permit);
        }
    }
}
