//! Selects the rows of a calendar file that apply in the regions of `--region`. No I/O.
//!
//! A region has the holidays of everything that contains it: `BY-AU` gets the rows of `BY-AU`, of `BY` and of its
//! country, and those without a region. A *label* is a region as the file writes it, which may name several: `BW/BY`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use xcron_types::text::{counted, escaped};

use crate::calendar::dates::Dates;
use crate::calendar::entry::{Entry, ImportFlags};
use crate::calendar::warnings::with_list;
use crate::calendar::words::{DayType, normalised};

/// The value of `--region` that takes only the days that apply everywhere.
const NO_REGION: &str = "none";
/// The value of `--region` for a region that the file never names, but that rows such as "All except TI" include.
const UNLISTED_REGION: &str = "other";
/// Maximum number of regions listed in one message.
const LISTED_MAX: usize = 60;
/// Fewest rows with which a label that looks nationwide stops the import. With fewer, it gets a warning.
const NATIONWIDE_ROWS_MIN: usize = 3;

/// Keeps only the entries that apply in the regions of `--region`, and adds notes about the others to `dates`. Fails if
/// the file has regional entries and that flag is missing.
pub(super) fn select(entries: &mut Vec<Entry>, flags: &ImportFlags, dates: &mut Dates) -> Result<(), String> {
    // A file about a single country must not make the user choose that country with `--region`.
    forget_single_country(entries);

    if let Some(wanted) = &flags.region {
        let selection = Selection::new(wanted, entries)?;
        drop_other_regions(entries, &selection, flags, dates)?;
    } else if let Some(entry) = first_regional(entries) {
        let reason = format!("{} applies only in some regions", entry.summary());
        return Err(region_question(&reason, entries));
    }

    // Decide the remaining entries of the type "regional holiday". One that names its regions applies to the user, and
    // becomes a day off. For one that names none, the user is asked, unless `--region none` has ruled it out.
    for entry in entries {
        if entry.day_type == Some(DayType::RegionalHoliday) {
            resolve_regional_holiday(entry, flags);
        }
    }
    Ok(())
}

/// Removes the entries that are outside the `selection`, and adds messages about them to `dates`. Fails if the removed
/// entries seem to include the nationwide holidays.
fn drop_other_regions(
    entries: &mut Vec<Entry>,
    selection: &Selection,
    flags: &ImportFlags,
    dates: &mut Dates,
) -> Result<(), String> {
    let (kept, dropped): (Vec<_>, Vec<_>) = std::mem::take(entries)
        .into_iter()
        .partition(|entry| selection.includes(entry));

    check_nationwide_rows_kept(&kept, &dropped, flags, dates)?;
    dates.warnings.extend(selection.overlap_warning(&kept, &dropped));
    dates.skipped.extend(describe_dropped(&dropped));

    *entries = kept;
    Ok(())
}

/// Decides a regional holiday that remains after the entries of other regions were removed.
///
/// If it names its regions, it applies to the user and becomes a day off. Otherwise it is marked as unclear, unless
/// `--region none` says that the user wants no regional holidays.
fn resolve_regional_holiday(entry: &mut Entry, flags: &ImportFlags) {
    let names_its_regions = region_labels(entry).next().is_some();
    if names_its_regions {
        entry.day_type = Some(DayType::DayOff);
        // An explicit day off would make all untyped rows unclear. But this row only said "regional", which tells
        // nothing about those rows.
        entry.has_explicit_type = false;
    } else if flags.region.as_deref() != Some(NO_REGION) {
        let label = entry.kind_label.clone().unwrap_or_else(|| "regional".to_owned());
        entry.mark_unclear(&label);
    }
}

/// Clears the entries' countries unless there are several to choose from.
fn forget_single_country(entries: &mut [Entry]) {
    let national = entries.iter().filter(|entry| entry.regions.is_empty());
    let countries: BTreeSet<_> = national.flat_map(|entry| &entry.country).collect();

    if countries.len() <= 1 {
        for entry in entries {
            entry.country = None;
        }
    }
}

/// The entry's regions, or else its country. An entry without labels applies everywhere.
fn region_labels(entry: &Entry) -> impl Iterator<Item = &str> {
    let country = if entry.regions.is_empty() {
        entry.country.as_ref()
    } else {
        None
    };

    entry.regions.iter().chain(country).map(String::as_str)
}

