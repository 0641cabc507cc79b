//! The description of the API: it is complete, it is the same as in doc/openapi.json, and its examples work.
//!
//! [`check`] compares every answer in the tests of the API with it.

use std::collections::BTreeSet;
use std::path::Path;

use super::doc::{clearing, clearing_after};
use super::*;
use crate::http::Operation;
use crate::openapi::document::api_document;
use crate::routes;
use xcron_types::tokens::Scope;

mod generators;
mod markdown;
mod schema;

/// Whether a path fits a path of the document.
fn fits(template: &str, path: &str) -> bool {
    let (parts, mut given) = (template.split('/'), path.split('/'));
    let all = parts.into_iter().all(|part| {
        let own = given.next().unwrap_or_default();
        match part.split_once('{').and_then(|(_, rest)| rest.split_once('}')) {
            Some((_, end)) => own.len() > end.len() && own.ends_with(end),
            None => part == own,
        }
    });
    all && given.next().is_none()
}

/// Panics if the document does not have this answer.
pub(super) fn check(method: &Method, path: &str, answer: &Answer) {
    let path = path.split('?').next().unwrap_or_default();
    let paths = api_document()["paths"].as_object().expect("an object").iter();
    // `{id}` also fits the path of `{id}:drain`.
    let mut fitting = paths.filter(|(template, _)| fits(template, path));
    let Some(call) = fitting.find_map(|(_, methods)| methods.get(method.as_str().to_lowercase())) else {
        // The pages of the dashboard are no calls.
        let is_page = answer
            .headers
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind == "text/html; charset=utf-8");
        assert!(
            is_page || [404, 405, 503].contains(&answer.status.as_u16()),
            "{method} {path}: {}",
            answer.text
        );
        return;
    };
    let mut response = &call["responses"][answer.status.as_str()];
    if let Some(common) = response["$ref"].as_str() {
        response = api_document()
            .pointer(common.trim_start_matches('#'))
            .expect("a reference leads somewhere");
    }
    let shown = format!("{method} {path}: {} {}", answer.status, answer.text);
    assert!(
        !response.is_null(),
        "the description of the call lacks this status: {shown}"
    );
    let media_type = answer.headers[CONTENT_TYPE].to_str().expect("text");
    let content = &response["content"][media_type];
    assert!(
        !content.is_null(),
        "the description of the call lacks {media_type}: {shown}"
    );
    if let Some(codes) = response["x-problem-codes"]
        .as_array()
        .filter(|_| media_type.ends_with("problem+json"))
    {
        assert!(
            codes.contains(&answer.json()["code"]),
            "the operation lacks this problem code: {shown}"
        );
    }
    if media_type.ends_with("/json") || media_type.ends_with("+json") {
        let wrong = schema::wrong(api_document(), &[&content["schema"]], &answer.json());
        assert!(
            wrong.is_none(),
            "not as described: {}\n{shown}",
            wrong.unwrap_or_default()
        );
    }
}

/// Compares a generated file with the one in doc/.
fn assert_current(name: &str, text: &str) {
    xcron_testkit::generated::assert_current(&format!("doc/{name}"), text);
}

#[test]
fn the_document_in_doc_is_current() {
    assert_current("openapi.json", &format!("{:#}\n", api_document()));
}

#[test]
fn the_page_of_fields_is_current() {
    assert_current("reference/fields.md", &markdown::fields(api_document()));
}

#[test]
fn the_page_of_problem_codes_is_current() {
    assert_current("reference/problems.md", &markdown::problems());
}

/// The path, the method and the description of every operation.
fn operations() -> impl Iterator<Item = (&'static str, Method, &'static Value)> {
    let paths = api_document()["paths"].as_object().expect("an object").iter();
    paths.flat_map(|(path, methods)| {
        let methods = methods.as_object().expect("an object").iter();
        methods.map(|(method, operation)| {
            (
                path.as_str(),
                method.to_uppercase().parse().expect("a method"),
                operation,
            )
        })
    })
}

