//! Polls a connection again at once if it has woken itself.
//!
//! hyper passes a request's body through a channel whose two ends are in the same task, so every request with a body
//! wakes its own task. tokio takes that for a yield: it queues the task, and wakes another thread to look for work.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

/// After this many polls in a row, the connection lets the other tasks of its thread run.
const POLLS_MAX: usize = 2;

const IDLE: u8 = 0;
const POLLING: u8 = 1;
const WOKEN_WHILE_POLLING: u8 = 2;

#[derive(Debug, Default)]
struct WakeFilter {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for WakeFilter {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let noted = self
            .state
            .compare_exchange(POLLING, WOKEN_WHILE_POLLING, Ordering::SeqCst, Ordering::SeqCst);
        if noted == Err(IDLE) {
            self.task.wake();
        }
    }
}

/// Like `std::future::poll_fn`, but a wake-up during `poll` causes another call instead of waking the task.
pub(super) fn repolling<T>(mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>) -> impl Future<Output = T> {
    let filter = Arc::new(WakeFilter::default());
    let waker = Waker::from(filter.clone());

    std::future::poll_fn(move |task| {
        filter.task.register(task.waker());
        for _ in 0..POLLS_MAX {
            filter.state.store(POLLING, Ordering::SeqCst);
            let polled = poll(&mut Context::from_waker(&waker));
            let was_woken = filter.state.swap(IDLE, Ordering::SeqCst) == WOKEN_WHILE_POLLING;
            if polled.is_ready() || !was_woken {
                return polled;
            }
        }

        task.waker().wake_by_ref();
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[derive(Default)]
    struct WakeCount(AtomicU8);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Polls once a future that wakes itself in its first `self_wakes` calls, and never completes. Returns the number
    /// of calls, the future's waker, and the count of the task's wake-ups.
    fn poll_once(self_wakes: usize) -> (usize, Waker, Arc<WakeCount>) {
        let mut wakers = Vec::new();
        let task = Arc::new(WakeCount::default());
        let polled = pin!(repolling(|context| {
            if wakers.len() < self_wakes {
                context.waker().wake_by_ref();
            }
            wakers.push(context.waker().clone());
            Poll::<()>::Pending
        }))
        .poll(&mut Context::from_waker(&task.clone().into()));

        assert!(polled.is_pending());
        (wakers.len(), wakers.remove(0), task)
    }

    #[test]
    fn a_connection_that_wakes_itself_is_polled_again_without_waking_its_task() {
        let (calls, _, task) = poll_once(1);
        assert_eq!((calls, task.0.load(Ordering::SeqCst)), (2, 0));
    }

    #[test]
    fn a_connection_that_keeps_waking_itself_yields() {
        let (calls, _, task) = poll_once(usize::MAX);
        assert_eq!((calls, task.0.load(Ordering::SeqCst)), (POLLS_MAX, 1));
    }

    #[test]
    fn a_later_wake_up_reaches_the_task() {
        let (_, waker, task) = poll_once(1);
        waker.wake();
        assert_eq!(task.0.load(Ordering::SeqCst), 1);
    }
}
