//! Keeps the schema names of earlier releases, because users' programs refer to the types generated from them.

use serde_json::{Map, Value, json};

/// Pairs of a schema's name in release 0.1.0 and its current name.
const RENAMED: &[(&str, &str)] = &[
    ("Audit", "AuditLog"),
    ("BatchResults", "BatchResponse"),
    ("Bulk", "BulkRequest"),
    ("Caller", "Identity"),
    ("Claimed", "ClaimedRun"),
    ("Deleted", "TaskDeleted"),
    ("Draining", "NodeDraining"),
    ("Due", "ScheduledRun"),
    ("Filled", "BackfillResponse"),
    ("FireName", "FireRef"),
    ("Flows", "FlowList"),
    ("Founded", "ClusterFounded"),
    ("Incomplete", "MissingGroup"),
    ("ItemResult", "BatchResult"),
    ("ListedSchedule", "ScheduleEntry"),
    ("MadeToken", "CreatedToken"),
    ("Moved", "ClockAccepted"),
    ("NamedFire", "FireRef"),
    ("Namespace", "NamespaceStatus"),
    ("NamespaceQuota", "Quota"),
    ("Namespaces", "NamespaceList"),
    ("Nothing", "EmptyRequest"),
    ("Operations", "OperationList"),
    ("Outlook", "Forecast"),
    ("Paused", "Pause"),
    ("PreviewOf", "PreviewRequest"),
    ("Queued", "QueuedRun"),
    ("Redrive", "RedriveRequest"),
    ("Refused", "RefusedFire"),
    ("ReplicasWanted", "SetReplicas"),
    ("Retrying", "RetryingRun"),
    ("RevokedToken", "TokenRevoked"),
    ("SentAgain", "RedriveResponse"),
    ("ShownError", "OperationError"),
    ("Span", "BackfillRequest"),
    ("Status", "NodeHealth"),
    ("TargetAnswer", "TargetForecast"),
    ("Tokens", "TokenList"),
    ("Touch", "TouchRequest"),
    ("Written", "TaskRevision"),
    ("WrittenOrExplained", "WriteResponse"),
];

/// Adds the schemas of earlier releases to the OpenAPI document, so that generated clients keep their class names.
///
/// A renamed schema gets a deprecated copy under its old name. A `$ref` would not do, because the Python generator
/// creates no class for one.
pub(super) fn add_to(schemas: &mut Map<String, Value>) {
    for (old, new) in RENAMED {
        let mut copy = schemas[*new].clone();
        copy["deprecated"] = true.into();
        copy["description"] = format!("Renamed to `{new}`.").into();
        let replaced = schemas.insert((*old).to_owned(), copy);
        debug_assert!(replaced.is_none(), "{old} is the name of an earlier schema");
    }

    // Release 0.1.0 also had a schema and a field that have no successor.
    let any_object = json!({
        "type": "object",
        "additionalProperties": true,
        "deprecated": true,
        "description": "Any JSON object.",
    });
    schemas.insert("AnyObject".to_owned(), any_object);
    schemas["Definition"]["properties"]["namespace"] = json!({
        "type": ["string", "null"],
        "deprecated": true,
        "description": "If given, it must be the request's namespace.",
    });
}
