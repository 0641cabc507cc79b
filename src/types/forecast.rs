//! The forecast of runs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::MissingGroup;
use crate::json::{Bounded, Timestamp};
use crate::limits::FORECAST_SPAN_MINUTES_MAX;
use crate::named_enum;

/// The parameters of a forecast.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ForecastQuery {
    /// Accept a forecast that is up to two minutes old. Use it when polling. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub cached: Option<bool>,
    /// Count only the minute that contains this time, up to seven days ahead. Every task is then counted, and none is sampled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
    /// With `at`: the number of minutes to count. Defaults to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub minutes: Option<Bounded<1, FORECAST_SPAN_MINUTES_MAX>>,
}

/// The number of runs in each minute of the next 24 hours, or of the requested minutes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Forecast {
    /// The start of the first minute. Runs that were due before the request are not counted.
    pub from: Timestamp,
    /// Whether some of the counts are estimates. With `at`, that is because of a fixed delay, or because counting took too long.
    pub estimated: bool,
    /// The total number of runs.
    pub fires: u64,
    /// The number of runs in each minute.
    pub minutes: Vec<u64>,
    /// The minutes with the most runs, busiest first.
    pub busiest: Vec<BusyMinute>,
    /// The targets with the most runs.
    pub targets: Vec<TargetForecast>,
    /// The largest bursts, in which runs are due faster than they can be sent, earliest first. Each estimates when its
    /// last run will start. Only the receivers and flows in `targets` are examined.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bursts: Vec<Burst>,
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
    /// The namespace of the tasks that call this target.
    pub namespace: String,
    /// The callback's scheme, host and port, or the `flow` of tasks that have one.
    pub target: String,
    /// The total number of runs.
    pub fires: u64,
    /// The number of runs in each minute.
    pub minutes: Vec<u64>,
}

/// Runs of one flow that are due faster than they can be sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Burst {
    /// The second in which the burst's first runs are due.
    pub at: Timestamp,
    /// The namespace of the burst's tasks.
    pub namespace: String,
    /// The callback's scheme, host and port, or the `flow` of tasks that have one.
    pub target: String,
    /// The number of runs.
    pub fires: u64,
    /// Whether `fires` is an estimate.
    pub estimated: bool,
    /// When the last run is expected to start, if none fails. Absent if the flow is paused, or has no rate and its target's speed
    /// has not been measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ends_at: Option<Timestamp>,
    /// The bottleneck that determines how long the burst takes. Absent if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limited_by: Option<BurstLimit>,
    /// A one-sentence summary of the burst.
    pub text: String,
}

named_enum! {
    /// The bottleneck of a burst. `rate`, `concurrency` and `pause` are settings of the flow, `quota` is the
    /// namespace's quota, and `target` is the measured speed of the receiver.
    pub enum BurstLimit {
        /// The flow's rate.
        Rate = "rate",
        /// The flow's concurrency.
        Concurrency = "concurrency",
        /// The flow is paused.
        Pause = "pause",
        /// The namespace's quota for callbacks.
        Quota = "quota",
        /// The measured speed of the receiver.
        Target = "target",
    }
}
