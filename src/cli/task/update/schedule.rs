//! Fills in what the flags of an update leave out, because the API replaces a schedule as a whole. No I/O.

use crate::exit::usage;
use crate::task::definition::Reset;
use crate::task::schedule::zone;
use xcron_schedule::split_timezone;
use xcron_types::json::Timestamp;
use xcron_types::v1::{Schedule, ScheduleEntry};

/// The options of `--reset` that change the schedule.
pub(super) const RESETS: [Reset; 5] = [Reset::Calendar, Reset::Any, Reset::Jitter, Reset::Exclude, Reset::Until];

/// The inputs for completing a schedule update, besides the new and the stored schedule.
#[derive(Clone, Copy, Default)]
pub(super) struct UpdateContext<'a> {
    pub(super) next_due_at: Option<Timestamp>,
    /// Whether the callback has placeholders. Placeholders use the schedule's time zone, so the update must then keep
    /// the stored zone even if the new schedule does not need one.
    pub(super) is_template: bool,
    pub(super) resets: &'a [Reset],
}

pub(super) fn completed(
    mut new: Schedule,
    mut stored: Schedule,
    update_context: UpdateContext<'_>,
) -> anyhow::Result<Schedule> {
    let UpdateContext {
        next_due_at,
        is_template,
        resets,
    } = update_context;
    let has_zone = zone(&stored).is_some();
    let stored_zone = zone(&stored).unwrap_or("UTC").to_owned();
    let is_recurring = |schedule: &Schedule| schedule.is_recurring() && !schedule.manual;
    let has_kind = has_cron(&new) || new.every.is_some() || !is_recurring(&new);
    if resets.contains(&Reset::Any) {
        if !has_kind {
            return Err(usage("--reset any needs the new schedule, such as --cron '0 2 * * *'"));
        }
        stored.any = None;
    }
    reset_options(&mut stored, resets);
    let was_recurring = is_recurring(&stored);
    if !has_kind {
        keep_kind(&mut new, &stored, next_due_at);
    } else if has_cron(&new) {
        keep_other_entries(&mut new, stored.any.as_deref().unwrap_or_default())?;
    } else if new.every.is_some() && stored.fixed_delay == Some(true) {
        // `--every` means a fixed rate, but the API keeps a fixed delay unless the patch turns it off.
        new.fixed_delay.get_or_insert(false);
    }
    if let Some(entries) = &mut new.any {
        let zone = new.timezone.take();
        for entry in entries.iter_mut().filter(|entry| entry.cron.is_some()) {
            entry.timezone = zone.clone().or(entry.timezone.take()).or(Some(stored_zone.clone()));
        }
        if stored.cron.is_none() && stored.timezone.is_some() || !has_cron(&new) {
            new.timezone = zone.or(stored.timezone);
        }
    } else if new.cron.is_some()
        || has_zone && (is_template || has_local_time(&new) || stored.cron.is_none() && stored.timezone.is_some())
    {
        new.timezone.get_or_insert(stored_zone);
    }
    if is_recurring(&new) && was_recurring {
        new.start_at = new.start_at.or(stored.start_at);
        new.end_at = new.end_at.or(stored.end_at);
        new.max_runs = new.max_runs.or(stored.max_runs);
        new.exclude = new.exclude.or(stored.exclude);
        if has_cron(&new) || new.exclude.iter().flatten().any(|entry| entry.cron.is_some()) {
            new.dialect = new.dialect.or(stored.dialect);
        }
        if let Some(old) = stored.calendar {
            let rule = new.calendar.get_or_insert_default();
            rule.name = rule.name.take().or(old.name);
            if rule.on_holiday.is_none() && rule.business_day.is_none() {
                (rule.on_holiday, rule.business_day) = (old.on_holiday, old.business_day);
            }
        }
    }
    new.jitter = new.jitter.or(stored.jitter.filter(|_| !new.manual));
    Ok(new)
}

