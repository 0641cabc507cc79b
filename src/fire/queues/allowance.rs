//! This node's share of a namespace's callback quota.
//!
//! The share is proportional to the number of Raft groups that the node leads. Each node computes its share locally, so
//! no callback has to wait for another node's permission.

use std::time::Duration;

use xcron_core::quota::FireQuota;

/// Burst allowance: this much time's worth of attempts may start together, because many tasks are due on the full
/// second.
const BURST: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    /// Average time between attempts at the allowed rate. Zero means no rate limit.
    interval: Duration,
    in_flight_max: Option<usize>,
}

impl Allowance {
    /// Computes the share of `quota` for a node that leads `led` of `all` groups.
    pub fn of(quota: FireQuota, (led, all): (usize, usize)) -> Self {
        // Assume that the node leads at least one Raft group, because a newly won leadership may not be counted yet.
        let [led, all] = [led, all].map(|count| u32::try_from(count).unwrap_or(u32::MAX).max(1));
        let interval = |rate: u32| Duration::from_secs(all.into()) / led / rate.max(1);
        let part = |most: u32| (most as usize * led as usize).div_ceil(all as usize);
        Self {
            interval: quota.attempts_per_second.map_or(Duration::ZERO, interval),
            in_flight_max: quota.callbacks_in_flight.map(part),
        }
    }

    pub(super) fn in_flight_max(self) -> Option<usize> {
        self.in_flight_max
    }

    pub(super) fn has_permit(self, in_flight: usize) -> bool {
        self.in_flight_max.is_none_or(|most| in_flight < most)
    }

    /// Returns the earliest start of the next attempt, given that earlier attempts have consumed the rate budget up to
    /// `used_until`.
    pub(super) fn next_at(self, used_until: Duration) -> Duration {
        if self.interval.is_zero() {
            return Duration::ZERO;
        }
        used_until.saturating_sub(BURST.saturating_sub(self.interval))
    }

    /// Charges one attempt at `now` to the rate budget, and returns the new `used_until`: the time up to which the
    /// attempts so far have spent the budget, at one `interval` each.
    pub(super) fn use_up(self, used_until: Duration, now: Duration) -> Duration {
        used_until.max(now) + self.interval
    }
}
