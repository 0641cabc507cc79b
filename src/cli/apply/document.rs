//! Parses YAML, TOML or JSON into a common tree with line numbers. Numbers are kept as text, so no digit is lost. No
//! I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;

use saphyr_parser::{Event, Parser, ScalarStyle};
use serde_json::value::RawValue;
use toml::de::{DeTable, DeValue};

use xcron_types::json::JsonMembers;

const DEPTH_MAX: usize = 100;
/// Memory limit for the copies that YAML anchors and aliases cause. Each copied key or value counts as the length of
/// its text plus a fixed overhead of `NODE_BYTES`.
const COPIED_BYTES_MAX: usize = 256 << 20;
const NODE_BYTES: usize = 64;
/// The anchor id that the YAML parser reports for a value without an `&anchor`.
const NO_ANCHOR: usize = 0;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Node {
    /// The value's line in the source file. For a member of a map, this is the line of its key.
    pub(super) line: usize,
    pub(super) value: Value,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    /// A number, a boolean or null, as JSON text.
    Literal(String),
    Text(String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

/// A parse error: the line number and the message.
pub(super) type ParseError = (usize, String);

impl Node {
    pub(super) fn get(&self, name: &str) -> Option<&Self> {
        match &self.value {
            Value::Map(members) => members.iter().find(|(key, _)| key == name).map(|(_, node)| node),
            Value::List(items) => items.get(name.parse::<usize>().ok()?),
            Value::Literal(_) | Value::Text(_) => None,
        }
    }

    /// Returns the line of a field such as `schedule.any[1].cron`, or of its closest existing parent if it is missing.
    pub(super) fn line_of(&self, field: &str) -> usize {
        let mut names = field.split(['.', '/', '[', ']']).filter(|name| !name.is_empty());
        let path = std::iter::successors(Some(self), |node| node.get(names.next()?));
        path.last().map_or(self.line, |node| node.line)
    }

    /// Serialises the tree as compact JSON. Map members keep their order, and numbers keep their exact digits.
    pub(super) fn json(&self) -> String {
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        match &self.value {
            Value::Literal(json) => json.clone(),
            Value::Text(text) => quoted(text),
            Value::List(items) => format!("[{}]", items.iter().map(Self::json).collect::<Vec<_>>().join(",")),
            Value::Map(members) => {
                let members: Vec<String> = members
                    .iter()
                    .map(|(name, node)| format!("{}:{}", quoted(name), node.json()))
                    .collect();
                format!("{{{}}}", members.join(","))
            }
        }
    }
}

/// The byte offset at which each line after the first begins, for converting offsets to line numbers.
struct LineIndex(Vec<usize>);

impl LineIndex {
    fn of(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(at, _)| at + 1).collect())
    }

    fn at(&self, offset: usize) -> usize {
        self.0.partition_point(|start| *start <= offset) + 1
    }
}

fn check_depth(line: usize, depth: usize) -> Result<(), ParseError> {
    if depth > DEPTH_MAX {
        return Err((line, format!("it is nested deeper than {DEPTH_MAX} levels")));
    }
    Ok(())
}

fn map_without_duplicates(members: Vec<(String, Node)>) -> Result<Value, ParseError> {
    let mut lines = BTreeMap::new();
    for (name, node) in &members {
        if let Some(first) = lines.insert(name, node.line) {
            return Err((node.line, format!("`{name}` is already set in line {first}")));
        }
    }
    Ok(Value::Map(members))
}

pub(super) fn of_json(text: &str) -> Result<Node, ParseError> {
    let raw = serde_json::from_str(text).map_err(|error| (error.line(), error.to_string()))?;
    json_node(raw, text, &LineIndex::of(text), 0)
}

/// Converts a JSON value to a tree with line numbers. `raw` must borrow from `source`, the text of the whole file.
fn json_node(raw: &RawValue, source: &str, lines: &LineIndex, depth: usize) -> Result<Node, ParseError> {
    let json = raw.get();
    // `serde_json` reports no positions. But `json` is a slice of `source`, so their addresses give its offset.
    let offset = json.as_ptr().addr() - source.as_ptr().addr();
    let line = lines.at(offset);
    check_depth(line, depth)?;

    let with_line = |error: serde_json::Error| (line, error.to_string());
    let value = match json.as_bytes()[0] {
        b'{' => {
            let JsonMembers(members) = serde_json::from_str(json).map_err(with_line)?;
            let mut children = Vec::new();
            for (name, member) in members {
                children.push((name.into_owned(), json_node(member, source, lines, depth + 1)?));
            }
            map_without_duplicates(children)?
        }
        b'[' => {
            let items: Vec<&RawValue> = serde_json::from_str(json).map_err(with_line)?;
            let children = items.into_iter().map(|item| json_node(item, source, lines, depth + 1));
            Value::List(children.collect::<Result<_, _>>()?)
        }
        b'"' => Value::Text(serde_json::from_str(json).map_err(with_line)?),
        _ => Value::Literal(json.to_owned()),
    };

    Ok(Node { line, value })
}

