//! Infers the role of each column of a holiday table from its heading and cells. A column that could affect the dates
//! is never dropped silently: if its role is unclear, the import fails and asks for `--column`. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use xcron_types::json::Date;

use crate::calendar::entry::{ImportFlags, read_date, user_choice_for};
use crate::calendar::words::{self, Column, DayType};

/// One row of a table.
#[derive(Clone)]
pub(super) struct Row {
    /// The row's position in the file, for messages, such as `line 5`.
    pub(super) file_position: String,
    /// The heading and the text of each non-empty cell.
    pub(super) cells: Vec<(String, String)>,
}

/// The characters between several dates in one cell.
const SEPARATORS: [char; 6] = [',', ';', '|', '、', '，', '；'];
const COLUMNS_MAX: usize = 200;
/// Values of `--date-format` to try. Only the first two are chosen automatically, as the others have a two-digit year.
const FORMATS: [&str; 8] = [
    "dmy", "mdy", "%d.%m.%y", "%d/%m/%y", "%m/%d/%y", "%d-%m-%y", "%d-%b-%y", "%d %b %y",
];

/// Guesses whether a table cell was meant as a date, even if it cannot be parsed as one.
pub(super) fn is_meant_as_date(cell: &str) -> bool {
    /// A text of this many bytes is more likely a sentence that mentions a date.
    const PROSE_BYTES_MIN: usize = 32;

    if cell.parse::<Date>().is_ok() {
        return true;
    }

    let numbers = cell.split(|c: char| !c.is_numeric()).filter(|part| !part.is_empty());
    let starts_with_digit = cell.starts_with(char::is_numeric);
    match numbers.count() {
        0 | 1 => false,
        // A date without a year, such as 12/24 or 12月24日.
        2 if starts_with_digit && cell.contains(['/', '月']) => true,
        // A date such as "24 Dec 2027", but not a sentence that happens to have a month and two numbers.
        2 => cell.len() < PROSE_BYTES_MIN && has_month_name(cell),
        // A date with three or more numbers, such as 24.12.2027.
        _ => starts_with_digit,
    }
}

/// Parses a cell as one date, or as a list of dates. `None` if any part is not a date.
pub(super) fn dates_in(cell: &str, date_format: Option<&str>) -> Option<Vec<Date>> {
    if let Some(date) = read_date(cell, date_format) {
        return Some(vec![date]);
    }
    cell.split(SEPARATORS)
        .map(|text| read_date(text.trim(), date_format))
        .collect()
}

fn has_month_name(cell: &str) -> bool {
    cell.split(|c: char| !c.is_alphabetic())
        .filter_map(|word| word.get(..3))
        .any(|start| words::is_in("jan feb mar apr may jun jul aug sep oct nov dec", start))
}

/// Determines the format of the table's dates, such as `dmy` for 24/12/2027. Uses `--date-format` if given, and
/// otherwise the only format that fits all cells.
///
/// Returns `None` if no date needs a format, as with 2027-12-24. Fails if no format or several formats fit, or if the
/// year has two digits.
pub(super) fn detect_date_format<'r>(rows: &[Row], flags: &'r ImportFlags) -> Result<Option<&'r str>, String> {
    if flags.date_format.is_some() {
        return Ok(flags.date_format.as_deref());
    }

    let mut candidates = FORMATS.to_vec();
    // The first cell that needs a format, for error messages.
    let mut example = None;
    for Row { file_position, cells } in rows {
        for (heading, cell) in cells {
            let needs_format = cell.starts_with(char::is_numeric) && cell.parse::<Date>().is_err();
            if !needs_format || user_choice_for(&flags.columns, heading) == Some(Column::Ignored) {
                continue;
            }

            // Keep only the formats that fit this cell. A cell that fits no format at all is not a date, so ignore it.
            let fits = |date_format: &&str| read_date(cell, Some(date_format)).is_some();
            if FORMATS.iter().any(fits) {
                candidates.retain(fits);
                example.get_or_insert((file_position, cell));
            }
        }
    }

    let Some((file_position, cell)) = example else {
        return Ok(None);
    };
    match candidates[..] {
        // Choose only these two. Any other format has a two-digit year, and counts as ambiguous even if it alone fits.
        [only @ ("dmy" | "mdy")] => Ok(Some(only)),
        [] => Err(format!(
            "{file_position}: {cell:?} has another format than later dates: write them all alike"
        )),
        _ => Err(format!(
            "{file_position}: {cell:?} is ambiguous: pass --date-format with {}",
            candidates.join(" or ")
        )),
    }
}

