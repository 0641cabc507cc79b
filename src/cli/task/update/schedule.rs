//! Fills in what the flags of an update leave out, because the API replaces a schedule as a whole. No I/O.

use crate::exit::usage;
use crate::task::definition::Reset;
use crate::task::schedule::zone;
use xcron_schedule::split_timezone;
use xcron_types::json::{ScheduleTime, Timestamp};
use xcron_types::v1::{CalendarRule, Schedule, ScheduleEntry};

/// The options of `--reset` that change the schedule.
pub(super) const RESETS: [Reset; 5] = [Reset::Calendar, Reset::Any, Reset::Jitter, Reset::Exclude, Reset::Until];

/// The inputs for completing a schedule update, besides the new and the stored schedule.
#[derive(Clone, Copy, Default)]
pub(super) struct UpdateContext<'a> {
    pub(super) next_due_at: Option<Timestamp>,
    /// Whether the callback has placeholders. Placeholders use the schedule's time zone, so the update must then keep
    /// the stored zone even if the new schedule does not need one.
    pub(super) callback_uses_zone: bool,
    pub(super) resets: &'a [Reset],
}

/// Completes the partial schedule `new` with the parts of `stored` that still apply to it.
///
/// For example, `--timezone` alone keeps the stored cron expression, and `--cron` alone keeps the stored zone and
/// calendar.
pub(super) fn fill_in_from_stored(
    mut new: Schedule,
    mut stored: Schedule,
    context: UpdateContext<'_>,
) -> anyhow::Result<Schedule> {
    // Read the zone before applying `--reset`, which can remove the cron entry that holds the zone.
    let stored_zone = zone(&stored).map(str::to_owned);
    apply_resets(&mut stored, context.resets, &new)?;

    complete_when_to_run(&mut new, &stored, context.next_due_at)?;

    // A combined schedule has several entries, such as two cron expressions, and each may need the zone.
    if is_combined(&new) {
        keep_combined_zones(&mut new, &stored, stored_zone.as_deref());
    } else {
        // Even a schedule without local times keeps its zone if the callback's template formats times in it.
        keep_single_zone(&mut new, &stored, stored_zone.as_deref(), context.callback_uses_zone);
    }

    // A task that only runs manually has no due times to add jitter to.
    if !new.manual {
        new.jitter = new.jitter.or(stored.jitter);
    }
    if repeats(&new) && repeats(&stored) {
        keep_recurring_options(&mut new, stored);
    }
    Ok(new)
}

/// Whether the schedule combines several entries, such as two cron expressions. The API lists them in the field `any`,
/// because the task runs whenever any of them is due.
fn is_combined(schedule: &Schedule) -> bool {
    schedule.any.is_some()
}

/// Removes the parts of `stored` that `--reset` names, so that the `new` schedule does not inherit them.
fn apply_resets(stored: &mut Schedule, resets: &[Reset], new: &Schedule) -> anyhow::Result<()> {
    // `--reset any` removes all entries of a combined schedule, which are in the field called `any`. The user must then
    // say when the task runs instead.
    let removes_entries = resets.contains(&Reset::Any);
    if removes_entries {
        if !says_when_to_run(new) {
            return Err(usage("--reset any needs the new schedule, such as --cron '0 2 * * *'"));
        }
        stored.any = None;
    }

    reset_options(stored, resets);
    Ok(())
}

/// Whether the schedule says when the task runs, as opposed to having only options such as a time zone.
fn says_when_to_run(schedule: &Schedule) -> bool {
    let is_one_shot = schedule.at.is_some() || schedule.after.is_some();
    has_cron(schedule) || schedule.every.is_some() || is_one_shot || schedule.manual
}

/// Completes the fields of `new` that say when the task runs. If `new` has none, it gets the stored ones.
fn complete_when_to_run(new: &mut Schedule, stored: &Schedule, next_due_at: Option<Timestamp>) -> anyhow::Result<()> {
    if !says_when_to_run(new) {
        keep_when_to_run(new, stored, next_due_at);
    } else if has_cron(new) {
        let stored_entries = stored.any.as_deref().unwrap_or_default();
        merge_cron_into_stored_entries(new, stored_entries)?;
    } else if new.every.is_some() && new.fixed_delay.is_none() && stored.fixed_delay == Some(true) {
        // `--every` means a fixed rate, but the API keeps a fixed delay unless the patch turns it off.
        new.fixed_delay = Some(false);
    }
    Ok(())
}

/// Whether the schedule starts more than one run by itself.
fn repeats(schedule: &Schedule) -> bool {
    schedule.is_recurring() && !schedule.manual
}

