//! The syntax and the value of one placeholder: `{{name}}`, or for an instant `{{name-1d+2h:format}}`.

use xcron_schedule::{CalendarVersion, LocalClock, Shift};
use xcron_types::limits::{BUSINESS_DAYS_MAX, PLACEHOLDER_BYTES_MAX};

const UNKNOWN: &str = "is unknown: use task, run, due, last_success, period, period_start or period_end, as in {{due-1d:%Y-%m-%d}}; write {{{{ for a literal {{";
const BAD_OFFSET: &str = "has an invalid offset: write + or -, a number below 1000, and s, m, h, d, w, mo, y or bd";

/// The largest number in an offset such as `-1d`.
const OFFSET_COUNT_MAX: i64 = 999;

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

/// Parses the literal text or the placeholder at the start of `text`. Returns it with the number of bytes consumed.
fn first_piece(text: &str) -> (Piece<'_>, usize) {
    // `{{{{` is the escape for a literal `{{`.
    if text.starts_with("{{{{") {
        return (Piece::Text("{{"), 4);
    }

    // In `{{{`, the first brace is literal text, and the other two open a placeholder.
    if text.starts_with("{{{") {
        return (Piece::Text("{"), 1);
    }

    let literal_len = text.find("{{").unwrap_or(text.len());
    if literal_len > 0 {
        return (Piece::Text(&text[..literal_len]), literal_len);
    }

    // The text begins with `{{`, so it is a placeholder.
    let (source, parsed) = match text.find("}}") {
        Some(end) => {
            let between_braces = &text["{{".len()..end];
            (&text[..end + "}}".len()], Placeholder::parse(between_braces))
        }
        None => (text, Err("has no closing }}".to_owned())),
    };
    (Piece::Placeholder(source, parsed), source.len())
}

/// Whether the `source` of a placeholder has one of xcron's names, even if its offset or format is invalid. Others, such
/// as `{{user}}` and `{{due-date}}`, may be meant for another template engine.
pub(super) fn has_known_name(source: &str) -> bool {
    let Some(text) = source.strip_prefix("{{").and_then(|rest| rest.strip_suffix("}}")) else {
        return false;
    };

    let (name, rest) = text.split_at(text.find([':', '+', '-']).unwrap_or(text.len()));
    let is_longer_name = rest
        .strip_prefix(['+', '-'])
        .is_some_and(|offset| !offset.starts_with(|c: char| c.is_ascii_digit()));
    !is_longer_name && Placeholder::parse(name).is_ok()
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

        // `task`, `run` and `period` are not times, so they cannot have offsets or a format.
        let is_name_only = name == text;
        let name = match name.trim() {
            "task" if is_name_only => Name::Task,
            "run" if is_name_only => Name::Run,
            "period" if is_name_only => Name::Period,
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

    pub(super) fn counts_business_days(&self) -> bool {
        self.shifts.iter().any(|shift| matches!(shift, Shift::BusinessDays(_)))
    }

    pub(super) fn is_time(&self) -> bool {
        !matches!(self.name, Name::Task | Name::Run | Name::Period)
    }

    /// Whether the format has a strftime directive with one of these `letters`.
    pub(super) fn has_directive(&self, letters: &str) -> bool {
        let format = self.format.unwrap_or_default();
        let directives = format.split("%%").flat_map(|part| part.split('%').skip(1));

        // Flags and a width may precede the letter, as in `%-V`.
        directives
            .filter_map(|directive| directive.chars().find(char::is_ascii_alphabetic))
            .any(|letter| letters.contains(letter))
    }

    /// The unescaped text that replaces this placeholder in one run. An error is a phrase for a message to the user,
    /// such as "must not produce a control character".
    pub(super) fn value(&self, values: &Values<'_>) -> Result<String, String> {
        match self.name {
            Name::Task => Ok(values.task.to_owned()),
            Name::Run => Ok(values.run.clone()),
            Name::Period => Ok(values.period.clone()),
            Name::Due => self.format_time(values.due_ms, values),
            Name::PeriodStart => self.format_time(values.period_start_ms, values),
            Name::PeriodEnd => self.format_time(values.period_end_ms, values),
            Name::LastSuccess => self.format_time(values.last_success_ms, values),
        }
    }

    /// Applies this placeholder's offsets and format to `at_ms`. For `{{due-1d:%Y-%m-%d}}`, the result is the local
    /// date of the day before.
    fn format_time(&self, at_ms: u64, values: &Values<'_>) -> Result<String, String> {
        let formatted = values.timezone.write(at_ms, &self.shifts, values.calendar, self.format);
        let text = formatted.map_err(|error| format!("cannot be formatted: {error}"))?;

        if text.len() > PLACEHOLDER_BYTES_MAX {
            return Err(too_long());
        }
        if text.contains(char::is_control) {
            return Err("must not produce a control character".to_owned());
        }
        Ok(text)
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
        let (offset, rest) = split_first_offset(offsets);
        let shift = parse_shift(offset.trim()).ok_or(BAD_OFFSET)?;
        offsets = rest;

        if let Shift::BusinessDays(count) = shift {
            business_days += count.abs();
        }
        shifts.push(shift);
    }

    // Business days have to be counted in the calendar, so their total is limited to bound that work.
    if business_days > i64::from(BUSINESS_DAYS_MAX) {
        return Err(format!("counts more than {BUSINESS_DAYS_MAX} business days"));
    }
    Ok(shifts)
}

/// Splits `-1d+2h` into `-1d` and `+2h`. `offsets` must begin with a sign.
fn split_first_offset(offsets: &str) -> (&str, &str) {
    let after_sign = &offsets[1..];
    match after_sign.find(['+', '-']) {
        Some(next_sign) => offsets.split_at(1 + next_sign),
        None => (offsets, ""),
    }
}

/// Parses one offset, such as `-1d` or `+2bd`. `None` if the unit is unknown, or the number is invalid or too large.
fn parse_shift(text: &str) -> Option<Shift> {
    let unit_start = text.find(char::is_alphabetic)?;
    let (count, unit) = text.split_at(unit_start);

    let count: i64 = count.parse().ok()?;
    if !(-OFFSET_COUNT_MAX..=OFFSET_COUNT_MAX).contains(&count) {
        return None;
    }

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
