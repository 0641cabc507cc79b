//! What a row or an event of a file says, and the flags that say the rest.

use std::collections::BTreeSet;

use jiff::civil::Weekday;
use xcron_types::json::Date;

use crate::calendar::words::{self, Column, Mark};

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Reading {
    /// What the dates are that the file does not mark; also accepts an unusual number of holidays
    #[arg(long = "as", value_name = "KIND")]
    pub(super) meaning: Option<Meaning>,
    /// Also take the holidays of these comma-separated regions, as the file names them; `none` takes only those that apply everywhere
    #[arg(long, value_name = "NAME")]
    pub(super) region: Option<String>,
    /// How dates are written, if the file leaves that open: dmy, mdy, or a strftime format such as '%d %b %Y'
    #[arg(long, value_name = "FORMAT")]
    pub(super) date_format: Option<String>,
    /// The file's encoding, such as gbk, shift-jis or windows-1252
    #[arg(long, value_name = "NAME")]
    pub(super) encoding: Option<String>,
    /// Meaning of rows with this kind or name: `holiday`, `workday` or `skip`; the kind * stands for all other unclear rows; can be repeated
    #[arg(long = "kind", value_name = "KIND=MEANING", value_parser = |text: &str| assignment(text, &MEANINGS), allow_hyphen_values = true)]
    pub(super) kinds: Vec<(String, Mark)>,
    /// Content of a column: `holiday` or `workday` (dates, or yes and no), `end`, `days`, `observed`, `region`, `kind`, `name`, or `ignore`; can be repeated
    #[arg(long = "column", value_name = "HEADING=ROLE", value_parser = |text: &str| assignment(text, &ROLES), allow_hyphen_values = true)]
    pub(super) columns: Vec<(String, Column)>,
    /// Whether an end date is the last day off (inclusive) or the day after it (exclusive)
    #[arg(long)]
    pub(super) end: Option<End>,
}

const MEANINGS: [(&str, Mark); 3] = [
    ("holiday", Mark::Off),
    ("workday", Mark::Worked),
    ("skip", Mark::Ordinary),
];
const ROLES: [(&str, Column); 9] = [
    ("holiday", Column::Of(Mark::Off)),
    ("workday", Column::Of(Mark::Worked)),
    ("end", Column::Last),
    ("days", Column::Length),
    ("observed", Column::Observed),
    ("region", Column::Region),
    ("kind", Column::Kind),
    ("name", Column::Name),
    ("ignore", Column::Ignored),
];

/// Reads `NAME=CHOICE`.
fn assignment<T: Copy>(text: &str, choices: &[(&str, T)]) -> Result<(String, T), String> {
    let (name, choice) = text.rsplit_once('=').unwrap_or_default();
    let found = choices.iter().find(|(word, _)| *word == choice.trim());
    found
        .map(|(_, value)| (name.trim().to_lowercase(), *value))
        .ok_or_else(|| {
            let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
            format!("must end with = and one of {}", words.join(", "))
        })
}

/// The value that a repeated flag assigns to this name, in upper or lower case.
pub(super) fn assigned<T: Copy>(flags: &[(String, T)], name: &str) -> Option<T> {
    flags
        .iter()
        .rfind(|(own, _)| *own == name.trim().to_lowercase())
        .map(|(_, value)| *value)
}

