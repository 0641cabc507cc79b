//! Makes the OpenAPI document from the operations and the signatures of their handlers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use hyper::StatusCode;
use schemars::generate::{SchemaGenerator, SchemaSettings};
use schemars::transform::Transform;
use serde_json::{Map, Value, json};

use crate::compat::envelope::Envelope;
use crate::http::operation::{BODIES, COMMON, Operation};
use crate::http::signature::{Endpoint, JSON, NDJSON, Parameter, RequestBody, SchemaFn};
use crate::openapi::normalize::{Normalize, without_null};
use crate::openapi::webhooks::webhooks;
use crate::routes;
use xcron_types::problem::{self, Code, Problem, Retry};

/// The tags, by the beginning of their paths.
const TAGS: [(&str, &str); 7] = [
    ("/v1/alerts", "Alerts"),
    ("/v1/channels", "Alerts"),
    ("/v1/cluster", "Cluster"),
    ("/v1/clock", "Cluster"),
    ("/v1/", "Tasks"),
    ("/xcron/", "Original API"),
    ("/", "Node"),
];
const DESCRIPTION: &str = "A timer service: it sends an HTTP request when a task is due. Any node of a cluster accepts any request. \
     Timestamps are RFC 3339, and durations are strings such as `90s` or `1h30m`. Except in a PATCH, null counts as absent. An unknown \
     field is an error. Every response has an `xcron-request-id` header, which also appears in the node's log.";

/// The name of the security scheme.
const TOKEN: &str = "token";
/// The responses outside `/v1/` to a request that is refused before it reaches its handler.
const REFUSALS: [(&str, &str); 8] = [
    ("400", "The `Host` header is missing, repeated or invalid"),
    ("401", "Missing or invalid token"),
    (
        "403",
        "Permission denied, a cross-origin request, or a `Host` that is not allowed",
    ),
    ("404", "Path not found"),
    ("405", "Method not allowed"),
    ("429", "Too many requests"),
    ("501", "A transfer encoding other than `chunked`"),
    ("503", "The node is not ready"),
];

/// The response of `/openapi.json`.
#[inline]
pub(crate) fn api_document() -> &'static Value {
    static DOCUMENT: OnceLock<Value> = OnceLock::new();
    DOCUMENT.get_or_init(|| document(&routes().endpoints))
}

/// The named schemas. A type has two, because a field that a request may omit can be one that a response always has.
struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Schemas {
    fn new() -> Self {
        let mut settings = SchemaSettings::draft2020_12();
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
        let settings = settings.with_transform(Normalize);
        Self {
            requests: settings.clone().for_deserialize().into_generator(),
            responses: settings.for_serialize().into_generator(),
        }
    }

    /// A type that is both sent and received gets its request schema, which requires fewer fields, so clients have one type for it.
    #[inline]
    fn into_components(mut self) -> Map<String, Value> {
        let mut all = self.responses.take_definitions(true);
        for (name, schema) in self.requests.take_definitions(true) {
            let fields = |schema: &Value| {
                schema["properties"]
                    .as_object()
                    .map(|fields| fields.keys().cloned().collect::<Vec<_>>())
            };
            debug_assert!(
                all.get(&name).is_none_or(|other| fields(other) == fields(&schema)),
                "a request and a response have different schemas named {name}"
            );
            all.insert(name, schema);
        }
        // These patches share the descriptions of the objects that they patch.
        for name in ["PeriodPolicy", "Needs"] {
            let mut patch = all[name].clone();
            patch.as_object_mut().and_then(|patch| patch.remove("required"));
            all.insert(format!("{name}Patch"), patch);
        }
        all
    }
}

/// A schema that stands outside the components.
fn inline(schema: SchemaFn, generator: &mut SchemaGenerator) -> Value {
    let mut schema = schema(generator);
    Normalize.transform(&mut schema);
    schema.to_value()
}

