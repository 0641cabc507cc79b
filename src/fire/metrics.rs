//! The metrics of the firing: lateness, attempts, their results, waiting fires, and outcomes.

use std::time::Duration;

use xcron_core::apply::Tally;
use xcron_runtime::metrics::buckets::{CALLBACK_SECONDS, LATENESS_SECONDS, WORK_SECONDS};
use xcron_runtime::metrics::{Counter, Counters, Gauge, Gauges, Histogram, Registry, SecondsGauge, declare};

declare! {
    /// The metrics of the firing.
    pub struct Metrics {
        /// Delay from a run's scheduled time to the start of its first attempt.
        lateness: Histogram = "fire_lateness_seconds", LATENESS_SECONDS;
        /// Callback requests started, including retries.
        attempts: Counter = "attempts";
        /// Callback requests completed, by response class.
        answers: Answers = "attempt_answers", "class";
        /// Callback requests without a 2xx response, by reason.
        failures: Counters = "attempt_failures", "reason";
        /// Callback requests deferred because this node ran out of a local resource, by resource.
        not_tried: Counters = "attempts_not_tried", "lacks";
        /// Time from the start of a callback request to its response or failure.
        callback: Histogram = "callback_duration_seconds", CALLBACK_SECONDS;
        /// Due runs waiting to start: those in memory, plus all in groups without a leader.
        overdue: Gauge = "fires_overdue";
        /// Age of the oldest due run without an outcome, in groups led by this node or without a leader, in
        /// seconds.
        behind: SecondsGauge = "fires_behind_seconds";
        /// Callback requests in progress.
        in_flight: Gauge = "fires_in_flight";
        /// Due runs that wait for a limit of their flow, their target or this node, or for a paused flow.
        queued: Gauge = "fires_queued";
        /// Runs that wait on this node for the limits or the pause of their flow.
        flow_waiting: Gauges = "flow_waiting", "flow";
        /// Callback requests in progress on this node, of the flows with limits.
        flow_in_flight: Gauges = "flow_in_flight", "flow";
        /// Replicas whose low-water mark hid due runs and was lowered on becoming leader. Each indicates a bug.
        low_water_healed: Counter = "low_water_healed";
        /// 1 while runs are held after a restore or recovery, or by a freeze, else 0.
        firing_held: Gauge = "firing_held";
        /// Unix time of the last completed cluster backup, or 0 if none is recorded.
        last_backup: Gauge = "last_backup_timestamp_seconds";
        /// Unix time up to which the continuous backup can be restored, or 0 without one. It is up to 25 seconds behind.
        continuous_backup: Gauge = "continuous_backup_timestamp_seconds";
        /// Targets of this node's tasks that its settings would refuse to call.
        targets_blocked: Gauge = "targets_blocked";
        /// Alert channels with a message that this node has failed to send and is retrying.
        alert_channels_failing: Gauge = "alert_channels_failing";
        /// Attempts to send an alert message, by result.
        alert_messages: Counters = "alert_messages", "result";

        /// Tasks with an upcoming run or retry.
        tasks_pending: Gauge = "tasks_pending";
        /// Tasks created.
        creates: Counter = "creates";
        /// Tasks replaced by clients.
        updates: Counter = "updates";
        /// Tasks deleted by clients.
        deletes: Counter = "deletes";
        /// Runs that reached a final outcome.
        outcomes: Outcomes = "outcomes", "verdict";
        /// Next run times that were corrected to match their schedules.
        dues_corrected: Counter = "dues_corrected";
        /// Tasks with failed runs that can be retried.
        tasks_failed: Gauge = "tasks_failed";
        /// Tasks that are due within the time in the label `within`. A node reads at most 8,192 timers for this count.
        due_soon: Gauges = "tasks_due_soon", "within";
        /// Unresponsive targets with queued or in-flight runs.
        breakers_open: Gauge = "breakers_open";
        /// Time to read the next part of a due index.
        refill: Histogram = "refill_duration_seconds", WORK_SECONDS;
        /// Increases about once a second while every group led by this node is polling for due tasks.
        rounds: Counter = "fire_rounds";
        /// Retries scheduled after an attempt.
        retries: Counter = "retries_scheduled";
        /// Runs that had to wait for a permit from their flow.
        throttled: Counter = "fires_throttled";
        /// Attempts deferred just before sending because they would have been early.
        early: Counter = "early_attempts_prevented";
        /// Claims and outcomes rejected because the leader had changed.
        stale: Counter = "stale_reports";
        /// Upcoming runs held in memory.
        window_entries: Gauge = "window_entries";
        /// Memory of the tasks that were read before their due time, or are kept until their outcome is recorded.
        prepared_bytes: Gauge = "prepared_bytes";
        /// Due tasks that had been read in advance.
        prepared: Counter = "fires_prepared";
        /// Outcomes of delivered runs that were held back during a burst, and are not recorded yet. A crash would repeat these runs.
        unrecorded: Gauge = "outcomes_unrecorded";
        /// Callback requests that carried a batch. The metrics of attempts count each of their runs.
        batches: Counter = "callback_batches";
        /// Flows whose target could not be reached before a due time in the last minute, and has not been reached since.
        unreachable: Gauge = "targets_unreachable";
        /// Times that a target could not be reached before a due time, by reason.
        preconnect_failures: Counters = "preconnect_failures", "reason";
        /// Paused tasks. The count is capped at a few thousand.
        tasks_paused: Gauge = "tasks_paused";
        /// Long jobs that are running, in groups led by this node.
        jobs_running: Gauge = "jobs_running";
        /// Periods that are failed or missed, in groups led by this node.
        periods_open: Gauge = "periods_open";
        /// Time since the oldest of these periods has ended, by its date in UTC.
        periods_oldest: Gauge = "periods_oldest_open_seconds";
        /// Runs and periods that are unfinished after their task's `overdue_after`, in groups led by this node.
        work_overdue: Gauge = "work_overdue";
        /// Long jobs that failed, timed out or lost their heartbeat, by reason.
        job_failures: Counters = "job_failures", "reason";
    }
}

