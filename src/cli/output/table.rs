//! Tables of typed values. A pipe gets every column at its full width; a terminal gets a layout that fits.
//!
//! To fit, text is wrapped first, and then columns are hidden. Columns of ids and of timestamps are never wrapped or cut.

use anyhow::Context;
use comfy_table::presets::{NOTHING, UTF8_FULL_CONDENSED};
use comfy_table::{ColumnConstraint, Width};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::output::fields;
use crate::output::times::Times;
use crate::output::words::for_people;
use xcron_types::json::JsonMembers;
use xcron_types::text::escaped;

/// Spaces between two columns on a terminal.
const GAP: u16 = 2;
/// Text is not wrapped into a column narrower than this.
const WRAP_WIDTH_MIN: u16 = 16;
/// Maximum number of lines in a wrapped cell. Longer text is truncated, except with `-o wide`.
const ROW_LINES_MAX: usize = 3;

/// One item of a list response.
pub(crate) struct Row<T> {
    pub(crate) value: T,
    /// The time zone in which a terminal shows this row's timestamps. `None` means UTC.
    pub(crate) zone: Option<String>,
    /// The item as the server sent it, including fields that this build does not know.
    pub(super) json: Box<RawValue>,
}

impl<T> Row<T> {
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Row<U> {
        let Self { value, zone, json } = self;
        let value = convert(value);
        Row { value, zone, json }
    }

    /// Adds a field to the item's JSON, which must be an object with at least one field.
    pub(crate) fn with_field(mut self, name: &str, value: &impl serde::Serialize) -> anyhow::Result<Self> {
        let members = self.json.get().strip_suffix('}').context("an item is not an object")?;
        let value = serde_json::to_string(value)?;
        self.json = RawValue::from_string(format!("{members},\"{name}\":{value}}}"))?;
        Ok(self)
    }
}

/// Parses each item of the array `field` in a JSON response body into a row. The row also keeps the item's raw JSON.
pub(crate) fn rows<T: DeserializeOwned>(body: &[u8], field: &str) -> anyhow::Result<Vec<Row<T>>> {
    let JsonMembers(members) = serde_json::from_slice(body)?;
    let member = members.iter().find(|(name, _)| name == field);
    let (_, array) = member.with_context(|| format!("the response has no `{field}`"))?;
    let items: Vec<Box<RawValue>> = serde_json::from_str(array.get())?;

    let mut rows = Vec::new();
    for json in items {
        let value = serde_json::from_str(json.get())?;
        rows.push(Row {
            value,
            zone: None,
            json,
        });
    }
    Ok(rows)
}

/// Defines how a list of `T` is printed as a table.
pub(crate) struct Table<T: 'static> {
    pub(crate) columns: &'static [Column<T>],
    /// Returns a row's id, which is all that `-o id` prints.
    pub(crate) id: fn(&T) -> String,
    /// Printed instead of a table without rows.
    pub(crate) if_empty: &'static str,
}

/// A column of a [`Table`]. Control characters in its cells are escaped.
pub(crate) struct Column<T> {
    name: &'static str,
    content: Content<T>,
    is_wide: bool,
    is_minor: bool,
}

enum Content<T> {
    Id(fn(&T) -> String),
    Text(fn(&T) -> String),
    Time(fn(&T) -> String),
    Lines(fn(&T, &Times) -> Vec<String>),
}

impl<T> Column<T> {
    const fn new(name: &'static str, content: Content<T>) -> Self {
        Self {
            name,
            content,
            is_wide: false,
            is_minor: false,
        }
    }

    /// A column of values that users copy into other commands. It is never wrapped or truncated, and is hidden only if
    /// it is [minor](Self::minor).
    pub(crate) const fn id(name: &'static str, cell: fn(&T) -> String) -> Self {
        Self::new(name, Content::Id(cell))
    }

    pub(crate) const fn text(name: &'static str, cell: fn(&T) -> String) -> Self {
        Self::new(name, Content::Text(cell))
    }

    /// A column of RFC 3339 timestamps, which a terminal shows as local times. Other strings are printed unchanged.
    pub(crate) const fn time(name: &'static str, cell: fn(&T) -> String) -> Self {
        Self::new(name, Content::Time(cell))
    }

    /// A column with several lines per cell. `cell` receives the formatter for any timestamps in them.
    pub(crate) const fn lines(name: &'static str, cell: fn(&T, &Times) -> Vec<String>) -> Self {
        Self::new(name, Content::Lines(cell))
    }

    /// Shows the column only with `-o wide`.
    pub(crate) const fn wide(mut self) -> Self {
        self.is_wide = true;
        self
    }

    /// Makes this column one of the first to be hidden on a narrow terminal. The others are hidden from right to left.
    pub(crate) const fn minor(mut self) -> Self {
        self.is_minor = true;
        self
    }

