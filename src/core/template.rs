//! Validates the placeholders in a callback, and replaces them for one run (doc/api/placeholders.md).
//!
//! The values depend only on the run and on the inputs pinned for it in the task's state, never on the time of sending.

mod placeholder;
#[cfg(test)]
mod tests;

use std::fmt::Write;

use placeholder::{Name, Piece, Values, pieces};

use crate::features::periods::dates::entry_of;
use crate::task::{BodyForm, Callback, Definition, FireKey, Overlap, Task, TaskState};
use xcron_schedule::{LocalClock, Shift, steps};
use xcron_types::json::{Fault, Invalid};
use xcron_types::limits::{PLACEHOLDERS_MAX, SCHEDULE_STEPS_MAX};

/// The time used to validate placeholders: 2027-09-29T12:34:56.789Z. A Wednesday in September has the longest day and
/// month names.
const SAMPLE_MS: u64 = 1_822_221_296_789;

/// The context in which a placeholder appears, which determines how its value is escaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Url,
    Header,
    Text,
    /// Inside a string in a `body_text` that has a JSON content type.
    Json,
    Markup,
}

/// Returns the callback with its placeholders replaced for one run. Invalid placeholders are left as they are; they can
/// occur in stored secrets, which [`check`] cannot see.
pub fn render(task: &Task, state: &TaskState, fire: FireKey) -> Callback {
    let (definition, fixed) = (&task.definition, state.fixed(fire));
    let previous = || steps::within(SCHEDULE_STEPS_MAX, || task.timetable().ok()??.previous(fire.due_ms))?;
    let last_success_ms = if fire.is_backfill() {
        previous()
    } else {
        fixed.last_success_ms
    };
    let start_ms = definition.bounds.start_ms.unwrap_or(task.created_ms);
    let calendar = definition
        .bounds
        .calendar
        .as_ref()
        .and_then(|used| used.attached.as_ref());
    let period = entry_of(task, state, fire);
    let values = Values {
        task: task.id.id(),
        period: period.as_ref().map(|entry| entry.run.label()).unwrap_or_default(),
        span_ms: period.as_ref().map_or((0, 0), |entry| entry.span_ms),
        run: fire.id(task.id.key(), fixed.revision).to_string(),
        due_ms: period.map_or(fire.due_ms, |entry| entry.due_ms),
        last_success_ms: last_success_ms.unwrap_or(start_ms).min(fire.due_ms),
        clock: clock_of(definition),
        calendar: calendar.map(|calendar| calendar.as_of(fixed.calendar_ms)),
    };
    rewritten(&definition.callback, |_, place, text| {
        let piece = |piece: Piece<'_>| match piece {
            Piece::Text(text) => text.to_owned(),
            Piece::Placeholder(text, placeholder) => {
                let value = placeholder.and_then(|placeholder| placeholder.value(&values));
                value.map_or_else(|_| text.to_owned(), |value| place.escaped(&value))
            }
        };
        pieces(text).map(piece).collect()
    })
}

/// Whether the text has a valid placeholder. Other braces may be meant for another template engine.
pub fn has_placeholder(text: &str) -> bool {
    text.contains("{{") && pieces(text).any(|piece| matches!(piece, Piece::Placeholder(_, Ok(_))))
}

pub fn uses_last_success(callback: &Callback) -> bool {
    uses(callback, |found| found.name == Name::LastSuccess)
}

/// Whether the callback has a `due` placeholder with a format or offsets, whose offsets satisfy `test`.
pub(crate) fn uses_due_date(callback: &Callback, test: impl Fn(&[Shift]) -> bool) -> bool {
    uses(callback, |found| {
        found.name == Name::Due && (found.format.is_some() || !found.shifts.is_empty()) && test(&found.shifts)
    })
}

/// Whether some placeholder's strftime format uses a letter from `year` and a letter from `wanted`, but no letter from
/// `absent`.
pub(crate) fn formats_year_with(callback: &Callback, year: &str, wanted: &str, absent: &str) -> bool {
    uses(callback, |found| {
        let directives = found
            .format
            .unwrap_or_default()
            .split("%%")
            .flat_map(|part| part.split('%').skip(1));
        // Flags and a width may precede the letter, as in `%-V`.
        let letters = directives.filter_map(|directive| directive.chars().find(char::is_ascii_alphabetic));
        let has = |any: &str| letters.clone().any(|letter| any.contains(letter));
        has(year) && has(wanted) && !has(absent)
    })
}

