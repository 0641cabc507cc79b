//! Reads the tasks and other resources from the files of `xcron apply`, substitutes variables, and makes every check
//! that needs no node.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::apply::document::{self, Node, ParseError, Value};
use crate::exit::usage;
use xcron_core::directory::resource::{RESOURCES, ResourceKind};
use xcron_types::json::{Invalid, JsonMembers, RawJson};
use xcron_types::text_file::{self, Comments};
use xcron_types::v1::TaskSpec;

/// Maximum number of errors listed in one message.
const ERRORS_SHOWN: usize = 20;

/// The top-level keys `namespace` and `cluster` of the files, which restrict where `xcron apply` may apply them. Maps
/// each key to its value. The manual calls these keys "pins".
pub(super) type RequiredDestination = BTreeMap<String, RequiredValue>;
pub(super) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

#[derive(Debug)]
pub(super) struct RequiredValue {
    pub(super) value: String,
    /// The file and the line that set the value, such as `xcron.yaml, line 1`.
    pub(super) file_position: String,
}

/// The kind of an item in a file for `xcron apply`: an index into [`RESOURCES`] (calendars, flows, channels and alert
/// rules), or one past the end for a task. Items are written to the cluster in the order of this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
pub(super) struct Kind(usize);

impl From<Kind> for &str {
    fn from(kind: Kind) -> Self {
        kind.word()
    }
}

impl Kind {
    pub(super) const TASK: Self = Self(RESOURCES.len());

    pub(super) fn all() -> impl DoubleEndedIterator<Item = Self> {
        (0..=Self::TASK.0).map(Self)
    }

    pub(super) fn resource(self) -> Option<&'static ResourceKind> {
        RESOURCES.get(self.0)
    }

    /// The kind's singular name, such as `task`. Adding an `s` gives the name of its list in a file.
    pub(super) fn word(self) -> &'static str {
        self.resource().map_or("task", |kind| kind.word)
    }

    pub(super) fn is_calendar(self) -> bool {
        self.word() == "calendar"
    }

    pub(super) fn is_flow(self) -> bool {
        self.word() == "flow"
    }

    /// The field that identifies an item of this kind in a file.
    pub(super) fn name_field(self) -> &'static str {
        if self == Self::TASK { "id" } else { "name" }
    }
}

#[derive(Clone, Debug)]
pub(super) enum Body {
    Resource(&'static ResourceKind, RawJson),
    Task(Box<TaskSpec>),
}

#[derive(Debug)]
pub(super) struct Item {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) body: Body,
    place: Place,
    /// The fields that use a `${VARIABLE}`, each mapped to its text before substitution. A plan shows that text,
    /// because the value may be a secret.
    pub(super) templates_by_path: BTreeMap<String, String>,
}

#[derive(Debug)]
struct Place {
    file: String,
    node: Node,
    /// How error messages name the item, such as `task clearing`.
    subject: String,
    /// The name and value of each variable that the item uses, for masking the values in error messages.
    variables: Vec<(String, String)>,
}

impl Place {
    fn message_at(&self, field: Option<&str>, message: impl Display) -> String {
        let mut message = message.to_string();
        for (name, value) in &self.variables {
            // Leave short values unmasked: they are unlikely to be secrets, and could match part of any word.
            if value.len() >= 6 {
                message = message.replace(value, &format!("${{{name}}}"));
            }
        }

        let line = self.node.line_of(field.unwrap_or_default());
        format!("{}, line {line}: {}: {message}", self.file, self.subject)
    }
}

impl Item {
    /// Prefixes `message` with the file, the line and the item's name. The line is that of `field`, if one is given.
    pub(super) fn message_at(&self, field: Option<&str>, message: impl Display) -> String {
        self.place.message_at(field, message)
    }
}

/// Combines the messages into one usage error, which says that nothing was changed.
pub(super) fn refusal(errors: &[String]) -> anyhow::Error {
    let mut lines: Vec<String> = errors.iter().take(ERRORS_SHOWN).cloned().collect();
    if errors.len() > ERRORS_SHOWN {
        lines.push(format!("and {} more", errors.len() - ERRORS_SHOWN));
    }
    usage(format!("nothing was changed:\n  {}", lines.join("\n  ")))
}

#[derive(PartialEq, Eq)]
enum FileFormat {
    Json,
    Toml,
    Yaml,
}

impl FileFormat {
    /// Chooses the format by the file's extension. The default is YAML.
    fn of_file(name: &str) -> Self {
        match name.to_ascii_lowercase().rsplit('.').next() {
            Some("json") => Self::Json,
            Some("toml") => Self::Toml,
            _ => Self::Yaml,
        }
    }
}

