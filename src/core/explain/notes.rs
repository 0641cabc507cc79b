//! Warnings for schedules and callbacks that are valid, but often do not do what their author intended.

use crate::retry::RetryPolicy;
use crate::task::{Bounds, Definition, Schedule};
use crate::template::has_placeholder;
use xcron_schedule::{LocalClock, Seed, Series, other_meanings};
use xcron_types::instant::duration;
use xcron_types::language::Language;
use xcron_types::task::Dialect;
use xcron_types::text::plain;

const DAY_MS: u64 = 86_400_000;

/// Returns warnings about surprising behaviour of a valid schedule. Called on every create, so it must be nearly free
/// for common schedules.
///
/// `bounds` has the schedule's options, such as its start, time zone and cron dialect.
pub fn notes(schedule: &Schedule, bounds: &Bounds, language: Language) -> Vec<String> {
    let mut notes = Vec::new();
    if schedule.is_fixed_delay() {
        // The warnings are all about clock times, and a fixed delay has none: each run follows the previous one's end.
        return notes;
    }

    for entry in schedule.entries() {
        // Warn of syntax that other schedulers read differently.
        if let Schedule::Cron { expression, .. } = entry {
            notes.extend(other_meanings(expression, bounds.dialect, language));
        }
    }

    if let Some(zone) = bounds.timezone.as_deref().or(schedule.timezone()) {
        notes.extend(inverted_zone_sign_note(zone, language));
        notes.extend(clock_change_note(schedule, zone, language));
    }

    if bounds.jitter_ms != 0 && bounds.end_ms.is_some() {
        notes.push(
            language
                .t("A run that `jitter` would delay until `end_at` or later is left out.")
                .into(),
        );
    }

    // Consecutive entries of the schedule can give the same warning.
    notes.dedup();
    notes
}

/// Warns that a zone such as `Etc/GMT+2` is behind UTC, although its name suggests that it is ahead.
fn inverted_zone_sign_note(zone: &str, language: Language) -> Option<String> {
    if !zone.starts_with("Etc/GMT+") || zone == "Etc/GMT+0" {
        return None;
    }

    let note = language.t("{} is behind UTC: these names have the opposite sign. For a zone ahead of UTC, write {}.");
    Some(note.with(zone).with(zone.replace('+', "-")).into())
}

/// Warns if an interval of whole days is used in a `zone` with daylight saving time, where its local time will shift.
fn clock_change_note(schedule: &Schedule, zone: &str, language: Language) -> Option<String> {
    let mut intervals_ms = schedule.entries().iter().filter_map(interval_ms);
    let has_whole_days = intervals_ms.any(|ms| ms.is_multiple_of(DAY_MS));
    let will_shift = has_whole_days && LocalClock::new(zone).is_ok_and(|clock| clock.changes_regularly());
    if !will_shift {
        return None;
    }

    let note = language.t("The interval counts days of 24 hours, so its local time shifts when clocks change in {}, and a date can be repeated or left out. To keep the local time, update only `every`, to days or weeks such as 1d.");
    Some(note.with(zone).into())
}

