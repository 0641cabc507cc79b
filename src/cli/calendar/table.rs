//! Converts table rows, from CSV lines or JSON objects, into calendar entries. No I/O.

use jiff::ToSpan;
use xcron_types::json::Date;

use crate::calendar::columns::{self, Row, is_meant_as_date};
use crate::calendar::entry::{End, Entry, Field, ImportFlags, end_question, read_date};
use crate::calendar::words::{self, Column, Mark};

/// Longest cell that can be a category label. A longer one is treated as free text, whatever its heading.
const LABEL_BYTES_MAX: usize = 80;
/// Maximum number of dates in one row. This bounds memory use, because each date gets a copy of the row.
const DATES_PER_ROW_MAX: usize = 31;

pub(super) fn read(rows: &[Row], reading: &ImportFlags) -> Result<Vec<Entry>, String> {
    let format = columns::date_format(rows, reading)?;
    let roles = columns::roles(rows, reading, format)?;
    // Find a column that marks holidays. A row that leaves this column empty may not be a holiday.
    let marking = rows.iter().flat_map(|(_, cells)| cells).find(|(heading, cell)| {
        roles[heading.as_str()] == Column::Of(Mark::Off)
            && !words::is_in("isoffday isholiday", heading)
            && !is_meant_as_date(cell)
    });
    let has_regions = roles
        .iter()
        .any(|(heading, role)| *role == Column::Region && !is_country(heading));
    let mut read = Vec::new();
    for (place, cells) in rows {
        let mut row = Cells {
            has_regions,
            ..Cells::default()
        };
        row.entry.place.clone_from(place);
        for (heading, cell) in cells
            .iter()
            .filter(|(heading, _)| roles[heading.as_str()] != Column::Ignored)
        {
            row.add(roles[heading.as_str()], heading, cell, format)
                .map_err(|why| format!("{place}: {why}"))?;
        }
        if let Some((heading, _)) = marking
            .filter(|(heading, _)| row.flag.or(row.kind).is_none() && cells.iter().all(|(own, _)| own != heading))
        {
            row.entry.mark_unclear(&format!("no {heading}"));
        }
        read.push(row);
    }
    let is_stated = roles.keys().any(|heading| words::is_in("lastday", heading));
    let end = reading
        .end
        .or(is_stated.then_some(End::Inclusive))
        .map_or_else(|| proven_end(&read), Ok)?;
    let entries = read
        .into_iter()
        .zip(rows)
        .map(|(row, (place, _))| row.entries(end).map_err(|why| format!("{place}: {why}")));
    Ok(entries.collect::<Result<Vec<_>, _>>()?.concat())
}

/// Infers that end dates are inclusive if a duration column confirms it, or if more rows end on their start date than
/// on the day after. Otherwise fails and asks for `--end`.
fn proven_end(rows: &[Cells]) -> Result<End, String> {
    let spans = rows.iter().filter_map(|row| Some((row, row.start()?, row.last?)));
    let days = |first: Date, last: Date| (last.0 - first.0).get_days();
    let count = |wanted| {
        spans
            .clone()
            .filter(|(_, first, last)| days(*first, *last) == wanted)
            .count()
    };
    let is_usual = count(0) > count(1);
    let unproven = spans.clone().find(|(row, first, last)| {
        first != last
            && !row
                .length
                .map_or(is_usual, |length| i32::from(length) == days(*first, *last) + 1)
    });
    unproven.map_or(Ok(End::Inclusive), |(row, first, last)| {
        Err(end_question(&row.entry.place, first, last))
    })
}

fn is_country(heading: &str) -> bool {
    words::normal(heading).starts_with("country")
}

/// Accumulates the values of one row while its cells are being parsed.
#[derive(Default)]
struct Cells {
    entry: Entry,
    /// Whether the table has a column that names regions.
    has_regions: bool,
    /// The row's dates, each with the kind of day that its column heading implies, if any.
    dates: Vec<(Date, Option<Mark>)>,
    /// The error for the first cell that looks like a date but cannot be parsed. Reported if the row has no valid date.
    bad_date: Option<String>,
    observed: Option<Date>,
    last: Option<Date>,
    length: Option<u16>,
    /// The kind of day according to a yes/no column, such as `is_holiday`.
    flag: Option<Mark>,
    /// The kind of day according to a descriptive cell, such as "public holiday".
    kind: Option<Mark>,
}

impl Cells {
    fn start(&self) -> Option<Date> {
        self.dates
            .iter()
            .min_by_key(|(_, mark)| (mark.is_some(), *mark != Some(Mark::Off)))
            .map(|(date, _)| *date)
    }

