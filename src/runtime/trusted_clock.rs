//! Decides whether the wall clock can be trusted to fire tasks. After a jump, it is trusted again when it was compared
//! with the clocks of the peers. A node without peers trusts it again after some time.
//!
//! Every reading compares the wall clock with the monotonic clock. So a jump is always noticed before the time is used.
//! While the clock is not trusted, the firing code (`fire/`) takes no due tasks and starts no attempts; reads, writes
//! and leaderships continue. `cluster/admin/clocks.rs` compares the clocks and reports the result here. The highest trusted
//! time is stored on disk ([`keep_trusted`]), so that a jump while the process was stopped is noticed too.

mod metrics;

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::clock::{Clock, FrozenClock};
use crate::log_limit::LogLimit;
use xcron_types::id::NodeId;
use xcron_types::limits::{CLOCK_LATE_START_MS, CLOCK_OFFSET_MS_MAX, CLOCK_STEP_MS_MAX};

pub use metrics::Metrics;

/// A change of the wall clock against the monotonic clock by more than this, between two comparisons with the peers, is
/// a jump. It is far more than slewing causes in that time, and less than the allowed offset of a node.
const JUMP_MS: u64 = 200;
/// How far two trusted clocks can be apart, in milliseconds: each may have the allowed offset and a step too small to notice. The
/// rest is for the error of the comparison.
const SPREAD_MS: u64 = 2 * (CLOCK_OFFSET_MS_MAX + JUMP_MS) + 600;
/// How long a node without peers fires nothing after a small jump.
const ALONE: Duration = Duration::from_secs(2);
/// Maximum change, in milliseconds, by which a node without peers follows its clock per comparison. Without this limit,
/// many small steps could add up to a large jump that was never held.
const FOLLOWED_MS: i64 = 100;
/// How often the highest trusted time is stored.
const KEEP_EVERY: Duration = Duration::from_secs(10);

/// For the code that handles requests of clients. The wall time is [`TrustedClock::best_ms`].
impl Clock for TrustedClock {
    fn wall_ms(&self) -> u64 {
        self.best_ms()
    }

    fn last_trusted_ms(&self) -> u64 {
        Self::wall_ms(self).unwrap_or_else(|| self.highest_ms())
    }

    fn monotonic(&self) -> Duration {
        self.0.clock.monotonic()
    }

    fn frozen(&self) -> Option<&FrozenClock> {
        self.0.clock.frozen()
    }
}

/// Why the clock is not trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distrust {
    /// It was not compared since the start of the process.
    Unknown,
    /// It has jumped, or its time at the start was far from the last trusted time.
    Jumped,
    /// Its offset from the other clocks is too large.
    Off,
}

/// Who has confirmed that the clock is right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum By {
    /// A majority of the peers.
    Peers,
    /// Nobody: the waiting time is over.
    Time,
    /// The operator.
    Operator,
}

impl By {
    /// The label in the metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Peers => "peers",
            Self::Time => "time",
            Self::Operator => "operator",
        }
    }
}

/// A large jump that was not accepted yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hold {
    /// By how much the clock has moved, in milliseconds.
    pub moved_ms: i64,
    /// The remaining waiting time, if nobody confirms the clock.
    pub left: Duration,
}

/// Stores the highest trusted wall time: in a file of the data directory, or in a simulation.
pub trait TrustedTime: fmt::Debug + Send + Sync + 'static {
    /// The last stored time, in milliseconds since the Unix epoch. `None` if there is none, or if it cannot be read.
    fn load(&self) -> Option<u64>;
    /// Stores the time. This is atomic, and the time is on disk when this completes.
    fn keep(&self, wall_ms: u64) -> BoxFuture<'_, io::Result<()>>;
}

/// The wall clock, and whether it can be trusted. A cheap handle.
#[derive(Clone)]
pub struct TrustedClock(Arc<Inner>);

struct Inner {
    clock: Arc<dyn Clock>,
    /// How long a large jump is held if nobody can confirm it.
    hold: Duration,
    state: Mutex<State>,
    /// Peers whose clocks are wrong: their offset from this clock is too large, and this clock is right.
    wrong: Mutex<BTreeSet<NodeId>>,
    jumped: Notify,
    /// Raised when a clock that had jumped is right again, on this node or on a peer. Due times that were computed with
    /// the wrong time must then be checked.
    corrections: watch::Sender<u64>,
    metrics: Arc<Metrics>,
}

