//! The flags of a schedule, and how a schedule is shown.

use crate::cli::online::Api;
use crate::cli::output::Show;
use crate::cli::output::times::Times;
use xcron_core::schedule::split_timezone;
use xcron_types::json::{Duration, Timestamp};
use xcron_types::task::{Exclusion, Schedule, ScheduleEntry};

#[derive(Debug, clap::Args)]
pub(super) struct ScheduleFlags {
    /// Cron expression, such as '0 8 * * MON-FRI' (preview it with 'xcron cron next'); can be repeated
    #[arg(long, value_name = "EXPRESSION", group = "kind")]
    cron: Vec<String>,
    /// Run once at this time, such as 2027-01-01T08:00:00Z
    #[arg(long, value_name = "TIMESTAMP", group = "kind")]
    at: Option<Timestamp>,
    /// Run once after this delay, such as 30m or 1h30m
    #[arg(long, value_name = "DURATION", group = "kind")]
    after: Option<Duration>,
    /// Interval between runs, such as 5m
    #[arg(long, value_name = "DURATION", group = "kind")]
    every: Option<Duration>,
    /// IANA time zone of the cron expression, such as Europe/Berlin
    #[arg(long, value_name = "ZONE", conflicts_with_all = ["at", "after", "every"])]
    timezone: Option<String>,
    /// End a recurring task at this time, exclusive
    #[arg(long = "until", value_name = "TIMESTAMP", conflicts_with_all = ["at", "after"])]
    end_at: Option<Timestamp>,
    /// End a recurring task after this many runs
    #[arg(long = "times", value_name = "COUNT", conflicts_with_all = ["at", "after"])]
    max_runs: Option<u32>,
    /// Skip runs that match a cron expression, such as '* * 25 12 *', or fall between two timestamps; can be repeated
    #[arg(long, value_name = "EXPRESSION|FROM/TO", value_parser = exclusion, conflicts_with_all = ["at", "after"])]
    exclude: Vec<Exclusion>,
    /// Delay each run by up to this long, such as 30s; the task id determines the delay
    #[arg(long, value_name = "DURATION")]
    jitter: Option<Duration>,
}

impl ScheduleFlags {
    /// `None` if no flag is given. For an update, the result may be partial: see [`completed`].
    pub(super) fn schedule(self) -> Option<Schedule> {
        let entry = |cron: &String| ScheduleEntry {
            cron: Some(cron.clone()),
            timezone: self.timezone.clone(),
            ..ScheduleEntry::default()
        };
        let is_list = self.cron.len() > 1;
        let schedule = Schedule {
            any: is_list.then(|| self.cron.iter().map(entry).collect()),
            cron: self.cron.first().filter(|_| !is_list).cloned(),
            timezone: self.timezone.filter(|_| !is_list),
            at: self.at,
            after: self.after,
            every: self.every,
            end_at: self.end_at,
            max_runs: self.max_runs,
            exclude: Some(self.exclude).filter(|exclude| !exclude.is_empty()),
            jitter: self.jitter,
            ..Schedule::default()
        };
        (schedule != Schedule::default()).then_some(schedule)
    }
}

/// Parses `FROM/TO` or a cron expression. An expression with a slash always has spaces too.
fn exclusion(text: &str) -> Result<Exclusion, &'static str> {
    let mut exclusion = Exclusion::default();
    match text.split_once('/').filter(|_| !text.contains([' ', '\t'])) {
        Some((from, to)) => (exclusion.from, exclusion.to) = (Some(from.parse()?), Some(to.parse()?)),
        None => exclusion.cron = Some(text.to_owned()),
    }
    Ok(exclusion)
}

/// Fills in what the flags of an update leave out, because the API replaces a schedule as a whole.
pub(super) fn completed(mut new: Schedule, stored: Schedule, next_due_at: Option<Timestamp>) -> Schedule {
    let stored_zone = zone(&stored).unwrap_or("UTC").to_owned();
    let was_recurring = stored.is_recurring();
    let has_kind = new.cron.is_some() || new.any.is_some() || new.every.is_some() || !new.is_recurring();
    if !has_kind {
        (new.cron, new.any, new.every) = (stored.cron, stored.any, stored.every);
        (new.at, new.after, new.anchor) = (stored.at, stored.after, stored.anchor);
        // Sending `after` again would restart its countdown.
        if new.after.is_some() && next_due_at.is_some() {
            (new.at, new.after) = (next_due_at, None);
        }
        // A zone in the expression would override the new one.
        if new.timezone.is_some() {
            let entries = new.any.iter_mut().flatten().map(|entry| &mut entry.cron);
            for cron in entries.chain([&mut new.cron]).flatten() {
                *cron = split_timezone(cron).1.to_owned();
            }
        }
    }
    if let Some(entries) = &mut new.any {
        let zone = new.timezone.take();
        for entry in entries {
            let default = entry.cron.as_ref().map(|_| stored_zone.clone());
            entry.timezone = zone.clone().or(entry.timezone.take()).or(default);
        }
    } else if new.cron.is_some() {
        new.timezone.get_or_insert(stored_zone);
    }
    if new.is_recurring() && was_recurring {
        new.start_at = new.start_at.or(stored.start_at);
        new.end_at = new.end_at.or(stored.end_at);
        new.max_runs = new.max_runs.or(stored.max_runs);
        new.exclude = new.exclude.or(stored.exclude);
    }
    new.jitter = new.jitter.or(stored.jitter);
    new
}

