//! The dates that flags or a file give, and what they make of a stored calendar. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use jiff::ToSpan;
use serde::Deserialize;
use serde_json::Value;

use xcron_types::calendars::CalendarDefinition;
use xcron_types::json::Date;
use xcron_types::limits::CALENDAR_DATES_MAX;
use xcron_types::text::escaped;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Holiday,
    Workday,
}

impl Kind {
    /// By the words with which files name a day that is worked in exchange for a holiday.
    pub(super) fn of_name(name: &str) -> Self {
        let name = name.to_lowercase().replace(['-', '_'], " ");
        let has = |words: &[&str]| words.iter().any(|word| name.contains(word));
        let is_worked = has(&[
            "workday",
            "work day",
            "working day",
            "make up",
            "makeup",
            "补班",
            "補班",
            "上班",
            "工作日",
            "(班)",
            "（班）",
        ]);
        let is_negated = has(&["non work", "nonwork", "not a work", "no work", "非工作日", "不上班"]);
        if is_worked && !is_negated || ["班", "work"].contains(&name.trim()) {
            Self::Workday
        } else {
            Self::Holiday
        }
    }

    fn word(self) -> &'static str {
        match self {
            Self::Holiday => "holiday",
            Self::Workday => "workday",
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Dates {
    /// Each with its name, if it has one.
    pub(super) days: BTreeMap<Date, (Kind, String)>,
    pub(super) removed: Vec<Date>,
    pub(super) weekend: Option<Vec<String>>,
    valid_until: Option<Date>,
    /// What else the file has, for people.
    pub(super) skipped: Vec<String>,
}

/// A calendar as the API has it, or an object with a list of `days`.
#[derive(Deserialize)]
struct JsonCalendar {
    #[serde(default)]
    holidays: Vec<Date>,
    #[serde(default)]
    workdays: Vec<Date>,
    #[serde(default)]
    days: Vec<JsonDay>,
    weekend: Option<Vec<String>>,
    valid_until: Option<Date>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
struct JsonDay {
    date: Date,
    name: Option<String>,
    #[serde(alias = "isOffDay", alias = "isHoliday", alias = "is_holiday")]
    holiday: Option<bool>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

impl Dates {
    pub(super) fn add(&mut self, date: Date, kind: Kind, name: &str) -> Result<(), String> {
        if self.days.entry(date).or_insert_with(|| (kind, name.to_owned())).0 != kind {
            return Err(format!("{date} is both a holiday and a workday"));
        }
        if self.days.len() > CALENDAR_DATES_MAX {
            return Err(format!("a calendar can have at most {CALENDAR_DATES_MAX} dates"));
        }
        Ok(())
    }

    /// Both ends are included.
    pub(super) fn add_span(&mut self, first: Date, last: Date, kind: Kind, name: &str) -> Result<(), String> {
        if last < first {
            return Err(format!("it ends on {last}, before it begins on {first}"));
        }
        first
            .0
            .series(1.day())
            .map(Date)
            .take_while(|date| *date <= last)
            .try_for_each(|date| self.add(date, kind, name))
    }

    pub(super) fn of_lists(holidays: &[Date], workdays: &[Date]) -> Result<Self, String> {
        let mut dates = Self::default();
        for (list, kind) in [(holidays, Kind::Holiday), (workdays, Kind::Workday)] {
            list.iter().try_for_each(|date| dates.add(*date, kind, ""))?;
        }
        Ok(dates)
    }

    /// Reads a calendar, a list of dates, or a list of objects with a `date`.
    pub(super) fn of_json(text: &str) -> Result<Self, String> {
        fn typed<'t, T: Deserialize<'t>>(text: &'t str) -> Result<T, String> {
            serde_json::from_str(text).map_err(|error| error.to_string())
        }
        let (mut dates, days): (Self, Vec<JsonDay>) = match typed(text)? {
            Value::Array(items) if items.first().is_some_and(Value::is_object) => (Self::default(), typed(text)?),
            Value::Array(_) => (Self::of_lists(&typed::<Vec<Date>>(text)?, &[])?, Vec::new()),
            _ => {
                let JsonCalendar {
                    holidays,
                    workdays,
                    days,
                    weekend,
                    valid_until,
                    others,
                } = typed(text)?;
                let unknown = others
                    .keys()
                    .filter(|field| !["name", "updated_at", "warning"].contains(&field.as_str()));
                let skipped = unknown.map(|field| format!("the field {field:?}")).collect();
                (
                    Self {
                        weekend,
                        valid_until,
                        skipped,
                        ..Self::of_lists(&holidays, &workdays)?
                    },
                    days,
                )
            }
        };
        let unread = days
            .iter()
            .flat_map(|day| day.others.keys())
            .filter(|field| *field != "type");
        let unread: BTreeSet<String> = unread
            .map(|field| format!("the field {field:?} of the dates"))
            .collect();
        dates.skipped.extend(unread);
        for JsonDay {
            date,
            name,
            holiday,
            others,
        } in days
        {
            let words = name
                .as_deref()
                .into_iter()
                .chain(others.get("type").and_then(Value::as_str));
            let name = words.collect::<Vec<_>>().join(" ");
            let stated = holiday.map(|is_holiday| if is_holiday { Kind::Holiday } else { Kind::Workday });
            dates.add(date, stated.unwrap_or_else(|| Kind::of_name(&name)), &name)?;
        }
        Ok(dates)
    }

    /// A file is the whole truth from its first date to its last. So next year's file leaves this year's dates alone.
    pub(super) fn replacing_span(mut self, stored: &CalendarDefinition) -> Self {
        let Some((first, last)) = self
            .days
            .keys()
            .next()
            .copied()
            .zip(self.days.keys().next_back().copied())
        else {
            return self;
        };
        let within = stored
            .holidays
            .iter()
            .chain(&stored.workdays)
            .filter(|date| (first..=last).contains(date));
        self.removed = within.filter(|date| !self.days.contains_key(date)).copied().collect();
        // A file often ends with the next New Year, and says nothing else of that year.
        let year_end = Date(last.0.saturating_sub(1.month()).max(first.0).last_of_year());
        self.valid_until = self.valid_until.or(stored.valid_until.max(Some(last.max(year_end))));
        self
    }

    pub(super) fn applied_to(&self, stored: &CalendarDefinition) -> CalendarDefinition {
        let list = |stored: &[Date], wanted: Kind| {
            let kept = stored
                .iter()
                .filter(|date| !self.days.contains_key(date) && !self.removed.contains(date));
            let given = self
                .days
                .iter()
                .filter(|(_, (kind, _))| *kind == wanted)
                .map(|(date, _)| date);
            let mut dates: Vec<Date> = kept.chain(given).copied().collect();
            dates.sort_unstable();
            dates
        };
        CalendarDefinition {
            weekend: self.weekend.clone().or_else(|| stored.weekend.clone()),
            holidays: list(&stored.holidays, Kind::Holiday),
            workdays: list(&stored.workdays, Kind::Workday),
            valid_until: self.valid_until.or(stored.valid_until),
        }
    }

    /// What is probably not as the user means it.
    pub(super) fn doubts(&self, new: &CalendarDefinition) -> Vec<String> {
        let mut doubts = Vec::new();
        if let Some((last, until)) = self
            .days
            .keys()
            .next_back()
            .zip(new.valid_until)
            .filter(|(last, until)| *last > until)
        {
            doubts.push(format!(
                "dates after {until}, such as {last}, do not count: raise --valid-until"
            ));
        }
        // Files use this word for the days off and for the days that make up for them.
        let is_unclear = |(date, (kind, name)): &(&Date, &(Kind, String))| {
            *kind == Kind::Holiday && name.contains("调休") && date.0.weekday().to_monday_one_offset() > 5
        };
        if let Some((date, _)) = self.days.iter().find(is_unclear) {
            doubts.push(format!(
                "weekend dates with 调休, such as {date}, are read as holidays; if they are worked, write 补班"
            ));
        }
        let years: BTreeSet<i16> = new.holidays.iter().map(|date| date.0.year()).collect();
        let given = self.days.keys().map(|date| date.0.year() - 1);
        let gap = given
            .filter(|year| !years.contains(year) && years.first() < Some(year) && !years.is_empty())
            .min();
        doubts.extend(gap.map(|year| format!("the calendar has no holidays in {year}, but counts as valid then")));
        doubts
    }

    /// A line for each date that changes.
    pub(super) fn differences(&self, stored: &CalendarDefinition) -> Vec<String> {
        let added = self.days.iter().filter(|(date, (kind, _))| match kind {
            Kind::Holiday => !stored.holidays.contains(date),
            Kind::Workday => !stored.workdays.contains(date),
        });
        let added = added.map(|(date, (kind, name))| {
            format!("+ {date} {} {}", kind.word(), escaped(name))
                .trim_end()
                .to_owned()
        });
        added
            .chain(self.removed.iter().map(|date| format!("- {date}")))
            .collect()
    }
}
