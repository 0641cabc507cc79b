//! Calls the handler for as many runs of a batch as can finish before xcron's request times out.

use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use http::StatusCode;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};

/// A run of a batch is started only if it is expected to finish within this fraction of the request's timeout.
const FINISH_BY_FRACTION: f64 = 0.8;
/// At this fraction of the request's timeout, the response is sent even if handlers are still running.
const RESPOND_BY_FRACTION: f64 = 0.9;
/// The longest timeout that a callback can have. Assumed if a request has no valid `xcron-timeout` header.
const TIMEOUT_MAX: Duration = Duration::from_mins(10);

/// The result of handling one run of a batch.
struct HandledRun {
    /// The run's position in the batch.
    index: usize,
    started_at: Instant,
    status: StatusCode,
}

/// Decides how much of a batch's work fits in before xcron's request times out.
struct TimeBudget {
    arrived_at: Instant,
    /// The request's timeout, or [`TIMEOUT_MAX`] if the request does not state one.
    timeout: Duration,
    is_timeout_stated: bool,
    /// How long the slowest of the finished runs took.
    slowest_run: Duration,
}

impl TimeBudget {
    /// Starts the budget of a request that has just arrived. `timeout_header` is its timeout in seconds.
    fn start(timeout_header: Option<&str>) -> Self {
        let stated_timeout = timeout_header.and_then(parse_seconds);
        Self {
            arrived_at: now(),
            timeout: stated_timeout.unwrap_or(TIMEOUT_MAX).min(TIMEOUT_MAX),
            is_timeout_stated: stated_timeout.is_some(),
            slowest_run: Duration::ZERO,
        }
    }

    /// Whether a run that starts now would finish in time, if it took as long as the slowest one so far.
    fn has_time_for_another_run(&self) -> bool {
        let elapsed = now() - self.arrived_at;
        elapsed + self.slowest_run < self.timeout.mul_f64(FINISH_BY_FRACTION)
    }

    /// Records that a run that began at `started_at` has just finished.
    fn record_finished_run(&mut self, started_at: Instant) {
        self.slowest_run = self.slowest_run.max(now() - started_at);
    }

    /// How long the response can still wait for running handlers. `None` means that it waits without a limit.
    fn time_until_response(&self) -> Option<Duration> {
        // Enforcing a limit needs Tokio's timer, which is unavailable if the application uses another executor.
        let has_limit = self.is_timeout_stated && Handle::try_current().is_ok();
        if !has_limit {
            return None;
        }

        let elapsed = now() - self.arrived_at;
        Some(self.timeout.mul_f64(RESPOND_BY_FRACTION).saturating_sub(elapsed))
    }
}

/// Handles the `runs` that xcron has sent in one request, up to `concurrency` at once. Returns for each run whether it
/// succeeded.
///
/// A run starts only if it is expected to finish within 80% of the request's timeout. At 90% this function returns,
/// and drops the handlers that are still running. Runs that have not finished count as failed.
pub(crate) async fn run<T, F: Future<Output = StatusCode>>(
    runs: Vec<T>,
    timeout_header: Option<&str>,
    concurrency: usize,
    start_handler: impl Fn(T) -> F,
) -> Vec<bool> {
    let mut budget = TimeBudget::start(timeout_header);
    let mut successes = vec![false; runs.len()];
    let mut waiting = runs.into_iter().enumerate();
    let mut running = FuturesUnordered::new();

    loop {
        // Start as many runs as the limits allow.
        while running.len() < concurrency
            && budget.has_time_for_another_run()
            && let Some((index, run)) = waiting.next()
        {
            let started_at = now();
            running.push(start_handler(run).map(move |status| HandledRun {
                index,
                started_at,
                status,
            }));
        }

        // Wait for one of them to finish.
        let next_handled = match budget.time_until_response() {
            Some(time_left) => timeout(time_left, running.next()).await.ok().flatten(),
            // There is no time limit if the request states no timeout, or if Tokio's timer is unavailable.
            None => running.next().await,
        };
        let Some(handled) = next_handled else {
            // Either the time is up, or no handler is running any more.
            return successes;
        };

        successes[handled.index] = handled.status == StatusCode::OK;
        budget.record_finished_run(handled.started_at);
    }
}

fn parse_seconds(text: &str) -> Option<Duration> {
    let seconds = text.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok()
}

#[expect(clippy::disallowed_methods, reason = "the SDK has only the real clock")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn take(seconds: u64) -> StatusCode {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        StatusCode::OK
    }

    #[tokio::test(start_paused = true)]
    async fn a_run_that_would_not_fit_is_not_started() {
        assert_eq!(run(vec![3, 3, 0], Some("10"), 1, take).await, [true, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_response_does_not_wait_for_a_run_that_hangs() {
        assert_eq!(run(vec![60, 3, 3], Some("10"), 2, take).await, [false, true, true]);
    }
}
