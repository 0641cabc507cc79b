//! The flags of a schedule, and how a schedule is shown.

use crate::exit::usage;
use crate::online::Api;
use crate::output::Show;
use crate::output::times::Times;
use xcron_schedule::{LocalClock, split_timezone};
use xcron_types::instant::{Written, read_date};
use xcron_types::json::{Duration, Interval, ScheduleTime, Timestamp};
use xcron_types::v1::{CalendarRule, Dialect, Exclusion, OnHoliday, Schedule, ScheduleEntry};

pub(crate) mod fixed_hour;

const DAY_MS: u64 = 86_400_000;

#[derive(Debug, clap::Args)]
pub(super) struct ScheduleFlags {
    /// Cron expression, such as '0 8 * * MON-FRI' (preview it with 'xcron cron next'); can be repeated
    #[arg(long, value_name = "EXPRESSION", group = "kind")]
    cron: Vec<String>,
    /// Run once at this time, such as 2100-01-01T08:00:00Z, or '2100-01-01 08:00' with --timezone
    #[arg(long, value_name = "TIMESTAMP", group = "kind")]
    at: Option<ScheduleTime>,
    /// Run once after this delay, such as 30m or 1h30m
    #[arg(long, value_name = "DURATION", group = "kind")]
    after: Option<Duration>,
    /// Interval between runs, such as 5m; days, weeks and months (1d, 2w, 3mo) keep the local time of --start-at
    #[arg(long, value_name = "DURATION", group = "kind")]
    every: Option<Interval>,
    /// Run repeatedly, each time this long after the previous run has ended, such as 5s
    #[arg(long, value_name = "DURATION", group = "kind")]
    fixed_delay: Option<Duration>,
    /// Run only on request ('xcron task run')
    #[arg(long, group = "kind")]
    manual: bool,
    /// Whose rules the cron expression follows: `linux` (the default), `quartz`, `spring` or `aws`
    #[arg(long, conflicts_with_all = ["at", "after", "manual"])]
    dialect: Option<Dialect>,
    /// IANA time zone of the cron expression, of times without an offset, and of placeholders, such as Europe/Berlin; a fixed hour needs it unless this machine is on UTC
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
    /// Run only on the business days of this calendar (see 'xcron calendar')
    #[arg(long, value_name = "NAME", conflicts_with_all = ["at", "after", "every", "manual"])]
    calendar: Option<String>,
    /// What happens to a run on a holiday or weekend: `skip` (the default), or move it to the `next` or `previous` business day
    #[arg(long, value_name = "WHAT")]
    on_holiday: Option<OnHoliday>,
    /// Run on this business day of each month: 1 is the first, and -1 the last
    #[arg(
        long,
        value_name = "NUMBER",
        allow_negative_numbers = true,
        conflicts_with = "on_holiday"
    )]
    business_day: Option<i32>,
    /// Align the runs of --every to this time [default: --start-at, or when the task is created]
    #[arg(long, value_name = "TIMESTAMP", conflicts_with_all = ["cron", "at", "after", "manual"])]
    anchor: Option<ScheduleTime>,
    /// Start a recurring task at this time
    #[arg(long, value_name = "TIMESTAMP", conflicts_with_all = ["at", "after"])]
    start_at: Option<ScheduleTime>,
    /// End a recurring task at this time, exclusive
    #[arg(long = "until", value_name = "TIMESTAMP", conflicts_with_all = ["at", "after"])]
    end_at: Option<ScheduleTime>,
    /// End a recurring task after this many runs
    #[arg(long = "times", value_name = "COUNT", conflicts_with_all = ["at", "after"])]
    max_runs: Option<u32>,
    /// Skip runs that match a cron expression, such as '* * 25 12 *', or fall between two timestamps, or on a range of dates such as 2100-12-24/2100-12-26, including the last; can be repeated, and replaces the stored list
    #[arg(long, value_name = "EXPRESSION|FROM/TO", value_parser = exclusion, conflicts_with_all = ["at", "after"])]
    exclude: Vec<ExcludeFlag>,
    /// Delay each run by up to this long, such as 30s; the task id determines the delay
    #[arg(long, value_name = "DURATION")]
    jitter: Option<Duration>,
}

/// One value of `--exclude`.
#[derive(Clone, Debug)]
struct ExcludeFlag {
    exclusion: Exclusion,
    /// For a range of bare dates, the midnight at which its last day begins.
    last_day: Option<ScheduleTime>,
}