fn uses(callback: &Callback, test: impl Fn(&placeholder::Placeholder<'_>) -> bool) -> bool {
    let mut is_used = false;
    rewritten(callback, |_, _, text| {
        is_used |= pieces(text).any(|piece| matches!(piece, Piece::Placeholder(_, Ok(found)) if test(&found)));
        String::new()
    });
    is_used
}

/// Refuses placeholders that are unknown, or that this task cannot have.
pub fn check(definition: &Definition) -> Result<(), Invalid> {
    let callback = &definition.callback;
    let invalid = |message: String| Invalid::new(Fault::BadTemplate, message);
    if callback.batch_max().is_some() {
        let why = "`callback.template` cannot be combined with `callback.batch`: each item of a batch has its task, id and due time";
        return Err(invalid(why.to_owned()));
    }
    let values = Values {
        task: "",
        run: String::new(),
        due_ms: SAMPLE_MS,
        period: String::new(),
        span_ms: (SAMPLE_MS, SAMPLE_MS),
        last_success_ms: SAMPLE_MS,
        clock: clock_of(definition),
        calendar: None,
    };
    let (mut count, mut first_error) = (0, None);
    rewritten(callback, |field, place, text| {
        for piece in pieces(text) {
            let Piece::Placeholder(text, placeholder) = piece else {
                continue;
            };
            count += 1;
            let checked = placeholder.and_then(|placeholder| {
                let has_business_days = placeholder
                    .shifts
                    .iter()
                    .any(|shift| matches!(shift, Shift::BusinessDays(_)));
                let problem = match placeholder.value(&values)? {
                    _ if count > PLACEHOLDERS_MAX => {
                        return Err(format!("is one too many: the limit is {PLACEHOLDERS_MAX}"));
                    }
                    _ if has_business_days && definition.bounds.calendar.is_none() => {
                        "counts business days, which needs `schedule.calendar`"
                    }
                    _ if placeholder.name == Name::LastSuccess && definition.overlap == Overlap::Allow => {
                        "needs one run at a time: set `overlap` to \"queue_one\" or \"skip\""
                    }
                    _ if placeholder.name == Name::LastSuccess && definition.period.is_some() => {
                        "cannot be combined with `period`: use period_start"
                    }
                    _ if matches!(placeholder.name, Name::Period | Name::PeriodStart | Name::PeriodEnd)
                        && definition.period.is_none() =>
                    {
                        "needs `period`"
                    }
                    value if place == Place::Header && !value.is_ascii() => "must be ASCII in a header",
                    _ => return Ok(()),
                };
                Err(problem.to_owned())
            });
            if let Err(problem) = checked {
                let shown: String = text.chars().take(40).collect();
                first_error.get_or_insert(format!("`{field}`: the placeholder {shown:?} {problem}"));
            }
        }
        String::new()
    });
    first_error.map_or(Ok(()), |message| Err(invalid(message)))
}

/// Refuses a placeholder in the host, before the URL is checked as a whole.
pub fn check_host(url: &str) -> Result<(), Invalid> {
    if split_origin(url).0.contains("{{") {
        return Err(Invalid::new(
            Fault::BadTemplate,
            "`callback.url` can have placeholders only in its path and query",
        ));
    }
    Ok(())
}

fn split_origin(url: &str) -> (&str, &str) {
    let host_at = url.find("://").map_or(0, |at| at + 3);
    url.split_at(
        url[host_at..]
            .find(['/', '\\', '?', '#'])
            .map_or(url.len(), |at| host_at + at),
    )
}

fn clock_of(definition: &Definition) -> LocalClock {
    let named = definition.timezone().and_then(|zone| LocalClock::new(zone).ok());
    named.unwrap_or_else(|| LocalClock::new("UTC").expect("the bundled database has UTC"))
}

/// Copies the callback, passing each text that may contain placeholders through `replace`. `replace` gets the field's
/// path, the escaping context and the text.
fn rewritten(callback: &Callback, mut replace: impl FnMut(&str, Place, &str) -> String) -> Callback {
    let mut new = callback.clone();
    let (origin, rest) = split_origin(&callback.url);
    new.url = origin.to_owned() + &replace("callback.url", Place::Url, rest);
    for (_, value) in &mut new.headers {
        *value = replace("callback.headers", Place::Header, value);
    }
    let body = String::from_utf8_lossy(&callback.body);
    new.body = match callback.form {
        BodyForm::Json => with_json_values(&body, |text| replace("callback.body", Place::Text, text)).into(),
        BodyForm::Text => replace(
            "callback.body_text",
            Place::of_media_type(callback.content_type()),
            &body,
        )
        .into(),
        BodyForm::Bytes => return new,
    };
    new
}

/// Passes each string value that contains `{{` in the valid JSON text `json` through `replace`. Keys and all other
/// bytes are unchanged.
fn with_json_values(mut json: &str, mut replace: impl FnMut(&str) -> String) -> String {
    let mut new = String::with_capacity(json.len());
    while let Some(start) = json.find('"') {
        let mut strings =
            serde_json::Deserializer::from_str(&json[start..]).into_iter::<&serde_json::value::RawValue>();
        let Some(Ok(string)) = strings.next() else { break };
        let (written, rest) = json[start..].split_at(string.get().len());
        new += &json[..start];
        match serde_json::from_str::<String>(written) {
            Ok(text) if text.contains("{{") && !rest.trim_start().starts_with(':') => {
                new += &serde_json::Value::from(replace(&text)).to_string();
            }
            _ => new += written,
        }
        json = rest;
    }
    new + json
}

impl Place {
    fn of_media_type(content_type: &str) -> Self {
        let media_type = content_type
            .split(';')
            .next()
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase();
        let kinds = [
            ("x-www-form-urlencoded", Self::Url),
            ("json", Self::Json),
            ("xml", Self::Markup),
            ("html", Self::Markup),
        ];
        kinds
            .iter()
            .find(|(end, _)| media_type.ends_with(end))
            .map_or(Self::Text, |(_, place)| *place)
    }

    fn escaped(self, value: &str) -> String {
        let mut escaped = String::with_capacity(value.len());
        for c in value.chars() {
            let written = match self {
                Self::Url if !c.is_ascii_alphanumeric() && !"-._~".contains(c) => c
                    .encode_utf8(&mut [0; 4])
                    .bytes()
                    .try_for_each(|byte| write!(escaped, "%{byte:02X}")),
                Self::Json if matches!(c, '"' | '\\') => write!(escaped, "\\{c}"),
                Self::Markup if "&<>\"'".contains(c) => write!(escaped, "&#{};", u32::from(c)),
                _ => escaped.write_char(c),
            };
            written.expect("a string takes every text");
        }
        escaped
    }
}
