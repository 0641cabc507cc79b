//! Reads the all-day events of an iCalendar file (RFC 5545). No I/O.

use std::borrow::Cow;
use std::collections::BTreeMap;

use jiff::civil::{self, Weekday};

use crate::calendar::entry::Entry;
use crate::calendar::words::{self, Mark};
use xcron_types::instant::read_duration;
use xcron_types::json::Date;
use xcron_types::limits::CALENDAR_YEAR_MAX;

/// Marks the days off and the make-up days. All other events of such a file are customs.
const APPLE: &str = "X-APPLE-SPECIAL-DAY";
const TIMED: &str = "it is not an all-day event";
const DAY_MS: u64 = 86_400_000;

/// The values of an event's properties, by name.
#[derive(Default)]
struct Event {
    line: usize,
    properties: BTreeMap<String, Vec<String>>,
}

/// Some programs fold a line in the middle of a character. This moves each such fold before the character.
pub(super) fn with_whole_characters(bytes: &[u8]) -> Cow<'_, [u8]> {
    let is_inner = |byte: &u8| (0x80..0xc0).contains(byte);
    if !bytes.windows(15).take(8).any(|start| start == b"BEGIN:VCALENDAR") {
        return bytes.into();
    }
    let mut whole = bytes.to_vec();
    for at in 0..whole.len() {
        if let [b'\r', b'\n', b' ' | b'\t', next, ..] | [b'\n', b' ' | b'\t', next, ..] = &whole[at..]
            && is_inner(next)
        {
            let fold = if whole[at] == b'\r' { 3 } else { 2 };
            let begun = whole[..at]
                .iter()
                .rev()
                .take(2)
                .take_while(|byte| is_inner(byte))
                .count()
                + 1;
            whole[at.saturating_sub(begun)..at + fold].rotate_right(fold);
        }
    }
    whole.into()
}

/// An event that repeats without an end stops at `until`.
pub(super) fn read(text: &str, until: Option<Date>, skipped: &mut Vec<String>) -> Result<Vec<Entry>, String> {
    let is_apples = text.contains(APPLE);
    let (mut entries, mut open, mut event) = (Vec::new(), Vec::new(), Event::default());
    for (line, content) in unfolded(text) {
        let (name, value) = split(&content).ok_or_else(|| format!("line {line}: it is not of the form NAME:value"))?;
        match (name.as_str(), value.to_ascii_uppercase()) {
            ("BEGIN", component) => {
                if component == "VEVENT" {
                    event = Event {
                        line,
                        ..Event::default()
                    };
                }
                open.push(component);
            }
            ("END", component) if open.pop().as_ref() != Some(&component) => {
                return Err(format!("line {line}: this END has no BEGIN"));
            }
            ("END", component) if component == "VEVENT" => {
                entries.extend(
                    event
                        .entry(until, is_apples, skipped)
                        .map_err(|why| format!("the event in line {}: {why}", event.line))?,
                );
            }
            ("END", _) => {}
            _ if open.last().is_some_and(|component| component == "VEVENT") => {
                event.properties.entry(name).or_default().push(value.to_owned());
            }
            _ => {}
        }
    }
    match open.last() {
        Some(component) => Err(format!("the file is cut off: it has no END:{component}")),
        None if skipped.iter().filter(|why| why.ends_with(TIMED)).count() > entries.len() => Err(format!(
            "most of its events have a time of day: make the holidays all-day events; {}",
            skipped[0]
        )),
        None => Ok(entries),
    }
}

/// The content lines, each with the number of its first line.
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

/// Name and value, without the parameters, which may have a colon in quotes.
fn split(content: &str) -> Option<(String, &str)> {
    let mut is_quoted = false;
    let (head, value) = content.split_once(|c| {
        is_quoted ^= c == '"';
        c == ':' && !is_quoted
    })?;
    Some((head.split(';').next()?.trim().to_ascii_uppercase(), value.trim()))
}

/// The date of a DATE or DATE-TIME value, and whether it is the start of that day wherever it is read.
fn date_of(value: &str) -> Result<(civil::Date, bool), String> {
    let (date, time) = value.split_once(['T', 't']).unwrap_or((value, "000000"));
    let Date(date) = date.parse().map_err(|why| format!("{value:?} {why}"))?;
    Ok((date, time == "000000"))
}

