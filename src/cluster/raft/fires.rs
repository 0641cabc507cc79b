//! The fires of a group that this node is attempting or recording. A leader that stops or gives up its leadership waits for them,
//! because the next leader would have to repeat a callback, or could never learn the outcome of an at-most-once one. `transfer.rs`
//! has the rules.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;

use tokio::sync::watch;

/// The running fires or claims of a group, numbered in the order of their beginning.
#[derive(Clone, Default)]
pub(super) struct Running(Arc<watch::Sender<Numbers>>);

#[derive(Default)]
struct Numbers {
    next: u64,
    running: BTreeSet<u64>,
    /// Nothing new may begin.
    is_closed: bool,
}

/// Counts a fire as running until it is dropped.
pub struct FireGuard(Running, u64);

impl Drop for FireGuard {
    fn drop(&mut self) {
        self.0.0.send_if_modified(|numbers| {
            // Those who wait are waiting for the oldest one.
            let is_oldest = numbers.running.first() == Some(&self.1);
            numbers.running.remove(&self.1);
            is_oldest && self.0.0.receiver_count() > 0
        });
    }
}

impl Running {
    /// `None` after [`Self::close`].
    pub(super) fn begin(&self) -> Option<FireGuard> {
        let mut begun = None;
        self.0.send_if_modified(|numbers| {
            if !numbers.is_closed {
                begun = Some(numbers.next);
                numbers.running.insert(numbers.next);
                numbers.next += 1;
            }
            false
        });
        begun.map(|number| FireGuard(self.clone(), number))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.borrow().running.is_empty()
    }

    /// From now on, nothing new begins.
    pub(super) fn close(&self) {
        self.0.send_modify(|numbers| numbers.is_closed = true);
    }

    /// Completes when nothing is running.
    pub(super) async fn none(&self) {
        self.wait_for(|numbers| numbers.running.is_empty()).await;
    }

    /// Completes when everything has ended that was running at this call. Newer ones may run.
    pub(super) fn settled(&self) -> impl Future<Output = ()> {
        let end = self.0.borrow().next;
        self.wait_for(move |numbers| numbers.running.first().is_none_or(|oldest| *oldest >= end))
    }

    async fn wait_for(&self, is_reached: impl FnMut(&Numbers) -> bool) {
        // The sender lives as long as this value.
        drop(self.0.subscribe().wait_for(is_reached).await);
    }
}
