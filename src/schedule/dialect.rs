//! Explains how cron dialects read the same expression differently, and parses the forms `rate(...)`, `at(...)` and
//! `@every`.

use crate::error::{CronError, Field};
use crate::field::is_step_on_single;
use crate::line::{self, DayRule, Fields, Line, argument_of, split_timezone};
use crate::{Cron, LocalClock, Seed, Series};
use xcron_types::instant::{Written, read_duration, read_instant};
use xcron_types::language::Language;
use xcron_types::limits::{CRON_MS_MAX, INTERVAL_MS_MIN};
use xcron_types::task::Dialect;
use xcron_types::text::plain;

/// The longest interval of `rate(...)` and `@every`: about 80 years.
const INTERVAL_MS_MAX: u64 = CRON_MS_MAX / 100;

const OTHER_DIALECTS: [(Dialect, &str); 3] = [
    (Dialect::Quartz, "Quartz"),
    (Dialect::Spring, "Spring"),
    (Dialect::Aws, "AWS"),
];

/// Parses a cron expression. If it is invalid in the Linux dialect but valid in others, such as Quartz, the error
/// explains when it would run in those.
pub(super) fn parse(expression: &str, dialect: Dialect, seed: Seed) -> Result<Line, CronError> {
    let error = match line::parse(expression, dialect, seed) {
        Err(error) if dialect == Dialect::Linux => error,
        result => return result,
    };

    let cause = match &error {
        CronError::Field { field, item, .. } => format!("{field}: {item:?}"),
        CronError::FieldCount { found } => format!("it has {found} fields"),
        // Only the errors above suggest that the expression was written for another dialect.
        _ => return Err(error),
    };

    let mut readings = Vec::new();
    for (dialect, name) in OTHER_DIALECTS {
        if let Some(meaning) = meaning(expression, dialect) {
            readings.push(format!("In {name} (\"{dialect}\") it runs {meaning}."));
        }
    }
    if readings.is_empty() {
        return Err(error);
    }

    Err(CronError::OtherDialect {
        cause,
        readings: readings.join(" "),
    })
}

/// Describes in English when `expression` runs in `dialect`, without the time zone. `None` if the expression is invalid
/// there.
fn meaning(expression: &str, dialect: Dialect) -> Option<String> {
    let line = line::parse(expression, dialect, Seed::default()).ok()?;
    let cron = Cron::of_line(&line, "UTC").ok()?;
    Some(cron.phrase_without_zone())
}

/// The text of a cron expression, in the forms that the warnings need.
struct ExpressionText<'t> {
    /// The expression as the user wrote it, for the parser.
    original: &'t str,
    /// The normalised expression without a prefix such as `CRON_TZ=UTC`.
    without_timezone: &'t str,
    /// `without_timezone`, split at spaces.
    fields: Vec<&'t str>,
}

impl<'t> ExpressionText<'t> {
    /// `normalised` is `original` with its full-width characters and Unicode spaces replaced by ASCII.
    fn new(original: &'t str, normalised: &'t str) -> Self {
        let (_timezone, without_timezone) = split_timezone(normalised.trim_ascii());
        Self {
            original,
            without_timezone,
            fields: without_timezone.split_ascii_whitespace().collect(),
        }
    }

    /// The parsed fields of the expression in `dialect`. `None` if it is invalid there.
    fn parse_as(&self, dialect: Dialect) -> Option<Fields> {
        let parsed = line::parse(self.original, dialect, Seed::default()).ok()?;
        Some(parsed.fields)
    }
}

/// Returns warnings for a valid expression that is often misunderstood, or that other schedulers read differently.
pub fn other_meanings(expression: &str, dialect: Dialect, language: Language) -> Vec<String> {
    // Replace the full-width characters and Unicode spaces that input methods insert.
    let normalised = plain(expression);
    let text = ExpressionText::new(expression, &normalised);

    let mut warnings = Vec::new();
    if dialect == Dialect::Quartz {
        warnings.extend(quartz_warning(&text, language));
    }
    warnings.extend(oversized_step_warning(&text, dialect, language));

    // A shorthand such as `@daily` has no fields to misread.
    let is_shorthand = text.fields.len() < 5;
    if dialect == Dialect::Linux && !is_shorthand {
        warnings.extend(random_range_warning(&text, language));
        warnings.extend(kubernetes_warning(&text, language));
        warnings.extend(spring_warning(&text, language));
    }
    warnings
}

