//! Expands the entries of a calendar file into single holidays and workdays. No I/O.

use xcron_types::json::Date;
use xcron_types::limits::{CALENDAR_DATES_MAX, CALENDAR_YEAR_MAX};

use crate::calendar::dates::{CALENDAR_YEAR_MIN, Dates, Kind, between};
use crate::calendar::entry::{Entry, FileContent};
use crate::calendar::import::lists_business_days;
use crate::calendar::words::DayType;

/// Maximum number of dates, including duplicates, that all date ranges of a file may expand to.
const EXPANDED_DAYS_MAX: usize = 1 << 20;

/// Expands the entries' spans into single days, and adds each to `dates` as a holiday or a workday. An entry that is
/// neither is noted in `dates.skipped`. `declared_content` is the value of `--as`.
pub(super) fn add_entries(
    dates: &mut Dates,
    entries: &[Entry],
    declared_content: Option<FileContent>,
) -> Result<(), String> {
    let classifier = RowClassifier::new(entries, declared_content);
    let mut counts = DayCounts::default();

    for entry in entries {
        let file_position = &entry.file_position;
        let name = entry.names.join(" ");
        match classifier.classify(entry.day_type) {
            RowUse::ImportAs(kind) => add_spans(dates, &entry.spans, kind, &name, &mut counts)
                .map_err(|reason| format!("{file_position}: {reason}"))?,
            RowUse::Skip(reason) => dates.skipped.push(format!("{file_position}: {name:?}: {reason}")),
        }
    }

    if counts.too_early > 0 {
        let note = format!("dates before {CALENDAR_YEAR_MIN}: {}", counts.too_early);
        dates.skipped.push(note);
    }
    Ok(())
}

/// What the import does with a row.
enum RowUse {
    ImportAs(Kind),
    /// Leave the row out, and give the user this reason.
    Skip(&'static str),
}

/// The facts about the whole file that decide what its rows mean.
struct RowClassifier {
    /// The kind of dates that the file lists according to `--as`. `None` without that flag.
    declared_kind: Option<Kind>,
    /// Whether the file lists all business days, according to `--as` or to a heading such as "Trade date".
    lists_all_business_days: bool,
}

impl RowClassifier {
    fn new(entries: &[Entry], declared_content: Option<FileContent>) -> Self {
        let declared_kind = declared_content.map(|content| match content {
            FileContent::Holidays | FileContent::DaysOff => Kind::Holiday,
            FileContent::Workdays | FileContent::BusinessDays => Kind::Workday,
        });
        Self {
            declared_kind,
            lists_all_business_days: lists_business_days(entries, declared_content),
        }
    }

    /// Decides whether a row is imported as a holiday or a workday, or is skipped. `day_type` is what the file says
    /// about this row.
    fn classify(&self, day_type: Option<DayType>) -> RowUse {
        match day_type {
            Some(DayType::DayOff) => RowUse::ImportAs(Kind::Holiday),
            Some(DayType::Workday) => RowUse::ImportAs(Kind::Workday),
            // A regional holiday that is known to apply to the user has already become a `DayOff`.
            Some(DayType::RegionalHoliday) => RowUse::Skip("it is regional"),
            // People work on such a day. A list of all business days must keep it, because every date missing from that
            // list becomes a holiday.
            Some(DayType::ObservanceOrHalfDay) if self.lists_all_business_days => RowUse::ImportAs(Kind::Workday),
            Some(DayType::ObservanceOrHalfDay) => RowUse::Skip("it is not a full day off"),
            // A date under a heading such as "Trade date" is a workday, unless `--as` says otherwise.
            Some(DayType::ListedBusinessDay) => RowUse::ImportAs(self.declared_kind.unwrap_or(Kind::Workday)),
            // An unmarked date is a holiday, unless `--as` says otherwise.
            None => RowUse::ImportAs(self.declared_kind.unwrap_or(Kind::Holiday)),
        }
    }
}

/// Running totals of the days to which the spans of a file expand.
#[derive(Default)]
struct DayCounts {
    /// All days, including duplicates.
    total: usize,
    /// The days that were skipped, because they are before the first year that a calendar can hold.
    too_early: usize,
}

/// Adds every day of the inclusive `spans` to `dates` with this `kind` and `name`. A day before the first year that a
/// calendar can hold is only counted. `counts` has the running totals of the whole file.
fn add_spans(
    dates: &mut Dates,
    spans: &[(Date, Date)],
    kind: Kind,
    name: &str,
    counts: &mut DayCounts,
) -> Result<(), String> {
    for &(first, last) in spans {
        if last < first {
            return Err(format!("it ends on {last}, before it begins on {first}"));
        }

        for (index, date) in between(first, last).enumerate() {
            counts.total += 1;
            let year = date.0.year();
            let days_in_span = index + 1;
            check_fits_calendar(year, days_in_span, counts.total)?;

            if year < CALENDAR_YEAR_MIN {
                counts.too_early += 1;
            } else {
                dates.add(date, kind, name)?;
            }
        }
    }
    Ok(())
}

/// Stops the expansion of a span that has reached `year`, as soon as it is clear that the file is too large.
/// `days_in_span` and `days_in_file` count the days that have been expanded so far.
fn check_fits_calendar(year: i16, days_in_span: usize, days_in_file: usize) -> Result<(), String> {
    let is_span_too_long = days_in_span > CALENDAR_DATES_MAX;
    // Spans may overlap, so the whole file gets a much higher limit. It only bounds the work, so the error omits it.
    let is_file_too_large = days_in_file > EXPANDED_DAYS_MAX;

    if is_span_too_long || is_file_too_large || year > CALENDAR_YEAR_MAX {
        return Err(format!(
            "a calendar can have at most {CALENDAR_DATES_MAX} dates, up to the year {CALENDAR_YEAR_MAX}"
        ));
    }
    Ok(())
}
