//! Detects whether a calendar file mixes kinds of days. If neither the file nor a flag explains them, the
//! import fails with an error that says which flag to pass. No I/O.
//!
//! The detection works in any language: a text that several differently named rows share, and that other rows lack, is
//! taken to be a category.

use std::collections::{BTreeMap, BTreeSet};

use jiff::civil::Weekday;

use crate::calendar::entry::{Entry, Field, ImportFlags, assigned};
use crate::calendar::words::{self, Mark, NEUTRAL};
use xcron_types::text::{counted, escaped};

/// Maximum number of kinds listed in one error message.
const LISTED_MAX: usize = 60;

/// Finds the fields whose unrecognised values seem to divide the rows into categories, such as a type column in an
/// unknown language.
fn category_fields(entries: &[Entry]) -> BTreeSet<Field> {
    let mut rows_by_value = BTreeMap::<_, Vec<&Entry>>::new();
    let mut filled_cells = BTreeMap::<_, usize>::new();
    for entry in entries {
        for (field, text) in entry.unread.iter().filter(|(_, text)| is_significant(text)) {
            rows_by_value.entry((field, text)).or_default().push(entry);
            *filled_cells.entry(field).or_default() += 1;
        }
    }

    let mut fields = BTreeSet::new();
    for ((field, _), rows) in rows_by_value {
        // A value that every row has divides nothing.
        if rows.len() >= entries.len() {
            continue;
        }

        // Ignore digits, so that "Spring Festival, day 1" and "Spring Festival, day 2" count as one name.
        let distinct_names: BTreeSet<_> = rows
            .iter()
            .map(|row| row.names.concat().replace(char::is_numeric, ""))
            .collect();
        // A value is a category if differently named rows share it, or if its column is only partly filled. Free text
        // needs more evidence, and matters only if the kind of day of some row is still unknown.
        let is_category = match field {
            Field::Column(_) => distinct_names.len() >= 2 || filled_cells[field] < entries.len(),
            Field::Prose(_) => distinct_names.len() >= 3 && rows.iter().any(|row| row.mark.is_none()),
        };
        if is_category {
            fields.insert(field.clone());
        }
    }
    fields
}

/// Whether an unrecognised text could say something about the kind of day.
fn is_significant(text: &str) -> bool {
    !text.is_empty() && !words::is_in(NEUTRAL, text)
}

/// Flags as ambiguous the entries that differ from the others in a way that the import does not understand.
pub(super) fn find_unclear(entries: &mut [Entry], weekend: &[Weekday]) {
    let conventions = FileConventions::of(entries, weekend);
    for entry in entries {
        if let Some(kind) = conventions.unclear_kind(entry, weekend) {
            entry.mark_unclear(&kind);
        }
    }
}

/// How a file as a whole describes its days. A single row is judged against this.
#[expect(clippy::struct_excessive_bools, reason = "they are independent observations")]
struct FileConventions {
    /// Whether some rows are explicitly typed as holidays, so that the others may not be.
    marks_holidays: bool,
    /// Whether some typed holidays are not bank holidays, so that a bank holiday may be something less.
    has_public_holidays: bool,
    has_mixed_kinds: bool,
    /// Whether a row that says "not a holiday" is a workday. Otherwise it may be an observance.
    denial_means_work: bool,
    category_fields: BTreeSet<Field>,
    weekend_names: BTreeSet<Vec<String>>,
}

impl FileConventions {
    /// Observes how the file as a whole labels its days, so that rows that deviate can be found.
    fn of(entries: &[Entry], weekend: &[Weekday]) -> Self {
        let is_typed_holiday = |entry: &Entry| entry.is_typed && entry.mark == Some(Mark::Off);
        // These rows have "no" in a holiday column. They are workdays if all fall on weekends, or if the file lists
        // every day.
        let mut non_holidays = entries.iter().filter(|entry| denies_holiday(entry));
        let all_on_weekends = non_holidays.all(|entry| starts_on_weekend(entry, weekend));

        Self {
            marks_holidays: entries.iter().any(is_typed_holiday),
            has_public_holidays: entries
                .iter()
                .any(|entry| is_typed_holiday(entry) && !is_bank_holiday(entry)),
            has_mixed_kinds: entries.iter().any(|entry| entry.kind != entries[0].kind),
            denial_means_work: all_on_weekends || lists_every_day(entries),
            category_fields: category_fields(entries),
            weekend_names: weekend_names(entries, weekend),
        }
    }

    /// The label by which `--kind` can refer to an ambiguous entry. `None` if the entry is clear.
    ///
    /// `entry.kind` is the file's own word for the day, and `entry.mark` is its meaning, if that was recognised.
    fn unclear_kind(&self, entry: &Entry, weekend: &[Weekday]) -> Option<String> {
        if let Some(kind) = &entry.kind {
            let is_unknown = entry.mark.is_none() && self.has_mixed_kinds;
            let may_be_for_banks_only = self.has_public_holidays && is_bank_holiday(entry);
            let may_be_observance = denies_holiday(entry) && !self.denial_means_work;
            if is_unknown || may_be_for_banks_only || may_be_observance {
                return Some(kind.clone());
            }
        }

        if let Some(text) = self.suspicious_text(entry, weekend) {
            return Some(text);
        }

        if entry.mark.is_some() {
            None
        } else if self.weekend_names.contains(&entry.names) {
            // A name that recurs only on weekends may mean "working Saturday".
            Some(entry.names.join(" "))
        } else if self.marks_holidays || !self.category_fields.is_empty() {
            // The file labels other rows, so one without a label may not be a holiday.
            Some("unmarked".to_owned())
        } else {
            None
        }
    }