/// Gives a schedule without entries the time zone of the stored schedule, if it needs a zone and has none.
fn keep_single_zone(new: &mut Schedule, stored: &Schedule, stored_zone: Option<&str>, callback_uses_zone: bool) {
    let uses_zone = callback_uses_zone || has_local_time(new) || has_standalone_zone(stored);
    if new.cron.is_some() || (stored_zone.is_some() && uses_zone) {
        new.timezone
            .get_or_insert_with(|| stored_zone.unwrap_or("UTC").to_owned());
    }
}

/// Sets the time zones of the combined schedule `new`. Each of its cron entries has a zone, and the schedule as a whole
/// may have one too.
///
/// `previous_task_zone` is the zone that the task had before the update, whether from `stored` itself or from one of
/// its entries.
fn keep_combined_zones(new: &mut Schedule, stored: &Schedule, previous_task_zone: Option<&str>) {
    // The value of `--timezone` arrives in the top-level field, but belongs in the entries.
    let requested_zone = new.timezone.take();
    set_zones_of_cron_entries(new, requested_zone.as_deref(), previous_task_zone.unwrap_or("UTC"));

    // The task normally takes its zone from its first cron entry. So a top-level zone is needed only if there is no
    // such entry, or if the user had set one on purpose.
    let needs_top_level_zone = !has_cron(new) || has_standalone_zone(stored);
    if needs_top_level_zone {
        new.timezone = requested_zone.or_else(|| stored.timezone.clone());
    }
}

/// Moves every cron entry of a combined schedule to `requested_zone`. Without a request, an entry keeps its own zone,
/// or gets `default_zone` if it has none.
fn set_zones_of_cron_entries(schedule: &mut Schedule, requested_zone: Option<&str>, default_zone: &str) {
    // The API calls the list of entries `any`.
    let Some(entries) = &mut schedule.any else { return };

    for entry in entries.iter_mut().filter(|entry| entry.cron.is_some()) {
        if let Some(zone) = requested_zone {
            entry.timezone = Some(zone.to_owned());
        } else if entry.timezone.is_none() {
            entry.timezone = Some(default_zone.to_owned());
        }
    }
}

/// Whether the schedule has a top-level time zone but no top-level cron expression. Such a zone was set on purpose, as
/// for local times, so an update keeps it.
fn has_standalone_zone(schedule: &Schedule) -> bool {
    schedule.cron.is_none() && schedule.timezone.is_some()
}

/// Keeps the stored bounds, exclusions, cron dialect and calendar, unless `new` sets its own.
fn keep_recurring_options(new: &mut Schedule, stored: Schedule) {
    new.start_at = new.start_at.or(stored.start_at);
    new.end_at = new.end_at.or(stored.end_at);
    new.max_runs = new.max_runs.or(stored.max_runs);
    new.exclude = new.exclude.take().or(stored.exclude);

    // The dialect says how to read cron expressions, so keep it only if the schedule still has one.
    let excludes_by_cron = new.exclude.iter().flatten().any(|entry| entry.cron.is_some());
    if has_cron(new) || excludes_by_cron {
        new.dialect = new.dialect.or(stored.dialect);
    }

    if let Some(stored_rule) = stored.calendar {
        let rule = new.calendar.take().unwrap_or_default();
        new.calendar = Some(completed_calendar_rule(rule, stored_rule));
    }
}

/// Fills in what the calendar rule `new` leaves out from the `stored` one.
fn completed_calendar_rule(mut new: CalendarRule, stored: CalendarRule) -> CalendarRule {
    new.name = new.name.take().or(stored.name);

    // A rule can have only one of these two options, so keep the stored ones only if `new` sets neither.
    if new.on_holiday.is_none() && new.business_day.is_none() {
        new.on_holiday = stored.on_holiday;
        new.business_day = stored.business_day;
    }
    new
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
/// schedule. The options in `resets` are left out, because the user has cleared them on purpose with `--reset`.
pub(super) fn dropped(stored: &Schedule, new: &Schedule, resets: &[Reset]) -> Vec<&'static str> {
    let mut stored = stored.clone();
    reset_options(&mut stored, resets);
    let has_end = |schedule: &Schedule| schedule.end_at.is_some() || schedule.max_runs.is_some();

    let mut parts = Vec::new();
    if zone(&stored).is_some_and(|name| name != "UTC") && zone(new).is_none() {
        parts.push("time zone");
    }
    if stored.calendar.is_some() && new.calendar.is_none() {
        parts.push("calendar");
    }
    if stored.fixed_delay == Some(true) && new.fixed_delay != Some(true) {
        parts.push("fixed delay");
    }
    if stored.exclude.is_some() && new.exclude.is_none() {
        parts.push("exclusions");
    }
    if has_end(&stored) && !has_end(new) {
        parts.push("end");
    }
    parts
}

