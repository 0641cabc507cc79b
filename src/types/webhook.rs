//! The requests that xcron sends to a receiver: the callback, and the notification of its outcome.
//!
//! Both requests carry the headers that this module defines. [`signature`](crate::signature) describes how they are
//! signed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{RawJson, Timestamp};
pub use crate::task::ResultNotification;

/// One run in the body of a batch request, which is an array of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BatchedRun {
    /// Identifies the run, and is the same on every attempt. Deduplicate on it.
    pub id: String,
    /// The id of the task.
    pub task: String,
    /// The time the run was due.
    pub due: Timestamp,
    /// The number of the attempt, from 1.
    pub attempt: u16,
    /// A fencing token, which increases when another node takes over the task.
    pub generation: u64,
    /// The task's `callback.body`.
    pub body: RawJson,
}

/// The optional body of a successful response to a batch request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BatchReceipt {
    /// The `id`s of the runs to retry. All others are delivered. If an `id` is not in the request, all runs are retried.
    #[serde(default)]
    pub failed: Vec<String>,
}

macro_rules! headers {
    ($(#[$doc:meta])* $all:ident: $($constant:ident $name:literal $description:literal;)*) => {
        $(#[doc = $description] pub const $constant: &str = $name;)*

        $(#[$doc])*
        pub const $all: &[(&str, &str)] = &[$(($name, $description)),*];
    };
}

headers! {
    /// The names and descriptions of the request headers. All but [`SIGNATURE`] are always sent.
    REQUEST_HEADERS:
    ID "webhook-id" "Identifies the run, and is the same on every attempt. Deduplicate on it.";
    TIMESTAMP "webhook-timestamp" "The start of the attempt, in Unix seconds.";
    SIGNATURE "webhook-signature" "Standard Webhooks signatures, separated by spaces.";
    TASK_ID "xcron-task-id" "The id of the task.";
    NAMESPACE "xcron-namespace" "The namespace of the task.";
    DUE "xcron-due" "The time the run was due, in RFC 3339 and UTC.";
    TRIGGER "xcron-trigger" "What started the run: `schedule`, `manual`, `backfill`, `redrive` or `result`.";
    ATTEMPT "xcron-attempt" "The number of the attempt, from 1.";
    RUN "xcron-run" "The number of the due time, counting skipped ones. 0 for a run outside the schedule.";
    GENERATION "xcron-generation" "A fencing token, which increases when another node takes over the task.";
    TRACEPARENT "traceparent" "W3C trace context, with one trace per run and one span per attempt.";
}

headers! {
    /// The names and descriptions of the additional request headers of a callback with `completion`.
    JOB_HEADERS:
    REPORT_URL "xcron-report-url" "Where to POST the job's heartbeats and outcome. It needs no token, so keep it secret.";
    REPORT_ORIGINS "xcron-report-origins" "All origins that accept the path of the report URL, separated by commas.";
    JOB_TIMEOUT "xcron-job-timeout" "`completion.timeout` in seconds, rounded up.";
    JOB_HEARTBEAT "xcron-job-heartbeat" "`completion.heartbeat` in seconds, rounded down, if the task has one.";
}

headers! {
    /// The name and description of the additional request header of a task with `period`.
    PERIOD_HEADERS:
    PERIOD "xcron-period" "The label of the run's period, such as `2027-03-02`. Only for a task with `period`.";
}

headers! {
    /// The names and descriptions of the request headers of a batch. Such a request has its own [`ID`], and lacks the headers
    /// that describe one run.
    BATCH_HEADERS:
    BATCH "xcron-batch" "The number of runs in the body.";
    TIMEOUT "xcron-timeout" "The seconds that are left for the response, such as `9.998`.";
}

headers! {
    /// The name and description of the additional request header after a restore.
    RESTORE_HEADERS:
    RESTORED_FROM "xcron-restored-from" "The time of the backup, if the run may have been done or deleted since.";
}

/// The header that marks a test call, with the value `true`. Real runs never have it.
pub const TEST: &str = "xcron-test";

/// The prefix of a test call's [`ID`]. Unlike the [`TEST`] header, the id is covered by the signature.
pub const TEST_ID_PREFIX: &str = "7e577e577e577e57";

headers! {
    /// The names and descriptions of the response headers with which a receiver controls xcron.
    RESPONSE_HEADERS:
    STOP "xcron-stop" "With `true`, the task ends after this attempt.";
    DELIVERY "webhook-delivery" "With `abort-message`, this run is not retried.";
    BUSY "xcron-busy" "With `true` and the status 429, nothing was done: a timer is sent again without using up an attempt.";
    CAPTURE "xcron-capture" "With `true`, even a successful response is kept with the run, unless `capture` is `never`.";
    HANDLER_MS "xcron-handler-ms" "The milliseconds that an SDK spent on a transactional timer. A much slower response shows a queue.";
    BATCH_MAX "xcron-batch-max" "How many transactional timers of a backlog an SDK offers to take in one request.";
}
