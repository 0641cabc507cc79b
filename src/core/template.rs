//! Validates the placeholders in a callback, and replaces them for one run (doc/reference/schedules.md#placeholders).
//!
//! The values depend only on the run and on the inputs pinned for it in the task's state, never on the time of sending.

mod placeholder;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt::Write;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use placeholder::{Name, Piece, Placeholder, Values, has_known_name, pieces};

use crate::features::periods::dates::period_of_run;
use crate::form::error::DefinitionError;
use crate::task::{BodyForm, Callback, Definition, FireKey, Overlap, Task, TaskState};
use xcron_schedule::period::Unit;
use xcron_schedule::{CalendarVersion, LocalClock, Shift, steps};
use xcron_types::json::{Fault, Invalid};
use xcron_types::limits::{PLACEHOLDERS_MAX, SCHEDULE_STEPS_MAX};

/// The time used to validate placeholders: 2027-09-29T12:34:56.789Z. A Wednesday in September has the longest day and
/// month names.
const SAMPLE_MS: u64 = 1_822_221_296_789;

/// Stands for a literal `{{`.
const ESCAPE: &str = "{{{{";

/// The context in which a placeholder appears, which determines how its value is escaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EscapeContext {
    Url,
    Header,
    Text,
    /// Inside a string in a `body_text` that has a JSON content type.
    Json,
    Markup,
}

/// Returns the callback with its placeholders replaced for one run. Invalid placeholders are left as they are; they may
/// be meant for the receiver, or be part of a stored secret.
pub fn render(task: &Task, state: &TaskState, fire: FireKey) -> Callback {
    let values = values_of_run(task, state, fire);
    map_texts(&task.definition.callback, |_field, escaping, text| {
        render_text(text, escaping, &values)
    })
}

/// Collects the values for the placeholders of the run that `fire` identifies.
fn values_of_run<'t>(task: &'t Task, state: &TaskState, fire: FireKey) -> Values<'t> {
    // The revision, last success and calendar version are fixed at the run's first attempt, so that every retry sends
    // the same values.
    let first_attempt = state.fixed(fire);

    let run_id = fire.id(task.id.key(), first_attempt.revision);

    let mut values = Values {
        task: task.id.id(),
        run: run_id.to_string(),
        due_ms: fire.due_ms,
        last_success_ms: last_success_or_fallback_ms(task, fire, first_attempt.last_success_ms),
        timezone: timezone_or_utc(&task.definition),
        calendar: calendar_as_of(&task.definition, first_attempt.calendar_ms),
        // A task without `period` keeps these dummy values. Validation refuses the period's placeholders for it.
        period: String::new(),
        period_start_ms: 0,
        period_end_ms: 0,
    };

    // With `period`, each run processes one day, week or month, and gets its name (such as `2027-03`) and bounds.
    // `{{due}}` is then the time at which that period was due, even if this run catches up on it later.
    if let Some(period) = period_of_run(task, state, fire) {
        values.period = period.run.label();
        (values.period_start_ms, values.period_end_ms) = period.span_ms;
        values.due_ms = period.due_ms;
    }
    values
}

/// The value of `{{last_success}}`: the start of the time range that the run should process, which ends at its due
/// time. `recorded_ms` is the due time of the task's last successful run.
fn last_success_or_fallback_ms(task: &Task, fire: FireKey, recorded_ms: Option<u64>) -> u64 {
    // A backfill covers only the time since the previous due time, whatever has succeeded since.
    let range_start_ms = if fire.is_backfill() {
        previous_due_ms(task, fire.due_ms)
    } else {
        recorded_ms
    };
    let task_start_ms = task.definition.bounds.start_ms.unwrap_or(task.created_ms);

    // A later run may have succeeded first, but the range must not run backwards.
    range_start_ms.unwrap_or(task_start_ms).min(fire.due_ms)
}

/// The version of the task's business-day calendar that was in force at `at_ms`. `None` if the task names no calendar,
/// or if the calendar's dates have not been attached to the definition.
fn calendar_as_of(definition: &Definition, at_ms: u64) -> Option<CalendarVersion<'_>> {
    let reference = definition.bounds.calendar.as_ref()?;
    let calendar = reference.attached.as_ref()?;
    Some(calendar.as_of(at_ms))
}