    fn add(&mut self, column: Column, heading: &str, cell: &str, format: Option<&str>) -> Result<(), String> {
        let labelled = format!("{heading}: {cell}");
        let unreadable = || {
            format!(
                "{cell:?} under {heading:?} cannot be read: correct it, or pass --date-format or --column HEADING=ignore"
            )
        };
        if words::names_other_days(cell) && column != Column::Length {
            self.entry.remark = Some(cell.to_owned());
        }
        let dates = read_date(cell, format).map(|date| vec![date]).or_else(|| {
            cell.split(columns::SEPARATORS)
                .map(|text| read_date(text.trim(), format))
                .collect()
        });
        match (column, &dates.unwrap_or_default()[..], words::yes_or_no(cell)) {
            (Column::IsNational | Column::IsPublic, _, Some(true))
            | (Column::Of(Mark::Ordinary), _, Some(false))
            | (Column::Observed, _, Some(_)) => {}
            (Column::Last, [date], _) => self.last = Some(*date),
            (Column::Observed, [date], _) => self.observed = Some(*date),
            (Column::Last, ..) => return Err(unreadable()),
            (Column::Of(mark), dates @ [_, ..], _) => self.dates.extend(dates.iter().map(|date| (*date, Some(mark)))),
            (_, dates @ [_, ..], _) if column != Column::Name => {
                self.dates.extend(dates.iter().map(|date| (*date, None)));
            }
            (Column::Observed, ..) if cell.contains(char::is_numeric) => return Err(unreadable()),
            (Column::Length, ..) if cell.contains(char::is_numeric) => match columns::length(cell) {
                None => self.entry.mark_unclear(&labelled),
                length => self.length = length,
            },
            (Column::IsNational, _, Some(false)) => self.add_mark(Mark::Regional, &labelled),
            (Column::IsPublic, _, Some(false)) | (Column::Of(Mark::Ordinary), ..) => {
                self.add_mark(Mark::Ordinary, &labelled);
            }
            (Column::Of(mark), _, Some(is_yes)) => {
                // If several yes/no columns disagree, the day is off: a Sunday has "no" under both holiday and workday.
                let is_off = is_yes == (mark == Mark::Off) || self.flag == Some(Mark::Off);
                self.flag = Some(if is_off { Mark::Off } else { Mark::Worked });
                self.entry.kind.get_or_insert_with(|| {
                    if is_off || is_yes {
                        labelled
                    } else {
                        words::NO_HOLIDAY.to_owned()
                    }
                });
            }
            (Column::Region, ..) if is_country(heading) => self.entry.country = Some(cell.to_owned()),
            (Column::Region, ..) => self.entry.add_regions(cell),
            (Column::Of(_), ..) if is_meant_as_date(cell) && cell.starts_with(char::is_numeric) => {
                return Err(no_date(cell));
            }
            // These columns should hold dates or yes/no values, so any other text makes the row ambiguous. The
            // exception is a heading such as "holiday", under which the text is the holiday's name.
            (Column::Of(_) | Column::IsPublic | Column::IsNational, ..)
                if !words::is_in("holiday holidays feiertag 节假日 休日 祝日 祝日名", heading) || cell.len() == 1 =>
            {
                self.entry.mark_unclear(&labelled);
            }
            _ => self.add_text(column, heading, cell),
        }
        Ok(())
    }

    fn add_text(&mut self, column: Column, heading: &str, cell: &str) {
        if self.bad_date.is_none() && is_meant_as_date(cell) {
            self.bad_date = Some(no_date(cell));
        }
        match (column, words::mark_of_list(cell)) {
            (Column::Name | Column::Of(_), _) => self.entry.names.push(cell.to_owned()),
            // A regional holiday whose region cell is empty applies in all regions, so ignore the label.
            (Column::Other, Some(Mark::Regional)) if self.has_regions => {}
            (_, Some(mark)) => {
                self.entry.is_typed |= column != Column::Remark;
                self.add_mark(mark, cell);
            }
            (Column::Kind, None) => self.entry.mark_unclear(cell),
            _ if column == Column::Remark || cell.len() > LABEL_BYTES_MAX => self
                .entry
                .unread
                .push((Field::Prose(heading.to_owned()), cell.to_owned())),
            _ => self
                .entry
                .unread
                .push((Field::Column(heading.to_owned()), cell.to_owned())),
        }
    }

    /// Records the row's kind of day. A restriction such as "half day" overrides "public holiday" in another cell.
    fn add_mark(&mut self, mark: Mark, kind: &str) {
        if self.kind.is_none() || mark != Mark::Off && matches!(self.kind, Some(Mark::Off | Mark::Regional)) {
            self.kind = Some(mark);
            if !self.entry.is_unclear {
                self.entry.kind = Some(kind.to_owned());
            }
        }
    }

    fn entries(mut self, end: End) -> Result<Vec<Entry>, String> {
        if let Some(observed) = self.observed {
            self.dates = vec![(observed, None)];
        }
        let Some(start) = self.start() else {
            return Err(self.bad_date.unwrap_or_else(|| {
                "it has no date, such as 2027-01-05: remove it and any dated title above it, or pass --date-format"
                    .to_owned()
            }));
        };
        if self.dates.len() > DATES_PER_ROW_MAX {
            return Err(format!("it has more than {DATES_PER_ROW_MAX} dates"));
        }
        self.entry
            .country
            .take_if(|_| self.entry.regions.is_empty() && self.kind == Some(Mark::Regional));
        let stated = match (self.flag, self.kind) {
            (Some(Mark::Off), Some(Mark::Worked)) => {
                return Err("it is marked both as a holiday and as a workday".to_owned());
            }
            (Some(Mark::Off), kind @ Some(_)) | (None, kind) => kind,
            (flag, _) => flag,
        };
        let last = match self.last {
            Some(last) if end == End::Exclusive && last > start => Date(last.0.saturating_sub(1.day())),
            Some(last) => last,
            None => Date(start.0.saturating_add(i32::from(self.length.unwrap_or(1) - 1).days())),
        };
        let entry = |(first, headed): (Date, Option<Mark>)| Entry {
            spans: vec![(first, if first == start { last } else { first })],
            // If the row has only one date, a column heading such as "Holidays" does not make it a day off, because
            // such lists often include other kinds of days.
            mark: if self.dates.len() == 1 {
                stated.or(headed.filter(|mark| *mark != Mark::Off))
            } else {
                headed.or(stated)
            },
            ..self.entry.clone()
        };
        Ok(self.dates.iter().copied().map(entry).collect())
    }
}

fn no_date(cell: &str) -> String {
    format!(
        "{cell:?} is not a date such as 2027-01-05: correct it, or pass --date-format with a format such as '%d/%m/%y' (%y is a two-digit year). Each date needs its year, \
         and a range needs a second column `end`"
    )
}
