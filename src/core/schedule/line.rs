//! Reads a whole crontab line: the time zone in front, macros, and the fields.

use crate::schedule::error::{CronError, Field};
use crate::schedule::field::Parsed;
use crate::schedule::seed::Seed;
use xcron_types::limits::CRON_BYTES_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Line<'text> {
    /// The time zone in front of the fields, from `TZ=` or `CRON_TZ=`.
    pub(super) timezone: Option<&'text str>,
    /// It has six fields.
    pub(super) has_seconds: bool,
    pub(super) fields: Fields,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fields {
    /// 0 to 59. A line with five fields has second 0.
    pub(super) second: Parsed,
    /// 0 to 59.
    pub(super) minute: Parsed,
    /// 0 to 23.
    pub(super) hour: Parsed,
    /// 1 to 31.
    pub(super) day_of_month: Parsed,
    /// 1 to 12.
    pub(super) month: Parsed,
    /// 0 to 6; 0 is Sunday.
    pub(super) day_of_week: Parsed,
}

/// How the two day fields are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DayRule {
    /// A day must match both fields, because one of them begins with `*`.
    Both,
    /// A day must match one of the fields.
    Either,
}

impl Fields {
    pub(super) fn day_rule(&self) -> DayRule {
        if self.day_of_month.starred || self.day_of_week.starred {
            DayRule::Both
        } else {
            DayRule::Either
        }
    }

    /// Whether neither the second, the minute nor the hour begins with `*`. Such a task fires at fixed times of day, not at intervals.
    pub(super) fn is_fixed_time(&self) -> bool {
        !self.second.starred && !self.minute.starred && !self.hour.starred
    }
}

/// Fields are separated by spaces and tabs. A line end is accepted only at the ends of the text, where a client may have left it.
const BLANKS: [char; 2] = [' ', '\t'];

/// `seed` decides what `~` stands for.
pub(super) fn parse(expression: &str, seed: Seed) -> Result<Line<'_>, CronError> {
    if expression.len() > CRON_BYTES_MAX {
        return Err(CronError::TooLong {
            bytes: expression.len(),
        });
    }
    let (timezone, fields) = split_timezone(expression.trim_ascii());
    let fields = if fields.starts_with('@') {
        expand(fields)?
    } else {
        fields
    };
    let texts: Vec<&str> = fields.split(BLANKS).filter(|text| !text.is_empty()).collect();
    let (second, [minute, hour, day_of_month, month, day_of_week]) = match texts[..] {
        [minute, hour, date, month, weekday] => ("0", [minute, hour, date, month, weekday]),
        [second, minute, hour, date, month, weekday] => (second, [minute, hour, date, month, weekday]),
        [] => return Err(CronError::Empty),
        _ => return Err(CronError::FieldCount { found: texts.len() }),
    };
    let fields = Fields {
        second: Field::Second.parse(second, seed)?,
        minute: Field::Minute.parse(minute, seed)?,
        hour: Field::Hour.parse(hour, seed)?,
        day_of_month: Field::DayOfMonth.parse(day_of_month, seed)?,
        month: Field::Month.parse(month, seed)?,
        day_of_week: Field::DayOfWeek.parse(day_of_week, seed)?,
    };
    Ok(Line {
        timezone,
        has_seconds: texts.len() > 5,
        fields,
    })
}

/// Removes `TZ=zone` or `CRON_TZ=zone` from the front of the line.
pub fn split_timezone(line: &str) -> (Option<&str>, &str) {
    let Some(rest) = line.strip_prefix("CRON_TZ=").or_else(|| line.strip_prefix("TZ=")) else {
        return (None, line);
    };
    match rest.split_once(BLANKS) {
        Some((timezone, fields)) => (Some(timezone), fields.trim_start_matches(BLANKS)),
        None => (Some(rest), ""),
    }
}

fn expand(text: &str) -> Result<&'static str, CronError> {
    match text.to_ascii_lowercase().as_str() {
        "@yearly" | "@annually" => Ok("0 0 1 1 *"),
        "@monthly" => Ok("0 0 1 * *"),
        "@weekly" => Ok("0 0 * * 0"),
        "@daily" | "@midnight" => Ok("0 0 * * *"),
        "@hourly" => Ok("0 * * * *"),
        "@reboot" => Err(CronError::Reboot),
        _ => Err(CronError::Macro { name: text.to_owned() }),
    }
}
