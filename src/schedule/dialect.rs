//! Explains how cron dialects read the same expression differently, and parses the forms `rate(...)`, `at(...)` and
//! `@every`.

use crate::error::{CronError, Field};
use crate::field::is_step_on_single;
use crate::line::{self, DayRule, Line, argument_of, split_timezone};
use crate::{Cron, LocalClock, Seed, Series};
use xcron_types::instant::{Written, read_duration, read_instant};
use xcron_types::language::Language;
use xcron_types::limits::{CRON_MS_MAX, INTERVAL_MS_MIN};
use xcron_types::task::Dialect;
use xcron_types::text::plain;

const OTHERS: [(Dialect, &str); 3] = [
    (Dialect::Quartz, "Quartz"),
    (Dialect::Spring, "Spring"),
    (Dialect::Aws, "AWS"),
];

/// Like [`line::parse`], but if the Linux dialect rejects an expression that other dialects accept, the error says what
/// it means in those. The error suggests no edit, because an edit could change that meaning.
pub(super) fn parse(expression: &str, dialect: Dialect, seed: Seed) -> Result<Line, CronError> {
    line::parse(expression, dialect, seed).map_err(|error| {
        let cause = match &error {
            _ if dialect != Dialect::Linux => return error,
            CronError::Field { field, item, .. } => format!("{field}: {item:?}"),
            CronError::FieldCount { found } => format!("it has {found} fields"),
            _ => return error,
        };
        let reading = |(dialect, name): (Dialect, &str)| {
            let meaning = meaning(expression, dialect)?;
            Some(format!("In {name} (\"{dialect}\") it runs {meaning}."))
        };
        let readings = OTHERS.into_iter().filter_map(reading).collect::<Vec<_>>().join(" ");
        if readings.is_empty() {
            error
        } else {
            CronError::OtherDialect { cause, readings }
        }
    })
}

/// Describes in English when `expression` runs in `dialect`, without the time zone. `None` if the expression is invalid
/// there.
fn meaning(expression: &str, dialect: Dialect) -> Option<String> {
    let cron = Cron::of_line(&line::parse(expression, dialect, Seed::default()).ok()?, "UTC").ok()?;
    Some(cron.phrase(Language::English).rsplit_once(" (")?.0.to_owned())
}

/// Returns warnings for a valid expression that is often misunderstood, or that other schedulers read differently.
pub fn other_meanings(expression: &str, dialect: Dialect, language: Language) -> Vec<String> {
    let mut notes = Vec::new();
    let text = plain(expression);
    let fields: Vec<&str> = split_timezone(text.trim_ascii()).1.split_ascii_whitespace().collect();
    let is_step_after_name = |item: &&str| {
        item.contains('/')
            && item
                .get(..3)
                .is_some_and(|name| name.bytes().all(|byte| byte.is_ascii_alphabetic()))
    };
    if dialect == Dialect::Quartz
        && let Some(item) = fields
            .iter()
            .flat_map(|field| field.split(','))
            .find(is_step_after_name)
    {
        notes.push(language.t("The step in {} applies here, but Quartz ignores a step after a name. To keep Quartz's runs, remove the step.").with(item).into());
    }
    if let Some(item) = long_step(split_timezone(text.trim_ascii()).1, dialect) {
        notes.push(language.t("The step in {} is longer than its field, so only the first value matches. For a fixed interval, use `every`.").with(item).into());
    }
    if dialect != Dialect::Linux || fields.len() < 5 {
        return notes;
    }
    let is_choice_of_days = |item: &&str| item.len() > 1 && item.contains('~');
    if let Some(item) = fields[fields.len() - 3..].iter().copied().find(is_choice_of_days) {
        let note = language.t("{} picks one value for this task. For all of them, write {}.");
        notes.push(note.with(item).with(item.replace('~', "-")).into());
    }
    let read = |dialect| Some(line::parse(expression, dialect, Seed::default()).ok()?.fields);
    if let [_, _, dates, _, weekdays] = fields[..]
        && dates != "*"
        && weekdays != "*"
        && let Some(linux) = read(Dialect::Linux)
    {
        // Kubernetes (robfig/cron) requires both day fields to match if any of their items is a star without a step.
        // Linux cron requires that if either field's first character is a star.
        let needs_both = dates
            .split(',')
            .chain(weekdays.split(','))
            .any(|item| matches!(item, "*" | "?" | "*/1"));
        match (linux.day_rule(), needs_both) {
            (DayRule::Both, false) => notes.push(language.t("The task runs only on days that match both day fields, as in Linux cron. Kubernetes runs this line on days that match either: for that, write a range such as 1-31/2 instead of */2.").into()),
            (DayRule::Either, true) => notes.push(language.t("The task runs on days that match either day field, as in Linux cron. Kubernetes runs this line only on days that match both: for that, replace the list that contains * with a single *.").into()),
            _ => {}
        }
    }
    // Most expressions do not restrict the day of the week, so check that before parsing again.
    if fields.len() == 6
        && fields[5] != "*"
        && let Some((linux, spring)) = read(Dialect::Linux).zip(read(Dialect::Spring))
    {
        if linux.day_rule() == DayRule::Either {
            let note = language.t("It runs on days that match either day field. In Spring both must match: for that, set `dialect` to `spring`.");
            notes.push(note.into());
        } else if linux.day_of_week.bits != spring.day_of_week.bits {
            let note = language.t("The step in the day of the week counts from Sunday. In Spring it counts from Monday: for that, set `dialect` to `spring`.");
            notes.push(note.into());
        }
    }
    notes
}

