//! Tells whether every thread of the API is busy, so that other code can trade a short wait for less CPU time.
//!
//! While requests queue for a thread anyway, the log collects larger batches (`storage/wal/run.rs`), and requests take
//! their steps together. While a thread is idle, nothing waits. See doc/design/replication.md#writes-under-load.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Counts the threads of an async runtime that have work. The default has no threads, and is never saturated.
#[derive(Debug, Default)]
pub struct BusyThreads {
    count: usize,
    busy: AtomicUsize,
    /// Keeps a notification from falling between a waiter's check and its sleep.
    waiting: Mutex<()>,
    relieved: Condvar,
}

impl BusyThreads {
    /// For a runtime that is about to start `count` threads. A thread is busy until it first goes idle.
    pub fn starting(count: usize) -> Self {
        Self {
            count,
            busy: AtomicUsize::new(count),
            ..Self::default()
        }
    }

    pub fn note_busy(&self) {
        self.busy.fetch_add(1, Ordering::SeqCst);
    }

    pub fn note_idle(&self) {
        let busy_before = self.busy.fetch_sub(1, Ordering::SeqCst);
        if busy_before == self.count {
            drop(self.waiting.lock());
            self.relieved.notify_all();
        }
    }

    fn is_saturated(&self) -> bool {
        self.count > 0 && self.busy.load(Ordering::SeqCst) == self.count
    }

    /// Blocks until a thread is idle, but for at most `limit`.
    pub fn wait_while_saturated(&self, limit: Duration) {
        let mut waiting = self.waiting.lock();
        if self.is_saturated() {
            self.relieved.wait_for(&mut waiting, limit);
        }
    }

    /// Under saturation, lets the thread's other requests reach the same step.
    ///
    /// The code of a whole write does not fit into the processor's caches, so a step is much faster if it runs several
    /// times in a row.
    pub async fn keep_in_step(&self) {
        if self.is_saturated() {
            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use futures_util::FutureExt;

    use super::*;

    const FOREVER: Duration = Duration::from_secs(3_600);
    const PATIENCE: Duration = Duration::from_secs(60);

    /// Starts a wait on another thread. The receiver gets a value when it ends.
    fn start_waiting(threads: &Arc<BusyThreads>, limit: Duration) -> mpsc::Receiver<()> {
        let threads = threads.clone();
        let (end, ended) = mpsc::channel();
        std::thread::spawn(move || {
            threads.wait_while_saturated(limit);
            end.send(())
        });
        ended
    }

    #[test]
    fn a_wait_lasts_until_one_thread_is_idle() {
        let threads = Arc::new(BusyThreads::starting(16));
        let ended = start_waiting(&threads, FOREVER);
        assert!(ended.recv_timeout(Duration::from_millis(50)).is_err());

        threads.note_idle();

        assert_eq!(ended.recv_timeout(PATIENCE), Ok(()));
    }

    #[test]
    fn a_wait_ends_at_its_limit_while_all_threads_stay_busy() {
        let threads = Arc::new(BusyThreads::starting(2));
        let ended = start_waiting(&threads, Duration::from_millis(1));
        assert_eq!(ended.recv_timeout(PATIENCE), Ok(()));
    }

    #[test]
    fn nothing_waits_without_threads() {
        let ended = start_waiting(&Arc::default(), FOREVER);
        assert_eq!(ended.recv_timeout(PATIENCE), Ok(()));
    }

    #[tokio::test]
    async fn a_request_yields_only_while_all_threads_are_busy() {
        let threads = BusyThreads::starting(2);
        threads.note_idle();
        assert_eq!(threads.keep_in_step().now_or_never(), Some(()));

        threads.note_busy();
        assert_eq!(threads.keep_in_step().now_or_never(), None);
    }
}
