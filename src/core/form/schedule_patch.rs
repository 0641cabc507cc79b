//! Merges the `schedule` of a patch into a stored schedule.
//!
//! A plain JSON merge is not enough, because some fields exclude each other, and a stored schedule spells out what its
//! author left to defaults. So the fields that the patch supersedes are removed from the stored schedule first. For
//! example, `{"every":"1h"}` removes `cron`, and `{"timezone":"Asia/Tokyo"}` removes the old zone from the exclusions.

use crate::form::json::value_at;
use crate::form::schedule::{TIMEZONE_DEFAULT, named_zone};
use xcron_schedule::{LocalClock, split_timezone};
use xcron_types::instant::Written;
use xcron_types::json::{Interval, Invalid, Patch, ScheduleTime};
use xcron_types::v1::{Schedule, SchedulePatch};

const DAY_MS: u64 = 86_400_000;

/// Returns the part of `stored` into which the schedule of the task's merge `patch` can be merged as JSON.
pub(super) fn base_for(mut stored: Schedule, patch: &str) -> Schedule {
    // Reading the merged task reports an invalid patch, with the path of its field.
    let Some(Ok(patch)) = value_at(patch, "schedule").map(serde_json::from_str::<SchedulePatch>) else {
        return stored;
    };

    let old_zone = named_zone(&stored).unwrap_or(TIMEZONE_DEFAULT).to_owned();
    if sets_zone(&patch) {
        keep_local_time_of_interval(&mut stored, &old_zone, &patch);
        release_from_zone(&mut stored, &old_zone, &patch);
    }
    keep_zone(&mut stored, &patch, old_zone);
    remove_other_kinds(&mut stored, &patch);

    // An interval that counts from its start follows a new start.
    if is_set(&patch.start_at) {
        let start = stored.start_at;
        stored.anchor.take_if(|anchor| Some(*anchor) == start);
        for entry in stored.any.iter_mut().flatten() {
            entry.anchor.take_if(|anchor| Some(*anchor) == start);
        }
    }

    if let (Some(rule), Some(change)) = (&mut stored.calendar, patch.calendar.value())
        && (is_set(&change.on_holiday) || is_set(&change.business_day))
    {
        rule.on_holiday = None;
        rule.business_day = None;
    }
    stored
}

/// Adds the way out to an error about an option of the schedule that the task's merge `patch` has left in place.
pub(super) fn explain_kept_option(mut invalid: Invalid, patch: &str) -> Invalid {
    let options = [
        "schedule.calendar",
        "schedule.exclude",
        "schedule.end_at",
        "schedule.jitter",
    ];
    if let Some(option) = options.into_iter().find(|option| invalid.field() == Some(*option))
        && value_at(patch, option).is_none()
    {
        invalid.message += ". The task keeps it unless you set it to null (--reset)";
    }
    invalid
}

fn is_set<T>(field: &Patch<T>) -> bool {
    field.value().is_some()
}

fn sets_kind(patch: &SchedulePatch) -> bool {
    is_set(&patch.cron) || is_set(&patch.every) || is_set(&patch.any) || sets_kind_without_series(patch)
}

/// Whether the patch makes the task a one-shot, or one that runs only on request.
fn sets_kind_without_series(patch: &SchedulePatch) -> bool {
    is_set(&patch.at) || is_set(&patch.after) || patch.manual == Patch::Set(true)
}

fn sets_zone(patch: &SchedulePatch) -> bool {
    !patch.timezone.is_keep() || patch.cron.value().is_some_and(|cron| zone_prefix(cron).is_some())
}

/// The zone in a prefix such as `TZ=Asia/Tokyo`, which overrides the field `timezone`.
fn zone_prefix(cron: &str) -> Option<&str> {
    split_timezone(cron.trim()).0
}

