//! The description of the API: it is complete, it is the same as in doc/openapi.json, and its examples work.
//!
//! [`check`] compares every answer in the tests of the API with it.

use std::collections::BTreeSet;
use std::path::Path;

use super::doc::clearing;
use super::*;
use crate::compat::request::{CALLBACK_FIELDS, CREATE_FIELDS, forms};
use crate::openapi::document::DOCUMENT;
use crate::openapi::{Call, Parameter, Place};
use crate::routes;
use xcron_core::access::Scope;
use xcron_core::form::read::OPTIONS;
use xcron_core::form::table::FieldKind;

mod schema;

/// If this variable is set, the test writes the golden file instead of reading it.
const RENEW: &str = "XCRON_RENEW_OPENAPI";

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
    let paths = DOCUMENT["paths"].as_object().expect("an object").iter();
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
        response = DOCUMENT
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
    if media_type.ends_with("/json") || media_type.ends_with("+json") {
        let wrong = schema::wrong(&DOCUMENT, &[&content["schema"]], &answer.json());
        assert!(
            wrong.is_none(),
            "not as described: {}\n{shown}",
            wrong.unwrap_or_default()
        );
    }
}

#[test]
fn the_document_is_the_one_in_doc() {
    let mut text = serde_json::to_string_pretty(&*DOCUMENT).expect("it encodes");
    text.push('\n');
    let schemas = DOCUMENT["components"].to_string();
    assert!(!schemas.contains(r#""properties":null"#), "that is no JSON Schema");
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../doc/openapi.json");
    if std::env::var_os(RENEW).is_some() {
        std::fs::write(&file, &text).expect("the file can be written");
    }
    let stored = std::fs::read_to_string(&file).unwrap_or_default();
    let differs = text
        .lines()
        .zip(stored.lines().chain(std::iter::repeat("")))
        .find(|(new, old)| new != old);
    assert!(
        text == stored,
        "the API has changed: {differs:?}\nIf that is wanted, renew doc/openapi.json: {RENEW}=1 cargo test --lib openapi"
    );
}

/// Every route is added with its description (`reference/routes.rs`), so only files that go around it can lack one.
#[test]
fn every_route_has_a_whole_description() {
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
    let mut ids = BTreeSet::new();
    for call in routes().calls {
        let name = format!("{} {}", call.method, call.path);
        let mut need = |is_there: bool, what: &str| {
            if !is_there {
                lacking.push(format!("{name}: {what}"));
            }
        };
        need(!call.id.is_empty() && ids.insert(call.id), "an id of its own");
        need(!call.title.is_empty(), "a title");
        need(
            call.answers.iter().any(|answer| answer.status < 300),
            "a successful answer",
        );
        let in_path = |parameter: &&Parameter| parameter.place == Place::Path;
        let named = call
            .parameters
            .iter()
            .filter(in_path)
            .filter(|given| call.path.contains(&format!("{{{}}}", given.field.name)));
        need(
            named.count() == call.path.matches('{').count(),
            "a parameter for each name in the path",
        );
        let has_example = call
            .body
            .is_none_or(|body| body.form.fields.is_empty() || !body.examples.is_empty());
        need(has_example, "an example of its body");
        let scope = &DOCUMENT["paths"][call.path][call.method.to_ascii_lowercase()]["security"][0]["token"][0];
        need(
            scope.as_str() == call.needs.map(Scope::name),
            "the scope that its token needs",
        );
    }
    assert!(lacking.is_empty(), "\n{}\n", lacking.join("\n"));
}

/// The request of a call with its required parameters, these others, and this body.
fn example(call: &Call, others: &[&Parameter], body: &str) -> Request<Body> {
    let mut path = call.path.to_owned();
    let mut headers = Vec::new();
    let given = call.parameters.iter().filter(|parameter| parameter.field.is_required);
    for Parameter { place, field, example } in given.chain(others.iter().copied()) {
        match place {
            Place::Path => path = path.replace(&format!("{{{}}}", field.name), example),
            Place::Query => path = format!("{path}?{}={}", field.name, example.replace('=', "%3D")),
            Place::Header => headers.push((field.name, *example)),
        }
    }
    let mut request = request(call.method.parse().expect("a method"), &path);
    for (name, value) in headers {
        request = request.header(name, value);
    }
    request.body(body.to_owned().into()).expect("a request")
}

#[tokio::test]
async fn every_example_works() {
    let mut sent = 0;
    // The answer of `events` never ends.
    for call in routes().calls.into_iter().filter(|call| call.id != "events") {
        let others = call
            .parameters
            .iter()
            .filter(|given| !given.field.is_required && !given.example.is_empty());
        let sets = std::iter::once(Vec::new()).chain(others.map(|other| vec![other]));
        let bodies = call.body.map_or(
            &[""][..],
            |body| if body.examples.is_empty() { &[""] } else { body.examples },
        );
        for others in sets {
            for body in bodies {
                let (app, readiness) = app_with(has(clearing()));
                readiness.send_replace(Readiness::Ready);
                let answer = send(&app, example(call, &others, body)).await;
                // A node that serves has a cluster already, and there is no operation.
                let is_success =
                    answer.status.is_success() || ["init", "getOperation", "cancelOperation"].contains(&call.id);
                assert!(
                    is_success,
                    "{} {} {others:?} {body}: {} {}",
                    call.method, call.path, answer.status, answer.text
                );
                sent += 1;
            }
        }
    }
    assert!(sent > 50, "{sent}");
}

/// `send` compares each answer with the document.
#[tokio::test]
async fn an_unknown_parameter_is_refused_as_described_or_named_in_a_header() {
    let unknown = Parameter::query("unknown", FieldKind::Boolean, "", "true");
    let (app, _readiness) = app_with(has(clearing()));
    for call in routes().calls.into_iter().filter(|call| call.has_problems()) {
        let answer = send(&app, example(call, &[&unknown], "")).await;
        let named = answer
            .headers
            .get("xcron-ignored-parameters")
            .map(|names| names.to_str().expect("text"));
        let is_lenient = ["getTask", "cluster"].contains(&call.id);
        let wanted = if is_lenient {
            (200, Some("unknown"))
        } else {
            (400, None)
        };
        assert_eq!((answer.status.as_u16(), named), wanted, "{}", call.id);
    }
}

#[test]
fn the_original_calls_are_described_with_all_their_fields() {
    let callback = forms::CALLBACK.names().map(|name| format!("callback.{name}"));
    let described: BTreeSet<String> = forms::CREATE.names().map(str::to_owned).chain(callback).collect();
    let callback = CALLBACK_FIELDS.map(|name| format!("callback.{name}"));
    let read: BTreeSet<String> = [&CREATE_FIELDS[..], &OPTIONS]
        .concat()
        .iter()
        .map(|name| (*name).to_owned())
        .chain(callback)
        .collect();
    assert_eq!(described, read);
}