impl Event {
    fn get(&self, name: &str) -> Option<&str> {
        self.properties.get(name)?.first().map(String::as_str)
    }

    fn dates(&self, name: &str) -> Result<Vec<civil::Date>, String> {
        let values = self
            .properties
            .get(name)
            .into_iter()
            .flatten()
            .flat_map(|list| list.split(','));
        values.map(|value| Ok(date_of(value)?.0)).collect()
    }

    /// How many days it has. `None` if it has a time of day.
    fn days(&self, (start, is_midnight): (civil::Date, bool)) -> Result<Option<i64>, String> {
        let days = match (self.get("DTEND").map(date_of).transpose()?, self.get("DURATION")) {
            // A start without a time makes it an all-day event, whatever its end has.
            (Some((end, is_whole)), _) => (is_whole || self.get("DTSTART").is_some_and(|start| start.len() == 8))
                .then(|| end.duration_since(start).as_hours() / 24),
            (None, Some(duration)) => {
                let ms = read_duration(duration).map_err(|why| format!("DURATION {why}"))?;
                i64::try_from(ms / DAY_MS).ok().filter(|_| ms.is_multiple_of(DAY_MS))
            }
            (None, None) => Some(1),
        };
        // Many files end a single day on that day, although the end is exclusive.
        Ok(days
            .filter(|_| is_midnight)
            .map(|days| if days == 0 { 1 } else { days }))
    }

    /// What its properties say. Publishers put the kind of day into the first line of the description.
    fn described(&self, name: &str, is_apples: bool) -> Entry {
        let description = self.get("DESCRIPTION").unwrap_or_default().replace("\\,", ",");
        let first = description
            .split("\\n")
            .next()
            .unwrap_or_default()
            .split(" - ")
            .next()
            .unwrap_or_default();
        let regions = ["Public holiday in", "Gesetzlicher Feiertag in", "Feiertag in"]
            .iter()
            .find_map(|start| first.strip_prefix(start)?.strip_prefix([':', ' ']));
        let categories = self.get("CATEGORIES").unwrap_or_default().split(',');
        let mark = match self.get(APPLE) {
            Some("WORK-HOLIDAY") => Some(Mark::Off),
            Some("ALTERNATE-WORKDAY") => Some(Mark::Worked),
            // Google tells how to hide observances, and its Chinese word for them means "holiday" elsewhere.
            _ if is_apples || description.contains("\\n如需隐藏") || first.starts_with("Observance") => {
                Some(Mark::Ordinary)
            }
            // The category "Holiday" is on every event of some files.
            _ => categories
                .filter_map(words::mark)
                .find(|mark| *mark != Mark::Off)
                .or(regions.map(|_| Mark::Regional))
                .or(words::mark(first)),
        };
        let mut entry = Entry {
            place: format!("line {}", self.line),
            names: vec![name.to_owned()],
            mark,
            is_typed: mark.is_some(),
            ..Entry::default()
        };
        entry.add_regions(regions.unwrap_or_default());
        let restriction = [
            "not a public holiday",
            "not a national holiday",
            "regional holiday",
            "nur in ",
            "nicht arbeitsfrei",
        ]
        .into_iter()
        .find(|words| description.to_lowercase().contains(words));
        entry.doubt = restriction.map(|words| format!("the description of {name:?} says {:?}", words.trim()));
        entry
    }