fn previous_due_ms(task: &Task, due_ms: u64) -> Option<u64> {
    steps::within(SCHEDULE_STEPS_MAX, || task.timetable().ok()??.previous(due_ms))?
}

fn render_text(template: &str, context: EscapeContext, values: &Values<'_>) -> String {
    let mut rendered = String::new();
    for piece in pieces(template) {
        match piece {
            Piece::Text(text) | Piece::Placeholder(text, Err(_)) => rendered.push_str(text),
            Piece::Placeholder(text, Ok(placeholder)) => match placeholder.value(values) {
                Ok(value) => rendered.push_str(&context.escaped(&value)),
                Err(_) => rendered.push_str(text),
            },
        }
    }
    rendered
}

/// The time that the callback computes from `due_ms` by business days, with the calendar that was in force at
/// `calendar_ms`. `None` if it has no such placeholder.
pub(crate) fn business_time(definition: &Definition, due_ms: u64, calendar_ms: u64) -> Option<String> {
    if !definition.callback.is_template() {
        return None;
    }
    let calendar = calendar_as_of(definition, calendar_ms)?;

    let mut shifts = None;
    for_each_text(&definition.callback, |_, _, text| {
        for piece in pieces(text) {
            if let Piece::Placeholder(_, Ok(parsed)) = piece
                && parsed.name == Name::Due
                && parsed.counts_business_days()
            {
                shifts.get_or_insert(parsed.shifts);
            }
        }
    });
    timezone_or_utc(definition)
        .write(due_ms, &shifts?, Some(calendar), None)
        .ok()
}

/// Whether the text has a valid placeholder. Other braces may be meant for another template engine.
pub fn has_placeholder(text: &str) -> bool {
    text.contains("{{") && pieces(text).any(|piece| matches!(piece, Piece::Placeholder(_, Ok(_))))
}

/// The source texts of the callback's placeholders that have one of xcron's names, and the escape `{{{{`.
pub(crate) fn known_placeholders(callback: &Callback) -> BTreeSet<String> {
    let mut known = BTreeSet::new();
    for_each_placeholder(callback, |source| {
        if has_known_name(source) || source == ESCAPE {
            known.insert(source.to_owned());
        }
    });
    known
}

/// The source texts of the callback's other placeholders.
pub fn unknown_placeholders(callback: &Callback) -> BTreeSet<String> {
    let mut unknown = BTreeSet::new();
    for_each_placeholder(callback, |source| {
        if !has_known_name(source) && source != ESCAPE {
            unknown.insert(source.to_owned());
        }
    });
    unknown
}

/// Visits the source text of each placeholder, valid or not, and of each escape.
fn for_each_placeholder(callback: &Callback, mut visit: impl FnMut(&str)) {
    // Most callbacks have no braces, and need not be copied.
    let has_braces = callback.url.contains("{{")
        || callback.headers.iter().any(|(_, value)| value.contains("{{"))
        || String::from_utf8_lossy(&callback.body).contains("{{");
    if !has_braces {
        return;
    }

    for_each_text(callback, |_, _, text| {
        for piece in pieces(text) {
            match piece {
                Piece::Placeholder(source, _) => visit(source),
                Piece::Text("{{") => visit(ESCAPE),
                Piece::Text(_) => {}
            }
        }
    });
}

pub(crate) fn uses_due(callback: &Callback) -> bool {
    uses(callback, |placeholder| placeholder.name == Name::Due)
}

pub fn uses_last_success(callback: &Callback) -> bool {
    uses(callback, |placeholder| placeholder.name == Name::LastSuccess)
}

/// Whether the callback has a `due` placeholder with a format or offsets, whose offsets satisfy `test`.
pub(crate) fn uses_due_date(callback: &Callback, test: impl Fn(&[Shift]) -> bool) -> bool {
    uses(callback, |placeholder| {
        placeholder.name == Name::Due
            && (placeholder.format.is_some() || !placeholder.shifts.is_empty())
            && test(&placeholder.shifts)
    })
}

/// A date format that combines a field with the wrong kind of year. Each member lists strftime letters.
pub(crate) struct YearMixUp {
    pub(crate) wrong_year: &'static str,
    pub(crate) field: &'static str,
    /// A format that also has this kind of year is taken to be deliberate.
    pub(crate) right_year: &'static str,
}

