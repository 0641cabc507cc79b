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

/// Removes the entries that do not apply in the regions of `--region`, and reports them in `dates`. Fails if the file
/// needs that flag and it is missing.
pub(super) fn select(entries: &mut Vec<Entry>, flags: &ImportFlags, dates: &mut Dates) -> Result<(), String> {
    // A file about a single country must not make the user choose that country with `--region`.
    forget_single_country(entries);

    if let Some(wanted) = &flags.region {
        let selection = Selection::new(wanted, entries)?;
        let (kept, dropped): (Vec<_>, Vec<_>) = std::mem::take(entries)
            .into_iter()
            .partition(|entry| selection.includes(entry));

        // A dropped "region" may really mean "everywhere", in words that the import does not know.
        check_nationwide_rows_kept(&kept, &dropped, flags, dates)?;
        dates.warnings.extend(selection.overlap_warning(&kept, &dropped));
        dates.skipped.extend(describe_dropped(&dropped));
        *entries = kept;
    } else if let Some(entry) = first_regional(entries) {
        return Err(region_question(
            &format!("{} applies only in some regions", entry.summary()),
            entries,
        ));
    }

    // A regional holiday that is left applies to the user, unless it does not say which regions it is for.
    for entry in entries
        .iter_mut()
        .filter(|entry| entry.day_type == Some(DayType::RegionalHoliday))
    {
        if region_labels(entry).next().is_some() {
            entry.day_type = Some(DayType::DayOff);
            // If any row is explicitly typed as a day off, a later check asks the user about all rows without a type.
            // The label "regional" says nothing about those rows, so it must not cause that question.
            entry.has_explicit_type = false;
        } else if flags.region.as_deref() != Some(NO_REGION) {
            entry.mark_unclear(&entry.kind_label.clone().unwrap_or_else(|| "regional".to_owned()));
        }
    }

    Ok(())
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
        return format!("{reason}, nor any other: omit --region, or pass --column HEADING=region");
    }

    let mut choices: Vec<&str> = all_labels.into_iter().collect();

    // Only the start of a long list is shown, so put a region such as `BY` before its parts `BY-AU` and `BY (partly)`.
    choices.sort_by_key(|label| label.matches(['-', '(']).count());
    if entries.iter().any(|entry| entry.excludes_regions) {
        choices.insert(0, "other (for a region that the file does not name)");
    }
    if has_nationwide_rows(entries) {
        choices.insert(0, NO_REGION);
    }

    format!("{reason}: pass --region with one or more of {}", join(&choices))
}

fn join(region_labels: &[&str]) -> String {
    let listed = region_labels[..region_labels.len().min(LISTED_MAX)].join(", ");
    let rest = if region_labels.len() > LISTED_MAX { ", ..." } else { "" };

    format!("{}{rest}", escaped(&listed))
}

