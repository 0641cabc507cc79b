//! Reads one field of a cron expression into a set of numbers.
//!
//! Owns the grammar of a field and the extension signs `L`, `W`, `#` and `~`. `pattern.rs` combines the fields.

use crate::error::{CronError, Field, Problem};
use crate::seed::Seed;
use xcron_types::task::Dialect;

/// A set of small numbers: bit n stands for the number n.
pub(super) type Bits = u64;

/// An extension to crontab that selects one day of a month. Weekdays count from Sunday = 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SpecialDay {
    /// `L`, `L-n`: the last day of the month, or `before` days before it.
    LastDay { before: u8 },
    /// `LW`: the last day of the month that is Monday to Friday.
    LastWorkday,
    /// `nW`: the day Monday to Friday nearest to day `day` of the same month.
    NearestWorkday { day: u8 },
    /// `d#k`: the `nth` such weekday of the month.
    Nth { weekday: u8, nth: u8 },
    /// `dL`: the last such weekday of the month.
    LastWeekday { weekday: u8 },
}

/// The content of one field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Parsed {
    /// The selected numbers; empty if `special_day` is set. Sunday is always 0, never 7.
    pub(super) bits: Bits,
    /// Set if the field contains special syntax, such as `L` for the last day, instead of numbers.
    pub(super) special_day: Option<SpecialDay>,
    /// Whether the text of the field begins with `*`. Several rules of vixie cron depend on it.
    pub(super) starred: bool,
}

const MONTHS: [&str; 12] = [
    "JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC",
];
pub(super) const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
/// The last day that every month has.
const EVERY_MONTH_MAX: u8 = 28;
/// More than the items that a field can have. The places of a task's choices are frozen with it.
const ITEMS: u64 = 256;

impl Field {
    /// Lowest and highest number of the field.
    fn bounds(self) -> (u8, u8) {
        match self {
            Self::Second | Self::Minute => (0, 59),
            Self::Hour => (0, 23),
            Self::DayOfMonth => (1, 31),
            Self::Month => (1, 12),
            Self::DayOfWeek => (0, 7),
        }
    }

    /// All numbers of the field; Sunday counts once.
    pub(super) fn full(self) -> Bits {
        let (low, high) = if self == Self::DayOfWeek { (0, 6) } else { self.bounds() };
        (low..=high).fold(0, |bits, value| bits | 1 << value)
    }

    /// Whether the item's step is longer than the whole field, as in `*/90` for minutes.
    pub(super) fn has_long_step(self, item: &str) -> bool {
        let step = item.split_once('/').and_then(|(_, step)| number(step));
        step.is_some_and(|step| step > self.full().count_ones() as usize)
    }

    fn refuse(self, item: &str, problem: Problem) -> CronError {
        CronError::Field {
            field: self,
            item: item.to_owned(),
            problem,
        }
    }

    /// Reads the text of the field, which contains no blanks.
    pub(super) fn parse(self, text: &str, dialect: Dialect, seed: Seed) -> Result<Parsed, CronError> {
        let is_day = matches!(self, Self::DayOfMonth | Self::DayOfWeek);
        let text = match text {
            "?" if is_day && dialect != Dialect::Linux => "*",
            "L" | "l" if self.counts_from_sunday(dialect) => "SAT",
            text => text,
        };
        if text == "H" || text.starts_with("H/") || text.starts_with("H(") {
            return Err(self.refuse(text, Problem::Jenkins));
        }
        // `0/5` is an interval like `*/5` when clocks change, but for the day fields it is a range.
        let starred = text.starts_with('*') || (!is_day && text.split(',').any(is_step_on_single));
        if let Some(special_day) = self.special_day(text, dialect)? {
            return Ok(Parsed {
                bits: 0,
                special_day: Some(special_day),
                starred,
            });
        }
        let mut bits = 0;
        for (place, item) in (0_u64..).zip(text.split(',')) {
            bits |= match item.split_once('~') {
                Some(range) if dialect == Dialect::Linux => 1 << self.choice(item, range, seed, place)?,
                _ => self.item(text, item, dialect)?,
            };
        }
        if self == Self::DayOfWeek && bits & 1 << 7 != 0 {
            bits = bits & !(1 << 7) | 1;
        }
        Ok(Parsed {
            bits,
            special_day: None,
            starred,
        })
    }