/// Warns of a step after a name, such as `MON/2`, which Quartz ignores.
fn quartz_warning(text: &ExpressionText<'_>, language: Language) -> Option<String> {
    let item = step_after_name(&text.fields)?;
    let note = language.t(
        "The step in {} applies here, but Quartz ignores a step after a name. To keep Quartz's runs, remove the step.",
    );
    Some(note.with(item).into())
}

/// Warns of a step that is longer than its field, such as `*/90` for the minutes.
fn oversized_step_warning(text: &ExpressionText<'_>, dialect: Dialect, language: Language) -> Option<String> {
    let item = item_with_oversized_step(text.without_timezone, dialect)?;
    let note = language.t(
        "The step in {} is longer than its field, so only the first value matches. For a fixed interval, use `every`.",
    );
    Some(note.with(item).into())
}

/// Warns of a range such as `MON~FRI` in the last three fields, which select the date. It picks one value at random,
/// but is easily mistaken for `MON-FRI`.
fn random_range_warning(text: &ExpressionText<'_>, language: Language) -> Option<String> {
    let date_fields = &text.fields[text.fields.len() - 3..];
    let item = *date_fields.iter().find(|item| item.len() > 1 && item.contains('~'))?;

    let note = language.t("{} picks one value for this task. For all of them, write {}.");
    Some(note.with(item).with(item.replace('~', "-")).into())
}

/// The first item that has a step after a name, such as `MON/2`.
fn step_after_name<'t>(fields: &[&'t str]) -> Option<&'t str> {
    let is_name = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphabetic());
    fields
        .iter()
        .flat_map(|field| field.split(','))
        .find(|item| item.contains('/') && item.get(..3).is_some_and(is_name))
}

/// Warns if Kubernetes and Linux cron disagree on whether a day must match both day fields of a five-field expression,
/// or only one of them.
///
/// For example, `0 0 */2 * MON` runs on odd dates that are Mondays in Linux cron, but on all odd dates and all Mondays
/// in Kubernetes.
fn kubernetes_warning(text: &ExpressionText<'_>, language: Language) -> Option<String> {
    let [_, _, dates, _, weekdays] = text.fields[..] else {
        return None;
    };

    // If one day field is a plain `*`, both schedulers go by the other field alone.
    if dates == "*" || weekdays == "*" {
        return None;
    }

    let linux_rule = text.parse_as(Dialect::Linux)?.day_rule();
    let kubernetes_rule = kubernetes_day_rule(dates, weekdays);
    if linux_rule == kubernetes_rule {
        return None;
    }

    let warning = match linux_rule {
        DayRule::BothFields => language.t("The task runs only on days that match both day fields, as in Linux cron. Kubernetes runs this line on days that match either: for that, write a range such as 1-31/2 instead of */2."),
        DayRule::EitherField => language.t("The task runs on days that match either day field, as in Linux cron. Kubernetes runs this line only on days that match both: for that, replace the list that contains * with a single *."),
    };
    Some(warning.into())
}

/// How Kubernetes combines the two day fields. A day must match both only if one of them lists an item that stands for
/// every day, as `1,*` does.
fn kubernetes_day_rule(dates: &str, weekdays: &str) -> DayRule {
    let mut items = dates.split(',').chain(weekdays.split(','));
    if items.any(|item| matches!(item, "*" | "?" | "*/1")) {
        DayRule::BothFields
    } else {
        DayRule::EitherField
    }
}

/// Warns if Spring runs a six-field expression on other days than the Linux dialect does.
fn spring_warning(text: &ExpressionText<'_>, language: Language) -> Option<String> {
    // Spring expressions have six fields, and the dialects differ only if the day of the week is restricted.
    let [_, _, _, _, _, weekdays] = text.fields[..] else {
        return None;
    };
    if weekdays == "*" {
        return None;
    }

    let linux = text.parse_as(Dialect::Linux)?;
    let spring = text.parse_as(Dialect::Spring)?;

    // Given both a date and a weekday, such as `13` and `FRI`, Linux cron runs on either. Spring requires both.
    if linux.day_rule() == DayRule::EitherField {
        let warning = language.t("It runs on days that match either day field. In Spring both must match: for that, set `dialect` to `spring`.");
        return Some(warning.into());
    }

    // The dialects select different weekdays only for a step such as `*/2`, because their weeks start on different
    // days.
    if linux.day_of_week.bits != spring.day_of_week.bits {
        let warning = language.t("The step in the day of the week counts from Sunday. In Spring it counts from Monday: for that, set `dialect` to `spring`.");
        return Some(warning.into());
    }
    None
}

