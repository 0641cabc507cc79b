//! The only clock. All code that needs the time gets a [`Clock`]; no other code reads the clocks of the machine.
//!
//! Wall time decides when a task is due. Monotonic time is used for leases and durations. It continues while the
//! machine is suspended, so that a lease from before a suspension is not valid afterwards.
//! Sleeps use tokio's clock: they only decide when to check again, never whether a task is due.

use std::fmt::Debug;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

/// The system's monotonic clock that keeps counting while the machine sleeps.
#[cfg(not(target_os = "macos"))]
const SINCE_BOOT: ClockId = ClockId::Boottime;
/// On macOS, unlike Linux, `CLOCK_MONOTONIC` keeps counting while the machine sleeps.
#[cfg(target_os = "macos")]
const SINCE_BOOT: ClockId = ClockId::Monotonic;

/// Source of wall and monotonic time.
pub trait Clock: Debug + Send + Sync + 'static {
    /// Milliseconds since the Unix epoch, rounded down, so that no task fires early.
    fn wall_ms(&self) -> u64;
    /// Time since a fixed but arbitrary point. It never goes back, and it continues while the machine is suspended.
    fn monotonic(&self) -> Duration;

    /// The monotonic time in milliseconds, for durations that must not depend on the wall clock.
    fn monotonic_ms(&self) -> u64 {
        u64::try_from(self.monotonic().as_millis()).unwrap_or(u64::MAX)
    }

    /// Itself, if it is the test clock.
    fn frozen(&self) -> Option<&FrozenClock> {
        None
    }

    /// The wall time for what cannot be taken back, such as the end of a pause. It stands still while a jump of the clock
    /// is not accepted.
    fn last_trusted_ms(&self) -> u64 {
        self.wall_ms()
    }

    /// The wall time for what others check by their own clocks: signatures, tokens and certificates.
    fn real_ms(&self) -> u64 {
        self.frozen()
            .map_or_else(|| self.wall_ms(), |frozen| frozen.machine.wall_ms())
    }
}

/// The machine's clocks.
#[derive(Debug)]
pub struct SystemClock {
    start: Duration,
}

impl Default for SystemClock {
    fn default() -> Self {
        Self { start: boottime() }
    }
}

/// Time since the machine was started, including suspensions.
fn boottime() -> Duration {
    let now = clock_gettime(SINCE_BOOT);
    Duration::new(
        u64::try_from(now.tv_sec).unwrap_or(0),
        u32::try_from(now.tv_nsec).unwrap_or(0),
    )
}

impl Clock for SystemClock {
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the one place that reads the machine's clocks"
    )]
    fn wall_ms(&self) -> u64 {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
    }

    fn monotonic(&self) -> Duration {
        boottime().saturating_sub(self.start)
    }
}

/// The test clock. Its wall time stands still until it is advanced; its monotonic time is the machine's.
#[derive(Debug)]
pub struct FrozenClock {
    wall_ms: AtomicU64,
    machine: SystemClock,
}

impl FrozenClock {
    pub fn at(wall_ms: u64) -> Self {
        Self {
            wall_ms: wall_ms.into(),
            machine: SystemClock::default(),
        }
    }

    /// It never goes back.
    pub fn advance_to(&self, wall_ms: u64) {
        self.wall_ms.fetch_max(wall_ms, Ordering::SeqCst);
    }
}

impl Clock for FrozenClock {
    fn wall_ms(&self) -> u64 {
        self.wall_ms.load(Ordering::SeqCst)
    }

    fn monotonic(&self) -> Duration {
        self.machine.monotonic()
    }

    fn frozen(&self) -> Option<&FrozenClock> {
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn monotonic_time_advances() {
        let clock = SystemClock::default();
        let before = clock.monotonic();
        std::thread::sleep(Duration::from_millis(20));
        assert!(clock.monotonic() >= before + Duration::from_millis(20));
    }
}