fn reset_options(schedule: &mut Schedule, resets: &[Reset]) {
    for reset in resets {
        match reset {
            Reset::Calendar => schedule.calendar = None,
            Reset::Jitter => schedule.jitter = None,
            Reset::Exclude => schedule.exclude = None,
            Reset::Until => schedule.end_at = None,
            _ => {}
        }
    }
}

/// Names the parts of the stored schedule, such as its calendar, that are lost by switching to another kind of
/// schedule.
pub(super) fn dropped(stored: &Schedule, new: &Schedule, resets: &[Reset]) -> Vec<&'static str> {
    let mut stored = stored.clone();
    reset_options(&mut stored, resets);

    let parts = |schedule: &Schedule| {
        [
            (
                "time zone",
                zone(schedule).is_some_and(|name| name != "UTC")
                    || zone(schedule).is_some() && zone(&stored) != zone(schedule),
            ),
            ("calendar", schedule.calendar.is_some()),
            ("fixed delay", schedule.fixed_delay == Some(true)),
            ("exclusions", schedule.exclude.is_some()),
            ("end", schedule.end_at.is_some() || schedule.max_runs.is_some()),
        ]
    };
    let pairs = parts(&stored).into_iter().zip(parts(new));
    pairs
        .filter(|((_, had), (_, has))| *had && !has)
        .map(|((name, _), _)| name)
        .collect()
}

fn has_cron(schedule: &Schedule) -> bool {
    schedule.cron.is_some() || schedule.any.iter().flatten().any(|entry| entry.cron.is_some())
}

fn has_local_time(schedule: &Schedule) -> bool {
    let times = [schedule.at, schedule.anchor, schedule.start_at, schedule.end_at];
    times.into_iter().flatten().any(|time| time.timestamp().is_none())
}

fn keep_kind(new: &mut Schedule, stored: &Schedule, next_due_at: Option<Timestamp>) {
    (new.cron, new.any, new.every) = (stored.cron.clone(), stored.any.clone(), stored.every);
    (new.at, new.after, new.manual) = (stored.at, stored.after, stored.manual);
    new.fixed_delay = stored.fixed_delay;
    new.anchor = new.anchor.or(stored.anchor);
    // Convert `after` to the current due time, because sending `after` again would restart its countdown.
    if let Some(due_at) = next_due_at.filter(|_| new.after.is_some()) {
        (new.at, new.after) = (Some(due_at.into()), None);
    }
    // Remove a `TZ=` prefix from each cron expression, because it would override the new time zone.
    if new.timezone.is_some() {
        let entries = new.any.iter_mut().flatten().map(|entry| &mut entry.cron);
        for cron in entries.chain([&mut new.cron]).flatten() {
            *cron = split_timezone(cron).1.to_owned();
        }
    }
}

