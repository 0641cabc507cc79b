//! Backups and exports: the requests and responses of `/v1/backup` and `/v1/export`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;

/// The query string of `GET /v1/backup`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupQuery {
    /// The number of the group to back up. Defaults to the directory, which holds tokens, flows and quotas.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 65_534), example = 0)]
    pub group: Option<u16>,
    /// The position from the `Link` header of the previous response.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1_024))]
    pub cursor: Option<String>,
}

/// The response to recording a finished backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupCompleted {
    /// The time recorded as the end of the backup.
    pub completed_at: Timestamp,
}

/// The query string of `GET /v1/export`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExportQuery {
    /// The position from the `Link` header of the previous response.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1_024))]
    pub cursor: Option<String>,
    /// Include finished tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub finished: Option<bool>,
}

/// The request of `POST /v1/backup/log`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct BackupLogRequest {
    /// The id of the cluster being backed up. A cluster with a different id ignores the other fields.
    pub cluster: String,
    /// The index of the last log entry that the backup process has, for each group and then for the directory. If
    /// empty, the response has only the current positions.
    pub positions: Vec<u64>,
    /// The time up to which the backup process has saved everything. Replicas keep their log entries from then on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saved_at: Option<Timestamp>,
    /// Whether the backup can be restored up to `saved_at`.
    pub restorable: bool,
    /// Tells the cluster that its continuous backup has ended.
    pub stop: bool,
    /// The backup process's current problem, for the health report. An empty string clears the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// One step of `POST /v1/cluster/restore`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct RestoreRequest {
    /// A random number that all steps of one restore share.
    pub restore: u32,
    /// The number of the step, from 0. A repeated step changes nothing.
    pub number: u32,
    /// The step's data, in base64.
    pub step: String,
    /// Marks the restore as a rehearsal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<bool>,
}

/// The response to one step of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RestoreProgress {
    /// The cluster that the restore has created. Null until it exists: repeat the last upload step to poll for it.
    pub founded: Option<crate::cluster::ClusterFounded>,
}

/// The result of a freeze or an unfreeze.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FreezeStatus {
    /// Whether every group refuses writes and starts no callbacks.
    pub frozen: bool,
    /// The number of groups that still have callbacks without an outcome. Repeat the request until this is 0.
    pub draining: u32,
}

/// How to treat overdue runs when a cluster on hold resumes: `fire` sends them, and `fail` marks them as failed without
/// a callback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OverduePolicy {
    Fire,
    Fail,
}

/// The query string of `POST /v1/cluster/resume-firing`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ResumeQuery {
    /// With `fail`, the overdue runs of restored tasks become open failures. Default: `fire`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"fire")]
    pub overdue: Option<OverduePolicy>,
}

/// The query string of `GET /v1/cluster/overdue`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OverdueQuery {
    /// The `next_page_token` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
}

/// A page of overdue runs, in no particular order. A page can be empty even if more pages follow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OverduePage {
    /// The runs.
    pub runs: Vec<OverdueRun>,
    /// The `page_token` of the next page; null on the last one.
    pub next_page_token: Option<String>,
}

/// A run or retry that should already have started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OverdueRun {
    /// The task's namespace.
    pub namespace: String,
    /// The task's id.
    pub task: String,
    /// When the run should have started. A recurring task is listed once for all its missed due times.
    pub due_at: Timestamp,
    /// Whether the run needs a person's decision before it is sent. True for an at-most-once run or a period that may
    /// have been done before the restore.
    pub withheld: bool,
}