/// Whether the strftime format of some placeholder makes the mistake `mix_up`.
pub(crate) fn has_year_mix_up(callback: &Callback, mix_up: &YearMixUp) -> bool {
    uses(callback, |placeholder| {
        let has = |letters| placeholder.has_directive(letters);
        has(mix_up.wrong_year) && has(mix_up.field) && !has(mix_up.right_year)
    })
}

fn uses(callback: &Callback, test: impl Fn(&Placeholder<'_>) -> bool) -> bool {
    let mut is_used = false;
    for_each_text(callback, |_, _, text| {
        is_used |= pieces(text).any(|piece| matches!(piece, Piece::Placeholder(_, Ok(parsed)) if test(&parsed)));
    });
    is_used
}

/// Visits each text that [`map_texts`] would replace.
fn for_each_text(callback: &Callback, mut visit: impl FnMut(&str, EscapeContext, &str)) {
    map_texts(callback, |field, context, text| {
        visit(field, context, text);
        String::new()
    });
}

/// Like `check_placeholders`, with the error as it is reported to clients.
pub fn check(definition: &Definition) -> Result<(), Invalid> {
    check_placeholders(definition).map_err(DefinitionError::into_invalid)
}

/// Like [`check`], but refuses every unknown placeholder.
pub(crate) fn check_strictly(definition: &Definition) -> Result<(), Invalid> {
    let allows_unknown = false;
    check_texts(definition, allows_unknown).map_err(DefinitionError::into_invalid)
}

/// Checks a definition whose placeholders are replaced. Evaluates each with sample values, and refuses those that this
/// task cannot have. Unknown ones are refused too, except in a task that would be a template by default.
pub(crate) fn check_placeholders(definition: &Definition) -> Result<(), DefinitionError> {
    let allows_unknown = definition.schedule.is_periodic() && !known_placeholders(&definition.callback).is_empty();
    check_texts(definition, allows_unknown)
}

fn check_texts(definition: &Definition, allows_unknown: bool) -> Result<(), DefinitionError> {
    let callback = &definition.callback;

    // A batch sends many tasks' runs in one request, so a placeholder would have no single value.
    if callback.batch_max().is_some() {
        let message = "`callback.template` cannot be combined with `callback.batch`: each item of a batch has its task, id and due time";
        return Err(Invalid::new(Fault::BadTemplate, message).into());
    }

    let mut checker = PlaceholderChecker::new(definition, allows_unknown);
    for_each_text(callback, |field, escaping, text| {
        checker.check_text(field, escaping, text);
    });

    checker.first_error.map_or(Ok(()), Err)
}

/// Whether the task has hourly periods, and its callback names their times so that two hours get the same request.
pub(crate) fn gives_two_hours_one_name(definition: &Definition) -> bool {
    let callback = &definition.callback;
    let has_hours = definition.period.as_ref().is_some_and(|rule| rule.unit == Unit::Hour);
    if !has_hours || !callback.is_template() || !uses(callback, |placeholder| placeholder.format.is_some()) {
        return false;
    }

    let has = |letters| uses(callback, |placeholder| placeholder.has_directive(letters));
    let has_unique_name = uses(callback, |placeholder| {
        matches!(placeholder.name, Name::Period | Name::Run) || (placeholder.is_time() && placeholder.format.is_none())
    });
    let has_hour = has("HkRTXcr") || (has("Il") && has("pP"));
    // When clocks go back, only the offset tells the repeated hour from the first one.
    let tells_hours_apart = has_hour && (has("zZ") || !timezone_or_utc(definition).changes_regularly());
    !has_unique_name && !has("s") && !tells_hours_apart
}

/// Checks the placeholders in the texts of one task's callback.
struct PlaceholderChecker<'d> {
    definition: &'d Definition,
    allows_unknown: bool,
    sample_values: Values<'static>,
    /// The number of placeholders found so far, which may be at most [`PLACEHOLDERS_MAX`].
    placeholder_count: usize,
    first_error: Option<DefinitionError>,
}

impl<'d> PlaceholderChecker<'d> {
    fn new(definition: &'d Definition, allows_unknown: bool) -> Self {
        Self {
            definition,
            allows_unknown,
            sample_values: sample_values(definition),
            placeholder_count: 0,
            first_error: None,
        }
    }

