//! Prints responses in the format that `-o table|wide|json|yaml|id` selects.
//!
//! JSON and YAML show what the server sent: members keep their order, and numbers their digits. Only control characters are escaped, so
//! that a value stays on its line. Tables and times adapt to a terminal; what a pipe gets is stable, because scripts read it.
//!
//! One rule holds for every command that reports something: with `-o json`, standard output has nothing but JSON. A command
//! that prints an API's objects flattens [`Show`], and any other flattens [`Format`].

use std::io;

use anyhow::Context;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::output::fields::{ArrayStyle, Style};
use crate::output::table::{Grid, Row, Table};
use crate::output::times::Times;
use crate::{complain, print, print_status, terminal};
use xcron_types::json::JsonMembers;
use xcron_types::text::{escaped, escaped_json};

mod fields;
pub(super) mod table;
pub(super) mod times;
pub(super) mod words;
pub(super) mod yaml;

/// The flags that select the output format.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(super) struct Show {
    /// Output format: wide adds details, json prints one object per line, id prints one id per line
    #[arg(
        short = 'o',
        long = "output",
        global = true,
        value_name = "FORMAT",
        value_enum,
        default_value_t
    )]
    form: Form,
    /// Same as -o json
    #[arg(long, global = true, conflicts_with = "form")]
    json: bool,
    /// Show times in UTC instead of the task's time zone; piped output always uses UTC
    #[arg(long, global = true)]
    pub(super) utc: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Form {
    #[default]
    Table,
    Wide,
    Json,
    Yaml,
    Id,
}

/// The flags that select the output format of a command that has no tables or ids to print.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(super) struct Format {
    /// Output format: json prints one object per line
    #[arg(
        short = 'o',
        long = "output",
        global = true,
        value_name = "FORMAT",
        value_enum,
        default_value_t
    )]
    notation: Notation,
    /// Same as -o json
    #[arg(long, global = true, conflicts_with = "notation")]
    json: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
enum Notation {
    #[default]
    Text,
    Json,
}

impl Format {
    pub(super) fn is_json(self) -> bool {
        self.json || self.notation == Notation::Json
    }

    /// Prints a result: `text` for people, or `value` as JSON.
    pub(super) fn result(self, text: &str, value: &impl Serialize) -> anyhow::Result<()> {
        if self.is_json() {
            return self.if_json(value);
        }
        Ok(print(text)?)
    }

    /// Prints text that only people need. It goes to standard error if standard output carries JSON.
    pub(super) fn text(self, text: &str) -> io::Result<()> {
        print_for_people(text, !self.is_json())
    }

    /// Prints a result that people get through [`Self::text`].
    pub(super) fn if_json(self, value: &impl Serialize) -> anyhow::Result<()> {
        if self.is_json() {
            print(&json_line(value)?)?;
        }
        Ok(())
    }
}

pub(super) fn json_line(value: &impl Serialize) -> serde_json::Result<String> {
    Ok(escaped_json(&serde_json::to_string(value)?) + "\n")
}

fn print_for_people(text: &str, owns_stdout: bool) -> io::Result<()> {
    if owns_stdout {
        return print(text);
    }
    if !text.is_empty() {
        print_status(text.trim_end_matches('\n'));
    }
    Ok(())
}

impl Show {
    /// Prints text that only people need. It goes to standard error if standard output is meant for a program.
    pub(super) fn text(self, text: &str) -> io::Result<()> {
        print_for_people(text, self.is_for_people())
    }

    pub(super) fn form(self) -> Form {
        if self.json { Form::Json } else { self.form }
    }

    /// Whether the output is meant for people, and not for programs.
    pub(super) fn is_for_people(self) -> bool {
        matches!(self.form(), Form::Table | Form::Wide)
    }

    /// Whether a table or text goes to a terminal.
    pub(super) fn is_interactive(self) -> bool {
        self.is_for_people() && terminal::width().is_some()
    }

    /// Whether times are shown in a task's zone, so that the zone is worth looking up.
    pub(super) fn uses_zones(self) -> bool {
        self.is_interactive() && !self.utc
    }

