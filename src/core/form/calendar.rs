//! Validates calendars, and converts them between their API and stored forms.

use xcron_schedule::{BusinessDays, Day};
use xcron_types::calendars::CalendarDefinition;
use xcron_types::json::{Date, Invalid, malformed, must_be};
use xcron_types::limits::{CALENDAR_DATES_MAX, CALENDAR_YEAR_MAX};

/// Days are stored as a count from the start of this year.
const EPOCH_YEAR: i16 = 1970;
const SATURDAY_AND_SUNDAY: u8 = 0b100_0001;
const DAY_NAMES: [&str; 7] = [
    "sunday",
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
];

/// Validates a calendar from a request, and converts it to its stored form.
pub fn read(given: &CalendarDefinition) -> Result<BusinessDays, Invalid> {
    if given.holidays.len() + given.workdays.len() > CALENDAR_DATES_MAX {
        return Err(malformed(format!(
            "`holidays` and `workdays` must have at most {CALENDAR_DATES_MAX} dates together"
        )));
    }

    let weekend = match &given.weekend {
        Some(names) => weekday_bits(names)?,
        None => SATURDAY_AND_SUNDAY,
    };
    let days = BusinessDays {
        weekend,
        holidays: read_sorted_days("holidays", &given.holidays)?,
        workdays: read_sorted_days("workdays", &given.workdays)?,
        valid_until: given
            .valid_until
            .map(|date| read_day("valid_until", date))
            .transpose()?,
    };

    for day in &days.workdays {
        if days.holidays.binary_search(day).is_ok() {
            return Err(malformed(format!("`workdays` has {day}, which is in `holidays` too")));
        }
    }
    Ok(days)
}

/// Refuses holidays without an end, unless the `stored` calendar lacks one too. After its last holiday, such a calendar
/// would take every later holiday for a business day.
pub fn require_end(new: &BusinessDays, stored: Option<&BusinessDays>) -> Result<(), Invalid> {
    let lacks_end = |days: &BusinessDays| days.valid_until.is_none() && !days.holidays.is_empty();
    match new.holidays.last() {
        Some(last) if lacks_end(new) && !stored.is_some_and(lacks_end) => Err(malformed(format!(
            "`valid_until` is required with `holidays`: set it (--valid-until) to the last date whose holidays you have \
             listed, such as {}. Later runs then wait until you extend the calendar",
            last.date().0.last_of_year()
        ))),
        _ => Ok(()),
    }
}

/// Converts full or three-letter names of weekdays to a set of bits, in which bit 0 is Sunday.
fn weekday_bits(names: &[String]) -> Result<u8, Invalid> {
    let mut bits = 0;
    for name in names {
        let name = name.trim().to_ascii_lowercase();
        let Some(day) = DAY_NAMES.iter().position(|known| name == *known || name == known[..3]) else {
            return Err(must_be(
                "weekend",
                r#"a list of days of the week, such as ["SAT","SUN"]"#,
            ));
        };
        bits |= 1 << day;
    }
    Ok(bits)
}

/// Validates a date, and converts it to its stored form. `field` is the field name for errors.
fn read_day(field: &str, date: Date) -> Result<Day, Invalid> {
    let Date(civil_date) = date;
    if !(EPOCH_YEAR..=CALENDAR_YEAR_MAX).contains(&civil_date.year()) {
        return Err(malformed(format!(
            "`{field}` has {date}, but dates must be from {EPOCH_YEAR} to {CALENDAR_YEAR_MAX}"
        )));
    }
    Ok(Day::of(civil_date))
}

/// Validates a list of dates, and returns it sorted and without duplicates.
fn read_sorted_days(field: &str, dates: &[Date]) -> Result<Vec<Day>, Invalid> {
    let mut days = Vec::with_capacity(dates.len());
    for &date in dates {
        days.push(read_day(field, date)?);
    }

    days.sort_unstable();
    days.dedup();
    Ok(days)
}

pub fn show(days: &BusinessDays) -> CalendarDefinition {
    let dates = |days: &[Day]| days.iter().map(|day| day.date()).collect();
    // List the days starting with Monday, although bit 0 is Sunday.
    let weekend = (1..=7).map(|day| day % 7).filter(|day| days.weekend >> day & 1 == 1);
    CalendarDefinition {
        weekend: Some(weekend.map(|day| BusinessDays::WEEKDAYS[day].to_owned()).collect()),
        holidays: dates(&days.holidays),
        workdays: dates(&days.workdays),
        valid_until: days.valid_until.map(Day::date),
    }
}
