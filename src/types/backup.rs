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