pub(super) fn of_toml(text: &str) -> Result<Node, ParseError> {
    let lines = LineIndex::of(text);
    let table = DeTable::parse(text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        // Use only the error's message: its full text quotes the line, which may hold a secret.
        (lines.at(offset), error.message().to_owned())
    })?;

    toml_node(&DeValue::Table(table.into_inner()), 1, &lines)
}

/// Converts the TOML value at `line` to a tree.
fn toml_node(value: &DeValue<'_>, line: usize, lines: &LineIndex) -> Result<Node, ParseError> {
    let value = match value {
        DeValue::String(text) => Value::Text(text.to_string()),
        DeValue::Datetime(time) => Value::Text(time.to_string()),
        DeValue::Boolean(value) => Value::Literal(value.to_string()),
        // TOML also has hexadecimal, octal and binary integers, and JSON has only decimal ones.
        DeValue::Integer(number) => match i128::from_str_radix(number.as_str(), number.radix()) {
            Ok(number) => Value::Literal(number.to_string()),
            Err(error) => return Err((line, error.to_string())),
        },
        DeValue::Float(number) => {
            // JSON has no leading `+`, and no `inf` or `nan`.
            let digits = number.as_str().trim_start_matches('+');
            json_number(digits).ok_or((line, format!("JSON has no number {number}")))?
        }
        DeValue::Array(items) => {
            let children = items
                .iter()
                .map(|item| toml_node(item.get_ref(), lines.at(item.span().start), lines));
            Value::List(children.collect::<Result<_, _>>()?)
        }
        DeValue::Table(table) => {
            let mut members = Vec::new();
            for (key, item) in table {
                let child = toml_node(item.get_ref(), lines.at(key.span().start), lines)?;
                members.push((key.get_ref().to_string(), child));
            }
            Value::Map(members)
        }
    };

    Ok(Node { line, value })
}

/// Returns `text` as a literal if it is a valid JSON number, and `None` otherwise.
fn json_number(text: &str) -> Option<Value> {
    let is_number =
        text.starts_with(|c: char| c == '-' || c.is_ascii_digit()) && serde_json::from_str::<&RawValue>(text).is_ok();
    is_number.then(|| Value::Literal(text.to_owned()))
}

/// Parses a YAML stream into one tree per document.
pub(super) fn of_yaml(text: &str) -> Result<Vec<Node>, ParseError> {
    const ADVICE: &str = "quote a value that begins with * or @, or that has braces or commas within { } or [ ]";

    check_alias_expansion_size(text)?;

    // Pair each event with its line. Syntax errors get advice, because missing quotes are a common cause.
    let events = Parser::new_from_str(text).map(|event| match event {
        Ok((event, span)) => Ok((event, span.start.line())),
        Err(error) => Err((error.marker().line(), format!("{}; {ADVICE}", error.info()))),
    });
    let mut reader = YamlReader {
        events: events.peekable(),
        anchors: BTreeMap::new(),
    };

    let mut documents = Vec::new();
    while let Some((event, _)) = reader.events.next().transpose()? {
        if matches!(event, Event::DocumentStart(_)) {
            let root_depth = 0;
            documents.extend(reader.read_node(root_depth)?);
        }
    }
    Ok(documents)
}

/// The start of a YAML value, for measuring the value's size once its end is reached.
#[derive(Clone, Copy)]
struct ValueStart {
    anchor: usize,
    /// The size of everything before the value, with all aliases expanded.
    offset: usize,
}

