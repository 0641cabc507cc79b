//! Reads the all-day events of an iCalendar file (RFC 5545). No I/O.

use std::borrow::Cow;
use std::collections::BTreeMap;

use jiff::civil::{self, Weekday};

use crate::calendar::dates::CALENDAR_YEAR_MIN;
use crate::calendar::entry::{End, Entry, Field, ImportFlags, end_question, user_choice_for};
use crate::calendar::words::{self, Column, DayType};
use xcron_types::instant::read_duration;
use xcron_types::json::Date;
use xcron_types::limits::CALENDAR_YEAR_MAX;

mod labels;

/// The iCalendar property with which Apple's calendars mark days off and make-up workdays (weekend days that are worked
/// in exchange for a holiday). In those calendars, events without the property are not days off.
const APPLE_DAY_TYPE: &str = "X-APPLE-SPECIAL-DAY";
/// The headings by which `--column` refers to an event's `LOCATION` and `CATEGORIES`.
pub(super) const HEADINGS: [&str; 2] = ["location", "categories"];
const TIMED_EVENT_LABEL: &str = "event with a time of day";
const DAY_MS: u64 = 86_400_000;

/// An iCalendar event: its first line number, and the values of its properties by name.
#[derive(Default)]
struct Event {
    line: usize,
    properties: BTreeMap<String, Vec<String>>,
}

struct EventLength {
    /// The number of days that the event spans.
    days: i64,
    /// Whether the event fills its last day, provided that it starts at midnight. Only then is it an all-day event.
    ends_at_day_boundary: bool,
}

impl EventLength {
    /// The distance from the event's first day to its last, which is zero for a one-day event.
    fn first_to_last_day(&self) -> Result<jiff::Span, &'static str> {
        // Many files give a one-day event the same start and end, which computes as zero days.
        let days = if self.days == 0 { 1 } else { self.days };
        jiff::Span::new().try_days(days - 1).map_err(|_| "it lasts too long")
    }
}

/// Repairs the UTF-8 characters that an iCalendar file splits across lines. Other files are returned unchanged.
///
/// iCalendar wraps a long line with a *fold*: a line break followed by a space or a tab. Some programs put the fold
/// between the bytes of one character. This moves such a fold before the character.
pub(super) fn rejoin_split_characters(bytes: &[u8]) -> Cow<'_, [u8]> {
    const HEADER: &[u8] = b"BEGIN:VCALENDAR";
    /// A byte order mark or blank lines may precede the header.
    const HEADER_OFFSETS_TRIED: usize = 8;

    let is_icalendar = bytes
        .windows(HEADER.len())
        .take(HEADER_OFFSETS_TRIED)
        .any(|start| start == HEADER);
    if !is_icalendar {
        return bytes.into();
    }

    // In UTF-8, every byte of a character after the first is a continuation byte.
    let is_continuation = |byte: &u8| (0x80..0xc0).contains(byte);
    let mut repaired = bytes.to_vec();
    for fold_start in 0..repaired.len() {
        let fold_length = match &repaired[fold_start..] {
            [b'\r', b'\n', b' ' | b'\t', next, ..] if is_continuation(next) => 3,
            [b'\n', b' ' | b'\t', next, ..] if is_continuation(next) => 2,
            _ => continue,
        };

        // Find where the split character starts. Its first byte and up to two continuation bytes precede the fold.
        let preceding = repaired[..fold_start].iter().rev().take(2);
        let continuations = preceding.take_while(|byte| is_continuation(byte)).count();
        let character_start = fold_start.saturating_sub(continuations + 1);

        // Turn `[start of the character][fold]` into `[fold][start of the character]`.
        repaired[character_start..fold_start + fold_length].rotate_right(fold_length);
    }
    repaired.into()
}

