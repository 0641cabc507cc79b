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

/// The rows of a file, grouped by the text that they have in one field.
type RowsByText<'a> = BTreeMap<&'a str, Vec<&'a Entry>>;

/// Finds the fields whose unrecognised texts seem to divide the rows into categories, such as a type column in an
/// unknown language.
fn suspected_type_fields(entries: &[Entry]) -> BTreeSet<Field> {
    let mut fields = BTreeSet::new();
    for (field, rows_by_text) in group_by_unrecognised_text(entries) {
        if has_categories(field, &rows_by_text, entries.len()) {
            fields.insert(field.clone());
        }
    }
    fields
}

/// For each field, groups the rows by the unrecognised text that they have in it. Texts such as "observed" are left
/// out, because they say nothing about the type of day.
fn group_by_unrecognised_text(entries: &[Entry]) -> BTreeMap<&Field, RowsByText<'_>> {
    let mut groups = BTreeMap::<&Field, RowsByText<'_>>::new();
    for entry in entries {
        for (field, text) in &entry.unrecognised_texts {
            if is_informative(text) {
                let rows_by_text = groups.entry(field).or_default();
                rows_by_text.entry(text.as_str()).or_default().push(entry);
            }
        }
    }
    groups
}

/// Whether one of the texts in `field` seems to name a category of days, rather than a single holiday. For example,
/// "Type B" is a category if both Easter Monday and Christmas Eve have it.
///
/// `rows_by_text` groups the file's rows by the text that they have in `field`.
fn has_categories(field: &Field, rows_by_text: &RowsByText<'_>, file_row_count: usize) -> bool {
    // A text that every row has does not divide the rows.
    let mut groups = rows_by_text.values().filter(|rows| rows.len() < file_row_count);

    match field {
        Field::Column(_) => {
            // In a column that is blank in some rows, any text sets its rows apart.
            let rows_with_text: usize = rows_by_text.values().map(Vec::len).sum();
            let has_blank_cells = rows_with_text < file_row_count;
            if has_blank_cells {
                return groups.next().is_some();
            }

            // Otherwise, different holidays must share a text. One that belongs to a single holiday may just describe
            // it.
            groups.any(|rows| count_distinct_holidays(rows) >= 2)
        }
        // Free text is weaker evidence, so more holidays must share it. It also matters only if one of those rows has
        // no type of day yet, because the text might then be what states that type.
        Field::Prose(_) => {
            groups.any(|rows| count_distinct_holidays(rows) >= 3 && rows.iter().any(|row| row.day_type.is_none()))
        }
    }
}

/// Counts the different holidays in `rows` by their names. Digits are ignored, so that "Spring Festival, day 1" and
/// "Spring Festival, day 2" count as one holiday.
fn count_distinct_holidays(rows: &[&Entry]) -> usize {
    let names: BTreeSet<String> = rows
        .iter()
        .map(|row| row.names.concat().replace(char::is_numeric, ""))
        .collect();
    names.len()
}

/// Whether a text could say something about the type of day. An empty text or a word such as "observed" cannot.
fn is_informative(text: &str) -> bool {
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
    /// The [`plain_name`] of each row that covers a weekday.
    weekday_names: BTreeSet<String>,
}