impl Metrics {
    /// Counts an attempt (from 1) that started `lateness_ms` after its due time. Only first attempts have a lateness: a retry is
    /// late on purpose.
    pub fn attempted(&self, lateness_ms: u64, attempt: u16) {
        self.attempts.inc();
        if attempt == 1 {
            self.lateness.observe(Duration::from_millis(lateness_ms));
        }
    }

    /// Counts the changes of one applied batch.
    pub fn count(&self, tally: &Tally) {
        let Tally {
            created,
            deleted,
            delivered,
            failed,
            skipped_misfire,
            skipped_overlap,
            skipped_unknown,
            skipped_paused,
            skipped_asked,
            cancelled,
            updated,
            rescheduled,
        } = *tally;
        self.creates.add(created);
        self.updates.add(updated);
        self.deletes.add(deleted);
        self.dues_corrected.add(rescheduled);
        self.outcomes.delivered.add(delivered);
        self.outcomes.failed.add(failed);
        self.outcomes.skipped_misfire.add(skipped_misfire);
        self.outcomes.skipped_overlap.add(skipped_overlap);
        self.outcomes.skipped_unknown.add(skipped_unknown);
        self.outcomes.skipped_paused.add(skipped_paused);
        self.outcomes.skipped_asked.add(skipped_asked);
        self.outcomes.cancelled.add(cancelled);
    }
}

/// A counter for each verdict. All are visible from the start, and counting needs no lock.
#[derive(Debug)]
pub struct Outcomes {
    pub delivered: Counter,
    failed: Counter,
    skipped_misfire: Counter,
    skipped_overlap: Counter,
    skipped_unknown: Counter,
    skipped_paused: Counter,
    skipped_asked: Counter,
    cancelled: Counter,
}

impl Outcomes {
    fn register(registry: &mut Registry, name: &str, help: &str, label: &'static str) -> Self {
        let all = Counters::register(registry, name, help, label);
        Self {
            delivered: all.of("delivered"),
            failed: all.of("failed"),
            skipped_misfire: all.of("skipped_misfire"),
            skipped_overlap: all.of("skipped_overlap"),
            skipped_unknown: all.of("skipped_unknown"),
            skipped_paused: all.of("skipped_paused"),
            skipped_asked: all.of("skipped_asked"),
            cancelled: all.of("cancelled"),
        }
    }
}

/// A counter for each [`AnswerClass`]. All are visible from the start.
#[derive(Debug)]
pub struct Answers([Counter; AnswerClass::ALL.len()]);

impl Answers {
    fn register(registry: &mut Registry, name: &str, help: &str, label: &'static str) -> Self {
        let all = Counters::register(registry, name, help, label);
        Self(AnswerClass::ALL.map(|class| all.of(class.label())))
    }

    pub fn inc(&self, class: AnswerClass) {
        self.0[class as usize].inc();
    }
}

/// The result of one attempt; label `class` of `xcron_attempt_answers_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AnswerClass {
    Status2xx,
    Status3xx,
    Status4xx,
    Status5xx,
    Connect,
    /// No response in time.
    Timeout,
    /// The connection ended before the response.
    Reset,
    /// Anything else.
    Other,
}

impl AnswerClass {
    const ALL: [Self; 8] = [
        Self::Status2xx,
        Self::Status3xx,
        Self::Status4xx,
        Self::Status5xx,
        Self::Connect,
        Self::Timeout,
        Self::Reset,
        Self::Other,
    ];

    pub fn of_status(status: u16) -> Self {
        match status {
            200..=299 => Self::Status2xx,
            300..=399 => Self::Status3xx,
            400..=499 => Self::Status4xx,
            500..=599 => Self::Status5xx,
            _ => Self::Other,
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Status2xx => "2xx",
            Self::Status3xx => "3xx",
            Self::Status4xx => "4xx",
            Self::Status5xx => "5xx",
            Self::Connect => "connect",
            Self::Timeout => "timeout",
            Self::Reset => "reset",
            Self::Other => "other",
        }
    }
}
