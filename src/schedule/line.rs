//! Reads a whole cron expression: the time zone in front, macros, and the fields.

use crate::error::{CronError, Field};
use crate::field::Parsed;
use crate::seed::Seed;
use crate::years::Years;
use xcron_types::limits::CRON_BYTES_MAX;
use xcron_types::task::Dialect;
use xcron_types::text::plain;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// The time zone in front of the fields, from `TZ=` or `CRON_TZ=`.
    pub(super) timezone: Option<String>,
    /// `None`: every year.
    pub(super) years: Option<Years>,
    /// It has a field for seconds.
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
    BothFields,
    /// A day must match one of the fields.
    EitherField,
}

impl Fields {
    pub(super) fn day_rule(&self) -> DayRule {
        if self.day_of_month.starred || self.day_of_week.starred {
            DayRule::BothFields
        } else {
            DayRule::EitherField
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
pub(super) fn parse(expression: &str, dialect: Dialect, seed: Seed) -> Result<Line, CronError> {
    if expression.len() > CRON_BYTES_MAX {
        return Err(CronError::TooLong {
            bytes: expression.len(),
        });
    }
    let expression = plain(expression);
    let (timezone, fields) = split_timezone(expression.trim_ascii());
    let (fields, dialect) = match argument_of("cron", fields) {
        Some(fields) => (fields, Dialect::Aws),
        None if fields.starts_with('@') => (expand(fields)?, Dialect::Linux),
        None => (fields, dialect),
    };
    let texts: Vec<&str> = fields.split(BLANKS).filter(|text| !text.is_empty()).collect();
    let (second, others, year) = match (dialect, &texts[..]) {
        (_, []) => return Err(CronError::Empty),
        (Dialect::Linux, others @ [_, _, _, _, _]) => (None, others, None),
        (Dialect::Aws, [others @ .., year]) => (None, others, Some(*year)),
        (Dialect::Quartz, [second, others @ .., year]) if texts.len() == 7 => (Some(*second), others, Some(*year)),
        (_, [second, others @ ..]) => (Some(*second), others, None),
    };
    let &[minute, hour, date, month, weekday] = others else {
        return Err(CronError::field_count(texts.len(), dialect));
    };
    let mut fields = Fields {
        second: Field::Second.parse(second.unwrap_or("0"), dialect, seed)?,
        minute: Field::Minute.parse(minute, dialect, seed)?,
        hour: Field::Hour.parse(hour, dialect, seed)?,
        day_of_month: Field::DayOfMonth.parse(date, dialect, seed)?,
        month: Field::Month.parse(month, dialect, seed)?,
        day_of_week: Field::DayOfWeek.parse(weekday, dialect, seed)?,
    };
    if matches!(dialect, Dialect::Quartz | Dialect::Aws) && (date == "?") == (weekday == "?") {
        return Err(CronError::DayFields { dialect });
    }
    // Only Linux lets either day field match.
    fields.day_of_month.starred |= dialect != Dialect::Linux;
    Ok(Line {
        timezone: timezone.map(str::to_owned),
        years: year.map(Years::parse).transpose()?.flatten(),
        has_seconds: second.is_some(),
        fields,
    })
}

/// What is between the parentheses of `name(...)`.
pub(super) fn argument_of<'t>(name: &str, text: &'t str) -> Option<&'t str> {
    text.strip_prefix(name)?
        .strip_prefix('(')?
        .strip_suffix(')')
        .map(str::trim)
}

/// Removes `TZ=zone` or `CRON_TZ=zone` from the front of the line.
pub fn split_timezone(line: &str) -> (Option<&str>, &str) {
    let Some(rest) = line.strip_prefix("CRON_TZ=").or_else(|| line.strip_prefix("TZ=")) else {
        return (None, line);
    };
    let is_blank = |c: char| BLANKS.contains(&c) || (c.is_whitespace() && !c.is_ascii());
    match rest.split_once(is_blank) {
        Some((timezone, fields)) => (Some(timezone), fields.trim_start_matches(is_blank)),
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
