//! HTML forms whose fields map to paths in a JSON object. A form can be filled from such an object, and can build one
//! from the visitor's input.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

use crate::definition::{object, value_at};
use crate::error::PageError;
use crate::times::Times;
use crate::visit::Visit;
use xcron_types::json::{RawJson, Timestamp};
use xcron_types::language::Phrase;
use xcron_types::text::escaped_except;

pub(crate) use edits::Edits;

mod edits;
mod marks;

/// The option that means "not a preset": the JSON value is then an object built from other fields, as in a custom retry
/// policy.
pub(crate) const CUSTOM_OPTION: &str = "custom";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    LongText,
    Time,
    Number,
    Flag,
    Json,
    /// A selection of exactly one option.
    Choice,
    /// Like `Choice`, but the selected value also decides which other fields apply: see [`Field::only_if_selected`].
    ControllingChoice,
    /// A selection of any number of options, sent as a JSON array.
    Choices,
    /// A text field of comma-separated words, sent as a JSON array.
    List,
    /// A text area with a name and a value on each line, separated by this character. Sent as a JSON object.
    Pairs(char),
    /// A field with no visible input, which is sent as `true` whenever its `shown_if_selected` condition holds.
    HiddenTrue,
}

impl Kind {
    fn is_wide_by_default(self) -> bool {
        matches!(
            self,
            Self::LongText | Self::Json | Self::Pairs(_) | Self::Choices | Self::Flag
        )
    }
}

pub(crate) struct Field {
    pub(crate) name: &'static str,
    /// The path of this field's value in the JSON object, such as `callback.url`. Empty if the value is not sent.
    path: &'static str,
    pub(crate) kind: Kind,
    pub(crate) label: Phrase<'static>,
    /// The placeholder that an empty text input shows.
    pub(crate) example: &'static str,
    /// The API's default, if a selection represents it by the option with the empty value.
    default_value: &'static str,
    pub(crate) help: String,
    /// What a drop-down list promises. Each text is shown only while it is true.
    pub(crate) promises: Option<Promises>,
    /// The selectable options, as pairs of value and label.
    pub(crate) options: Vec<(String, String)>,
    /// The field applies only while a `ControllingChoice` field has one of these space-separated values. Empty means
    /// always.
    pub(crate) shown_if_selected: &'static str,
    pub(crate) is_wide: bool,
    is_required: bool,
    /// The name of the field without which this one means nothing. Empty if there is none.
    depends_on: &'static str,
    pub(crate) value: String,
    /// The stored value of a `LongText`, with the line endings and the outer white space that `value` lacks.
    stored_text: String,
    /// The checksum of the stored value that the visitor has seen.
    shown: u32,
    /// Whether `value` comes from the visitor.
    is_edited: bool,
    /// The validation error to show for this field.
    pub(crate) error: Option<String>,
}

pub(crate) struct Promises {
    /// What holds while the option with the empty value is selected.
    pub(crate) if_unset: Phrase<'static>,
    /// What holds with any other option.
    pub(crate) if_set: Phrase<'static>,
}

pub(crate) struct Section {
    pub(crate) title: Phrase<'static>,
    /// Whether the section starts collapsed. It still opens if one of its fields has a value or an error.
    pub(crate) is_optional: bool,
    /// Whether an optional section stays collapsed although its fields have values, because those are only defaults.
    has_defaults: bool,
    pub(crate) fields: Vec<Field>,
}

pub(crate) struct Form(pub(crate) Vec<Section>);

impl Field {
    /// Creates an empty form field. `name` identifies it in the HTML form. It is also the field's key in the JSON that
    /// the form builds, unless [`Self::json_path`] sets another.
    pub(crate) fn new(name: &'static str, kind: Kind, label: Phrase<'static>) -> Self {
        Self {
            name,
            path: name,
            kind,
            label,
            example: "",
            default_value: "",
            help: String::new(),
            promises: None,
            options: Vec::new(),
            shown_if_selected: "",
            is_wide: kind.is_wide_by_default(),
            is_required: false,
            depends_on: "",
            value: String::new(),
            stored_text: String::new(),
            shown: 0,
            is_edited: false,
            error: None,
        }
    }

    /// Sets the place of the value in the JSON object, such as `callback.url`.
    pub(crate) fn json_path(self, path: &'static str) -> Self {
        Self { path, ..self }
    }

    pub(crate) fn omit_from_json(self) -> Self {
        self.json_path("")
    }

    pub(crate) fn example(self, example: &'static str) -> Self {
        Self { example, ..self }
    }

