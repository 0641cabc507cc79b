//! Reads the tasks and other resources from the files of `xcron apply`, substitutes variables, and makes every check
//! that needs no node.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::Serialize;
use serde_json::json;

use crate::apply::document::{self, Node, ParseError, Value};
use crate::exit::usage;
use xcron_core::directory::resource::{RESOURCES, ResourceKind};
use xcron_types::alerts::{AlertRuleDefinition, ChannelDefinition};
use xcron_types::calendars::CalendarDefinition;
use xcron_types::flows::FlowLimits;
use xcron_types::json::{Invalid, JsonMembers, RawJson};
use xcron_types::text_file::{self, Comments};
use xcron_types::v1::TaskSpec;

/// Maximum number of errors listed in one message.
const ERRORS_SHOWN: usize = 20;

/// The top-level keys `namespace` and `cluster` of the files, which restrict where `xcron apply` may apply them. Maps
/// each key to a pair: its value, and the file and line that set it.
pub(super) type Pins = BTreeMap<String, (String, String)>;
pub(super) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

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

    fn key(self) -> &'static str {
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
    pub(super) hidden: BTreeMap<String, String>,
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
    fn error(&self, field: Option<&str>, message: impl Display) -> String {
        // Leave short values unmasked: they are unlikely to be secrets, and could match part of any word.
        let secrets = self.variables.iter().filter(|(_, value)| value.len() >= 6);
        let message = secrets.fold(message.to_string(), |text, (name, value)| {
            text.replace(value, &format!("${{{name}}}"))
        });
        format!(
            "{}, line {}: {}: {message}",
            self.file,
            self.node.line_of(field.unwrap_or_default()),
            self.subject
        )
    }
}

impl Item {
    /// Prefixes `message` with the file, the line and the item's name. The line is that of `field`, if one is given.
    pub(super) fn error(&self, field: Option<&str>, message: impl Display) -> String {
        self.place.error(field, message)
    }
}

/// Combines the messages into one usage error, which says that nothing was changed.
pub(super) fn refusal(errors: &[String]) -> anyhow::Error {
    let mut lines: Vec<String> = errors.iter().take(ERRORS_SHOWN).cloned().collect();
    lines.extend((errors.len() > ERRORS_SHOWN).then(|| format!("and {} more", errors.len() - ERRORS_SHOWN)));
    usage(format!("nothing was changed:\n  {}", lines.join("\n  ")))
}

pub(super) fn read_files(paths: &[PathBuf], variables: Variables<'_>) -> anyhow::Result<(Vec<Item>, Pins)> {
    let mut files = Vec::new();
    for path in paths {
        let text = if path == Path::new("-") {
            text_file::bytes_of(io::stdin()).and_then(|bytes| Ok(text_file::decode(&bytes, Comments::Trailing)?))
        } else {
            text_file::read(path, Comments::Trailing)
        };
        let name = path.display().to_string();
        files.push((
            text.map_err(|error| usage(format!("cannot read {name}: {error}")))?,
            name,
        ));
    }
    let items = read(&files, variables).map_err(|errors| refusal(&errors))?;
    for (text, file) in files
        .iter()
        .filter(|(_, file)| !matches!(file.to_ascii_lowercase().rsplit('.').next(), Some("json" | "toml")))
    {
        for (line, value) in document::numbers_kept_as_text(text).take(ERRORS_SHOWN) {
            // Do not print longer numbers, which may be PINs.
            let value = if value.len() < 6 { &value } else { "a value" };
            crate::complain(&format!(
                "note: {file}, line {line}: {value} is a number in YAML 1.2, but stays a string here: quote it, or write the number as JSON does"
            ));
        }
    }
    Ok(items)
}

/// Parses `files`, given as pairs of text and file name. Returns the items sorted by kind and name, or all errors.
pub(super) fn read(files: &[(String, String)], variables: Variables<'_>) -> Result<(Vec<Item>, Pins), Vec<String>> {
    let mut pins = Pins::new();
    let (mut items, mut errors) = (BTreeMap::<_, Item>::new(), Vec::new());
    for (text, file) in files {
        let entries = entries(text, file, variables, &mut pins).unwrap_or_else(|(line, why)| {
            let mut near = text
                .lines()
                .take(line)
                .skip(line.saturating_sub(2))
                .flat_map(str::chars);
            let odd_space = near.find(|c| c.is_whitespace() && !c.is_ascii());
            let hint = odd_space.map_or(String::new(), |space| {
                format!(
                    "; replace the special space U+{:04X} with a plain one",
                    u32::from(space)
                )
            });
            errors.push(format!("{file}, line {line}: {why}{hint}"));
            Vec::new()
        });
        for (kind, node) in entries {
            match item(kind, node, file, variables) {
                Ok(item) => match items.get(&(kind, item.name.clone())) {
                    Some(Item { place, .. }) => {
                        errors
                            .push(item.error(None, format!("it is also in {}, line {}", place.file, place.node.line)));
                    }
                    None => drop(items.insert((kind, item.name.clone()), item)),
                },
                Err(error) => errors.push(error),
            }
        }
    }
    if errors.is_empty() {
        Ok((items.into_values().collect(), pins))
    } else {
        Err(errors)
    }
}

