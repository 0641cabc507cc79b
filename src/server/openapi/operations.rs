//! Shows the OpenAPI document as HTML: the operations, and the schemas that they read and write.

use std::fmt::Write;

use serde_json::{Map, Value};

use crate::openapi::examples::{self, SDKS};
use crate::openapi::html::{escaped, prose};
use crate::openapi::resources::{RESOURCES, Resource};

/// The text of a member; empty if there is none.
fn text<'v>(value: &'v Value, name: &str) -> &'v str {
    value[name].as_str().unwrap_or_default()
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flat_map(Map::iter)
}

/// An operation, or a request that xcron sends.
struct Call<'d> {
    /// Its anchor.
    id: &'static str,
    path: &'d str,
    method: String,
    about: &'d Value,
}

fn calls<'d>(document: &'d Value, resource: &Resource) -> Vec<Call<'d>> {
    let find = |id: &'static str| {
        if let Some(name) = id.strip_prefix("webhook:") {
            let (method, about) = ("POST".to_owned(), &document["webhooks"][name]["post"]);
            return Some(Call {
                id,
                path: "",
                method,
                about,
            });
        }
        members(&document["paths"]).find_map(|(path, methods)| {
            let (method, about) = members(methods).find(|(_, about)| about["operationId"] == id)?;
            Some(Call {
                id,
                path,
                method: method.to_uppercase(),
                about,
            })
        })
    };
    resource.operations.split(' ').filter_map(find).collect()
}

fn head(title: &str, choice: &str) -> String {
    format!("<div class=\"head\"><h1>{title}</h1>{choice}</div>\n")
}

/// The switch between the examples, which needs no script.
fn sdk_choice() -> String {
    let option = |(value, label): (&str, &str)| {
        let checked = if value == "curl" { " checked" } else { "" };
        format!("<label><input type=\"radio\" name=\"sdk\" value=\"{value}\"{checked}>{label}</label>")
    };
    format!(
        "<div class=\"tabs\" role=\"radiogroup\" aria-label=\"Examples in\">{}</div>",
        SDKS.map(option).concat()
    )
}

fn example(call: &Call<'_>) -> String {
    let texts = SDKS.into_iter().zip(examples::of(call.path, &call.method, call.about));
    let blocks = texts.map(|((sdk, _), text)| format!("<pre data-sdk=\"{sdk}\">{}</pre>\n", escaped(&text)));
    blocks.collect::<Vec<_>>().concat()
}

fn folded(title: &str, html: &str) -> String {
    format!("<details class=\"fold\"><summary>{title}</summary>\n{html}</details>\n")
}

/// The first page: a first call, and every operation and schema by name. Each has the anchor that links have always used.
pub(super) fn index(document: &Value) -> String {
    let mut page = head("Introduction", &sdk_choice());
    let first = calls(document, &RESOURCES[0]).first().map_or_default(example);
    // Writing to a `String` cannot fail.
    let _ = writeln!(
        page,
        "<section class=\"card\"><h2>Create a task</h2>\n{first}<p>{}</p></section>",
        prose(text(&document["info"], "description"))
    );
    for resource in &RESOURCES {
        let link = |Call {
                        id,
                        path,
                        method,
                        about,
                    }: &Call<'_>| {
            let (name, summary, path) = (resource.name, prose(text(about, "summary")), escaped(path));
            format!("<li id=\"{id}\"><a href=\"/docs/{name}#{id}\">{summary}<code>{method} {path}</code></a></li>\n")
        };
        let links: String = calls(document, resource).iter().map(link).collect();
        let _ = writeln!(
            page,
            "<section class=\"card\"><h2>{}</h2>\n<ul class=\"items\">\n{links}</ul></section>",
            resource.title
        );
    }
    let common = members(&document["components"]["responses"]);
    let (problems, refusals): (Vec<_>, Vec<_>) = common.partition(|(name, _)| name.starts_with("Problem"));
    let names = members(&document["components"]["schemas"])
        .map(|(name, _)| format!("<a id=\"{name}\" href=\"/docs/{name}\">{name}</a>"));
    let _ = writeln!(
        page,
        "<section class=\"card\"><h2>For every operation</h2>\n{}{}{}</section>",
        folded("Common responses under /v1/", &responses(problems.into_iter())),
        folded("Common responses elsewhere", &responses(refusals.into_iter())),
        folded("Schemas", &format!("<p>{}</p>", names.collect::<Vec<_>>().join(", ")))
    );
    page
}

