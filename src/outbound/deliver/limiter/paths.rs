//! Counts a target's requests in flight by path, so that each path can have its share of the adaptive limit.
//!
//! For example, 32 requests hang on `/export` and fill the limit. `/price` may still have 16. While both paths respond,
//! the excess drains, and the two have 32 together.

use std::collections::hash_map::Entry;

use crate::deliver::limiter::{RequestClass, SLOW_START_MIN};
use xcron_runtime::fast_map::FastMap;

#[derive(Clone, Copy, Debug, Default)]
struct InFlight {
    requests: u64,
    load: u64,
}

/// Has only the paths with a request in flight.
#[derive(Debug, Default)]
pub(super) struct Paths(FastMap<u64, InFlight>);

impl Paths {
    pub(super) fn add(&mut self, request: RequestClass) {
        let in_flight = self.0.entry(request.path).or_default();
        in_flight.requests += 1;
        in_flight.load += request.weight;
    }

    pub(super) fn remove(&mut self, request: RequestClass) {
        let Entry::Occupied(mut entry) = self.0.entry(request.path) else {
            return;
        };

        let in_flight = entry.get_mut();
        in_flight.requests -= 1;
        in_flight.load -= request.weight;
        if in_flight.requests == 0 {
            entry.remove();
        }
    }

    /// Whether `request` and `others` like it fit into their path's equal share of the limits. With more paths than the
    /// limits allow requests, as when every task has a path of its own, there are no shares.
    pub(super) fn is_within_share(&self, request: RequestClass, others: u64, requests_max: u64, load_max: u64) -> bool {
        let own = self.0.get(&request.path).copied().unwrap_or_default();
        let paths = self.0.len() as u64 + u64::from(own.requests == 0);
        if paths == 1 {
            return false;
        }

        let requests = own.requests + others + 1;
        let load = own.load + (others + 1) * request.weight;
        // Even the lowest load limit leaves one request to each of a few paths.
        let is_only_request = requests == 1 && paths <= SLOW_START_MIN;
        is_only_request || (requests * paths <= requests_max && load * paths <= load_max)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::deliver::limiter::{Limiter, RequestClass};

    /// Admits requests until there is no room, and returns their number. None of them ends.
    fn fill(limiter: &mut Limiter, mut next_path: impl FnMut() -> u64) -> usize {
        let mut admitted = 0;
        loop {
            let request = RequestClass::ORDINARY.on_path(next_path());
            if !limiter.has_room(request) {
                return admitted;
            }
            limiter.admit(request, Duration::ZERO);
            admitted += 1;
        }
    }

    fn past_slow_start() -> Limiter {
        let mut limiter = Limiter::new();
        limiter.raise_slow_start_limit_for(1_000);
        limiter
    }

    #[test]
    fn a_hanging_path_leaves_each_other_path_its_share() {
        let mut limiter = past_slow_start();
        assert_eq!([1, 2, 3].map(|path| fill(&mut limiter, || path)), [32, 16, 10]);
    }

    #[test]
    fn a_path_for_each_request_does_not_raise_the_limit() {
        let mut paths = 0..;
        assert_eq!(fill(&mut past_slow_start(), || paths.next().unwrap_or(0)), 32);
    }
}