#[inline]
fn document(endpoints: &[Arc<Endpoint>]) -> Value {
    let mut schemas = Schemas::new();
    let mut paths = json!({});
    for endpoint in endpoints {
        let Operation { path, method, .. } = endpoint.operation;
        paths[path][method.to_ascii_lowercase()] = operation(endpoint, &mut schemas);
    }
    let (responses, webhooks) = (common_responses(&mut schemas), webhooks(&mut schemas.responses));
    json!({
        "openapi": "3.1.0",
        "info": {"title": "xcron", "version": env!("CARGO_PKG_VERSION"), "description": DESCRIPTION},
        "servers": [{"url": "/"}],
        "paths": paths,
        "webhooks": webhooks,
        "components": {"schemas": schemas.into_components(), "responses": responses, "securitySchemes": {TOKEN: {
            "type": "http",
            "scheme": "bearer",
            "description": "A cluster that listens only on loopback needs no token, unless `require_token` is set.",
        }}},
    })
}

#[inline]
fn operation(endpoint: &Endpoint, schemas: &mut Schemas) -> Value {
    let Endpoint { operation, signature } = endpoint;
    let tag = TAGS.iter().find(|(start, _)| operation.path.starts_with(start));
    let mut object = json!({
        "operationId": operation.id,
        "summary": operation.summary,
        "tags": [tag.map(|(_, tag)| tag)],
        "responses": responses(endpoint, schemas),
        "security": operation.scope.map_or(json!([]), |scope| json!([{TOKEN: [scope.name()]}])),
    });
    if !operation.description.is_empty() {
        object["description"] = operation.description.into();
    }
    let parameters =
        (signature.parameters.iter()).flat_map(|given| parameters(given, operation.path, &mut schemas.requests));
    let parameters: Vec<_> = parameters.collect();
    if !parameters.is_empty() {
        object["parameters"] = parameters.into();
    }
    if let Some(body) = &signature.body {
        object["requestBody"] = request_body(body, operation.examples, schemas);
    }
    object
}

/// The parameter objects for one argument of a handler.
#[inline]
fn parameters(parameter: &Parameter, path: &str, generator: &mut SchemaGenerator) -> Vec<Value> {
    let object = |name: &str, place: &str, is_required: bool, description: Value, schema: Value, example: Value| {
        let mut object =
            json!({"name": name, "in": place, "required": is_required, "description": description, "schema": schema});
        if !example.is_null() && example != "" {
            object["example"] = example;
        }
        object
    };
    match *parameter {
        Parameter::Path {
            place,
            description,
            example,
        } => {
            let name = path.split(['{', '}']).nth(2 * place + 1).unwrap_or_default();
            vec![object(
                name,
                "path",
                true,
                description.into(),
                json!({"type": "string"}),
                example.into(),
            )]
        }
        Parameter::Header {
            name,
            pattern,
            description,
            example,
        } => {
            let schema = json!({"type": "string", "pattern": pattern});
            vec![object(
                name,
                "header",
                false,
                description.into(),
                schema,
                example.into(),
            )]
        }
        Parameter::Query { names, schema } => {
            let mut whole = inline(schema, generator);
            let required = whole["required"].as_array().cloned().unwrap_or_default();
            let field = |name: &&str| {
                let mut schema = whole["properties"][name].take();
                let mut remove = |key| {
                    schema
                        .as_object_mut()
                        .and_then(|schema| schema.remove(key))
                        .unwrap_or_default()
                };
                let (description, example) = (remove("description"), remove("examples")[0].clone());
                object(
                    name,
                    "query",
                    required.contains(&json!(name)),
                    description,
                    without_null(schema),
                    example,
                )
            };
            names.iter().map(field).collect()
        }
    }
}

#[inline]
fn request_body(body: &RequestBody, examples: &[&str], schemas: &mut Schemas) -> Value {
    let mut content = json!({"schema": inline(body.schema, &mut schemas.requests)});
    for (at, example) in examples.iter().enumerate() {
        content["examples"][(at + 1).to_string()]["value"] = serde_json::from_str(example).expect("an example is JSON");
    }
    let mut request = json!({"required": body.is_required, "content": {JSON: content}});
    // In words, because generators reject a second media type that they do not know.
    if body.accepts_ndjson {
        request["description"] =
            format!("With `Content-Type: {NDJSON}`, send one item per line instead of an array.").into();
    }
    request
}

