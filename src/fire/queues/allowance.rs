//! This node's part of a namespace's quota for callbacks.
//!
//! Each node takes as much of the quota as it leads of the groups. So no callback waits for another node.

use std::time::Duration;

use xcron_core::quota::FireQuota;

/// The attempts of this time may begin together: many tasks are due on the full second.
const BURST: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    /// The time that one attempt uses up. Zero: there is no rate.
    interval: Duration,
    in_flight_max: Option<usize>,
}

impl Allowance {
    /// The part of a node that leads `led` of `all` groups.
    pub fn of(quota: FireQuota, (led, all): (usize, usize)) -> Self {
        // A group that it has only just got may not be counted yet.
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

    /// When the next attempt may begin, if those so far have used up the time until `used_until`.
    pub(super) fn next_at(self, used_until: Duration) -> Duration {
        if self.interval.is_zero() {
            return Duration::ZERO;
        }
        used_until.saturating_sub(BURST.saturating_sub(self.interval))
    }

    /// The time that is used up after one more attempt at `now`.
    pub(super) fn use_up(self, used_until: Duration, now: Duration) -> Duration {
        used_until.max(now) + self.interval
    }
}
