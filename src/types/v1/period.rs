//! The field `period` of a task.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::is_default;
use crate::named_enum;

named_enum! {
    /// The length of a period.
    #[non_exhaustive]
    pub enum PeriodUnit {
        /// A calendar day, with a label such as `2027-03-02`.
        Day = "day",
        /// A business day of the task's calendar, with the days off before it. Labelled like a day.
        BusinessDay = "business_day",
        /// An ISO week, labelled `2027-W09`.
        Week = "week",
        /// A calendar month, with a label such as `2027-03`.
        Month = "month",
        /// An hour of the local clock, labelled by the UTC hour in which it begins, such as `2027-03-02T13Z`.
        Hour = "hour",
    }
}

/// Runs the task once for each hour, day, business day, week or month. The schedule decides only when each period's
/// run starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeriodPolicy {
    /// `hour`, `day`, `business_day`, `week` or `month`, in the schedule's time zone. It cannot be changed.
    pub unit: PeriodUnit,
    /// Which period a run processes, from -31 to 0. With -1 (default), a daily run on 3 March processes 2 March. With
    /// 0, a run processes the latest period that has begun.
    #[serde(default, skip_serializing_if = "is_default")]
    pub offset: Option<i32>,
    /// The label of the first period to process, at most ten years back (for hours, one) or one year ahead. Can be
    /// corrected until the task has opened its first period, that is, recorded it as due. Default: the period of the
    /// first due time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub first: Option<String>,
    /// The maximum number of periods that one due time starts, for example after an outage, from 1 to 1,000. Older
    /// periods become `missed`. Default: 31, or 744 for hours.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = 1_000))]
    pub catch_up: Option<u16>,
    /// Whether a period waits until all earlier periods have succeeded or been resolved. Default: `false`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub in_order: bool,
}

impl PeriodPolicy {
    /// A policy with this unit, and the defaults for everything else.
    pub fn new(unit: PeriodUnit) -> Self {
        Self {
            unit,
            offset: None,
            first: None,
            catch_up: None,
            in_order: false,
        }
    }
}
