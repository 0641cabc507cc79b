//! Runs expensive searches for a schedule's due times on a blocking thread, one at a time, alternating between
//! namespaces.
//!
//! A caller first tries its search inline with [`steps::quickly`], which is enough for nearly all schedules. So the
//! threads that serve the API, send heartbeats or start runs never search for long, and a namespace waits for at most
//! one search of each other namespace. See doc/design/schedules.md#search-budgets.
//!
//! Placeholders that count business days use the same budget and the same queue. Stored schedules are never refused:
//! they fall back to a day-by-day search.
//!
//! Known limits:
//!
//! - Only the first two due times of a new schedule are checked against the budget, or 51 with `jitter`. Imported
//!   schedules count as new; restored ones do not.
//! - Long searches can occupy one core, and a run that waits for a search keeps its permit.

use std::sync::Arc;
use std::time::Duration;

use crate::blocking::Blocking;
use crate::fair_queue::{FairPermit, FairQueue};
use xcron_schedule::steps;
use xcron_types::limits::SEARCH_WAIT_MS_MAX;

/// The name that an API error gives for the exceeded limit when a request has waited too long in the queue for schedule
/// searches.
pub const LIMIT: &str = "schedule_searches";
/// How long a request may wait in the search queue.
pub const WAIT_MAX: Duration = Duration::from_millis(SEARCH_WAIT_MS_MAX);

/// A node's queue for expensive schedule searches. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Searches(Arc<Queues>);

#[derive(Debug)]
struct Queues {
    blocking: Arc<dyn Blocking>,
    queue: FairQueue,
}

/// A permit to run one schedule search on the blocking thread.
#[derive(Debug)]
pub struct SearchTurn {
    blocking: Arc<dyn Blocking>,
    _permit: FairPermit,
}

impl Searches {
    pub fn new(blocking: Arc<dyn Blocking>) -> Self {
        Self(Arc::new(Queues {
            blocking,
            queue: FairQueue::new(1),
        }))
    }

    /// Waits for a permit to run one search for the namespace. Dropping the future cancels the wait.
    pub async fn turn(&self, namespace: &str) -> SearchTurn {
        SearchTurn {
            blocking: self.0.blocking.clone(),
            _permit: self.0.queue.acquire(namespace, 1).await,
        }
    }

    /// Like [`Self::turn`], but gives up and returns `None` after `wait`, because the request's client may have gone.
    pub async fn turn_within(&self, namespace: &str, wait: Duration) -> Option<SearchTurn> {
        tokio::time::timeout(wait, self.turn(namespace)).await.ok()
    }

    /// Runs `work(a, b)`, a search for a schedule's due times, to completion however long it takes.
    ///
    /// A short search runs on the calling thread. A long one moves to the node's one search thread, on which
    /// namespaces take turns. `namespace` is the one whose turn this search uses.
    ///
    /// The inputs are passed separately from `work`, so that they are cloned only for a long search.
    pub async fn patiently<A, B, T>(
        &self,
        namespace: &str,
        (a, b): (&A, &B),
        work: impl Fn(&A, &B) -> T + Send + 'static,
    ) -> T
    where
        A: Clone + Send + 'static,
        B: Clone + Send + 'static,
        T: Send + 'static,
    {
        // Try with a small budget of search steps first. The result is `None` if the search exceeds it.
        if let Some(result) = steps::quickly(|| work(a, b)) {
            return result;
        }

        // Queue for the search thread, and start again there without a budget.
        // This rare path is boxed, so that the caller's future stays small.
        Box::pin(async move {
            let a = a.clone();
            let b = b.clone();
            let permit = self.turn(namespace).await;
            permit.run(move || work(&a, &b)).await
        })
        .await
    }
}

impl SearchTurn {
    /// Runs the search on the blocking thread. The permit is held until the search ends, even if the future is dropped.
    pub async fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let blocking = self.blocking.clone();
        let search = move || {
            let _turn = self;
            work()
        };
        blocking.run(search).await
    }
}

#[cfg(any(test, feature = "testing"))]
impl Default for Searches {
    fn default() -> Self {
        let threads = crate::blocking::Threads::named("xcron-searches", 1);
        Self::new(Arc::new(threads.expect("a thread")))
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use futures_util::future::{join, join_all};

    use super::*;
    use xcron_schedule::Cron;
    use xcron_types::limits::QUICK_STEPS_MAX;

    #[tokio::test]
    async fn a_namespace_waits_for_one_search_of_another_and_not_for_all() {
        let (searches, order) = (Searches::default(), parking_lot::Mutex::new(Vec::new()));
        let running = searches.turn("other").await;
        let asking = ["a", "a", "a", "b", "b"].map(async |namespace| {
            let _turn = searches.turn(namespace).await;
            order.lock().push(namespace);
            tokio::task::yield_now().await;
        });
        join(join_all(asking), async { drop(running) }).await;
        assert_eq!(*order.lock(), ["a", "b", "a", "b", "a"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_has_waited_too_long_leaves_the_queue() {
        let searches = Searches::default();
        for (busy, is_served) in [(WAIT_MAX / 2, true), (WAIT_MAX * 2, false), (WAIT_MAX * 10, false)] {
            let running = searches.turn("a").await;
            let ending = async {
                tokio::time::sleep(busy).await;
                drop(running);
            };
            let (turn, ()) = join(searches.turn_within("b", WAIT_MAX), ending).await;
            assert_eq!(turn.is_some(), is_served, "{busy:?}");
        }
        let _turn = searches.turn("c").await;
    }

    #[tokio::test]
    async fn only_long_work_leaves_the_thread_of_its_caller() {
        let read = |lines: &u64, (): &()| {
            (0..*lines).for_each(|_| drop(Cron::parse("* * * * *", "UTC")));
            thread::current().id()
        };
        let most = QUICK_STEPS_MAX / steps::counted(|| read(&1, &())).1;
        for (lines, is_here) in [(most, true), (most + 1, false), (most * 10, false)] {
            let ran_on = Searches::default().patiently("a", (&lines, &()), read).await;
            assert_eq!(ran_on == thread::current().id(), is_here, "{lines}");
        }
    }
}