    /// The value that a task has for `~` or `a~b`.
    fn choice(self, item: &str, range: (&str, &str), seed: Seed, place: u64) -> Result<u8, CronError> {
        if item.contains('/') {
            return Err(self.refuse(item, Problem::StepOnChoice));
        }
        let (low, high) = match range {
            // Every month has the chosen day, and every weekday has the same chance.
            ("", "") if self == Self::DayOfMonth => (1, EVERY_MONTH_MAX),
            ("", "") if self == Self::DayOfWeek => (0, 6),
            ("", "") => self.bounds(),
            (low, high) => self.range(item, low, high, Dialect::Linux)?,
        };
        let chosen = seed.pick(self as u64 * ITEMS + place, u64::from(high - low) + 1);
        Ok(low + u8::try_from(chosen).expect("it is below the size of the range"))
    }

    /// Whether this is the day of the week, and the dialect numbers it from Sunday = 1.
    fn counts_from_sunday(self, dialect: Dialect) -> bool {
        self == Self::DayOfWeek && matches!(dialect, Dialect::Quartz | Dialect::Aws)
    }

    /// What `*` stands for. A step counts from its start, and one after a single value runs to its end.
    fn whole(self, dialect: Dialect) -> (u8, u8) {
        match (self, dialect) {
            (Self::DayOfWeek, Dialect::Spring) => (1, 7),
            (Self::DayOfWeek, _) => (0, 6),
            _ => self.bounds(),
        }
    }

    /// Reads one item of a list: `*`, a value or a range, each with or without a step.
    fn item(self, text: &str, item: &str, dialect: Dialect) -> Result<Bits, CronError> {
        if item.is_empty() {
            return Err(self.refuse(text, Problem::Empty));
        }
        let (range, step) = match item.split_once('/') {
            Some((range, step)) => (range, Some(step)),
            None => (item, None),
        };
        let (first, last) = self.whole(dialect);
        let (low, high) = if range == "*" || (range.is_empty() && dialect == Dialect::Quartz) {
            (first, last)
        } else if range.starts_with('*') {
            return Err(self.refuse(item, Problem::AfterStar));
        } else if let Some((low, high)) = range.split_once('-') {
            self.range(item, low, high, dialect)?
        } else {
            let value = self.value(item, range, dialect)?;
            (value, step.map_or(value, |_| last.max(value)))
        };
        let step = match step.map(number) {
            None => 1,
            Some(None) => return Err(self.refuse(item, Problem::StepNotANumber)),
            Some(Some(0)) => return Err(self.refuse(item, Problem::StepZero)),
            Some(Some(step)) => step,
        };
        let wrapped = (first..=high).filter(|_| low > high);
        let values = (low..=if low > high { last } else { high }).chain(wrapped);
        Ok(values.step_by(step).fold(0, |bits, value| bits | 1 << value))
    }

    /// Reads both ends of a range. Only in Quartz and AWS may it wrap around.
    fn range(self, item: &str, low: &str, high: &str, dialect: Dialect) -> Result<(u8, u8), CronError> {
        let (low, high) = (self.value(item, low, dialect)?, self.value(item, high, dialect)?);
        let problem = match (dialect, self, low, high) {
            (Dialect::Spring, Self::DayOfWeek, 7, _) => return Ok((0, high)),
            (Dialect::Quartz | Dialect::Aws, ..) => return Ok((low, high)),
            (_, Self::DayOfWeek, 1.., 0) => Problem::BackwardsToSunday,
            _ if low > high => Problem::Backwards,
            _ => return Ok((low, high)),
        };
        Err(self.refuse(item, problem))
    }

