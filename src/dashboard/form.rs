//! A form whose fields stand for the values of a JSON object. It is filled from the object, and makes one from what was typed.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::definition::{object, value_at};
use crate::error::PageError;
use crate::times::Times;
use crate::visit::Visit;
use xcron_types::json::{RawJson, Timestamp};
use xcron_types::language::Phrase;
use xcron_types::text::escaped_except;

/// The choice that stands for an object, whose values other fields have.
pub(crate) const CUSTOM: &str = "custom";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    LongText,
    Time,
    Number,
    Flag,
    Json,
    /// One of the options.
    Choice,
    /// The same, and its value decides which other fields apply.
    Switch,
    /// Any of the options, as an array.
    Choices,
    /// Words, separated by commas.
    List,
    /// A name and a value on each line.
    Pairs(char),
    /// Not shown, and `true` whenever it applies.
    Implied,
}

pub(crate) struct Field {
    pub(crate) name: &'static str,
    /// Of its value in the object, such as `callback.url`. Empty if it has none.
    path: &'static str,
    pub(crate) kind: Kind,
    pub(crate) label: Phrase<'static>,
    pub(crate) example: &'static str,
    pub(crate) help: String,
    /// Values and their labels.
    pub(crate) options: Vec<(String, String)>,
    /// It applies only while a switch has one of these values, separated by spaces. Empty: always.
    pub(crate) only: &'static str,
    pub(crate) is_wide: bool,
    pub(crate) value: String,
    /// Why its value was rejected.
    pub(crate) error: Option<String>,
}

pub(crate) struct Section {
    pub(crate) title: Phrase<'static>,
    /// It starts closed, unless a field has a value.
    pub(crate) is_optional: bool,
    pub(crate) fields: Vec<Field>,
}

pub(crate) struct Form(pub(crate) Vec<Section>);

impl Field {
    pub(crate) fn new(name: &'static str, path: &'static str, kind: Kind, label: Phrase<'static>) -> Self {
        Self {
            name,
            path,
            kind,
            label,
            example: "",
            help: String::new(),
            options: Vec::new(),
            only: "",
            is_wide: matches!(
                kind,
                Kind::LongText | Kind::Json | Kind::Pairs(_) | Kind::Choices | Kind::Flag
            ),
            value: String::new(),
            error: None,
        }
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

    pub(crate) fn only(self, only: &'static str) -> Self {
        Self { only, ..self }
    }

    pub(crate) fn wide(self) -> Self {
        Self { is_wide: true, ..self }
    }

    pub(crate) fn option(mut self, value: &str, label: impl Into<String>) -> Self {
        self.options.push((value.to_owned(), label.into()));
        self
    }

    /// Options that are their own labels.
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

    fn fill(&mut self, json: &str, times: &Times) {
        let string = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let value: Value = serde_json::from_str(json).unwrap_or_default();
        let text = match (self.kind, &value) {
            (Kind::Json, _) => json.to_owned(),
            (Kind::Choice, Value::Bool(_)) => string(&value),
            (_, Value::Null | Value::Bool(false)) => String::new(),
            (Kind::Pairs(separator), Value::Object(pairs)) => {
                let space = if separator == ':' { " " } else { "" };
                pairs
                    .iter()
                    .map(|(name, value)| format!("{name}{separator}{space}{}", string(value)))
                    .collect::<Vec<_>>()
                    .join("\n")
            }
            (_, Value::Object(_)) => CUSTOM.to_owned(),
            (_, Value::Array(items)) => items.iter().map(string).collect::<Vec<_>>().join(", "),
            (Kind::Time, _) => string(&value)
                .parse::<Timestamp>()
                .map_or_else(|_| string(&value), |at| times.typed(at)),
            _ => string(&value),
        };
        // As the browser will send it back.
        let kept: &[char] = if self.is_multiline() { &['\n', '\t'] } else { &[] };
        self.value = escaped_except(text.replace("\r\n", "\n").replace('\r', "\n").trim(), kept).into_owned();
        // A default has the empty option.
        if !self.options.is_empty() && self.value == self.example {
            self.value.clear();
        }
    }

    /// The value as JSON; `None` if it is absent. The API reports what else is wrong with it.
    fn json(&self, v: &Visit) -> Result<Option<String>, PageError> {
        let string = || Value::from(self.value.as_str()).to_string();
        Ok(Some(match self.kind {
            Kind::Implied => "true".to_owned(),
            _ if self.value.is_empty() => return Ok(None),
            Kind::Switch if self.value == CUSTOM => return Ok(None),
            Kind::Flag => "true".to_owned(),
            // A choice between yes, no and a default.
            Kind::Choice if self.options.iter().map(|(value, _)| value).eq(["", "true", "false"]) => {
                (self.value == "true").to_string()
            }
            Kind::Number => self
                .value
                .parse::<serde_json::Number>()
                .map_or_else(|_| string(), |number| number.to_string()),
            Kind::Json => {
                let invalid =
                    |error| PageError::bad_request(v.t("“{}” must be valid JSON: {}").with(&self.label).with(error));
                self.value.parse::<RawJson>().map_err(invalid)?.into_string()
            }
            Kind::Choices | Kind::List => self.words().collect::<Value>().to_string(),
            Kind::Pairs(separator) => pairs(v, &self.value, separator)?,
            Kind::Text | Kind::LongText | Kind::Time | Kind::Choice | Kind::Switch => string(),
        }))
    }
}

fn pairs(v: &Visit, text: &str, separator: char) -> Result<String, PageError> {
    let pair = |line: &str| {
        let (name, value) = line.split_once(separator).ok_or_else(|| {
            let detail = v.t("The line “{}” must have “{}” between the name and the value.");
            PageError::bad_request(detail.with(line).with(separator))
        })?;
        Ok((name.trim().to_owned(), Value::from(value.trim()).to_string()))
    };
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    Ok(object(lines.map(pair).collect::<Result<_, PageError>>()?))
}

impl Section {
    pub(crate) fn new(title: Phrase<'static>, fields: Vec<Field>) -> Self {
        Self {
            title,
            is_optional: false,
            fields,
        }
    }