/// A cell's text, with its row's position in the file and the first date in that row.
struct Cell<'r> {
    text: &'r str,
    file_position: &'r str,
    date: Option<Date>,
}

fn by_heading<'r>(rows: &'r [Row], date_format: Option<&str>) -> BTreeMap<&'r str, Vec<Cell<'r>>> {
    let mut columns = BTreeMap::<&str, Vec<Cell<'_>>>::new();
    for Row { file_position, cells } in rows {
        let date = cells.iter().find_map(|(_, text)| read_date(text, date_format));
        for (heading, text) in cells {
            columns.entry(heading).or_default().push(Cell {
                text,
                file_position,
                date,
            });
        }
    }
    columns
}

/// Counts the distinct cell values that contain a letter.
fn count_distinct_texts(cells: &[Cell<'_>]) -> usize {
    cells
        .iter()
        .map(|cell| cell.text)
        .filter(|text| text.contains(char::is_alphabetic))
        .collect::<BTreeSet<_>>()
        .len()
}

fn is_duration(cell: &Cell<'_>) -> bool {
    length(cell.text).is_some() || cell.text.parse::<f64>().is_ok_and(|days| days < 1.0)
}

fn has_dates(cells: &[Cell<'_>], date_format: Option<&str>) -> bool {
    cells.iter().any(|cell| {
        cell.text
            .split(SEPARATORS)
            .chain([cell.text])
            .any(|text| read_date(text, date_format).is_some())
    })
}

/// The content of an unrecognised column that could affect the dates, so that the user must state its role.
#[derive(Clone, Copy)]
enum UnclearContent {
    Dates,
    YesOrNo,
    Durations,
    UnreadableDates,
    /// The table has several such columns, as for one market each.
    DayTypes,
}

impl UnclearContent {
    /// Builds the error that asks the user to state the role of the column `heading` with `--column`. The message says
    /// what the column contains, quotes `example`, and lists the roles that suit such content.
    fn error_message(self, heading: &str, example: &Cell<'_>) -> String {
        let (content, suitable_roles) = match self {
            Self::Dates => ("further dates", "end, observed (instead of the date), holiday, workday"),
            Self::YesOrNo => ("yes and no", "holiday, workday, kind"),
            Self::Durations => ("numbers that may be durations", "days, kind"),
            Self::UnreadableDates => ("further dates in another format", "name"),
            Self::DayTypes => ("kinds of days, as another column has", "kind"),
        };

        let Cell {
            text, file_position, ..
        } = example;
        format!(
            "{file_position}: the column {heading:?} has {content}, such as {text:?}: pass --column HEADING=ROLE, where the role is {suitable_roles} or ignore"
        )
    }
}

/// Decides the role of each column of a holiday table, such as the end date or the holiday's name. Returns the roles by
/// heading. Fails if a column whose role is unknown could affect the dates, so that it is never dropped silently.
pub(super) fn assign_roles<'r>(
    rows: &'r [Row],
    flags: &ImportFlags,
    date_format: Option<&str>,
) -> Result<BTreeMap<&'r str, Column>, String> {
    let mut columns = by_heading(rows, date_format);
    if columns.len() > COLUMNS_MAX {
        return Err(format!("it has more than {COLUMNS_MAX} columns"));
    }

    // Take each role from `--column`, or else from the heading.
    let mut roles = BTreeMap::new();
    for (&heading, cells) in &columns {
        let user_choice = user_choice_for(&flags.columns, heading);
        let role = user_choice.unwrap_or(role_from_heading(heading, cells, date_format));
        roles.insert(heading, role);
    }

    // One column holds each row's own date. Exempt it from the check below, which rejects dates under an unknown
    // heading. Its role may stay `Unknown`, because dates are imported from such a column too.
    let main_date_heading = main_date_column(&columns, &roles, rows.len(), date_format);
    if let Some(heading) = main_date_heading {
        columns.remove(heading);
    }

    let table = TableContext {
        row_count: rows.len(),
        date_format,
        has_main_date_column: main_date_heading.is_some(),
        // After a flag such as `--as holidays`, an unexplained column of "yes" and "no" is tolerated.
        user_declared_content: flags.declared_content.is_some(),
    };
    // Inspect the cells of the other columns. Ignore a column that adds nothing, such as row numbers, and fail for one
    // that may change the dates, such as unexplained durations.
    for (&heading, cells) in &columns {
        match check_content(roles[heading], cells, &table) {
            ContentCheck::KeepRole => {}
            ContentCheck::Redundant => {
                roles.insert(heading, Column::Ignored);
            }
            ContentCheck::Unclear(content) => return Err(content.error_message(heading, &cells[0])),
        }
    }

    let mut with_day_types = columns.iter().filter(|(heading, cells)| {
        roles[*heading] == Column::Unknown && cells.iter().all(|cell| words::day_type(cell.text).is_some())
    });
    let has_chosen_kind = flags.columns.iter().any(|(_, role)| *role == Column::Kind);
    if let Some((heading, cells)) = with_day_types.nth(usize::from(!has_chosen_kind)) {
        return Err(UnclearContent::DayTypes.error_message(heading, &cells[0]));
    }

    // If no heading announces the holidays' names, look for a column whose cells seem to be names.
    let has_names = roles.values().any(|role| *role == Column::Name);
    if !has_names && let Some(heading) = guess_name_column(&columns, &roles) {
        roles.insert(heading, Column::Name);
    }
    Ok(roles)
}

