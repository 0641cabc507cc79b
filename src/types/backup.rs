//! Backups and exports: the requests and responses of `/v1/backup` and `/v1/export`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;

/// The query string of `GET /v1/backup`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupQuery {
    /// The group's number. Defaults to the directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 65_534), example = 0)]
    pub group: Option<u16>,
    /// The position from the `Link` header of the previous response.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1_024))]
    pub cursor: Option<String>,
}

/// A finished backup was recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupCompleted {
    /// The recorded time.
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
    /// The id of the cluster that the other fields are about. Any other cluster ignores them.
    pub cluster: String,
    /// The last entry that the follower has of each group, and then of the directory. If empty, it gets only the current positions.
    pub positions: Vec<u64>,
    /// The follower has saved everything up to this time. Replicas keep their logs from then on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saved_at: Option<Timestamp>,
    /// A restore can reach `saved_at`.
    pub restorable: bool,
    /// Nobody follows this cluster any more.
    pub stop: bool,
    /// The follower's current problem, for the health report. An empty text clears it.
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
    /// Its content, in base64.
    pub step: String,
    /// Declares that the steps make a restore rehearsal. Nodes before 0.4.0, which cannot enforce one, refuse this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<bool>,
}

/// How far a restore has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RestoreProgress {
    /// The new cluster, once it exists. Until then, repeat the last step.
    pub founded: Option<crate::cluster::ClusterFounded>,
}

/// The result of a freeze or an unfreeze.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FreezeStatus {
    /// Every group refuses writes, and starts no callback.
    pub frozen: bool,
    /// The groups whose last callbacks have no outcome yet. Repeat the request until there are none.
    pub draining: u32,
}

/// What becomes of the runs that are overdue when a hold ends: they `fire`, or `fail` without a callback.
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

/// Some overdue runs, in no particular order. A page can be empty before the end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OverduePage {
    /// The runs.
    pub runs: Vec<OverdueRun>,
    /// Leads to the next page; `null` after the last.
    pub next_page_token: Option<String>,
}

/// A run, or a retry, whose time has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OverdueRun {
    /// The namespace of its task.
    pub namespace: String,
    /// The id of its task.
    pub task: String,
    /// When it should have started. A recurring task is listed once for all its missed due times.
    pub due_at: Timestamp,
    /// It will not be sent without a person: it is an at-most-once run or a period, and may have been done before the restore.
    pub withheld: bool,
}
