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
fn sorting_fields(entries: &[Entry]) -> BTreeSet<Field> {
    let mut groups = BTreeMap::<_, Vec<&Entry>>::new();
    for entry in entries {
        for unread in entry
            .unread
            .iter()
            .filter(|(_, text)| !text.is_empty() && !words::is_in(NEUTRAL, text))
        {
            groups.entry(unread).or_default().push(entry);
        }
    }
    let mut filled = BTreeMap::<_, usize>::new();
    for ((field, _), rows) in &groups {
        *filled.entry(field).or_default() += rows.len();
    }
    let sorting = groups.iter().filter(|((field, _), rows)| {
        // Ignore digits, so that "Spring Festival, day 1" and "Spring Festival, day 2" count as one name.
        let names: BTreeSet<_> = rows
            .iter()
            .map(|row| row.names.concat().replace(char::is_numeric, ""))
            .collect();
        rows.len() < entries.len()
            && match field {
                Field::Column(_) => names.len() >= 2 || filled[field] < entries.len(),
                Field::Prose(_) => names.len() >= 3 && rows.iter().any(|row| row.mark.is_none()),
            }
    });
    sorting.map(|((field, _), _)| field.clone()).collect()
}

/// Flags as ambiguous the entries that differ from the others in a way that the import does not understand.
pub(super) fn find_unclear(entries: &mut [Entry], weekend: &[Weekday]) {
    let is_weekend = |entry: &Entry| {
        entry
            .spans
            .iter()
            .all(|(first, _)| weekend.contains(&first.0.weekday()))
    };
    let is_bank = |entry: &Entry| words::is_in("bank bankholiday", entry.kind.as_deref().unwrap_or_default());
    let is_denied = |entry: &Entry| entry.kind.as_deref() == Some(words::NO_HOLIDAY);
    let holidays = || {
        entries
            .iter()
            .filter(|entry| entry.is_typed && entry.mark == Some(Mark::Off))
    };
    let (marks_holidays, has_public) = (holidays().next().is_some(), holidays().any(|entry| !is_bank(entry)));
    let is_mixed = entries.iter().any(|entry| entry.kind != entries[0].kind);
    // A row that says "not a holiday" is a workday if such rows occur only on weekends, or if the file lists every day.
    // Otherwise it may be an observance, so it is ambiguous. The next two values tell these cases apart.
    let denied_weekdays = entries
        .iter()
        .filter(|entry| is_denied(entry) && !is_weekend(entry))
        .count();
    let lists_all_days = entries
        .windows(2)
        .all(|pair| match (&pair[0].spans[..], &pair[1].spans[..]) {
            ([(one, _)], [(next, _)]) => (next.0 - one.0).get_days().abs() <= 3,
            _ => false,
        });
    let (fields, weekend_names) = (sorting_fields(entries), weekend_names(entries, weekend));
    for entry in entries {
        let is_unmarked = entry.mark.is_none();
        let text = entry.unread.iter().find(|(field, text)| {
            // Look for suspicious words only in short texts. Long ones describe customs and mention other days.
            let may_mean_work = is_weekend(entry) && !text.contains(char::is_numeric) && !text.contains("调休");
            (is_unmarked || entry.mark == Some(Mark::Off) && matches!(field, Field::Column(_)))
                && !text.is_empty()
                && !words::is_in(NEUTRAL, text)
                && (fields.contains(field) || text.len() <= 40 && words::is_doubtful(text, may_mean_work))
        });
        let kind = match (&entry.kind, text) {
            (Some(kind), _)
                if is_unmarked && is_mixed
                    || has_public && is_bank(entry)
                    || is_denied(entry) && denied_weekdays > 0 && !lists_all_days =>
            {
                kind.clone()
            }
            (_, Some((Field::Column(heading), text))) => format!("{heading}: {text}"),
            (_, Some((_, text))) => text.clone(),
            _ if is_unmarked && weekend_names.contains(&entry.names) => entry.names.join(" "),
            _ if is_unmarked && (marks_holidays || !fields.is_empty()) => "unmarked".to_owned(),
            _ => continue,
        };
        entry.mark_unclear(&kind);
    }
}

/// Finds the row names that occur only on weekends, and in several months of one year. Such a name may mean "working
/// Saturday" in an unknown language, so its rows must not be assumed to be holidays.
fn weekend_names(entries: &[Entry], weekend: &[Weekday]) -> BTreeSet<Vec<String>> {
    let mut dates = BTreeMap::<_, Vec<_>>::new();
    for entry in entries.iter().filter(|entry| !entry.names.is_empty()) {
        dates
            .entry(&entry.names)
            .or_default()
            .extend(entry.spans.iter().map(|(first, _)| first.0));
    }
    dates.retain(|_, dates| {
        dates.iter().all(|date| weekend.contains(&date.weekday()))
            && dates
                .windows(2)
                .any(|pair| pair[0].year() == pair[1].year() && pair[0].month() != pair[1].month())
    });
    dates.into_keys().cloned().collect()
}

/// Applies `--kind` and `--as` to the entries. Fails with a list of the kinds of rows that are still ambiguous.
pub(super) fn settle(entries: &mut [Entry], reading: &ImportFlags) -> Result<(), String> {
    let (mut unclear, mut used) = (
        BTreeMap::<String, (u64, String)>::new(),
        BTreeSet::from(["*".to_owned()]),
    );
    for entry in &mut *entries {
        let labels: Vec<_> = entry
            .names
            .iter()
            .chain(&entry.kind)
            .map(String::as_str)
            .chain(entry.is_unclear.then_some("*"))
            .collect();
        used.extend(labels.iter().map(|label| label.trim().to_lowercase()));
        if let Some(mark) = labels.iter().find_map(|label| assigned(&reading.kinds, label)) {
            entry.mark = Some(mark);
            entry.assigned = Some(mark);
        } else if entry.is_unclear && reading.meaning.is_none() {
            unclear
                .entry(entry.kind.clone().unwrap_or_default())
                .or_insert_with(|| (0, entry.summary()))
                .0 += 1;
        }
    }
    if unclear.is_empty() {
        let unused = reading.kinds.iter().find(|(kind, _)| !used.contains(kind));
        return unused.map_or(Ok(()), |(kind, _)| {
            Err(format!("--kind: no row has the kind or name {kind:?}"))
        });
    }

    let lines = unclear.iter().take(LISTED_MAX).map(|(kind, (count, example))| {
        format!(
            "    \"{}\": {}, such as {example}\n",
            escaped(kind),
            counted(*count, "row")
        )
    });
    Err(format!(
        "it is unclear whether these kinds of rows are days off:\n{}  Pass --kind KIND=holiday, KIND=workday or KIND=skip for each; the kind * stands for all the rest.\n  \
         If a whole column is not understood, pass --column HEADING=region or HEADING=ignore instead.",
        lines.collect::<Vec<_>>().concat()
    ))
}