/// The role that a column's heading suggests, or `Unknown` if the heading is not recognised.
fn role_from_heading(heading: &str, cells: &[Cell<'_>], date_format: Option<&str>) -> Column {
    let may_hold_own_dates = words::is_in("id index starttime endtime", heading);
    match words::column(heading) {
        // These columns are normally ignored, but some tables have the row's dates in them.
        Column::Ignored if may_hold_own_dates && has_dates(cells, date_format) => Column::Unknown,
        role => role,
    }
}

/// The facts about the whole table that are needed to judge one of its columns.
struct TableContext<'a> {
    row_count: usize,
    date_format: Option<&'a str>,
    has_main_date_column: bool,
    /// Whether the user has said what the dates are, as with `--as holidays`.
    user_declared_content: bool,
}

/// The result of inspecting a column's cells.
enum ContentCheck {
    KeepRole,
    /// The column only numbers the rows or repeats a part of their dates, so it can be ignored.
    Redundant,
    /// The column could affect the dates, so the user must state its role.
    Unclear(UnclearContent),
}

/// Checks whether a column that would not be imported has content that could affect the imported dates.
fn check_content(role: Column, cells: &[Cell<'_>], table: &TableContext<'_>) -> ContentCheck {
    match role {
        Column::Unknown => check_unknown_column(cells, table),
        Column::Remark => check_remark_column(cells, table),
        // The heading or the user has said what the column means.
        _ => ContentCheck::KeepRole,
    }
}

/// Checks that a column whose heading announces remarks does not in fact hold dates or lengths of holidays.
fn check_remark_column(cells: &[Cell<'_>], table: &TableContext<'_>) -> ContentCheck {
    if has_dates(cells, table.date_format) {
        ContentCheck::Unclear(UnclearContent::Dates)
    } else if cells.iter().all(is_duration) {
        ContentCheck::Unclear(UnclearContent::Durations)
    } else {
        ContentCheck::KeepRole
    }
}

/// Judges a column with an unrecognised heading by its cells. The first test that matches decides.
///
/// `KeepRole` means that the column seems harmless, and keeps the role `Unknown`.
fn check_unknown_column(cells: &[Cell<'_>], table: &TableContext<'_>) -> ContentCheck {
    if has_dates(cells, table.date_format) {
        return ContentCheck::Unclear(UnclearContent::Dates);
    }

    let fills_every_row = cells.len() == table.row_count;
    if fills_every_row && repeats_row_number_or_date(cells) {
        return ContentCheck::Redundant;
    }

    if cells.iter().all(|cell| words::yes_or_no(cell.text).is_some()) {
        // The column may say which rows are holidays. It is unclear, unless `--as` says what all rows are.
        if table.user_declared_content {
            return ContentCheck::KeepRole;
        }
        return ContentCheck::Unclear(UnclearContent::YesOrNo);
    }
    if cells.iter().all(is_duration) {
        return ContentCheck::Unclear(UnclearContent::Durations);
    }

    // This may be a second column of dates, such as the end dates, in a format that cannot be read.
    if table.has_main_date_column && cells.iter().all(|cell| is_meant_as_date(cell.text)) {
        return ContentCheck::Unclear(UnclearContent::UnreadableDates);
    }
    ContentCheck::KeepRole
}

/// Returns the heading of the column that has each row's date, or its start date if the row spans several days.
///
/// Among several columns of dates, prefers a recognised heading, then the fewest empty cells. A tie goes to the column
/// whose first cell has the earliest date, because a start precedes its end.
fn main_date_column<'r>(
    columns: &BTreeMap<&'r str, Vec<Cell<'r>>>,
    roles: &BTreeMap<&str, Column>,
    row_count: usize,
    date_format: Option<&str>,
) -> Option<&'r str> {
    let candidates = columns.iter().filter(|(heading, cells)| {
        // The main date stands under an unrecognised heading, or under one that says what the table lists, such as
        // "Holiday" or "Trading day". Other roles, such as the end date or a half day, mark additional dates.
        let may_be_main_column = matches!(
            roles[*heading],
            Column::Unknown | Column::MarksDaysAs(DayType::DayOff | DayType::ListedBusinessDay)
        );
        may_be_main_column && has_dates(cells, date_format)
    });

    let (heading, _) = candidates.min_by_key(|(heading, cells)| {
        let is_unrecognised = roles[*heading] == Column::Unknown;
        let empty_cells = row_count.saturating_sub(cells.len());
        let first_date = read_date(cells[0].text, date_format);
        (is_unrecognised, empty_cells, first_date)
    })?;
    Some(heading)
}

/// Finds the unrecognised column with the most distinct texts, which probably has the holidays' names.
fn guess_name_column<'r>(
    columns: &BTreeMap<&'r str, Vec<Cell<'r>>>,
    roles: &BTreeMap<&str, Column>,
) -> Option<&'r str> {
    let mut best_heading = None;
    let mut best_text_count = 0;
    for (&heading, cells) in columns {
        let text_count = count_distinct_texts(cells);
        if roles[heading] == Column::Unknown && text_count > best_text_count {
            best_heading = Some(heading);
            best_text_count = text_count;
        }
    }
    best_heading
}

