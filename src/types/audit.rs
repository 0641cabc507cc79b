//! The audit log of a node: the response of `GET /v1/audit`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;

/// The most recent entries of a node's audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditLog {
    /// The entries, newest first.
    pub entries: Vec<AuditEntry>,
    /// The number of entries since the node started that are no longer listed.
    #[serde(default)]
    pub omitted: u64,
}

/// One change, or one denied request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// When the entry was recorded.
    pub at: Timestamp,
    /// The token's name: `anybody` without a token, and null for an invalid one.
    pub who: Option<String>,
    /// The client's address and port. Behind a trusted proxy, the forwarded address, usually without a port.
    pub from: Option<String>,
    /// The request's method.
    pub method: String,
    /// The request's path and known query parameters.
    pub path: String,
    /// The HTTP status of the response, or of the batch item. 499 means that the request ended without a response.
    pub status: u16,
    /// The response's `xcron-request-id`, which all entries of one request share.
    pub request: String,
    /// A description of what the request created or set, if the path does not show that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub what: Option<String>,
    /// The request's namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// For tasks, `create`, `put`, `patch`, `delete`, `pause` and so on. Otherwise the operation id.
    #[serde(default)]
    pub action: String,
    /// The task's id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// The filter of a bulk request, as the query string of a list. Empty means all tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// The id of the operation that a bulk request started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// `done`, `dry_run`, `nothing_done`, or a problem code such as `unknown`. `begun` means that more entries follow. An operation
    /// ends as `done`, `cancelled` or `failed`.
    #[serde(default)]
    pub result: String,
    /// At the end of an operation, the number of tasks that it changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tasks_done: Option<u64>,
    /// At the end of an operation, the number of tasks that it could not change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tasks_refused: Option<u64>,
    /// The partition of the audit log that the entry counts against. When the log is full, the largest partition loses
    /// its oldest entries.
    #[serde(default)]
    pub share: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_entry_may_lack_the_optional_fields() {
        let entry = r#"{"at":"2027-01-01T00:00:00Z","who":null,"from":null,"method":"PUT","path":"/","status":401,"request":"r"}"#;
        let log: AuditLog = serde_json::from_str(&format!(r#"{{"entries":[{entry}]}}"#)).expect("valid");
        assert_eq!((log.entries[0].status, log.omitted), (401, 0));
    }
}
