//! What a command prints of a node's answer: `-o table|wide|json|yaml|id`.
//!
//! Values are printed as the node wrote them: members keep their order, and numbers their digits. Only control characters
//! are escaped, so that a value stays on its line. `output/yaml.rs` has the rules of YAML. Used by all commands that show something.

use anyhow::Context;
use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::cli::print;
use xcron_core::form::json::JsonMembers;
use xcron_types::text::{escaped, escaped_json};

mod yaml;

/// The flag that chooses the form of the output.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct Show {
    /// table: for people; wide: with every detail; json: one object a line; id: only the ids, one a line
    #[arg(
        short = 'o',
        long = "output",
        global = true,
        value_name = "FORM",
        value_enum,
        default_value_t
    )]
    form: Form,
    /// The same as -o json
    #[arg(long, global = true, conflicts_with = "form")]
    json: bool,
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

/// A column of a table.
pub(super) struct Column {
    pub(super) name: &'static str,
    pub(super) cell: fn(&Value) -> String,
    /// Shown by `-o wide` alone.
    pub(super) is_wide: bool,
}

impl Column {
    pub(super) const fn new(name: &'static str, cell: fn(&Value) -> String) -> Self {
        Self {
            name,
            cell,
            is_wide: false,
        }
    }

    pub(super) const fn wide(name: &'static str, cell: fn(&Value) -> String) -> Self {
        Self {
            name,
            cell,
            is_wide: true,
        }
    }
}

/// How the things of one kind are listed.
pub(super) struct Listing {
    pub(super) columns: &'static [Column],
    /// The field that `-o id` prints.
    pub(super) id: &'static str,
    /// Printed for people if there is nothing.
    pub(super) if_empty: &'static str,
}

impl Show {
    pub(super) fn form(self) -> Form {
        if self.json { Form::Json } else { self.form }
    }

    /// Whether the output is meant for people, and not for programs.
    pub(super) fn is_for_people(self) -> bool {
        matches!(self.form(), Form::Table | Form::Wide)
    }

    /// Prints several things.
    pub(super) fn list(self, items: &[Box<RawValue>], listing: &Listing) -> anyhow::Result<()> {
        Ok(print(&self.list_text(items, listing)?)?)
    }

    /// Prints one thing; `id` is the field that `-o id` prints.
    pub(super) fn one(self, answer: &[u8], id: &str) -> anyhow::Result<()> {
        Ok(print(&self.one_text(answer, id)?)?)
    }

    /// Prints that a write to `id` is done: `sentence` for people, the answer for programs.
    pub(super) fn done(self, id: &str, answer: &[u8], sentence: &str) -> anyhow::Result<()> {
        match self.form() {
            Form::Table | Form::Wide => Ok(print(&format!("{sentence}\n"))?),
            Form::Id => Ok(print(&format!("{id}\n"))?),
            Form::Json | Form::Yaml => self.one(answer, "id"),
        }
    }

    fn list_text(self, items: &[Box<RawValue>], listing: &Listing) -> anyhow::Result<String> {
        match self.form() {
            Form::Json => Ok(items.iter().map(|item| escaped_json(item.get()) + "\n").collect()),
            Form::Yaml => yaml::list(items),
            Form::Id => items
                .iter()
                .map(|item| id_line(item.get().as_bytes(), listing.id))
                .collect(),
            Form::Table | Form::Wide if items.is_empty() => Ok(format!("{}\n", listing.if_empty)),
            Form::Table | Form::Wide => self.table(items, listing.columns),
        }
    }

    fn table(self, items: &[Box<RawValue>], columns: &[Column]) -> anyhow::Result<String> {
        let is_shown = |column: &&Column| self.form() == Form::Wide || !column.is_wide;
        let columns: Vec<&Column> = columns.iter().filter(is_shown).collect();
        let mut table = Table::new();
        table
            .load_style(UTF8_FULL_CONDENSED)
            .set_header(columns.iter().map(|column| column.name));
        for item in items {
            let value = with_escapes(serde_json::from_str(item.get())?);
            table.add_row(columns.iter().map(|column| (column.cell)(&value)));
        }
        Ok(format!("{table}\n"))
    }

    fn one_text(self, answer: &[u8], id: &str) -> anyhow::Result<String> {
        let raw: &RawValue =
            serde_json::from_slice(answer).context("the answer is no JSON: is that the API of a node?")?;
        match self.form() {
            Form::Json => Ok(escaped_json(raw.get()) + "\n"),
            Form::Yaml => yaml::one(raw),
            Form::Id => id_line(answer, id),
            Form::Table | Form::Wide => {
                let mut fields = Vec::new();
                flatten("", raw, self.form() == Form::Wide, &mut fields)?;
                let width = fields.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
                let lines = fields.iter().map(|(name, value)| format!("{name:<width$}  {value}\n"));
                Ok(lines.collect())
            }
        }
    }
}