impl ScheduleFlags {
    /// The ranges of bare dates among the exclusions: the index of each, and its last day.
    pub(super) fn date_ranges(&self) -> Vec<(usize, ScheduleTime)> {
        let flags = self.exclude.iter().enumerate();
        flags
            .filter_map(|(index, flag)| Some((index, flag.last_day?)))
            .collect()
    }

    /// Builds a schedule from the flags, or returns `None` if no schedule flag is given. For an update, the result may
    /// be partial, such as only a time zone.
    pub(super) fn schedule(self) -> Option<Schedule> {
        let mut schedule = Schedule::default();
        if self.cron.len() > 1 {
            // Several expressions become a combined schedule, which is due whenever any of its entries is.
            let entries = self.cron.iter().map(|cron| {
                let mut entry = ScheduleEntry::default().with_cron(cron);
                entry.timezone.clone_from(&self.timezone);
                entry
            });
            schedule.any = Some(entries.collect());
        } else {
            schedule.cron = self.cron.first().cloned();
            schedule.timezone = self.timezone;
        }

        schedule.at = self.at;
        schedule.after = self.after;
        // The API expresses `--fixed-delay 5m` as `every: 5m` with `fixed_delay: true`.
        schedule.every = self.every.or(self.fixed_delay.map(Interval::Exact));
        if self.fixed_delay.is_some() {
            schedule.fixed_delay = Some(true);
        }
        schedule.manual = self.manual;
        schedule.dialect = self.dialect;

        let mut calendar = CalendarRule::default();
        calendar.name = self.calendar;
        calendar.on_holiday = self.on_holiday;
        calendar.business_day = self.business_day;
        if calendar != CalendarRule::default() {
            schedule.calendar = Some(calendar);
        }

        schedule.anchor = self.anchor;
        schedule.start_at = self.start_at;
        schedule.end_at = self.end_at;
        schedule.max_runs = self.max_runs;
        schedule.jitter = self.jitter;
        if !self.exclude.is_empty() {
            schedule.exclude = Some(self.exclude.into_iter().map(|flag| flag.exclusion).collect());
        }

        (schedule != Schedule::default()).then_some(schedule)
    }
}

/// Parses `--exclude` as `FROM/TO` or as a cron expression. Both can contain a slash, but a cron expression has at
/// least five words, and two times have at most four.
fn exclusion(text: &str) -> Result<ExcludeFlag, &'static str> {
    let word_count = text.split_whitespace().filter(|word| *word != "/").count();
    let is_cron = word_count >= 5 || text.contains('=');

    let mut exclusion = Exclusion::default();
    let mut last_day = None;
    if !is_cron && let Some((from, to)) = text.split_once('/') {
        exclusion.from = Some(from.parse()?);
        exclusion.to = Some(to.parse()?);

        // The API's range ends before `to`, so the last day is included by naming the next midnight.
        if is_bare_date(from)
            && is_bare_date(to)
            && let Some(ScheduleTime(Written::Local(midnight_ms))) = exclusion.to
        {
            last_day = exclusion.to.replace(ScheduleTime(Written::Local(midnight_ms + DAY_MS)));
        }
    } else {
        exclusion.cron = Some(text.to_owned());
    }
    Ok(ExcludeFlag { exclusion, last_day })
}

/// Whether the text is a date without a time of day. [`read_date`] alone also accepts a trailing 00:00.
fn is_bare_date(text: &str) -> bool {
    read_date(text).is_ok() && read_date(&format!("{} 00:00", text.trim())).is_ok()
}

/// Ends each of the `date_ranges` of `new` before its last day if the `stored` task's range does. A stored task may have
/// been created by the same flags with that meaning, and repeating its create must not be a conflict.
pub(super) fn keep_stored_ends(new: &mut Schedule, date_ranges: &[(usize, ScheduleTime)], stored: &Schedule) {
    let (Some(exclusions), Some(stored_exclusions)) = (&mut new.exclude, &stored.exclude) else {
        return;
    };

    for &(index, last_day) in date_ranges {
        let stored_end = stored_exclusions.get(index).and_then(|exclusion| exclusion.to);
        if stored_end.is_some_and(|end| is_same_time(last_day, end, stored)) {
            exclusions[index].to = Some(last_day);
        }
    }
}

/// Whether `given` is the time `stored_time` of the schedule `stored`. Without an offset, it is in that schedule's zone.
pub(crate) fn is_same_time(given: ScheduleTime, stored_time: ScheduleTime, stored: &Schedule) -> bool {
    let Written::Local(local_ms) = given.0 else {
        return given == stored_time;
    };

    let clock = zone(stored).and_then(|zone| LocalClock::new(zone).ok());
    clock.is_some_and(|clock| Written::Absolute(clock.instant_ms(local_ms)) == stored_time.0)
}