    /// How the timestamps of something in this time zone are printed.
    pub(super) fn times(self, zone: Option<&str>) -> Times {
        if self.is_interactive() {
            Times::local(zone.filter(|_| !self.utc), self.form() == Form::Wide)
        } else {
            Times::default()
        }
    }

    /// Prints a list.
    pub(super) fn table<T>(self, rows: &[Row<T>], table: &Table<T>) -> anyhow::Result<()> {
        let (text, hidden) = self.table_text(rows, table)?;
        print(&text)?;
        if !hidden.is_empty() {
            complain(&format!("hidden columns: {} (use -o wide)", hidden.join(", ")));
        }
        Ok(())
    }

    /// Prints one object, field by field. `id` names the field that `-o id` prints.
    pub(super) fn one(self, body: &[u8], id: &str) -> anyhow::Result<()> {
        Ok(print(&self.one_text(body, id, &self.style(None))?)?)
    }

    /// Like [`Self::one`], for the response to a write whose notes a person has already seen.
    pub(super) fn written(self, body: &[u8], id: &str) -> anyhow::Result<()> {
        let style = Style {
            except: &["notes"],
            ..self.style(None)
        };
        Ok(print(&self.one_text(body, id, &style)?)?)
    }

    /// Prints a task as [`Self::one`] does, but with times in `zone`, without the fields in `except`, and with no array as JSON.
    pub(super) fn task(self, body: &[u8], zone: Option<&str>, except: &[&str]) -> anyhow::Result<()> {
        let between_objects = if self.is_interactive() { "\n" } else { "; " };
        let style = Style {
            arrays: ArrayStyle::List { between_objects },
            except,
            ..self.style(zone)
        };
        Ok(print(&self.one_text(body, "id", &style)?)?)
    }

    /// Reports a successful write to `id`: `message` for people, the response body for programs.
    pub(super) fn done(self, id: &str, body: &[u8], message: &str) -> anyhow::Result<()> {
        if self.is_for_people() {
            return Ok(print(&format!("{message}\n"))?);
        }
        self.print_for_programs(id, body)
    }

    /// Prints the response `body` as JSON or YAML, or only `id` if the user has asked for ids.
    pub(super) fn print_for_programs(self, id: &str, body: &[u8]) -> anyhow::Result<()> {
        if self.form() == Form::Id {
            return Ok(print(&format!("{id}\n"))?);
        }
        self.one(body, "id")
    }

    fn style(self, zone: Option<&str>) -> Style<'static> {
        Style {
            times: self.times(zone),
            shows_empty_fields: self.form() == Form::Wide,
            arrays: if self.is_interactive() {
                ArrayStyle::List { between_objects: "\n" }
            } else {
                ArrayStyle::Json
            },
            except: &[],
        }
    }

    /// The text of a list, and the columns that did not fit.
    fn table_text<T>(self, rows: &[Row<T>], table: &Table<T>) -> anyhow::Result<(String, Vec<&'static str>)> {
        let text = match self.form() {
            Form::Json => rows.iter().map(|row| escaped_json(row.json.get()) + "\n").collect(),
            Form::Yaml => yaml::list(&rows.iter().map(|row| &*row.json).collect::<Vec<_>>())?,
            Form::Id => {
                let line = |row: &Row<T>| escaped(&(table.id)(&row.value)).into_owned() + "\n";
                rows.iter().map(line).collect()
            }
            Form::Table | Form::Wide if rows.is_empty() => format!("{}\n", table.if_empty),
            Form::Table | Form::Wide => {
                let grid = Grid::new(table, rows, self.form() == Form::Wide, |zone| self.times(zone));
                match terminal::width() {
                    Some(width) => return Ok(grid.fitted(width)),
                    None => grid.full(),
                }
            }
        };
        Ok((text, Vec::new()))
    }

    fn one_text(self, body: &[u8], id: &str, style: &Style<'_>) -> anyhow::Result<String> {
        let json = serde_json::from_slice(body).context("the response is not JSON; is this an xcron API?")?;
        match self.form() {
            Form::Json => Ok(escaped_json(RawValue::get(json)) + "\n"),
            Form::Yaml => yaml::one(json),
            Form::Id => id_line(body, id),
            Form::Table | Form::Wide => style.text(json),
        }
    }
}

