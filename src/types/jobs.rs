//! Types for long jobs, which are runs whose receiver responds with 202 and reports the outcome later: the receiver's
//! reports, and the request that cancels a run.
//!
//! A callback with `completion` carries a report URL ([`crate::webhook::REPORT_URL`]). Its path is [`REPORTS_PATH`], the run's
//! `webhook-id`, a dot, and an opaque signed part.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::limits::JOB_MESSAGE_BYTES_MAX;
use crate::named_enum;

/// The start of the path of every report URL.
pub const REPORTS_PATH: &str = "/v1/reports/";

named_enum! {
    /// `running`: a heartbeat. `succeeded` and `failed`: the outcome of the job.
    pub enum ReportStatus {
        /// The job is still running.
        Running = "running",
        /// The job has succeeded.
        Succeeded = "succeeded",
        /// The job has failed.
        Failed = "failed",
    }
}

/// A heartbeat of a long job, or its outcome.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReportRequest {
    /// Whether the job is running, has succeeded or has failed.
    pub status: ReportStatus,
    /// How much of the job is done, from 0 to 1. If omitted, the last value stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1))]
    pub progress: Option<f64>,
    /// A human-readable status, of at most 1 KiB. If a heartbeat omits it, the previous message stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = JOB_MESSAGE_BYTES_MAX))]
    pub message: Option<String>,
    /// The job's output, of which the last 16 KiB are kept. The output of a heartbeat is shown while the job runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// A random id that a worker sends in all reports of one execution. The first worker to send an id wins the claim
    /// and may run the job; all others are told to cancel.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern("^[A-Za-z0-9_-]{1,64}$"))]
    pub claimant: Option<String>,
    /// With `failed`: some or all of the work may be done, so the job is not rerun automatically.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_doubt: Option<bool>,
}

impl ReportRequest {
    /// A report with nothing but its status.
    pub fn new(status: ReportStatus) -> Self {
        Self {
            status,
            progress: None,
            message: None,
            output: None,
            claimant: None,
            in_doubt: None,
        }
    }
}

/// The response to a report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ReportResponse {
    /// The job should stop, or not start: its run was cancelled, has exceeded its timeout, or belongs to another claimant.
    pub cancel: bool,
    /// The job had already ended in another way, which this report does not change. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub late: bool,
    /// A fencing token for the winner of a claim. It rises with each claim of the task, also after a restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
}

impl ReportResponse {
    /// A response without a fencing token.
    pub const fn new(cancel: bool, late: bool) -> Self {
        Self {
            cancel,
            late,
            fence: None,
        }
    }

    /// Sets [`fence`](Self::fence).
    #[must_use]
    pub const fn with_fence(mut self, fence: Option<u64>) -> Self {
        self.fence = fence;
        self
    }
}

/// Cancels runs of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct CancelRunRequest {
    /// The `webhook-id` of the run. By default, every run that is running or waiting for a retry is cancelled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fire_id: Option<String>,
}
