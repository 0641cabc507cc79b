//! The interval of a schedule, which unlike a [`Duration`] can count calendar days and months.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use jiff::Span;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::json::Duration;
use crate::text::plain;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The time between the runs of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interval {
    /// Elapsed time, such as `"90s"` or `"24h"`.
    Exact(Duration),
    /// Calendar days in the schedule's time zone, such as `"3d"` or `"2w"`.
    Days(u32),
    /// Calendar months, such as `"3mo"` or `"1y"`.
    Months(u32),
}

impl Interval {
    /// The length while no clock changes. `None` for months.
    pub fn duration(self) -> Option<Duration> {
        match self {
            Self::Exact(duration) => Some(duration),
            Self::Days(days) => Some(Duration::from_millis(u64::from(days) * DAY_MS)),
            Self::Months(_) => None,
        }
    }

    /// The calendar days that are as long as `duration`, if it is a multiple of 24 hours.
    pub fn whole_days(duration: Duration) -> Option<Self> {
        let ms = duration.as_millis();
        if ms == 0 || !ms.is_multiple_of(DAY_MS) {
            return None;
        }
        u32::try_from(ms / DAY_MS).ok().map(Self::Days)
    }
}

impl From<Duration> for Interval {
    fn from(duration: Duration) -> Self {
        Self::Exact(duration)
    }
}

impl From<std::time::Duration> for Interval {
    fn from(duration: std::time::Duration) -> Self {
        Self::Exact(duration.into())
    }
}

impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            // A duration would be written as `1d`, which is read as a calendar day.
            Self::Exact(duration) if Self::whole_days(duration).is_some() => {
                f.pad(&format!("{}h", duration.as_millis() / HOUR_MS))
            }
            Self::Exact(duration) => duration.fmt(f),
            // Weeks are written as days, because not every SDK reads `2w`.
            Self::Days(days) => f.pad(&format!("{days}d")),
            Self::Months(months) => f.pad(&format!("{months}mo")),
        }
    }
}

impl FromStr for Interval {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let spelled = plain(text);
        let spelled = spelled.trim();
        if spelled
            .strip_suffix('M')
            .is_some_and(|count| count.trim_end().parse::<u32>().is_ok())
        {
            return Err(r#"is ambiguous: write "1mo" for a month or "1m" for a minute"#);
        }

        let Ok(span) = spelled.to_ascii_lowercase().parse::<Span>() else {
            return text.parse().map(Self::Exact);
        };
        let months = i32::from(span.get_years()) * 12 + span.get_months();
        let days = span.get_weeks() * 7 + span.get_days();
        let has_time = !span.years(0).months(0).weeks(0).days(0).is_zero();

        match (u32::try_from(months), u32::try_from(days), has_time) {
            (Ok(0), Ok(days @ 1..), false) => Ok(Self::Days(days)),
            (Ok(months @ 1..), Ok(0), false) => Ok(Self::Months(months)),
            (Ok(1..), ..) => Err(r#"cannot combine months with a smaller unit: write "1mo" or "45d""#),
            _ => text.parse().map(Self::Exact),
        }
    }
}

crate::as_text!(Interval);

impl JsonSchema for Interval {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Interval".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        Duration::json_schema(generator)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_decides_between_elapsed_time_and_the_calendar() {
        for (text, written) in [
            ("1d", "1d"),
            ("2w", "14d"),
            ("2 Weeks", "14d"),
            ("P3D", "3d"),
            ("24h", "24h"),
            ("86400000ms", "24h"),
            ("1d12h", "1d12h"),
            ("1m", "1m"),
            ("3mo", "3mo"),
            ("1 month", "1mo"),
            ("P1M", "1mo"),
            ("1y", "12mo"),
        ] {
            let interval: Interval = text.parse().expect(text);
            assert_eq!(interval.to_string(), written);
            assert_eq!(written.parse(), Ok(interval));
        }
    }

    #[test]
    fn an_unclear_interval_is_refused() {
        for text in ["1M", "1mo 2d", "1mo 1h", "-1mo", "-1d", "1.5mo", "7"] {
            assert!(text.parse::<Interval>().is_err(), "{text}");
        }
    }
}