/// A refusal that ends with a flag that the user can paste.
pub(super) fn question(text: &str, flag: &str, value: &str) -> String {
    format!("{text}\n  for example: {flag} {}", xcron_types::text::shell_word(value))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum End {
    Inclusive,
    Exclusive,
}

/// Asks about the end of the row at `place`.
pub(super) fn end_question(place: &str, first: Date, end: Date) -> String {
    let text = format!(
        "{place}: it starts on {first} and ends on {end}: pass --end inclusive if {end} is also a day off, or else --end exclusive"
    );
    question(
        &text,
        "--end",
        if first.0.tomorrow().ok() == Some(end.0) {
            "exclusive"
        } else {
            "inclusive"
        },
    )
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Meaning {
    /// Days off
    Holidays,
    /// Days of the weekend that are worked
    Workdays,
    /// All business days, such as an exchange's trading days; every other date is off
    #[value(alias = "trading-days")]
    BusinessDays,
    /// All days off, including weekends; every other date is a business day
    DaysOff,
}

/// Reads a date in the `format` of `--date-format`, or in one that needs none.
pub(super) fn read_date(text: &str, format: Option<&str>) -> Option<Date> {
    let Some(format) = format else {
        return text.parse().ok();
    };
    let (format, written) = match &*format.to_ascii_lowercase() {
        "dmy" => ("%d/%m/%Y", text.replace(['.', '-'], "/")),
        "mdy" => ("%m/%d/%Y", text.replace(['.', '-'], "/")),
        _ => (format, text.to_owned()),
    };
    // %Y also reads the 27 of 24.12.27.
    let date = jiff::civil::Date::strptime(format, written)
        .ok()
        .filter(|date| date.year() >= 1000);
    date.map(Date).or_else(|| text.parse().ok())
}

/// Where an unread text comes from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Field {
    Column(String),
    /// A remark, a description or a part of a name. A mark that the row has from elsewhere overrules it.
    Prose(String),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Entry {
    /// Such as `line 5`.
    pub(super) place: String,
    /// The first and the last date of each period.
    pub(super) spans: Vec<(Date, Date)>,
    pub(super) names: Vec<String>,
    /// What a heading, a whole cell or a property says.
    pub(super) mark: Option<Mark>,
    /// A field for the kind of day has given the mark, so a row without one is something else.
    pub(super) is_typed: bool,
    /// Where it applies. Empty: everywhere.
    pub(super) regions: BTreeSet<String>,
    /// The entry applies everywhere except in `regions`.
    pub(super) excludes_regions: bool,
    /// A remark that speaks of other days, which are not read from it.
    pub(super) remark: Option<String>,
    /// It counts as a region if the file has several.
    pub(super) country: Option<String>,
    /// The file's own word for this kind of day, which `--kind` can name.
    pub(super) kind: Option<String>,
    /// The row is refused unless a flag says what its kind means.
    pub(super) is_unclear: bool,
    /// Texts that no rule has read. Comparing them across rows shows whether they sort the rows into kinds.
    pub(super) unread: Vec<(Field, String)>,
}

impl Entry {
    /// Makes the row unclear. The first reason stays, and names its kind.
    pub(super) fn doubt(&mut self, kind: &str) {
        if !std::mem::replace(&mut self.is_unclear, true) {
            self.kind = Some(kind.chars().take(60).collect::<String>().trim().to_owned());
        }
    }

    /// The row's place, first date and name, for a question.
    pub(super) fn summary(&self) -> String {
        let date = self
            .spans
            .first()
            .map(|(first, _)| first.to_string())
            .unwrap_or_default();
        format!(
            "{}: {date} {:.70}",
            self.place,
            xcron_types::text::escaped(&self.names.join(" "))
        )
    }

    pub(super) fn add_regions(&mut self, list: &str) {
        let excluded = list
            .split_at_checked("all except ".len())
            .filter(|(start, _)| start.eq_ignore_ascii_case("all except "));
        self.excludes_regions |= excluded.is_some();
        let regions = excluded
            .map_or(list, |(_, rest)| rest)
            .split([',', ';', '|'])
            .map(str::trim)
            .filter(|region| !region.is_empty());
        self.regions.extend(
            regions
                .filter(|region| !words::is_in("all nat national nationwide bundesweit 全国", region))
                .map(str::to_owned),
        );
    }

    /// Lets the names speak where nothing else has.
    pub(super) fn read_names(&mut self, weekend: &[Weekday]) {
        let is_weekend = self
            .spans
            .iter()
            .all(|(first, last)| [first, last].iter().all(|date| weekend.contains(&date.0.weekday())));
        let whole = self.names.iter().find_map(|name| words::mark(name));
        let named = whole.or_else(|| self.names.iter().find_map(|name| words::mark_in_name(name, is_weekend)));
        self.is_typed |= whole.is_none()
            && named.is_some()
            && self
                .names
                .iter()
                .any(|name| words::parts(name).any(|part| part == "休"));
        self.mark = match (self.mark, named) {
            (Some(Mark::Off), Some(Mark::Regional | Mark::Ordinary))
            | (Some(Mark::Ordinary), Some(Mark::Worked))
            | (None, _) => named,
            (stated, _) => stated,
        };
        if self.mark.is_none()
            && let Some(name) = self
                .names
                .iter()
                .find(|name| words::is_doubtful(name, is_weekend))
                .cloned()
        {
            self.doubt(&name);
        }
        // Either part of "Short day (New Year)" may be a marker, in any language.
        if let Some((before, within)) = self
            .names
            .first()
            .and_then(|name| name.split_once(['(', '（', '[', ':']))
        {
            let parts = [
                ("prefix", before),
                ("suffix", within.trim_end_matches([')', '）', ']'])),
            ];
            // A second name has a capital letter, unlike a remark such as "(afternoon)" or "(3 days)".
            let remark = parts[1].1.trim().to_owned();
            let is_remark = remark
                .starts_with(|c: char| c.is_lowercase() || c.is_ascii_digit() && remark.contains(' '))
                || remark.ends_with(" only");
            self.unread
                .extend(parts.map(|(field, text)| (Field::Prose(field.to_owned()), text.trim().to_owned())));
            if is_remark && self.mark.is_none() && !words::is_in(words::NEUTRAL, &remark) {
                self.doubt(&remark);
            }
        }
    }
}
