//! Reads the values of flags that several commands share. The parsers themselves are in `xcron_types`.

use clap::{ArgMatches, Command};

use xcron_runtime::clock::{Clock, SystemClock};
use xcron_schedule::period::Unit;
use xcron_types::instant::{read_date, rfc3339_ms};
use xcron_types::json::{Duration, ScheduleTime, Timestamp};

/// Reads a time, or a duration that counts back from now.
pub(super) fn past_time(text: &str) -> Result<ScheduleTime, String> {
    time_or_duration(text, u64::saturating_sub)
}

/// Reads a time, or a duration that counts forward from now.
pub(super) fn future_time(text: &str) -> Result<ScheduleTime, String> {
    time_or_duration(text, u64::saturating_add)
}

fn time_or_duration(text: &str, shift: fn(u64, u64) -> u64) -> Result<ScheduleTime, String> {
    match text.parse::<Duration>() {
        Ok(duration) => {
            Ok(Timestamp::from_millis(shift(SystemClock::default().wall_ms(), duration.as_millis())).into())
        }
        Err(_) => text
            .parse()
            .map_err(|why| format!("must be a duration such as 24h, or a time; as a time, it {why}")),
    }
}

/// Like [`past_time`], but returns an absolute timestamp, for flags that have no task to supply a time zone.
pub(super) fn since(text: &str) -> Result<Timestamp, String> {
    Ok(Timestamp::from_millis(past_time(text)?.0.absolute_ms()?))
}

/// Parses a period label in any accepted spelling, and returns the canonical one, such as `2027-W09`.
pub(super) fn period_label(text: &str) -> Result<String, &'static str> {
    let label = Unit::ALL
        .into_iter()
        .find_map(|unit| Some(unit.label(unit.parse(text).ok()?)));
    label.ok_or("must be a date such as 2027-03-02, a week such as 2027-W09, or a month such as 2027-03")
}

/// Returns a warning for each time flag whose value is read as Unix time but looks like a date without separators, such
/// as `20270302`.
pub(super) fn warnings(command: &Command, matches: &ArgMatches) -> Vec<String> {
    if let Some((name, matches)) = matches.subcommand() {
        return command
            .find_subcommand(name)
            .map(|command| warnings(command, matches))
            .unwrap_or_default();
    }
    let times = command
        .get_arguments()
        .filter(|flag| matches!(flag.get_value_names(), Some([name]) if name.starts_with("TIME")));
    let warnings = times.filter_map(|flag| {
        let text = matches.get_raw(flag.get_id().as_str())?.next()?.to_str()?;
        let date = read_date(text.get(..8)?).ok().filter(|date| date.year() >= 2000)?;
        let time = rfc3339_ms(u64::from(text.parse::<u32>().ok()?) * 1_000);
        Some(format!(
            "--{} {text} is read as Unix time, {time}; if you mean a time on {date}, write it as '{date} HH:MM'",
            flag.get_long()?
        ))
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_takes_a_timestamp_or_a_duration() {
        assert_eq!(since("1970-01-01T00:00:01Z"), Ok(Timestamp::from_millis(1_000)));
        assert!(since("24h").expect("a duration") < since("0s").expect("a duration"));
        assert!(since("yesterday").is_err());
    }
}