#[derive(Clone, Copy, Debug)]
struct State {
    /// Wall time minus monotonic time at the last comparison, in milliseconds.
    base_ms: i64,
    /// The range in which this difference may be without counting as a large jump: minimum, maximum.
    accepted_range_ms: (i64, i64),
    /// The expected difference.
    expected_ms: i64,
    /// The best known difference while the clock is not trusted: the one before the jump, or that of the peers.
    known_ms: i64,
    /// Why the clock is not trusted, and since when. Monotonic clock.
    distrust: Option<(Duration, Distrust)>,
    /// The highest trusted wall time, in milliseconds.
    highest_ms: u64,
    /// The highest time that this node or its peers may have gone by. Unlike `highest_ms`, it is never lowered.
    reached_ms: i64,
    /// The clock has jumped forward while the process was stopped.
    is_late_start: bool,
}

impl State {
    /// Whether there is a large jump that was not accepted yet.
    fn is_held(&self) -> bool {
        let (low_ms, high_ms) = self.accepted_range_ms;
        matches!(self.distrust, Some((_, Distrust::Jumped))) && !(low_ms..=high_ms).contains(&self.base_ms)
    }

    /// Notes the times that may be believed at `now`. Called before a jump is taken over, so that none is forgotten.
    fn note_reached(&mut self, now: Duration) {
        let base_ms = match self.distrust {
            None => self.base_ms,
            Some((_, Distrust::Unknown)) => return,
            Some((_, Distrust::Off)) => self.known_ms,
            Some((_, Distrust::Jumped)) if self.is_late_start => self.base_ms.min(self.accepted_range_ms.1),
            Some((_, Distrust::Jumped)) if self.is_held() => self.known_ms,
            // Peers that have jumped too may trust their clocks already.
            Some((_, Distrust::Jumped)) => self.known_ms.max(self.base_ms),
        };
        self.reached_ms = self.reached_ms.max(base_ms.saturating_add(ms_of(now)));
    }

    fn moved_ms(&self) -> i64 {
        self.base_ms - self.expected_ms
    }

    fn expect(&mut self, base_ms: i64) {
        self.expected_ms = base_ms;
        self.accepted_range_ms = range_around(base_ms);
    }

    /// Accepts the current time as right.
    fn trust(&mut self, base_ms: i64, wall_ms: u64) {
        self.base_ms = base_ms;
        self.expect(base_ms);
        self.highest_ms = if self.highest_ms > wall_ms.saturating_add(CLOCK_STEP_MS_MAX) {
            // The clock was ahead when that time was trusted.
            wall_ms
        } else {
            self.highest_ms.max(wall_ms)
        };
        self.distrust = None;
        self.is_late_start = false;
    }
}

impl fmt::Debug for TrustedClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TrustedClock").field(&*self.0.state.lock()).finish()
    }
}

impl TrustedClock {
    /// Creates the clock. It is trusted from the start, unless it is far from the stored time `kept_ms`. With
    /// `has_peers` it must first be compared with the peers. A large jump that nobody can confirm is held for `hold`.
    pub fn new(
        clock: Arc<dyn Clock>,
        has_peers: bool,
        hold: Duration,
        kept_ms: Option<u64>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let (base_ms, now, wall_ms) = moment(clock.as_ref());
        let kept_base_ms = kept_ms.map(|kept_ms| signed(kept_ms) - ms_of(now));
        let accepted_range_ms = kept_base_ms.map_or_else(
            || range_around(base_ms),
            |kept_ms| {
                (
                    kept_ms - signed(CLOCK_STEP_MS_MAX),
                    kept_ms + signed(CLOCK_LATE_START_MS),
                )
            },
        );
        let is_far = !(accepted_range_ms.0..=accepted_range_ms.1).contains(&base_ms);
        if is_far {
            tracing::warn!(
                moved_ms = base_ms - kept_base_ms.unwrap_or(base_ms),
                "the wall clock is far from this node's last trusted time: all runs \
                 are held (see /readyz); if the clock is correct, run 'xcron clock accept'"
            );
        }
        let distrust = if is_far {
            Some(Distrust::Jumped)
        } else {
            has_peers.then_some(Distrust::Unknown)
        };
        Self(Arc::new(Inner {
            clock,
            hold,
            state: Mutex::new(State {
                base_ms,
                accepted_range_ms,
                expected_ms: kept_base_ms.unwrap_or(base_ms),
                // It is unknown how long the process was stopped. But the time cannot be earlier than its end.
                known_ms: kept_base_ms
                    .filter(|kept_ms| is_far && *kept_ms > base_ms)
                    .unwrap_or(base_ms),
                distrust: distrust.map(|distrust| (now, distrust)),
                highest_ms: kept_ms.unwrap_or(if is_far { 0 } else { wall_ms }),
                reached_ms: kept_ms.map_or(0, |kept_ms| signed(kept_ms) + ms_of(KEEP_EVERY)),
                is_late_start: is_far && base_ms > accepted_range_ms.1,
            }),
            wrong: Mutex::default(),
            jumped: Notify::new(),
            corrections: watch::Sender::new(0),
            metrics,
        }))
    }