    pub(crate) fn help(self, help: Phrase<'_>) -> Self {
        Self {
            help: help.into(),
            ..self
        }
    }

    pub(crate) fn promises(self, promises: Promises) -> Self {
        Self {
            promises: Some(promises),
            ..self
        }
    }

    /// Makes the field apply only while a `ControllingChoice` field has one of these space-separated values.
    pub(crate) fn only_if_selected(self, shown_if_selected: &'static str) -> Self {
        Self {
            shown_if_selected,
            ..self
        }
    }

    pub(crate) fn required(self) -> Self {
        Self {
            is_required: true,
            ..self
        }
    }

    /// While the field `depends_on` is empty, a stored value of this one is removed, and a typed one is refused.
    pub(crate) fn depends_on(self, depends_on: &'static str) -> Self {
        Self { depends_on, ..self }
    }

    pub(crate) fn wide(self) -> Self {
        Self { is_wide: true, ..self }
    }

    pub(crate) fn option(mut self, value: &str, label: impl Into<String>) -> Self {
        self.options.push((value.to_owned(), label.into()));
        self
    }

    /// Adds the option that omits the field from the JSON object.
    pub(crate) fn unset_option(self, label: impl Into<String>) -> Self {
        self.option("", label)
    }

    /// Like [`Self::unset_option`], but the option is also selected if the stored object spells out `default_value`.
    pub(crate) fn default_option(self, default_value: &'static str, label: impl Into<String>) -> Self {
        Self { default_value, ..self }.unset_option(label)
    }

    pub(crate) fn always_and_never_options(self, visit: &Visit) -> Self {
        self.option("true", visit.t("Always")).option("false", visit.t("Never"))
    }

    /// Adds options whose labels are the same as their values.
    pub(crate) fn options<'n>(self, names: impl IntoIterator<Item = &'n str>) -> Self {
        names.into_iter().fold(self, |field, name| field.option(name, name))
    }

    pub(crate) fn is_multiline(&self) -> bool {
        matches!(self.kind, Kind::Json | Kind::LongText | Kind::Pairs(_))
    }

    pub(crate) fn has(&self, option: &str) -> bool {
        self.words().any(|word| word == option)
    }

    fn words(&self) -> impl Iterator<Item = &str> {
        self.value.split([',', '，', ' ', '\n']).filter(|word| !word.is_empty())
    }

    /// Sets the field's input from its stored JSON value.
    fn fill(&mut self, json: &str, times: &Times) {
        let text = self.json_to_input_text(json, times);

        self.value = self.as_browser_sends(&text);
        if self.kind == Kind::LongText {
            self.stored_text = text;
        }

        // In a drop-down list, the option for the API's default has an empty value. Select that option.
        if self.value == self.default_value {
            self.value.clear();
        }
    }

    /// A field that the visitor does not touch must be submitted unchanged. Browsers rewrite line endings and may drop
    /// control characters, so this normalises the line endings and escapes the control characters.
    fn as_browser_sends(&self, text: &str) -> String {
        let allowed_controls: &[char] = if self.is_multiline() { &['\n', '\t'] } else { &[] };
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        escaped_except(text.trim(), allowed_controls).into_owned()
    }

    /// The input of a `LongText`, with the line endings and the outer white space of its stored value.
    fn long_text(&self, visit: &Visit) -> Result<String, PageError> {
        let stored = self.stored_text.as_str();
        let (before, after) = stored.split_once(stored.trim()).unwrap_or_default();
        let line_end = if stored.trim().contains("\r\n") { "\r\n" } else { "\n" };
        let restore = |input: &str| [before, &input.replace('\n', line_end), after].concat();

        if self.is_edited && restore(&self.as_browser_sends(stored)) != stored {
            let detail = visit.t("“{}” has characters that this field would change. Use “Edit as JSON”.");
            return Err(PageError::bad_request(detail.with(&self.label)).about(self.path));
        }
        Ok(restore(&self.value))
    }

    /// Converts a stored JSON value to the text that represents it in this kind of field.
    fn json_to_input_text(&self, json: &str, times: &Times) -> String {
        if self.kind == Kind::Json {
            return json.to_owned();
        }

        let value: Value = serde_json::from_str(json).unwrap_or_default();
        match &value {
            Value::Null => String::new(),
            // A `Choice` shows `false` as one of its options. Other fields, such as a checkbox, stay empty.
            Value::Bool(false) if self.kind != Kind::Choice => String::new(),
            Value::Object(members) => self.object_to_input_text(members),
            Value::Array(items) => items.iter().map(unquoted).collect::<Vec<_>>().join(", "),
            scalar if self.kind == Kind::Time => time_to_input_text(scalar, times),
            scalar => unquoted(scalar),
        }
    }

    /// Converts a stored JSON object to the text that represents it in this kind of field.
    fn object_to_input_text(&self, members: &serde_json::Map<String, Value>) -> String {
        match self.kind {
            Kind::Pairs(separator) => pairs_to_text(members, separator),
            // Other fields list presets, such as retry policies. A preset is stored as a string, so an object
            // selects the option "Custom".
            _ => CUSTOM_OPTION.to_owned(),
        }
    }

    /// Whether the field's options are exactly "unset", `true` and `false`.
    fn has_boolean_options(&self) -> bool {
        self.options.iter().map(|(value, _)| value).eq(["", "true", "false"])
    }

    /// Converts the field's input to JSON text, or to `None` if it should be omitted. Most validation is left to the
    /// API.
    fn json(&self, visit: &Visit) -> Result<Option<String>, PageError> {
        // A `HiddenTrue` field has no input element, so the browser submits no value. It is still sent, as `true`.
        let is_blank = self.value.is_empty() && self.kind != Kind::HiddenTrue;
        // For example, if the retry policy is "Custom" instead of a preset, further fields supply its value.
        let is_set_by_other_fields = self.kind == Kind::ControllingChoice && self.value == CUSTOM_OPTION;
        if is_blank && self.is_required {
            return Err(PageError::invalid(self.path, "is required"));
        }
        if is_blank || is_set_by_other_fields {
            return Ok(None);
        }

        let quoted = || Value::from(self.value.as_str()).to_string();
        let json = match self.kind {
            // A `Flag` is a checkbox. An unticked one is blank, and was omitted above.
            Kind::HiddenTrue | Kind::Flag => "true".to_owned(),
            Kind::Choice if self.has_boolean_options() => (self.value == "true").to_string(),
            Kind::Number => match self.value.parse::<serde_json::Number>() {
                Ok(number) => number.to_string(),
                // Send it as a string, so that the API reports the error.
                Err(_) => quoted(),
            },
            Kind::Json => match self.value.parse::<RawJson>() {
                Ok(json) => json.into_string(),
                Err(error) => {
                    let detail = visit.t("“{}” must be valid JSON: {}").with(&self.label).with(error);
                    return Err(PageError::bad_request(detail).about(self.path));
                }
            },
            Kind::Choices | Kind::List => self.words().collect::<Value>().to_string(),
            Kind::Pairs(separator) => {
                pairs_to_json(visit, &self.value, separator).map_err(|error| error.about(self.path))?
            }
            Kind::LongText => Value::from(self.long_text(visit)?).to_string(),
            Kind::Text | Kind::Time | Kind::Choice | Kind::ControllingChoice => quoted(),
        };
        Ok(Some(json))
    }
}

