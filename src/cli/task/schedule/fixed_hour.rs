//! Refuses a fixed hour without a time zone, unless this machine is on UTC.
//!
//! A node reads such an hour in UTC, but whoever types `0 1 * * *` in Shanghai probably means 01:00 there. A stored task
//! already has its zone, so repeating or editing it is not refused.

use std::sync::LazyLock;

use crate::exit::usage;
use crate::import::zone::is_machine_on_utc;
use crate::task::schedule::zone;
use xcron_core::form::schedule::TIMEZONE_DEFAULT;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_schedule::{Seed, Series, split_timezone};
use xcron_types::v1::Schedule;

static IS_MACHINE_ON_UTC: LazyLock<bool> = LazyLock::new(|| is_machine_on_utc(SystemClock::default().wall_ms()));

/// The first cron expression of `schedule` that a node would read at other hours than this machine's clock shows.
pub(crate) fn ambiguous_expression(schedule: &Schedule) -> Option<&str> {
    let mut without_zone = Vec::new();
    if schedule.timezone.is_none() {
        without_zone.extend(schedule.cron.as_deref());
        let entries = schedule.any.iter().flatten().filter(|entry| entry.timezone.is_none());
        without_zone.extend(entries.filter_map(|entry| entry.cron.as_deref()));
    }
    if zone(schedule).is_none() {
        let exclusions = schedule
            .exclude
            .iter()
            .flatten()
            .filter(|entry| entry.timezone.is_none());
        without_zone.extend(exclusions.filter_map(|entry| entry.cron.as_deref()));
    }

    let expression = without_zone.into_iter().find(|cron| has_fixed_hour(cron, schedule))?;
    if *IS_MACHINE_ON_UTC { None } else { Some(expression) }
}

/// Whether `expression` names an hour, and no zone for it. An invalid expression is left for the node to explain.
fn has_fixed_hour(expression: &str, schedule: &Schedule) -> bool {
    if split_timezone(expression.trim()).0.is_some() {
        return false;
    }

    let dialect = schedule.dialect.unwrap_or_default().into();
    let read_in = |zone| Series::parse(expression, zone, dialect, Seed::default(), 0);
    match read_in(TIMEZONE_DEFAULT) {
        Ok(Series::Cron(cron)) => cron.has_fixed_hour(),
        // The time in `at(...)` needs no zone if it has an offset.
        Ok(once @ Series::Once { .. }) => read_in("Etc/GMT-1").is_ok_and(|elsewhere| elsewhere != once),
        Ok(Series::Every { .. } | Series::Local(_)) | Err(_) => false,
    }
}

/// Whether a `stored` schedule has a cron expression in UTC, so that a definition without a zone keeps its zone.
pub(crate) fn has_expression_in_utc(stored: &Schedule) -> bool {
    let entries = stored.any.iter().flatten().map(|entry| &entry.timezone);
    let exclusions = stored.exclude.iter().flatten().map(|entry| &entry.timezone);
    let mut zones = entries.chain(exclusions).chain([&stored.timezone]).flatten();
    zones.any(|zone| zone == TIMEZONE_DEFAULT)
}

/// Explains the refusal of `expression`. `option` is how the user names a zone, such as `--tz`.
pub(crate) fn reason(expression: &str, option: &str) -> String {
    format!(
        "{expression:?} has a fixed hour but no time zone, and this machine is not on UTC: \
         add {option} with a zone such as Asia/Shanghai, or UTC"
    )
}

/// The refusal of `expression` in a flag.
pub(crate) fn refusal(expression: &str) -> anyhow::Error {
    usage(reason(expression, "--tz"))
}