/// Fails if expanding the YAML aliases would need too much memory. Aliases can nest, so a small file can expand to
/// gigabytes. Syntax errors are ignored here, because `of_yaml` reports them.
fn check_alias_expansion_size(text: &str) -> Result<(), ParseError> {
    let mut size_by_anchor = BTreeMap::new();
    let mut open_collections = Vec::new();
    // The size of the text so far, with all aliases expanded.
    let mut expanded_size = 0;
    // The size of the copies that reading it would make: one for each `&anchor`, and one for each `*alias`.
    let mut copied_bytes = 0;

    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        let mut completed_value = None;
        match event {
            Event::Scalar(text, _, anchor, _) => {
                completed_value = Some(ValueStart {
                    anchor,
                    offset: expanded_size,
                });
                expanded_size += NODE_BYTES + text.len();
            }
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                open_collections.push(ValueStart {
                    anchor,
                    offset: expanded_size,
                });
                expanded_size += NODE_BYTES;
            }
            Event::SequenceEnd | Event::MappingEnd => completed_value = open_collections.pop(),
            Event::Alias(anchor) => {
                let size = size_by_anchor.get(&anchor).copied().unwrap_or(0);
                expanded_size += size;
                copied_bytes += size;
            }
            _ => continue,
        }

        // A value with an `&anchor` has ended. Remember its size, because each `*alias` of it adds that much again.
        if let Some(start) = completed_value
            && start.anchor != NO_ANCHOR
        {
            let size = expanded_size - start.offset;
            size_by_anchor.insert(start.anchor, size);
            copied_bytes += size;
        }

        if copied_bytes > COPIED_BYTES_MAX {
            let message = format!("the aliases stand for more than {COPIED_BYTES_MAX} bytes");
            return Err((span.start.line(), message));
        }
    }
    Ok(())
}

/// Finds the unquoted values, such as `007`, that YAML 1.2 (section 10.3.2) reads as numbers but this parser keeps as
/// strings. Yields the line and the text of each.
pub(super) fn numbers_kept_as_text(text: &str) -> impl Iterator<Item = (usize, String)> {
    let events = Parser::new_from_str(text).map_while(Result::ok);
    events.filter_map(|(event, span)| match event {
        Event::Scalar(text, ScalarStyle::Plain, ..) if json_number(&text).is_none() && is_yaml_number(&text) => {
            Some((span.start.line(), text.into_owned()))
        }
        _ => None,
    })
}

fn is_yaml_number(text: &str) -> bool {
    for (prefix, radix) in [("0x", 16), ("0o", 8)] {
        if let Some(digits) = text.strip_prefix(prefix) {
            return !digits.is_empty() && digits.chars().all(|digit| digit.is_digit(radix));
        }
    }

    let is_decimal = text.contains(|c: char| c.is_ascii_digit()) && text.parse::<f64>().is_ok();
    is_decimal || [".inf", "+.inf", "-.inf", ".nan"].contains(&text.to_ascii_lowercase().as_str())
}

struct YamlReader<I: Iterator> {
    events: Peekable<I>,
    anchors: BTreeMap<usize, Value>,
}

/// The key of a member of a YAML map.
struct MapKey {
    name: String,
    line: usize,
    /// Whether this is YAML's merge key, an unquoted `<<`. In quotes, that is an ordinary name.
    is_merge_key: bool,
}

impl<'t, I: Iterator<Item = Result<(Event<'t>, usize), ParseError>>> YamlReader<I> {
    /// Reads the next value with all its children. Returns `None` at the end of the enclosing list or map.
    fn read_node(&mut self, depth: usize) -> Result<Option<Node>, ParseError> {
        let Some((event, line)) = self.events.next().transpose()? else {
            return Ok(None);
        };
        check_depth(line, depth)?;
        refuse_tag(&event, line)?;

        let (value, anchor) = match event {
            Event::Scalar(text, style, anchor, _) => (scalar(&text, style), anchor),
            Event::SequenceStart(anchor, _) => (self.read_list(depth + 1)?, anchor),
            Event::MappingStart(anchor, _) => (self.read_map(depth + 1)?, anchor),
            Event::Alias(target) => (self.resolve_alias(target, line, depth)?, NO_ANCHOR),
            // No other event starts a value. Here it is the `SequenceEnd` or `MappingEnd` of the enclosing list or map.
            _ => return Ok(None),
        };

        // Keep a value that is marked with `&name`, because a later `*name` copies it.
        if anchor != NO_ANCHOR {
            self.anchors.insert(anchor, value.clone());
        }
        Ok(Some(Node { line, value }))
    }

    /// Copies the value that an alias (`*name`) refers to. `line` and `depth` are those of the alias.
    fn resolve_alias(&self, anchor: usize, line: usize, depth: usize) -> Result<Value, ParseError> {
        // An anchor is stored only once its value is complete, so a missing one is still being read.
        let Some(value) = self.anchors.get(&anchor) else {
            return Err((line, "an alias cannot be inside its own anchor".to_owned()));
        };
        check_depth(line, depth + height(value))?;
        Ok(value.clone())
    }

