//! The errors for a refused cron expression. Their texts are for the person who wrote the line.
//!
//! Owns the error type and the names of the fields. `line.rs` and `field.rs` decide what is valid.

use std::fmt;

use xcron_types::limits::CRON_BYTES_MAX;
use xcron_types::task::Dialect;

/// One of the fields of a cron expression. The ordinals decide what `~` stands for: they never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// 0 to 59.
    Minute,
    /// 0 to 23.
    Hour,
    /// 1 to 31.
    DayOfMonth,
    /// 1 to 12.
    Month,
    /// 0 to 7; 0 and 7 are Sunday.
    DayOfWeek,
    /// 0 to 59; the first field of a line with six.
    Second,
}

impl Field {
    /// The values that the field accepts, for error messages.
    pub fn allowed(self) -> &'static str {
        match self {
            Self::Second | Self::Minute => {
                "numbers 0 to 59, *, ranges a-b, steps */n and a-b/n, ~ and a~b (one value, chosen by the task's id), and lists of these"
            }
            Self::Hour => {
                "numbers 0 to 23, *, ranges a-b, steps */n and a-b/n, ~ and a~b (one value, chosen by the task's id), and lists of these"
            }
            Self::DayOfMonth => {
                "numbers 1 to 31, *, ranges a-b, steps */n and a-b/n, ~ and a~b (one value, chosen by the task's id), \
                 and lists of these; or one of L, L-3, LW, 15W alone"
            }
            Self::Month => {
                "numbers 1 to 12, names JAN to DEC, *, ranges a-b, steps */n and a-b/n, \
                 ~ and a~b (one value, chosen by the task's id), and lists of these"
            }
            Self::DayOfWeek => {
                "numbers 0 to 7 (0 and 7 are Sunday), names SUN to SAT, *, ranges a-b, steps */n and a-b/n, \
                 ~ and a~b (one value, chosen by the task's id), and lists of these; or one of 5#2, 5L alone"
            }
        }
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Second => "second",
            Self::Minute => "minute",
            Self::Hour => "hour",
            Self::DayOfMonth => "day of month",
            Self::Month => "month",
            Self::DayOfWeek => "day of week",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// Two commas in a row, or one at an end.
    #[error("is an empty list item")]
    Empty,
    /// Neither a number nor a name of this field.
    #[error("is not a valid number or name")]
    NotAValue,
    /// A number outside the field's bounds.
    #[error("is out of range")]
    OutOfRange,
    /// A range whose end comes before its start.
    #[error("is a reversed range")]
    Backwards,
    /// A range that ends in `SUN`, which is 0 in crontab.
    #[error("is a reversed range, because SUN is 0: use 7 for Sunday at the end of a range")]
    BackwardsToSunday,
    /// `*/0`.
    #[error("has a step of 0; the minimum is 1")]
    StepZero,
    /// `5/15`.
    #[error("has a step on a single value; use a range, as in 5-59/15")]
    StepOnSingle,
    /// `~/5`.
    #[error("has a step, but ~ stands for a single value")]
    StepOnChoice,
    /// `*/x`, `*/`.
    #[error("has a step that is not a number")]
    StepNotANumber,
    /// `*5`, `*-5`.
    #[error("has something after the * that is not a step, as in */5")]
    AfterStar,
    /// `L,15` and the like.
    #[error("is in a list, but L, W and # must stand alone in their field")]
    SignInList,
    /// An item with L, W or # that has none of the supported forms.
    #[error("is not a supported form of L, W and #")]
    BadSign,
    /// `29W` to `31W`.
    #[error("is not supported because not every month has that day: use 1W to 28W, or LW for the month's last weekday")]
    NearestTooLate,
    /// `?`, as other schedulers use it.
    #[error(
        "is accepted only as a whole day field, and only in the dialects quartz, spring and aws. In a Kubernetes CronJob, it is the same as *"
    )]
    QuestionMark,
    #[error(
        "is Jenkins syntax: write ~ for a fixed value derived from the task id, or 0~29 for H(0-29). For H/15, use */15 with a jitter"
    )]
    Jenkins,
    #[error("is out of range: this dialect counts from 1 for Sunday to 7 for Saturday")]
    WeekdayFromOne,
}

/// A cron expression, or its time zone, that was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    #[error("the cron expression is empty: expected 5 fields, such as 30 2 * * 1-5")]
    Empty,
    /// More than [`CRON_BYTES_MAX`] bytes.
    #[error("the cron expression has {bytes} bytes; the limit is {CRON_BYTES_MAX}")]
    TooLong { bytes: usize },
    #[error(
        "found {found} field{}, expected 5 (minute, hour, day of month, month, day of week), \
         or 6 with seconds first",
        if *found == 1 { "" } else { "s" }
    )]
    FieldCount { found: usize },
    /// The same for a dialect other than Linux.
    #[error("found {found} fields, but the dialect {dialect} has {expected}")]
    DialectFieldCount {
        found: usize,
        dialect: Dialect,
        expected: &'static str,
    },
    #[error("the dialect {dialect} needs ? in exactly one of the two day fields")]
    DayFields { dialect: Dialect },
    #[error("year: {item:?} must be a year from 1970 to 2199, *, a range or a step")]
    Year { item: String },
    /// Linux refuses it, and another dialect accepts it.
    #[error("this is not a Linux cron expression ({cause}). {readings} Set `dialect` to the one that it comes from")]
    OtherDialect { cause: String, readings: String },
    /// `rate(...)`, `at(...)` or `@every`.
    #[error("{text:?} {problem}")]
    Interval { text: String, problem: &'static str },
    #[error("the namespace has no calendar named {name:?}")]
    UnknownCalendar { name: String },
    /// `@reboot`.
    #[error("@reboot is not supported: it does not name a time")]
    Reboot,
    /// An `@` word that is not a macro.
    #[error(
        "unknown macro {name:?}; allowed: @yearly, @annually, @monthly, @weekly, @daily, @midnight, @hourly, \
         with nothing after them"
    )]
    Macro {
        /// The text from the `@` to the end.
        name: String,
    },
    /// The time zone is not in the bundled database.
    #[error("unknown time zone {name:?}; {}", crate::zone_hint::advice(name))]
    UnknownTimezone { name: String },
    #[error("{field}: {item:?} {problem}{}", problem.further(*field))]
    Field {
        field: Field,
        item: String,
        problem: Problem,
    },
    /// The line passed every check here, but the evaluator refused it. This is a defect of xcron.
    #[error("the schedule cannot be evaluated (as {line:?}); please report this as a bug")]
    Unsupported { line: String },
}

impl Problem {
    /// What the field accepts, unless that depends on the dialect.
    fn further(&self, field: Field) -> String {
        match self {
            Self::QuestionMark | Self::Jenkins | Self::WeekdayFromOne => String::new(),
            _ => format!("; allowed: {}", field.allowed()),
        }
    }
}

impl CronError {
    pub(super) fn field_count(found: usize, dialect: Dialect) -> Self {
        let expected = match dialect {
            Dialect::Linux => return Self::FieldCount { found },
            Dialect::Quartz => "6 or 7: second, minute, hour, day of month, month, day of week, and optionally year",
            Dialect::Spring => "6: second, minute, hour, day of month, month, day of week",
            Dialect::Aws => "6: minute, hour, day of month, month, day of week, year",
        };
        Self::DialectFieldCount {
            found,
            dialect,
            expected,
        }
    }
}
