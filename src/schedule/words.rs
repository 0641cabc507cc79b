//! Describes a cron expression in one English sentence.
//!
//! Two expressions get the same sentence exactly if they match the same local times; `tests/laws.rs` checks that.

mod chinese;
mod interval;

use crate::Cron;
use crate::error::Field;
use crate::field::{Bits, Parsed, SpecialDay};
use crate::line::{DayRule, Fields};
use xcron_types::language::Language;

/// Up to this number of times of day are listed one by one.
const TIMES_NAMED_MAX: u32 = 4;
/// The seconds of a line with five fields: 0 alone.
const FULL_MINUTE: Bits = 1;
const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
/// From Monday, so that Saturday and Sunday are next to each other.
const WEEKDAYS: [&str; 7] = [
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
    "Sunday",
];

impl Cron {
    /// The schedule in one English sentence, such as `Daily at 02:30 (UTC).`
    pub fn describe(&self) -> String {
        let mut sentence = self.phrase(Language::English) + ".";
        sentence[..1].make_ascii_uppercase();
        sentence
    }

    /// The schedule as part of a sentence, such as `daily at 02:30 (UTC)`.
    pub fn phrase(&self, language: Language) -> String {
        match language {
            Language::English => format!("{} ({})", self.phrase_without_zone(), self.timezone()),
            Language::Chinese => {
                let years = self.pattern.years.as_ref().map(|years| year_spans(&years.0, "至"));
                let years = years.map(|years| format!("{} 年，", years.join("、")));
                years.unwrap_or_default() + &chinese::describe(&self.fields, self.timezone())
            }
        }
    }

    /// The English [phrase](Self::phrase) without the time zone, such as `daily at 02:30`.
    pub(crate) fn phrase_without_zone(&self) -> String {
        let fields = &self.fields;
        let years = self.pattern.years.as_ref().map(|years| year_spans(&years.0, "to"));
        let years = years.map_or(String::new(), |years| format!(", in {}", joined(years, "and")));
        let months = if fields.month.bits == Field::Month.full() {
            String::new()
        } else {
            let names = spans(fields.month.bits, |month| MONTHS[month - 1].to_owned());
            format!(", in {}", joined(names, "and"))
        };
        let when = match (clock_times(fields), days(fields)) {
            (Some(times), None) => format!("daily {times}"),
            (None, None) => times(fields),
            (named, Some(days)) => format!("{}, {days}", named.unwrap_or_else(|| times(fields))),
        };
        format!("{when}{months}{years}")
    }
}

/// The times of day one by one, if there are few.
fn clock_times(fields: &Fields) -> Option<String> {
    let (seconds, minutes, hours) = (fields.second.bits, fields.minute.bits, fields.hour.bits);
    if seconds.count_ones() * minutes.count_ones() * hours.count_ones() > TIMES_NAMED_MAX {
        return None;
    }
    let times = numbers(hours).flat_map(|hour| numbers(minutes).map(move |minute| clock(hour, minute)));
    let named = times.flat_map(|time| {
        numbers(seconds).map(move |second| match seconds {
            FULL_MINUTE => time.clone(),
            _ => format!("{time}:{second:02}"),
        })
    });
    Some(format!("at {}", joined(named.collect(), "and")))
}

/// The times of day as a pattern.
fn times(fields: &Fields) -> String {
    if fields.second.bits != FULL_MINUTE {
        return times_with_seconds(fields);
    }
    let (minutes, hours) = (fields.minute.bits, fields.hour.bits);
    let every_hour = hours == Field::Hour.full();
    let (what, of) = match even_step(minutes) {
        Some(1) => ("every minute".to_owned(), ""),
        Some(step) => (format!("every {step} minutes"), ""),
        None => {
            let plural = if minutes.is_power_of_two() { "" } else { "s" };
            let named = joined(spans(minutes, |minute| minute.to_string()), "and");
            (format!("at minute{plural} {named}"), " of every hour")
        }
    };
    match runs(hours)[..] {
        _ if every_hour => format!("{what}{of}"),
        [(first, last)] => {
            let (from, to) = (clock(first, least(minutes)), clock(last, greatest(minutes)));
            format!("{what}{of} from {from} to {to}")
        }
        _ => format!(
            "{what} of hours {}",
            joined(spans(hours, |hour| hour.to_string()), "and")
        ),
    }
}

/// The same for a line that is not due at second 0 alone.
fn times_with_seconds(fields: &Fields) -> String {
    let (seconds, minutes, hours) = (fields.second.bits, fields.minute.bits, fields.hour.bits);
    let (is_every_minute, is_every_hour) = (minutes == Field::Minute.full(), hours == Field::Hour.full());
    let named = |what: &str, bits: Bits| {
        let plural = if bits.is_power_of_two() { "" } else { "s" };
        let numbers = joined(spans(bits, |number| number.to_string()), "and");
        format!("{what}{plural} {numbers}")
    };
    let (what, of_minutes) = match even_step(seconds) {
        Some(1) => ("every second".to_owned(), ""),
        Some(step) => (format!("every {step} seconds"), ""),
        None => (format!("at {}", named("second", seconds)), " of every minute"),
    };
    match (is_every_minute, is_every_hour) {
        (true, true) => format!("{what}{of_minutes}"),
        (true, false) => format!("{what}{of_minutes} of {}", named("hour", hours)),
        (false, true) => format!("{what} of {} of every hour", named("minute", minutes)),
        (false, false) => format!("{what} of {} of {}", named("minute", minutes), named("hour", hours)),
    }
}

