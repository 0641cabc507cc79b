//! Detects whether a calendar file mixes kinds of days. If neither the file nor a flag explains them, the
//! import fails with an error that says which flag to pass. No I/O.
//!
//! The detection works in any language: a text that several differently named rows share, and that other rows lack, is
//! taken to be a category.

use std::collections::{BTreeMap, BTreeSet};

use jiff::civil::Weekday;

use crate::calendar::entry::{Entry, Field, ImportFlags, user_choice_for};
use crate::calendar::words::{self, DayType, NEUTRAL};
use xcron_types::text::{counted, escaped};

/// Maximum number of kinds listed in one error message.
const LISTED_MAX: usize = 60;
/// The wildcard with which `--kind` refers to all unclear rows that no other `--kind` decides.
const ALL_UNCLEAR_ROWS: &str = "*";

/// Finds the fields whose unrecognised values seem to divide the rows into categories, such as a type column in an
/// unknown language.
fn suspected_type_fields(entries: &[Entry]) -> BTreeSet<Field> {
    let mut rows_by_field_and_text = BTreeMap::<(&Field, &String), Vec<&Entry>>::new();
    let mut filled_cells = BTreeMap::<&Field, usize>::new();
    for entry in entries {
        for (field, text) in &entry.unrecognised_texts {
            if may_describe_day_type(text) {
                rows_by_field_and_text.entry((field, text)).or_default().push(entry);
                *filled_cells.entry(field).or_default() += 1;
            }
        }
    }

    let mut fields = BTreeSet::new();
    for ((field, _), rows) in rows_by_field_and_text {
        // A text that every row has does not divide the rows.
        let is_in_every_row = rows.len() >= entries.len();
        let is_partly_filled = filled_cells[field] < entries.len();
        if !is_in_every_row && looks_like_category(field, &rows, is_partly_filled) {
            fields.insert(field.clone());
        }
    }
    fields
}

/// Whether a text that all these `rows` have in `field` seems to name a category of days, rather than one holiday.
/// `is_partly_filled` says whether some rows of the file have no text in that field.
fn looks_like_category(field: &Field, rows: &[&Entry], is_partly_filled: bool) -> bool {
    // Ignore digits, so that "Spring Festival, day 1" and "Spring Festival, day 2" count as one holiday.
    let holiday_names: BTreeSet<_> = rows
        .iter()
        .map(|row| row.names.concat().replace(char::is_numeric, ""))
        .collect();

    match field {
        // Different holidays share the text, or the column singles out some rows.
        Field::Column(_) => holiday_names.len() >= 2 || is_partly_filled,
        // Free text is weaker evidence, and matters only if the type of one of the rows is still unknown.
        Field::Prose(_) => holiday_names.len() >= 3 && rows.iter().any(|row| row.day_type.is_none()),
    }
}

/// Whether an unrecognised text could say something about the kind of day.
fn may_describe_day_type(text: &str) -> bool {
    !text.is_empty() && !words::is_in(NEUTRAL, text)
}

/// Flags as ambiguous the entries that differ from the others in a way that the import does not understand.
pub(super) fn mark_unclear_entries(entries: &mut [Entry], weekend: &[Weekday]) {
    let conventions = FileConventions::of(entries, weekend);
    for entry in entries {
        if let Some(kind) = conventions.label_if_ambiguous(entry, weekend) {
            entry.mark_unclear(&kind);
        }
    }
}

/// How a file as a whole describes its days. A single row is judged against this.
#[expect(clippy::struct_excessive_bools, reason = "they are independent observations")]
struct FileConventions {
    /// Whether some rows are explicitly typed as holidays, so that the others may not be.
    has_explicit_holidays: bool,
    /// Whether some typed holidays are not bank holidays, so that a bank holiday may be something less.
    has_non_bank_holidays: bool,
    has_different_labels: bool,
    /// Whether a row that says "not a holiday" is a workday. Otherwise it may be an observance.
    non_holidays_are_workdays: bool,
    suspected_type_fields: BTreeSet<Field>,
    weekend_only_names: BTreeSet<Vec<String>>,
}

impl FileConventions {
    /// Observes how the file as a whole labels its days, so that rows that deviate can be found.
    fn of(entries: &[Entry], weekend: &[Weekday]) -> Self {
        Self {
            has_explicit_holidays: entries.iter().any(is_explicit_holiday),
            has_non_bank_holidays: entries.iter().any(is_explicit_non_bank_holiday),
            has_different_labels: entries.iter().any(|entry| entry.kind_label != entries[0].kind_label),
            non_holidays_are_workdays: non_holidays_are_workdays(entries, weekend),
            suspected_type_fields: suspected_type_fields(entries),
            weekend_only_names: weekend_only_names(entries, weekend),
        }
    }

