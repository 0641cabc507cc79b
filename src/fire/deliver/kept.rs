//! Limits the number of idle connections to all targets together. The HTTP client limits them only for each target.
//!
//! The client does not tell how many connections it has, so this counts from outside. An attempt over a kept connection
//! takes a slot of its target. A slot is released when its connection must have been closed. An attempt that gets no
//! slot makes a new connection and closes it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use xcron_runtime::clock::Clock;
use xcron_types::limits::KEPT_CONNECTION_IDLE_MS;

/// After this time without use, no idle connection is left: the client checks for expired ones at this interval.
const GONE_AFTER: Duration = Duration::from_millis(2 * KEPT_CONNECTION_IDLE_MS + 500);
/// Shortest time between two searches for unused slots.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Slots {
    inner: Mutex<Inner>,
    clock: Arc<dyn Clock>,
    limit: usize,
}

#[derive(Debug, Default)]
struct Inner {
    /// The key is scheme, host and port.
    targets: HashMap<String, Target>,
    slots: usize,
    swept: Duration,
}

#[derive(Debug)]
struct Target {
    in_use: usize,
    slots: usize,
    /// Most slots in use at the same time since `since`.
    peak: usize,
    since: Duration,
    /// When a slot was last used.
    used: Duration,
}

/// The slot of an attempt. Dropping it releases it.
#[derive(Debug)]
pub(super) struct Slot {
    slots: Arc<Slots>,
    target: String,
}

impl Slots {
    pub(super) fn new(clock: Arc<dyn Clock>, limit: usize) -> Arc<Self> {
        Arc::new(Self {
            inner: Mutex::default(),
            clock,
            limit,
        })
    }

    pub(super) fn take(self: &Arc<Self>, target: String) -> Option<Slot> {
        let now = self.clock.monotonic();
        let mut inner = self.inner.lock();
        let has_idle = inner
            .targets
            .get(&target)
            .is_some_and(|target| target.in_use < target.slots);
        if !has_idle {
            if inner.slots >= self.limit {
                inner.sweep(now);
            }
            if inner.slots >= self.limit {
                return None;
            }
            inner.slots += 1;
        }
        let of = inner.targets.entry(target.clone()).or_insert(Target {
            in_use: 0,
            slots: 0,
            peak: 0,
            since: now,
            used: now,
        });
        of.slots += usize::from(!has_idle);
        of.in_use += 1;
        of.peak = of.peak.max(of.in_use);
        drop(inner);
        Some(Slot {
            slots: self.clone(),
            target,
        })
    }
}

impl Inner {
    /// Releases the slots that were unused until their connections must have been closed.
    fn sweep(&mut self, now: Duration) {
        if now.saturating_sub(self.swept) < SWEEP_INTERVAL {
            return;
        }
        self.swept = now;
        let slots = &mut self.slots;
        self.targets.retain(|_, target| {
            if target.in_use == 0 && now.saturating_sub(target.used) >= GONE_AFTER {
                *slots -= target.slots;
                return false;
            }
            if now.saturating_sub(target.since) >= GONE_AFTER {
                *slots -= target.slots - target.peak;
                target.slots = target.peak;
                target.peak = target.in_use;
                target.since = now;
            }
            true
        });
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let now = self.slots.clock.monotonic();
        let mut inner = self.slots.inner.lock();
        if let Some(target) = inner.targets.get_mut(&self.target) {
            target.in_use -= 1;
            target.used = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A clock that the test sets.
    #[derive(Debug, Default)]
    struct SetClock(Mutex<Duration>);

    impl Clock for SetClock {
        fn wall_ms(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            *self.0.lock()
        }
    }

    fn take(kept: &Arc<Slots>, target: &str) -> Option<Slot> {
        kept.take(target.to_owned())
    }

    #[test]
    fn the_bound_is_one_for_all_targets() {
        let clock = Arc::new(SetClock::default());
        let kept = Slots::new(clock.clone(), 3);
        let held: Vec<Slot> = ["a", "a", "b"]
            .iter()
            .filter_map(|target| take(&kept, target))
            .collect();
        assert_eq!(held.len(), 3);
        assert!(take(&kept, "a").is_none() && take(&kept, "c").is_none());
        drop(held);
        let again: Vec<Slot> = ["a", "a", "b"]
            .iter()
            .filter_map(|target| take(&kept, target))
            .collect();
        assert_eq!(again.len(), 3, "their connections are reused");
        assert!(take(&kept, "a").is_none());
    }

    #[test]
    fn slots_of_closed_connections_are_free() {
        let clock = Arc::new(SetClock::default());
        let kept = Slots::new(clock.clone(), 3);
        drop([take(&kept, "a"), take(&kept, "a"), take(&kept, "b")]);
        *clock.0.lock() = GONE_AFTER.saturating_sub(Duration::from_millis(1));
        assert!(take(&kept, "c").is_none(), "the connections may still be open");
        let in_use = take(&kept, "b");
        // The slots of the first period may have been idle only since its end.
        *clock.0.lock() = GONE_AFTER;
        assert!(take(&kept, "c").is_none());
        *clock.0.lock() = 2 * GONE_AFTER;
        let [c, d, e] = [take(&kept, "c"), take(&kept, "d"), take(&kept, "e")];
        assert!(c.is_some() && d.is_some() && e.is_none(), "b is still in use");
        drop(in_use);
        *clock.0.lock() = (3 * GONE_AFTER).saturating_sub(SWEEP_INTERVAL);
        assert!(take(&kept, "e").is_none(), "its connection may still be open");
        *clock.0.lock() = 3 * GONE_AFTER;
        assert!(take(&kept, "e").is_some());
    }

    #[test]
    fn a_target_that_needs_fewer_keeps_fewer() {
        let clock = Arc::new(SetClock::default());
        let kept = Slots::new(clock.clone(), 2);
        drop([take(&kept, "a"), take(&kept, "a")]);
        let mut spans = 1..;
        let is_free = spans.by_ref().take(4).any(|span| {
            *clock.0.lock() = span * (GONE_AFTER / 2);
            drop(take(&kept, "a"));
            take(&kept, "b").is_some()
        });
        assert!(is_free, "one connection is in use all the time, the other is closed");
    }
}
