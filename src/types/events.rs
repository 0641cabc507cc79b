//! The server-sent events of `GET /v1/events`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::Activity;
use crate::common::Label;
use crate::json::Timestamp;
use crate::named_enum;
use crate::v1::{ID_PATTERN, Outcome};

/// Selects events. With `task` or `label`, there are no `leader` and `node` events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EventsQuery {
    /// Only runs of this task.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(ID_PATTERN), example = &"clearing")]
    pub task: Option<String>,
    /// Only runs of tasks that have all of these labels.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub label: Vec<Label>,
    /// The events to send. Defaults to `fire`, `leader` and `node`.
    #[serde(rename = "type", default, skip_serializing_if = "Vec::is_empty")]
    pub types: Vec<EventType>,
}

named_enum! {
    /// A kind of event that a client can subscribe to.
    pub enum EventType {
        /// A run ended.
        Fire = "fire",
        /// The node gained or lost the leadership of a group.
        Leader = "leader",
        /// Another node joined, returned, stopped responding or left.
        Node = "node",
        /// The node's time, every second.
        Tick = "tick",
        /// The cluster's activity, every second.
        Activity = "activity",
    }
}

/// A server-sent event. The serialized value goes into the event's `data` field, and [`Event::name`] into its `event`
/// field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
#[non_exhaustive]
#[allow(clippy::large_enum_variant, reason = "most events are runs")]
pub enum Event {
    /// A run ended in a group that the node leads.
    Fire(FireEvent),
    /// The node gained or lost the leadership of a group.
    Leader(LeaderEvent),
    /// Another node joined, returned, stopped responding or left.
    Node(NodeEvent),
    /// The node's time.
    Tick(TickEvent),
    /// The cluster's activity, with only the latest `seconds` and the newest of `changes`.
    Activity(Box<Activity>),
    /// The client read too slowly, and events were dropped.
    Lost(LostEvent),
}

impl Event {
    /// Returns the name that is sent in the `event` field of the server-sent event.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Fire(_) => "fire",
            Self::Leader(_) => "leader",
            Self::Node(_) => "node",
            Self::Tick(_) => "tick",
            Self::Activity(_) => "activity",
            Self::Lost(_) => "lost",
        }
    }

    /// Parses the `event` and `data` fields. Returns `None` for an unknown kind of event.
    pub fn parse(name: &str, data: &str) -> Result<Option<Self>, serde_json::Error> {
        Ok(Some(match name {
            "fire" => Self::Fire(serde_json::from_str(data)?),
            "leader" => Self::Leader(serde_json::from_str(data)?),
            "node" => Self::Node(serde_json::from_str(data)?),
            "tick" => Self::Tick(serde_json::from_str(data)?),
            "activity" => Self::Activity(serde_json::from_str(data)?),
            "lost" => Self::Lost(serde_json::from_str(data)?),
            _ => return Ok(None),
        }))
    }
}

/// A run ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FireEvent {
    /// The task's id.
    pub task: String,
    /// The task's namespace.
    pub namespace: String,
    /// The task's labels.
    pub labels: BTreeMap<String, String>,
    /// How the run ended.
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// The node gained or lost the leadership of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaderEvent {
    /// The group's generation, a counter that increases with each new leader. Null if the node lost the leadership.
    pub generation: Option<u64>,
    /// The group's number.
    pub group: u16,
    /// Whether the node now leads the group.
    pub leads: bool,
}

/// Another node joined, returned, stopped responding or left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeEvent {
    /// How the other node's state changed.
    pub change: NodeChange,
    /// The other node's id.
    pub node: String,
}

named_enum! {
    /// A change in a node's state.
    pub enum NodeChange {
        /// The node was seen for the first time.
        New = "new",
        /// The node is responding again.
        Back = "back",
        /// The node stopped responding.
        Lost = "lost",
        /// The node shut down gracefully.
        Left = "left",
        _ => Unknown,
    }
}

/// The node's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TickEvent {
    /// The time on the node's clock.
    pub at: Timestamp,
}

/// Events were dropped because the client read too slowly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LostEvent {
    /// The number of dropped events.
    pub count: u64,
}