/// The interval of `every`, or of `rate(...)` or `@every` in a cron expression.
fn interval_ms(entry: &Schedule) -> Option<u64> {
    match entry {
        Schedule::Every { interval_ms, .. } => Some(*interval_ms),
        Schedule::Cron { expression, .. } if plain(expression).contains(['(', '@']) => {
            match Series::parse(expression, "UTC", Dialect::Linux, Seed::default(), 0) {
                Ok(Series::Every { interval_ms, .. }) => Some(interval_ms),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Returns warnings about settings of a task that have no effect or look mistaken. `has_limits` is called with the name
/// of the task's flow, and returns whether any limits are set for that flow.
pub fn without_effect(task: &Definition, has_limits: impl FnOnce(&str) -> bool, language: Language) -> Vec<String> {
    let callback = &task.callback;
    let mut notes = Vec::new();

    let header_values = callback.headers.iter().map(|(_, value)| value.as_str());
    let body = str::from_utf8(&callback.body).unwrap_or_default();
    let mut texts = header_values.chain([callback.url.as_str(), body]);
    // A recurring task has literal placeholders only on purpose.
    if !task.schedule.is_periodic() && !callback.is_template() && texts.any(has_placeholder) {
        notes.push(language.t("The callback has a placeholder, which is sent as text. To have it replaced, set `callback.template` (--template).").into());
    }

    notes.extend(task.retry.and_then(|policy| unreachable_max_age_note(policy, language)));
    notes.extend(missing_rerun_note(task, language));
    notes.extend(crate::features::periods::notes::of_definition(task, language));

    if let Some(flow) = &task.flow
        && !has_limits(flow)
    {
        notes.push(unlimited_flow(flow, language));
    }
    notes
}

/// Warns if the default number of attempts is used up long before `retry.max_age`. The author probably wanted to retry
/// until that age, which needs `retry.persistent`.
fn unreachable_max_age_note(policy: RetryPolicy, language: Language) -> Option<String> {
    let has_max_age = policy.age_max_ms != 0;
    let has_default_attempts = policy.attempts_max == RetryPolicy::default().attempts_max;
    if !has_max_age || !has_default_attempts {
        return None;
    }

    // Do not warn if the retries last for more than half of `max_age`.
    let total_ms = total_backoff_ms(policy);
    if policy.age_max_ms < 2 * total_ms {
        return None;
    }

    let note = language.t("A run ends after {} attempts, within about {}, long before `retry.max_age`. To retry until that age, set `retry.persistent`.");
    Some(note.with(policy.attempts_max).with(duration(total_ms)).into())
}

/// Warns if a long job has a `retry` policy but no `rerun`. The author may expect a failed job to be retried, but the
/// policy then ends when the receiver accepts the job.
fn missing_rerun_note(task: &Definition, language: Language) -> Option<String> {
    let completion = task.callback.completion()?;
    let has_retries = task.retry?.attempts_max != 1;
    if completion.rerun || !has_retries {
        return None;
    }

    let note = language.t("`retry` applies only until the job is accepted: a job that then fails is not run again. If it is safe to repeat, set `callback.completion.rerun` (--job-rerun).");
    Some(note.into())
}

/// The sum of the delays between all attempts of a run, without jitter.
fn total_backoff_ms(policy: RetryPolicy) -> u64 {
    let mut total_ms = 0;
    let mut delay_ms = policy.first_delay_ms;
    for _ in 1..policy.attempts_max {
        total_ms += delay_ms;

        let grown_ms = delay_ms * u64::from(policy.factor_percent) / 100;
        delay_ms = policy.delay_max_ms.min(grown_ms);
    }
    total_ms
}

pub fn unlimited_flow(name: &str, language: Language) -> String {
    language
        .t("The flow {} has no limits. Check its name, or set them with 'xcron flow set'.")
        .with(name)
        .into()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_an_age_that_the_default_attempts_cannot_reach_has_a_note() {
        for (retry, has_note) in [
            (json!({"max_age": "7d"}), true),
            (json!({"max_age": "5m"}), false),
            (json!({"max_age": "7d", "persistent": true}), false),
            (json!({"max_age": "7d", "max_attempts": 3}), false),
            (json!("patient"), false),
        ] {
            let task = json!({"schedule": {"every": "1d"}, "callback": {"url": "http://h/"}, "retry": retry});
            let task = crate::form::read::whole(task.to_string().as_bytes(), "default", 0).expect("valid");
            let notes = without_effect(&task, |_| true, Language::English).concat();
            assert_eq!(
                notes.contains("6 attempts, within about 10m"),
                has_note,
                "{retry}: {notes}"
            );
        }
    }

    #[test]
    fn only_a_long_job_with_retries_and_no_rerun_has_a_note() {
        let job = json!({"timeout": "2h"});
        for (retry, completion, has_note) in [
            (json!("persistent"), &job, true),
            (json!({"max_attempts": 3}), &job, true),
            (json!({"max_attempts": 1}), &job, false),
            (Value::Null, &job, false),
            (json!("persistent"), &json!({"timeout": "2h", "rerun": true}), false),
            (json!("persistent"), &Value::Null, false),
        ] {
            let callback = json!({"url": "http://h/", "completion": completion});
            let task = json!({"schedule": {"every": "1d"}, "callback": callback, "retry": retry});
            let definition = crate::form::read::whole(task.to_string().as_bytes(), "default", 0).expect("valid");

            let notes = without_effect(&definition, |_| true, Language::English).concat();
            assert_eq!(notes.contains("is not run again"), has_note, "{task}: {notes}");
        }
    }

    fn schedule_notes(schedule: &Value) -> String {
        let given = serde_json::from_str(&schedule.to_string()).expect("a schedule");
        let (schedule, bounds) = crate::form::schedule::from_spec(given, 0).expect("valid");
        notes(&schedule, &bounds, Language::English).concat()
    }

    #[test]
    fn whole_days_have_a_note_only_where_clocks_change() {
        for (field, value, zone, has_note) in [
            ("every", "24h", "Europe/Berlin", true),
            ("every", "1d", "Europe/Berlin", false),
            ("every", "168h", "America/New_York", true),
            ("cron", "rate(1 day)", "Europe/Berlin", true),
            ("cron", "@daily", "Europe/Berlin", false),
            ("every", "1h", "Europe/Berlin", false),
            ("every", "24h", "Asia/Shanghai", false),
        ] {
            let notes = schedule_notes(&json!({field: value, "timezone": zone}));
            assert_eq!(notes.contains("clocks change"), has_note, "{value} in {zone}");
        }
    }

    #[test]
    fn only_day_fields_that_kubernetes_reads_differently_have_a_note() {
        let has_note = |days| schedule_notes(&json!({"cron": format!("0 3 {days}")})).contains("Kubernetes");
        assert_eq!(["*/2 * 1", "1-7 * */2", "1,* * 1"].map(has_note), [true; 3]);
        assert_eq!(
            ["*/2 * *", "*/1 * 1", "1-31/2 * 1", "13 * FRI"].map(has_note),
            [false; 4]
        );
    }
}
