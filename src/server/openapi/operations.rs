//! Shows the OpenAPI document as HTML: the operations, and the schemas that they read and write.

use std::fmt::Write;

use serde_json::{Map, Value};

use crate::openapi::document::TAGS;
use crate::openapi::html::{escaped, prose};

/// The text of a member; empty if there is none.
fn text<'v>(value: &'v Value, name: &str) -> &'v str {
    value[name].as_str().unwrap_or_default()
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flat_map(Map::iter)
}

/// The body of the page.
pub(super) fn html(document: &Value) -> String {
    let mut calls: Vec<(&str, &str, &Value)> = Vec::new();
    for (path, methods) in members(&document["paths"]) {
        calls.extend(members(methods).map(|(method, call)| (path.as_str(), method.as_str(), call)));
    }
    let mut page = format!(
        "<h1>xcron API</h1>\n<p>{} This reference is also available as <a href=\"/openapi.json\">OpenAPI</a>.</p>\n",
        prose(text(&document["info"], "description"))
    );
    let mut parts: Vec<&str> = TAGS.iter().map(|(_, part)| *part).collect();
    parts.dedup();
    // The tasks come first.
    parts.sort_by_key(|part| *part != "Tasks");
    for part in &parts {
        let own = calls.iter().filter(|(_, _, call)| call["tags"][0] == *part);
        let link = |(path, method, call): &(&str, &str, &Value)| {
            let method = method.to_uppercase();
            format!(
                "<li><a href=\"#{}\"><code>{method} {}</code></a> {}</li>\n",
                text(call, "operationId"),
                escaped(path),
                prose(text(call, "summary"))
            )
        };
        // Writing to a `String` cannot fail.
        let _ = write!(
            page,
            "<h2>{part}</h2>\n<ul>\n{}</ul>\n",
            own.map(link).collect::<String>()
        );
    }
    for part in &parts {
        let own = calls.iter().filter(|(_, _, call)| call["tags"][0] == *part);
        page.extend(own.map(|(path, method, call)| section(path, method, call)));
    }
    page.push_str("<h2>Requests to your receiver</h2>\n");
    page.extend(members(&document["webhooks"]).map(|(_, methods)| section("your URL", "post", &methods["post"])));
    let common = members(&document["components"]["responses"]);
    let (problems, refusals): (Vec<_>, Vec<_>) = common.partition(|(name, _)| name.starts_with("Problem"));
    let _ = write!(
        page,
        "<h2>Common responses</h2>\n<p>Under <code>/v1/</code>:</p>\n{}<p>Elsewhere:</p>\n{}<h2>Schemas</h2>\n",
        responses(problems.into_iter()),
        responses(refusals.into_iter())
    );
    page.extend(members(&document["components"]["schemas"]).map(|(name, schema)| object(name, schema)));
    page
}

/// One operation.
fn section(path: &str, method: &str, call: &Value) -> String {
    let method = method.to_uppercase();
    let mut section = format!(
        "<h3 id=\"{}\"><code>{method} {}</code></h3>\n<p>{}. {}</p>\n",
        text(call, "operationId"),
        escaped(path),
        prose(text(call, "summary")),
        prose(text(call, "description"))
    );
    if let Some(scope) = call["security"][0]["token"][0].as_str() {
        let _ = writeln!(section, "<p>Required scope: <code>{scope}</code></p>");
    }
    if let Some(parameters) = call["parameters"].as_array() {
        let row = |parameter: &Value| {
            let name = format!("<code>{}</code>", escaped(text(parameter, "name")));
            let place = format!("{}: {}", text(parameter, "in"), kind(&parameter["schema"]));
            [name, place, prose(text(parameter, "description"))]
        };
        section += &table(["Parameter", "Value", "Meaning"], parameters.iter().map(row));
    }
    let body = &call["requestBody"]["content"]["application/json"];
    if !body.is_null() {
        let _ = writeln!(section, "<p>Body: {}</p>", kind(&body["schema"]));
        let mut path = path.to_owned();
        for parameter in call["parameters"].as_array().into_iter().flatten() {
            path = path.replace(&format!("{{{}}}", text(parameter, "name")), text(parameter, "example"));
        }
        for (_, example) in members(&body["examples"]) {
            let command = format!("curl -X {method} http://127.0.0.1:8000{path} -d '{}'", example["value"]);
            let _ = writeln!(section, "<pre><code>{}</code></pre>", escaped(&command));
        }
    }
    // The common responses are shown once.
    let own = members(&call["responses"]).filter(|(_, response)| response["$ref"].is_null());
    section + &responses(own)
}

