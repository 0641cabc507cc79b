//! Reads rows whose cells have headings: those of a CSV file, and the objects of a JSON file. No I/O.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use xcron_types::json::Date;

use crate::calendar::entry::{Entry, Reading};
use crate::calendar::words::{self, Column, Mark};

/// Its place, and the heading and text of each cell that is not empty.
pub(super) type Row = (String, Vec<(String, String)>);

const RENAME: &str = r#" (head the column "holiday" or "workday" to have it read; --as ignores it)"#;

pub(super) fn read(rows: &[Row], reading: &Reading) -> Result<Vec<Entry>, String> {
    // A 0 or a 1 may also be the number of a row.
    let mut columns = BTreeMap::<&str, (Column, bool)>::new();
    for (heading, cell) in rows.iter().flat_map(|(_, cells)| cells) {
        let (_, is_flag) = columns.entry(heading).or_insert_with(|| (words::column(heading), true));
        *is_flag = *is_flag && words::yes_or_no(cell).is_some();
    }
    let is_marking = |(heading, cell): &&(String, String)| {
        matches!(columns[heading.as_str()].0, Column::Of(Mark::Off))
            && !words::is_in("isoffday isholiday", heading)
            && reading.date(cell).is_none()
    };
    let marking: BTreeSet<&String> = rows
        .iter()
        .flat_map(|(_, cells)| cells)
        .filter(is_marking)
        .map(|(heading, _)| heading)
        .collect();
    let mut entries = Vec::new();
    for (place, cells) in rows {
        let mut row = Cells {
            entry: Entry {
                place: place.clone(),
                ..Entry::default()
            },
            ..Cells::default()
        };
        row.entry.remark = cells
            .iter()
            .map(|(_, cell)| cell)
            .find(|cell| words::names_other_days(cell))
            .cloned();
        let blank = marking
            .iter()
            .find(|heading| cells.iter().all(|(own, _)| own != **heading));
        row.entry.doubt = blank.map(|heading| format!("it has nothing under {heading:?}"));
        let read = cells
            .iter()
            .try_for_each(|(heading, cell)| row.add(columns[heading.as_str()], heading, cell, reading));
        entries.extend(
            read.and_then(|()| row.entries())
                .map_err(|why| format!("{place}: {why}"))?,
        );
    }
    Ok(entries)
}

/// Two numbers or more at the start, the eight digits of a date, or a month's name between a day and a year.
pub(super) fn is_meant_as_date(cell: &str) -> bool {
    let numbers = cell
        .split(|c: char| !c.is_numeric())
        .filter(|number| !number.is_empty())
        .count();
    let has_month = || {
        cell.split(|c: char| !c.is_alphabetic()).any(|word| {
            words::is_in(
                "jan feb mar apr may jun jul aug sep oct nov dec",
                word.get(..3).unwrap_or("-"),
            )
        })
    };
    let has_three = numbers >= 3 || numbers == 2 && cell.contains(['/', '月']);
    cell.parse::<Date>().is_ok()
        || cell.starts_with(char::is_numeric) && has_three
        || numbers == 2 && cell.len() < 32 && has_month()
}

#[derive(Default)]
struct Cells {
    entry: Entry,
    /// Each with what its heading makes of it.
    dates: Vec<(Date, Option<Mark>)>,
    unread: Option<String>,
    observed: Option<Date>,
    last: Option<Date>,
    length: Option<u16>,
    /// What a column with yes and no says, and what a cell in words.
    flag: Option<Mark>,
    kind: Option<Mark>,
    country: Option<String>,
}