impl FileConventions {
    /// Observes how the file as a whole labels its days, so that rows that deviate can be found.
    fn of(entries: &[Entry], weekend: &[Weekday]) -> Self {
        let on_weekdays = entries.iter().filter(|entry| !entry.falls_on(weekend));
        Self {
            has_explicit_holidays: entries.iter().any(is_explicit_holiday),
            has_non_bank_holidays: entries.iter().any(is_explicit_non_bank_holiday),
            has_different_labels: entries.iter().any(|entry| entry.kind_label != entries[0].kind_label),
            non_holidays_are_workdays: non_holidays_are_workdays(entries, weekend),
            suspected_type_fields: suspected_type_fields(entries),
            weekday_names: on_weekdays.map(plain_name).collect(),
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
        // A name that occurs only on weekends may mean "working Saturday", in any language.
        let name = plain_name(entry);
        let is_holiday = self.weekday_names.contains(&name) || words::names_known_holiday(&name);
        if !name.is_empty() && !entry.spans.is_empty() && !is_holiday {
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
    /// A text from a column is returned with its heading, as in "Typ: B".
    fn find_ambiguous_text(&self, entry: &Entry, weekend: &[Weekday]) -> Option<String> {
        for (field, text) in texts_that_could_change_type(entry) {
            // If a column has "A" in some rows and "B" in others, perhaps only one of them means a holiday.
            let may_be_type_code = self.suspected_type_fields.contains(field);

            if may_be_type_code || hints_at_working_hours(text, entry, weekend) {
                return Some(match field {
                    Field::Column(heading) => format!("{heading}: {text}"),
                    Field::Prose(_) => text.clone(),
                });
            }
        }
        None
    }
}

/// The entry's unrecognised texts that could stop it from being imported as a day off, each with its field.
fn texts_that_could_change_type(entry: &Entry) -> impl Iterator<Item = &(Field, String)> {
    entry
        .unrecognised_texts
        .iter()
        .filter(move |(field, text)| can_cast_doubt(field, entry.day_type) && is_informative(text))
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

/// Whether a `text` of the entry hints that people work on that day, as "half day" or "optional" do.
fn hints_at_working_hours(text: &str, entry: &Entry, weekend: &[Weekday]) -> bool {
    // Longer texts describe customs and mention other days.
    const TEXT_BYTES_MAX: usize = 40;

    // On a weekend, a word such as "working" is a hint too, because it may mark a make-up workday. But beside a number
    // or 调休 ("swapped day off"), such a word probably refers to another date.
    let refers_to_another_date = text.contains(char::is_numeric) || text.contains("调休");
    let may_be_make_up_day = entry.falls_on(weekend) && !refers_to_another_date;

    text.len() <= TEXT_BYTES_MAX && words::is_doubtful(text, may_be_make_up_day)
}

/// Whether the rows with "no" in a holiday column are workdays, as opposed to observances. That is so if they all fall
/// on weekends, or if the file lists every day.
fn non_holidays_are_workdays(entries: &[Entry], weekend: &[Weekday]) -> bool {
    let mut non_holidays = entries.iter().filter(|entry| says_not_a_holiday(entry));
    non_holidays.all(|entry| entry.falls_on(weekend)) || lists_every_day(entries)
}

fn is_explicit_holiday(entry: &Entry) -> bool {
    entry.has_explicit_type && entry.day_type == Some(DayType::DayOff)
}

fn is_explicit_non_bank_holiday(entry: &Entry) -> bool {
    is_explicit_holiday(entry) && !is_bank_holiday(entry)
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

/// The name of an entry, without a note such as "(observed)". Empty if it has none.
fn plain_name(entry: &Entry) -> String {
    let parts = entry.names.iter().flat_map(|name| words::parts(name)).map(str::trim);
    parts.filter(|part| is_informative(part)).collect()
}

/// Applies flags such as `--kind 'Bank holiday=skip'`, each of which sets the day type of all entries with a given
/// label. A label is an entry's name, or the file's word for its kind of day.
///
/// Fails if ambiguous entries remain, or if no entry has the label of a flag.
pub(super) fn apply_kind_flags(entries: &mut [Entry], flags: &ImportFlags) -> Result<(), String> {
    for entry in &mut *entries {
        let chosen_type = labels_of(entry).find_map(|label| user_choice_for(&flags.kinds, label));
        if chosen_type.is_some() {
            entry.day_type = chosen_type;
            // Record that the user has decided this entry, so that its type is not questioned again.
            entry.user_chosen_type = chosen_type;
        }
    }

    // With a flag such as `--as holidays`, the user has said what all the remaining entries are.
    if flags.declared_content.is_none() {
        refuse_undecided_entries(entries)?;
    }
    refuse_unknown_labels(entries, flags)
}

/// Fails if a `--kind` flag names a label that no entry has, which is probably a typo.
fn refuse_unknown_labels(entries: &[Entry], flags: &ImportFlags) -> Result<(), String> {
    let known_labels: BTreeSet<String> = entries
        .iter()
        .flat_map(labels_of)
        .map(|label| label.trim().to_lowercase())
        .collect();

    for (label, _day_type) in &flags.kinds {
        // The wildcard `*` is valid even if it matches no entry.
        let is_wildcard = label == ALL_UNCLEAR_ROWS;
        if !is_wildcard && !known_labels.contains(label) {
            return Err(format!("--kind: no row has the kind or name {label:?}"));
        }
    }
    Ok(())
}

/// The labels by which `--kind` can refer to an entry, in order of precedence: its names, the file's word for its kind,
/// and the wildcard `*` if the entry is unclear.
fn labels_of(entry: &Entry) -> impl Iterator<Item = &str> {
    let wildcard = entry.is_unclear.then_some(ALL_UNCLEAR_ROWS);
    let names = entry.names.iter().map(String::as_str);
    names.chain(entry.kind_label.as_deref()).chain(wildcard)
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
        "it is unclear whether these kinds of rows are days off; one on the weekend may be worked:\n{}  Pass --kind KIND=holiday, KIND=workday or KIND=skip for each; the kind * stands for all the rest.\n  \
         If a whole column is not understood, pass --column HEADING=region or HEADING=ignore instead.",
        lines.concat()
    )
}
