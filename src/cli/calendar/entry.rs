//! One parsed row or event of a calendar file, and the import flags that resolve ambiguities in the file.

use std::collections::BTreeSet;

use jiff::civil::Weekday;
use xcron_types::json::Date;

use crate::calendar::dates::between;
use crate::calendar::words::{self, Column, DayType};

#[derive(Debug, Default, clap::Args)]
pub(crate) struct ImportFlags {
    /// What the dates are that the file does not mark; also accepts an unusual number of holidays
    #[arg(long = "as", value_name = "KIND")]
    pub(super) declared_content: Option<FileContent>,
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
    pub(super) kinds: Vec<(String, DayType)>,
    /// Content of a column: `holiday` or `workday` (dates, or yes and no), `end`, `days`, `observed`, `region`, `kind`, `name`, or `ignore`; can be repeated
    #[arg(long = "column", value_name = "HEADING=ROLE", value_parser = |text: &str| assignment(text, &ROLES), allow_hyphen_values = true)]
    pub(super) columns: Vec<(String, Column)>,
    /// Whether an end date, or the later of two dates in one entry, is the last day off (inclusive) or the day after it (exclusive)
    #[arg(long)]
    pub(super) end: Option<End>,
}

impl ImportFlags {
    /// Fails because `text` may mention a day that the import would miss, unless `--as` confirms that none is missing.
    pub(super) fn refuse_unread(&self, file_position: &str, text: &str) -> Result<(), String> {
        if self.declared_content.is_some() {
            return Ok(());
        }
        Err(format!(
            "{file_position}: no dates are read from {text:?}: add a row for each, or pass --as holidays if the rows are complete"
        ))
    }
}

const MEANINGS: [(&str, DayType); 3] = [
    ("holiday", DayType::DayOff),
    ("workday", DayType::Workday),
    ("skip", DayType::ObservanceOrHalfDay),
];
const ROLES: [(&str, Column); 9] = [
    ("holiday", Column::MarksDaysAs(DayType::DayOff)),
    ("workday", Column::MarksDaysAs(DayType::Workday)),
    ("end", Column::EndDate),
    ("days", Column::DayCount),
    ("observed", Column::ObservedDate),
    ("region", Column::Region),
    ("kind", Column::Kind),
    ("name", Column::Name),
    ("ignore", Column::Ignored),
];

/// Parses a flag value `NAME=CHOICE` into the lowercase name and the matching value from `choices`.
fn assignment<T: Copy>(text: &str, choices: &[(&str, T)]) -> Result<(String, T), String> {
    let (name, choice) = text.rsplit_once('=').unwrap_or_default();
    if let Some((_, value)) = choices.iter().find(|(word, _)| *word == choice.trim()) {
        return Ok((name.trim().to_lowercase(), *value));
    }

    let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
    Err(format!("must end with = and one of {}", words.join(", ")))
}

