//! A result that all who ask within a short time share, so that its cost does not grow with their number.
//!
//! Nothing is computed while nobody asks. Used for the activity of the cluster and for the forecast.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::clock::Clock;

#[derive(Debug)]
pub struct Recent<T>(Mutex<Arc<OnceCell<Kept<T>>>>);

#[derive(Debug)]
struct Kept<T> {
    value: Arc<T>,
    /// By the monotonic clock.
    until: Duration,
}

impl<T> Default for Recent<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Recent<T> {
    /// The last result, or that of `make`, which also says how long to keep it. Only one `make` runs at a time; if its caller gives up,
    /// that of another one begins.
    pub async fn get(&self, clock: &dyn Clock, make: impl Future<Output = (T, Duration)>) -> Arc<T> {
        let cell = {
            let mut cell = self.0.lock();
            if cell.get().is_some_and(|kept| kept.until <= clock.monotonic()) {
                *cell = Arc::default();
            }
            cell.clone()
        };
        let made = async {
            let (value, keep) = make.await;
            Kept {
                value: Arc::new(value),
                until: clock.monotonic() + keep,
            }
        };
        cell.get_or_init(|| made).await.value.clone()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;
    use crate::clock::SystemClock;

    #[tokio::test]
    async fn callers_share_a_result_until_it_is_too_old() {
        let (recent, clock) = (Recent::default(), SystemClock::default());
        let get = |number: u32, keep| {
            recent.get(&clock, async move {
                tokio::task::yield_now().await;
                (number, keep)
            })
        };
        assert_eq!(
            get(0, Duration::from_hours(1)).now_or_never(),
            None,
            "this caller gives up"
        );
        let together = join_all((1..4).map(|number| get(number, Duration::ZERO))).await;
        assert_eq!(together, [1, 1, 1].map(Arc::new));
        assert_eq!(*get(4, Duration::from_hours(1)).await, 4);
        assert_eq!(*get(5, Duration::ZERO).await, 4);
    }
}
