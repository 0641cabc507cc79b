//! The body that a channel of the kind `webhook` receives.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;
use crate::v1::Trigger;

/// One message of an alert rule. Counts all of its events, and describes a few in full.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertNotification {
    /// The message's id, which is also sent as the `webhook-id` header.
    pub id: String,
    /// The namespace of the rule and its tasks.
    pub namespace: String,
    /// The name of the rule. Null in a test message, which has no events.
    pub alert: Option<String>,
    /// When the message was composed.
    pub created_at: Timestamp,
    /// The message as plain text, altered so that chat services do not act on mentions or markup in it.
    pub text: String,
    /// The exact number of events of each kind.
    pub totals: BTreeMap<String, u64>,
    /// The events by kind, target and reason: up to 20 combinations.
    pub counts: Vec<NotifiedCount>,
    /// Up to 10 of the events.
    pub events: Vec<NotifiedEvent>,
    /// With `when.incidents`: all open incidents, and those that have ended since the last message. Omitted if there
    /// are none, and in the list of a rule's messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incidents: Vec<NotifiedIncident>,
}

/// An incident, as a pager needs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NotifiedIncident {
    /// Identifies the incident until it is resolved. A later incident may have the same key.
    pub key: String,
    /// `open`, `resolved`, or `happened` for an event such as a lost run, after which no `resolved` follows.
    pub state: String,
    /// What is or was wrong, in one line.
    pub summary: String,
}

/// The number of events that have the same kind, target and reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NotifiedCount {
    /// The kind of the events, such as `failed` or `late`.
    pub kind: String,
    /// The scheme, host and port of the callback.
    pub target: String,
    /// The reason for the runs' outcome, such as `http_500`. Null if they have none.
    pub reason: Option<String>,
    /// The number of events.
    pub count: u64,
}

/// Something that happened to a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NotifiedEvent {
    /// `failed`, `overdue`, `still_overdue`, `skipped`, `lost`, `late`, `running_longer_than`, `no_success_for`, `recovered` or `calendar_expires`.
    pub kind: String,
    /// When the event happened.
    pub at: Timestamp,
    /// The id of the task.
    pub task: String,
    /// The time zone of the task's schedule, if it has one.
    pub timezone: Option<String>,
    /// The scheme, host and port of the task's callback.
    pub target: String,
    /// The `webhook-id` of the run. For `no_success_for`, this field, `due_at`, `trigger`, `attempts` and `reason` are
    /// null.
    pub fire_id: Option<String>,
    /// When the run was due.
    pub due_at: Option<Timestamp>,
    /// How the run was started.
    pub trigger: Option<Trigger>,
    /// The number of attempts that the run has made.
    pub attempts: Option<u16>,
    /// The reason for the run's outcome, such as `http_500`. Null while the run has no outcome.
    pub reason: Option<String>,
    /// How many runs the event covers. More than 1 only for skipped and lost runs.
    pub runs: u64,
    /// The task's consecutive failed runs.
    pub consecutive_failures: u32,
    /// How late the run is, how long it has been running, or how long the task has had no success, in milliseconds.
    pub elapsed_ms: Option<u64>,
    /// The start of the response, the error, or a job's message and output. It comes from the receiver: escape it before you show it.
    pub excerpt: String,
    /// The URL of the run's page in the dashboard. Null if the nodes have no `public_url`.
    pub link: Option<String>,
}