    /// Reads the items of a list, up to its end.
    fn read_list(&mut self, depth: usize) -> Result<Value, ParseError> {
        let mut items = Vec::new();
        while let Some(item) = self.read_node(depth)? {
            items.push(item);
        }
        Ok(Value::List(items))
    }

    /// Reads the members of a map, up to its end. The merge key `<<` adds the members of other maps, without overriding
    /// this map's own.
    fn read_map(&mut self, depth: usize) -> Result<Value, ParseError> {
        let mut members = Vec::new();
        let mut maps_to_merge = Vec::new();
        while let Some(MapKey {
            name,
            line,
            is_merge_key,
        }) = self.read_key(depth)?
        {
            // The parser emits a value after every key, even for a bare `key:`, so the `else` is only a safeguard.
            let Some(Node { value, .. }) = self.read_node(depth)? else {
                continue;
            };

            match value {
                Value::List(maps) if is_merge_key => maps_to_merge.extend(maps),
                value if is_merge_key => maps_to_merge.push(Node { line, value }),
                value => members.push((name, Node { line, value })),
            }
        }

        add_merged_members(&mut members, maps_to_merge)?;
        map_without_duplicates(members)
    }

    /// Reads the key of a map's next member. Returns `None` at the end of the map.
    fn read_key(&mut self, depth: usize) -> Result<Option<MapKey>, ParseError> {
        let is_unquoted = self.is_next_value_unquoted();
        let Some(Node { line, value }) = self.read_node(depth)? else {
            return Ok(None);
        };

        // A `Literal` is a number, a boolean or null. As a key, it counts as a string.
        let (Value::Text(name) | Value::Literal(name)) = value else {
            // The usual cause is an unquoted placeholder: YAML reads `{{due}}` as a map whose key is the map `{due}`.
            let message = "a key must be a string; a value that begins with {{ needs quotes";
            return Err((line, message.to_owned()));
        };

        let is_merge_key = is_unquoted && name == "<<";
        Ok(Some(MapKey {
            name,
            line,
            is_merge_key,
        }))
    }

    /// Whether the next value is a scalar without quotes. Does not consume it.
    fn is_next_value_unquoted(&mut self) -> bool {
        let Some(Ok((event, _line))) = self.events.peek() else {
            return false;
        };
        matches!(event, Event::Scalar(_, ScalarStyle::Plain, ..))
    }
}

/// Fails if `event` starts a value that has a YAML tag, such as `!secret`.
fn refuse_tag(event: &Event<'_>, line: usize) -> Result<(), ParseError> {
    match event {
        Event::Scalar(.., Some(tag)) | Event::SequenceStart(_, Some(tag)) | Event::MappingStart(_, Some(tag)) => {
            let name = &tag.suffix;
            let message = format!("tags such as !{name} are not supported; quotes make a value a string");
            Err((line, message))
        }
        _ => Ok(()),
    }
}

/// Adds the members of `maps`, the values of YAML's merge key `<<`, to `members`. The first member with a name wins.
fn add_merged_members(members: &mut Vec<(String, Node)>, maps: Vec<Node>) -> Result<(), ParseError> {
    let mut names: BTreeSet<String> = members.iter().map(|(name, _)| name.clone()).collect();
    for Node { line, value } in maps {
        let Value::Map(inherited) = value else {
            return Err((line, "`<<` needs a map, or a list of maps".to_owned()));
        };
        for (name, node) in inherited {
            if names.insert(name.clone()) {
                members.push((name, node));
            }
        }
    }
    Ok(())
}

fn height(value: &Value) -> usize {
    let below = match value {
        Value::List(items) => items.iter().map(|node| height(&node.value)).max(),
        Value::Map(members) => members.iter().map(|(_, node)| height(&node.value)).max(),
        Value::Literal(_) | Value::Text(_) => None,
    };
    below.map_or(0, |below| below + 1)
}

/// Determines the type of a YAML scalar. As in YAML 1.2, `no` and `08:00` are strings. A number that is not valid JSON,
/// such as `007`, stays a string too.
fn scalar(text: &str, style: ScalarStyle) -> Value {
    match text {
        _ if style != ScalarStyle::Plain => Value::Text(text.to_owned()),
        "" | "~" | "null" | "Null" | "NULL" => Value::Literal("null".to_owned()),
        "true" | "True" | "TRUE" | "false" | "False" | "FALSE" => Value::Literal(text.to_lowercase()),
        _ => json_number(text).unwrap_or_else(|| Value::Text(text.to_owned())),
    }
}
