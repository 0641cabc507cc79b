//! The timing of a run: its time limit, its heartbeats, and the delays between retries of its reports.

use std::time::Duration;

use tokio::time::{Sleep, sleep};

use xcron_types::limits::DECLARED_HEARTBEAT_MS;

const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(300);
/// Longest interval between heartbeats. Heartbeats are sent even if the task does not require them, because the worker
/// learns of a cancellation from their responses.
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Interval for reading the progress file, and for retrying a failed heartbeat.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Shortest pause between two checks whether a heartbeat is due. Must be well below `HEARTBEAT_INTERVAL_MIN`.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const BACKOFF_INITIAL: Duration = Duration::from_millis(250);
/// Longest delay between retries of a claim or of a final report. Keep it below five seconds, because a newly elected
/// leader in the xcron cluster relies on a retry arriving within that time.
const BACKOFF_MAX: Duration = Duration::from_secs(4);
/// The worker terminates a command this long after the task's timeout, so that xcron times out first and records
/// `job_timeout`.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);
/// Covers the time between a worker's last heartbeat and its crash, and the end of a killed command.
const KILL_MARGIN: Duration = Duration::from_secs(30);

/// A time limit of a run. The order of the fields makes the limit that expires first the smaller one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TimeLimit {
    pub(crate) enforced: Duration,
    /// The value that the user has set, which the report quotes.
    pub(crate) configured: Duration,
}

impl TimeLimit {
    pub(crate) fn new(configured: Duration) -> Self {
        Self::extended_by(configured, Duration::ZERO)
    }

    /// Returns the time limit of a command. Both the job in the worker's file and the task in xcron can set a timeout,
    /// and the shorter one applies.
    pub(crate) fn shorter_of(job_timeout: Option<Duration>, task_timeout: Option<Duration>) -> Self {
        let job_limit = Self::new(job_timeout.unwrap_or(Duration::MAX));
        match task_timeout {
            // The margin lets xcron time out first, so that it records the failure as a timeout.
            Some(task_timeout) => job_limit.min(Self::extended_by(task_timeout, TIMEOUT_MARGIN)),
            None => job_limit,
        }
    }

    fn extended_by(configured: Duration, margin: Duration) -> Self {
        Self {
            enforced: configured + margin,
            configured,
        }
    }
}

/// Exponential backoff between the tries of a request to xcron.
pub(crate) struct Backoff {
    delay: Duration,
}

impl Backoff {
    pub(crate) fn new() -> Self {
        Self { delay: BACKOFF_INITIAL }
    }

    /// Starts the timer for the next try. Call this before a request, so that its duration counts towards the delay.
    pub(crate) fn start_timer(&self) -> Sleep {
        sleep(self.delay)
    }

    pub(crate) fn is_first_try(&self) -> bool {
        self.delay == BACKOFF_INITIAL
    }

    pub(crate) fn increase(&mut self) {
        self.delay = (self.delay * 2).min(BACKOFF_MAX);
    }
}

/// Chooses the time between heartbeats. `silence_limit` is how long the task lets xcron wait for a heartbeat, if it
/// requires any.
pub(crate) fn heartbeat_interval(silence_limit: Option<Duration>) -> Duration {
    match silence_limit {
        // Send three heartbeats within the limit, so that a lost one does not fail the run.
        Some(limit) => (limit / 3).clamp(HEARTBEAT_INTERVAL_MIN, HEARTBEAT_INTERVAL_MAX),
        None => HEARTBEAT_INTERVAL_MAX,
    }
}

/// The silence after which xcron should count a run as dead. By then, the guard of a crashed worker has ended the
/// command, so that another worker can start the next run.
pub(crate) fn declared_heartbeat(kill_after: Duration) -> Duration {
    Duration::from_millis(DECLARED_HEARTBEAT_MS).max(kill_after.saturating_add(KILL_MARGIN))
}

/// Decides when a run's next heartbeat is due. All points in time are readings of the monotonic clock.
pub(crate) struct HeartbeatSchedule {
    interval: Duration,
    next_due: Duration,
    is_failing: bool,
}

impl HeartbeatSchedule {
    pub(crate) fn new(interval: Duration) -> Self {
        Self {
            interval,
            next_due: Duration::ZERO,
            is_failing: false,
        }
    }

    /// The delay before the first heartbeat. xcron would not store one that arrives right after the run has started.
    pub(crate) fn initial_delay(&self) -> Duration {
        self.interval.min(POLL_INTERVAL)
    }

    pub(crate) fn is_due(&self, now: Duration) -> bool {
        now >= self.next_due
    }

    pub(crate) fn make_due_now(&mut self) {
        self.next_due = Duration::ZERO;
    }

    /// Whether the last recorded heartbeat has failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// Schedules the next heartbeat one interval after a successful one.
    pub(crate) fn record_success(&mut self, sent_at: Duration) {
        self.is_failing = false;
        self.next_due = sent_at + self.interval;
    }

    /// Schedules an early retry of a failed heartbeat.
    pub(crate) fn record_failure(&mut self, sent_at: Duration) {
        self.is_failing = true;
        self.next_due = sent_at + self.interval.min(POLL_INTERVAL);
    }

    /// Returns how long to sleep before checking again whether a heartbeat is needed. The upper bound lets the caller
    /// notice new progress soon, and the lower bound prevents a busy loop.
    pub(crate) fn time_to_next_check(&self, now: Duration) -> Duration {
        let until_due = self.next_due.saturating_sub(now);
        until_due.clamp(POLL_INTERVAL_MIN, POLL_INTERVAL)
    }
}
