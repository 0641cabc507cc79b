//! Reads an event's type of day and its regions, which each publisher of iCalendar files labels differently. No I/O.

use crate::calendar::entry::Entry;
use crate::calendar::icalendar::{APPLE_DAY_TYPE, Event};
use crate::calendar::words::{self, Column, DayType};

impl Event {
    /// Builds an entry with the event's name, type of day and regions, but no dates.
    pub(super) fn undated_entry(&self, is_apple_file: bool) -> Entry {
        let description = self.text("DESCRIPTION");
        let categories = self.text("CATEGORIES");
        let thunderbird_regions = self.thunderbird_regions();

        // Publishers state the type of day and the regions in different places. Gather the texts that may have them.
        let labels = Labels {
            description: &description,
            headline: headline_of(&description),
            category: category_with_day_type(&categories),
            thunderbird_regions: thunderbird_regions.as_deref(),
        };

        let mut entry = Entry {
            file_position: format!("line {}", self.line),
            names: vec![self.text("SUMMARY")],
            ..Entry::default()
        };
        let stated_type = self.apple_day_type(is_apple_file).or_else(|| labels.day_type());
        set_stated_type(&mut entry, stated_type, &labels);
        self.restrict_to_regions(&mut entry, labels.regions());
        if stated_type.is_none() {
            // A phrase such as "not a public holiday" casts doubt on a day off, so the user has to decide.
            mark_unclear_if_day_off_is_limited(&mut entry, &description);
        }

        // A text that many events share, such as "Type B", may be a kind of day that the import does not recognise.
        entry.save_text_for_category_search("description", labels.headline.to_owned());
        entry
    }

    /// The event's categories that name no type of day, such as its markets. They may stand in several lines.
    pub(super) fn own_categories(&self) -> Vec<&str> {
        let lists = self.properties.get("CATEGORIES").into_iter().flatten();
        let names = lists.flat_map(|list| list.split([',', '\\'])).map(str::trim);
        names
            .filter(|name| !name.is_empty() && words::day_type(name).is_none() && !words::is_in("holidays", name))
            .collect()
    }

    /// The event's type of day according to Apple's own property. `None` if the file is from another publisher.
    fn apple_day_type(&self, is_apple_file: bool) -> Option<DayType> {
        match self.get(APPLE_DAY_TYPE) {
            Some("WORK-HOLIDAY") => Some(DayType::DayOff),
            Some("ALTERNATE-WORKDAY") => Some(DayType::Workday),
            // Apple marks every day off and every make-up workday, so its other events are mere observances.
            _ if is_apple_file => Some(DayType::ObservanceOrHalfDay),
            _ => None,
        }
    }

    /// Restricts the event's entry to `regions`, which is a list such as "Bavaria, Saxony" or a count such as
    /// "15 states".
    fn restrict_to_regions(&self, entry: &mut Entry, regions: &str) {
        let is_count = regions.starts_with(char::is_numeric);
        if is_count && entry.day_type != Some(DayType::ObservanceOrHalfDay) {
            // A count does not say which regions have the holiday. Label the entry with its name, so that the user can
            // decide each such holiday separately with `--kind`.
            entry.day_type = Some(DayType::RegionalHoliday);
            entry.kind_label = Some(self.text("SUMMARY"));
        } else {
            entry.add_regions(regions);
        }
    }

    /// The regions of an event from one of Thunderbird's holiday calendars. `None` for any other event.
    fn thunderbird_regions(&self) -> Option<String> {
        /// Bounds the work for a name with very many brackets.
        const BRACKETS_TRIED_MAX: usize = 8;

        // In those calendars, an event's `UID` has the form `HASH-YEAR-REGIONS`.
        let regions_in_id = self.regions_in_thunderbird_id()?;

        // The id does not separate its regions by commas, but a name such as "Epiphany (BW, BY)" does. So prefer the
        // name's list if it has the same letters and digits. The list may contain brackets itself, so try each `(`.
        let name = self.text("SUMMARY");
        for (bracket, _) in name.match_indices('(').take(BRACKETS_TRIED_MAX) {
            if let Some(list) = name[bracket + 1..].strip_suffix(')')
                && words::normalised(list) == words::normalised(regions_in_id)
            {
                return Some(list.to_uppercase());
            }
        }

        // The name has no matching list, as is the case for a single region.
        Some(regions_in_id.to_uppercase())
    }

    /// The last part of the event's id, if the event is from Thunderbird, whose ids have the form `HASH-YEAR-REGIONS`.
    fn regions_in_thunderbird_id(&self) -> Option<&str> {
        const HASH_LENGTH: usize = 32;

        let (hash, year_and_regions) = self.get("UID")?.split_once('-')?;
        if hash.len() != HASH_LENGTH || self.get("CATEGORIES") != Some("Holidays") {
            return None;
        }

        let year = self.get("DTSTART")?.get(.."YYYY".len())?;
        year_and_regions.strip_prefix(year)?.strip_prefix('-')
    }
}