/// Looks up `name`, ignoring case, among the `NAME=CHOICE` values of a repeated flag. The last one wins.
pub(super) fn user_choice_for<T: Copy>(flags: &[(String, T)], name: &str) -> Option<T> {
    flags
        .iter()
        .rfind(|(own, _)| *own == name.trim().to_lowercase())
        .map(|(_, value)| *value)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum End {
    Inclusive,
    Exclusive,
}

/// Builds the error that asks whether the end date of the row at `file_position` is inclusive or exclusive.
pub(super) fn end_question(file_position: &str, first: Date, end: Date) -> String {
    format!(
        "{file_position}: it starts on {first} and ends on {end}: pass --end inclusive if {end} is also a day off, or else --end exclusive"
    )
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum FileContent {
    /// Days off
    Holidays,
    /// Days of the weekend that are worked
    Workdays,
    /// All business days, such as an exchange's trading days; every other date is off
    BusinessDays,
    /// All days off, including weekends; every other date is a business day
    DaysOff,
}

/// Parses a date in `format`, the value of `--date-format`. If there is no format or the text does not fit it, accepts
/// an unambiguous date such as 2027-01-05.
pub(super) fn read_date(text: &str, format: Option<&str>) -> Option<Date> {
    let Some(format) = format else {
        return text.parse().ok();
    };

    let parsed = match format.to_ascii_lowercase().as_str() {
        // These two shorthands accept `.`, `-` or `/` between the numbers.
        "dmy" => jiff::civil::Date::strptime("%d/%m/%Y", text.replace(['.', '-'], "/")),
        "mdy" => jiff::civil::Date::strptime("%m/%d/%Y", text.replace(['.', '-'], "/")),
        _ => jiff::civil::Date::strptime(format, text),
    };

    match parsed {
        // Require a four-digit year, because `%Y` would read 24.12.27 as the year 27.
        Ok(date) if date.year() >= 1000 => Some(Date(date)),
        _ => text.parse().ok(),
    }
}

/// The part of a row in which an unrecognised text was found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Field {
    Column(String),
    /// Free text: a remark, a description or part of a name. Ignored if the row is classified by other means.
    Prose(String),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Entry {
    /// The entry's position in the file, for messages, such as `line 5`.
    pub(super) file_position: String,
    /// The date ranges that the entry covers, each as its first and last day.
    pub(super) spans: Vec<(Date, Date)>,
    pub(super) names: Vec<String>,
    /// The kind of day, as stated by a heading, a whole cell or an iCalendar property. `None` if the row does not say.
    pub(super) day_type: Option<DayType>,
    /// True if the kind of day in `day_type` comes from an explicit day-type field, such as a `type` column. If a file
    /// labels its holidays this way, its rows without a label cannot be assumed to be holidays.
    pub(super) has_explicit_type: bool,
    /// The regions in which the entry applies. Empty means everywhere.
    pub(super) regions: BTreeSet<String>,
    /// If true, the entry applies everywhere except in `regions`.
    pub(super) excludes_regions: bool,
    /// A remark that mentions further days, such as a make-up workday. The import does not extract dates from it.
    pub(super) remark: Option<String>,
    /// The row's country, which `--region` can name if the file has several countries.
    pub(super) country: Option<String>,
    /// The file's own word for this kind of day, which `--kind` can name.
    pub(super) kind_label: Option<String>,
    /// True if the kind of day is ambiguous. The import then fails unless `--kind` or `--as` resolves it.
    pub(super) is_unclear: bool,
    /// The kind of day that the user chose with `--kind`. The texts of such a row need no warning.
    pub(super) user_chosen_type: Option<DayType>,
    /// The row's texts that the import does not recognise, each with the field that it came from. They are compared
    /// across rows to find fields that sort the rows into kinds of days, such as a type column in an unknown language.
    pub(super) unrecognised_texts: Vec<(Field, String)>,
}

impl Entry {
    /// Flags the row as ambiguous, with `kind` as the label to use in `--kind`. Later calls keep the first label.
    pub(super) fn mark_unclear(&mut self, kind: &str) {
        if self.is_unclear {
            return;
        }

        let label: String = kind.chars().take(60).collect();
        self.kind_label = Some(label.trim().to_owned());
        self.is_unclear = true;
    }

    /// The row's position, first date and name, for an error message.
    pub(super) fn summary(&self) -> String {
        let date = self.spans.first().map_or_default(|(first, _)| first.to_string());
        format!(
            "{}: {date} {:.70}",
            self.file_position,
            xcron_types::text::escaped(&self.names.join(" "))
        )
    }

    /// Adds the regions of a list such as `BW, BY`. For `all except TI`, adds `TI` and sets `excludes_regions`.
    ///
    /// A list that says "nationwide" adds nothing, because an entry without regions applies everywhere.
    pub(super) fn add_regions(&mut self, mut list: &str) {
        const EXCEPT: &str = "all except ";
        const NATIONWIDE_WORDS: &str = "all nat national nationwide bundesweit 全国";

        if let Some((start, rest)) = list.split_at_checked(EXCEPT.len())
            && start.eq_ignore_ascii_case(EXCEPT)
        {
            self.excludes_regions = true;
            list = rest;
        }

        let regions = list
            .split([',', ';', '|'])
            .map(str::trim)
            .filter(|region| !region.is_empty());
        let is_nationwide = regions.clone().any(|region| words::is_in(NATIONWIDE_WORDS, region));
        if !is_nationwide {
            self.regions.extend(regions.map(str::to_owned));
        }
    }

    /// Sets or corrects `day_type` from a marker in the entry's names, such as "(regional holiday)". If the type stays
    /// unknown and a name casts doubt on the day off, marks the entry as unclear.
    pub(super) fn infer_type_from_names(&mut self, weekend: &[Weekday]) {
        let is_weekend = self.falls_on(weekend);
        self.apply_marker_in_names(is_weekend);

        if self.day_type.is_none() {
            let doubtful_name = self.names.iter().find(|name| words::is_doubtful(name, is_weekend));
            if let Some(name) = doubtful_name.cloned() {
                self.mark_unclear(&name);
            }
        }

        self.examine_name_parts();
    }

    /// Whether all days of the entry fall on these `weekdays`.
    pub(super) fn falls_on(&self, weekdays: &[Weekday]) -> bool {
        let mut days = self
            .spans
            .iter()
            .flat_map(|(first, last)| between(*first, *last).take(7));
        days.all(|date| weekdays.contains(&date.0.weekday()))
    }

    /// Sets the type of day from a marker in the entry's names. A marker is a word for a type of day, such as
    /// "Workday".
    ///
    /// A name that is only a marker takes precedence over one that contains a marker, such as "Epiphany (regional
    /// holiday)".
    fn apply_marker_in_names(&mut self, is_weekend: bool) {
        if let Some(day_type) = self.names.iter().find_map(|name| words::day_type(name)) {
            self.apply_type_from_name(day_type);
            return;
        }

        // "Workday" within a longer name counts only if the entry falls on a weekend. A weekday is worked anyway, so
        // there the word is taken to refer to another date.
        let type_within_name = self
            .names
            .iter()
            .find_map(|name| words::day_type_in_name(name, is_weekend));
        if let Some(day_type) = type_within_name {
            self.apply_type_from_name(day_type);
            // A Chinese calendar tags every day off, as in "元旦(休)". If this name has the tag, the rows without it must
            // not be assumed to be holidays.
            self.has_explicit_type |= self
                .names
                .iter()
                .flat_map(|name| words::parts(name))
                .any(|part| part == "休");
        }
    }

    /// Sets `day_type` to the type that a name gives, unless the type that the row already has takes precedence.
    fn apply_type_from_name(&mut self, type_from_name: DayType) {
        let name_wins = match self.day_type {
            None => true,
            // A name can restrict a holiday to some regions, or to part of the day.
            Some(DayType::DayOff) => matches!(type_from_name, DayType::RegionalHoliday | DayType::ObservanceOrHalfDay),
            Some(DayType::ObservanceOrHalfDay) => type_from_name == DayType::Workday,
            Some(_) => false,
        };
        if name_wins {
            self.day_type = Some(type_from_name);
        }
    }

    /// Looks at the two parts of a name such as "Short day (New Year)", because either may say what kind of day it is.
    fn examine_name_parts(&mut self) {
        let Some(name) = self.names.first() else { return };
        let Some((prefix, suffix)) = split_name(name) else {
            return;
        };

        // In "Christmas Eve (afternoon)", the remark casts doubt on a full day off, so the user has to decide.
        if self.day_type.is_none() && is_qualifying_remark(&suffix) {
            self.mark_unclear(&suffix);
        }

        // A part that many rows share, such as "Short day", may name a kind of day. Save both parts, so that the import
        // can later look for a shared prefix or a shared suffix.
        self.save_text_for_category_search("prefix", prefix);
        self.save_text_for_category_search("suffix", suffix);
    }

    /// Keeps a free text of this row, so that the import can later find texts that sort the rows into kinds of days.
    /// Only texts with the same `origin`, such as `description`, are compared with each other.
    pub(super) fn save_text_for_category_search(&mut self, origin: &str, text: String) {
        self.unrecognised_texts.push((Field::Prose(origin.to_owned()), text));
    }
}

/// Splits a name at its first bracket or colon: "Short day (New Year)" becomes "Short day" and "New Year". Full-width
/// brackets count too. `None` if the name has neither.
fn split_name(name: &str) -> Option<(String, String)> {
    let (prefix, rest) = name.split_once(['(', '（', '[', ':'])?;
    let suffix = rest.trim_end_matches([')', '）', ']']);
    Some((prefix.trim().to_owned(), suffix.trim().to_owned()))
}

/// Whether the second part of a name may change the holiday's length or scope, as "afternoon", "3 days" and "Banks
/// only" do. Any other text that starts with a capital letter is probably just another name of the holiday.
fn is_qualifying_remark(text: &str) -> bool {
    let is_quantity = text.starts_with(|c: char| c.is_ascii_digit()) && text.contains(' ');
    let is_remark = is_quantity || text.starts_with(char::is_lowercase) || text.ends_with(" only");
    is_remark && !words::is_in(words::NEUTRAL, text)
}
