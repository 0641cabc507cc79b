//! The output of long jobs while they run.
//!
//! A job posts the end of its output to its report URL with [`OUTPUT_PATH`] appended. Each update replaces the
//! previous one, so a lost or repeated update does no harm.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;

mod text;

pub use text::{CUT_MARK, plain_text, tail};

/// The suffix that a job appends to its report URL to send an [`OutputUpdate`].
pub const OUTPUT_PATH: &str = "/output";

/// The latest output of a running job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct OutputUpdate {
    /// The end of the job's output, of which the last 16 KiB are kept. Replaces the previous update.
    pub output: String,
    /// How many line feeds the job has written since it started, including those in `output`. Readers use the count
    /// to tell which lines are new.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lines: Option<u64>,
    /// The id with which the job was claimed. Output from any other claimant is ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern("^[A-Za-z0-9_-]{1,64}$"))]
    pub claimant: Option<String>,
}

impl OutputUpdate {
    /// An update without a line count or a claimant.
    pub fn new(output: impl Into<String>) -> Self {
        Self {
            output: output.into(),
            ..Self::default()
        }
    }
}

/// The response to an update of a job's output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OutputReceipt {
    /// Whether readers can see the output. False if the job is not running, or belongs to another claimant.
    pub kept: bool,
}

/// The running jobs of a task, with their output.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LiveOutputList {
    /// Up to 32 running jobs, oldest first.
    pub jobs: Vec<LiveOutput>,
}

/// The output of one running job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LiveOutput {
    /// The `webhook-id` of the run.
    pub fire_id: String,
    /// The number of the attempt that started the job.
    pub attempt: u16,
    /// The end of the output, without secrets and colour codes. Null if the task's current leader has received none.
    pub output: Option<String>,
    /// How many line feeds the job had written up to the end of `output`. Null if the job did not say.
    pub lines: Option<u64>,
    /// When `output` was received.
    pub received_at: Option<Timestamp>,
}