fn entries(text: &str, file: &str, variables: Variables<'_>, pins: &mut Pins) -> Result<Vec<(Kind, Node)>, ParseError> {
    let documents = match file.to_ascii_lowercase().rsplit('.').next() {
        Some("json") => vec![document::of_json(text)?],
        Some("toml") => vec![document::of_toml(text)?],
        _ => document::of_yaml(text)?,
    };
    let (mut entries, mut has_list) = (Vec::new(), false);
    let lists = "tasks, calendars, flows, channels and alerts";
    for Node { line, value } in documents
        .into_iter()
        .filter(|node| node.value != Value::Literal("null".to_owned()))
    {
        let Value::Map(members) = value else {
            return Err((line, format!("the file must be a map with the lists {lists}")));
        };
        // Ignore `x-` keys, which serve to define YAML anchors, as in Compose files.
        for (name, mut list) in members
            .into_iter()
            .filter(|(name, _)| name != "$schema" && !name.starts_with("x-"))
        {
            if ["namespace", "cluster"].contains(&name.as_str()) {
                substitute(&mut list, &name, variables, &mut BTreeMap::new())?;
                let value = match list.value {
                    Value::Text(value) => value,
                    Value::Literal(value) if value != "null" => value,
                    _ => return Err((list.line, format!("`{name}` must be a string"))),
                };
                let (first, place) = pins
                    .entry(name.clone())
                    .or_insert((value.clone(), format!("{file}, line {}", list.line)));
                if *first != value {
                    return Err((list.line, format!("`{name}` is {value:?}, but {first:?} in {place}")));
                }
                continue;
            }
            let kind = Kind::all().find(|kind| name.strip_suffix('s') == Some(kind.word()));
            let kind = kind.ok_or_else(|| (list.line, format!("`{name}` is unknown: the lists are {lists}")))?;
            let Value::List(nodes) = list.value else {
                return Err((list.line, format!("`{name}` must be a list; an empty one is []")));
            };
            entries.extend(nodes.into_iter().map(|node| (kind, node)));
            has_list = true;
        }
    }
    // Refuse empty input. It may come from a failed command in a pipeline, and `--prune` would delete everything.
    if has_list {
        Ok(entries)
    } else {
        Err((1, "the file is empty; for no tasks, write `tasks: []`".to_owned()))
    }
}

fn item(kind: Kind, mut node: Node, file: &str, variables: Variables<'_>) -> Result<Item, String> {
    let (mut hidden, key) = (BTreeMap::new(), kind.key());
    let used = RefCell::new(Vec::new());
    let variable =
        |name: &str| variables(name).inspect(|value| used.borrow_mut().push((name.to_owned(), value.clone())));
    let substituted = substitute(&mut node, "", &variable, &mut hidden);
    substituted.map_err(|(line, why)| format!("{file}, line {line}: {why}"))?;
    let name = match node.get(key).map(|name| &name.value) {
        Some(Value::Text(name)) if !name.is_empty() => name.clone(),
        Some(Value::Literal(name)) if name.bytes().all(|byte| byte.is_ascii_digit()) => name.clone(),
        _ => {
            return Err(format!(
                "{file}, line {}: each {} needs `{key}`, a string",
                node.line_of(key),
                kind.word()
            ));
        }
    };
    if let Value::Map(members) = &mut node.value {
        members.retain(|(name, _)| name != key);
    }
    let (json, place) = (
        node.json(),
        Place {
            file: file.to_owned(),
            node,
            subject: format!("{} {name}", kind.word()),
            variables: used.into_inner(),
        },
    );
    let body = body(kind, json.as_bytes()).map_err(|invalid| {
        // A field name with a space suggests that YAML split an unquoted value at a comma, and read the rest as a key.
        let is_split = invalid.field().is_some_and(|field| field.contains(' '));
        place.error(
            invalid.field(),
            format!(
                "{invalid}{}",
                if is_split {
                    "; within { }, a value with a comma needs quotes"
                } else {
                    ""
                }
            ),
        )
    })?;
    if let Body::Task(task) = &body {
        let refused = [
            (
                "schedule.after",
                task.schedule.after.is_some(),
                "would run again at each deploy: use `at`, or create this task from code",
            ),
            ("owner", task.owner.is_some(), "comes from --owner"),
            ("ledger", task.ledger.is_some(), "is only for 'xcron import'"),
        ];
        if let Some((field, _, why)) = refused.into_iter().find(|(_, is_set, _)| *is_set) {
            return Err(place.error(Some(field), format!("`{field}` {why}")));
        }
    }
    Ok(Item {
        kind,
        name,
        body,
        place,
        hidden,
    })
}

fn body(kind: Kind, json: &[u8]) -> Result<Body, Invalid> {
    Ok(match kind.resource() {
        Some(kind) => Body::Resource(kind, (kind.parse)(json)?),
        None => Body::Task(Box::new(xcron_types::json::from_members(JsonMembers::parse(json)?)?)),
    })
}

