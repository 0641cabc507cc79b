//! Namespaces and their quotas: the requests and responses of `/v1/namespaces` and `/v1/default-quota`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Bounded;

/// The highest limit on pending tasks.
pub const PENDING_MAX: u64 = 1 << 40;
/// The highest value that a quota may set for `creates_per_second`, `attempts_per_second` or `callbacks_in_flight`.
pub const COUNT_MAX: u64 = 1_000_000;
/// The highest limit on the size of a task.
pub const TASK_BYTES_MAX: u64 = 1 << 30;

/// A request to replace a quota. An omitted limit is removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct SetQuota {
    /// The maximum number of pending tasks.
    pub pending: Option<Bounded<1, PENDING_MAX>>,
    /// The maximum number of tasks created per second.
    pub creates_per_second: Option<Bounded<1, COUNT_MAX>>,
    /// The maximum size of a task, including its URL, headers and body.
    pub task_bytes: Option<Bounded<1, TASK_BYTES_MAX>>,
    /// The maximum number of attempts started per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts_per_second: Option<Bounded<1, COUNT_MAX>>,
    /// The maximum number of concurrent callbacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub callbacks_in_flight: Option<Bounded<1, COUNT_MAX>>,
}

/// The limits of a namespace, across the cluster. Null means that a limit is not set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Quota {
    /// The maximum number of pending tasks.
    pub pending: Option<u64>,
    /// The maximum number of tasks created per second.
    pub creates_per_second: Option<u32>,
    /// The maximum size of a task, including its URL, headers and body.
    pub task_bytes: Option<u32>,
    /// The maximum number of attempts started per second.
    pub attempts_per_second: Option<u32>,
    /// The maximum number of concurrent callbacks.
    pub callbacks_in_flight: Option<u32>,
}

/// A namespace's quota and usage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NamespaceStatus {
    /// The namespace's name.
    pub name: String,
    /// The limits that were set for this namespace itself.
    pub quota: Quota,
    /// The limits in effect: `quota`, with unset limits taken from the default quota.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effective: Option<Quota>,
    /// The number of pending tasks, about a second ago. Null unless a quota limits them, or a list has `count`.
    pub pending: Option<u64>,
    /// Descriptions of the namespace's failing alert channels. The wording may change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// The size of the namespace's stored responses and job output. Omitted in lists, and while a group has no leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_bytes: Option<u64>,
    /// The limit on `output_bytes`, from the setting `fire.output_bytes_max`. Beyond it, the oldest output is dropped.
    /// Omitted in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_bytes_max: Option<u64>,
    /// Effects of a write that you may not expect, in sentences. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl NamespaceStatus {
    /// Returns the limits in effect.
    pub fn limits(&self) -> Quota {
        self.effective.unwrap_or(self.quota)
    }
}

/// The namespaces that have a quota or a problem.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NamespaceList {
    /// The namespaces, sorted by name.
    pub namespaces: Vec<NamespaceStatus>,
    /// With `count`: `true` if a group did not respond, or not all namespaces with pending tasks fit into the list.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more: bool,
}

/// The default quota.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DefaultQuota {
    /// Each limit applies to every namespace that does not set it.
    pub quota: Quota,
    /// Effects of a write that you may not expect, in sentences. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl DefaultQuota {
    /// A response without notes.
    pub fn new(quota: Quota) -> Self {
        Self {
            quota,
            notes: Vec::new(),
        }
    }
}
