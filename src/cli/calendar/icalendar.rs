//! Reads the all-day events of an iCalendar file (RFC 5545). No I/O.

use std::borrow::Cow;
use std::collections::BTreeMap;

use jiff::civil::{self, Weekday};

use crate::calendar::entry::{End, Entry, Field, ImportFlags, end_question, user_choice_for};
use crate::calendar::words::{self, Column, DayType};
use xcron_types::instant::read_duration;
use xcron_types::json::Date;
use xcron_types::limits::CALENDAR_YEAR_MAX;

/// The iCalendar property with which Apple's calendars mark days off and make-up workdays (weekend days that are worked
/// in exchange for a holiday). In those calendars, events without the property are not days off.
const APPLE_DAY_TYPE: &str = "X-APPLE-SPECIAL-DAY";
/// The heading by which `--column` refers to an event's `LOCATION`.
pub(super) const LOCATION: &str = "location";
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

/// Repairs iCalendar lines that were folded in the middle of a UTF-8 character, as some programs do, by moving the fold
/// before that character.
pub(super) fn rejoin_split_characters(bytes: &[u8]) -> Cow<'_, [u8]> {
    const HEADER: &[u8] = b"BEGIN:VCALENDAR";

    // A byte order mark or blank lines may precede the header.
    let is_icalendar = bytes.windows(HEADER.len()).take(8).any(|start| start == HEADER);
    if !is_icalendar {
        return bytes.into();
    }

    let is_continuation = |byte: &u8| (0x80..0xc0).contains(byte);
    let mut repaired = bytes.to_vec();
    for at in 0..repaired.len() {
        let fold_length = match &repaired[at..] {
            [b'\r', b'\n', b' ' | b'\t', next, ..] if is_continuation(next) => 3,
            [b'\n', b' ' | b'\t', next, ..] if is_continuation(next) => 2,
            _ => continue,
        };

        // Before the fold are the character's first byte, and up to two continuation bytes.
        let preceding = repaired[..at].iter().rev().take(2);
        let continuations = preceding.take_while(|byte| is_continuation(byte)).count();
        let character_start = at.saturating_sub(continuations + 1);
        repaired[character_start..at + fold_length].rotate_right(fold_length);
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
    // With `--end`, the user has said whether end dates are inclusive. Otherwise they must be exclusive, as is
    // standard.
    if flags.end.is_none() {
        check_ends_are_exclusive(&events)?;
    }

    // Apple marks every day off with a property of its own, so an unmarked event in such a file is no holiday.
    let is_apple_file = text.contains(APPLE_DAY_TYPE);
    let mut entries = Vec::new();
    for event in &events {
        let line = event.line;
        let status = event.get("STATUS").unwrap_or_default();
        if status.eq_ignore_ascii_case("CANCELLED") {
            skipped.push(format!("line {line}: {:?}: it is cancelled", event.text("SUMMARY")));
            continue;
        }

        let entry = event
            .entry(until, flags, is_apple_file)
            .map_err(|reason| format!("the event in line {line}: {reason}"))?;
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
        /// Bounds the work for a name with very many brackets.
        const BRACKETS_TRIED_MAX: usize = 8;

        let (hash, rest) = self.get("UID")?.split_once('-')?;
        if hash.len() != 32 || self.get("CATEGORIES") != Some("Holidays") {
            return None;
        }
        let year = self.get("DTSTART")?.get(..4)?;
        let regions = rest.strip_prefix(year)?.strip_prefix('-')?;

        // Prefer the list in the name, as in "Epiphany (BW, BY)", because the id has no separators between regions. The
        // code of a single region appears only in the id.
        let name = self.text("SUMMARY");
        for (bracket, _) in name.match_indices('(').take(BRACKETS_TRIED_MAX) {
            if let Some(list) = name[bracket + 1..].strip_suffix(')')
                && words::normalised(list) == words::normalised(regions)
            {
                return Some(list.to_uppercase());
            }
        }
        Some(regions.to_uppercase())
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

    /// Computes the event's length from its `DTEND` or `DURATION`. An event with neither lasts one day.
    ///
    /// `end_flag` is the user's statement, with `--end`, of whether end dates are inclusive.
    fn length(&self, start: civil::Date, end_flag: Option<End>) -> Result<EventLength, String> {
        if let Some(end_text) = self.get("DTEND") {
            let (end, is_local_midnight) = date_of(end_text)?;
            // A start without a time makes this an all-day event, even if its end has a time.
            let starts_without_time = self.get("DTSTART").is_some_and(|start| start.len() == "YYYYMMDD".len());
            let ends_at_day_boundary = is_local_midnight || starts_without_time;

            // By default, the end date counts only if the event lasts into it. Midnight UTC does not reach into that
            // date as written, but is no day boundary either, because it may be any local hour.
            let includes_end = match end_flag {
                Some(end_flag) => end_flag == End::Inclusive,
                None => !ends_at_day_boundary && !end_text.ends_with("T000000Z"),
            };
            let days = end.duration_since(start).as_hours() / 24 + i64::from(includes_end);
            return Ok(EventLength {
                days,
                ends_at_day_boundary,
            });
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

    /// Builds an entry with the event's name, type of day and regions, but no dates.
    ///
    /// Publishers label the type in a category, or at the start of the description. The entry keeps both the label,
    /// such as "Public holiday", to which the user can refer with `--kind`, and the [`DayType`] that it means.
    fn undated_entry(&self, is_apple_file: bool) -> Entry {
        let description = self.text("DESCRIPTION");
        let first_line = description.split("\\n").next().unwrap_or_default();
        // The headline of "Public holiday - Banks are closed" is "Public holiday".
        let headline = first_line.split(" -").next().unwrap_or_default();
        let stated_regions = regions_in_headline(headline);
        let thunderbird_regions = self.thunderbird_regions();
        let is_thunderbird = thunderbird_regions.is_some();

        // Ignore categories that mean a day off, because some files put "Holiday" on every event.
        let categories = self.text("CATEGORIES");
        let category = categories
            .split(',')
            .find(|word| words::day_type(word).is_some_and(|day_type| day_type != DayType::DayOff));
        let kind_label = category.unwrap_or(headline);

        // Google's Chinese calendars label observances with a word that means "holiday" in other files, so recognise
        // them by Google's hint on how to hide them ("如需隐藏") instead.
        let is_observance = description.contains("\\n如需隐藏") || headline.starts_with("Observance");
        let day_type = match self.get(APPLE_DAY_TYPE) {
            Some("WORK-HOLIDAY") => Some(DayType::DayOff),
            Some("ALTERNATE-WORKDAY") => Some(DayType::Workday),
            // Apple's files have that property on every day off and workday.
            _ if is_apple_file || is_observance => Some(DayType::ObservanceOrHalfDay),
            // Thunderbird's calendars list a religious feast only where it is a public holiday.
            _ if is_thunderbird && words::is_in("christian orthodox muslim hebrew hinduism", kind_label) => {
                Some(DayType::DayOff)
            }
            _ if stated_regions.is_some() && category.is_none() => Some(DayType::RegionalHoliday),
            _ => words::day_type_of_comma_list(kind_label),
        };

        let mut entry = Entry {
            file_position: format!("line {}", self.line),
            names: vec![self.text("SUMMARY")],
            day_type,
            has_explicit_type: day_type.is_some(),
            // An unknown headline is usually prose. In Thunderbird's files it is a label, so keep it there.
            kind_label: (day_type.is_some() || is_thunderbird).then(|| kind_label.to_owned()),
            unrecognised_texts: vec![
                (Field::Prose("description".to_owned()), headline.to_owned()),
                (Field::Prose("categories".to_owned()), categories.clone()),
            ],
            ..Entry::default()
        };

        let regions = stated_regions.or(thunderbird_regions.as_deref()).unwrap_or_default();
        if regions.starts_with(char::is_numeric) && day_type != Some(DayType::ObservanceOrHalfDay) {
            // A count such as "15 states" makes the holiday regional without naming the regions. So the user must
            // decide each such holiday separately, by its name.
            entry.day_type = Some(DayType::RegionalHoliday);
            entry.kind_label = Some(self.text("SUMMARY"));
        } else {
            entry.add_regions(regions);
        }

        if day_type.is_none()
            && let Some(phrase) = phrase_limiting_day_off(&description)
        {
            entry.mark_unclear(phrase);
        }
        entry
    }

    /// Converts the event to an entry, with one span of dates for each occurrence.
    ///
    /// An endless series stops at `until`.
    fn entry(&self, until: Option<Date>, flags: &ImportFlags, is_apple_file: bool) -> Result<Entry, String> {
        let mut entry = self.undated_entry(is_apple_file);
        let location = self.text("LOCATION");
        match user_choice_for(&flags.columns, LOCATION) {
            Some(Column::Region) => entry.add_regions(&location),
            Some(Column::Ignored) => {}
            // Keep the location, because a comparison of all events may show that it divides them into categories.
            _ => entry
                .unrecognised_texts
                .push((Field::Column(LOCATION.to_owned()), location)),
        }

        let (start, starts_at_midnight) = date_of(self.get("DTSTART").ok_or("it has no DTSTART")?)?;
        let EventLength {
            days,
            ends_at_day_boundary,
        } = self.length(start, flags.end)?;
        // Count zero days as one: many files give a one-day event the same start and end, although the end is
        // exclusive.
        let days = if days == 0 { 1 } else { days };
        let to_last_day = jiff::Span::new().try_days(days - 1).map_err(|_| "it lasts too long")?;

        // An event with a time of day is ambiguous, unless it is a working day: those often list their office hours.
        let is_all_day = starts_at_midnight && ends_at_day_boundary;
        if !is_all_day {
            // A marker such as "workday" in a name counts only on a weekend. Here, accept it on any day.
            let assume_weekend = true;
            let day_type = entry
                .day_type
                .or(words::day_type_in_name(&entry.names[0], assume_weekend));
            if !matches!(day_type, Some(DayType::Workday | DayType::ObservanceOrHalfDay)) {
                // Treat it as part of a day, unless the user decides otherwise with `--kind`.
                entry.day_type = Some(DayType::ObservanceOrHalfDay);
                entry.mark_unclear(TIMED_EVENT_LABEL);
            }
        }

        for first in self.occurrences(start, until)? {
            entry.spans.push((Date(first), Date(first.saturating_add(to_last_day))));
        }
        Ok(entry)
    }

    /// The start date of each occurrence of the event. An endless series stops at `until`.
    fn occurrences(&self, start: civil::Date, until: Option<Date>) -> Result<Vec<civil::Date>, String> {
        if self.get("RECURRENCE-ID").is_some() {
            return Err("it changes one date of a series (RECURRENCE-ID): list the dates as single events".to_owned());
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

/// The list of regions in a description such as "Public holiday in Bavaria, Saxony".
fn regions_in_headline(headline: &str) -> Option<&str> {
    ["Public holiday in", "Gesetzlicher Feiertag in", "Feiertag in"]
        .iter()
        .find_map(|start| headline.strip_prefix(start)?.strip_prefix([':', ' ']))
}

/// Finds a phrase which suggests that an event is not a day off everywhere.
fn phrase_limiting_day_off(description: &str) -> Option<&'static str> {
    let description = description.to_lowercase();
    let phrases = [
        "not a public holiday",
        "not a national holiday",
        "regional holiday",
        "nur in ",
        "nicht arbeitsfrei",
    ];
    phrases.into_iter().find(|phrase| description.contains(phrase))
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
    /// Parses the value of an `RRULE`. Any other kind of rule is an error.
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
                ("INTERVAL", "1") | ("WKST", _) => {}
                ("COUNT", value) => rule.count = Some(value.parse().map_err(|_| unsupported())?),
                ("UNTIL", value) => rule.until = Some(date_of(value)?.0),
                ("BYMONTH", value) => rule.month = Some(value.parse().map_err(|_| unsupported())?),
                ("BYMONTHDAY", value) => match value.parse::<i8>() {
                    Ok(day @ 1..) => rule.day = Some(day),
                    _ => return Err(unsupported()),
                },
                ("BYDAY", value) => rule.weekday = Some(nth_weekday(value).ok_or_else(unsupported)?),
                _ => return Err(unsupported()),
            }
        }

        // Without `BYMONTH`, the other `BY` parts apply to the whole year, which is not supported.
        let spans_whole_year = rule.month.is_none() && uppercase.contains("BY");
        if !is_yearly || spans_whole_year {
            return Err(unsupported());
        }
        Ok(rule)
    }

    /// Lists the dates of this yearly rule: `start`, and then at most one in each year. A rule without an end stops at
    /// `valid_until`.
    fn expand(&self, start: civil::Date, valid_until: Option<Date>) -> Result<Vec<civil::Date>, String> {
        let last = match (self.until, valid_until) {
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

        // Drop occurrences before 1970, the first year that a calendar can hold.
        Ok(dates.filter(|date| date.year() >= 1970 && *date <= last).collect())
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
