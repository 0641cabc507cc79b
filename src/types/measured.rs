//! Flows and namespaces, extended with the nodes' measurements. To read the extra fields, decode the responses of
//! `/v1/flows` and `/v1/namespaces` as these types.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::flows::Flow;
use crate::namespaces::NamespaceStatus;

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

/// A set of callbacks that share limits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Flow")]
#[non_exhaustive]
pub struct MeasuredFlow {
    #[serde(flatten)]
    pub flow: Flow,
    /// The limits inferred from the target's responses. Present only in a list with `activity=true`, for a target that
    /// has responded recently.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub learned: Option<LearnedLimits>,
    /// True if this flow's limits and pause also apply to the flows `NAME:HANDLER`, and busy responses use up no attempts.
    /// Present only when you get the flow `timers-HASH` by its name, once every node runs 0.5.0 or later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handler_flows: Option<bool>,
}

impl From<Flow> for MeasuredFlow {
    fn from(flow: Flow) -> Self {
        Self {
            flow,
            learned: None,
            handler_flows: None,
        }
    }
}

impl std::ops::Deref for MeasuredFlow {
    type Target = Flow;

    fn deref(&self) -> &Flow {
        &self.flow
    }
}

/// The flows of a namespace.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FlowList")]
pub struct MeasuredFlows {
    /// The flows, sorted by name.
    pub flows: Vec<MeasuredFlow>,
}

/// A namespace's quota and usage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NamespaceStatus")]
#[non_exhaustive]
pub struct MeasuredNamespace {
    #[serde(flatten)]
    pub status: NamespaceStatus,
    /// The size of the namespace's stored responses and job output. Omitted in lists, and while a group has no leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_bytes: Option<u64>,
    /// The limit on `output_bytes`, from the setting `fire.output_bytes_max`. Beyond it, the oldest output is dropped.
    /// Omitted in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_bytes_max: Option<u64>,
}

impl From<NamespaceStatus> for MeasuredNamespace {
    fn from(status: NamespaceStatus) -> Self {
        Self {
            status,
            output_bytes: None,
            output_bytes_max: None,
        }
    }
}

/// The namespaces that have a quota or a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NamespaceList")]
pub struct MeasuredNamespaces {
    /// The namespaces, sorted by name.
    pub namespaces: Vec<MeasuredNamespace>,
}