/// The title and the body of the page of a resource or a schema.
pub(super) fn page<'n>(document: &Value, name: &'n str) -> Option<(&'n str, String)> {
    if let Some(resource) = RESOURCES.iter().find(|resource| resource.name == name) {
        let sections: String = calls(document, resource)
            .iter()
            .map(|call| section(document, call))
            .collect();
        return Some((resource.title, head(resource.title, &sdk_choice()) + &sections));
    }
    let schema = document["components"]["schemas"].get(name)?;
    Some((
        name,
        format!(
            "{}<section class=\"card\">{}</section>\n",
            head(name, ""),
            object(schema)
        ),
    ))
}

fn section(document: &Value, call: &Call<'_>) -> String {
    let Call {
        id,
        path,
        method,
        about,
    } = call;
    let tone = match method.as_str() {
        "GET" => "good",
        "DELETE" => "bad",
        _ => "busy",
    };
    let scope = about["security"][0]["token"][0].as_str();
    let mut section = format!(
        "<section class=\"card\" id=\"{id}\"><h2>{}</h2>\n<p><span class=\"badge method {tone}\">{method}</span> <code>{}</code>{}</p>\n<p>{}</p>\n",
        prose(text(about, "summary")),
        if path.is_empty() {
            "your URL".to_owned()
        } else {
            escaped(path)
        },
        scope.map_or_default(|scope| format!(" <span class=\"tag\">scope {scope}</span>")),
        prose(text(about, "description"))
    );
    if !path.is_empty() {
        section += &example(call);
    }
    if let Some(parameters) = about["parameters"].as_array() {
        let row = |parameter: &Value| {
            let name = format!("<code>{}</code>", escaped(text(parameter, "name")));
            let place = format!("{}: {}", text(parameter, "in"), kind(&parameter["schema"]));
            [name, place, prose(text(parameter, "description"))]
        };
        section += &folded(
            "Parameters",
            &table(["Parameter", "Value", "Meaning"], parameters.iter().map(row)),
        );
    }
    let body = &about["requestBody"]["content"]["application/json"]["schema"];
    if !body.is_null() {
        let named = document
            .pointer(text(body, "$ref").trim_start_matches('#'))
            .filter(|_| body["$ref"].is_string());
        section += &folded("Body", &object(named.unwrap_or(body)));
    }
    // The common responses are shown once.
    let own = members(&about["responses"]).filter(|(_, response)| response["$ref"].is_null());
    section + &folded("Responses", &responses(own)) + "</section>\n"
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

/// A schema with its fields.
fn object(schema: &Value) -> String {
    let mut section = String::new();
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
    let row = |cells: [String; 3]| {
        let [name, value, meaning] = cells;
        format!("<tr><td>{name}</td><td>{value}</td><td class=\"long\">{meaning}</td></tr>\n")
    };
    let head = head.map(|cell| format!("<th>{cell}</th>")).concat();
    format!(
        "<table>\n<thead><tr>{head}</tr></thead>\n<tbody>\n{}</tbody>\n</table>\n",
        rows.map(row).collect::<String>()
    )
}

/// The kind of a value in words, as HTML.
fn kind(schema: &Value) -> String {
    if let Some(name) = text(schema, "$ref").rsplit('/').next().filter(|name| !name.is_empty()) {
        return format!("<a href=\"/docs/{name}\">{name}</a>");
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::openapi::document::api_document;

    #[test]
    fn every_operation_is_on_one_page() {
        let paths = members(&api_document()["paths"]).flat_map(|(_, methods)| members(methods));
        let webhooks = members(&api_document()["webhooks"]).map(|(name, _)| format!("webhook:{name}"));
        let mut all: Vec<String> = paths
            .map(|(_, call)| text(call, "operationId").to_owned())
            .chain(webhooks)
            .collect();
        let mut listed: Vec<&str> = RESOURCES
            .iter()
            .flat_map(|resource| resource.operations.split(' '))
            .collect();
        all.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, all);
    }
}