    /// Returns `None` if it is clear whether the entry is a day off. Otherwise, returns the label under which the user
    /// is asked to decide that, as in `--kind LABEL=holiday`.
    fn label_if_ambiguous(&self, entry: &Entry, weekend: &[Weekday]) -> Option<String> {
        if let Some(label) = &entry.kind_label
            && self.has_ambiguous_label(entry)
        {
            return Some(label.clone());
        }
        if let Some(text) = self.find_ambiguous_text(entry, weekend) {
            return Some(text);
        }
        if entry.day_type.is_none() {
            return self.label_if_untyped_row_is_ambiguous(entry);
        }
        None
    }

    /// A row that does not state its type is normally a holiday. If the rest of the file casts doubt on that, returns
    /// the label under which the user is asked about the row.
    fn label_if_untyped_row_is_ambiguous(&self, entry: &Entry) -> Option<String> {
        // A name that recurs only on weekends may mean "working Saturday".
        if self.weekend_only_names.contains(&entry.names) {
            return Some(entry.names.join(" "));
        }

        // If other rows state their type, the lack of one may mean that this day is no holiday.
        let other_rows_have_types = self.has_explicit_holidays || !self.suspected_type_fields.is_empty();
        if other_rows_have_types {
            return Some("unmarked".to_owned());
        }
        None
    }

    /// Whether the file's own word for this kind of day, such as "Bank holiday", leaves open how to import the entry.
    fn has_ambiguous_label(&self, entry: &Entry) -> bool {
        // An unknown label is harmless if every row has the same one.
        let is_unknown = entry.day_type.is_none() && self.has_different_labels;
        // In a file that has both public holidays and bank holidays, the latter may close only the banks.
        let may_be_for_banks_only = self.has_non_bank_holidays && is_bank_holiday(entry);
        // "Holiday: no" may stand for an extra workday, or for a mere observance such as Mother's Day.
        let may_be_observance = says_not_a_holiday(entry) && !self.non_holidays_are_workdays;

        is_unknown || may_be_for_banks_only || may_be_observance
    }

    /// Finds a text of the entry that the import does not understand, but that may mean that it is not a full day off.
    ///
    /// The text either has a word such as "half day", or is in a field that seems to give each row's type. For example,
    /// if a column has "A" in some rows and "B" in others, perhaps only one of them means a holiday.
    fn find_ambiguous_text(&self, entry: &Entry, weekend: &[Weekday]) -> Option<String> {
        let is_weekend = starts_on_weekend(entry, weekend);
        for (field, text) in &entry.unrecognised_texts {
            if !can_cast_doubt(field, entry.day_type) || !may_describe_day_type(text) {
                continue;
            }

            if suggests_no_full_day_off(text, is_weekend) || self.suspected_type_fields.contains(field) {
                return Some(match field {
                    Field::Column(heading) => format!("{heading}: {text}"),
                    Field::Prose(_) => text.clone(),
                });
            }
        }
        None
    }
}

/// Whether an unrecognised text in `field` can make a row of this `day_type` ambiguous.
fn can_cast_doubt(field: &Field, day_type: Option<DayType>) -> bool {
    match day_type {
        None => true,
        // Free text is too weak to question a stated holiday, but a column is not.
        Some(DayType::DayOff) => matches!(field, Field::Column(_)),
        // The row is not taken for a full day off anyway.
        Some(_) => false,
    }
}

/// Whether a row's text has a word such as "half day" or, for a date on the weekend, "working".
fn suggests_no_full_day_off(text: &str, is_weekend: bool) -> bool {
    // Longer texts describe customs and mention other days.
    const TEXT_BYTES_MAX: usize = 40;

    // Beside a number or 调休 ("swapped day off"), a word for work probably refers to another date.
    let may_mean_work = is_weekend && !text.contains(char::is_numeric) && !text.contains("调休");
    text.len() <= TEXT_BYTES_MAX && words::is_doubtful(text, may_mean_work)
}

