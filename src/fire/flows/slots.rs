//! Series of rate-limit slots (permissions to start one run each), and the slots that a node takes by itself while the
//! cluster's limiter does not respond.

use xcron_core::flow::{Pace, Rate, TELL_US};

/// A request that is open for this long may mean that the limiter's node has died, and its last slots are over. The
/// node then grants itself a part of the rate, to bridge the election. In microseconds.
const SELF_GRANT_AFTER_US: u64 = 100_000;
/// The limiter may only be slow. So a node grants itself at most the slots that the rate gives in this time, and does
/// so at most once per [`SELF_GRANT_EVERY_US`]: 4% extra for each node that gets no response. In microseconds.
const SELF_GRANT_SPAN_US: u64 = 400_000;
const SELF_GRANT_EVERY_US: u64 = 10_000_000;

/// How many Raft groups this node leads, out of all. Without the limiter, this decides the node's share of a rate.
#[derive(Clone, Copy)]
pub(super) struct LedGroups {
    led: usize,
    all: usize,
}

impl LedGroups {
    pub(super) fn new((led, all): (usize, usize)) -> Self {
        Self { led, all }
    }

    /// Returns the time between two of this node's runs, if the nodes that survive one node's death share `rate` in
    /// proportion to the groups that they lead. This node must lead at least one.
    ///
    /// For example, three nodes lead 4 groups each, and the rate allows a run every 10 ms. Each survivor leads 4 of the
    /// 8 surviving groups, so it gets half the rate: a run every 20 ms.
    fn interval_after_node_death_us(self, rate: Rate) -> u64 {
        // Assume that the dead node led about as many groups as this one. This node's own groups have survived anyway.
        let lost_groups = self.led;
        let surviving_groups = self.all.saturating_sub(lost_groups).max(self.led);
        rate.interval_us().saturating_mul(surviving_groups as u64) / self.led as u64
    }
}

/// Callbacks that may begin at fixed times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RateSlots {
    pub(super) left: u32,
    pub(super) next_us: u64,
    pub(super) interval_us: u64,
}

impl RateSlots {
    /// Returns a short series of start times for runs, at this node's share of `rate`. The node uses them while the
    /// cluster's limiter is silent, presumably because the limiter's node has died.
    fn self_granted(rate: Rate, groups: LedGroups, now_us: u64) -> Self {
        let interval_us = groups.interval_after_node_death_us(rate);

        // If the limiter is in fact alive, these slots come on top of the flow's rate. So their number is capped at
        // what the whole flow may start in `SELF_GRANT_SPAN_US`, whatever this node's share is. For example, a rate of
        // 100 runs a second and a span of 400 ms give 40 slots.
        let slot_count = SELF_GRANT_SPAN_US / rate.interval_us();

        // Backdate the series, to make up for the time already spent waiting for the limiter.
        let waiting_since_us = now_us - SELF_GRANT_AFTER_US;
        Self {
            left: u32::try_from(slot_count).unwrap_or(u32::MAX),
            next_us: waiting_since_us.saturating_add(interval_us),
            interval_us,
        }
    }

    /// Counts the slots whose time is `at_us` or earlier.
    fn count_due_by(&self, at_us: u64) -> u32 {
        let Some(late_us) = at_us.checked_sub(self.next_us) else {
            return 0;
        };

        // With an interval of zero, all slots are due at once.
        let due = late_us
            .checked_div(self.interval_us)
            .map_or(u64::MAX, |passed| passed + 1);
        u32::try_from(due).unwrap_or(u32::MAX).min(self.left)
    }

    /// Takes the slots whose time has come, and returns their number.
    pub(super) fn take(&mut self, now_us: u64) -> u32 {
        let taken = self.count_due_by(now_us);
        self.left -= taken;
        self.next_us += u64::from(taken) * self.interval_us;
        taken
    }

    fn discard_after(&mut self, at_us: u64) {
        self.left = self.count_due_by(at_us);
    }
}

