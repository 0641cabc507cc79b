//! Writes the description of the API as an OpenAPI document.

use std::collections::BTreeMap;

use schemars::generate::{SchemaGenerator, SchemaSettings};
use serde_json::{Map, Value, json};

use crate::compat::envelope::Envelope;
use crate::http::problem::codes::Code;
use crate::http::problem::{PROBLEM_TYPE, Problem};
use crate::openapi::{Answer, Body, COMMON, Call, Content, Parameter, Place, schema};

/// The parts of the API, by the beginning of their paths.
pub(super) const PARTS: [(&str, &str); 5] = [
    ("/v1/cluster", "Cluster"),
    ("/v1/clock", "Cluster"),
    ("/v1/", "Tasks"),
    ("/xcron/", "The original API"),
    ("/", "Node"),
];
const ABOUT: &str = "A timer service: it sends an HTTP request when a task is due. Any node of a cluster takes any call. Instants are \
     RFC 3339, durations are texts such as `90s` or `1h30m`. A null counts as absent, and an unknown field is an error. Every answer \
     has the header `xcron-request-id`, which the log of the node names.";

/// The name of the way to show a token.
const TOKEN: &str = "token";
/// JSON on lines.
const LINES: &str = "application/x-ndjson";
/// What the calls outside of `/v1/` answer if they are refused before they begin.
const REFUSALS: [(&str, &str); 8] = [
    ("400", "The header `Host` is missing, repeated or invalid"),
    ("401", "The call needs a token, and the request has no valid one"),
    (
        "403",
        "The token does not allow the call, a foreign web page has sent the request, or `Host` is a foreign name",
    ),
    ("404", "No such path"),
    ("405", "The path does not have this method"),
    ("429", "The client makes too many requests in a second"),
    ("501", "A transfer coding besides `chunked`"),
    ("503", "The node does not serve yet"),
];

pub(super) fn document(calls: &[&'static Call]) -> Value {
    let settings = SchemaSettings::draft2020_12().for_serialize().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut schemas = settings.into_generator();
    let mut paths = Map::new();
    for call in calls {
        let path = paths.entry(call.path).or_insert_with(|| json!({}));
        path[call.method.to_ascii_lowercase()] = operation(call, &mut schemas);
    }
    let responses = common_responses(&mut schemas);
    let mut schemas = schemas.take_definitions(true);
    mark_instants(&mut schemas);
    json!({
        "openapi": "3.1.0",
        "info": {"title": "xcron", "version": env!("CARGO_PKG_VERSION"), "description": ABOUT},
        "servers": [{"url": "/"}],
        "paths": paths,
        "components": {"schemas": schemas, "responses": responses, "securitySchemes": {TOKEN: {
            "type": "http",
            "scheme": "bearer",
            "description": "A cluster that listens to loopback alone needs no token, unless `require_token` is set",
        }}},
    })
}

/// The part of the API that a path belongs to.
fn part(path: &str) -> &'static str {
    let found = PARTS.iter().find(|(start, _)| path.starts_with(start));
    found.map_or("", |(_, part)| part)
}

fn operation(call: &Call, schemas: &mut SchemaGenerator) -> Value {
    let mut operation = json!({
        "operationId": call.id,
        "summary": call.title,
        "tags": [part(call.path)],
        "responses": responses(call, schemas),
        "security": call.needs.map_or(json!([]), |scope| json!([{TOKEN: [scope.name()]}])),
    });
    if !call.about.is_empty() {
        operation["description"] = call.about.into();
    }
    if !call.parameters.is_empty() {
        let parameters = call.parameters.iter().map(|given| parameter(given, schemas));
        operation["parameters"] = parameters.collect();
    }
    if let Some(body) = &call.body {
        operation["requestBody"] = request_body(body, schemas);
    }
    operation
}

fn parameter(parameter: &Parameter, schemas: &mut SchemaGenerator) -> Value {
    let Parameter { place, field, example } = parameter;
    let mut shown = json!({
        "name": field.name,
        "in": match place {
            Place::Path => "path",
            Place::Query => "query",
            Place::Header => "header",
        },
        "description": field.about,
        "required": field.is_required,
        "schema": schema::value(&field.kind, false, schemas),
    });
    if !example.is_empty() {
        shown["example"] = (*example).into();
    }
    shown
}

