//! The details kept for a task's newest attempts in addition to their [`crate::task::AttemptRecord`]: the response or
//! error, and the reports of a long job.
//!
//! Each detail is stored in a separate replicated row, so that a task's state stays small. These types are stored, so
//! their encoding is frozen.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::task::fire::FireKey;
use crate::task::handling::BodyFault;
use xcron_types::id::TaskKey;
use xcron_types::text::last_line;

/// Identifies an attempt within its task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptKey {
    pub fire: FireKey,
    /// Number of the attempt, from 1.
    pub number: u16,
}

impl AttemptKey {
    /// The key of the row that stores this attempt's [`AttemptDetail`].
    pub fn row(self, task: TaskKey) -> AuxKey {
        let mut order = task.0.to_vec();
        postcard::to_extend(&self, &mut order).expect("plain structs encode into memory");
        AttemptDetail::key(order, task)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptDetail {
    pub captured: Option<Captured>,
    /// The report that ended the job, or its last heartbeat if it ended without one.
    pub report: Option<StoredReport>,
    /// A final report or a heartbeat that came after the job had its outcome.
    pub late_report: Option<StoredReport>,
}

impl AuxRow for AttemptDetail {
    const KIND: AuxKind = AuxKind::AttemptDetail;
}

impl AttemptDetail {
    /// The total size of the detail's texts in bytes, used to limit the size of a page of results.
    pub fn bytes(&self) -> usize {
        let captured = match &self.captured {
            Some(Captured::Response { body, .. }) => body.len(),
            Some(Captured::Error { message, .. }) => message.len(),
            None => 0,
        };
        let reports = self.report.iter().chain(&self.late_report);
        captured
            + reports
                .map(|report| report.message.len() + report.output.len())
                .sum::<usize>()
    }

    /// The text that says most about what happened: the job's message and last line of output, else the response, else the error.
    pub fn summary(&self) -> String {
        let reported = self
            .report
            .iter()
            .flat_map(|report| [&*report.message, last_line(&report.output)]);
        let reported: Vec<&str> = reported.filter(|text| !text.is_empty()).collect();
        match &self.captured {
            Some(Captured::Response { body, .. }) if reported.is_empty() => String::from_utf8_lossy(body).into_owned(),
            Some(Captured::Error { message, .. }) if reported.is_empty() => message.clone(),
            _ => reported.join("\n"),
        }
    }
}

/// The response to a callback request, or the error if there was none. Secrets are already redacted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Captured {
    Response {
        status: u16,
        content_type: Option<String>,
        /// The start of the body.
        body: Bytes,
        is_truncated: bool,
        /// Why the body did not meet `success_if`.
        rejection: Option<BodyFault>,
    },
    Error {
        /// A human-readable description of the error.
        message: String,
        /// The address that was tried, if the host name was resolved.
        address: Option<String>,
    },
}

/// A report of a long job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredReport {
    /// When the report arrived, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Whether the job succeeded. `None` for a heartbeat.
    pub has_succeeded: Option<bool>,
    /// The job's progress in millionths: 1,000,000 means complete.
    pub progress: Option<u32>,
    pub message: String,
    pub output: String,
}
