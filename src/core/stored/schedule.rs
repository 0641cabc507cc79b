//! The stored form of a schedule and of its exclusions. A part of `task.rs`.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::task::{Exclusion, Schedule};
use xcron_schedule::LocalStep;

/// One schedule. Of a list it is the first; the others are a section of the task.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum ScheduleV1<'a> {
    Once {
        at_ms: u64,
    },
    Cron {
        expression: Cow<'a, str>,
        timezone: Cow<'a, str>,
    },
    After {
        after_ms: u64,
    },
    Every {
        interval_ms: u64,
        anchor_ms: Option<u64>,
    },
    Manual,
    EveryLocal {
        step: StepV1,
        anchor_ms: Option<u64>,
        timezone: Option<Cow<'a, str>>,
    },
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum StepV1 {
    Days(u32),
    Months(u32),
}

#[derive(Serialize, Deserialize)]
pub(super) enum ExclusionV1<'a> {
    Cron {
        expression: Cow<'a, str>,
        timezone: Cow<'a, str>,
    },
    Span {
        from_ms: u64,
        end_ms: u64,
    },
}

/// The schedules of a list after the first. `None` if the schedule is no list.
pub(super) fn others(schedule: &Schedule) -> Option<Vec<ScheduleV1<'_>>> {
    match schedule {
        Schedule::Any(list) => Some(list.iter().skip(1).map(Into::into).collect()),
        _ => None,
    }
}

/// The whole schedule.
pub(super) fn joined<'a>(first: ScheduleV1<'a>, others: Option<Vec<ScheduleV1<'a>>>) -> Schedule {
    match others {
        None => first.into(),
        Some(others) => Schedule::Any([first].into_iter().chain(others).map(Into::into).collect()),
    }
}

impl<'a> From<&'a Schedule> for ScheduleV1<'a> {
    fn from(schedule: &'a Schedule) -> Self {
        match schedule {
            Schedule::Once { at_ms } => Self::Once { at_ms: *at_ms },
            Schedule::Cron { expression, timezone } => Self::Cron {
                expression: expression.into(),
                timezone: timezone.into(),
            },
            Schedule::After { after_ms } => Self::After { after_ms: *after_ms },
            Schedule::Every { interval_ms, anchor_ms } => Self::Every {
                interval_ms: *interval_ms,
                anchor_ms: *anchor_ms,
            },
            Schedule::EveryLocal {
                step,
                anchor_ms,
                timezone,
            } => Self::EveryLocal {
                step: match *step {
                    LocalStep::Days(days) => StepV1::Days(days),
                    LocalStep::Months(months) => StepV1::Months(months),
                },
                anchor_ms: *anchor_ms,
                timezone: timezone.as_deref().map(Cow::Borrowed),
            },
            Schedule::Manual => Self::Manual,
            Schedule::Any(list) => list.first().expect("a list has a schedule").into(),
        }
    }
}

impl From<ScheduleV1<'_>> for Schedule {
    fn from(schedule: ScheduleV1<'_>) -> Self {
        match schedule {
            ScheduleV1::Once { at_ms } => Self::Once { at_ms },
            ScheduleV1::Cron { expression, timezone } => Self::Cron {
                expression: expression.into_owned(),
                timezone: timezone.into_owned(),
            },
            ScheduleV1::Manual => Self::Manual,
            ScheduleV1::After { after_ms } => Self::After { after_ms },
            ScheduleV1::Every { interval_ms, anchor_ms } => Self::Every { interval_ms, anchor_ms },
            ScheduleV1::EveryLocal {
                step,
                anchor_ms,
                timezone,
            } => Self::EveryLocal {
                step: match step {
                    StepV1::Days(days) => LocalStep::Days(days),
                    StepV1::Months(months) => LocalStep::Months(months),
                },
                anchor_ms,
                timezone: timezone.map(Into::into),
            },
        }
    }
}

impl<'a> From<&'a Exclusion> for ExclusionV1<'a> {
    fn from(exclusion: &'a Exclusion) -> Self {
        match exclusion {
            Exclusion::Cron { expression, timezone } => Self::Cron {
                expression: expression.into(),
                timezone: timezone.into(),
            },
            Exclusion::Span { from_ms, end_ms } => Self::Span {
                from_ms: *from_ms,
                end_ms: *end_ms,
            },
        }
    }
}

impl From<ExclusionV1<'_>> for Exclusion {
    fn from(exclusion: ExclusionV1<'_>) -> Self {
        match exclusion {
            ExclusionV1::Cron { expression, timezone } => Self::Cron {
                expression: expression.into_owned(),
                timezone: timezone.into_owned(),
            },
            ExclusionV1::Span { from_ms, end_ms } => Self::Span { from_ms, end_ms },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_local_interval_are_frozen() {
        for (step, ordinal) in [(LocalStep::Days(14), 0), (LocalStep::Months(14), 1)] {
            let schedule = Schedule::EveryLocal {
                step,
                anchor_ms: Some(300),
                timezone: Some("UTC".into()),
            };
            let bytes = postcard::to_vec(&ScheduleV1::from(&schedule)).expect("it encodes");
            assert_eq!(bytes, [5, ordinal, 14, 1, 0xac, 2, 1, 3, b'U', b'T', b'C']);

            let read: ScheduleV1<'_> = postcard::from_bytes(&bytes).expect("it decodes");
            assert_eq!(Schedule::from(read), schedule);
        }
    }
}
