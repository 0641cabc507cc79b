//! Reads the all-day events of an iCalendar file (RFC 5545). No I/O.

use std::borrow::Cow;
use std::collections::BTreeMap;

use jiff::civil::{self, Weekday};

use crate::calendar::entry::{End, Entry, Field, ImportFlags, assigned, end_question};
use crate::calendar::words::{self, Column, Mark};
use xcron_types::instant::read_duration;
use xcron_types::json::Date;
use xcron_types::limits::CALENDAR_YEAR_MAX;

/// The iCalendar property with which Apple's calendars mark days off and make-up workdays (weekend days that are worked
/// in exchange for a holiday). In those calendars, events without the property are not days off.
const APPLE: &str = "X-APPLE-SPECIAL-DAY";
/// The heading by which `--column` refers to an event's `LOCATION`.
pub(super) const LOCATION: &str = "location";
const TIMED: &str = "event with a time of day";
const DAY_MS: u64 = 86_400_000;

/// An iCalendar event: its first line number, and the values of its properties by name.
#[derive(Default)]
struct Event {
    line: usize,
    properties: BTreeMap<String, Vec<String>>,
}

/// Repairs iCalendar lines that were folded in the middle of a UTF-8 character, as some programs do, by moving the fold
/// before that character.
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

/// Parses the events of an iCalendar file. Events that repeat forever are expanded up to `until`, and cancelled events
/// are noted in `skipped`.
pub(super) fn read(
    text: &str,
    until: Option<Date>,
    reading: &ImportFlags,
    skipped: &mut Vec<String>,
) -> Result<Vec<Entry>, String> {
    let (events, mut entries) = (events(text)?, Vec::new());
    // RFC 5545 makes `DTEND` exclusive. If some event ends on its start date, the publisher may mean all ends to be
    // inclusive, so ask the user.
    let date = |event: &Event, name| event.get(name)?.parse::<Date>().ok();
    let mut spans = events
        .iter()
        .filter_map(|event| Some((event.line, date(event, "DTSTART")?, date(event, "DTEND")?)));
    if reading.end.is_none()
        && spans.clone().any(|(_, first, end)| first == end)
        && let Some((line, first, end)) = spans.find(|(_, first, end)| first < end)
    {
        return Err(end_question(&format!("line {line}"), first, end));
    }
    let is_apples = text.contains(APPLE);
    for event in &events {
        if event
            .get("STATUS")
            .is_some_and(|status| status.eq_ignore_ascii_case("CANCELLED"))
        {
            skipped.push(format!(
                "line {}: {:?}: it is cancelled",
                event.line,
                event.text("SUMMARY")
            ));
        } else {
            entries.push(
                event
                    .entry(until, reading, is_apples)
                    .map_err(|why| format!("the event in line {}: {why}", event.line))?,
            );
        }
    }
    Ok(entries)
}