/// Removes `old_zone` from everything in `stored` that has inherited it, so that it inherits the new zone.
///
/// A stored entry does not tell whether its author named the zone. One in the schedule's own zone counts as unnamed.
fn release_from_zone(stored: &mut Schedule, old_zone: &str, patch: &SchedulePatch) {
    if let Some(cron) = &mut stored.cron
        && zone_prefix(cron).is_some()
    {
        *cron = split_timezone(cron.trim()).1.to_owned();
    }

    // Without a zone of the whole schedule, entries in several zones have named theirs, except those in UTC.
    let mut entry_zones = stored
        .any
        .iter()
        .flatten()
        .filter_map(|entry| entry.timezone.as_deref());
    let has_one_zone = stored.timezone.is_some() || entry_zones.all(|zone| zone == old_zone);
    let inherited_zone = if has_one_zone { old_zone } else { TIMEZONE_DEFAULT };
    for entry in stored.any.iter_mut().flatten() {
        entry.timezone.take_if(|zone| zone == inherited_zone);
    }

    let Ok(clock) = LocalClock::new(old_zone) else { return };
    for exclusion in stored.exclude.iter_mut().flatten() {
        exclusion.timezone.take_if(|zone| zone == old_zone);

        // A range of whole days stays on its dates.
        if let (Some(from), Some(to)) = (as_date(exclusion.from, &clock), as_date(exclusion.to, &clock)) {
            exclusion.from = Some(from);
            exclusion.to = Some(to);
            // A date needs a named zone, even if that is the default one.
            exclusion.timezone = (patch.timezone == Patch::Reset).then(|| TIMEZONE_DEFAULT.to_owned());
        }
    }
}

/// Turns the anchor of calendar days or months into a local time, so that 09:00 stays 09:00 in the patch's new zone.
fn keep_local_time_of_interval(stored: &mut Schedule, old_zone: &str, patch: &SchedulePatch) {
    let is_local = stored.timezone.is_some() && matches!(stored.every, Some(Interval::Days(_) | Interval::Months(_)));
    let has_new_zone = patch.timezone.value().is_some_and(|zone| zone != old_zone);
    if is_local
        && has_new_zone
        && let Some(anchor) = stored.anchor.and_then(ScheduleTime::timestamp)
        && let Ok(clock) = LocalClock::new(old_zone)
    {
        let local = Some(ScheduleTime(Written::Local(clock.local_ms(anchor.as_millis()))));
        if stored.start_at == stored.anchor {
            stored.start_at = local;
        }
        stored.anchor = local;
    }
}

/// Returns `time` without its offset if it is a midnight on `clock`.
fn as_date(time: Option<ScheduleTime>, clock: &LocalClock) -> Option<ScheduleTime> {
    let at_ms = time?.timestamp()?.as_millis();
    let local_ms = u64::try_from(clock.day(at_ms).0).ok()? * DAY_MS;
    (clock.instant_ms(local_ms) == at_ms).then_some(ScheduleTime(Written::Local(local_ms)))
}

/// Moves `old_zone` to the field `timezone` if the patch replaces the cron expressions that have held it.
fn keep_zone(stored: &mut Schedule, patch: &SchedulePatch, old_zone: String) {
    let names_all_zones = patch.any.value().is_some_and(|entries| {
        let mut expressions = entries.iter().filter(|entry| entry.cron.is_some()).peekable();
        expressions.peek().is_some() && expressions.all(|entry| entry.timezone.is_some())
    });
    let has_zone = stored.timezone.is_some() || old_zone != TIMEZONE_DEFAULT;
    if has_zone && sets_kind(patch) && !sets_zone(patch) && !names_all_zones {
        stored.timezone = Some(old_zone);
    }
}

/// Removes the kind of `stored` if the patch sets another, and the options that mean nothing for the new kind.
///
/// An option that does mean something stays, even if the new kind refuses it. For example, an interval cannot have a
/// calendar, but dropping the calendar would run the task on holidays.
fn remove_other_kinds(stored: &mut Schedule, patch: &SchedulePatch) {
    if patch.fixed_delay == Patch::Set(true) {
        stored.anchor = None;
    }
    if !sets_kind(patch) {
        return;
    }

    let old = std::mem::take(stored);
    stored.timezone = old.timezone;
    if patch.manual != Patch::Set(true) {
        stored.jitter = old.jitter;
    }
    if sets_kind_without_series(patch) {
        return;
    }

    stored.start_at = old.start_at;
    stored.end_at = old.end_at;
    stored.max_runs = old.max_runs;
    stored.exclude = old.exclude;
    stored.calendar = old.calendar;

    let excludes_by_cron = stored.exclude.iter().flatten().any(|entry| entry.cron.is_some());
    if !is_set(&patch.every) || excludes_by_cron {
        stored.dialect = old.dialect;
    }
    // Only a fixed rate has an anchor.
    if is_set(&patch.every) && !is_set(&patch.anchor) {
        stored.anchor = old.anchor;
        stored.fixed_delay = old.fixed_delay;
    }
}
