//! The audit log: the filter and the response of `GET /v1/audit`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Page;
use crate::json::Timestamp;
use crate::named_enum;

named_enum! {
    /// `change`: a write, whatever its result. `read`: a read that needs the scope `admin`, or a dry run. `refused`: a denied request.
    #[derive(Default)]
    pub enum AuditKind {
        /// A write, whatever its result.
        #[default]
        Change = "change",
        /// A read that needs the scope `admin`, or a dry run.
        Read = "read",
        /// A request that its caller may not make.
        Refused = "refused",
    }
}

/// Selects entries of the audit log. An entry must match every field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditFilter {
    /// Only entries of this kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"change")]
    pub kind: Option<AuditKind>,
    /// Only entries whose `who` contains this text, in any case.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub who: Option<String>,
    /// Only entries of the task with this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// Only entries of this namespace.
    // A route with the parameter `namespace` would admit a team's token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_namespace: Option<String>,
    /// Only entries that contain this text, in any case.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub search: Option<String>,
    /// Only entries of the node with this name, or whose id starts with this text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Only entries at or after this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"2026-01-01T00:00:00Z")]
    pub since: Option<Timestamp>,
    /// Only entries before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"2100-01-01T00:00:00Z")]
    pub until: Option<Timestamp>,
}

/// A page of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditLog {
    /// The entries, newest first.
    pub entries: Vec<AuditEntry>,
    /// The number of older entries of the selected kind and nodes that are no longer listed.
    #[serde(default)]
    pub omitted: u64,
    /// The `page_token` of the next page; null on the last one.
    pub next_page_token: Option<String>,
    /// The nodes whose entries are missing from this page.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<MissingNode>,
}

impl Page for AuditLog {
    type Item = AuditEntry;

    fn next_page_token(&self) -> Option<&str> {
        self.next_page_token.as_deref()
    }

    fn into_items(self) -> Vec<AuditEntry> {
        self.entries
    }
}

/// A node whose audit log could not be read, or not completely.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingNode {
    /// The node's name, or its id if it has none.
    pub node: String,
    /// Why its entries are missing.
    pub reason: MissingReason,
}

named_enum! {
    /// The node is `not_responding`, runs an `other_release`, has `left` the cluster, is `starting`, or has `unreadable` files.
    pub enum MissingReason {
        /// The node is down, or cannot be reached.
        NotResponding = "not_responding",
        /// The node's release does not share its audit log.
        OtherRelease = "other_release",
        /// The node was drained, replaced or removed.
        Left = "left",
        /// The node has not yet read the entries from before its start.
        Starting = "starting",
        /// The node has failed to read the entries from before its start.
        Unreadable = "unreadable",
        _ => Unknown,
    }
}

/// One change, read or denied request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// When the entry was recorded.
    pub at: Timestamp,
    /// Whether the request was a change or a read, or was refused.
    #[serde(default)]
    pub kind: AuditKind,
    /// The node that received the request: its name, or its id if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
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