impl Cells {
    fn add(
        &mut self,
        (column, is_flag): (Column, bool),
        heading: &str,
        cell: &str,
        reading: &Reading,
    ) -> Result<(), String> {
        let unclear = || format!("it is unclear what {cell:?} means under {heading:?}");
        match (column, reading.date(cell), words::yes_or_no(cell)) {
            (Column::Ignored, None, _)
            | (Column::IsNational | Column::IsPublic, _, Some(true))
            | (Column::Of(Mark::Ordinary), _, Some(false)) => {}
            (Column::Ignored | Column::Remark, Some(_), _) if !words::is_in("id index", heading) => {}
            (Column::Last, Some(_), _) if cell.contains('T') => {
                return Err(format!(
                    "it is unclear whether the end {cell:?} is included: write the last day without a time"
                ));
            }
            (Column::Last, None, _) => return Err(no_date(cell)),
            (Column::Observed, None, None) if cell.contains(char::is_numeric) => return Err(no_date(cell)),
            (Column::Other, ..) if words::is_in("endtime", heading) => {
                return Err(
                    "with a time of day, it is unclear whether its last date is included: export it as iCalendar"
                        .to_owned(),
                );
            }
            (Column::Last, date, _) => self.last = date,
            (Column::Observed, date @ Some(_), _) => self.observed = date,
            (Column::Of(mark), Some(date), _) => self.dates.push((date, Some(mark))),
            (_, Some(date), _) => self.dates.push((date, None)),
            (Column::Length, ..) if cell.contains(char::is_numeric) => {
                self.length = Some(
                    cell.trim_end_matches(['天', '日'])
                        .parse()
                        .ok()
                        .filter(|days| *days > 0)
                        .ok_or_else(unclear)?,
                );
            }
            (Column::IsNational, _, Some(false)) => {
                self.kind = self.kind.filter(|kind| *kind != Mark::Off).or(Some(Mark::Regional));
            }
            (Column::IsPublic, _, Some(false)) | (Column::Of(Mark::Ordinary), ..) => self.kind = Some(Mark::Ordinary),
            (Column::Of(mark), _, Some(is_yes)) => {
                // A Sunday is no holiday and no workday.
                self.flag = Some(if is_yes == (mark == Mark::Off) || self.flag == Some(Mark::Off) {
                    Mark::Off
                } else {
                    Mark::Worked
                });
            }
            (Column::Region, ..) if words::normal(heading).starts_with("country") => {
                self.country = Some(cell.to_owned());
            }
            (Column::Region, ..) => self.entry.add_regions(cell),
            (Column::Kind, ..) => self.add_kind(cell, unclear),
            (Column::Remark, ..) => {
                self.kind = self.kind.or(words::mark(cell));
                // A long text tells of customs and of other days.
                self.entry.doubt = self.entry.doubt.take().or(words::doubt(
                    cell,
                    !cell.contains(char::is_numeric) && !cell.is_ascii() && !cell.contains("调休"),
                )
                .filter(|_| cell.len() <= 40));
            }
            (Column::Of(_), ..) if is_meant_as_date(cell) && cell.starts_with(char::is_numeric) => {
                self.unread = Some(no_date(cell));
            }
            // Only the heading "holiday" also stands above names.
            (Column::Of(_) | Column::IsPublic | Column::IsNational, ..)
                if !words::is_in("holiday holidays feiertag 节假日 休日 祝日 祝日名", heading) || cell.len() == 1 =>
            {
                self.entry.doubt = Some(unclear());
            }
            (.., Some(_)) if is_flag && cell != "1" => self.entry.doubt = Some(unclear() + RENAME),
            _ if self.dates.is_empty() && is_meant_as_date(cell) => self.unread = Some(no_date(cell)),
            _ if cell.contains(char::is_alphabetic) => self.entry.names.push(cell.to_owned()),
            _ => {}
        }
        Ok(())
    }

    fn add_kind(&mut self, cell: &str, unclear: impl FnOnce() -> String) {
        let marks: Vec<Mark> = cell.split(',').filter_map(words::mark).collect();
        let mark = marks.iter().find(|mark| **mark == Mark::Off).or(marks.first()).copied();
        self.kind = mark.filter(|mark| *mark != Mark::Off).or(self.kind).or(mark);
        self.entry.is_typed |= mark.is_some();
        self.entry.doubt = self.entry.doubt.take().or(mark.is_none().then(unclear));
    }

    fn entries(mut self) -> Result<Vec<Entry>, String> {
        if let Some(observed) = self.observed {
            self.dates = vec![(observed, None)];
        }
        if self.dates.is_empty() {
            return Err(self.unread.unwrap_or_else(|| {
                "it has no date, such as 2027-01-05: remove it and any dated title above it, or pass --date-format"
                    .to_owned()
            }));
        } else if self.dates.iter().filter(|(_, mark)| mark.is_none()).count() > 1 {
            return Err(r#"it has two dates: keep one, or if the second is the last day off, give its column the heading "end""#.to_owned());
        } else if let Some(unread) = self
            .unread
            .filter(|unread| !unread.contains(':') || self.flag.or(self.kind).is_none())
        {
            return Err(unread);
        }
        if self.entry.regions.is_empty() && self.kind != Some(Mark::Regional) {
            self.entry.country = self.country;
        }
        let stated = match (self.flag, self.kind) {
            (Some(Mark::Off), Some(Mark::Worked)) => {
                return Err("it is marked both as a holiday and as a workday".to_owned());
            }
            (Some(Mark::Off), kind @ Some(_)) | (None, kind) => kind,
            (flag, _) => flag,
        };
        let is_single = self.dates.len() == 1;
        let entry = |(first, headed): (Date, Option<Mark>)| {
            let by_length = self
                .length
                .map(|days| Date(first.0.saturating_add(jiff::Span::new().days(days - 1))));
            let last = self
                .last
                .or(by_length)
                .filter(|_| is_single || headed != Some(Mark::Worked));
            // "Holidays" is also the title of lists that mark some of their dates otherwise.
            let headed = headed.filter(|mark| !is_single || *mark != Mark::Off && self.entry.doubt.is_none());
            Entry {
                spans: vec![(first, last.unwrap_or(first))],
                mark: if is_single {
                    stated.or(headed)
                } else {
                    headed.or(stated)
                },
                ..self.entry.clone()
            }
        };
        Ok(self.dates.iter().copied().map(entry).collect())
    }
}

fn no_date(cell: &str) -> String {
    format!(
        "{cell:?} is not a date such as 2027-01-05: pass --date-format with dmy, mdy, or a format such as '%d.%m.%y' or \
         '%A, %B %d, %Y' (English names only). Each date needs its year, and a period a second column `end`"
    )
}