/// Reads a number of days, such as `3`, `3 days` or `P3D`.
pub(super) fn length(text: &str) -> Option<u16> {
    let of_duration = || {
        let ms = xcron_types::instant::duration_ms(text).filter(|ms| ms.is_multiple_of(86_400_000))?;
        u16::try_from(ms / 86_400_000).ok()
    };
    text.trim_end_matches(['天', '日'])
        .parse()
        .ok()
        .or_else(of_duration)
        .filter(|days| (1..=366).contains(days))
}

/// Whether a column only numbers the rows, or repeats a part of each date, such as its day of the week in any language.
fn repeats_row_number_or_date(cells: &[Cell<'_>]) -> bool {
    const DATE_PARTS: [&str; 7] = ["%A", "%a", "%Y", "%-m", "%B", "%b", "%-d"];

    let counts_up = cells
        .iter()
        .zip(1_u32..)
        .all(|(cell, number)| cell.text.parse() == Ok(number));
    let numbers_rows = cells.len() > 3 && counts_up;

    numbers_rows || names_weekdays(cells) || DATE_PARTS.iter().any(|part| repeats_date_part(cells, part))
}

/// Whether the cells' texts correspond one to one to the weekdays of their rows' dates.
fn names_weekdays(cells: &[Cell<'_>]) -> bool {
    let pairs: BTreeSet<_> = cells.iter().map(|cell| (date_part(cell, "%A"), cell.text)).collect();
    let (weekdays, texts): (BTreeSet<_>, BTreeSet<_>) = pairs.iter().cloned().unzip();

    // With few weekdays or hardly any repetition, the correspondence could be a coincidence.
    let has_evidence = pairs.len() >= 4 && cells.len() >= pairs.len() + 2;
    has_evidence && weekdays.len() == pairs.len() && texts.len() == pairs.len()
}

fn repeats_date_part(cells: &[Cell<'_>], date_format: &str) -> bool {
    cells
        .iter()
        .all(|cell| date_part(cell, date_format).eq_ignore_ascii_case(cell.text.trim_start_matches('0')))
}

/// The date of the cell's row in a strftime `date_format`. Empty if the row has no date.
fn date_part(cell: &Cell<'_>, date_format: &str) -> String {
    match cell.date {
        Some(date) => date.0.strftime(date_format).to_string(),
        None => String::new(),
    }
}
