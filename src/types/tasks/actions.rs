//! Actions on one task. None of them changes its definition.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Date, Timestamp, is_default};

/// The optional body of an action that has no fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct EmptyRequest {}

/// The response to running a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RunTaskResponse {
    /// The task's id.
    pub id: String,
    /// The version of the task's definition, starting at 1.
    pub revision: u32,
    /// The new run, if the request set `identify`. Absent if later runs or writes have already pushed it out of the
    /// task's recent runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<StartedRun>,
    /// Effects of a write that you may not expect, in sentences. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// The run that a request has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StartedRun {
    /// The `webhook-id` of the run's callbacks.
    pub fire_id: String,
    /// The run's due time, which is when the request was applied.
    pub due_at: Timestamp,
}

/// Runs the undone due times of a past time range. For a task with `period`, runs the failed and missed periods that
/// begin in the range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct BackfillRequest {
    /// The start of the range, inclusive. A date stands for its beginning in the task's time zone.
    pub from: DateOrTime,
    /// The end of the range, exclusive.
    pub to: DateOrTime,
    /// Give every due time a new run and `webhook-id`, even if it is done. Not with `period`. Defaults to `false`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub again: bool,
}

impl BackfillRequest {
    /// A request for the range from `from` until `to`.
    pub fn new(from: DateOrTime, to: DateOrTime) -> Self {
        Self { from, to, again: false }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum DateOrTime {
    Time(Timestamp),
    Date(Date),
}

impl std::str::FromStr for DateOrTime {
    type Err = <Timestamp as std::str::FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self::Date).or_else(|_| text.parse().map(Self::Time))
    }
}

impl<'de> Deserialize<'de> for DateOrTime {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

/// The runs that a backfill queued.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BackfillResponse {
    /// The task's id.
    pub id: String,
    /// The task's revision.
    pub revision: u32,
    /// The number of runs queued.
    pub fires: usize,
    /// The number of due times that were left out because they are done, under way, resolved or skipped on request.
    /// Omitted if it is 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub done: usize,
    /// The due times that were left out because their work may be done. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub in_doubt: Vec<Timestamp>,
    /// The `from` of the next request; null if the whole range was queued.
    pub next_from: Option<Timestamp>,
    /// For a task with `period`: the labels of the periods that run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub periods: Option<Vec<String>>,
    /// Effects of a write that you may not expect, in sentences. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}