/// Returns the default role of the events' categories. Codes such as `UK` or `NYSE` are markets or regions.
pub(super) fn role_of_categories(events: &[Event]) -> Column {
    let lists: Vec<_> = events.iter().map(Event::own_categories).collect();
    let is_code =
        |name: &&str| name.len() <= "NASDAQ".len() && name.bytes().all(|b| b.is_ascii_uppercase() || b == b'-');

    if lists.windows(2).all(|pair| pair[0] == pair[1]) {
        Column::Ignored
    } else if lists.iter().flatten().all(is_code) {
        Column::Region
    } else {
        Column::Unknown
    }
}

/// The texts of an event in which publishers state its type of day and its regions.
struct Labels<'a> {
    description: &'a str,
    /// The start of the description, such as "Public holiday in Bavaria".
    headline: &'a str,
    /// The event's category that names a type of day, such as "Observance".
    category: Option<&'a str>,
    /// `None` unless the event is from one of Thunderbird's calendars.
    thunderbird_regions: Option<&'a str>,
}

impl Labels<'_> {
    fn is_from_thunderbird(&self) -> bool {
        self.thunderbird_regions.is_some()
    }

    /// The file's own word for the type of day, such as "Public holiday". The user can refer to it with `--kind`.
    fn kind_label(&self) -> &str {
        self.category.unwrap_or(self.headline)
    }

    /// The regions in which the event applies, as the file writes them. Empty if it names none.
    fn regions(&self) -> &str {
        regions_in_headline(self.headline)
            .or(self.thunderbird_regions)
            .unwrap_or_default()
    }

    /// The type of day that the event states in its category, such as "Observance", or in its headline, such as "Public
    /// holiday in Bavaria". The headline is the start of the description. `None` if no type is recognised.
    fn day_type(&self) -> Option<DayType> {
        const RELIGIONS: &str = "christian orthodox muslim hebrew hinduism";

        if self.describes_observance() {
            return Some(DayType::ObservanceOrHalfDay);
        }
        // Thunderbird's calendars list a religious feast only where it is a public holiday.
        if self.is_from_thunderbird() && words::is_in(RELIGIONS, self.kind_label()) {
            return Some(DayType::DayOff);
        }
        // A category takes precedence over the headline, so regions in the headline count only without one.
        if self.category.is_none() && regions_in_headline(self.headline).is_some() {
            return Some(DayType::RegionalHoliday);
        }

        // `kind_label` is the category, or else the headline.
        words::day_type_of_comma_list(self.kind_label())
    }

    /// Whether the description says that the event is an observance, and not a day off.
    fn describes_observance(&self) -> bool {
        // Google's Chinese calendars label observances with a word that means "holiday" in other files. So look for the
        // line that Google adds to each observance, which starts with "to hide".
        const GOOGLE_HINT_ON_HIDING: &str = "\\n如需隐藏";

        self.description.contains(GOOGLE_HINT_ON_HIDING) || self.headline.starts_with("Observance")
    }
}

/// Records the type of day that an event states, if any, and the file's own word for it, such as "Public holiday". The
/// user can refer to that word with `--kind`.
fn set_stated_type(entry: &mut Entry, stated_type: Option<DayType>, labels: &Labels<'_>) {
    entry.day_type = stated_type;
    entry.has_explicit_type = stated_type.is_some();

    // An unrecognised label is usually just prose. Only in Thunderbird's calendars does it always name a type of day.
    if stated_type.is_some() || labels.is_from_thunderbird() {
        entry.kind_label = Some(labels.kind_label().to_owned());
    }
}

/// Leaves it to the user to decide on an event whose description has a phrase such as "not a public holiday".
fn mark_unclear_if_day_off_is_limited(entry: &mut Entry, description: &str) {
    if let Some(phrase) = phrase_limiting_day_off(description) {
        entry.mark_unclear(phrase);
    }
}

/// The start of a description, up to a dash or a line break: "Public holiday" for "Public holiday - Banks are closed".
fn headline_of(description: &str) -> &str {
    // iCalendar writes a line break as a backslash and an `n`.
    let first_line = description.split("\\n").next().unwrap_or_default();
    first_line.split(" -").next().unwrap_or_default()
}

/// Finds the first of the comma-separated `categories` that names a type of day. Those that mean a day off are ignored,
/// because some files put "Holiday" on every event.
fn category_with_day_type(categories: &str) -> Option<&str> {
    categories
        .split(',')
        .find(|word| words::day_type(word).is_some_and(|day_type| day_type != DayType::DayOff))
}

/// The list of regions in a description such as "Public holiday in Bavaria, Saxony".
fn regions_in_headline(headline: &str) -> Option<&str> {
    ["Public holiday in", "Gesetzlicher Feiertag in", "Feiertag in"]
        .iter()
        .find_map(|start| headline.strip_prefix(start)?.strip_prefix([':', ' ']))
}

/// Finds a phrase which suggests that an event is not a day off everywhere.
fn phrase_limiting_day_off(description: &str) -> Option<&'static str> {
    let description = description.to_lowercase();
    let phrases = [
        "not a public holiday",
        "not a national holiday",
        "regional holiday",
        "nur in ",
        "nicht arbeitsfrei",
    ];
    phrases.into_iter().find(|phrase| description.contains(phrase))
}
