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
/// The longest timeout that a callback can have. Assumed when an older node sends no `xcron-timeout` header.
const TIMEOUT_MAX: Duration = Duration::from_mins(10);

/// The result of handling one run of a batch.
struct HandledRun {
    /// The run's position in the batch.
    index: usize,
    started_at: Instant,
    status: StatusCode,
}

/// Handles up to `concurrency` runs at once, and returns for each run whether it succeeded.
///
/// A run starts only if it is expected to finish within 80% of the request's timeout. At 90% this function returns,
/// and drops the handlers that are still running. Runs that have not finished count as failed.
pub(crate) async fn run<T, F: Future<Output = StatusCode>>(
    runs: Vec<T>,
    timeout_header: Option<&str>,
    concurrency: usize,
    start_handler: impl Fn(T) -> F,
) -> Vec<bool> {
    let request_timeout = timeout_header.and_then(parse_seconds);
    let time_limit = request_timeout.unwrap_or(TIMEOUT_MAX).min(TIMEOUT_MAX);
    let arrived_at = now();

    let mut successes = vec![false; runs.len()];
    let mut waiting = runs.into_iter().enumerate();
    let mut running = FuturesUnordered::new();
    let mut slowest = Duration::ZERO;

    loop {
        let started_at = now();
        let elapsed = started_at - arrived_at;

        // Expect the next run to take as long as the slowest one so far.
        let would_finish_in_time = elapsed + slowest < time_limit.mul_f64(FINISH_BY_FRACTION);
        if running.len() < concurrency
            && would_finish_in_time
            && let Some((index, run)) = waiting.next()
        {
            running.push(start_handler(run).map(move |status| HandledRun {
                index,
                started_at,
                status,
            }));
            continue;
        }

        // Tokio's timer needs a Tokio runtime. If the application uses another executor, wait without a deadline.
        let has_deadline = request_timeout.is_some() && Handle::try_current().is_ok();
        let next_handled = if has_deadline {
            let time_left = time_limit.mul_f64(RESPOND_BY_FRACTION).saturating_sub(elapsed);
            match timeout(time_left, running.next()).await {
                Ok(next_handled) => next_handled,
                Err(_timed_out) => return successes,
            }
        } else {
            running.next().await
        };

        let Some(handled) = next_handled else {
            // No handler is running, and no further one can be started.
            return successes;
        };
        successes[handled.index] = handled.status == StatusCode::OK;
        slowest = slowest.max(now() - handled.started_at);
    }
}

fn parse_seconds(text: &str) -> Option<Duration> {
    let seconds = text.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok()
}

#[expect(clippy::disallowed_methods, reason = "a receiver has only the real clock")]
fn now() -> Instant {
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
