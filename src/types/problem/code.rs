//! The table of problem codes.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The HTTP status and the documentation of one problem code.
struct Row {
    status: u16,
    title: &'static str,
    explanation: &'static str,
    advice: &'static str,
}

macro_rules! codes {
    ($($variant:ident: $status:literal $name:literal $title:literal $explanation:literal $advice:literal;)*) => {
        /// The kind of a problem.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $(#[doc = $explanation] $variant,)*
            /// A code that this crate does not know. This variant has no real status or title, so read `status` and
            /// `title` from the problem document instead.
            Other(String),
        }

        impl Code {
            /// Every code of this release, ordered by status.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The code with this name.
            pub fn from_name(name: &str) -> Self {
                match name {
                    $($name => Self::$variant,)*
                    other => Self::Other(other.to_owned()),
                }
            }

            /// The name in a problem document.
            pub fn name(&self) -> &str {
                match self {
                    $(Self::$variant => $name,)*
                    Self::Other(name) => name,
                }
            }

            fn row(&self) -> &'static Row {
                match self {
                    $(Self::$variant => &Row { status: $status, title: $title, explanation: $explanation, advice: $advice },)*
                    Self::Other(_) => &Row { status: 500, title: "Unrecognized problem", explanation: "", advice: "" },
                }
            }
        }
    };
}

