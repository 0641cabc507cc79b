//! The operations on long jobs.

use http::Method;

use crate::client::{Client, segment};
use crate::request::Request;
use crate::sender::Repeat;
use xcron_types::job_output::{LiveOutputList, OUTPUT_PATH, OutputReceipt, OutputUpdate};
use xcron_types::jobs::{CancelRunRequest, REPORTS_PATH, ReportRequest, ReportResponse};
use xcron_types::v1::TaskRevision;

/// Requests about long jobs: runs whose receiver responds with 202 and reports the outcome later.
impl Client {
    /// Cancels the runs of a task that are running or waiting for a retry, or the one that `cancel` names. The schedule continues.
    pub fn cancel_run(&self, id: &str, cancel: &CancelRunRequest) -> Request<TaskRevision> {
        let path = format!("/v1/tasks/{}/cancel-run", segment(id));
        self.scoped(Method::POST, &path).body(cancel).repeat(Repeat::WithKey)
    }

    /// Sends a heartbeat of a job, or its outcome. `token` is the last part of the path in the callback's `xcron-report-url`. The client
    /// needs no API token for it.
    pub fn report_job(&self, token: &str, report: &ReportRequest) -> Request<ReportResponse> {
        let path = format!("{REPORTS_PATH}{}", segment(token));
        self.request(Method::POST, &path).body(report).repeat(Repeat::Always)
    }

    /// Replaces the output that is shown for a running job. `token` is as for [`Self::report_job`].
    pub fn send_job_output(&self, token: &str, update: &OutputUpdate) -> Request<OutputReceipt> {
        let path = format!("{REPORTS_PATH}{}{OUTPUT_PATH}", segment(token));
        self.request(Method::POST, &path).body(update).repeat(Repeat::Always)
    }

    /// Reads the latest output of a task's running jobs. Requires the scope `write`.
    pub fn get_live_output(&self, id: &str) -> Request<LiveOutputList> {
        self.scoped(Method::GET, &format!("/v1/tasks/{}/output", segment(id)))
    }
}