fn has_cron(schedule: &Schedule) -> bool {
    schedule.cron.is_some() || schedule.any.iter().flatten().any(|entry| entry.cron.is_some())
}

fn has_local_time(schedule: &Schedule) -> bool {
    let times = [schedule.at, schedule.anchor, schedule.start_at, schedule.end_at];
    times.into_iter().flatten().any(|time| time.timestamp().is_none())
}

/// Copies the fields that say when the task runs, for an update that changes only options such as the time zone.
/// Adjusts the copies where sending them unchanged would have the wrong effect.
fn keep_when_to_run(new: &mut Schedule, stored: &Schedule, next_due_at: Option<Timestamp>) {
    new.cron.clone_from(&stored.cron);
    new.any.clone_from(&stored.any);
    new.every = stored.every;
    new.at = stored.at;
    new.after = stored.after;
    new.manual = stored.manual;
    new.fixed_delay = stored.fixed_delay;

    // An interval that counts from its start follows a new start.
    let follows_start = |anchor: &ScheduleTime| new.start_at.is_some() && Some(*anchor) == stored.start_at;
    new.anchor = new.anchor.or(stored.anchor.filter(|anchor| !follows_start(anchor)));
    for entry in new.any.iter_mut().flatten() {
        entry.anchor.take_if(|anchor| follows_start(anchor));
    }

    // Sending "run after 30m" again would restart the countdown, so send the time at which it ends instead.
    if new.after.is_some()
        && let Some(due_at) = next_due_at
    {
        new.at = Some(due_at.into());
        new.after = None;
    }

    // A stored expression such as `TZ=Asia/Tokyo 0 2 * * *` has its own zone, which would override a requested one.
    if new.timezone.is_some() {
        remove_zone_prefixes(new);
    }
}

/// Removes a prefix such as `TZ=Asia/Tokyo` from each cron expression, because it would override the field `timezone`.
fn remove_zone_prefixes(schedule: &mut Schedule) {
    let entry_crons = schedule.any.iter_mut().flatten().map(|entry| &mut entry.cron);
    for cron in entry_crons.chain([&mut schedule.cron]).flatten() {
        let (_zone, expression) = split_timezone(cron);
        *cron = expression.to_owned();
    }
}

/// Merges the cron expressions of `new` into a stored combined schedule: a list of entries, in the field `any`, that
/// runs the task whenever any of them is due.
///
/// The new expressions replace the stored ones in order, and entries of other kinds are kept. Fails if too few
/// expressions are given, so that none is dropped silently.
fn merge_cron_into_stored_entries(new: &mut Schedule, stored: &[ScheduleEntry]) -> anyhow::Result<()> {
    // Without entries, the stored schedule is not a combined one, and `new` simply replaces its expression.
    if stored.is_empty() {
        return Ok(());
    }

    // Several `--cron` flags arrive as entries in `any`, and a single one in `cron`.
    let replacements = match (new.any.take(), new.cron.take()) {
        (Some(entries), _) => entries,
        (None, Some(cron)) => vec![ScheduleEntry::default().with_cron(cron)],
        (None, None) => Vec::new(),
    };
    let mut replacements = replacements.into_iter();

    let mut entries = stored.to_vec();
    for entry in entries.iter_mut().filter(|entry| entry.cron.is_some()) {
        let replacement = replacements.next().ok_or_else(|| too_few_expressions(stored))?;
        entry.cron = replacement.cron;
        entry.timezone = replacement.timezone.or(entry.timezone.take());
    }

    entries.extend(replacements);
    new.any = Some(entries);
    Ok(())
}

fn too_few_expressions(stored: &[ScheduleEntry]) -> anyhow::Error {
    let expressions = stored.iter().filter_map(|entry| entry.cron.as_ref());
    let quoted: Vec<String> = expressions.map(|cron| format!("{cron:?}")).collect();
    usage(format!(
        "the task has {} cron expressions ({}): give --cron for each, or add --reset any to drop the other entries",
        quoted.len(),
        quoted.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn schedule(json: &Value) -> Schedule {
        serde_json::from_str(&json.to_string()).expect("a schedule")
    }

    fn whole(new: Schedule, stored: Schedule, next_due_at: Option<Timestamp>) -> Schedule {
        fill_in_from_stored(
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
        let refusal = fill_in_from_stored(new(), two(), UpdateContext::default()).expect_err("one would be lost");
        assert!(refusal.to_string().contains("--reset any"), "{refusal}");
        let reset = UpdateContext {
            resets: &[Reset::Any],
            ..UpdateContext::default()
        };
        assert_eq!(
            fill_in_from_stored(new(), two(), reset).ok(),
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