    /// Reads a number within the bounds of the field, or one of its names. Sunday is 0 or 7.
    fn value(self, item: &str, text: &str, dialect: Dialect) -> Result<u8, CronError> {
        let (low, high) = self.bounds();
        if let Some(value) = number(text) {
            return match u8::try_from(value) {
                Ok(value @ 1..=7) if self.counts_from_sunday(dialect) => Ok(value - 1),
                _ if self.counts_from_sunday(dialect) => Err(self.refuse(item, Problem::WeekdayFromOne)),
                Ok(value) if (low..=high).contains(&value) => Ok(value),
                _ => Err(self.refuse(item, Problem::OutOfRange)),
            };
        }
        if (self, dialect) == (Self::DayOfWeek, Dialect::Spring) && text.eq_ignore_ascii_case("SUN") {
            return Ok(7);
        }
        let (names, first): (&[&str], u8) = match self {
            Self::Month => (&MONTHS, 1),
            Self::DayOfWeek => (&WEEKDAYS, 0),
            _ => (&[], 0),
        };
        if let Some(value) = (first..).zip(names).find(|(_, name)| name.eq_ignore_ascii_case(text)) {
            return Ok(value.0);
        }
        Err(self.refuse(
            item,
            if text == "?" {
                Problem::QuestionMark
            } else {
                Problem::NotAValue
            },
        ))
    }

    /// Reads special syntax, such as `L` for the last day; `None` if the text contains none.
    fn special_day(self, text: &str, dialect: Dialect) -> Result<Option<SpecialDay>, CronError> {
        let found = match self {
            Self::DayOfMonth if text.contains(['L', 'l', 'W', 'w']) => self.special_day_of_month(text)?,
            Self::DayOfWeek if text.contains('#') => self.nth(text, dialect)?,
            Self::DayOfWeek => self.last_weekday(text, dialect)?,
            _ => return Ok(None),
        };
        if found.is_none() && self == Self::DayOfMonth {
            let problem = if text.contains(',') {
                Problem::SignInList
            } else {
                Problem::BadSign
            };
            return Err(self.refuse(text, problem));
        }
        Ok(found)
    }

    fn special_day_of_month(self, text: &str) -> Result<Option<SpecialDay>, CronError> {
        let upper = text.to_ascii_uppercase();
        if upper == "L" {
            return Ok(Some(SpecialDay::LastDay { before: 0 }));
        }
        if upper == "LW" {
            return Ok(Some(SpecialDay::LastWorkday));
        }
        if let Some(before) = upper.strip_prefix("L-").and_then(number) {
            return match u8::try_from(before) {
                Ok(before @ 1..=30) => Ok(Some(SpecialDay::LastDay { before })),
                _ => Err(self.refuse(text, Problem::OutOfRange)),
            };
        }
        if let Some(day) = upper.strip_suffix('W').filter(|day| number(day).is_some()) {
            let day = self.value(text, day, Dialect::Linux)?;
            if day > EVERY_MONTH_MAX {
                return Err(self.refuse(text, Problem::NearestTooLate));
            }
            return Ok(Some(SpecialDay::NearestWorkday { day }));
        }
        Ok(None)
    }

    fn nth(self, text: &str, dialect: Dialect) -> Result<Option<SpecialDay>, CronError> {
        if text.contains(',') {
            return Err(self.refuse(text, Problem::SignInList));
        }
        let Some((weekday, nth)) = text.split_once('#') else {
            return Ok(None);
        };
        let weekday = self.value(text, weekday, dialect)? % 7;
        match number(nth).map(u8::try_from) {
            Some(Ok(nth @ 1..=5)) => Ok(Some(SpecialDay::Nth { weekday, nth })),
            Some(_) => Err(self.refuse(text, Problem::OutOfRange)),
            None => Err(self.refuse(text, Problem::BadSign)),
        }
    }

    fn last_weekday(self, text: &str, dialect: Dialect) -> Result<Option<SpecialDay>, CronError> {
        let is_last = |item: &str| item.ends_with(['L', 'l']);
        if !text.split(',').any(is_last) {
            return Ok(None);
        }
        if text.contains(',') {
            return Err(self.refuse(text, Problem::SignInList));
        }
        let weekday = &text[..text.len() - 1];
        if weekday.is_empty() || weekday.contains(['-', '/', '*']) {
            return Err(self.refuse(text, Problem::BadSign));
        }
        Ok(Some(SpecialDay::LastWeekday {
            weekday: self.value(text, weekday, dialect)? % 7,
        }))
    }
}

/// Whether the item is like `5/15`.
pub(super) fn is_step_on_single(item: &str) -> bool {
    item.split_once('/')
        .is_some_and(|(start, _)| !start.contains(['*', '-', '~']))
}

/// Reads a plain decimal number. A number that is too large becomes the largest `usize`, which no field accepts.
pub(super) fn number(text: &str) -> Option<usize> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some(text.parse().unwrap_or(usize::MAX))
}