fn events(text: &str) -> Result<Vec<Event>, String> {
    let (mut events, mut open, mut event) = (Vec::new(), Vec::new(), Event::default());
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
            ("END", component) if component == "VEVENT" => events.push(std::mem::take(&mut event)),
            ("END", _) => {}
            _ if open.last().is_some_and(|component| component == "VEVENT") => {
                event.properties.entry(name).or_default().push(value.to_owned());
            }
            _ => {}
        }
    }
    match open.last() {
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

/// Parses a DATE or DATE-TIME value into its date, and whether it means local midnight. Midnight UTC does not count.
fn date_of(value: &str) -> Result<(civil::Date, bool), String> {
    let (date, time) = value.split_once(['T', 't']).unwrap_or((value, "000000"));
    let Date(date) = date.parse().map_err(|why| format!("{value:?} {why}"))?;
    Ok((date, time == "000000"))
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

    /// The regions of an event in one of Thunderbird's calendars, whose ids have the form `HASH-YEAR-REGIONS`.
    fn thunderbird_regions(&self) -> Option<String> {
        let (hash, rest) = self.get("UID")?.split_once('-')?;
        let regions = rest.strip_prefix(self.get("DTSTART")?.get(..4)?)?.strip_prefix('-')?;
        // Prefer the list in the name, as in "Epiphany (BW, BY)", because the id has no separators between regions. The
        // code of a single region appears only in the id.
        let name = self.text("SUMMARY");
        let mut lists = name
            .match_indices('(')
            .take(8)
            .filter_map(|(at, _)| name[at + 1..].strip_suffix(')'));
        let list = lists.find(|list| words::normal(list) == words::normal(regions));
        (hash.len() == 32 && self.get("CATEGORIES") == Some("Holidays")).then(|| list.unwrap_or(regions).to_uppercase())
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

    /// Returns the number of days that the event spans, and whether it is an all-day event.
    fn days(&self, (start, is_midnight): (civil::Date, bool), rule: Option<End>) -> Result<(i64, bool), String> {
        let (days, is_whole) = match (self.get("DTEND").map(date_of).transpose()?, self.get("DURATION")) {
            (Some((end, is_whole)), _) => {
                // A start without a time makes this an all-day event, even if its end has a time.
                let is_whole = is_whole || self.get("DTSTART").is_some_and(|start| start.len() == 8);
                let ends_at_midnight = is_whole || self.text("DTEND").ends_with("T000000Z");
                let is_included = rule.map_or(!ends_at_midnight, |rule| rule == End::Inclusive);
                (
                    end.duration_since(start).as_hours() / 24 + i64::from(is_included),
                    is_whole,
                )
            }
            (None, Some(duration)) => {
                let ms = read_duration(duration).map_err(|why| format!("DURATION {why}"))?;
                (ms.div_ceil(DAY_MS).cast_signed(), ms.is_multiple_of(DAY_MS))
            }
            (None, None) => (1, true),
        };
        // Count zero days as one: many files give a one-day event the same start and end, although the end is
        // exclusive.
        Ok((if days == 0 { 1 } else { days }, is_whole && is_midnight))
    }

    /// Builds an entry with the event's name, kind of day and regions, but no dates. Publishers put the kind of day at
    /// the start of the description.
    fn described(&self, is_apples: bool) -> Entry {
        let (description, codes) = (self.text("DESCRIPTION"), self.thunderbird_regions());
        let line = description.split("\\n").next().unwrap_or_default();
        let first = line.split(" -").next().unwrap_or_default();
        let regions = ["Public holiday in", "Gesetzlicher Feiertag in", "Feiertag in"]
            .iter()
            .find_map(|start| first.strip_prefix(start)?.strip_prefix([':', ' ']));
        // Ignore categories that mean a day off, because some files put "Holiday" on every event.
        let categories = self.text("CATEGORIES");
        let category = categories
            .split(',')
            .find(|word| words::mark(word).is_some_and(|mark| mark != Mark::Off));
        let kind = category.unwrap_or(first);
        let mark = match self.get(APPLE) {
            Some("WORK-HOLIDAY") => Some(Mark::Off),
            Some("ALTERNATE-WORKDAY") => Some(Mark::Worked),
            // Treat observances as ordinary days. Google's Chinese calendars label them with a word that means
            // "holiday" in other files, so recognise them by Google's hint on how to hide them ("如需隐藏") instead.
            _ if is_apples || description.contains("\\n如需隐藏") || first.starts_with("Observance") => {
                Some(Mark::Ordinary)
            }
            // Treat a religious feast in one of Thunderbird's calendars as a day off, because they list a feast only
            // where it is a public holiday.
            _ if codes.is_some() && words::is_in("christian orthodox muslim hebrew hinduism", kind) => Some(Mark::Off),
            _ if regions.is_some() && category.is_none() => Some(Mark::Regional),
            _ => words::mark_of_list(kind),
        };
        let unread = vec![
            (Field::Prose("description".to_owned()), first.to_owned()),
            (Field::Prose("categories".to_owned()), categories.clone()),
        ];
        let mut entry = Entry {
            place: format!("line {}", self.line),
            names: vec![self.text("SUMMARY")],
            mark,
            is_typed: mark.is_some(),
            kind: (mark.is_some() || codes.is_some()).then(|| kind.to_owned()),
            unread,
            ..Entry::default()
        };
        match regions.or(codes.as_deref()).unwrap_or_default() {
            // A count such as "15 states" makes the holiday regional without naming the regions.
            list if list.starts_with(char::is_numeric) && mark != Some(Mark::Ordinary) => {
                (entry.mark, entry.kind) = (Some(Mark::Regional), Some(self.text("SUMMARY")));
            }
            list => entry.add_regions(list),
        }
        let restriction = [
            "not a public holiday",
            "not a national holiday",
            "regional holiday",
            "nur in ",
            "nicht arbeitsfrei",
        ]
        .into_iter()
        .find(|words| description.to_lowercase().contains(words));
        if let Some(words) = restriction.filter(|_| mark.is_none()) {
            entry.mark_unclear(words);
        }
        entry
    }

    fn entry(&self, until: Option<Date>, reading: &ImportFlags, is_apples: bool) -> Result<Entry, String> {
        let (mut entry, start) = (
            self.described(is_apples),
            date_of(self.get("DTSTART").ok_or("it has no DTSTART")?)?,
        );

        let location = self.text("LOCATION");
        match assigned(&reading.columns, LOCATION) {
            Some(Column::Region) => entry.add_regions(&location),
            Some(Column::Ignored) => {}
            _ => entry.unread.push((Field::Column(LOCATION.to_owned()), location)),
        }

        let (days, is_all_day) = self.days(start, reading.end)?;
        let days = jiff::Span::new().try_days(days - 1).map_err(|_| "it lasts too long")?;
        // An event with a time of day is ambiguous, unless it is a working day: those often list their office hours.
        if !is_all_day
            && !matches!(
                entry.mark.or(words::mark_in_name(&entry.names[0], true)),
                Some(Mark::Worked | Mark::Ordinary)
            )
        {
            entry.mark = Some(Mark::Ordinary);
            entry.mark_unclear(TIMED);
        }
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
        Ok(Entry {
            spans: starts
                .map(|start| (Date(start), Date(start.saturating_add(days))))
                .collect(),
            ..entry
        })
    }
}

/// Expands an `RRULE` for one day each year, such as 1 May or the last Monday of May. Other rules are an error.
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
    // Without `BYMONTH`, the other `BY` parts apply to the whole year, which is not supported.
    if !is_yearly || month.is_none() && rule.to_ascii_uppercase().contains("BY") {
        return Err(unsupported());
    }
    let last = last.or(until.filter(|_| count.is_none()).map(|until| until.0));
    if count.is_none() && last.is_none() {
        return Err("it repeats without an end: pass --valid-until with the last date that you need".to_owned());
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
    // Drop occurrences before 1970, the first year that a calendar can hold.
    Ok(dates
        .filter(|date| date.year() >= 1970 && last.is_none_or(|last| *date <= last))
        .collect())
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