/// `None` for every day.
fn days(fields: &Fields) -> Option<String> {
    let any_date = is_full(fields.day_of_month, Field::DayOfMonth);
    let any_weekday = is_full(fields.day_of_week, Field::DayOfWeek);
    let days = match (fields.day_rule(), any_date, any_weekday) {
        (_, true, true) | (DayRule::EitherField, true, _) | (DayRule::EitherField, _, true) => return None,
        (DayRule::BothFields, true, false) => on_weekday(fields.day_of_week),
        (DayRule::BothFields, false, true) => on_date(fields.day_of_month),
        (DayRule::BothFields, false, false) => {
            format!(
                "{} if that is {}",
                on_date(fields.day_of_month),
                is_weekday(fields.day_of_week)
            )
        }
        (DayRule::EitherField, false, false) => {
            format!(
                "{} and {}",
                on_date(fields.day_of_month),
                on_weekday(fields.day_of_week)
            )
        }
    };
    Some(days)
}

fn is_full(parsed: Parsed, field: Field) -> bool {
    parsed.special_day.is_none() && parsed.bits == field.full()
}

fn on_date(parsed: Parsed) -> String {
    match parsed.special_day {
        Some(SpecialDay::LastDay { before: 0 }) => "on the last day of the month".to_owned(),
        Some(SpecialDay::LastDay { before: 1 }) => "on the day before the last day of the month".to_owned(),
        Some(SpecialDay::LastDay { before }) => format!("{before} days before the last day of the month"),
        Some(SpecialDay::LastWorkday) => "on the last weekday of the month".to_owned(),
        Some(SpecialDay::NearestWorkday { day }) => {
            format!("on the weekday nearest the {} of the month", ordinal(day.into()))
        }
        _ => {
            format!("on the {} of the month", joined(spans(parsed.bits, ordinal), "and"))
        }
    }
}

fn on_weekday(parsed: Parsed) -> String {
    if parsed.special_day.is_some() {
        return format!("on {}", is_weekday(parsed));
    }
    let names = spans(monday_first(parsed.bits), |day| WEEKDAYS[day].to_owned());
    format!("on {}", joined(names, "and"))
}

fn is_weekday(parsed: Parsed) -> String {
    match parsed.special_day {
        Some(SpecialDay::Nth { weekday, nth }) => format!("the {} {} of the month", ordinal(nth.into()), name(weekday)),
        Some(SpecialDay::LastWeekday { weekday }) => format!("the last {} of the month", name(weekday)),
        _ => {
            let names = numbers(monday_first(parsed.bits))
                .map(|day| WEEKDAYS[day].to_owned())
                .collect();
            format!("a {}", joined(names, "or"))
        }
    }
}

/// Weekdays with Monday as bit 0 and Sunday as bit 6, from the crontab's Sunday as bit 0.
fn monday_first(bits: Bits) -> Bits {
    bits >> 1 | (bits & 1) << 6
}

/// The name of a weekday counted from Sunday.
fn name(weekday: u8) -> &'static str {
    WEEKDAYS[(usize::from(weekday) + 6) % 7]
}

/// `n` if the minutes or seconds are 0, n, 2n, and so on, evenly through the hour or minute.
fn even_step(numbers: Bits) -> Option<usize> {
    let every = |step: usize| (0..60).step_by(step).fold(0, |bits, number| bits | 1 << number);
    (1..=30)
        .filter(|step| 60 % step == 0)
        .find(|step| numbers == every(*step))
}

fn numbers(bits: Bits) -> impl Iterator<Item = usize> + Clone {
    (0..64).filter(move |number| bits >> number & 1 == 1)
}

fn least(bits: Bits) -> usize {
    numbers(bits).next().unwrap_or(0)
}

fn greatest(bits: Bits) -> usize {
    numbers(bits).last().unwrap_or(0)
}

/// The runs of consecutive numbers in the set, as first and last number.
fn runs(bits: Bits) -> Vec<(usize, usize)> {
    let mut runs: Vec<(usize, usize)> = Vec::new();
    for number in numbers(bits) {
        match runs.last_mut() {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => runs.push((number, number)),
        }
    }
    runs
}

/// The set as words. Three or more consecutive numbers become `3 to 5`.
fn spans(bits: Bits, word: impl Fn(usize) -> String) -> Vec<String> {
    let spans = runs(bits).into_iter().flat_map(|(first, last)| match last - first {
        0 => vec![word(first)],
        1 => vec![word(first), word(last)],
        _ => vec![format!("{} to {}", word(first), word(last))],
    });
    spans.collect()
}

fn year_spans(years: &[i16], to: &str) -> Vec<String> {
    let span = |run: &[i16]| match run {
        [first, .., last] => format!("{first} {to} {last}"),
        _ => run[0].to_string(),
    };
    years.chunk_by(|year, next| year + 1 == *next).map(span).collect()
}

/// Joins a list as English does: `a, b and c`.
fn joined(mut items: Vec<String>, last: &str) -> String {
    match (items.pop(), items.is_empty()) {
        (Some(end), false) => format!("{} {last} {end}", items.join(", ")),
        (end, _) => end.unwrap_or_default(),
    }
}

fn clock(hour: usize, minute: usize) -> String {
    format!("{hour:02}:{minute:02}")
}

fn ordinal(number: usize) -> String {
    let ending = match (number % 10, number % 100) {
        (1, tens) if tens != 11 => "st",
        (2, tens) if tens != 12 => "nd",
        (3, tens) if tens != 13 => "rd",
        _ => "th",
    };
    format!("{number}{ending}")
}
