//! Reads the values of flags that several commands share. The parsers themselves are in `xcron_types`.

use clap::{ArgMatches, Command};

use crate::online::Api;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_schedule::period::Unit;
use xcron_types::instant::{read_date, rfc3339_ms};
use xcron_types::json::{Duration, ScheduleTime, Timestamp};

/// The value of a flag that takes a time or a duration. A duration becomes a time in [`on_node_clock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimeFlag<T = Timestamp> {
    At(T),
    Ago(Duration),
    Ahead(Duration),
}

impl<T: From<Timestamp>> TimeFlag<T> {
    pub(super) fn relative_to(self, now: Timestamp) -> T {
        let time_ms = match self {
            Self::At(time) => return time,
            Self::Ago(duration) => now.as_millis().saturating_sub(duration.as_millis()),
            Self::Ahead(duration) => now.as_millis().saturating_add(duration.as_millis()),
        };
        Timestamp::from_millis(time_ms).into()
    }
}

/// Converts a flag to a time. A duration counts from the node's clock, which may be a test clock.
pub(super) async fn on_node_clock<T: From<Timestamp>>(
    api: &Api,
    flag: Option<TimeFlag<T>>,
) -> anyhow::Result<Option<T>> {
    match flag {
        None => Ok(None),
        Some(TimeFlag::At(time)) => Ok(Some(time)),
        Some(relative) => Ok(Some(relative.relative_to(api.now().await?))),
    }
}

/// Reads a time, or a duration that counts back from now.
pub(super) fn past_time(text: &str) -> Result<TimeFlag<ScheduleTime>, String> {
    match text.parse() {
        Ok(duration) => Ok(TimeFlag::Ago(duration)),
        Err(_) => written_time(text).map(TimeFlag::At),
    }
}

/// Reads a time, or a duration that counts forward from now.
pub(super) fn future_time(text: &str) -> Result<TimeFlag<ScheduleTime>, String> {
    match text.parse() {
        Ok(duration) => Ok(TimeFlag::Ahead(duration)),
        Err(_) => written_time(text).map(TimeFlag::At),
    }
}

/// Like [`past_time`], but a time needs an offset, for flags that have no task to supply a time zone.
pub(super) fn past_timestamp(text: &str) -> Result<TimeFlag, String> {
    if let Ok(duration) = text.parse() {
        return Ok(TimeFlag::Ago(duration));
    }

    let time_ms = written_time(text)?.0.absolute_ms()?;
    Ok(TimeFlag::At(Timestamp::from_millis(time_ms)))
}

/// Like [`past_timestamp`], but a duration counts from this machine's clock, for commands that use no node.
pub(super) fn since(text: &str) -> Result<Timestamp, String> {
    let now = Timestamp::from_millis(SystemClock::default().wall_ms());
    Ok(past_timestamp(text)?.relative_to(now))
}

fn written_time(text: &str) -> Result<ScheduleTime, String> {
    text.parse()
        .map_err(|why| format!("must be a duration such as 24h, or a time; as a time, it {why}"))
}

/// Parses a period label in any accepted spelling, and returns the canonical one, such as `2027-W09`.
pub(super) fn period_label(text: &str) -> Result<String, &'static str> {
    let label = Unit::ALL
        .into_iter()
        .find_map(|unit| Some(unit.label(unit.parse(text).ok()?)));
    label.ok_or(
        "must be a date such as 2027-03-02, a week such as 2027-W09, a month such as 2027-03, or an hour with Z or its \
         offset, such as 2027-03-02T13Z or 2027-03-02T14+01:00",
    )
}

/// Returns a warning for each time flag whose value is read as Unix time but looks like a date without separators, such
/// as `20270302`.
pub(super) fn warnings(command: &Command, matches: &ArgMatches) -> Vec<String> {
    if let Some((name, matches)) = matches.subcommand() {
        return match command.find_subcommand(name) {
            Some(subcommand) => warnings(subcommand, matches),
            None => Vec::new(),
        };
    }

    command
        .get_arguments()
        .filter(|flag| matches!(flag.get_value_names(), Some([name]) if name.starts_with("TIME")))
        .filter_map(|flag| compact_date_warning(flag, matches))
        .collect()
}

/// Returns a warning if the flag's value is valid both as Unix time and as a date from 2000 on.
fn compact_date_warning(flag: &clap::Arg, matches: &ArgMatches) -> Option<String> {
    let text = matches.get_raw(flag.get_id().as_str())?.next()?.to_str()?;
    let date = read_date(text.get(..8)?).ok()?;
    if date.year() < 2000 {
        return None;
    }

    let unix_secs: u32 = text.parse().ok()?;
    let time = rfc3339_ms(u64::from(unix_secs) * 1_000);
    let name = flag.get_long()?;
    Some(format!(
        "--{name} {text} is read as Unix time, {time}; if you mean a time on {date}, write it as '{date} HH:MM'"
    ))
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