    /// Finds an unrecognised text that puts the entry in a category, or suggests that it is not a full day off.
    fn suspicious_text(&self, entry: &Entry, weekend: &[Weekday]) -> Option<String> {
        let is_weekend = starts_on_weekend(entry, weekend);
        for (field, text) in &entry.unread {
            // A column can cast doubt on a stated holiday, whereas prose matters only in an unmarked row.
            let is_relevant = match entry.mark {
                None => true,
                Some(Mark::Off) => matches!(field, Field::Column(_)),
                Some(_) => false,
            };
            if !is_relevant || !is_significant(text) {
                continue;
            }

            // Look for suspicious words only in short texts. Long ones describe customs and mention other days, as do
            // texts with a number or with 调休 ("swapped day off").
            let may_mean_work = is_weekend && !text.contains(char::is_numeric) && !text.contains("调休");
            let is_doubtful = text.len() <= 40 && words::is_doubtful(text, may_mean_work);
            if is_doubtful || self.category_fields.contains(field) {
                return Some(match field {
                    Field::Column(heading) => format!("{heading}: {text}"),
                    Field::Prose(_) => text.clone(),
                });
            }
        }
        None
    }
}

fn starts_on_weekend(entry: &Entry, weekend: &[Weekday]) -> bool {
    entry
        .spans
        .iter()
        .all(|(first, _)| weekend.contains(&first.0.weekday()))
}

fn is_bank_holiday(entry: &Entry) -> bool {
    words::is_in("bank bankholiday", entry.kind.as_deref().unwrap_or_default())
}

fn denies_holiday(entry: &Entry) -> bool {
    entry.kind.as_deref() == Some(words::NO_HOLIDAY)
}

/// Whether consecutive rows are never more than a weekend apart.
fn lists_every_day(entries: &[Entry]) -> bool {
    entries
        .windows(2)
        .all(|pair| match (&pair[0].spans[..], &pair[1].spans[..]) {
            ([(date, _)], [(next, _)]) => (next.0 - date.0).get_days().abs() <= 3,
            _ => false,
        })
}

/// Finds the row names that occur only on weekends, and in several months of one year. Such a name may mean "working
/// Saturday" in an unknown language, so its rows must not be assumed to be holidays.
fn weekend_names(entries: &[Entry], weekend: &[Weekday]) -> BTreeSet<Vec<String>> {
    let mut dates_by_name = BTreeMap::<_, Vec<_>>::new();
    for entry in entries.iter().filter(|entry| !entry.names.is_empty()) {
        let starts = entry.spans.iter().map(|(first, _)| first.0);
        dates_by_name.entry(&entry.names).or_default().extend(starts);
    }

    dates_by_name.retain(|_, dates| {
        let only_on_weekends = dates.iter().all(|date| weekend.contains(&date.weekday()));
        let recurs_within_year = dates
            .windows(2)
            .any(|pair| pair[0].year() == pair[1].year() && pair[0].month() != pair[1].month());
        only_on_weekends && recurs_within_year
    });
    dates_by_name.into_keys().cloned().collect()
}

/// Applies `--kind` and `--as` to the entries. Fails with a list of the kinds of rows that are still ambiguous.
pub(super) fn settle(entries: &mut [Entry], flags: &ImportFlags) -> Result<(), String> {
    let mut unclear = BTreeMap::new();
    let mut known_labels = BTreeSet::from(["*".to_owned()]);

    for entry in entries {
        // `--kind` can refer to a row by its name, by its kind, or by the wildcard for unclear rows.
        let mut labels: Vec<&str> = entry.names.iter().chain(&entry.kind).map(String::as_str).collect();
        if entry.is_unclear {
            labels.push("*");
        }
        known_labels.extend(labels.iter().map(|label| label.trim().to_lowercase()));

        if let Some(mark) = labels.iter().find_map(|label| assigned(&flags.kinds, label)) {
            entry.mark = Some(mark);
            entry.assigned = Some(mark);
        } else if entry.is_unclear && flags.meaning.is_none() {
            let kind = entry.kind.clone().unwrap_or_default();
            let rows = unclear.entry(kind).or_insert_with(|| UnclearRows {
                count: 0,
                example: entry.summary(),
            });
            rows.count += 1;
        }
    }

    if !unclear.is_empty() {
        return Err(kind_question(&unclear));
    }
    if let Some((kind, _)) = flags.kinds.iter().find(|(kind, _)| !known_labels.contains(kind)) {
        return Err(format!("--kind: no row has the kind or name {kind:?}"));
    }
    Ok(())
}

/// The ambiguous rows of one kind.
struct UnclearRows {
    count: u64,
    example: String,
}

/// Builds the error that lists the ambiguous kinds of rows, and asks for `--kind`.
fn kind_question(unclear: &BTreeMap<String, UnclearRows>) -> String {
    let mut lines = Vec::new();
    for (kind, rows) in unclear.iter().take(LISTED_MAX) {
        let count = counted(rows.count, "row");
        lines.push(format!(
            "    \"{}\": {count}, such as {}\n",
            escaped(kind),
            rows.example
        ));
    }

    format!(
        "it is unclear whether these kinds of rows are days off:\n{}  Pass --kind KIND=holiday, KIND=workday or KIND=skip for each; the kind * stands for all the rest.\n  \
         If a whole column is not understood, pass --column HEADING=region or HEADING=ignore instead.",
        lines.concat()
    )
}