/// Reads and parses the files at `paths`, where `-` is standard input. Returns the tasks and resources that they
/// define, and the namespace and cluster that they require, if any.
pub(super) fn read_files(
    paths: &[PathBuf],
    variables: Variables<'_>,
) -> anyhow::Result<(Vec<Item>, RequiredDestination)> {
    let mut files = Vec::new();
    for path in paths {
        let name = path.display().to_string();
        let text = read_text(path).map_err(|error| usage(format!("cannot read {name}: {error}")))?;
        files.push((text, name));
    }

    let parsed = parse_files(&files, variables).map_err(|errors| refusal(&errors))?;

    for (text, file) in &files {
        if FileFormat::of_file(file) == FileFormat::Yaml {
            warn_of_numbers_read_as_strings(text, file);
        }
    }
    Ok(parsed)
}

fn read_text(path: &Path) -> io::Result<String> {
    if path == Path::new("-") {
        let bytes = text_file::bytes_of(io::stdin())?;
        return Ok(text_file::decode(&bytes, Comments::Trailing)?);
    }
    text_file::read(path, Comments::Trailing)
}

/// Prints a note for each unquoted value that YAML 1.2 defines as a number, but that xcron reads as a string.
fn warn_of_numbers_read_as_strings(yaml: &str, file: &str) {
    for (line, value) in document::numbers_kept_as_text(yaml).take(ERRORS_SHOWN) {
        // Do not print longer numbers, which may be PINs.
        let value = if value.len() < 6 { &value } else { "a value" };
        crate::complain(&format!(
            "note: {file}, line {line}: {value} is a number in YAML 1.2, but stays a string here: quote it, or write the number as JSON does"
        ));
    }
}

/// Parses `files`, given as pairs of text and file name. Returns their tasks and resources, sorted by kind and name,
/// and the namespace and cluster to which the files are restricted, if any.
///
/// Parsing continues after an error, so that the errors of all files are returned together.
pub(super) fn parse_files(
    files: &[(String, String)],
    variables: Variables<'_>,
) -> Result<(Vec<Item>, RequiredDestination), Vec<String>> {
    let mut destination = RequiredDestination::new();
    let mut items = BTreeMap::<_, Item>::new();
    let mut errors = Vec::new();

    for (text, file) in files {
        let entries = match parse_entries(text, file, variables, &mut destination) {
            Ok(entries) => entries,
            Err((line, reason)) => {
                let hint = special_space_hint(text, line).unwrap_or_default();
                errors.push(format!("{file}, line {line}: {reason}{hint}"));
                continue;
            }
        };

        for (kind, node) in entries {
            let result = parse_item(kind, node, file, variables).and_then(|item| insert_unique(&mut items, item));
            if let Err(error) = result {
                errors.push(error);
            }
        }
    }

    if !errors.is_empty() {
        return Err(errors);
    }
    Ok((items.into_values().collect(), destination))
}

fn insert_unique(items: &mut BTreeMap<(Kind, String), Item>, item: Item) -> Result<(), String> {
    let key = (item.kind, item.name.clone());
    if let Some(Item { place, .. }) = items.get(&key) {
        return Err(item.message_at(None, format!("it is also in {}, line {}", place.file, place.node.line)));
    }

    items.insert(key, item);
    Ok(())
}

/// Points out a non-ASCII space in `line` or the line before it, because an editor shows it like a plain one.
fn special_space_hint(text: &str, line: usize) -> Option<String> {
    // `line` counts from 1, so these are the last two of the first `line` lines.
    let nearby_lines = text.lines().take(line).skip(line.saturating_sub(2));
    xcron_types::text_file::special_space_hint(&nearby_lines.collect::<String>())
}

/// Parses one file, and returns the entries of its top-level lists (`tasks`, `calendars` and so on), each with its
/// kind. The top-level keys `namespace` and `cluster` are recorded in `destination`.
fn parse_entries(
    text: &str,
    file: &str,
    variables: Variables<'_>,
    destination: &mut RequiredDestination,
) -> Result<Vec<(Kind, Node)>, ParseError> {
    const LISTS: &str = "tasks, calendars, flows, channels and alerts";

    let documents = match FileFormat::of_file(file) {
        FileFormat::Json => vec![document::of_json(text)?],
        FileFormat::Toml => vec![document::of_toml(text)?],
        FileFormat::Yaml => document::of_yaml(text)?,
    };

    let mut entries = Vec::new();
    let mut has_list = false;
    for document in documents {
        let members = match document.value {
            Value::Map(members) => members,
            // An empty YAML document parses as null.
            Value::Literal(json) if json == "null" => continue,
            _ => return Err((document.line, format!("the file must be a map with the lists {LISTS}"))),
        };

        for (name, node) in members {
            // `$schema` is for editors. Keys that start with `x-` hold YAML anchors, as in Docker Compose files.
            if name == "$schema" || name.starts_with("x-") {
                continue;
            }
            if name == "namespace" || name == "cluster" {
                record_destination_key(destination, &name, node, file, variables)?;
                continue;
            }

            // A list's name is the plural of its kind, such as `tasks`.
            let Some(kind) = Kind::all().find(|kind| name.strip_suffix('s') == Some(kind.word())) else {
                return Err((node.line, format!("`{name}` is unknown: the lists are {LISTS}")));
            };
            let Value::List(children) = node.value else {
                return Err((node.line, format!("`{name}` must be a list; an empty one is []")));
            };
            entries.extend(children.into_iter().map(|child| (kind, child)));
            has_list = true;
        }
    }

    // Refuse empty input. It may come from a failed command in a pipeline, and `--prune` would delete everything.
    if !has_list {
        return Err((1, "the file is empty; for no tasks, write `tasks: []`".to_owned()));
    }
    Ok(entries)
}