/// Parses the events of an iCalendar file. Events that repeat forever are expanded up to `until`, and cancelled events
/// are noted in `skipped`.
pub(super) fn read(
    text: &str,
    until: Option<Date>,
    flags: &ImportFlags,
    skipped: &mut Vec<String>,
) -> Result<Vec<Entry>, String> {
    let events = parse_events(text)?;
    // The standard makes end dates exclusive. Check that the file follows it, unless `--end` says what they mean.
    if flags.end.is_none() {
        check_ends_are_exclusive(&events)?;
    }

    // Apple's calendars mark days off in their own way, which changes how each of their events is read.
    let is_apple_file = text.contains(APPLE_DAY_TYPE);
    let categories_role = labels::role_of_categories(&events);
    let mut entries = Vec::new();
    for event in &events {
        let line = event.line;
        let status = event.get("STATUS").unwrap_or_default();
        if status.eq_ignore_ascii_case("CANCELLED") {
            skipped.push(format!("line {line}: {:?}: it is cancelled", event.text("SUMMARY")));
            continue;
        }

        let mut entry = event
            .entry(until, flags, is_apple_file)
            .map_err(|reason| format!("the event in line {line}: {reason}"))?;
        let cells = [
            (event.text("LOCATION"), Column::Unknown),
            (event.own_categories().join(","), categories_role),
        ];
        for (heading, (text, role)) in HEADINGS.into_iter().zip(cells) {
            match user_choice_for(&flags.columns, heading).unwrap_or(role) {
                Column::Region => entry.add_regions(&text),
                Column::Ignored => {}
                // A comparison of all events may show that the text divides them into kinds.
                _ => entry.unrecognised_texts.push((Field::Column(heading.to_owned()), text)),
            }
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// RFC 5545 makes `DTEND` exclusive. If some event ends on its start date, the publisher may mean all ends to be
/// inclusive, so this fails and asks the user about the first longer event.
fn check_ends_are_exclusive(events: &[Event]) -> Result<(), String> {
    let mut spans = events.iter().filter_map(|event| {
        let start: Date = event.get("DTSTART")?.parse().ok()?;
        let end: Date = event.get("DTEND")?.parse().ok()?;
        Some((event.line, start, end))
    });

    let has_inclusive_end = spans.clone().any(|(_, start, end)| start == end);
    if has_inclusive_end && let Some((line, start, end)) = spans.find(|(_, start, end)| start < end) {
        return Err(end_question(&format!("line {line}"), start, end));
    }
    Ok(())
}

/// Collects the properties of each `VEVENT`, without those of nested components such as alarms.
fn parse_events(text: &str) -> Result<Vec<Event>, String> {
    let mut events = Vec::new();
    let mut event = Event::default();
    let mut open_components = Vec::new();

    for (line, content) in unfolded(text) {
        let (name, value) = split(&content).ok_or_else(|| format!("line {line}: it is not of the form NAME:value"))?;
        match name.as_str() {
            "BEGIN" => {
                let component = value.to_ascii_uppercase();
                if component == "VEVENT" {
                    event = Event {
                        line,
                        ..Event::default()
                    };
                }
                open_components.push(component);
            }
            "END" => {
                let component = value.to_ascii_uppercase();
                if open_components.pop().as_ref() != Some(&component) {
                    return Err(format!("line {line}: this END has no BEGIN"));
                }
                if component == "VEVENT" {
                    events.push(std::mem::take(&mut event));
                }
            }
            _ if open_components.last().is_some_and(|component| component == "VEVENT") => {
                event.properties.entry(name).or_default().push(value.to_owned());
            }
            _ => {}
        }
    }

    match open_components.last() {
        Some(component) => Err(format!("the file is cut off: it has no END:{component}")),
        None => Ok(events),
    }
}

/// Joins folded lines. Returns each logical line with the number of the line on which it starts.
fn unfolded(text: &str) -> Vec<(usize, String)> {
    let mut lines: Vec<(usize, String)> = Vec::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        match (line.strip_prefix([' ', '\t']), lines.last_mut()) {
            (Some(rest), Some((_, content))) => *content += rest,
            _ => lines.push((number, line.to_owned())),
        }
    }
    lines
}

/// Splits `NAME;PARAMETERS:value` into name and value. A quoted colon in the parameters is not a separator.
fn split(content: &str) -> Option<(String, &str)> {
    let mut is_quoted = false;
    let (head, value) = content.split_once(|c| {
        is_quoted ^= c == '"';
        c == ':' && !is_quoted
    })?;
    Some((head.split(';').next()?.trim().to_ascii_uppercase(), value.trim()))
}

/// Parses the date of a value such as `20270105` or `20270105T090000`, and ignores its time.
fn date_of(value: &str) -> Result<civil::Date, String> {
    let date = value.split_once(['T', 't']).map_or(value, |(date, _)| date);
    let Date(date) = date.parse().map_err(|why| format!("{value:?} {why}"))?;
    Ok(date)
}

/// Whether a value is a plain date, or has the local time 00:00:00. Midnight UTC does not count, because it may be any
/// local hour.
fn is_local_midnight(value: &str) -> bool {
    value.split_once(['T', 't']).is_none_or(|(_, time)| time == "000000")
}

impl Event {
    fn get(&self, name: &str) -> Option<&str> {
        self.properties.get(name)?.first().map(String::as_str)
    }

    fn text(&self, name: &str) -> String {
        self.get(name)
            .unwrap_or_default()
            .replace("\\,", ",")
            .replace("\\;", ";")
    }

    fn dates(&self, name: &str) -> Result<Vec<civil::Date>, String> {
        let values = self
            .properties
            .get(name)
            .into_iter()
            .flatten()
            .flat_map(|list| list.split(','));
        values.map(date_of).collect()
    }

    /// Computes the event's length from its `DTEND` or `DURATION`. An event with neither lasts one day.
    ///
    /// `end_flag` is the value of `--end`, which says whether end dates are inclusive.
    fn length(&self, start: civil::Date, end_flag: Option<End>) -> Result<EventLength, String> {
        if let Some(end_text) = self.get("DTEND") {
            return self.length_until(start, end_text, end_flag);
        }

        let duration_ms = match self.get("DURATION") {
            Some(duration) => read_duration(duration).map_err(|reason| format!("DURATION {reason}"))?,
            None => DAY_MS,
        };
        Ok(EventLength {
            days: duration_ms.div_ceil(DAY_MS).cast_signed(),
            ends_at_day_boundary: duration_ms.is_multiple_of(DAY_MS),
        })
    }

    /// Computes the length of an event whose `DTEND` is `end_text`. `end_flag` is the value of `--end`.
    fn length_until(&self, start: civil::Date, end_text: &str, end_flag: Option<End>) -> Result<EventLength, String> {
        let end = date_of(end_text)?;
        let days_before_end_date = end.duration_since(start).as_hours() / 24;

        let includes_end_date = match end_flag {
            Some(end_flag) => end_flag == End::Inclusive,
            None => self.takes_up_part_of_end_date(end_text),
        };
        Ok(EventLength {
            days: days_before_end_date + i64::from(includes_end_date),
            ends_at_day_boundary: self.ends_at_local_day_boundary(end_text),
        })
    }

    /// Whether the event's `DTEND`, which is `end_text`, is the end of a whole local day.
    fn ends_at_local_day_boundary(&self, end_text: &str) -> bool {
        // A start without a time makes this an all-day event, even if its end has a time.
        let starts_without_time = self.get("DTSTART").is_some_and(|start| start.len() == "YYYYMMDD".len());
        is_local_midnight(end_text) || starts_without_time
    }

    /// Whether the event lasts into the date of its `DTEND`, which is `end_text`. An event that ends at 09:00 does, and
    /// one that ends at 00:00 does not.
    fn takes_up_part_of_end_date(&self, end_text: &str) -> bool {
        // Dates are read as they are written, without converting time zones, so 00:00 UTC counts as 00:00 too.
        let ends_at_utc_midnight = end_text.ends_with("T000000Z");
        !self.ends_at_local_day_boundary(end_text) && !ends_at_utc_midnight
    }

    /// Converts the event to an entry, with one span of dates for each occurrence. An endless series stops at `until`.
    ///
    /// `is_apple_file` says whether the event is from one of Apple's calendars, which mark days off in their own way.
    fn entry(&self, until: Option<Date>, flags: &ImportFlags, is_apple_file: bool) -> Result<Entry, String> {
        let mut entry = self.undated_entry(is_apple_file);

        let start_text = self.get("DTSTART").ok_or("it has no DTSTART")?;
        let start = date_of(start_text)?;
        // With `--end`, the user says whether an event's end date is its last day, or the day after that.
        let length = self.length(start, flags.end)?;
        // An event of three days ends two days after its first day.
        let offset_of_last_day = length.first_to_last_day()?;

        // An event from 09:00 to 13:00 may or may not be a day off.
        let is_all_day = is_local_midnight(start_text) && length.ends_at_day_boundary;
        if !is_all_day {
            let_user_decide_on_timed_event(&mut entry);
        }

        for first in self.occurrences(start, until)? {
            let last = first.saturating_add(offset_of_last_day);
            entry.spans.push((Date(first), Date(last)));
        }
        Ok(entry)
    }

    /// Lists the start date of each occurrence: the dates of the repeat rule (`RRULE`), plus the extra dates (`RDATE`),
    /// minus the excluded ones (`EXDATE`). An endless series stops at `until`.
    fn occurrences(&self, start: civil::Date, until: Option<Date>) -> Result<Vec<civil::Date>, String> {
        if self.get("RECURRENCE-ID").is_some() {
            return Err("it changes one date of a series (RECURRENCE-ID): list the dates as single events".to_owned());
        }

        let mut extra_dates = self.properties.get("RDATE").into_iter().flatten();
        if extra_dates.any(|list| list.contains('/')) {
            return Err("its RDATE has a period with its own length: list each period as an event".to_owned());
        }

        let mut starts = match self.get("RRULE") {
            None | Some("") => vec![start],
            Some(rule) => YearlyRule::parse(rule)?.expand(start, until)?,
        };
        starts.extend(self.dates("RDATE")?);

        let excluded = self.dates("EXDATE")?;
        starts.retain(|start| !excluded.contains(start));
        Ok(starts)
    }
}

/// Marks an event that has a time of day as an unclear half day, so that the user decides whether it is a day off.
///
/// An event that is known to be worked is left as it is, because such events often list their office hours.
fn let_user_decide_on_timed_event(entry: &mut Entry) {
    // `day_type_in_name` accepts a marker such as "workday" only on a weekend. Here, it counts on any day.
    let assume_weekend = true;
    let type_from_name = words::day_type_in_name(&entry.names[0], assume_weekend);

    let day_type = entry.day_type.or(type_from_name);
    let is_worked = matches!(day_type, Some(DayType::Workday | DayType::ObservanceOrHalfDay));
    if !is_worked {
        entry.day_type = Some(DayType::ObservanceOrHalfDay);
        entry.mark_unclear(TIMED_EVENT_LABEL);
    }
}

/// An `RRULE` for one day each year, such as 1 May or the last Monday of May.
#[derive(Default)]
struct YearlyRule {
    month: Option<i8>,
    day: Option<i8>,
    /// A weekday with its ordinal in the month, where -1 is the last. It takes precedence over `day`.
    weekday: Option<(i8, Weekday)>,
    count: Option<usize>,
    until: Option<civil::Date>,
}

impl YearlyRule {
    /// Parses an `RRULE` such as `FREQ=YEARLY;BYMONTH=5;BYDAY=-1MO`. Fails unless it repeats one day each year.
    fn parse(text: &str) -> Result<Self, String> {
        let unsupported = || {
            format!(
                "the rule {text:?} is not supported: only one that repeats one day each year is; list its dates as single events"
            )
        };

        let mut rule = Self::default();
        let mut is_yearly = false;
        let uppercase = text.to_ascii_uppercase();
        for part in uppercase.split(';').filter(|part| !part.is_empty()) {
            match part.split_once('=').ok_or_else(unsupported)? {
                ("FREQ", "YEARLY") => is_yearly = true,
                // An interval of 1 is the default, and the first day of the week (`WKST`) does not affect these rules.
                ("INTERVAL", "1") | ("WKST", _) => {}
                ("COUNT", value) => rule.count = Some(value.parse().map_err(|_| unsupported())?),
                ("UNTIL", value) => rule.until = Some(date_of(value)?),
                ("BYMONTH", value) => rule.month = Some(value.parse().map_err(|_| unsupported())?),
                ("BYMONTHDAY", value) => match value.parse::<i8>() {
                    Ok(day @ 1..) => rule.day = Some(day),
                    _ => return Err(unsupported()),
                },
                ("BYDAY", value) => rule.weekday = Some(nth_weekday(value).ok_or_else(unsupported)?),
                _ => return Err(unsupported()),
            }
        }

        // Without `BYMONTH`, a day such as `BYMONTHDAY=1` would repeat in every month.
        let names_day = rule.day.is_some() || rule.weekday.is_some();
        if !is_yearly || (names_day && rule.month.is_none()) {
            return Err(unsupported());
        }
        Ok(rule)
    }

    /// Lists the dates of this rule: `start`, and then at most one in each year. The rule's own `UNTIL` or `COUNT` ends
    /// the list. A rule that has neither stops at the calendar's `valid_until`.
    fn expand(&self, start: civil::Date, valid_until: Option<Date>) -> Result<Vec<civil::Date>, String> {
        let last_allowed = match (self.until, valid_until) {
            (Some(until), _) => until,
            (None, _) if self.count.is_some() => civil::Date::MAX,
            (None, Some(valid_until)) => valid_until.0,
            (None, None) => {
                return Err(
                    "it repeats without an end: pass --valid-until with the last date that you need".to_owned(),
                );
            }
        };

        let repeats = (start.year()..=CALENDAR_YEAR_MAX)
            .filter_map(|year| self.date_in_year(year, start))
            .filter(|date| *date > start);
        let dates = std::iter::once(start)
            .chain(repeats)
            .take(self.count.unwrap_or(usize::MAX));

        // Drop the years that a calendar cannot hold only after `take`, because their dates use up `COUNT` too.
        Ok(dates
            .filter(|date| date.year() >= CALENDAR_YEAR_MIN && *date <= last_allowed)
            .collect())
    }

    /// The occurrence in `year`, if that year has the date. The month and the day default to those of `start`.
    fn date_in_year(&self, year: i16, start: civil::Date) -> Option<civil::Date> {
        let month = self.month.unwrap_or(start.month());
        if let Some((nth, weekday)) = self.weekday {
            let first_of_month = civil::Date::new(year, month, 1).ok()?;
            return first_of_month.nth_weekday_of_month(nth, weekday).ok();
        }
        civil::Date::new(year, month, self.day.unwrap_or(start.day())).ok()
    }
}

/// Parses a `BYDAY` value such as `-1MO` (the last Monday) into its ordinal and weekday.
fn nth_weekday(value: &str) -> Option<(i8, Weekday)> {
    let (nth, name) = value.split_at_checked(value.len().checked_sub(2)?)?;
    let offset = ["MO", "TU", "WE", "TH", "FR", "SA", "SU"]
        .into_iter()
        .zip(0..)
        .find(|(known, _)| *known == name)?
        .1;
    Some((nth.parse().ok()?, Weekday::from_monday_zero_offset(offset).ok()?))
}