/// Whether `text` has the form of an ISO 3166 code, such as `BY` or `AU-NSW`.
fn is_code(text: &str) -> bool {
    text.split('-')
        .all(|part| (1..=3).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}

/// The normalised names of the regions in a label: the label itself, and the members of a list such as `BW/BY`.
fn members(label: &str) -> Vec<String> {
    let mut members = vec![normalised(label)];
    for part in label
        .split(['/', '&', '+', '、', '，', '；', '\n'])
        .flat_map(|part| part.split(" and "))
    {
        // Spaces separate codes, as in "BW BY", but not the words of a name such as "New York".
        if part.split_whitespace().all(is_code) && !part.contains(char::is_lowercase) {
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

/// The places that `--region` chooses, by their normalised names.
struct Selection {
    /// Each chosen region, together with the regions that contain it.
    regions: Vec<BTreeSet<String>>,
    /// The chosen countries, and those of the chosen regions. Empty if the file has only one country.
    countries: BTreeSet<String>,
}

impl Selection {
    /// Resolves the comma-separated names of `--region` against the regions and countries in the file.
    ///
    /// Choosing a region also chooses its country, so `BY` selects Bavaria and Germany. Two values are special: `none`
    /// selects no region, and `other` stands for one that only rows such as "All except TI" include.
    fn new(wanted: &str, entries: &[Entry]) -> Result<Self, String> {
        let names: Vec<&str> = wanted
            .split(',')
            .map(str::trim)
            .filter(|name| *name != NO_REGION)
            .collect();

        // Start with the countries that the user has named. The loop adds those of the named regions.
        let mut countries = countries_of(entries);
        countries.retain(|country| names.iter().any(|name| normalised(name) == *country));

        let mut regions = Vec::new();
        for name in names {
            let only_this_name = BTreeSet::from([normalised(name)]);
            let is_country = only_this_name.is_subset(&countries);
            let mut region_rows: Vec<&Entry> = entries
                .iter()
                .filter(|entry| lists_any_region(entry, &only_this_name))
                .collect();
            if name == UNLISTED_REGION {
                region_rows.extend(entries.iter().filter(|entry| entry.excludes_regions));
            }

            if !region_rows.is_empty() {
                // A town such as `BY-AU` also has the holidays of its state, `BY`.
                regions.push(with_enclosing_regions(name));
            } else if !is_country {
                return Err(region_question(&format!("the file has no region {name:?}"), entries));
            }

            // Unless the user has named the country, infer it from the rows of the region.
            let region_countries = countries_of(region_rows);
            let is_country_chosen = !region_countries.is_disjoint(&countries);
            if is_country || is_country_chosen {
                continue;
            }
            if region_countries.len() > 1 {
                return Err(format!(
                    "several countries have a region {name:?}: pass --region COUNTRY,REGION"
                ));
            }
            countries.extend(region_countries);
        }

        Ok(Self { regions, countries })
    }

    /// Whether the entry applies in one of the chosen regions or countries.
    fn includes(&self, entry: &Entry) -> bool {
        if let Some(country) = &entry.country
            && !self.countries.contains(&normalised(country))
        {
            return false;
        }
        if entry.regions.is_empty() {
            return true;
        }
        if self.regions.is_empty() {
            // Without a chosen region, only rows such as "All except TI" apply, and only if a country was chosen.
            return entry.excludes_regions && !self.countries.is_empty();
        }

        self.regions.iter().any(|region| {
            let is_listed = lists_any_region(entry, region);
            if entry.excludes_regions { !is_listed } else { is_listed }
        })
    }

    /// Warns about dropped rows whose region may overlap one in this selection, such as `BY (partly)` for `--region
    /// BY`.
    fn overlap_warning(&self, kept: &[Entry], dropped: &[Entry]) -> Option<String> {
        let codes: BTreeSet<&str> = kept
            .iter()
            .chain(dropped)
            .flat_map(region_labels)
            .filter(|label| is_code(label))
            .collect();

        let mut examples = BTreeMap::new();
        // Skip rows such as "All except BY": they name the regions in which they do not apply.
        for entry in dropped.iter().filter(|entry| !entry.excludes_regions) {
            for label in &entry.regions {
                // Words before a code, as in "außer BY" (except BY), may mean all the other regions. Codes are usually
                // in capitals, so lowercase letters tell such a phrase from a list such as "BW BY".
                let has_words = label.contains(char::is_lowercase);
                let may_exclude = has_words && label.split_whitespace().skip(1).any(|word| codes.contains(word));
                if may_exclude || self.is_mentioned_in(label) {
                    examples
                        .entry(label)
                        .or_insert_with(|| format!("{label:?}, such as {}", entry.summary()));
                }
            }
        }

        with_list(
            "the rows of these regions were not imported, but may apply in yours; if so, add them to --region",
            examples.into_values(),
        )
    }

    /// Whether a label lies within a chosen region, or has its name as a word.
    fn is_mentioned_in(&self, label: &str) -> bool {
        // Cutting the label bounds the number of its parents.
        let mut mentioned = with_enclosing_regions(&format!("{label:.80}"));
        mentioned.extend(label.split([' ', '(', ')']).map(normalised));

        // The longest name is the chosen region itself. Its parents would also match its neighbours.
        let mut chosen = self
            .regions
            .iter()
            .filter_map(|names| names.iter().max_by_key(|name| name.len()));
        chosen.any(|name| mentioned.contains(name))
    }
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

/// Looks for a dropped region label that means "everywhere" in words that the import does not know, such as "Alle
/// Länder". `kept` and `dropped` are the rows that `--region` selects and rejects.
fn find_nationwide_label<'a>(kept: &'a [Entry], dropped: &'a [Entry]) -> Option<SuspectedNationwideLabel<'a>> {
    // If a kept row has no region, the file marks its nationwide days in a way that the import understands.
    if kept.is_empty() || kept.iter().any(|entry| entry.regions.is_empty()) {
        return None;
    }

    // A label is a real region if a row lists it beside another, or if a dropped row of it repeats a kept date. Of the
    // remaining labels, suspect the one with the most dropped rows.
    let real_regions = evident_regions(kept, dropped);
    let (label, row_count) = labels_most_frequent_first(dropped)
        .into_iter()
        .find(|(label, _)| !real_regions.contains(label))?;

    // The user may have selected the nationwide label already, as in `--region 'BY,Alle Länder'`. Assume so if the kept
    // rows have several labels, and one that may be nationwide has more rows than the suspect.
    let kept_counts = labels_most_frequent_first(kept);
    let is_nationwide_label_chosen = kept_counts.len() > 1
        && kept_counts
            .iter()
            .any(|(chosen, count)| *count > row_count && !real_regions.contains(chosen));
    if is_nationwide_label_chosen {
        return None;
    }

    // A file that never lists two regions in one row may hold unrelated markets, which have no nationwide days.
    let has_related_regions = kept.iter().chain(dropped).any(|entry| entry.regions.len() > 1);
    Some(SuspectedNationwideLabel {
        label,
        row_count,
        has_strong_evidence: has_related_regions && row_count >= NATIONWIDE_ROWS_MIN && row_count > kept.len(),
    })
}

/// The labels that evidently name real regions. A label for "everywhere" would never be listed beside another, and
/// its dates would not be repeated in the `kept` rows, which are those of the user's regions.
fn evident_regions<'a>(kept: &'a [Entry], dropped: &'a [Entry]) -> BTreeSet<&'a str> {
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

    Some(format!("rows of other regions: {} ({})", dropped.len(), join(&names)))
}
