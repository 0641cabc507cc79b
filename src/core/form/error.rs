//! The errors in a definition that callers must tell apart. Clients get only their texts, with a general problem code.

use xcron_types::instant::duration;
use xcron_types::json::Invalid;
use xcron_types::limits::SCHEDULE_STEPS_MAX;
use xcron_types::problem::Code;

/// Why the definition of a task is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DefinitionError {
    /// A field or a placeholder requires `period`, which the definition lacks.
    #[error(transparent)]
    MissingPeriod(Invalid),
    #[error(transparent)]
    Other(#[from] Invalid),
}

impl DefinitionError {
    /// The error as it is reported to clients.
    pub fn into_invalid(self) -> Invalid {
        match self {
            Self::MissingPeriod(invalid) | Self::Other(invalid) => invalid,
        }
    }
}

/// Why a well-formed schedule gets no first due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ScheduleError {
    #[error("{}", .0.message())]
    Ended(ScheduleEnd),
    #[error("`schedule.jitter` must be shorter than the time between two runs, which is {}", duration(*gap_ms))]
    JitterTooLong { gap_ms: u64 },
    #[error(
        "`schedule.exclude` excludes all runs, or so many that the next ones cannot be found within {} steps: \
         exclude less, use fewer cron expressions and time zones, or set `start_at` or `end_at`",
        SCHEDULE_STEPS_MAX
    )]
    TooManySteps,
}

/// Why a schedule has no future run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ScheduleEnd {
    YearsOver,
    NoBusinessDay,
    AllExcluded,
    /// Any other cause, such as a past `end_at`.
    NoRunLeft,
}

impl ScheduleEnd {
    /// Recognises the end of a schedule in a node's response. The API has one code for all errors in a
    /// schedule, so only the text can tell them apart.
    pub fn of_problem(code: &Code, detail: &str) -> Option<Self> {
        if *code != Code::BadSchedule {
            return None;
        }

        let causes = [Self::YearsOver, Self::NoBusinessDay, Self::AllExcluded, Self::NoRunLeft];
        causes.into_iter().find(|cause| detail.contains(cause.message()))
    }

    /// These texts are frozen, because the clients of every release recognise them.
    fn message(self) -> &'static str {
        match self {
            Self::YearsOver => "`schedule.cron` has no future runs: its years are over",
            Self::NoBusinessDay => "the schedule has no future run on a business day of its calendar",
            Self::AllExcluded => "`schedule.exclude` excludes all future runs",
            Self::NoRunLeft => "the schedule has no future runs",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::form::read::replacement;

    #[test]
    fn only_the_released_texts_of_an_ended_schedule_are_recognised() {
        for text in [
            "`schedule.cron` has no future runs: its years are over",
            "the schedule has no future run on a business day of its calendar",
            "`schedule.exclude` excludes all future runs",
            "the schedule has no future runs",
        ] {
            let cause = ScheduleEnd::of_problem(&Code::BadSchedule, text).expect(text);
            assert_eq!(ScheduleError::Ended(cause).to_string(), text);
        }

        let quotes_input = r#"`schedule.timezone`: unknown time zone "future run""#;
        assert_eq!(ScheduleEnd::of_problem(&Code::BadSchedule, quotes_input), None);
    }

    #[test]
    fn a_placeholder_that_needs_a_period_is_told_from_an_unknown_one() {
        let read = |url: &str| {
            let body =
                serde_json::json!({"schedule": {"cron": "0 3 * * *"}, "callback": {"url": url, "template": true}});
            replacement(body.to_string().as_bytes(), "default", 0)
        };

        assert!(matches!(
            read("http://h/{{period}}"),
            Err(DefinitionError::MissingPeriod(_))
        ));
        assert!(matches!(read("http://h/{{unknown}}"), Err(DefinitionError::Other(_))));
    }
}
