//! Slows creates down while fires wait for a processor, so that a flood of clients takes only what the fires leave.
//!
//! `fire/group.rs` tells how late its timers wake. That does not depend on any target. The API asks how long a create must wait.
//! Nothing is refused here, and no other call waits. See doc/design/isolation.md#overload.
//!
//! When timers wake over 5 ms late, the node slows creates. It still admits 1,500 creates or 12,000 batch items per
//! second and core, and delays none for more than a second.
//!
//! **Store.** `xcron_store_backlog` rises from 0 to 12 as a table goes from 36 to 48 unmerged files, or as the third
//! memtable fills. At a backlog of 1, batches pause for 1 µs per item, and the pause doubles with each further step.
//! From 6, catching-up replicas wait. At 12, leaders refuse creates and updates with 429 `store_backlog`.
//!
//! Known limits:
//!
//! - With `store.cache_bytes` below 16 MiB, catching up can cause refusals.
//! - A node whose backlog stays at 6 or more does not catch up until load falls.
//! - Only the accepting node and the leader apply backpressure. A slower follower falls behind.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::time::Duration;

use parking_lot::Mutex;

/// A timer that wakes later than this has waited for a processor.
const LAG_MAX: Duration = Duration::from_millis(5);
/// So many single creates a second go on for each processor, however late the fires are.
const CREATES_PER_PROCESSOR_MIN: u32 = 1_500;
/// A single create costs as much as so many items of a batch.
pub const ITEMS_PER_CREATE: usize = 8;
/// The pressure begins at this part of its maximum. Below it, it has no effect.
const PRESSURE_MIN: f64 = 0.125;
/// A late timer raises the pressure by this factor, at most once in the interval: one pause of the machine makes many late.
const RISE: f64 = 1.25;
const RISE_INTERVAL: Duration = Duration::from_millis(10);
const HALF_LIFE: Duration = Duration::from_millis(500);
/// Longest wait of a create. With more waiting creates than fit into this time, their rate is higher than it should be.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The pace of the creates on one node. All times are monotonic.
#[derive(Debug)]
pub struct CreatePace {
    /// Time between two single creates at the highest pressure.
    interval_max: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// From 0 to 1, at `raised_at`.
    pressure: f64,
    raised_at: Duration,
    /// When the next create of each namespace may go on.
    next_at: BTreeMap<String, Duration>,
}

impl State {
    fn pressure(&self, now: Duration) -> f64 {
        self.pressure * 0.5_f64.powf(now.saturating_sub(self.raised_at).div_duration_f64(HALF_LIFE))
    }
}

impl Default for CreatePace {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self::new(u32::try_from(processors).unwrap_or(1))
    }
}

impl CreatePace {
    fn new(processors: u32) -> Self {
        Self {
            interval_max: Duration::from_secs(1) / (processors * CREATES_PER_PROCESSOR_MIN),
            state: Mutex::default(),
        }
    }

    /// The timer of a due time has woken `lag` after it should have.
    pub fn note_lag(&self, lag: Duration, now: Duration) {
        if lag <= LAG_MAX {
            return;
        }
        let mut state = self.state.lock();
        if now >= state.raised_at + RISE_INTERVAL {
            state.pressure = (state.pressure(now).max(PRESSURE_MIN) * RISE).min(1.0);
            state.raised_at = now;
        }
    }

    /// Gives a turn to so many items of a batch, and returns how long they must wait for it. The namespaces that create divide the rate
    /// equally, so none waits behind another.
    pub fn wait_in(&self, namespace: &str, items: usize, now: Duration) -> Duration {
        let mut state = self.state.lock();
        let pressure = state.pressure(now);
        if pressure < PRESSURE_MIN {
            return Duration::ZERO;
        }
        let part = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
        let turn = self
            .interval_max
            .mul_f64(pressure * part(items) / part(ITEMS_PER_CREATE));
        state.next_at.retain(|_, at| *at > now);
        let at = state.next_at.remove(namespace).unwrap_or(now);
        let turn = turn.mul_f64(part(state.next_at.len() + 1));
        (state.next_at).insert(namespace.to_owned(), (at + turn).min(now + WAIT_MAX));
        at.saturating_sub(now).min(WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const BEGIN: Duration = Duration::from_secs(100);

    /// A node with two processors whose timers have been late for so long, until [`BEGIN`].
    fn late_for(ms: u32, lag: Duration) -> CreatePace {
        let pace = CreatePace::new(2);
        for before_ms in (0..ms).rev() {
            for _group in 0..64 {
                pace.note_lag(lag, BEGIN.saturating_sub(MS * before_ms));
            }
        }
        pace
    }

    /// How long the last of 300 creates waits.
    fn wait_ms(pace: &CreatePace, now: Duration) -> u128 {
        let waits = (0..300).map(|_| pace.wait_in("default", ITEMS_PER_CREATE, now));
        waits.max().unwrap_or_default().as_millis()
    }

    #[test]
    fn creates_wait_the_longer_the_longer_fires_are_late_but_keep_their_least_rate() {
        assert_eq!(wait_ms(&late_for(5_000, LAG_MAX), BEGIN), 0, "the timers were on time");
        assert_eq!(wait_ms(&late_for(1, 500 * MS), BEGIN), 15, "one pause is one step");
        assert_eq!(wait_ms(&late_for(5_001, 6 * MS), BEGIN), 99, "3,000 a second");
    }

    #[test]
    fn a_namespace_waits_behind_no_other_and_has_an_equal_part_of_the_rate() {
        let pace = late_for(5_001, 6 * MS);
        pace.wait_in("flood", 1_000_000, BEGIN);
        assert_eq!(pace.wait_in("default", ITEMS_PER_CREATE, BEGIN), Duration::ZERO);
        assert_eq!(wait_ms(&pace, BEGIN).div_ceil(10), 20, "1,500 a second");
    }

    #[test]
    fn the_waits_are_bounded_and_end_soon_after_the_lateness() {
        let pace = late_for(5_001, 6 * MS);
        assert_eq!(pace.wait_in("default", 1_000_000, BEGIN), Duration::ZERO);
        assert_eq!(pace.wait_in("default", 1_000_000, BEGIN), WAIT_MAX);
        assert_eq!(pace.wait_in("default", 1, BEGIN), WAIT_MAX);
        assert_eq!(wait_ms(&pace, BEGIN + 4 * HALF_LIFE), 0);
    }
}