    /// The wall time, if it is trusted.
    pub fn wall_ms(&self) -> Option<u64> {
        let (wall_ms, _, state) = self.read();
        state.distrust.is_none().then_some(wall_ms)
    }

    /// The best known wall time, for work that cannot wait until the clock is trusted. After a jump it continues from
    /// the time before the jump. If the clocks of the peers differ, it is their time.
    pub fn best_ms(&self) -> u64 {
        let (wall_ms, now, state) = self.read();
        match state.distrust {
            None | Some((_, Distrust::Unknown)) => wall_ms,
            Some((_, Distrust::Jumped | Distrust::Off)) => {
                u64::try_from(state.known_ms.saturating_add(ms_of(now))).unwrap_or(wall_ms)
            }
        }
    }

    /// Why the clock is not trusted now, and since when. Monotonic clock.
    pub fn distrust(&self) -> Option<(Duration, Distrust)> {
        self.read().2.distrust
    }

    /// Whether this is the test clock.
    pub fn is_frozen(&self) -> bool {
        self.0.clock.frozen().is_some()
    }

    /// The large jump that is currently held.
    pub fn hold(&self) -> Option<Hold> {
        let (_, now, state) = self.read();
        let (since, _) = state.distrust.filter(|_| state.is_held())?;
        Some(Hold {
            moved_ms: state.moved_ms(),
            left: (since + self.0.hold).saturating_sub(now),
        })
    }

    /// The highest wall time that was trusted.
    pub(crate) fn highest_ms(&self) -> u64 {
        let (wall_ms, _, state) = self.read();
        if state.distrust.is_some() {
            return state.highest_ms;
        }
        let mut state = self.0.state.lock();
        state.highest_ms = state.highest_ms.max(wall_ms);
        state.highest_ms
    }

    /// The latest time that a trusted clock of the cluster can have shown so far, even if the clocks were set back since. Only valid
    /// while this clock is trusted.
    pub fn latest_anywhere_ms(&self) -> u64 {
        let reached_ms = u64::try_from(self.read().2.reached_ms).unwrap_or(0);
        reached_ms.saturating_add(SPREAD_MS)
    }

    /// Completes when a jump is noticed.
    pub async fn jumped(&self) {
        self.0.jumped.notified().await;
    }

    /// Counts how often a clock that had jumped was trusted again. Then the due times that were computed with the wrong
    /// time must be checked.
    pub fn corrections(&self) -> watch::Receiver<u64> {
        self.0.corrections.subscribe()
    }

    /// Whether the waiting time for a clock that nobody can confirm is over. Also `true` if the clock is trusted.
    pub fn has_lasted(&self) -> bool {
        let (_, now, state) = self.read();
        let wait = if state.is_held() { self.0.hold } else { ALONE };
        state
            .distrust
            .is_none_or(|(since, _)| now.saturating_sub(since) >= wait)
    }

    /// Reports the result of a comparison: the offset of this clock. If the clock was not trusted, the comparison must
    /// have started after `since`. Ignored if the clock has jumped again.
    pub fn compared(&self, since: Option<Duration>, offset_ms: i64, by: By) {
        let (.., seen) = self.read();
        let mut state = self.0.state.lock();
        if seen.distrust.map(|(since, _)| since) != since {
            return;
        }
        let (base_ms, now, wall_ms) = moment(self.0.clock.as_ref());
        if offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX {
            state.base_ms = base_ms;
            state.known_ms = base_ms.saturating_sub(offset_ms);
            state.distrust = state.distrust.or(Some((now, Distrust::Off)));
            return;
        }
        let Some((_, distrust)) = state.distrust else {
            // A small difference since the last comparison is slewing, and not a jump.
            state.base_ms = base_ms;
            if by == By::Peers {
                state.expect(base_ms);
            } else {
                follow(&mut state);
            }
            return;
        };
        let was_held = state.is_held();
        let moved_ms = state.moved_ms();
        if was_held || by == By::Peers {
            state.trust(base_ms, wall_ms);
        } else {
            state.base_ms = base_ms;
            state.distrust = None;
            state.is_late_start = false;
            follow(&mut state);
        }
        drop(state);
        self.trusted_again(distrust, was_held.then_some(moved_ms), by);
    }

    /// The operator confirms the clock. Returns by how much it has moved, or `None` if no jump is held.
    pub fn accept(&self) -> Option<i64> {
        self.read();
        let mut state = self.0.state.lock();
        let (_, distrust) = state.distrust.filter(|_| state.is_held())?;
        let moved_ms = state.moved_ms();
        let (base_ms, _, wall_ms) = moment(self.0.clock.as_ref());
        state.trust(base_ms, wall_ms);
        drop(state);
        self.trusted_again(distrust, Some(moved_ms), By::Operator);
        Some(moved_ms)
    }