/// Replaces `${NAME}` in every string with the variable's value, and `$${` with `${`. This happens after parsing, so a
/// value cannot change the file's structure. `hidden` collects the original text of the fields that use variables.
fn substitute(
    node: &mut Node,
    field: &str,
    variables: Variables<'_>,
    hidden: &mut BTreeMap<String, String>,
) -> Result<(), ParseError> {
    let inner = |name: &str| {
        if field.is_empty() {
            name.to_owned()
        } else {
            format!("{field}.{name}")
        }
    };
    match &mut node.value {
        Value::Map(members) => members
            .iter_mut()
            .try_for_each(|(name, node)| substitute(node, &inner(name), variables, hidden)),
        Value::List(items) => items
            .iter_mut()
            .try_for_each(|node| substitute(node, field, variables, hidden)),
        Value::Text(text) if text.contains("${") => {
            let (mut new, mut rest) = (String::new(), text.as_str());
            while let Some((before, after)) = rest.split_once("${") {
                if let Some(before) = before.strip_suffix('$') {
                    (new, rest) = (new + before + "${", after);
                    continue;
                }
                let is_name = |name: &str| {
                    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
                };
                let malformed = || {
                    (
                        node.line,
                        format!(
                            "`{field}`: write ${{NAME}} for a variable, without a default, or $${{ for a literal ${{"
                        ),
                    )
                };
                let (name, after) = after
                    .split_once('}')
                    .filter(|(name, _)| is_name(name))
                    .ok_or_else(malformed)?;
                // Treat an empty variable as unset, because CI systems set a missing secret to the empty string.
                let value = variables(name).filter(|value| !value.is_empty());
                let value = value.ok_or_else(|| {
                    (
                        node.line,
                        format!("`{field}`: the variable {name} is not set, or empty"),
                    )
                })?;
                (new, rest) = (new + before + &value, after);
                hidden.insert(field.to_lowercase(), text.clone());
            }
            *text = new + rest;
            Ok(())
        }
        Value::Text(_) | Value::Literal(_) => Ok(()),
    }
}

/// The JSON Schema of the files that `xcron apply` reads.
pub(super) fn schema() -> serde_json::Value {
    #[derive(JsonSchema)]
    #[expect(dead_code, reason = "only its schema is used")]
    struct File {
        /// Applies the file to this namespace, and refuses any other.
        namespace: String,
        /// Refuses any cluster but the one with this id, which `xcron plan` prints.
        cluster: String,
        tasks: Vec<TaskSpec>,
        calendars: Vec<CalendarDefinition>,
        flows: Vec<FlowLimits>,
        channels: Vec<ChannelDefinition>,
        alerts: Vec<AlertRuleDefinition>,
    }
    let mut generator = SchemaSettings::draft07().into_generator();
    generator.subschema_for::<TaskSpec>();
    generator.definitions_mut().remove("ExportedLedger");
    let mut schema = generator.into_root_schema_for::<File>().to_value();
    let named = [
        "CalendarDefinition",
        "FlowLimits",
        "ChannelDefinition",
        "AlertDefinition",
        "NewTask",
    ];
    for (kind, name) in Kind::all().zip(named) {
        let item = &mut schema["definitions"][name];
        item["properties"][kind.key()] = json!({"type": "string", "description": "Identifies it in its namespace."});
        let required = item["required"].as_array().into_iter().flatten().cloned();
        item["required"] = required.chain([json!(kind.key())]).collect();
    }
    for (object, field) in [
        ("NewTask", "owner"),
        ("NewTask", "progress"),
        ("NewTask", "ledger"),
        ("Schedule", "after"),
    ] {
        schema["definitions"][object]["properties"]
            .as_object_mut()
            .and_then(|fields| fields.remove(field));
    }
    for object in schema["definitions"]
        .as_object_mut()
        .into_iter()
        .flat_map(|all| all.values_mut())
    {
        if object["properties"].is_object() {
            object["additionalProperties"] = json!(false);
        }
    }
    schema["definitions"]["NewTask"]["properties"]["paused"] =
        json!({"type": ["boolean", "object"], "description": "Create the task paused."});
    loosen(&mut schema);
    json!({
        "$schema": schema["$schema"],
        "title": "A file for xcron plan and xcron apply",
        "type": "object",
        "properties": schema["properties"],
        "patternProperties": {"^(x-|\\$schema$)": {}},
        "additionalProperties": false,
        "definitions": schema["definitions"],
    })
}

/// Removes all `format` and `pattern` constraints, which would reject the local times and `${VARIABLE}` references that
/// files may use.
fn loosen(schema: &mut serde_json::Value) {
    if let Some(object) = schema.as_object_mut() {
        object.retain(|key, value| !(["format", "pattern"].contains(&key.as_str()) && value.is_string()));
        object.values_mut().for_each(loosen);
    }
    schema.as_array_mut().into_iter().flatten().for_each(loosen);
}