/// Finds the first item of a valid cron expression whose step exceeds the number of values in its field, such as `*/90`
/// for the 60 minutes.
fn item_with_oversized_step(expression: &str, dialect: Dialect) -> Option<&str> {
    let (_, item) = items(expression, dialect).find(|(field, item)| field.has_long_step(item))?;
    Some(item)
}

/// Each comma-separated item of a valid cron expression without a zone, with its field.
pub(super) fn items(expression: &str, dialect: Dialect) -> impl Iterator<Item = (Field, &str)> {
    use Field::{DayOfMonth, DayOfWeek, Hour, Minute, Month, Second};

    // The wrapper `cron(...)` always means the AWS dialect.
    let (expression, dialect) = match argument_of("cron", expression) {
        Some(inner) => (inner, Dialect::Aws),
        None => (expression, dialect),
    };

    let texts = expression.split_ascii_whitespace();
    let lacks_seconds = dialect == Dialect::Aws || texts.clone().count() == 5;
    let fields: &[Field] = if lacks_seconds {
        &[Minute, Hour, DayOfMonth, Month, DayOfWeek]
    } else {
        &[Second, Minute, Hour, DayOfMonth, Month, DayOfWeek]
    };

    fields
        .iter()
        .zip(texts)
        .flat_map(|(field, text)| text.split(',').map(|item| (*field, item)))
}

/// Whether a valid expression uses only Vixie cron syntax and the extensions that the original API (the routes under
/// `/xcron/`) accepts.
pub fn is_classic(expression: &str) -> bool {
    let fields = split_timezone(expression.trim_ascii()).1;
    let is_foreign = fields.contains('(') || fields.starts_with("@every");
    expression.is_ascii() && !is_foreign && !fields.split([' ', '\t', ',']).any(is_step_on_single)
}

impl Series {
    /// Parses a task's `cron` field: a cron expression, `rate(...)`, `@every` or `at(...)`.
    ///
    /// An interval counts from `created_ms`. `seed` picks the task's value from a random range, such as `0~30`.
    pub fn parse(
        expression: &str,
        timezone: &str,
        dialect: Dialect,
        seed: Seed,
        created_ms: u64,
    ) -> Result<Self, CronError> {
        // Accept the full-width characters and Unicode spaces that input methods insert.
        let text = plain(expression);

        // A prefix such as `CRON_TZ=UTC` overrides `timezone`.
        let (prefix_zone, text) = split_timezone(text.trim_ascii());
        let zone = prefix_zone.unwrap_or(timezone);

        let invalid = |problem| CronError::Interval {
            text: text.to_owned(),
            problem,
        };

        if let Some(interval) = argument_of("rate", text).or(text.strip_prefix("@every ")) {
            let interval_ms = parse_interval_ms(interval).map_err(invalid)?;

            // An interval does not use the time zone, but an unknown zone is still an error.
            LocalClock::new(zone)?;
            return Ok(Self::Every {
                interval_ms,
                anchor_ms: created_ms,
            });
        }

        if let Some(at) = argument_of("at", text) {
            let time = read_instant(at).map_err(invalid)?;
            let clock = LocalClock::new(zone)?;
            let at_ms = match time {
                Written::Absolute(at_ms) | Written::Offset(at_ms, _) => at_ms,
                Written::Local(local_ms) => clock.instant_ms(local_ms),
            };

            // Due times are whole seconds. Round up, so that the run is never early.
            return Ok(Self::Once {
                at_ms: at_ms.next_multiple_of(1_000),
            });
        }

        // The cron parser normalises the text and finds its time zone itself, so it gets the original arguments.
        Cron::in_dialect(expression, timezone, dialect, seed).map(Self::Cron)
    }
}

/// Parses the interval of `rate(...)` or `@every`, such as `5 minutes`, into milliseconds.
fn parse_interval_ms(text: &str) -> Result<u64, &'static str> {
    let interval_ms = read_duration(text.trim())?;
    if !(INTERVAL_MS_MIN..=INTERVAL_MS_MAX).contains(&interval_ms) || !interval_ms.is_multiple_of(1_000) {
        return Err("must be whole seconds, from 1 second to 80 years");
    }
    Ok(interval_ms)
}

impl Cron {
    /// Whether the expression allows every day of the month and every day of the week.
    pub fn has_every_day(&self) -> bool {
        let fields = &self.fields;
        fields.day_of_month.bits == Field::DayOfMonth.full() && fields.day_of_week.bits == Field::DayOfWeek.full()
    }
}