#[inline]
fn responses(endpoint: &Endpoint, schemas: &mut Schemas) -> Value {
    let Endpoint { operation, signature } = endpoint;
    let common = |name: String| json!({"$ref": format!("#/components/responses/{name}")});
    let mut responses = json!({"431": {"description": "The request headers are too large"}});
    if operation.is_v1() {
        let mut own = operation.problems.concat();
        own.extend_from_slice(if signature.body.is_some() { BODIES } else { &[] });
        for (status, response) in problems(COMMON.iter().chain(&own), schemas) {
            let is_own = own.iter().any(|code| code.status() == status && !COMMON.contains(code));
            responses[status.to_string()] = if is_own {
                response
            } else {
                common(format!("Problem{status}"))
            };
        }
    } else {
        for (status, _) in REFUSALS {
            responses[status] = common(format!("Refusal{status}"));
        }
    }
    let mut own = json!({});
    for response in &signature.responses {
        let object = &mut own[response.status.to_string()];
        let reason = StatusCode::from_u16(response.status)
            .ok()
            .and_then(|status| status.canonical_reason());
        object["description"] = reason.into();
        let schema = response.schema.map(|schema| inline(schema, &mut schemas.responses));
        object["content"][response.media_type]["schema"] = schema.unwrap_or_else(|| match response.media_type {
            "application/octet-stream" => json!({"type": "string", "format": "binary"}),
            _ => json!({"type": "string"}),
        });
        // Generators drop a response that has only media types that they do not know.
        if response.media_type == NDJSON && object["content"].get(JSON).is_none() {
            object["content"] =
                json!({NDJSON: {"schema": {"type": "string"}}, "text/*": {"schema": {"type": "string"}}});
        }
        for (name, description) in &response.headers {
            object["headers"][name] = json!({"description": description, "schema": {"type": "string"}});
        }
    }
    if !operation.is_v1() {
        for (status, response) in problems(operation.problems.concat().iter(), schemas) {
            own[status.to_string()] = response;
        }
    }
    for (status, response) in own.as_object().into_iter().flatten() {
        responses[status] = response.clone();
        // A request can still be refused with this status before it reaches the handler.
        if !operation.is_v1() && REFUSALS.iter().any(|(own, _)| own == status) && response["content"][JSON].is_null() {
            responses[status]["content"][JSON]["schema"] = schemas.responses.subschema_for::<Envelope<'_>>().into();
        }
    }
    responses
}

/// The error responses that every operation has.
#[inline]
fn common_responses(schemas: &mut Schemas) -> Map<String, Value> {
    let problems = problems(COMMON.iter(), schemas).into_iter();
    let problems = problems.map(|(status, response)| (format!("Problem{status}"), response));
    let schema = schemas.responses.subschema_for::<Envelope<'_>>();
    let refusals = REFUSALS.map(|(status, description)| {
        let response = json!({"description": description, "content": {JSON: {"schema": schema}}});
        (format!("Refusal{status}"), response)
    });
    problems.chain(refusals).collect()
}

/// One response for each status of these codes. All have the schema `Problem`, and list their codes in `x-problem-codes`.
#[inline]
fn problems<'c>(codes: impl Iterator<Item = &'c Code>, schemas: &mut Schemas) -> Vec<(u16, Value)> {
    let mut by_status: BTreeMap<u16, BTreeSet<&Code>> = BTreeMap::new();
    for code in codes {
        by_status.entry(code.status()).or_default().insert(code);
    }
    let schema = schemas.responses.subschema_for::<Problem>();
    let response = |(status, codes): (u16, BTreeSet<&Code>)| {
        let titles: Vec<_> = codes.iter().map(|code| format!("`{code}`: {}", code.title())).collect();
        let mut response = json!({
            "description": titles.join("; "),
            "content": {problem::MEDIA_TYPE: {"schema": schema}},
            "x-problem-codes": codes,
        });
        if codes
            .iter()
            .any(|code| Problem::new((*code).clone(), "").retry == Retry::After)
        {
            let description = "How long to wait before a retry, in seconds. May be absent.";
            response["headers"] = json!({"Retry-After": {"description": description, "schema": {"type": "integer"}}});
        }
        (status, response)
    };
    by_status.into_iter().map(response).collect()
}