    pub(crate) fn optional(title: Phrase<'static>, fields: Vec<Field>) -> Self {
        Self {
            title,
            is_optional: true,
            fields,
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.is_optional
            || self
                .fields
                .iter()
                .any(|field| !field.value.is_empty() || field.error.is_some())
    }
}

impl Form {
    fn fields(&self) -> impl Iterator<Item = &Field> {
        self.0.iter().flat_map(|section| &section.fields)
    }

    fn fields_mut(&mut self) -> impl Iterator<Item = &mut Field> {
        self.0.iter_mut().flat_map(|section| &mut section.fields)
    }

    pub(crate) fn get(&self, name: &str) -> &str {
        self.fields()
            .find(|field| field.name == name)
            .map_or("", |field| &field.value)
    }

    /// Gives a field this value, unless it has one.
    pub(crate) fn suggest(&mut self, name: &str, value: &str) {
        if let Some(field) = self
            .fields_mut()
            .find(|field| field.name == name && field.value.is_empty())
        {
            value.clone_into(&mut field.value);
        }
    }

    /// Takes the values of a stored object. Times are shown in the zone of `times`.
    pub(crate) fn fill(&mut self, json: &str, times: &Times) {
        for field in self.fields_mut() {
            if let Some(value) = value_at(json, field.path) {
                field.fill(value, times);
            }
        }
    }

    /// Takes what the visitor has sent, in place of all values.
    pub(crate) fn read(&mut self, v: &Visit) {
        for field in self.fields_mut() {
            field.value = match field.kind {
                Kind::Choices => v.fields.all(field.name).collect::<Vec<_>>().join(", "),
                _ => v.fields.get(field.name).to_owned(),
            };
            let error = v.error().filter(|error| error.field.as_deref() == Some(field.path));
            let (path, label) = (format!("`{}`", field.path), format!("“{}”", field.label));
            field.error = error.map(|error| error.detail.replace(&path, &label));
        }
    }

    /// The object of the fields that apply, and whose paths are wanted.
    pub(crate) fn json(&self, v: &Visit, is_wanted: impl Fn(&str) -> bool) -> Result<String, PageError> {
        let is_chosen = |value| {
            self.fields()
                .any(|field| field.kind == Kind::Switch && field.value == value)
        };
        let mut values = Vec::new();
        for field in self
            .fields()
            .filter(|field| !field.path.is_empty() && is_wanted(field.path))
        {
            if field.only.is_empty() || field.only.split(' ').any(is_chosen) {
                values.extend(field.json(v)?.map(|json| (field.path, json)));
            }
        }
        Ok(nested(values))
    }

    #[cfg(test)]
    pub(crate) fn paths(&self) -> Vec<&'static str> {
        self.fields().map(|field| field.path).collect()
    }
}

fn nested(values: Vec<(&str, String)>) -> String {
    let (mut members, mut below) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (path, json) in values {
        match path.split_once('.') {
            Some((name, rest)) => below.entry(name).or_default().push((rest, json)),
            None => members.push((path.to_owned(), json)),
        }
    }
    members.extend(
        below
            .into_iter()
            .map(|(name, values)| (name.to_owned(), nested(values))),
    );
    object(members)
}