/// Records a top-level line such as `namespace: shop`, which restricts where the files may be applied. `name` is
/// `namespace` or `cluster`. Fails if an earlier document has set it to another value.
fn record_destination_key(
    destination: &mut RequiredDestination,
    name: &str,
    node: Node,
    file: &str,
    variables: Variables<'_>,
) -> Result<(), ParseError> {
    let line = node.line;
    let value = expanded_string(node, name, variables)?;

    match destination.get(name) {
        Some(earlier) if earlier.value == value => Ok(()),
        Some(earlier) => {
            let message = format!(
                "`{name}` is {value:?}, but {:?} in {}",
                earlier.value, earlier.file_position
            );
            Err((line, message))
        }
        None => {
            let file_position = format!("{file}, line {line}");
            destination.insert(name.to_owned(), RequiredValue { value, file_position });
            Ok(())
        }
    }
}

/// Reads the value of the field `name` as a string, with each `${VARIABLE}` expanded. The result is not masked in
/// messages, so the field must not be one that holds a secret.
fn expanded_string(mut node: Node, name: &str, variables: Variables<'_>) -> Result<String, ParseError> {
    // `substitute` also saves the unexpanded texts, which are needed only for masking.
    let mut unexpanded_texts = BTreeMap::new();
    substitute(&mut node, name, variables, &mut unexpanded_texts)?;

    match node.value {
        Value::Text(value) => Ok(value),
        // Accept an unquoted number or boolean as its text.
        Value::Literal(value) if value != "null" => Ok(value),
        _ => Err((node.line, format!("`{name}` must be a string"))),
    }
}

/// How one item uses variables. Their values may be secrets, so this is kept in order to mask them in output.
struct VariableUsage {
    /// The name and the value of each variable that was read.
    values: Vec<(String, String)>,
    /// The original text of each field that has a variable, such as `Bearer ${TOKEN}`.
    templates_by_path: BTreeMap<String, String>,
}

/// Substitutes the variables in `node`, and returns which ones were used, and in which fields.
fn substitute_and_record(node: &mut Node, variables: Variables<'_>) -> Result<VariableUsage, ParseError> {
    let values = RefCell::new(Vec::new());
    let look_up_and_record = |name: &str| {
        let value = variables(name)?;
        values.borrow_mut().push((name.to_owned(), value.clone()));
        Some(value)
    };

    let mut templates_by_path = BTreeMap::new();
    let root_path = "";
    substitute(node, root_path, &look_up_and_record, &mut templates_by_path)?;

    Ok(VariableUsage {
        values: values.into_inner(),
        templates_by_path,
    })
}

/// Parses one entry of a top-level list as a task or resource of this `kind`, after substituting its variables.
fn parse_item(kind: Kind, mut node: Node, file: &str, variables: Variables<'_>) -> Result<Item, String> {
    let variable_usage = substitute_and_record(&mut node, variables)
        .map_err(|(line, reason)| format!("{file}, line {line}: {reason}"))?;

    let name = take_name(kind, &mut node, file)?;
    let json = node.json();
    let place = Place {
        file: file.to_owned(),
        node,
        subject: format!("{} {name}", kind.word()),
        variables: variable_usage.values,
    };

    let body = parse_body(kind, json.as_bytes()).map_err(|invalid| {
        let hint = unquoted_comma_hint(&invalid);
        place.message_at(invalid.field(), format!("{invalid}{hint}"))
    })?;
    if let Body::Task(task) = &body
        && let Some((field, reason)) = forbidden_field(task)
    {
        return Err(place.message_at(Some(field), format!("`{field}` {reason}")));
    }

    Ok(Item {
        kind,
        name,
        body,
        place,
        templates_by_path: variable_usage.templates_by_path,
    })
}