    fn trusted_again(&self, distrust: Distrust, accepted_ms: Option<i64>, by: By) {
        if let Some(moved_ms) = accepted_ms {
            tracing::warn!(
                moved_ms,
                by = by.label(),
                "wall clock jump accepted: tasks that are due by the new time will run"
            );
            self.0.metrics.accepted.inc(by.label());
        } else {
            tracing::info!("this node's clock is trusted again: resuming runs");
        }
        if distrust == Distrust::Jumped {
            self.0.corrections.send_modify(|corrections| *corrections += 1);
        }
    }

    /// Sets the peers whose clocks are wrong. This is measured by this node, because a node with a wrong clock cannot
    /// take part in gossip.
    pub fn found_wrong(&self, peers: BTreeSet<NodeId>) {
        let mut wrong = self.0.wrong.lock();
        let is_over = !wrong.is_subset(&peers);
        *wrong = peers;
        drop(wrong);
        if is_over {
            // This node may lead tasks whose first due time was computed by such a peer with its wrong clock.
            self.0.corrections.send_modify(|corrections| *corrections += 1);
        }
    }

    /// Whether a peer's clock is wrong.
    pub fn is_wrong(&self, peer: NodeId) -> bool {
        self.0.wrong.lock().contains(&peer)
    }

    fn read(&self) -> (u64, Duration, State) {
        let clock = self.0.clock.as_ref();
        let mut state = self.0.state.lock();
        let (mut base_ms, mut now, mut wall_ms) = moment(clock);
        if base_ms.abs_diff(state.base_ms) > JUMP_MS {
            // Read again, because this thread may have been paused between the two readings.
            (base_ms, now, wall_ms) = moment(clock);
        }
        state.note_reached(now);
        let moved_ms = base_ms - state.base_ms;
        if moved_ms.unsigned_abs() > JUMP_MS {
            if matches!(state.distrust, None | Some((_, Distrust::Unknown))) {
                state.known_ms = state.base_ms;
            } else if state.is_late_start {
                // The time of a late start was never trusted, so it must not outlive its correction.
                state.known_ms = base_ms;
            }
            state.base_ms = base_ms;
            state.distrust = Some((now, Distrust::Jumped));
            state.is_late_start = false;
            self.0.jumped.notify_one();
            tracing::warn!(
                moved_ms,
                is_large = state.is_held(),
                "wall clock jump detected: runs are held until peers confirm the time, the clock is set back, or the \
                 hold expires"
            );
        }
        (wall_ms, now, *state)
    }
}

/// Moves the expected difference a little towards the current one.
fn follow(state: &mut State) {
    let (low_ms, high_ms) = state.accepted_range_ms;
    let (step_ms, base_ms) = (state.base_ms - state.expected_ms, state.base_ms);
    state.expect(if high_ms - low_ms == 2 * signed(CLOCK_STEP_MS_MAX) {
        state.expected_ms + step_ms.clamp(-FOLLOWED_MS, FOLLOWED_MS)
    } else {
        // After a start, a range of a whole day was accepted, because the process may have been stopped for that long.
        // From now on the current time is expected.
        base_ms
    });
}

fn range_around(base_ms: i64) -> (i64, i64) {
    (base_ms - signed(CLOCK_STEP_MS_MAX), base_ms + signed(CLOCK_STEP_MS_MAX))
}

/// Converts any time, also a wrong one. Limited so that sums and differences cannot overflow.
fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX).min(i64::MAX / 4)
}

fn ms_of(since: Duration) -> i64 {
    signed(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Returns wall time minus monotonic time in milliseconds, the monotonic time, and the wall time.
fn moment(clock: &dyn Clock) -> (i64, Duration, u64) {
    let (now, wall_ms) = (clock.monotonic(), clock.wall_ms());
    // The test clock is compared with itself, so it never jumps.
    let now = clock.frozen().map_or(now, |_| Duration::from_millis(wall_ms));
    (signed(wall_ms) - ms_of(now), now, wall_ms)
}

/// Stores the highest trusted time regularly, until the future is dropped. Errors are only logged: with an older stored
/// time, the only effect is that a jump may be held without need.
pub async fn keep_trusted(trusted_clock: TrustedClock, kept: Arc<dyn TrustedTime>) {
    let (mut last_ms, log) = (None, LogLimit::default());
    loop {
        let highest_ms = trusted_clock.highest_ms();
        if last_ms != Some(highest_ms) && highest_ms > 0 {
            match kept.keep(highest_ms).await {
                Ok(()) => last_ms = Some(highest_ms),
                Err(error) => {
                    if let Some(unlogged) = log.line((), trusted_clock.0.clock.monotonic()) {
                        tracing::warn!(%error, unlogged, "cannot persist the trusted time; retrying");
                    }
                }
            }
        }
        tokio::time::sleep(KEEP_EVERY).await;
    }
}

#[cfg(test)]
mod tests;