/// The first item of a valid expression whose step is longer than its field.
fn long_step(expression: &str, dialect: Dialect) -> Option<&str> {
    use Field::{DayOfMonth, DayOfWeek, Hour, Minute, Month, Second};
    let (expression, dialect) =
        argument_of("cron", expression).map_or((expression, dialect), |inner| (inner, Dialect::Aws));
    let texts = expression.split_ascii_whitespace();
    let lacks_seconds = dialect == Dialect::Aws || texts.clone().count() == 5;
    let fields = [Second, Minute, Hour, DayOfMonth, Month, DayOfWeek].into_iter();
    let mut fields = fields.skip(lacks_seconds.into()).zip(texts);
    fields.find_map(|(field, text)| text.split(',').find(|item| field.has_long_step(item)))
}

/// Whether a valid expression uses only Vixie cron syntax and the extensions that xcron 0.1.0 and the original API (the
/// legacy routes under `/xcron/`) accept.
pub fn is_classic(expression: &str) -> bool {
    let fields = split_timezone(expression.trim_ascii()).1;
    let is_foreign = fields.contains('(') || fields.starts_with("@every");
    expression.is_ascii() && !is_foreign && !fields.split([' ', '\t', ',']).any(is_step_on_single)
}

impl Series {
    /// Parses a task's `cron` field: a cron expression, `rate(...)`, `@every` or `at(...)`. An interval counts from
    /// `created_ms`.
    pub fn parse(
        expression: &str,
        timezone: &str,
        dialect: Dialect,
        seed: Seed,
        created_ms: u64,
    ) -> Result<Self, CronError> {
        let text = plain(expression);
        let (own_zone, text) = split_timezone(text.trim_ascii());
        let refuse = |problem| CronError::Interval {
            text: text.to_owned(),
            problem,
        };
        let clock = || LocalClock::new(own_zone.unwrap_or(timezone));
        if let Some(interval) = argument_of("rate", text).or(text.strip_prefix("@every ")) {
            let interval_ms = read_duration(interval.trim()).map_err(refuse)?;
            if !(INTERVAL_MS_MIN..=CRON_MS_MAX / 100).contains(&interval_ms) || !interval_ms.is_multiple_of(1_000) {
                return Err(refuse("must be whole seconds, from 1 second to 80 years"));
            }
            return clock().map(|_| Self::Every {
                interval_ms,
                anchor_ms: created_ms,
            });
        }
        let Some(at) = argument_of("at", text) else {
            return Cron::in_dialect(expression, timezone, dialect, seed).map(Self::Cron);
        };
        let at_ms = match (read_instant(at).map_err(refuse)?, clock()?) {
            (Written::Absolute(at_ms), _) => at_ms,
            (Written::Local(local_ms), clock) => clock.instant_ms(local_ms),
        };
        Ok(Self::Once {
            at_ms: at_ms.next_multiple_of(1_000),
        })
    }
}

impl Cron {
    /// Whether the expression allows every day of the month and every day of the week.
    pub fn has_every_day(&self) -> bool {
        let (dates, weekdays) = (self.fields.day_of_month, self.fields.day_of_week);
        dates.bits == Field::DayOfMonth.full() && weekdays.bits == Field::DayOfWeek.full()
    }
}