    /// The smallest width for this column, whose content needs the width `natural` without wrapping. Ids and
    /// timestamps are never wrapped.
    fn min_width(&self, natural: u16) -> u16 {
        match self.content {
            Content::Id(_) | Content::Time(_) => natural,
            Content::Text(_) | Content::Lines(_) => WRAP_WIDTH_MIN.min(natural),
        }
    }

    fn cell(&self, value: &T, times: &Times) -> String {
        let lines = match self.content {
            Content::Id(cell) | Content::Text(cell) => vec![cell(value)],
            Content::Time(cell) => vec![times.format(cell(value))],
            Content::Lines(cell) => cell(value, times),
        };
        lines.iter().map(|line| escaped(line)).collect::<Vec<_>>().join("\n")
    }
}

/// The cell of an optional value: empty for `None`.
pub(crate) fn optional(value: Option<impl ToString>) -> String {
    value.map_or_default(|value| value.to_string())
}

impl<T> Table<T> {
    /// Renders `values` as a table, fitted to the terminal if there is one. `is_wide` adds the columns of `-o wide`.
    pub(crate) fn render(&self, values: impl IntoIterator<Item = T>, is_wide: bool) -> String {
        // These values do not come from a response, so their rows have no raw JSON.
        let to_row = |value| Row {
            value,
            zone: None,
            json: Box::default(),
        };
        let rows: Vec<_> = values.into_iter().map(to_row).collect();
        // `Times::default()` prints timestamps unchanged, so the rows need no time zone.
        let grid = Grid::new(self, &rows, is_wide, |_| Times::default());

        let Some(width) = crate::terminal::width() else {
            return grid.full();
        };
        let (text, hidden) = grid.fitted(width);
        if hidden.is_empty() {
            return text;
        }
        format!("{text}hidden columns: {}\n", hidden.join(", "))
    }
}

/// How much of a terminal's width a column gets.
#[derive(Clone, Copy)]
enum ColumnWidth {
    Visible(u16),
    Hidden,
}

/// The cells of a table, ready to be laid out.
pub(super) struct Grid<T: 'static> {
    columns: Vec<&'static Column<T>>,
    cells: Vec<Vec<String>>,
    is_wide: bool,
}

impl<T> Grid<T> {
    /// Formats each cell of `rows` as text. The columns that only `-o wide` shows are left out unless `is_wide`.
    ///
    /// `times` returns the timestamp formatter for a row's time zone.
    pub(super) fn new(table: &Table<T>, rows: &[Row<T>], is_wide: bool, times: impl Fn(Option<&str>) -> Times) -> Self {
        let columns: Vec<_> = table
            .columns
            .iter()
            .filter(|column| is_wide || !column.is_wide)
            .collect();

        let mut cells = Vec::with_capacity(rows.len());
        for row in rows {
            let row_times = times(row.zone.as_deref());
            let row_cells = columns.iter().map(|column| column.cell(&row.value, &row_times));
            cells.push(row_cells.collect());
        }

        Self {
            columns,
            cells,
            is_wide,
        }
    }

    /// Renders every column at full width, for piped output. Scripts depend on this layout.
    pub(super) fn full(&self) -> String {
        let mut table = comfy_table::Table::new();
        table
            .load_style(UTF8_FULL_CONDENSED)
            .set_header(self.columns.iter().map(|column| column.name))
            .add_rows(&self.cells);
        format!("{table}\n")
    }

    /// Renders the table for a terminal of this width. Also returns the names of the columns hidden to make it fit.
    pub(super) fn fitted(&self, width: u16) -> (String, Vec<&'static str>) {
        // `for_people` replaces an API term with the terminal's word for it, such as "delivered" with "succeeded".
        let headings = self.columns.iter().map(|column| for_people(column.name).to_uppercase());
        let mut table = comfy_table::Table::new();
        table.load_style(NOTHING).set_header(headings).add_rows(&self.cells);

        let Some(widths) = self.fit_columns(&table.column_max_content_widths(), width) else {
            // The terminal is too narrow for any table, so print each row as a block of lines, with no column hidden.
            return (self.rows_as_blocks(), Vec::new());
        };

        let mut hidden = Vec::new();
        for (index, column) in table.column_iter_mut().enumerate() {
            column.set_padding((0, GAP));
            if let ColumnWidth::Visible(column_width) = widths[index] {
                column.set_constraint(ColumnConstraint::Absolute(Width::Fixed(column_width + GAP)));
            } else {
                column.set_constraint(ColumnConstraint::Hidden);
                hidden.push(for_people(self.columns[index].name));
            }
        }

        // With `-o wide`, the user has asked to see everything. Otherwise, cut cells that wrap over many lines.
        if !self.is_wide {
            for row in table.row_iter_mut() {
                row.max_height(ROW_LINES_MAX);
            }
        }
        (table.trim_fmt() + "\n", hidden)
    }