    fn entry(&self, until: Option<Date>, is_apples: bool, skipped: &mut Vec<String>) -> Result<Option<Entry>, String> {
        let name = self
            .get("SUMMARY")
            .unwrap_or_default()
            .replace("\\,", ",")
            .replace("\\;", ";");
        let (entry, start) = (
            self.described(&name, is_apples),
            date_of(self.get("DTSTART").ok_or("it has no DTSTART")?)?,
        );
        // Workdays often come with their office hours.
        let days = self
            .days(start)?
            .or((entry.mark.or(words::mark_in_name(&name, true)) == Some(Mark::Worked)).then_some(1));
        let days = match days {
            _ if self
                .get("STATUS")
                .is_some_and(|status| status.eq_ignore_ascii_case("CANCELLED")) =>
            {
                Err("it is cancelled")
            }

            days => days.ok_or(TIMED),
        };
        let days = match days {
            Ok(days) => jiff::Span::new().try_days(days - 1).map_err(|_| "it lasts too long")?,
            Err(why) => {
                skipped.push(format!("line {}: {name:?}: {why}", self.line));
                return Ok(None);
            }
        };
        if self.get("RECURRENCE-ID").is_some() {
            return Err("it changes one date of a series (RECURRENCE-ID): list the dates as single events".to_owned());
        }
        let mut starts = self
            .get("RRULE")
            .filter(|rule| !rule.is_empty())
            .map_or(Ok(vec![start.0]), |rule| yearly(rule, start.0, until))?;
        starts.extend(self.dates("RDATE")?);
        let excluded = self.dates("EXDATE")?;
        let starts = starts.into_iter().filter(|start| !excluded.contains(start));
        Ok(Some(Entry {
            spans: starts
                .map(|start| (Date(start), Date(start.saturating_add(days))))
                .collect(),
            ..entry
        }))
    }
}

/// The dates of a rule for one day each year, such as 1 May or the last Monday of May.
fn yearly(rule: &str, start: civil::Date, until: Option<Date>) -> Result<Vec<civil::Date>, String> {
    let unsupported = || {
        format!(
            "the rule {rule:?} is not supported: only one that repeats one day each year is; list its dates as single events"
        )
    };
    let (mut month, mut day, mut weekday) = (None, start.day(), None);
    let (mut is_yearly, mut count, mut last) = (false, None, None);
    for part in rule.to_ascii_uppercase().split(';').filter(|part| !part.is_empty()) {
        match part.split_once('=').ok_or_else(unsupported)? {
            ("FREQ", "YEARLY") => is_yearly = true,
            ("INTERVAL", "1") | ("WKST", _) => {}
            ("COUNT", value) => count = Some(value.parse::<usize>().map_err(|_| unsupported())?),
            ("UNTIL", value) => last = Some(date_of(value)?.0),
            ("BYMONTH", value) => month = Some(value.parse::<i8>().map_err(|_| unsupported())?),
            ("BYMONTHDAY", value) => day = value.parse().ok().filter(|day| *day > 0).ok_or_else(unsupported)?,
            ("BYDAY", value) => weekday = Some(nth_weekday(value).ok_or_else(unsupported)?),
            _ => return Err(unsupported()),
        }
    }
    // Without a month, the other parts count within the year.
    if !is_yearly || month.is_none() && rule.to_ascii_uppercase().contains("BY") {
        return Err(unsupported());
    }
    let last = last.or(until.filter(|_| count.is_none()).map(|until| until.0));
    if count.is_none() && last.is_none() {
        return Err("it repeats without an end: pass --valid-until".to_owned());
    }
    let in_year = |year| match (month.unwrap_or(start.month()), weekday) {
        (month, Some((nth, weekday))) => civil::Date::new(year, month, 1)
            .ok()?
            .nth_weekday_of_month(nth, weekday)
            .ok(),
        (month, None) => civil::Date::new(year, month, day).ok(),
    };
    let later = (start.year()..=CALENDAR_YEAR_MAX)
        .filter_map(in_year)
        .filter(|date| *date > start);
    let dates = std::iter::once(start).chain(later).take(count.unwrap_or(usize::MAX));
    // A series may have begun before the first date that a calendar can hold.
    Ok(dates
        .filter(|date| date.year() >= 1970 && last.is_none_or(|last| *date <= last))
        .collect())
}

/// Reads `-1MO`.
fn nth_weekday(value: &str) -> Option<(i8, Weekday)> {
    let (nth, name) = value.split_at_checked(value.len().checked_sub(2)?)?;
    let offset = ["MO", "TU", "WE", "TH", "FR", "SA", "SU"]
        .into_iter()
        .zip(0..)
        .find(|(known, _)| *known == name)?
        .1;
    Some((nth.parse().ok()?, Weekday::from_monday_zero_offset(offset).ok()?))
}