fn parameters(operation: &Value) -> impl Iterator<Item = &Value> {
    operation["parameters"].as_array().into_iter().flatten()
}

/// `Routes` adds every route with its description, so only a file that goes around it can lack one.
#[test]
fn no_route_bypasses_the_document() {
    let mut lacking = Vec::new();
    let mut folders = vec![Path::new(env!("CARGO_MANIFEST_DIR")).to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).expect("a folder of the repository").flatten() {
            let path = entry.path();
            if path.is_dir() && !path.ends_with("tests") {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs")
                && !["tests.rs", "dashboard.rs"].iter().any(|other| path.ends_with(other))
            {
                let text = std::fs::read_to_string(&path).expect("a file of the repository");
                let routes = text.lines().filter(|line| line.contains(".route(\""));
                lacking.extend(routes.map(|line| format!("{}: {}", path.display(), line.trim())));
            }
        }
    }
    assert!(lacking.is_empty(), "\n{}\n", lacking.join("\n"));
    assert_eq!(operations().count(), routes().endpoints.len());
}

#[test]
fn every_operation_is_fully_described() {
    let (mut ids, mut lacking) = (BTreeSet::new(), Vec::new());
    for (path, method, operation) in operations() {
        let mut need = |is_there: bool, what: &str| {
            if !is_there {
                lacking.push(format!("{method} {path}: {what}"));
            }
        };
        let id = operation["operationId"].as_str().unwrap_or_default();
        need(!id.is_empty() && ids.insert(id), "an id of its own");
        need(operation["summary"] != "", "a summary");
        let mut statuses = operation["responses"].as_object().expect("an object").keys();
        need(statuses.any(|status| status.starts_with('2')), "a successful response");
        let in_path = parameters(operation).filter(|parameter| parameter["in"] == "path");
        need(
            in_path.count() == path.matches('{').count(),
            "a parameter for the name in the path",
        );
        let mut names = BTreeSet::new();
        for parameter in parameters(operation) {
            let name = &parameter["name"];
            need(names.insert(name.to_string()), &format!("only one parameter {name}"));
            need(
                parameter["description"].is_string(),
                &format!("a description of {name}"),
            );
        }
        let body = &operation["requestBody"];
        let has_example = body["content"]["application/json"]["examples"].is_object();
        need(body["required"] != true || has_example, "an example of its body");
    }
    assert!(lacking.is_empty(), "\n{}\n", lacking.join("\n"));
}

#[test]
fn every_operation_documents_its_scope() {
    for endpoint in routes().endpoints {
        let Operation {
            path, method, scope, ..
        } = endpoint.operation;
        let documented = &api_document()["paths"][path][method.to_ascii_lowercase()]["security"][0]["token"][0];
        assert_eq!(documented.as_str(), scope.map(Scope::name), "{method} {path}");
    }
}

/// The request for an operation with its required parameters, one other, and this body.
fn example(path: &str, method: &Method, operation: &Value, other: Option<&Value>, body: &str) -> Request<Body> {
    let (mut path, mut query, mut headers) = (
        path.to_owned(),
        url::form_urlencoded::Serializer::new(String::new()),
        Vec::new(),
    );
    for parameter in parameters(operation)
        .filter(|parameter| parameter["required"] == true)
        .chain(other)
    {
        let name = parameter["name"].as_str().expect("a name");
        let example = parameter["example"].get(0).unwrap_or(&parameter["example"]);
        let example = example.as_str().map_or_else(|| example.to_string(), str::to_owned);
        match parameter["in"].as_str() {
            Some("path") => path = path.replace(&format!("{{{name}}}"), &example),
            Some("query") => _ = query.append_pair(name, &example),
            _ => headers.push((name, example)),
        }
    }
    let mut request = request(method.clone(), &format!("{path}?{}", query.finish()));
    for (name, value) in headers {
        request = request.header(name, value);
    }
    request.body(body.to_owned().into()).expect("a request")
}

mod long {
    use super::*;

    #[tokio::test]
    async fn every_example_works() {
        send_examples(0).await;
    }

