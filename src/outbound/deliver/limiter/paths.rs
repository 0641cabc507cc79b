//! The limits of one target's paths. Each path learns its own, because its handler has its own speed, and a proxy may
//! send it to other workers.
//!
//! For example, eight requests hang on `/export` and fill its limit. `/price` still starts with eight, and grows.

use std::time::Duration;

use crate::deliver::limiter::path_limit::PathLimit;

/// Most paths with a limit of their own. Further paths share one, so a path for each task cannot multiply the load.
const PATHS_MAX: usize = 8;
/// After this long without a request, a path gives its place to a new one.
const REPLACED_AFTER: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct Paths {
    /// The hash of the path that owns the limit at the same index.
    hashes: Vec<u64>,
    /// The limit at [`PATHS_MAX`] is the shared one.
    limits: Vec<PathLimit>,
}

impl Paths {
    fn position(&self, path: u64) -> Option<usize> {
        self.hashes.iter().position(|hash| *hash == path)
    }

    /// The limit that applies to a path. `None` if no request has used it yet.
    pub(super) fn get(&self, path: u64) -> Option<&PathLimit> {
        self.limits.get(self.position(path).unwrap_or(PATHS_MAX))
    }

    pub(super) fn at(&mut self, index: usize) -> &mut PathLimit {
        &mut self.limits[index]
    }

    /// Returns the index of the limit that applies to a path, which it creates if there is room.
    pub(super) fn index_for(&mut self, path: u64, now: Duration) -> usize {
        if let Some(index) = self.position(path) {
            return index;
        }
        if self.hashes.len() < PATHS_MAX {
            self.hashes.push(path);
            self.limits.push(PathLimit::default());
            return self.hashes.len() - 1;
        }

        let is_replaceable = |limit: &PathLimit| limit.is_idle_for(REPLACED_AFTER, now);
        if let Some(index) = self.limits[..PATHS_MAX].iter().position(is_replaceable) {
            self.hashes[index] = path;
            self.limits[index] = PathLimit::default();
            return index;
        }
        self.limits.resize_with(PATHS_MAX + 1, PathLimit::default);
        PATHS_MAX
    }

    /// Counts the limits with a request in flight.
    pub(super) fn count_busy(&self) -> u64 {
        self.limits.iter().filter(|limit| limit.in_flight() > 0).count() as u64
    }

    pub(super) fn highest_limit(&self) -> u64 {
        let nodes = 1;
        self.limits.iter().map(|path| path.limit(nodes)).max().unwrap_or(0)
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
    fn a_hanging_path_leaves_each_other_path_its_first_wave() {
        let mut limiter = past_slow_start();
        assert_eq!([1, 2, 3].map(|path| fill(&mut limiter, || path)), [8, 8, 8]);
    }

    #[test]
    fn a_hanging_path_leaves_each_other_path_its_share_of_slow_start() {
        let mut limiter = Limiter::new();
        assert_eq!([1, 2, 3].map(|path| fill(&mut limiter, || path)), [4, 2, 1]);
    }

    #[test]
    fn a_path_for_each_request_adds_only_a_few_to_the_limit() {
        let mut paths = 0..;
        assert_eq!(fill(&mut past_slow_start(), || paths.next().unwrap_or(0)), 16);
    }
}
