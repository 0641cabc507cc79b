//! A clock that stands still while a test prepares a task, so that a slow machine cannot make the task due too soon.

use super::*;

/// The machine's clocks, minus the time for which they were stopped.
#[derive(Debug, Default)]
pub(super) struct StoppableClock {
    system: SystemClock,
    /// The wall time and the monotonic time that are shown while the clock is stopped.
    stopped_at: Mutex<Option<(u64, Duration)>>,
    lost_ms: AtomicU64,
}

impl StoppableClock {
    pub(super) fn stop(&self) {
        let mut stopped_at = self.stopped_at.lock();
        *stopped_at = Some(self.running());
    }

    pub(super) fn resume(&self) {
        let mut stopped_at = self.stopped_at.lock();
        let (_, since) = stopped_at.take().expect("the clock is stopped");
        let lost = self.running().1.saturating_sub(since);
        self.lost_ms
            .fetch_add(lost.as_millis().try_into().expect("a short time"), Ordering::SeqCst);
    }

    fn running(&self) -> (u64, Duration) {
        let lost_ms = self.lost_ms.load(Ordering::SeqCst);
        (
            self.system.wall_ms() - lost_ms,
            self.system.monotonic().saturating_sub(Duration::from_millis(lost_ms)),
        )
    }

    fn now(&self) -> (u64, Duration) {
        self.stopped_at.lock().unwrap_or_else(|| self.running())
    }
}

impl Clock for StoppableClock {
    fn wall_ms(&self) -> u64 {
        self.now().0
    }

    fn monotonic(&self) -> Duration {
        self.now().1
    }
}