    #[tokio::test]
    async fn no_example_expires() {
        send_examples(50).await;
    }
}

async fn send_examples(years_later: u64) {
    let mut sent = 0;
    // The response of `events` never ends.
    for (path, method, operation) in operations().filter(|(path, ..)| *path != "/v1/events") {
        // The example of a report URL only shows its form: a real one comes with the job, and expires with it.
        let years_later = if path.starts_with("/v1/reports/") {
            0
        } else {
            years_later
        };
        let optional =
            parameters(operation).filter(|parameter| parameter["required"] != true && !parameter["example"].is_null());
        let examples = operation["requestBody"]["content"]["application/json"]["examples"].as_object();
        let bodies: Vec<_> = examples.map_or(vec![String::new()], |all| {
            all.values().map(|one| one["value"].to_string()).collect()
        });
        for other in std::iter::once(None).chain(optional.map(Some)) {
            for body in &bodies {
                let (app, readiness) = app_with(clearing_after(years_later));
                readiness.send_replace(Readiness::Ready);
                let response = send(&app, example(path, &method, operation, other, body)).await;
                // A node that serves has a cluster already, and has no operation, deleted task, period, calendar or test clock.
                let is_success = response.status.is_success()
                    || [
                        "/v1/cluster/restore",
                        "/v1/cluster/init",
                        "/v1/operations/{id}",
                        "/v1/clock/advance",
                        "/v1/tasks/{id}/deletion",
                        "/v1/tasks/{id}/periods/{label}/resolve",
                        "/v1/tasks/{id}/purge-ledger",
                    ]
                    .contains(&path)
                    || (path == "/v1/calendars/{name}" && method != Method::PUT)
// Without a leader that bars its sends, no task is known to be unsent.
|| response.text.contains(r#""code":"already_sent""#);
                assert!(
                    is_success,
                    "{method} {path} {other:?} {body}: {} {}",
                    response.status, response.text
                );
                sent += 1;
            }
        }
    }
    assert!(sent > 100, "{sent}");
}

#[test]
fn every_example_of_a_body_fits_its_schema() {
    for (path, method, operation) in operations() {
        let content = &operation["requestBody"]["content"]["application/json"];
        for example in content["examples"].as_object().into_iter().flat_map(|all| all.values()) {
            let wrong = schema::wrong(api_document(), &[&content["schema"]], &example["value"]);
            assert_eq!(wrong, None, "{method} {path}");
        }
    }
}

/// `send` compares each response with the document.
#[tokio::test]
async fn an_unknown_parameter_is_refused_as_described_or_named_in_a_header() {
    let unknown = json!({"name": "unknown", "in": "query", "example": true});
    let (app, _readiness) = app_with(has(clearing()));
    for (path, method, operation) in operations().filter(|(path, ..)| path.starts_with("/v1/")) {
        let response = send(&app, example(path, &method, operation, Some(&unknown), "")).await;
        let named = response.headers.get("xcron-ignored-parameters");
        let named = named.map(|names| names.to_str().expect("text"));
        let is_lenient = ["getTask", "cluster"].iter().any(|id| operation["operationId"] == *id);
        let wanted = if is_lenient {
            (200, Some("unknown"))
        } else {
            (400, None)
        };
        assert_eq!((response.status.as_u16(), named), wanted, "{method} {path}");
    }
}

/// `send` compares each response with the document.
#[tokio::test]
async fn the_refusal_of_every_invalid_parameter_is_described() {
    let (app, _readiness) = app_with(has(clearing()));
    let mut refused = Vec::new();
    for (path, method, operation) in operations().filter(|(path, ..)| *path != "/v1/events") {
        for mut parameter in parameters(operation)
            .filter(|parameter| parameter["in"] != "path")
            .cloned()
        {
            parameter["example"] = "? ?".into();
            let response = send(&app, example(path, &method, operation, Some(&parameter), "")).await;
            refused.extend(response.status.is_client_error().then_some(path));
        }
    }
    assert!(refused.contains(&"/readyz"), "{refused:?}");
}