/// Converts lines such as `name=value` to a JSON object.
fn pairs_to_json(visit: &Visit, text: &str, separator: char) -> Result<String, PageError> {
    let mut members = Vec::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let Some((name, value)) = line.split_once(separator) else {
            let detail = visit.t("The line “{}” must have “{}” between the name and the value.");
            return Err(PageError::bad_request(detail.with(line).with(separator)));
        };
        members.push((name.trim().to_owned(), Value::from(value.trim()).to_string()));
    }
    Ok(object(members))
}

fn pairs_to_text(pairs: &serde_json::Map<String, Value>, separator: char) -> String {
    let space = if separator == ':' { " " } else { "" };
    let lines = pairs
        .iter()
        .map(|(name, value)| format!("{name}{separator}{space}{}", unquoted(value)));
    lines.collect::<Vec<_>>().join("\n")
}

/// Formats a stored timestamp for an input field, in the time zone of `times`. Any other value is shown as it is.
fn time_to_input_text(value: &Value, times: &Times) -> String {
    let text = unquoted(value);
    match text.parse::<Timestamp>() {
        Ok(at) => times.format_for_input(at),
        Err(_) => text,
    }
}

/// Returns the content of a string, or the JSON text of any other value.
fn unquoted(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

impl Section {
    pub(crate) fn new(title: Phrase<'static>, fields: Vec<Field>) -> Self {
        Self {
            title,
            is_optional: false,
            has_defaults: false,
            fields,
        }
    }

    pub(crate) fn optional(title: Phrase<'static>, fields: Vec<Field>) -> Self {
        Self {
            title,
            is_optional: true,
            has_defaults: false,
            fields,
        }
    }

    /// Collapses the section, whatever values its fields have.
    pub(crate) fn collapse(&mut self) {
        self.is_optional = true;
        self.has_defaults = true;
    }

    pub(crate) fn is_open(&self) -> bool {
        let has_error = self.fields.iter().any(|field| field.error.is_some());
        let has_value = self.fields.iter().any(|field| !field.value.is_empty());
        !self.is_optional || has_error || (has_value && !self.has_defaults)
    }
}

impl Form {
    fn fields(&self) -> impl Iterator<Item = &Field> {
        self.0.iter().flat_map(|section| &section.fields)
    }

    fn fields_mut(&mut self) -> impl Iterator<Item = &mut Field> {
        self.0.iter_mut().flat_map(|section| &mut section.fields)
    }

    /// Adds the sections of `other` at the end of this form.
    pub(crate) fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub(crate) fn get(&self, name: &str) -> &str {
        self.fields()
            .find(|field| field.name == name)
            .map_or("", |field| &field.value)
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        if let Some(field) = self.fields_mut().find(|field| field.name == name) {
            value.clone_into(&mut field.value);
        }
    }

    /// Sets the named field to `value` if the field is empty.
    pub(crate) fn set_if_empty(&mut self, name: &str, value: &str) {
        if self.get(name).is_empty() {
            self.set(name, value);
        }
    }

    /// Fills the fields from a stored JSON object. Timestamps are shown in the time zone of `times`.
    pub(crate) fn fill(&mut self, json: &str, times: &Times) {
        for field in self.fields_mut() {
            if let Some(value) = value_at(json, field.path) {
                field.fill(value, times);
            }
        }
    }

    pub(crate) fn fill_from(&mut self, stored: &impl Serialize, times: &Times) {
        self.fill(
            &serde_json::to_string(stored).expect("plain structs always encode"),
            times,
        );
    }

    /// Replaces all field values with the visitor's input. [`Edits`] is for a form that shows a stored object.
    pub(crate) fn read_input(&mut self, visit: &Visit) {
        for field in self.fields_mut() {
            field.read_input(visit);
        }
    }

    /// Builds the JSON object from all fields that apply with the current selections.
    pub(crate) fn to_json(&self, visit: &Visit) -> Result<String, PageError> {
        self.json_of_paths(visit, |_| true)
    }

    /// Like [`Self::to_json`], but includes only the fields whose path passes `is_wanted`.
    pub(crate) fn json_of_paths(&self, visit: &Visit, is_wanted: impl Fn(&str) -> bool) -> Result<String, PageError> {
        let mut values = Vec::new();
        for field in self.fields() {
            if field.path.is_empty() || !is_wanted(field.path) || !self.applies(field) {
                continue;
            }
            let Some(json) = field.json(visit)? else { continue };

            match self.missing_dependency(field) {
                None => values.push((field.path, json)),
                Some(missing) if field.is_edited => {
                    let detail = visit.t("“{}” applies only with “{}”: set that, or reset this.");
                    let detail = detail.with(&field.label).with(&missing.label);
                    return Err(PageError::bad_request(detail).about(field.path));
                }
                Some(_) => {}
            }
        }
        Ok(object_from_paths(values))
    }

    /// The field on which `field` depends, if that has no value.
    fn missing_dependency(&self, field: &Field) -> Option<&Field> {
        let other = self.fields().find(|other| other.name == field.depends_on)?;
        (other.value.is_empty() || !self.applies(other)).then_some(other)
    }

    /// Whether the field's `shown_if_selected` condition holds.
    fn applies(&self, field: &Field) -> bool {
        if field.shown_if_selected.is_empty() {
            return true;
        }
        let mut choices = self.fields().filter(|other| other.kind == Kind::ControllingChoice);
        choices.any(|choice| field.shown_if_selected.split(' ').any(|value| choice.value == value))
    }

    #[cfg(test)]
    pub(crate) fn paths(&self) -> Vec<&'static str> {
        self.fields().map(|field| field.path).collect()
    }
}

/// Builds a JSON object from dotted paths and their JSON values, so that `a.b` becomes `{"a": {"b": …}}`.
fn object_from_paths(values: Vec<(&str, String)>) -> String {
    let mut members = Vec::new();
    let mut children = BTreeMap::<_, Vec<_>>::new();
    for (path, json) in values {
        match path.split_once('.') {
            Some((name, rest)) => children.entry(name).or_default().push((rest, json)),
            None => members.push((path.to_owned(), json)),
        }
    }

    for (name, values) in children {
        members.push((name.to_owned(), object_from_paths(values)));
    }
    object(members)
}