codes! {
    Malformed: 400 "malformed" "Malformed request"
        "The body is not JSON, or the request has an unknown field, a value of the wrong type, or an invalid id, header or parameter."
        "Fix the request. `detail` names the field and the expected format.";
    BadHost: 400 "bad_host" "Invalid Host header"
        "The `Host` header is missing, repeated or invalid."
        "Send one `Host` header with the host and port of the request.";
    Unauthorised: 401 "unauthorised" "Missing or invalid token"
        "The request needs a token. It has none, or one that is unknown, revoked or expired."
        "Send `Authorization: Bearer TOKEN`. `xcron token create` creates a token.";
    NotAllowed: 403 "not_allowed" "Permission denied"
        "The token lacks the required scope, or it is limited to another namespace."
        "Use another token. `GET /v1/whoami` shows what a token allows.";
    ForeignOrigin: 403 "foreign_origin" "Cross-origin request"
        "A web page of another origin sent the request (`Origin` or `Sec-Fetch-Site`)."
        "Open the address directly, or send the request from a program.";
    ForeignHost: 403 "foreign_host" "Host not allowed"
        "The node listens on loopback, and `Host` names another machine."
        "Use `127.0.0.1` or `localhost`, or add the name to the `allowed_hosts` setting.";
    BadReportUrl: 403 "bad_report_url" "Invalid report URL"
        "The report URL was changed, belongs to another cluster, or was signed with a key that has been removed from the cluster secret."
        "Do not retry. Use the `xcron-report-url` of the callback as it is.";
    ReportUrlExpired: 403 "report_url_expired" "Report URL has expired"
        "The job's timeout passed more than a week ago."
        "Do not retry. The run already has its outcome.";
    TaskNotFound: 404 "task_not_found" "Task not found"
        "No task has this id, or the task was deleted."
        "Check the id and the namespace. A finished task is kept only until its retention ends.";
    NodeNotFound: 404 "node_not_found" "Node not found"
        "The cluster has no node with this id."
        "`GET /v1/cluster` lists the nodes.";
    TokenNotFound: 404 "token_not_found" "Token not found"
        "The cluster has no token with this name."
        "`GET /v1/tokens` lists the tokens.";
    ChannelNotFound: 404 "channel_not_found" "Channel not found"
        "The namespace has no channel with this name."
        "`GET /v1/channels` lists the channels.";
    AlertNotFound: 404 "alert_not_found" "Alert rule not found"
        "The namespace has no alert rule with this name."
        "`GET /v1/alerts` lists the rules.";
    CalendarNotFound: 404 "calendar_not_found" "Calendar not found"
        "The namespace has no calendar with this name."
        "`GET /v1/calendars` lists the calendars.";
    OperationNotFound: 404 "operation_not_found" "Operation not found"
        "No node that responds has an operation with this id. An operation lives on the node that accepted it, and is lost when that node restarts."
        "Repeat the bulk request.";
    NotFound: 404 "not_found" "Path not found"
        "The API has no such path."
        "`/docs` lists all endpoints.";
    MethodNotAllowed: 405 "method_not_allowed" "Method not allowed"
        "The path exists, but does not support this method."
        "The `Allow` header lists the supported methods.";
    RequestTimeout: 408 "request_timeout" "Request timeout"
        "The request body did not arrive within `request_timeout_ms`."
        "Retry the request.";
    IdTaken: 409 "id_taken" "Id already in use"
        "A different task has this id, or had it and was deleted within its retention."
        "Choose another id, or replace the task with `PUT`.";
    NameTaken: 409 "name_taken" "Name already in use"
        "The name is in use, or the maximum number of such resources is reached."
        "Choose another name, or remove one that exists.";
    ChannelInUse: 409 "channel_in_use" "Channel is in use"
        "An alert rule sends to this channel."
        "Change or delete the rules in the channel's `used_by` first.";
    CalendarInUse: 409 "calendar_in_use" "Calendar is in use"
        "A pending task names this calendar."
        "Change or delete those tasks first.";
    Covered: 409 "covered" "Run is covered by a later one"
        "The task uses `last_success`, and the time window of a later run includes that of this one."
        "If the later run is not done either, retry that one. To repeat work that is done, use a backfill with `again`.";
    Deleted: 409 "deleted" "Task was deleted"
        "The task was deleted, and its id stays reserved until its retention ends."
        "Choose another id, or add `revive=true`.";
    Finished: 409 "finished" "Task is finished"
        "The task has no runs left."
        "Give it a new schedule with `restart=true`, or run it with `/run`.";
    Firing: 409 "firing" "Task is running"
        "The task is due within 100 ms, or its current run has no outcome yet."
        "Read the task again in a moment, then retry.";
    DeliveryPaused: 409 "delivery_paused" "Delivery is paused"
        "The callback's flow is paused, or all runs are on hold, so no test call is sent. A restore rehearsal also refuses to be resumed or backed up."
        "Resume the flow, or ask an operator to.";
    NotRunning: 409 "not_running" "No run to cancel"
        "The task has no run that is running or waiting for a retry, or none with this `fire_id`."
        "Read the task: the run may have ended, or its first request may still be in progress.";
    NotFailed: 409 "not_failed" "Failed run not found"
        "The task has no failed run with this id, or the run was already retried."
        "`GET /v1/fires` lists the failed runs that can be retried.";
    AlreadySent: 409 "already_sent" "Callback may have been sent"
        "The callback was or may have been sent, and the request is a delete with `if_unsent`, or would give a timer a new run. The task goes on with any retries."
        "Let the receiver decide, delete the task without `if_unsent`, or edit it with `restart=true`.";
    NothingToRun: 409 "nothing_to_run" "No period to run"
        "The task has no open period, or the named one is waiting, is running or is not due yet."
        "List its periods. One that no due time has reached needs `early`.";
    PeriodClosed: 409 "period_closed" "Period is closed"
        "The period has succeeded or was resolved, or lies before the first one."
        "To do its work once more, pass `again` and a `note`.";
    PeriodConflict: 409 "period_conflict" "Conflict with the ledger"
        "The request does not fit the task's ledger: for example, it changes `period.unit`."
        "Do what `detail` says.";
    BadNeeds: 422 "bad_needs" "Invalid parent"
        "A task in `needs` does not exist in this namespace, has no `period`, or needs this task in turn."
        "Create parents before their children, and without a cycle.";
    NodeAlone: 409 "node_alone" "No node can take over"
        "No other node can hold this node's groups."
        "Add a node first, or stop this one with a signal.";
    NodeAlive: 409 "node_alive" "Node is alive"
        "Only a dead node can be removed."
        "Drain the node instead.";
    ClockNotHeld: 409 "clock_not_held" "No clock jump to accept"
        "The node is not waiting for a clock jump to be accepted."
        "If the node is not ready, `/readyz` gives the reason.";
    ClockNotFrozen: 409 "clock_not_frozen" "Not a test clock"
        "The node has the real clock, which cannot be advanced."
        "Start a node with `xcron dev --clock`.";
    AlreadyMember: 409 "already_member" "Node is already in a cluster"
        "The node already belongs to a cluster."
        "Nothing to do. `GET /v1/cluster` shows the cluster.";
    ClusterExists: 409 "cluster_exists" "Cluster already exists"
        "A reachable node already has a cluster, and this node is joining it."
        "Wait until the node is ready.";
    InitElsewhere: 409 "init_elsewhere" "Another node is creating the cluster"
        "Another node is creating the cluster right now."
        "Wait until the node is ready.";
    OtherSecret: 409 "other_secret" "Cluster secret mismatch"
        "A node in `join` has a different cluster secret, or none."
        "Give all nodes the same secret.";
    Exists: 412 "exists" "Task already exists"
        "The request has `If-None-Match: *`, and the task exists."
        "To replace the task, omit the header.";
    Outdated: 412 "outdated" "Revision mismatch"
        "The task's revision differs from the one in `If-Match`, or in the task that is written back."
        "Read the task again, and reapply the change.";
    TooLarge: 413 "too_large" "Request too large"
        "The request, `callback.body` or a job's `message` is too large, or the task exceeds the namespace's quota `task_bytes`."
        "`detail` names the limit. Send a reference to the data instead of the data.";
    Past: 422 "past" "Time is in the past"
        "A timestamp in the request is in the past."
        "`detail` has the node's time. Compare it with your clock.";
    BadSchedule: 422 "bad_schedule" "Invalid schedule"
        "The schedule is invalid, or it never runs."
        "Fix the schedule. `POST /v1/schedules:preview` shows its next runs without creating a task.";
    BadUrl: 422 "bad_url" "Invalid callback URL"
        "`callback.url`, or the `url` of a channel, is missing, invalid or not allowed."
        "Use an `http://` or `https://` URL without a user name or password.";
    NoPublicUrl: 422 "no_public_url" "No address for reports"
        "The task has `callback.completion`, but the node does not know at which address receivers can reach the cluster."
        "Set `public_url` on every node.";
    UnknownChannel: 422 "unknown_channel" "Unknown channel"
        "The alert rule names a channel that its namespace does not have."
        "Create the channel first, with `PUT /v1/channels/{name}`.";
    UnknownCalendar: 422 "unknown_calendar" "Unknown calendar"
        "The schedule names a calendar that its namespace does not have."
        "Create the calendar first, with `PUT /v1/calendars/{name}`.";
    BadTemplate: 422 "bad_template" "Invalid placeholder"
        "The callback has `template`, and a placeholder is unknown or cannot be used there."
        "`detail` names the placeholder. Write `{{{{` for a literal `{{`.";
    OtherNamespace: 422 "other_namespace" "Namespace mismatch"
        "`namespace` in the body differs from the one in the query string, which defaults to `default`."
        "Put the namespace in the query string: `?namespace=billing`.";
    TooManyRequests: 429 "too_many_requests" "Too many requests"
        "A limit was reached. `detail` names it."
        "Wait for `Retry-After`, then retry the request.";
    QuotaExceeded: 429 "quota_exceeded" "Quota exceeded"
        "The namespace has reached its quota of pending tasks, or of creates per second."
        "Wait, or delete tasks. `GET /v1/namespaces/{name}` shows the quota and its usage.";
    NotImplemented: 501 "not_implemented" "Unsupported transfer encoding"
        "The request has a transfer encoding other than `chunked`."
        "Send the body unencoded, with `Content-Length` or `chunked`.";
    Unavailable: 503 "unavailable" "Service unavailable"
        "No node can handle the request right now. `detail` says why."
        "Retry the request. A leader election takes about a second.";
    NodeUnreachable: 503 "node_unreachable" "Node unreachable"
        "The node did not respond."
        "Retry, or stop the node on its machine.";
    NotFounded: 503 "not_founded" "Cluster not created"
        "The cluster could not be created. `detail` says why."
        "Fix the cause, then retry.";
    Unknown: 504 "unknown" "Outcome unknown"
        "The request timed out, and may have been applied."
        "Retry with the same `Idempotency-Key`: the request is then applied once.";
    DiskReserve: 507 "disk_reserve" "Disk nearly full"
        "The disk of the group's leader is nearly full. The remaining space is reserved for deletes and outcomes."
        "Free space on that disk, or retry later.";
}

impl Code {
    /// The HTTP status.
    pub fn status(&self) -> u16 {
        self.row().status
    }

    /// A short summary.
    pub fn title(&self) -> &'static str {
        self.row().title
    }

    /// Explains when the problem occurs, in Markdown.
    pub fn explanation(&self) -> &'static str {
        self.row().explanation
    }

    /// Explains how a client can fix the problem, in Markdown.
    pub fn advice(&self) -> &'static str {
        self.row().advice
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::from_name(&String::deserialize(deserializer)?))
    }
}

/// The schema is a string instead of an `enum`, because generated clients would fail on new codes.
impl JsonSchema for Code {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "ProblemCode".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "examples": [Self::TaskNotFound]})
    }
}
