//! What clients, receivers and channels have seen of runs: reports of jobs, outcomes, the winners of deletes, and alert messages.

use xcron_core::features::alerts::message::AlertMessage;

/// The label that the alert rules match.
pub const WATCHED: (&str, &str) = ("alerts", "on");
/// The flow of some long jobs.
pub const JOB_FLOW: &str = "jobs";
/// Its `concurrency`.
pub const JOB_FLOW_CONCURRENCY: usize = 2;

/// `callback.completion`, which makes a task's runs long jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Completion {
    /// `timeout`, in seconds.
    pub timeout_secs: u64,
    /// `heartbeat`, in seconds.
    pub heartbeat_secs: Option<u64>,
    /// `rerun`.
    pub may_rerun: bool,
}

impl Completion {
    /// The shortest time after which a silent job fails, in microseconds.
    pub fn patience_us(self) -> u64 {
        self.heartbeat_secs.unwrap_or(u64::MAX).min(self.timeout_secs) * 1_000_000
    }
}

/// The `status` of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// A heartbeat.
    Running,
    /// The job has succeeded.
    Succeeded,
    /// The job has failed.
    Failed,
}

impl Status {
    /// Its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
        }
    }
}

/// The response to a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receipt {
    /// It counts.
    Taken,
    /// The job had ended in another way.
    Late,
    /// A success that asks the job to stop.
    Cancel,
    /// It has changed nothing.
    Refused,
    /// No response, or an unclear one: it may have been stored, or may be stored later.
    Unknown,
}

/// One report of a job.
#[derive(Clone, Debug)]
pub struct Report {
    /// The index of the attempt whose URL it was sent to.
    pub attempt: usize,
    /// Number of the node.
    pub node: usize,
    /// What it said.
    pub status: Status,
    /// Time at which it was sent.
    pub from_us: u64,
    /// Time of the response or the timeout. `u64::MAX` before that.
    pub to_us: u64,
    /// The response.
    pub receipt: Receipt,
}

/// An outcome, as a task's history shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownRun {
    /// The task.
    pub task: String,
    /// `webhook-id`.
    pub fire_id: String,
    /// Whether it is the outcome of a redrive.
    pub is_redrive: bool,
    /// The name of the verdict.
    pub verdict: String,
    /// The name of the reason.
    pub reason: String,
    /// When it became final, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// `fired` in the response to a delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fired {
    /// No request has left, and none will.
    No,
    /// A response was recorded.
    Yes,
    /// Neither is proved.
    Maybe,
}

/// An acknowledged delete, and who has won.
#[derive(Clone, Debug)]
pub struct Deletion {
    /// The task.
    pub task: String,
    /// Time at which it was sent.
    pub from_us: u64,
    /// Time of the response.
    pub to_us: u64,
    /// `None` if the response does not say it.
    pub fired: Option<Fired>,
}

/// One attempt to send an alert message.
#[derive(Clone, Debug)]
pub struct Posted {
    /// The name of the channel.
    pub channel: String,
    /// The message.
    pub message: AlertMessage,
    /// Whether the channel has got it. Its sender may not know that.
    pub has_arrived: bool,
}

/// The pages of `GET /v1/runs` and the sums of `GET /v1/stats`, read after the last fault.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// Time of the first request.
    pub from_us: u64,
    /// The runs, in the order of the list.
    pub runs: Vec<ShownRun>,
    /// The number of delivered runs.
    pub delivered: u64,
    /// The number of failed runs.
    pub failed: u64,
}

/// All of it.
#[derive(Clone, Debug, Default)]
pub struct Runs {
    /// Reports, in the order of their starts.
    pub reports: Vec<Report>,
    /// Outcomes that clients have read, each once.
    pub shown: Vec<ShownRun>,
    /// Acknowledged deletes, in the order of their ends.
    pub deletions: Vec<Deletion>,
    /// Rule and channel of the acknowledged alert rules. Each matches the failures of all watched tasks.
    pub subscriptions: Vec<(String, String)>,
    /// Attempts to send alert messages, in the order of their arrivals.
    pub posted: Vec<Posted>,
    /// The list of runs, if a client has read it.
    pub listing: Option<Listing>,
}