/// Finds an entry that does not apply wherever the others do.
fn first_regional(entries: &[Entry]) -> Option<&Entry> {
    let all: BTreeSet<&str> = entries.iter().flat_map(region_labels).collect();
    let has_nationwide_rows = has_nationwide_rows(entries);

    entries
        .iter()
        .filter(|entry| entry.day_type != Some(DayType::ObservanceOrHalfDay))
        .find(|entry| {
            let count = region_labels(entry).count();
            count > 0 && (has_nationwide_rows || entry.excludes_regions || count < all.len())
        })
}

fn has_nationwide_rows(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| region_labels(entry).next().is_none())
}

/// Builds the error that lists the possible values of `--region`, after a `reason` such as `the file has no region
/// "X"`.
fn region_question(reason: &str, entries: &[Entry]) -> String {
    let all_labels: BTreeSet<&str> = entries.iter().flat_map(region_labels).collect();
    if all_labels.is_empty() {
        // In a file without regions, the only possible `reason` is that `--region` names an unknown one.
        return format!(
            "{reason}, nor any other: omit --region, or pass --column HEADING=region, or HEADING=ignore for each other market's column"
        );
    }

    let mut choices: Vec<&str> = all_labels.into_iter().collect();

    // Only the start of a long list is shown, so put a region such as `BY` before its parts `BY-AU` and `BY (partly)`.
    choices.sort_by_key(|label| nesting_depth(label));

    // Two special values go first, if they would select anything. `other` selects rows such as "All except Ticino".
    if entries.iter().any(|entry| entry.excludes_regions) {
        choices.insert(0, "other (for a region that the file does not name)");
    }
    // `none` selects only the rows that apply everywhere.
    if has_nationwide_rows(entries) {
        choices.insert(0, NO_REGION);
    }

    format!(
        "{reason}: pass --region with one or more of {}",
        join_truncated(&choices)
    )
}

/// How deep a label lies within other regions: 0 for `BY`, and 1 for `BY-AU` or `BY (partly)`.
fn nesting_depth(label: &str) -> usize {
    label.matches(['-', '(']).count()
}

fn join_truncated(region_labels: &[&str]) -> String {
    let listed = region_labels[..region_labels.len().min(LISTED_MAX)].join(", ");
    let rest = if region_labels.len() > LISTED_MAX { ", ..." } else { "" };

    format!("{}{rest}", escaped(&listed))
}

/// Whether `text` has the form of an ISO 3166 code, such as `BY` or `AU-NSW`.
fn is_code(text: &str) -> bool {
    text.split('-')
        .all(|part| (1..=3).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}

/// The normalised names that a region `label` from the file may stand for. `BW/BY` gives `bw` and `by`.
///
/// The whole label is included too, because it may be a single name, such as "Newfoundland and Labrador".
fn members(label: &str) -> Vec<String> {
    let mut members = vec![normalised(label)];
    for part in label
        .split(['/', '&', '+', '、', '，', '；', '\n'])
        .flat_map(|part| part.split(" and "))
    {
        // Spaces separate codes, as in "BW BY", but not the words of a name such as "New York".
        let is_list_of_codes = part.split_whitespace().all(is_code) && !part.contains(char::is_lowercase);
        if is_list_of_codes {
            members.extend(part.split_whitespace().map(normalised));
        } else {
            members.push(normalised(part));
        }
    }

    members
}

/// The normalised names of a region and of those that contain it: `BY` contains `BY-AU` and `BY (partly)`.
fn with_enclosing_regions(region: &str) -> BTreeSet<String> {
    let unqualified = region.split_once('(').map_or(region, |(before, _)| before).trim();
    let prefixes = unqualified.match_indices('-').map(|(at, _)| &unqualified[..at]);

    // Only codes nest at a hyphen: Sachsen does not contain Sachsen-Anhalt.
    prefixes
        .filter(|prefix| is_code(prefix))
        .chain([region, unqualified])
        .map(normalised)
        .collect()
}

fn lists_any_region(entry: &Entry, regions: &BTreeSet<String>) -> bool {
    entry
        .regions
        .iter()
        .flat_map(|label| members(label))
        .any(|member| regions.contains(&member))
}

/// The entries that mention the region `name`, even if only as an exception, as in "All except Ticino". Empty if the
/// file has no such region.
fn rows_mentioning_region<'a>(name: &str, entries: &'a [Entry]) -> Vec<&'a Entry> {
    let region = BTreeSet::from([normalised(name)]);
    let mut rows: Vec<&Entry> = entries
        .iter()
        .filter(|entry| lists_any_region(entry, &region))
        .collect();

    // `--region other` stands for a region that the file never names. Only "All except ..." rows cover such a region.
    if name == UNLISTED_REGION {
        rows.extend(entries.iter().filter(|entry| entry.excludes_regions));
    }
    rows
}