/// The responses by status.
fn responses<'v>(all: impl Iterator<Item = (&'v String, &'v Value)>) -> String {
    let row = |(status, response): (&String, &Value)| {
        let mut about = prose(text(response, "description"));
        for (name, header) in members(&response["headers"]) {
            let meaning = prose(text(header, "description"));
            let _ = write!(about, "<br>Header <code>{name}</code>: {meaning}");
        }
        let content = members(&response["content"]).next();
        let content = content.map(|(media_type, content)| match media_type.as_str() {
            "application/json" => kind(&content["schema"]),
            "application/problem+json" => "<a href=\"/problems\">problem</a>".to_owned(),
            other => escaped(other),
        });
        let status = status.trim_start_matches(|c: char| !c.is_ascii_digit());
        [status.to_owned(), content.unwrap_or_default(), about]
    };
    table(["Status", "Body", "Meaning"], all.map(row))
}

/// One of the named objects.
fn object(name: &str, schema: &Value) -> String {
    let mut section = format!("<h3 id=\"{name}\">{name}</h3>\n");
    if !text(schema, "description").is_empty() {
        let _ = writeln!(section, "<p>{}</p>", prose(text(schema, "description")));
    }
    let required = schema["required"].as_array().cloned().unwrap_or_default();
    let row = |(field, schema): (&String, &Value)| {
        let must = if required.iter().any(|name| name == field) {
            ", required"
        } else {
            ""
        };
        [
            format!("<code>{field}</code>"),
            kind(schema) + must,
            prose(text(schema, "description")),
        ]
    };
    let properties = members(&schema["properties"]).map(row);
    if schema["properties"].is_null() {
        let _ = writeln!(section, "<p>{}</p>", kind(schema));
        return section;
    }
    section + &table(["Field", "Value", "Meaning"], properties)
}

/// A table. The cells are HTML.
pub(super) fn table(head: [&str; 3], rows: impl Iterator<Item = [String; 3]>) -> String {
    let row = |cells: [String; 3]| format!("<tr>{}</tr>\n", cells.map(|cell| format!("<td>{cell}</td>")).concat());
    let head = head.map(|cell| format!("<th>{cell}</th>")).concat();
    format!(
        "<table>\n<thead><tr>{head}</tr></thead>\n<tbody>\n{}</tbody>\n</table>\n",
        rows.map(row).collect::<String>()
    )
}

/// The kind of a value in words, as HTML.
fn kind(schema: &Value) -> String {
    if let Some(name) = text(schema, "$ref").rsplit('/').next().filter(|name| !name.is_empty()) {
        return format!("<a href=\"#{name}\">{name}</a>");
    }
    for joined in ["anyOf", "oneOf", "allOf"] {
        if let Some(kinds) = schema[joined].as_array() {
            return kinds.iter().map(kind).collect::<Vec<_>>().join(" or ");
        }
    }
    if let Some(names) = schema["enum"].as_array() {
        let names: Vec<_> = names
            .iter()
            .map(|name| format!("<code>{}</code>", escaped(&name.to_string().replace('"', ""))))
            .collect();
        return names.join(", ");
    }
    let types = match &schema["type"] {
        Value::Array(types) => types.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" or "),
        one => one.as_str().unwrap_or("any JSON").to_owned(),
    };
    match (types.as_str(), &schema["items"], &schema["additionalProperties"]) {
        ("string", ..) if schema["format"] == "date-time" => "timestamp".to_owned(),
        ("integer", ..) if schema["maximum"].is_u64() => {
            format!("integer from {} to {}", schema["minimum"], schema["maximum"])
        }
        ("array", items, _) if !items.is_null() => format!("array of {}", kind(items)),
        ("object", _, values) if values.is_object() => format!("map of {}", kind(values)),
        _ => types,
    }
}