/// The time zone of the schedule's first cron expression.
pub(super) fn zone(schedule: &Schedule) -> Option<&str> {
    let entries = schedule
        .any
        .iter()
        .flatten()
        .map(|entry| (&entry.cron, &entry.timezone));
    std::iter::once((&schedule.cron, &schedule.timezone))
        .chain(entries)
        .find_map(|(cron, zone)| {
            cron.as_deref()
                .and_then(|cron| split_timezone(cron).0)
                .or(zone.as_deref())
        })
}

/// The time zone of a task, if the output needs it. If the task cannot be read, its times are shown in UTC.
pub(in crate::cli) async fn look_up_zone(api: &Api, show: Show, id: &str) -> Option<String> {
    if !show.uses_zones() {
        return None;
    }
    let task = api.lookup().get_task(id).await.ok()?;
    zone(&task.definition.schedule).map(str::to_owned)
}

/// A schedule on one line.
pub(super) fn summary(schedule: &Schedule, times: &Times) -> String {
    let entry = |entry: &ScheduleEntry| summary(&entry.clone().into(), times);
    let parts = [
        schedule.cron.clone(),
        schedule.timezone.clone(),
        schedule.at.map(|at| times.format(at)),
        schedule.every.map(|every| format!("every {every}")),
        schedule.after.map(|after| format!("after {after}")),
        (schedule.any.as_ref()).map(|any| any.iter().map(entry).collect::<Vec<_>>().join("; ")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn schedule(json: &Value) -> Schedule {
        serde_json::from_str(&json.to_string()).expect("a schedule")
    }

    #[test]
    fn an_update_keeps_the_rest_of_the_schedule() {
        let stored = json!({"cron": "0 2 * * *", "timezone": "Europe/Berlin", "max_runs": 9, "jitter": "5m"});
        for (new, whole) in [
            (
                json!({"cron": "0 3 * * *"}),
                json!({"cron": "0 3 * * *", "timezone": "Europe/Berlin", "max_runs": 9, "jitter": "5m"}),
            ),
            (
                json!({"every": "1h", "max_runs": 2}),
                json!({"every": "1h", "max_runs": 2, "jitter": "5m"}),
            ),
            (json!({"after": "5s"}), json!({"after": "5s", "jitter": "5m"})),
            (
                json!({"timezone": "UTC", "max_runs": 2}),
                json!({"cron": "0 2 * * *", "timezone": "UTC", "max_runs": 2, "jitter": "5m"}),
            ),
            (
                json!({"any": [{"cron": "@daily"}, {"cron": "@hourly", "timezone": "UTC"}]}),
                json!({"any": [{"cron": "@daily", "timezone": "Europe/Berlin"}, {"cron": "@hourly", "timezone": "UTC"}],
                    "max_runs": 9, "jitter": "5m"}),
            ),
        ] {
            assert_eq!(
                completed(schedule(&new), schedule(&stored), None),
                schedule(&whole),
                "{new}"
            );
        }
    }

    #[test]
    fn a_new_zone_applies_to_every_stored_expression() {
        let any =
            |zone| json!({"any": [{"cron": "@daily", "timezone": zone}, {"cron": "0 9 * * *", "timezone": zone}]});
        let new = schedule(&json!({"timezone": "Asia/Tokyo"}));
        assert_eq!(
            completed(new, schedule(&any("UTC")), None),
            schedule(&any("Asia/Tokyo"))
        );
    }

    #[test]
    fn an_update_does_not_restart_a_countdown() {
        let (new, stored) = (json!({"jitter": "1s"}), json!({"after": "30m"}));
        let due = "2200-01-01T00:00:00Z";
        let whole = completed(schedule(&new), schedule(&stored), due.parse().ok());
        assert_eq!(whole, schedule(&json!({"at": due, "jitter": "1s"})));
    }

    #[test]
    fn a_zone_in_the_expression_is_kept_or_replaced_like_any_other() {
        let stored = json!({"cron": "TZ=Asia/Shanghai 0 1 * * *", "timezone": "UTC"});
        for (new, cron, zone) in [
            (json!({"cron": "0 2 * * *"}), "0 2 * * *", "Asia/Shanghai"),
            (json!({"timezone": "Europe/Berlin"}), "0 1 * * *", "Europe/Berlin"),
        ] {
            let whole = completed(schedule(&new), schedule(&stored), None);
            assert_eq!(whole, schedule(&json!({"cron": cron, "timezone": zone})));
        }
    }

    #[test]
    fn a_summary_has_every_part_of_a_schedule() {
        let summary = |json| summary(&schedule(&json), &Times::default());
        assert_eq!(summary(json!({"after": "30m"})), "after 30m");
        let any = json!({"any": [{"cron": "@daily", "timezone": "UTC"}, {"every": "5m"}]});
        assert_eq!(summary(any), "@daily UTC; every 5m");
    }
}
