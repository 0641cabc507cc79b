//! The requests and responses of `/v1/flows`. A flow is a set of tasks that share a queue, and limits on rate and
//! concurrency.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Bounded, Timestamp};
use crate::limits::NOTE_CHARS_MAX;

/// The highest concurrency limit of a flow.
pub const CONCURRENCY_MAX: u64 = 1_000_000;

/// The maximum length of a pause with an end, so that a mistyped date cannot silence a flow for months.
pub const PAUSE_DAYS_MAX: u64 = 31;

/// The query string of `GET /v1/flows`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowListQuery {
    /// Include each flow's `activity`, and also list flows that have recent callbacks but no limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub activity: Option<bool>,
}

/// The query string of a request that limits or pauses a flow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowWriteQuery {
    /// Allow a flow name that looks like a host although no task has it yet, as an import needs. With a token for all
    /// namespaces, also allow a name that exceeds the length limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = false)]
    pub imported: Option<bool>,
}

/// The limits of a flow. An omitted limit is removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct FlowLimits {
    /// The maximum number of callbacks per second, minute, hour or day, such as `100/s`. They are evenly spaced. Unlimited by
    /// default.
    #[schemars(pattern("^[1-9][0-9]{0,5}/[smhd]$"))]
    pub rate: Option<String>,
    /// The maximum number of concurrent callbacks. Defaults to the nodes' settings.
    pub concurrency: Option<Bounded<1, CONCURRENCY_MAX>>,
}

/// A request to pause a flow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct PauseFlow {
    /// The reason for the pause.
    #[schemars(length(max = NOTE_CHARS_MAX))]
    pub note: Option<String>,
    /// When the flow resumes by itself, at most 31 days from now. The deadlines of its work then count from that time.
    /// By default the flow stays paused until it is resumed, and its work becomes overdue meanwhile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
}

/// The flows of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FlowList {
    /// The flows, sorted by name.
    pub flows: Vec<Flow>,
}

/// A set of callbacks that share limits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Flow {
    /// The flow's name: the `flow` field of its tasks, or the callback's scheme, host and port for tasks without that
    /// field.
    pub name: String,
    /// The flow's rate limit, such as `100/s`.
    pub rate: Option<String>,
    /// The flow's limit on concurrent callbacks.
    pub concurrency: Option<u32>,
    /// The pattern that matches the flow's name, such as `customer-*`. Its limits apply unless the flow has its own.
    /// Omitted if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub pattern: Option<String>,
    /// When and why the flow was paused. Null if it is not paused.
    pub paused: Option<FlowPause>,
    /// The flow's current load. Present only in a list with `activity=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub activity: Option<FlowActivity>,
    /// The limits inferred from the target's responses. Present only in a list with `activity=true`, for a target that
    /// has responded recently.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub learned: Option<LearnedLimits>,
    /// The `--owner` of the `xcron apply` that manages it. Omitted if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub owner: Option<String>,
    /// Effects of a write that you may not expect, in sentences. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// When and why a flow was paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowPause {
    /// When the flow was paused.
    pub at: Timestamp,
    /// The reason. Empty if none was given.
    pub note: String,
    /// When the flow resumes by itself. Omitted if the pause has no end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
}

/// The current activity of a flow, across the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FlowActivity {
    /// Attempts per second, averaged over the last ten seconds.
    pub per_second: f64,
    /// The number of callbacks in flight.
    pub in_flight: u64,
    /// The number of queued runs. From a few hundred on, this is a lower bound.
    pub waiting: u64,
    /// The state of the circuit breaker. `closed`: healthy. `slowed`: concurrency is reduced after a 429, a 503 or no
    /// response. `open`: the target does not respond, and gets only probes.
    pub breaker: String,
    /// Whether the latest attempt on any node failed.
    pub failing: bool,
}

/// The limits that the nodes have inferred from the responses of a flow's target. Each value is the lowest of any node.
// This struct is sent between nodes, so its format is frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LearnedLimits {
    /// The adaptive limit on one node's requests in flight, each of which needs a connection. A flow's `concurrency` overrides it.
    pub connect_limit: usize,
    /// The maximum size of a batch. Null unless the target has refused one with 413.
    pub batch_bytes: Option<usize>,
}

impl LearnedLimits {
    pub fn new(connect_limit: usize, batch_bytes: Option<usize>) -> Self {
        Self {
            connect_limit,
            batch_bytes,
        }
    }
}