/// Returns a hint about quoting if the name of the invalid field has a space, and otherwise an empty string.
///
/// For example, YAML reads `{note: first, then second}` as two fields, of which the second is called `then second`.
fn unquoted_comma_hint(invalid: &Invalid) -> &'static str {
    match invalid.field() {
        Some(field) if field.contains(' ') => "; within { }, a value with a comma needs quotes",
        _ => "",
    }
}

/// Removes the field `id` (of a task) or `name` (of a resource) from `node`, and returns its value. The API takes that
/// value in the URL, so it must not remain in the request body.
fn take_name(kind: Kind, node: &mut Node, file: &str) -> Result<String, String> {
    let key = kind.name_field();
    let name = match node.get(key).map(|name| &name.value) {
        Some(Value::Text(name)) if !name.is_empty() => name.clone(),
        // Accept an unquoted number, as in `id: 42`.
        Some(Value::Literal(name)) if name.bytes().all(|byte| byte.is_ascii_digit()) => name.clone(),
        _ => {
            let line = node.line_of(key);
            return Err(format!(
                "{file}, line {line}: each {} needs `{key}`, a string",
                kind.word()
            ));
        }
    };

    if let Value::Map(members) = &mut node.value {
        members.retain(|(member, _)| member != key);
    }
    Ok(name)
}

/// Finds a field that the API accepts but a file must not set. Returns its path, and the reason.
fn forbidden_field(task: &TaskSpec) -> Option<(&'static str, &'static str)> {
    if task.schedule.after.is_some() {
        Some((
            "schedule.after",
            "would run again at each deploy: use `at`, or create this task from code",
        ))
    } else if task.owner.is_some() {
        Some(("owner", "comes from --owner"))
    } else if task.ledger.is_some() {
        Some(("ledger", "is only for 'xcron import'"))
    } else {
        None
    }
}

fn parse_body(kind: Kind, json: &[u8]) -> Result<Body, Invalid> {
    Ok(match kind.resource() {
        Some(kind) => Body::Resource(kind, (kind.parse)(json)?),
        None => Body::Task(Box::new(xcron_types::json::from_members(JsonMembers::parse(json)?)?)),
    })
}

/// Replaces `${NAME}` in every string with the variable's value, and `$${` with `${`. This happens after parsing, so a
/// value cannot change the file's structure. `field` is the dotted path of `node`.
///
/// A variable may hold a secret. So `templates_by_path` collects the original texts, such as `Bearer ${TOKEN}`, which
/// are printed in place of the expanded ones.
fn substitute(
    node: &mut Node,
    field: &str,
    variables: Variables<'_>,
    templates_by_path: &mut BTreeMap<String, String>,
) -> Result<(), ParseError> {
    match &mut node.value {
        Value::Map(members) => {
            let dot = if field.is_empty() { "" } else { "." };
            for (name, member) in members {
                substitute(member, &format!("{field}{dot}{name}"), variables, templates_by_path)?;
            }
        }
        Value::List(items) => {
            for item in items {
                substitute(item, field, variables, templates_by_path)?;
            }
        }
        Value::Text(text) if text.contains("${") => {
            let (expanded, has_variable) =
                expand_variables(text, variables).map_err(|reason| (node.line, format!("`{field}`: {reason}")))?;

            let original = std::mem::replace(text, expanded);
            if has_variable {
                // Paths are compared in lowercase, because they may contain the names of HTTP headers.
                templates_by_path.insert(field.to_lowercase(), original);
            }
        }
        Value::Text(_) | Value::Literal(_) => {}
    }
    Ok(())
}

/// Replaces each `${NAME}` in `text` with the variable's value, and each escape `$${` with a literal `${`. Returns the
/// new text, and whether any variable was substituted.
fn expand_variables(text: &str, variables: Variables<'_>) -> Result<(String, bool), String> {
    let mut expanded = String::new();
    let mut has_variable = false;
    let mut rest = text;

    while let Some((before, after_opening)) = rest.split_once("${") {
        // A preceding `$` makes this the escape `$${`.
        if let Some(before_escape) = before.strip_suffix('$') {
            expanded.push_str(before_escape);
            expanded.push_str("${");
            rest = after_opening;
            continue;
        }

        let reference = after_opening.split_once('}').filter(|(name, _)| is_variable_name(name));
        let Some((name, after_closing)) = reference else {
            return Err("write ${NAME} for a variable, without a default, or $${ for a literal ${".to_owned());
        };
        // Treat an empty variable as unset, because CI systems set a missing secret to the empty string.
        let Some(value) = variables(name).filter(|value| !value.is_empty()) else {
            return Err(format!("the variable {name} is not set, or empty"));
        };

        expanded.push_str(before);
        expanded.push_str(&value);
        has_variable = true;
        rest = after_closing;
    }

    Ok((expanded + rest, has_variable))
}

fn is_variable_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}