    /// Counts and checks the placeholders in `text`, which belongs to the callback's `field`. Keeps the first error.
    fn check_text(&mut self, field: &str, escaping: EscapeContext, text: &str) {
        for piece in pieces(text) {
            let Piece::Placeholder(source, parsed) = piece else {
                continue;
            };
            if self.allows_unknown && parsed.is_err() && !has_known_name(source) {
                continue;
            }
            self.placeholder_count += 1;

            let result = match parsed {
                Ok(placeholder) => self.check_placeholder(&placeholder, escaping),
                Err(message) => Err(PlaceholderError::Malformed(message)),
            };
            if let Err(error) = result {
                self.first_error.get_or_insert_with(|| error.in_field(field, source));
            }
        }
    }

    /// Checks that the placeholder can be evaluated with the sample values, and that the task may have it.
    fn check_placeholder(
        &self,
        placeholder: &Placeholder<'_>,
        escaping: EscapeContext,
    ) -> Result<(), PlaceholderError> {
        let sample = placeholder
            .value(&self.sample_values)
            .map_err(PlaceholderError::Malformed)?;

        // The count covers the whole callback so far, including this placeholder.
        if self.placeholder_count > PLACEHOLDERS_MAX {
            return Err(PlaceholderError::TooMany);
        }

        check_task_settings(placeholder, self.definition)?;

        if escaping == EscapeContext::Header && !sample.is_ascii() {
            return Err(PlaceholderError::NotAscii);
        }
        Ok(())
    }
}

/// Values that stand in for those of a real run when placeholders are validated.
fn sample_values(definition: &Definition) -> Values<'static> {
    Values {
        task: "",
        run: String::new(),
        due_ms: SAMPLE_MS,
        period: String::new(),
        period_start_ms: SAMPLE_MS,
        period_end_ms: SAMPLE_MS,
        last_success_ms: SAMPLE_MS,
        timezone: timezone_or_utc(definition),
        calendar: None,
    }
}

/// Checks that the task has the settings that the placeholder needs, and none that conflict with it.
fn check_task_settings(placeholder: &Placeholder<'_>, definition: &Definition) -> Result<(), PlaceholderError> {
    if placeholder.counts_business_days() && definition.bounds.calendar.is_none() {
        return Err(PlaceholderError::NeedsCalendar);
    }

    let has_period = definition.period.is_some();
    match placeholder.name {
        // `{{last_success}}` tells a run to process everything since the last successful run. Overlapping runs would
        // process some of that twice.
        Name::LastSuccess if definition.overlap == Overlap::Allow => Err(PlaceholderError::ConflictsWithOverlap),
        // With `period`, each run is already told which day, week or month to process.
        Name::LastSuccess if has_period => Err(PlaceholderError::ConflictsWithPeriod),
        Name::Period | Name::PeriodStart | Name::PeriodEnd if !has_period => Err(PlaceholderError::NeedsPeriod),
        _ => Ok(()),
    }
}

/// Why a placeholder is refused. Each text continues a sentence that begins with the placeholder.
#[derive(Debug, thiserror::Error)]
enum PlaceholderError {
    #[error("{0}")]
    Malformed(String),
    #[error("is one too many: the limit is {}", PLACEHOLDERS_MAX)]
    TooMany,
    #[error("counts business days, which needs `schedule.calendar`")]
    NeedsCalendar,
    #[error("needs one run at a time: set `overlap` to \"queue_one\" or \"skip\"")]
    ConflictsWithOverlap,
    #[error("cannot be combined with `period`: use period_start")]
    ConflictsWithPeriod,
    #[error("needs `period`")]
    NeedsPeriod,
    #[error("must be ASCII in a header")]
    NotAscii,
}

impl PlaceholderError {
    fn in_field(&self, field: &str, placeholder: &str) -> DefinitionError {
        let shown: String = placeholder.chars().take(40).collect();
        let message = format!("`{field}`: the placeholder {shown:?} {self}");
        let invalid = Invalid::new(Fault::BadTemplate, message);

        match self {
            Self::NeedsPeriod => DefinitionError::MissingPeriod(invalid),
            _ => DefinitionError::Other(invalid),
        }
    }
}

/// Refuses a placeholder in the host, before the URL is checked as a whole.
pub(crate) fn check_host(url: &str) -> Result<(), Invalid> {
    if split_origin(url).0.contains("{{") {
        return Err(Invalid::new(
            Fault::BadTemplate,
            "`callback.url` can have placeholders only in its path and query",
        ));
    }
    Ok(())
}