/// One region of `--region`.
struct ChosenRegion {
    /// The normalised names of the region and of those that contain it. The town `BY-AU` lies in the state `BY`, and
    /// so has that state's holidays too.
    own_and_enclosing_names: BTreeSet<String>,
}

impl ChosenRegion {
    fn new(name: &str) -> Self {
        Self {
            own_and_enclosing_names: with_enclosing_regions(name),
        }
    }

    /// Whether an entry that has a list of regions applies in this region.
    fn has_holiday(&self, entry: &Entry) -> bool {
        let is_listed = lists_any_region(entry, &self.own_and_enclosing_names);
        // An entry such as "All except Ticino" applies in the regions that it does not list.
        if entry.excludes_regions { !is_listed } else { is_listed }
    }

    /// The region's own normalised name, which is longer than those of the enclosing regions.
    fn own_name(&self) -> Option<&String> {
        self.own_and_enclosing_names.iter().max_by_key(|name| name.len())
    }
}

/// The places that `--region` chooses, by their normalised names.
struct Selection {
    regions: Vec<ChosenRegion>,
    /// The chosen countries, and those of the chosen regions. Empty if the file has only one country.
    countries: BTreeSet<String>,
}

impl Selection {
    /// Resolves the comma-separated names of `--region` against the regions and countries in the file.
    ///
    /// Choosing a region also chooses its country, so `BY` selects Bavaria and Germany. `none` selects no region.
    fn new(wanted: &str, entries: &[Entry]) -> Result<Self, String> {
        let names: Vec<&str> = wanted
            .split(',')
            .map(str::trim)
            .filter(|name| *name != NO_REGION)
            .collect();

        // Select the countries first, because they tell apart regions that have the same name.
        let mut selection = Self {
            regions: Vec::new(),
            countries: countries_among(&names, entries),
        };

        for name in names {
            let region_rows = rows_mentioning_region(name, entries);
            // A region may have the name of a chosen country: `DE` is Germany and Delaware.
            let is_country = selection.countries.contains(&normalised(name));
            if !region_rows.is_empty() {
                selection.regions.push(ChosenRegion::new(name));
            } else if !is_country {
                return Err(region_question(&format!("the file has no region {name:?}"), entries));
            }
            if !is_country {
                selection.add_country_of_region(name, region_rows)?;
            }
        }
        Ok(selection)
    }

    /// Adds the country that the rows of the region `name` belong to. Fails if several countries have such a region,
    /// and none of them is selected yet.
    fn add_country_of_region(&mut self, name: &str, region_rows: Vec<&Entry>) -> Result<(), String> {
        // This is empty if the rows name no country. Nothing is added then.
        let candidates = countries_of(region_rows);
        let is_already_selected = !candidates.is_disjoint(&self.countries);
        if is_already_selected {
            return Ok(());
        }

        if candidates.len() > 1 {
            return Err(format!(
                "several countries have a region {name:?}: pass --region COUNTRY,REGION"
            ));
        }
        self.countries.extend(candidates);
        Ok(())
    }

    /// Whether the entry applies in one of the chosen regions or countries.
    fn includes(&self, entry: &Entry) -> bool {
        if let Some(country) = &entry.country
            && !self.countries.contains(&normalised(country))
        {
            return false;
        }

        let is_nationwide = entry.regions.is_empty();
        if is_nationwide {
            return true;
        }

        // If the user has chosen only a country, as in `--region Switzerland`, a holiday in nearly all of it counts
        // too. The file writes such a holiday as "All except Ticino".
        let has_chosen_only_countries = self.regions.is_empty() && !self.countries.is_empty();
        if has_chosen_only_countries {
            let applies_in_nearly_all_regions = entry.excludes_regions;
            return applies_in_nearly_all_regions;
        }

        self.regions.iter().any(|region| region.has_holiday(entry))
    }