/// Prints a node's notes on standard error. They may quote the names of a user's fields.
pub(super) fn print_notes<'n>(notes: impl IntoIterator<Item = &'n String>) {
    for note in notes {
        complain(&format!("note: {}", escaped(note)));
    }
}

/// The field `id` of an object: a string without its quotes, and nothing for `null`.
fn id_line(object: &[u8], id: &str) -> anyhow::Result<String> {
    let JsonMembers(members) = serde_json::from_slice(object)?;
    let json = members.iter().find(|(name, _)| name == id).map(|(_, json)| json.get());
    let json = json.filter(|json| *json != "null").unwrap_or_default();
    let text: String = serde_json::from_str(json).unwrap_or_else(|_| json.to_owned());
    Ok(format!("{}\n", escaped(&text)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::table::{Column, rows};

    #[derive(serde::Deserialize)]
    struct Item {
        id: String,
        e: String,
    }

    const ITEMS: Table<Item> = Table {
        columns: &[
            Column::id("id", |item: &Item| item.id.clone()),
            Column::text("note", |item: &Item| item.e.clone()).wide(),
        ],
        id: |item| item.id.clone(),
        if_empty: "nothing",
    };
    const ITEM: &str = r#"{"id":"b","big":123456789012345678901234567890,"a":{"x":null,"z":[1]},"e":"it: is"}"#;

    fn show(form: Form) -> Show {
        Show {
            form,
            ..Show::default()
        }
    }

    fn list(form: Form, items: &str) -> String {
        let rows = rows(format!(r#"{{"items":[{items}]}}"#).as_bytes(), "items").expect("a list");
        show(form).table_text(&rows, &ITEMS).expect("JSON").0
    }

    /// As a pipe gets it, even if the tests run on a terminal.
    fn one(form: Form, item: &str) -> String {
        let style = Style {
            arrays: ArrayStyle::Json,
            ..show(form).style(None)
        };
        show(form).one_text(item.as_bytes(), "id", &style).expect("JSON")
    }

    #[test]
    fn a_list_has_five_forms() {
        assert_eq!(list(Form::Json, ITEM), format!("{ITEM}\n"));
        assert_eq!(list(Form::Id, ITEM), "b\n");
        let table = list(Form::Table, ITEM);
        assert!(table.contains('b') && !table.contains("it: is"), "{table}");
        assert!(list(Form::Wide, ITEM).contains("it: is"));
        assert_eq!(list(Form::Table, ""), "nothing\n");
        assert_eq!(list(Form::Json, ""), "");
        assert_eq!(list(Form::Yaml, ""), "[]\n");
    }

    #[test]
    fn one_object_is_shown_field_by_field() {
        assert_eq!(
            one(Form::Table, ITEM),
            "id   b\nbig  123456789012345678901234567890\na.z  [1]\ne    it: is\n"
        );
        assert!(one(Form::Wide, ITEM).contains("a.x  null\n"));
        assert_eq!(one(Form::Json, ITEM), format!("{ITEM}\n"));
        assert_eq!(one(Form::Id, ITEM), "b\n");
    }

    #[test]
    fn a_value_stays_on_its_line_in_every_form() {
        let item = "{\"id\":\"a\\nb\",\"c\\nd\":[1,\r\n\t2]}";
        for (form, wanted) in [
            (Form::Table, "id    a\\nb\nc\\nd  [1,   2]\n"),
            (Form::Json, "{\"id\":\"a\\nb\",\"c\\nd\":[1,   2]}\n"),
            (Form::Id, "a\\nb\n"),
        ] {
            assert_eq!(one(form, item), wanted);
        }
    }

    #[test]
    fn yaml_keeps_the_order_and_the_digits() {
        let wanted = "id: b\nbig: 123456789012345678901234567890\na:\n  x: null\n  z:\n    - 1\ne: \"it: is\"\n";
        assert_eq!(one(Form::Yaml, ITEM), wanted);
        let listed = list(Form::Yaml, ITEM);
        assert!(listed.starts_with("- id: b\n  big: "), "{listed}");
    }
}
