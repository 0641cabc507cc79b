//! The syntax and the value of one placeholder: `{{name}}`, or for an instant `{{name-1d+2h:format}}`.

use xcron_schedule::{CalendarVersion, LocalClock, Shift};
use xcron_types::limits::{BUSINESS_DAYS_MAX, PLACEHOLDER_BYTES_MAX};

const UNKNOWN: &str = "is unknown: use task, run, due, last_success, period, period_start or period_end, as in {{due-1d:%Y-%m-%d}}; write {{{{ for a literal {{";
const BAD_OFFSET: &str = "has an invalid offset: write + or -, a number below 1000, and s, m, h, d, w, mo, y or bd";

pub(super) enum Piece<'t> {
    Text(&'t str),
    /// A placeholder's source text and its parsed form. An error is a phrase that follows "the placeholder ..." in a
    /// message.
    Placeholder(&'t str, Result<Placeholder<'t>, String>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Name {
    Task,
    Run,
    Due,
    LastSuccess,
    Period,
    PeriodStart,
    PeriodEnd,
}

pub(super) struct Placeholder<'t> {
    pub(super) name: Name,
    pub(super) shifts: Vec<Shift>,
    pub(super) format: Option<&'t str>,
}

/// The values from which one run's placeholders are computed.
pub(super) struct Values<'v> {
    pub(super) task: &'v str,
    pub(super) run: String,
    pub(super) due_ms: u64,
    pub(super) last_success_ms: u64,
    pub(super) period: String,
    pub(super) period_start_ms: u64,
    pub(super) period_end_ms: u64,
    pub(super) timezone: LocalClock,
    pub(super) calendar: Option<CalendarVersion<'v>>,
}

/// Splits a template into literal text and placeholders.
pub(super) fn pieces(mut text: &str) -> impl Iterator<Item = Piece<'_>> {
    std::iter::from_fn(move || {
        if text.is_empty() {
            return None;
        }

        let (piece, length) = first_piece(text);
        text = &text[length..];
        Some(piece)
    })
}

/// The piece with which `text` begins, and the number of bytes that it takes.
fn first_piece(text: &str) -> (Piece<'_>, usize) {
    // Four braces are the escape for two.
    if text.starts_with("{{{{") {
        return (Piece::Text("{{"), 4);
    }

    // Of three braces, the first is literal text, such as the start of a JSON object.
    if text.starts_with("{{{") {
        return (Piece::Text("{"), 1);
    }

    let literal_len = text.find("{{").unwrap_or(text.len());
    if literal_len > 0 {
        return (Piece::Text(&text[..literal_len]), literal_len);
    }

    let (source, parsed) = match text.find("}}") {
        Some(end) => (&text[..end + 2], Placeholder::parse(&text[2..end])),
        None => (text, Err("has no closing }}".to_owned())),
    };
    (Piece::Placeholder(source, parsed), source.len())
}

impl<'t> Placeholder<'t> {
    /// Parses the text between the braces, such as `due-1d:%Y-%m-%d`.
    fn parse(text: &'t str) -> Result<Self, String> {
        if text.len() > PLACEHOLDER_BYTES_MAX {
            return Err(too_long());
        }

        let text = text.trim();
        let (head, format) = match text.split_once(':') {
            Some((head, format)) => (head, Some(format)),
            None => (text, None),
        };
        let name_len = head.find(['+', '-']).unwrap_or(head.len());
        let (name, offsets) = head.split_at(name_len);

        // Only instants can have offsets and a format.
        let is_bare = name == text;
        let name = match name.trim() {
            "task" if is_bare => Name::Task,
            "run" if is_bare => Name::Run,
            "period" if is_bare => Name::Period,
            "due" => Name::Due,
            "period_start" => Name::PeriodStart,
            "period_end" => Name::PeriodEnd,
            "last_success" => Name::LastSuccess,
            _ => return Err(UNKNOWN.to_owned()),
        };
        if format.is_some_and(|format| !format.contains('%')) {
            return Err("needs a strftime format, such as %Y-%m-%d for yyyy-MM-dd".to_owned());
        }

        let shifts = parse_shifts(offsets)?;
        Ok(Self { name, shifts, format })
    }

    /// The unescaped text that replaces this placeholder in one run. An error continues a sentence that begins with the
    /// placeholder.
    pub(super) fn value(&self, values: &Values<'_>) -> Result<String, String> {
        let at_ms = match self.name {
            Name::Task => return Ok(values.task.to_owned()),
            Name::Run => return Ok(values.run.clone()),
            Name::Due => values.due_ms,
            Name::Period => return Ok(values.period.clone()),
            Name::PeriodStart => values.period_start_ms,
            Name::PeriodEnd => values.period_end_ms,
            Name::LastSuccess => values.last_success_ms,
        };

        // For `{{due-1d:%Y-%m-%d}}`, this shifts the time back by a day, and formats it as a local date.
        let formatted = values.timezone.write(at_ms, &self.shifts, values.calendar, self.format);
        match formatted {
            Ok(value) if value.len() > PLACEHOLDER_BYTES_MAX => Err(too_long()),
            Ok(value) if value.contains(char::is_control) => Err("must not produce a control character".to_owned()),
            other => other.map_err(|error| format!("cannot be formatted: {error}")),
        }
    }
}

fn too_long() -> String {
    format!("must have at most {PLACEHOLDER_BYTES_MAX} bytes, and so must its value")
}

/// Parses a sequence of signed offsets, such as `-1d+2h`.
fn parse_shifts(mut offsets: &str) -> Result<Vec<Shift>, String> {
    let mut shifts = Vec::new();
    let mut business_days = 0;
    while !offsets.is_empty() {
        // An offset reaches from its own sign to the next one.
        let end = offsets[1..].find(['+', '-']).map_or(offsets.len(), |at| at + 1);
        let shift = parse_shift(offsets[..end].trim()).ok_or(BAD_OFFSET)?;
        offsets = &offsets[end..];

        if let Shift::BusinessDays(count) = shift {
            business_days += count.abs();
        }
        shifts.push(shift);
    }

    if business_days > i64::from(BUSINESS_DAYS_MAX) {
        return Err(format!("counts more than {BUSINESS_DAYS_MAX} business days"));
    }
    Ok(shifts)
}

/// Parses one offset, such as `-1d` or `+2bd`. `None` if the unit is unknown, or the number is invalid or beyond 999.
fn parse_shift(text: &str) -> Option<Shift> {
    let (count, unit) = text.split_at(text.find(char::is_alphabetic)?);
    let count = count.parse::<i64>().ok().filter(|count| (-999..=999).contains(count))?;

    Some(match unit {
        "s" => Shift::Seconds(count),
        "m" => Shift::Seconds(count * 60),
        "h" => Shift::Seconds(count * 3_600),
        "d" => Shift::Days(count),
        "w" => Shift::Days(count * 7),
        "mo" => Shift::Months(count),
        "y" => Shift::Months(count * 12),
        "bd" => Shift::BusinessDays(count),
        _ => return None,
    })
}
