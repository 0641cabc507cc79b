//! The forecast of runs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::MissingGroup;
use crate::json::Timestamp;

/// The parameters of a forecast.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ForecastQuery {
    /// Accept a forecast that is up to two minutes old. Use it when polling. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub cached: Option<bool>,
}

/// The number of runs in each minute of the next 24 hours.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Forecast {
    /// The start of the first minute. Runs that were due before the request are not counted.
    pub from: Timestamp,
    /// Whether some of the counts are estimates.
    pub estimated: bool,
    /// The total number of runs.
    pub fires: u64,
    /// The number of runs in each minute.
    pub minutes: Vec<u64>,
    /// The minutes with the most runs, busiest first.
    pub busiest: Vec<BusyMinute>,
    /// The targets with the most runs.
    pub targets: Vec<TargetForecast>,
    /// The groups whose runs are not counted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<MissingGroup>,
}

/// A minute with many runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BusyMinute {
    /// The start of the minute.
    pub at: Timestamp,
    /// The number of runs.
    pub fires: u64,
}

/// The forecast for one target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TargetForecast {
    /// The namespace of its tasks.
    pub namespace: String,
    /// Its scheme, host and port, or the `flow` of tasks that have one.
    pub target: String,
    /// The total number of runs.
    pub fires: u64,
    /// The number of runs in each minute.
    pub minutes: Vec<u64>,
}