/// Replaces the cron expressions in the stored `any` list with the new ones, in order, and keeps its other entries.
/// Fails if too few expressions are given, so that none is dropped silently.
fn keep_other_entries(new: &mut Schedule, stored: &[ScheduleEntry]) -> anyhow::Result<()> {
    if stored.is_empty() {
        return Ok(());
    }
    let single = new
        .cron
        .take()
        .map(|cron| vec![ScheduleEntry::default().with_cron(cron)]);
    let mut given = new.any.take().or(single).unwrap_or_default().into_iter();
    let mut entries = stored.to_vec();
    for entry in entries.iter_mut().filter(|entry| entry.cron.is_some()) {
        let Some(ScheduleEntry { cron, timezone, .. }) = given.next() else {
            let lines: Vec<String> = stored
                .iter()
                .filter_map(|entry| Some(format!("{:?}", entry.cron.as_ref()?)))
                .collect();
            return Err(usage(format!(
                "the task has {} cron expressions ({}): give --cron for each, or add --reset any to drop the other entries",
                lines.len(),
                lines.join(", ")
            )));
        };
        (entry.cron, entry.timezone) = (cron, timezone.or(entry.timezone.take()));
    }
    entries.extend(given);
    new.any = Some(entries);
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn schedule(json: &Value) -> Schedule {
        serde_json::from_str(&json.to_string()).expect("a schedule")
    }

    fn whole(new: Schedule, stored: Schedule, next_due_at: Option<Timestamp>) -> Schedule {
        completed(
            new,
            stored,
            UpdateContext {
                next_due_at,
                ..UpdateContext::default()
            },
        )
        .expect("complete")
    }

    #[test]
    fn what_another_kind_cannot_keep_is_named() {
        let stored = schedule(&json!({"cron": "@daily", "timezone": "Asia/Tokyo", "calendar": {"name": "jp"}}));
        let after = |new| dropped(&stored, &whole(schedule(&new), stored.clone(), None), &[]);
        assert_eq!(after(json!({"manual": true})), ["time zone", "calendar"]);
        assert_eq!(after(json!({"timezone": "UTC"})), [""; 0]);
    }

    #[test]
    fn a_new_expression_drops_no_other_entry_unasked() {
        let any = |cron| json!({"any": [{"every": "1h"}, {"cron": cron, "timezone": "Asia/Tokyo"}]});
        let new = || schedule(&json!({"cron": "@weekly"}));
        assert_eq!(whole(new(), schedule(&any("@daily")), None), schedule(&any("@weekly")));
        let two = || schedule(&json!({"any": [{"cron": "@daily"}, {"cron": "@monthly"}]}));
        let refusal = completed(new(), two(), UpdateContext::default()).expect_err("one would be lost");
        assert!(refusal.to_string().contains("--reset any"), "{refusal}");
        let reset = UpdateContext {
            resets: &[Reset::Any],
            ..UpdateContext::default()
        };
        assert_eq!(
            completed(new(), two(), reset).ok(),
            Some(schedule(&json!({"cron": "@weekly", "timezone": "UTC"})))
        );
    }

    #[test]
    fn the_dialect_and_the_calendar_are_kept() {
        let rule = |cron, on_holiday| json!({"cron": cron, "timezone": "UTC", "dialect": "quartz", "calendar": {"name": "cn", "on_holiday": on_holiday}});
        let new = json!({"cron": "0 0 2 * * ?", "calendar": {"on_holiday": "previous"}});
        assert_eq!(
            whole(schedule(&new), schedule(&rule("0 0 1 * * ?", "next")), None),
            schedule(&rule("0 0 2 * * ?", "previous"))
        );
    }

    #[test]
    fn an_update_keeps_the_rest_of_the_schedule() {
        let stored = json!({"cron": "0 2 * * *", "timezone": "Europe/Berlin", "max_runs": 9, "jitter": "5m"});
        for (new, wanted) in [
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
                whole(schedule(&new), schedule(&stored), None),
                schedule(&wanted),
                "{new}"
            );
        }
    }

    #[test]
    fn a_new_zone_applies_to_every_stored_expression() {
        let any =
            |zone| json!({"any": [{"cron": "@daily", "timezone": zone}, {"cron": "0 9 * * *", "timezone": zone}]});
        let new = schedule(&json!({"timezone": "Asia/Tokyo"}));
        assert_eq!(whole(new, schedule(&any("UTC")), None), schedule(&any("Asia/Tokyo")));
    }

    #[test]
    fn an_update_does_not_restart_a_countdown() {
        let (new, stored) = (json!({"jitter": "1s"}), json!({"after": "30m"}));
        let due = "2200-01-01T00:00:00Z";
        let whole = whole(schedule(&new), schedule(&stored), due.parse().ok());
        assert_eq!(whole, schedule(&json!({"at": due, "jitter": "1s"})));
    }

    #[test]
    fn a_zone_in_the_expression_is_kept_or_replaced_like_any_other() {
        let stored = json!({"cron": "TZ=Asia/Shanghai 0 1 * * *", "timezone": "UTC"});
        for (new, cron, zone) in [
            (json!({"cron": "0 2 * * *"}), "0 2 * * *", "Asia/Shanghai"),
            (json!({"timezone": "Europe/Berlin"}), "0 1 * * *", "Europe/Berlin"),
        ] {
            let whole = whole(schedule(&new), schedule(&stored), None);
            assert_eq!(whole, schedule(&json!({"cron": cron, "timezone": zone})));
        }
    }
}