fn split_origin(url: &str) -> (&str, &str) {
    let host_start = url.find("://").map_or(0, |at| at + 3);
    match url[host_start..].find(['/', '\\', '?', '#']) {
        Some(host_len) => url.split_at(host_start + host_len),
        None => (url, ""),
    }
}

fn timezone_or_utc(definition: &Definition) -> LocalClock {
    let named = definition.timezone().and_then(|zone| LocalClock::new(zone).ok());
    named.unwrap_or_else(|| LocalClock::new("UTC").expect("the bundled database has UTC"))
}

/// Copies the callback, passing each text that may contain placeholders through `replace`. `replace` gets the field's
/// path, the escaping context and the text.
fn map_texts(callback: &Callback, mut replace: impl FnMut(&str, EscapeContext, &str) -> String) -> Callback {
    let mut copy = callback.clone();

    // The scheme and host cannot have placeholders.
    let (origin, path_and_query) = split_origin(&callback.url);
    copy.url = origin.to_owned() + &replace("callback.url", EscapeContext::Url, path_and_query);

    for (_, value) in &mut copy.headers {
        *value = replace("callback.headers", EscapeContext::Header, value);
    }

    let body = String::from_utf8_lossy(&callback.body);
    match callback.form {
        BodyForm::Json => {
            // The strings are decoded first and encoded again afterwards, so they are plain text to `replace`.
            copy.body = map_json_strings(&body, |text| replace("callback.body", EscapeContext::Text, text)).into();
        }
        BodyForm::Text => {
            let context = EscapeContext::of_media_type(callback.content_type());
            copy.body = replace("callback.body_text", context, &body).into();
        }
        BodyForm::Bytes => {}
    }
    copy
}

/// Passes each string value that contains `{{` in the valid JSON text `json` through `replace`. Keys and all other
/// bytes are unchanged.
fn map_json_strings(mut json: &str, mut replace: impl FnMut(&str) -> String) -> String {
    let mut output = String::with_capacity(json.len());
    while let Some(start) = json.find('"') {
        let Some((literal, rest)) = split_after_json_string(&json[start..]) else {
            break;
        };
        let is_key = rest.trim_start().starts_with(':');

        output += &json[..start];
        match serde_json::from_str::<String>(literal) {
            Ok(text) if text.contains("{{") && !is_key => {
                output += &serde_json::Value::from(replace(&text)).to_string();
            }
            _ => output += literal,
        }
        json = rest;
    }

    output + json
}

/// Splits `json`, which begins with a string literal, after that literal's closing quote.
fn split_after_json_string(json: &str) -> Option<(&str, &str)> {
    // Let the JSON parser find the end of the string, which may contain escaped quotes.
    let parser = serde_json::Deserializer::from_str(json);
    let literal = parser.into_iter::<&serde_json::value::RawValue>().next()?.ok()?;
    Some(json.split_at(literal.get().len()))
}

/// All characters but those that need no escape anywhere in a URL (RFC 3986).
const ESCAPED_IN_URL: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

impl EscapeContext {
    fn of_media_type(content_type: &str) -> Self {
        let without_parameters = content_type.split(';').next().unwrap_or_default();
        let media_type = without_parameters.trim().to_ascii_lowercase();

        if media_type.ends_with("x-www-form-urlencoded") {
            Self::Url
        } else if media_type.ends_with("json") {
            Self::Json
        } else if media_type.ends_with("xml") || media_type.ends_with("html") {
            Self::Markup
        } else {
            Self::Text
        }
    }

    /// Escapes a placeholder's value, so that it cannot change the structure of the text around it. Control characters
    /// need no escape, because [`Placeholder::value`] rejects them.
    fn escaped(self, value: &str) -> String {
        if matches!(self, Self::Url) {
            return utf8_percent_encode(value, ESCAPED_IN_URL).to_string();
        }

        let mut escaped = String::with_capacity(value.len());
        for c in value.chars() {
            let written = match self {
                Self::Json if matches!(c, '"' | '\\') => write!(escaped, "\\{c}"),
                Self::Markup if "&<>\"'".contains(c) => write!(escaped, "&#{};", u32::from(c)),
                _ => escaped.write_char(c),
            };
            written.expect("a string takes every text");
        }
        escaped
    }
}
