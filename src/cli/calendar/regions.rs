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
use crate::calendar::words::{Mark, normal};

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
    forget_single_country(entries);

    if let Some(wanted) = &flags.region {
        let selection = Selection::new(wanted, entries)?;
        let (kept, dropped): (Vec<_>, Vec<_>) = std::mem::take(entries)
            .into_iter()
            .partition(|entry| selection.includes(entry));

        report_nationwide_label(&kept, &dropped, flags, dates)?;
        dates.warnings.extend(selection.related_labels(&kept, &dropped));
        dates.skipped.extend(describe_dropped(&dropped));
        *entries = kept;
    } else if let Some(entry) = first_regional(entries) {
        return Err(region_question(
            &format!("{} applies only in some regions", entry.summary()),
            entries,
        ));
    }

    // A regional holiday that is left applies to the user, unless it does not say which regions it is for.
    for entry in entries.iter_mut().filter(|entry| entry.mark == Some(Mark::Regional)) {
        if labels(entry).next().is_some() {
            entry.mark = Some(Mark::Off);
            entry.is_typed = false;
        } else if flags.region.as_deref() != Some(NO_REGION) {
            entry.mark_unclear(&entry.kind.clone().unwrap_or_else(|| "regional".to_owned()));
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
fn labels(entry: &Entry) -> impl Iterator<Item = &str> {
    let country = if entry.regions.is_empty() {
        entry.country.as_ref()
    } else {
        None
    };

    entry.regions.iter().chain(country).map(String::as_str)
}

/// Finds an entry that does not apply wherever the others do.
fn first_regional(entries: &[Entry]) -> Option<&Entry> {
    let all: BTreeSet<&str> = entries.iter().flat_map(labels).collect();
    let has_common_days = has_common_days(entries);

    entries
        .iter()
        .filter(|entry| entry.mark != Some(Mark::Ordinary))
        .find(|entry| {
            let count = labels(entry).count();
            count > 0 && (has_common_days || entry.excludes_regions || count < all.len())
        })
}

fn has_common_days(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| labels(entry).next().is_none())
}

/// Builds the error that lists the possible values of `--region`.
fn region_question(reason: &str, entries: &[Entry]) -> String {
    let all_labels: BTreeSet<&str> = entries.iter().flat_map(labels).collect();
    if all_labels.is_empty() {
        return format!("{reason}, nor any other: omit --region, or pass --column HEADING=region");
    }

    let mut choices: Vec<&str> = all_labels.into_iter().collect();

    // The list may be cut, so cantons come before their towns.
    choices.sort_by_key(|label| label.matches(['-', '(']).count());
    if entries.iter().any(|entry| entry.excludes_regions) {
        choices.insert(0, "other (for a region that the file does not name)");
    }
    if has_common_days(entries) {
        choices.insert(0, NO_REGION);
    }

    format!("{reason}: pass --region with one or more of {}", join(&choices))
}

fn join(labels: &[&str]) -> String {
    let listed = labels[..labels.len().min(LISTED_MAX)].join(", ");
    let rest = if labels.len() > LISTED_MAX { ", ..." } else { "" };

    format!("{}{rest}", escaped(&listed))
}

/// Whether `text` has the form of an ISO 3166 code, such as `BY` or `AU-NSW`.
fn is_code(text: &str) -> bool {
    text.split('-')
        .all(|part| (1..=3).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}

/// The normalised names of the regions in a label: the label itself, and the members of a list such as `BW/BY`.
fn members(label: &str) -> Vec<String> {
    let mut members = vec![normal(label)];
    for part in label
        .split(['/', '&', '+', '、', '，', '；', '\n'])
        .flat_map(|part| part.split(" and "))
    {
        // Spaces separate codes, as in "BW BY", but not the words of a name such as "New York".
        if part.split_whitespace().all(is_code) && !part.contains(char::is_lowercase) {
            members.extend(part.split_whitespace().map(normal));
        } else {
            members.push(normal(part));
        }
    }

    members
}

/// The normalised names of a region and of those that contain it: `BY` contains `BY-AU` and `BY (partly)`.
fn with_parents(region: &str) -> BTreeSet<String> {
    let unqualified = region.split_once('(').map_or(region, |(before, _)| before).trim();
    let prefixes = unqualified.match_indices('-').map(|(at, _)| &unqualified[..at]);

    // Only codes nest at a hyphen: Sachsen does not contain Sachsen-Anhalt.
    prefixes
        .filter(|prefix| is_code(prefix))
        .chain([region, unqualified])
        .map(normal)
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
        countries.retain(|country| names.iter().any(|name| normal(name) == *country));

        let mut regions = Vec::new();
        for name in names {
            let only_this_name = BTreeSet::from([normal(name)]);
            let is_country = only_this_name.is_subset(&countries);
            let mut region_rows: Vec<&Entry> = entries
                .iter()
                .filter(|entry| lists_any_region(entry, &only_this_name))
                .collect();
            if name == UNLISTED_REGION {
                region_rows.extend(entries.iter().filter(|entry| entry.excludes_regions));
            }

            if !region_rows.is_empty() {
                regions.push(with_parents(name));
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
            && !self.countries.contains(&normal(country))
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

    /// Warns about the labels of dropped rows that may overlap a chosen region, such as `BY (partly)` for `BY`.
    fn related_labels(&self, kept: &[Entry], dropped: &[Entry]) -> Option<String> {
        let codes: BTreeSet<&str> = kept
            .iter()
            .chain(dropped)
            .flat_map(labels)
            .filter(|label| is_code(label))
            .collect();

        let mut examples = BTreeMap::new();
        for entry in dropped.iter().filter(|entry| !entry.excludes_regions) {
            for label in &entry.regions {
                // Words before a code, as in "außer BY", may mean all the other regions.
                let may_exclude = label.contains(char::is_lowercase)
                    && label.split_whitespace().skip(1).any(|word| codes.contains(word));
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
        let mut mentioned = with_parents(&format!("{label:.80}"));
        mentioned.extend(label.split([' ', '(', ')']).map(normal));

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
        .map(normal)
        .collect()
}

/// Each label with the number of entries that apply under it, the most frequent first.
fn count_labels(entries: &[Entry]) -> Vec<(&str, usize)> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for label in entries.iter().filter(|entry| !entry.excludes_regions).flat_map(labels) {
        *counts.entry(label).or_default() += 1;
    }

    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts
}

/// Looks for a dropped label that means "everywhere" in words that the import does not know, such as "Alle Länder".
///
/// Unlike a real region, such a label is never listed beside another, and shares no date with the chosen regions.
///
/// `kept` and `dropped` are the rows that `--region` selects and rejects. A likely label is an error unless `--as` is
/// given. Any other becomes a warning in `dates`.
fn report_nationwide_label(
    kept: &[Entry],
    dropped: &[Entry],
    flags: &ImportFlags,
    dates: &mut Dates,
) -> Result<(), String> {
    // If a kept row has no region, the file marks its nationwide days in a way that the import understands.
    if kept.is_empty() || kept.iter().any(|entry| entry.regions.is_empty()) {
        return Ok(());
    }

    let multi_region_rows: Vec<&Entry> = kept
        .iter()
        .chain(dropped)
        .filter(|entry| entry.regions.len() > 1)
        .collect();
    let kept_spans: BTreeSet<_> = kept.iter().flat_map(|entry| &entry.spans).collect();
    let same_date_rows = dropped
        .iter()
        .filter(|entry| entry.spans.iter().any(|span| kept_spans.contains(span)));
    let real_regions: BTreeSet<&str> = multi_region_rows
        .iter()
        .copied()
        .chain(same_date_rows)
        .flat_map(labels)
        .collect();

    let dropped_counts = count_labels(dropped);
    let Some(&(label, row_count)) = dropped_counts.iter().find(|(label, _)| !real_regions.contains(label)) else {
        return Ok(());
    };

    // A chosen label that looks nationwide too, and has more rows, is the likelier one.
    let kept_counts = count_labels(kept);
    let has_likelier_label = kept_counts.len() > 1
        && kept_counts
            .iter()
            .any(|(chosen, count)| *count > row_count && !real_regions.contains(chosen));
    if has_likelier_label {
        return Ok(());
    }

    // Two unrelated markets may share no date either, so only a file that lists regions together is refused.
    let advice = format!(
        "--region leaves out {} of {label:?}: if that includes your region, add it to --region",
        counted(row_count as u64, "row")
    );
    let is_likely = !multi_region_rows.is_empty() && row_count >= NATIONWIDE_ROWS_MIN && row_count > kept.len();
    if is_likely && flags.meaning.is_none() {
        return Err(format!("{advice}; if not, pass --as holidays"));
    }

    dates.warnings.push(advice);
    Ok(())
}

fn describe_dropped(dropped: &[Entry]) -> Option<String> {
    if dropped.is_empty() {
        return None;
    }

    let mut names: Vec<&str> = count_labels(dropped).into_iter().map(|(label, _)| label).collect();
    if dropped.iter().any(|entry| entry.excludes_regions) {
        names.insert(0, UNLISTED_REGION);
    }

    Some(format!("rows of other regions: {} ({})", dropped.len(), join(&names)))
}