    /// Warns about dropped rows that may still apply in the chosen regions. For example, `--region BY` drops the rows
    /// of `BY (partly)`. `kept` and `dropped` are the rows that this selection includes and excludes.
    fn overlap_warning(&self, kept: &[Entry], dropped: &[Entry]) -> Option<String> {
        // The file's region codes help to recognise a label such as "außer HH", which is German for "all except HH".
        let region_codes = region_codes_in(kept.iter().chain(dropped));

        let descriptions = first_row_by_region_label(dropped)
            .into_iter()
            .filter(|(label, _)| is_foreign_all_except(label, &region_codes) || self.is_mentioned_in(label))
            .map(|(label, first_row)| format!("{label:?}, such as {}", first_row.summary()));

        with_list(
            "the rows of these regions were not imported, but may apply in yours; if so, add them to --region",
            descriptions,
        )
    }

    /// Whether a label lies within a chosen region, or has its name as a word.
    fn is_mentioned_in(&self, label: &str) -> bool {
        // Cutting the label bounds the number of its parents.
        let mut mentioned = with_enclosing_regions(&format!("{label:.80}"));
        mentioned.extend(label.split([' ', '(', ')']).map(normalised));

        // Compare only a chosen region's own name. The names of its enclosing regions would match its neighbours too.
        let mut chosen = self.regions.iter().filter_map(ChosenRegion::own_name);
        chosen.any(|name| mentioned.contains(name))
    }
}

/// The labels of these entries that are codes, such as `BY` or `AU-NSW`.
fn region_codes_in<'a>(entries: impl Iterator<Item = &'a Entry>) -> BTreeSet<&'a str> {
    entries.flat_map(region_labels).filter(|label| is_code(label)).collect()
}

/// Maps each region label to the first entry that applies there.
fn first_row_by_region_label(entries: &[Entry]) -> BTreeMap<&str, &Entry> {
    let mut first_rows = BTreeMap::new();
    // Skip rows such as "All except BY": they list the regions in which they do not apply.
    for entry in entries.iter().filter(|entry| !entry.excludes_regions) {
        for label in &entry.regions {
            first_rows.entry(label.as_str()).or_insert(entry);
        }
    }
    first_rows
}

/// Whether a label may mean "all regions except these" in another language, as "außer BY" does: it has one of the
/// file's region `codes` after its first word.
fn is_foreign_all_except(label: &str, codes: &BTreeSet<&str>) -> bool {
    // Codes are usually in capitals, so a label without lowercase letters is just a list, such as "BW BY".
    let has_words = label.contains(char::is_lowercase);
    has_words && label.split_whitespace().skip(1).any(|word| codes.contains(word))
}

/// Picks the `names` that are countries in the file, and normalises them.
fn countries_among(names: &[&str], entries: &[Entry]) -> BTreeSet<String> {
    let countries_in_file = countries_of(entries);
    names
        .iter()
        .copied()
        .map(normalised)
        .filter(|name| countries_in_file.contains(name))
        .collect()
}

fn countries_of<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> BTreeSet<String> {
    entries
        .into_iter()
        .filter_map(|entry| entry.country.as_deref())
        .map(normalised)
        .collect()
}

/// Each label with the number of entries that apply under it, the most frequent first.
fn labels_most_frequent_first(entries: &[Entry]) -> Vec<(&str, usize)> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for label in entries
        .iter()
        .filter(|entry| !entry.excludes_regions)
        .flat_map(region_labels)
    {
        *counts.entry(label).or_default() += 1;
    }

    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts
}

/// A label that `--region` has dropped, but that may mean "everywhere", such as "Alle Länder".
struct SuspectedNationwideLabel<'a> {
    label: &'a str,
    row_count: usize,
    has_strong_evidence: bool,
}

/// Warns if `--region` seems to have dropped the nationwide holidays, because the import took their label for a
/// region. Fails instead if the evidence is strong, unless the user has confirmed the import with `--as`.
fn check_nationwide_rows_kept(
    kept: &[Entry],
    dropped: &[Entry],
    flags: &ImportFlags,
    dates: &mut Dates,
) -> Result<(), String> {
    let Some(suspect) = find_nationwide_label(kept, dropped) else {
        return Ok(());
    };

    let label = suspect.label;
    let advice = format!(
        "--region leaves out {} of {label:?}: if that includes your region, add it to --region",
        counted(suspect.row_count as u64, "row")
    );
    let is_confirmed = flags.declared_content.is_some();
    if suspect.has_strong_evidence && !is_confirmed {
        return Err(format!("{advice}; if not, pass --as holidays"));
    }

    dates.warnings.push(advice);
    Ok(())
}