/// The slots that this node grants itself to bridge the election of a new limiter.
///
/// When a request has gone unanswered for [`SELF_GRANT_AFTER_US`], a short series of slots begins. It ends when it is
/// used up, or when the limiter's slots take over. The next series must wait for the end of a cooldown.
#[derive(Clone, Debug, Default)]
pub(super) struct SelfGrants {
    series: RateSlots,
    cooldown_until_us: u64,
    /// When the oldest request to the limiter that has no answer was sent.
    unanswered_since_us: Option<u64>,
}

impl SelfGrants {
    pub(super) fn note_request_sent(&mut self, now_us: u64) {
        self.unanswered_since_us.get_or_insert(now_us);
    }

    /// Records that the limiter has responded with slots from `first_slot_us` on. Drops the self-granted ones after it.
    pub(super) fn hand_over_to_limiter(&mut self, first_slot_us: u64) {
        self.unanswered_since_us = None;
        self.series.discard_after(first_slot_us);
    }

    pub(super) fn end_series(&mut self) {
        self.series.left = 0;
    }

    /// When the next self-granted slot is due, or when the limiter's response will be late enough to begin a series.
    pub(super) fn next_slot_us(&self) -> Option<u64> {
        if self.series.left > 0 {
            return Some(self.series.next_us);
        }
        let begins_us = self.unanswered_since_us.map(|since_us| since_us + SELF_GRANT_AFTER_US);
        begins_us.filter(|begins_us| *begins_us >= self.cooldown_until_us)
    }

    /// Returns how many runs may start now without the consent of the cluster's limiter. `pace` has the flow's limits,
    /// of which this node takes a share in proportion to the Raft `groups` that it leads.
    pub(super) fn take_due_slots(&mut self, pace: Pace, groups: LedGroups, now_us: u64) -> u32 {
        // The node grants itself slots (permissions to start one run) in short series. Between two series, a slot
        // counts as due if the limiter's response becomes late after the cooldown. That may start the next series.
        let is_slot_due = self.next_slot_us().is_some_and(|at_us| at_us <= now_us);
        if !is_slot_due {
            return 0;
        }

        let is_series_under_way = self.series.left > 0;
        if !is_series_under_way {
            self.try_start_series(pace, groups, now_us);
        } else if shareable_rate(pace, groups).is_none() {
            // The flow's limits or this node's groups have changed, so that it may no longer take a share.
            self.end_series();
        }
        self.series.take(now_us)
    }

    /// Starts a series of self-granted slots if this node may take a share of the flow's rate. Starts the cooldown in
    /// any case, or the caller would try again without pause.
    fn try_start_series(&mut self, pace: Pace, groups: LedGroups, now_us: u64) {
        self.cooldown_until_us = now_us + SELF_GRANT_EVERY_US;
        if let Some(rate) = shareable_rate(pace, groups) {
            self.series = RateSlots::self_granted(rate, groups, now_us);
        }
    }
}

/// Returns the rate of which this node may take a share without the limiter, or `None` if it may take nothing.
///
/// Its share follows from the Raft groups that it leads, so it must lead one. A concurrency limit cannot be shared this
/// way, because only the limiter knows how many callbacks are in flight.
fn shareable_rate(pace: Pace, groups: LedGroups) -> Option<Rate> {
    if pace.concurrency.is_none() && groups.led > 0 {
        pace.rate
    } else {
        None
    }
}

/// Returns one slot at this node's share of the rate, for use while the limiter is unreachable. All nodes together stay
/// within the rate. A flow without a rate continues slowly.
pub(super) fn fallback_slot(pace: Pace, groups: LedGroups, now_us: u64) -> Option<RateSlots> {
    let interval_us = pace.rate.map_or(TELL_US, Rate::interval_us);
    let nodes = (groups.all as u64).checked_div(groups.led as u64)?;
    Some(RateSlots {
        left: 1,
        next_us: now_us + interval_us.saturating_mul(nodes),
        interval_us,
    })
}