/// The time zone of the schedule, or of its first cron expression.
pub(crate) fn zone(schedule: &Schedule) -> Option<&str> {
    if let Some(zone) = effective_zone(schedule.cron.as_deref(), schedule.timezone.as_deref()) {
        return Some(zone);
    }

    let mut entries = schedule.any.iter().flatten();
    entries.find_map(|entry| effective_zone(entry.cron.as_deref(), entry.timezone.as_deref()))
}

/// A `TZ=` prefix of the cron expression overrides the field `timezone`.
fn effective_zone<'a>(cron: Option<&'a str>, timezone: Option<&'a str>) -> Option<&'a str> {
    cron.and_then(|cron| split_timezone(cron).0).or(timezone)
}

/// Fetches a task's time zone for display. `None`, meaning UTC, if the output uses no zones or the task cannot be read.
pub(crate) async fn look_up_zone(api: &Api, show: Show, id: &str) -> Option<String> {
    if !show.uses_zones() {
        return None;
    }
    let task = api.auxiliary_client().tasks().get(id).await.ok()?;
    zone(&task.definition.schedule).map(str::to_owned)
}

/// Converts a time that the user has given to a timestamp. A time without a UTC offset is read in the time zone of the
/// task `id`. If the command covers many tasks, `id` is `None`, and such a time is an error.
pub(crate) async fn in_zone_of(
    api: &Api,
    id: Option<&str>,
    time: Option<ScheduleTime>,
) -> anyhow::Result<Option<Timestamp>> {
    const ADVICE: &str = "add an offset, as in 2027-01-01T08:00:00+08:00";

    let Some(ScheduleTime(Written::Local(local_ms))) = time else {
        // The time is absent, or needs no time zone.
        return Ok(time.and_then(ScheduleTime::timestamp));
    };
    let Some(id) = id else {
        return Err(usage(format!("tasks may have different time zones: {ADVICE}")));
    };

    let schedule = api.auxiliary_client().tasks().get(id).await?.definition.schedule;
    let Some(zone) = zone(&schedule) else {
        return Err(usage(format!("the task has no time zone: {ADVICE}")));
    };

    let instant_ms = LocalClock::new(zone)?.instant_ms(local_ms);
    Ok(Some(Timestamp::from_millis(instant_ms)))
}

/// Describes a schedule on one line.
pub(super) fn summary(schedule: &Schedule, times: &Times) -> String {
    let mut parts = Vec::from_iter(schedule.cron.clone());
    if schedule.manual {
        parts.push("manual".to_owned());
    }
    if let Some(dialect) = schedule.dialect
        && dialect != Dialect::Linux
    {
        parts.push(format!("({dialect})"));
    }
    parts.extend(schedule.timezone.clone());

    if let Some(at) = schedule.at {
        parts.push(times.format(at));
    }
    match schedule.every {
        Some(delay) if schedule.fixed_delay == Some(true) => parts.push(format!("fixed delay {delay}")),
        Some(interval) => parts.push(format!("every {interval}")),
        None => {}
    }
    if let Some(delay) = schedule.after {
        parts.push(format!("after {delay}"));
    }

    // A combined schedule lists its parts in `any`.
    if let Some(entries) = &schedule.any {
        let summaries = entries.iter().map(|entry| summary(&entry.clone().into(), times));
        parts.push(summaries.collect::<Vec<_>>().join("; "));
    }
    if let Some(rule) = &schedule.calendar
        && let Some(name) = &rule.name
    {
        parts.push(format!("calendar {name}"));
    }

    parts.join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn schedule(json: &Value) -> Schedule {
        serde_json::from_str(&json.to_string()).expect("a schedule")
    }

    #[test]
    fn a_period_may_have_local_times_with_spaces() {
        let period = exclusion("2027-01-05 08:00/2027-01-06").expect("valid").exclusion;
        assert_eq!(
            (period.from, period.to),
            ("2027-01-05T08:00".parse().ok(), "2027-01-06T00:00".parse().ok())
        );
        assert_eq!(
            exclusion("*/5 * * * *").expect("valid").exclusion.cron.as_deref(),
            Some("*/5 * * * *")
        );
    }

    #[test]
    fn a_summary_has_every_part_of_a_schedule() {
        let summary = |json| summary(&schedule(&json), &Times::default());
        assert_eq!(summary(json!({"after": "30m"})), "after 30m");
        let any = json!({"any": [{"cron": "@daily", "timezone": "UTC"}, {"every": "5m"}]});
        assert_eq!(summary(any), "@daily UTC; every 5m");
    }
}