/// Looks for a region label that means "everywhere" in words that the import does not know, such as "Alle Länder".
/// `--region BY` would drop its rows, and so lose the nationwide holidays.
///
/// `kept` and `dropped` are the rows that `--region` selects and rejects.
fn find_nationwide_label<'a>(kept: &'a [Entry], dropped: &'a [Entry]) -> Option<SuspectedNationwideLabel<'a>> {
    // If a kept row has no region, the file marks its nationwide days in a way that the import understands.
    if kept.is_empty() || kept.iter().any(|entry| entry.regions.is_empty()) {
        return None;
    }

    // A label for "everywhere" would not be listed beside another region, nor would the user's region repeat its dates.
    // So a label with either trait is a real region.
    let real_regions = labels_of_real_regions(kept, dropped);
    // Nationwide holidays usually outnumber those of one region, so suspect the most frequent of the other labels.
    let (label, row_count) = labels_most_frequent_first(dropped)
        .into_iter()
        .find(|(label, _)| !real_regions.contains(label))?;

    // The user may already have chosen the nationwide label, as in `--region 'BY,Alle Länder'`. Assume so if one of the
    // kept labels is a better suspect, because it has more rows.
    let kept_label_row_count = row_count_of_likeliest_kept_nationwide_label(kept, &real_regions);
    if kept_label_row_count > row_count {
        return None;
    }

    // A file that never lists two regions in one row may hold unrelated markets, which have no nationwide days.
    let has_related_regions = kept.iter().chain(dropped).any(|entry| entry.regions.len() > 1);
    // The suspect must also have enough rows for a country's holidays, and more than the user's regions have.
    let has_many_rows = row_count >= NATIONWIDE_ROWS_MIN && row_count > kept.len();
    Some(SuspectedNationwideLabel {
        label,
        row_count,
        has_strong_evidence: has_related_regions && has_many_rows,
    })
}

/// Counts the rows of the most frequent `kept` label that may mean "everywhere", because it is not one of the
/// `real_regions`. Returns 0 if there is no such label.
fn row_count_of_likeliest_kept_nationwide_label(kept: &[Entry], real_regions: &BTreeSet<&str>) -> usize {
    let kept_labels = labels_most_frequent_first(kept);
    // A single kept label is the user's own region.
    if kept_labels.len() <= 1 {
        return 0;
    }

    let suspect = kept_labels
        .into_iter()
        .find(|(label, _)| !real_regions.contains(*label));
    suspect.map_or(0, |(_, row_count)| row_count)
}

/// The labels that evidently name real regions. A label for "everywhere" would never be listed beside another, and
/// its dates would not be repeated in the `kept` rows, which are those of the user's regions.
fn labels_of_real_regions<'a>(kept: &'a [Entry], dropped: &'a [Entry]) -> BTreeSet<&'a str> {
    let multi_region_rows = kept.iter().chain(dropped).filter(|entry| entry.regions.len() > 1);
    let kept_spans: BTreeSet<_> = kept.iter().flat_map(|entry| &entry.spans).collect();
    let same_date_rows = dropped
        .iter()
        .filter(|entry| entry.spans.iter().any(|span| kept_spans.contains(span)));

    multi_region_rows
        .chain(same_date_rows)
        .flat_map(region_labels)
        .collect()
}

/// Summarises the rows that `--region` has left out: their number, and the values of that flag that would select them.
/// Returns `None` if there are no such rows.
fn describe_dropped(dropped: &[Entry]) -> Option<String> {
    if dropped.is_empty() {
        return None;
    }

    let mut names: Vec<&str> = labels_most_frequent_first(dropped)
        .into_iter()
        .map(|(label, _)| label)
        .collect();
    // A row such as "All except TI" also applies in regions that the file never names, which `--region other` selects.
    if dropped.iter().any(|entry| entry.excludes_regions) {
        names.insert(0, UNLISTED_REGION);
    }

    Some(format!(
        "rows of other regions: {} ({})",
        dropped.len(),
        join_truncated(&names)
    ))
}