/// Escapes every text before a cell is made of it: widths are then right, and a line break in a cell is the column's own.
fn with_escapes(value: Value) -> Value {
    let member = |(name, value): (String, Value)| (escaped(&name).into_owned(), with_escapes(value));
    match value {
        Value::String(text) => escaped(&text).into(),
        Value::Array(values) => values.into_iter().map(with_escapes).collect(),
        Value::Object(members) => members.into_iter().map(member).collect(),
        other => other,
    }
}

fn id_line(item: &[u8], id: &str) -> anyhow::Result<String> {
    let value: Value = serde_json::from_slice(item)?;
    Ok(text(&value[id]) + "\n")
}

/// The fields of an object, those of inner ones as `schedule.cron`. Without `with_empty`, fields that say nothing are left out.
fn flatten(prefix: &str, raw: &RawValue, with_empty: bool, fields: &mut Vec<(String, String)>) -> anyhow::Result<()> {
    if !raw.get().starts_with('{') {
        let value: Value = serde_json::from_str(raw.get())?;
        let shown = if let Value::String(text) = value {
            escaped(&text).into_owned()
        } else {
            escaped_json(raw.get())
        };
        if with_empty || !matches!(shown.as_str(), "" | "null" | "[]") {
            fields.push((escaped(prefix).into_owned(), shown));
        }
        return Ok(());
    }
    let JsonMembers(members) = serde_json::from_str(raw.get())?;
    for (name, value) in members {
        let name = if prefix.is_empty() {
            name.into_owned()
        } else {
            format!("{prefix}.{name}")
        };
        flatten(&name, value, with_empty, fields)?;
    }
    Ok(())
}

/// A value in a cell: a text without its quotes, and nothing for `null`.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => escaped(text).into_owned(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTING: Listing = Listing {
        columns: &[
            Column::new("id", |value| text(&value["id"])),
            Column::wide("big", |value| text(&value["big"])),
        ],
        id: "id",
        if_empty: "nothing",
    };
    const ITEM: &str = r#"{"id":"b","big":123456789012345678901234567890,"a":{"x":null,"z":[1]},"e":"it: is"}"#;

    fn items() -> Vec<Box<RawValue>> {
        vec![RawValue::from_string(ITEM.to_owned()).expect("JSON")]
    }

    #[test]
    fn a_list_has_five_forms() {
        let list = |form, items: &[_]| Show { form, json: false }.list_text(items, &LISTING).expect("JSON");
        assert_eq!(list(Form::Json, &items()), format!("{ITEM}\n"));
        assert_eq!(list(Form::Id, &items()), "b\n");
        let table = list(Form::Table, &items());
        assert!(table.contains("id") && !table.contains("big"), "{table}");
        assert!(list(Form::Wide, &items()).contains("big"));
        assert_eq!(list(Form::Table, &[]), "nothing\n");
        assert_eq!(list(Form::Json, &[]), "");
        assert_eq!(list(Form::Yaml, &[]), "[]\n");
    }

    #[test]
    fn one_thing_is_shown_field_by_field() {
        let one = |form| {
            Show { form, json: false }
                .one_text(ITEM.as_bytes(), "id")
                .expect("JSON")
        };
        assert_eq!(
            one(Form::Table),
            "id   b\nbig  123456789012345678901234567890\na.z  [1]\ne    it: is\n"
        );
        assert!(one(Form::Wide).contains("a.x  null\n"));
        assert_eq!(one(Form::Json), format!("{ITEM}\n"));
        assert_eq!(one(Form::Id), "b\n");
    }

    #[test]
    fn a_value_stays_on_its_line_in_every_form() {
        let item = "{\"id\":\"a\\nb\",\"c\\nd\":[1,\r\n\t2]}";
        for (form, wanted) in [
            (Form::Table, "id    a\\nb\nc\\nd  [1,   2]\n"),
            (Form::Json, "{\"id\":\"a\\nb\",\"c\\nd\":[1,   2]}\n"),
            (Form::Id, "a\\nb\n"),
        ] {
            let shown = Show { form, json: false }.one_text(item.as_bytes(), "id");
            assert_eq!(shown.expect("JSON"), wanted);
        }
    }

    #[test]
    fn yaml_keeps_the_order_and_the_digits() {
        let yaml = Show {
            form: Form::Yaml,
            json: false,
        };
        let wanted = "id: b\nbig: 123456789012345678901234567890\na:\n  x: null\n  z:\n    - 1\ne: \"it: is\"\n";
        assert_eq!(yaml.one_text(ITEM.as_bytes(), "id").expect("JSON"), wanted);
        let listed = yaml.list_text(&items(), &LISTING).expect("JSON");
        assert!(listed.starts_with("- id: b\n  big: "), "{listed}");
    }
}