/// Whether the rows with "no" in a holiday column are workdays, as opposed to observances. That is so if they all fall
/// on weekends, or if the file lists every day.
fn non_holidays_are_workdays(entries: &[Entry], weekend: &[Weekday]) -> bool {
    let mut non_holidays = entries.iter().filter(|entry| says_not_a_holiday(entry));
    non_holidays.all(|entry| starts_on_weekend(entry, weekend)) || lists_every_day(entries)
}

fn is_explicit_holiday(entry: &Entry) -> bool {
    entry.has_explicit_type && entry.day_type == Some(DayType::DayOff)
}

fn is_explicit_non_bank_holiday(entry: &Entry) -> bool {
    is_explicit_holiday(entry) && !is_bank_holiday(entry)
}

fn starts_on_weekend(entry: &Entry, weekend: &[Weekday]) -> bool {
    entry
        .spans
        .iter()
        .all(|(first, _)| weekend.contains(&first.0.weekday()))
}

fn is_bank_holiday(entry: &Entry) -> bool {
    words::is_in("bank bankholiday", entry.kind_label.as_deref().unwrap_or_default())
}

fn says_not_a_holiday(entry: &Entry) -> bool {
    entry.kind_label.as_deref() == Some(words::NO_HOLIDAY)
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
fn weekend_only_names(entries: &[Entry], weekend: &[Weekday]) -> BTreeSet<Vec<String>> {
    let mut dates_by_name = BTreeMap::<_, Vec<_>>::new();
    for entry in entries.iter().filter(|entry| !entry.names.is_empty()) {
        let starts = entry.spans.iter().map(|(first, _)| first.0);
        dates_by_name.entry(&entry.names).or_default().extend(starts);
    }

    dates_by_name.retain(|_, dates| {
        let only_on_weekends = dates.iter().all(|date| weekend.contains(&date.weekday()));
        // A real holiday may fall on a weekend in several years, but does not come back in another month of one year.
        let recurs_within_year = dates
            .windows(2)
            .any(|pair| pair[0].year() == pair[1].year() && pair[0].month() != pair[1].month());
        only_on_weekends && recurs_within_year
    });
    dates_by_name.into_keys().cloned().collect()
}

/// Sets the type of each entry that the user has decided with a flag such as `--kind 'Bank holiday=skip'`. Fails if
/// ambiguous entries remain, or if a flag matches no entry.
pub(super) fn apply_kind_flags(entries: &mut [Entry], flags: &ImportFlags) -> Result<(), String> {
    // Collect every label that the file has, to detect a mistyped `--kind` at the end.
    let mut known_labels = BTreeSet::from([ALL_UNCLEAR_ROWS.to_owned()]);
    for entry in &mut *entries {
        let labels = labels_for_kind_flag(entry);
        known_labels.extend(labels.iter().map(|label| label.trim().to_lowercase()));

        if let Some(day_type) = labels.iter().find_map(|label| user_choice_for(&flags.kinds, label)) {
            entry.day_type = Some(day_type);
            entry.user_chosen_type = Some(day_type);
        }
    }

    // With a flag such as `--as holidays`, the user has said what all the remaining rows are.
    if flags.declared_content.is_none() {
        refuse_undecided_entries(entries)?;
    }
    if let Some((kind, _)) = flags.kinds.iter().find(|(kind, _)| !known_labels.contains(kind)) {
        return Err(format!("--kind: no row has the kind or name {kind:?}"));
    }
    Ok(())
}

/// The labels by which `--kind` can refer to an entry, in order of precedence: its names, the file's word for its kind,
/// and the wildcard if the entry is unclear.
fn labels_for_kind_flag(entry: &Entry) -> Vec<&str> {
    let mut labels: Vec<&str> = entry
        .names
        .iter()
        .chain(&entry.kind_label)
        .map(String::as_str)
        .collect();
    if entry.is_unclear {
        labels.push(ALL_UNCLEAR_ROWS);
    }
    labels
}

/// Fails if the user has yet to decide some ambiguous entries. The error groups them by their label.
fn refuse_undecided_entries(entries: &[Entry]) -> Result<(), String> {
    let undecided = entries
        .iter()
        .filter(|entry| entry.is_unclear && entry.user_chosen_type.is_none());

    let mut rows_by_label = BTreeMap::new();
    for entry in undecided {
        let label = entry.kind_label.clone().unwrap_or_default();
        let rows = rows_by_label.entry(label).or_insert_with(|| UnclearRows {
            count: 0,
            example: entry.summary(),
        });
        rows.count += 1;
    }

    if rows_by_label.is_empty() {
        return Ok(());
    }
    Err(kind_question(&rows_by_label))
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
