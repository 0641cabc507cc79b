//! Validates calendars, and converts them between their API and stored forms.

use xcron_schedule::{BusinessDays, Day};
use xcron_types::calendars::CalendarDefinition;
use xcron_types::json::{Date, Invalid, malformed, must_be};
use xcron_types::limits::{CALENDAR_DATES_MAX, CALENDAR_YEAR_MAX};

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

pub fn read(given: &CalendarDefinition) -> Result<BusinessDays, Invalid> {
    if given.holidays.len() + given.workdays.len() > CALENDAR_DATES_MAX {
        return Err(malformed(format!(
            "`holidays` and `workdays` must have at most {CALENDAR_DATES_MAX} dates together"
        )));
    }
    let bit = |name: &String| {
        let name = name.trim().to_ascii_lowercase();
        let found = DAY_NAMES.iter().position(|known| name == *known || name == known[..3]);
        found
            .map(|day| 1_u8 << day)
            .ok_or_else(|| must_be("weekend", r#"a list of days of the week, such as ["SAT","SUN"]"#))
    };
    let weekend = given
        .weekend
        .as_ref()
        .map(|names| names.iter().try_fold(0, |bits, name| Ok(bits | bit(name)?)));
    let days = BusinessDays {
        weekend: weekend.unwrap_or(Ok::<_, Invalid>(SATURDAY_AND_SUNDAY))?,
        holidays: sorted("holidays", &given.holidays)?,
        workdays: sorted("workdays", &given.workdays)?,
        valid_until: sorted("valid_until", given.valid_until.as_slice())?.pop(),
    };
    if let Some(day) = days
        .workdays
        .iter()
        .find(|day| days.holidays.binary_search(day).is_ok())
    {
        return Err(malformed(format!("`workdays` has {day}, which is in `holidays` too")));
    }
    Ok(days)
}

fn sorted(field: &str, dates: &[Date]) -> Result<Vec<Day>, Invalid> {
    if let Some(date) = dates
        .iter()
        .find(|date| !(1970..=CALENDAR_YEAR_MAX).contains(&date.0.year()))
    {
        return Err(malformed(format!(
            "`{field}` has {date}, but dates must be from 1970 to {CALENDAR_YEAR_MAX}"
        )));
    }
    let mut days: Vec<Day> = dates.iter().map(|date| Day::of(date.0)).collect();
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