fn request_body(body: &Body, schemas: &mut SchemaGenerator) -> Value {
    let mut schema = schema::reference(body.form, body.is_patch, schemas);
    if body.is_list {
        schema = json!({"type": "array", "items": schema});
    }
    let mut content = json!({"schema": schema});
    let examples = body.examples.iter().enumerate().map(|(at, example)| {
        let value: Value = serde_json::from_str(example).expect("an example is JSON");
        (format!("{}", at + 1), json!({"value": value}))
    });
    let examples: Map<_, _> = examples.collect();
    if !examples.is_empty() {
        content["examples"] = examples.into();
    }
    let mut request = json!({"required": !body.is_optional, "content": {"application/json": content}});
    if body.is_list {
        request["content"][LINES] = json!({"schema": {"type": "string"}});
    }
    request
}

fn responses(call: &Call, schemas: &mut SchemaGenerator) -> Value {
    let mut responses = if call.has_problems() {
        let own = call.problems.concat();
        let mut problems = problems(COMMON.iter().chain(&own).copied(), schemas);
        for (status, response) in &mut problems {
            if own.iter().all(|code| code.status.as_str() != status) {
                *response = json!({"$ref": format!("#/components/responses/Problem{status}")});
            }
        }
        problems
    } else {
        let refused = REFUSALS.map(|(status, _)| {
            let response = json!({"$ref": format!("#/components/responses/Refusal{status}")});
            (status.to_owned(), response)
        });
        refused.into_iter().collect()
    };
    responses.insert(
        "431".to_owned(),
        json!({"description": "The head of the request is too large"}),
    );
    for answer in call.answers {
        responses.insert(answer.status.to_string(), response(answer, schemas));
    }
    responses.into()
}

/// The responses that every call can give.
fn common_responses(schemas: &mut SchemaGenerator) -> Value {
    let problems = problems(COMMON.iter().copied(), schemas).into_iter();
    let problems = problems.map(|(status, response)| (format!("Problem{status}"), response));
    let schema = schemas.subschema_for::<Envelope<'_>>().to_value();
    let refusals = REFUSALS.map(|(status, about)| {
        let content = json!({"application/json": {"schema": schema}});
        let response = json!({"description": about, "content": content});
        (format!("Refusal{status}"), response)
    });
    problems.chain(refusals).collect::<Map<_, _>>().into()
}

fn response(answer: &Answer, schemas: &mut SchemaGenerator) -> Value {
    let (media_type, schema) = match answer.content {
        Content::Json(schema) => ("application/json", schema(schemas).to_value()),
        Content::Text(media_type) => (media_type, json!({"type": "string"})),
    };
    let mut response = json!({"description": answer.about, "content": {media_type: {"schema": schema}}});
    if answer.may_be_lines {
        response["content"][LINES] = json!({"schema": {"type": "string"}});
    }
    for (name, about) in answer.headers {
        response["headers"][name] = json!({"description": about, "schema": {"type": "string"}});
    }
    response
}

/// Problem documents with these codes, one response for each status.
fn problems<'c>(codes: impl Iterator<Item = &'c Code>, schemas: &mut SchemaGenerator) -> Map<String, Value> {
    let mut by_status: BTreeMap<u16, BTreeMap<&str, &Code>> = BTreeMap::new();
    for code in codes {
        by_status
            .entry(code.status.as_u16())
            .or_default()
            .insert(code.name, code);
    }
    let problem = schemas.subschema_for::<Problem<'_>>().to_value();
    let response = |(status, codes): (u16, BTreeMap<&str, &Code>)| {
        let about: Vec<_> = codes
            .values()
            .map(|code| format!("`{}`: {}", code.name, code.title))
            .collect();
        let names: Vec<_> = codes.keys().collect();
        let schema = json!({"allOf": [problem, {"properties": {"code": {"enum": names}}}]});
        let mut response = json!({
            "description": about.join("; "),
            "content": {PROBLEM_TYPE: {"schema": schema}},
        });
        if codes.values().any(|code| code.retry() == "after") {
            let about = "When to try again, in seconds from now. It may be missing";
            response["headers"] = json!({"Retry-After": {"description": about, "schema": {"type": "integer"}}});
        }
        (status.to_string(), response)
    };
    by_status.into_iter().map(response).collect()
}

/// Marks the instants in the schemas of the answers. Their names end in `at`, or are `until`.
fn mark_instants(schemas: &mut Map<String, Value>) {
    let objects = schemas
        .values_mut()
        .filter_map(|schema| schema.get_mut("properties")?.as_object_mut());
    for (name, field) in objects.flatten() {
        let is_instant = name == "at" || name == "until" || name.ends_with("_at");
        if is_instant && field.get("type").is_some() {
            field["format"] = "date-time".into();
        }
    }
}
