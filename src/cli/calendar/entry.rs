//! What a row or an event of a file says, and the flags that say the rest.

use std::collections::BTreeSet;

use jiff::civil::Weekday;
use xcron_types::json::Date;

use crate::calendar::words::{self, Mark};

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Reading {
    /// What the dates are that the file does not mark; also accepts an unusual number of holidays
    #[arg(long = "as", value_name = "KIND")]
    pub(super) meaning: Option<Meaning>,
    /// Also take the holidays of this region, as the file names it
    #[arg(long, value_name = "NAME")]
    pub(super) region: Option<String>,
    /// How dates are written, unless the year comes first: dmy, mdy, or a strftime format such as '%d %b %Y'
    #[arg(long, value_name = "FORMAT")]
    pub(super) date_format: Option<String>,
    /// The file's encoding, such as gbk, shift-jis or windows-1252
    #[arg(long, value_name = "NAME")]
    pub(super) encoding: Option<String>,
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
}

impl Reading {
    pub(super) fn date(&self, text: &str) -> Option<Date> {
        let Some(format) = self.date_format.as_deref() else {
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
    /// A remark that speaks of other days, which are not read from it.
    pub(super) remark: Option<String>,
    /// It counts as a region if the file has several.
    pub(super) country: Option<String>,
    /// Why it is refused, unless it has a mark or the user gives one.
    pub(super) doubt: Option<String>,
}

impl Entry {
    pub(super) fn add_regions(&mut self, list: &str) {
        let regions = list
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
        self.doubt = self
            .doubt
            .take()
            .or_else(|| self.names.iter().find_map(|name| words::doubt(name, is_weekend)));
    }
}