    /// Chooses column widths that fit into `available`. Returns `None` if hiding columns cannot make the table fit.
    ///
    /// `natural_widths` has the width that each column needs without wrapping.
    fn fit_columns(&self, natural_widths: &[u16], available: u16) -> Option<Vec<ColumnWidth>> {
        // Start with each column as narrow as wrapping allows.
        let mut widths = Vec::new();
        for (column, &natural) in self.columns.iter().zip(natural_widths) {
            widths.push(ColumnWidth::Visible(column.min_width(natural)));
        }

        // Hide one column after another, until the rest fits. Give up when no more columns may be hidden.
        let mut columns_to_hide = self.hiding_order().into_iter();
        let mut spare = loop {
            if let Some(spare) = Self::spare_width(&widths, available) {
                break spare;
            }
            let index = columns_to_hide.next()?;
            widths[index] = ColumnWidth::Hidden;
        };

        // Give the remaining space to the wrapped columns, from left to right.
        for (width, natural) in widths.iter_mut().zip(natural_widths) {
            let ColumnWidth::Visible(width) = width else { continue };
            let extra = spare.min(natural - *width);
            *width += extra;
            spare -= extra;
        }
        Some(widths)
    }

    /// The indexes of the columns that may be hidden, in the order in which to hide them: the minor columns from right
    /// to left, and then the others from right to left. The first column is never hidden.
    fn hiding_order(&self) -> Vec<usize> {
        let mut indexes: Vec<usize> = (1..self.columns.len()).filter(|index| self.can_hide(*index)).collect();
        indexes.sort_by_key(|index| self.columns[*index].is_minor);
        indexes.reverse();
        indexes
    }

    /// Whether a column may be hidden. `-o wide` must show every column.
    fn can_hide(&self, index: usize) -> bool {
        let column = self.columns[index];
        let is_id = matches!(column.content, Content::Id(_));
        !self.is_wide && (column.is_minor || !is_id)
    }

    /// The width that the visible columns and the gaps between them leave over. `None` if they do not fit.
    fn spare_width(widths: &[ColumnWidth], available: u16) -> Option<u16> {
        // The last column needs no gap.
        let mut spare = available.saturating_add(GAP);
        for width in widths {
            let ColumnWidth::Visible(width) = width else { continue };
            spare = spare.checked_sub(width.saturating_add(GAP))?;
        }
        Some(spare)
    }

    /// Renders each row as a block of name and value lines, for terminals too narrow for a table.
    fn rows_as_blocks(&self) -> String {
        let record = |cells: &Vec<String>| {
            let names = self.columns.iter().map(|column| for_people(column.name).to_owned());
            let pairs: Vec<_> = names.zip(cells.clone()).filter(|(_, cell)| !cell.is_empty()).collect();
            fields::aligned(&pairs)
        };
        self.cells.iter().map(record).collect::<Vec<_>>().join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Item = (String, String);

    const ITEMS: Table<Item> = Table {
        columns: &[
            Column::id("id", |item: &Item| item.0.clone()),
            Column::text("runs", |_| "7".to_owned()).minor(),
            Column::time("due", |_| "2027-01-01T00:00:00.000Z".to_owned()),
            Column::text("note", |item: &Item| item.1.clone()),
            Column::text("revision", |_| "1".to_owned()).wide(),
        ],
        id: |item| item.0.clone(),
        if_empty: "nothing",
    };

    fn grid(id: &str, note: &str, is_wide: bool) -> Grid<Item> {
        let body = serde_json::json!({ "items": [[id, note]] }).to_string();
        let rows = rows(body.as_bytes(), "items").expect("a list");
        Grid::new(&ITEMS, &rows, is_wide, |zone| Times::local(zone, false))
    }

    #[test]
    fn a_table_fits_every_width_that_holds_its_ids() {
        let grid = grid("invoice-7000", &"word ".repeat(40), false);
        for width in 12..120 {
            let (text, _) = grid.fitted(width);
            let widest = text.lines().map(|line| line.chars().count()).max();
            assert!(widest <= Some(width.into()), "{width}:\n{text}");
            assert!(text.contains("invoice-7000"), "{width}:\n{text}");
        }
    }

    #[test]
    fn minor_columns_are_hidden_first_and_then_the_rightmost() {
        let grid = grid("ab", "note", false);
        assert!(grid.fitted(39).1.is_empty());
        assert_eq!(grid.fitted(38).1, ["runs"]);
        assert_eq!(grid.fitted(32).1, ["runs", "note"]);
    }

    #[test]
    fn an_id_wider_than_the_terminal_stays_on_one_line() {
        let id = "x".repeat(100);
        assert!(grid(&id, "", false).fitted(40).0.contains(&id));
    }

    #[test]
    fn wide_output_that_does_not_fit_becomes_records() {
        let expected = "id        a\nruns      7\ndue       2027-01-01 00:00:00 UTC\nrevision  1\n";
        assert_eq!(grid("a", "", true).fitted(40), (expected.to_owned(), Vec::new()));
    }

    #[test]
    fn a_line_break_in_a_value_is_escaped() {
        assert!(grid("a", "b\nc", false).full().contains(r"b\nc"));
    }
}
