//! The description of the API for programs (`/openapi.json`) and for people (`/docs`, `/problems`).

use axum::extract::{Path, Request};
use axum::response::Response;
use hyper::StatusCode;
use hyper::header::ACCEPT;

use crate::compat::envelope;
use crate::http::problem::codes::{ALL, Code};
use crate::openapi::document::DOCUMENT;
use crate::openapi::html::{escaped, page, prose};
use crate::openapi::{Answer, Call, Parameter, operations};
use xcron_core::form::table::FieldKind;

const HTML: &str = "text/html; charset=utf-8";

pub(crate) static OPENAPI: Call = Call {
    id: "openapi",
    title: "Describes the API for programs",
    answers: &[Answer::json::<serde_json::Map<String, serde_json::Value>>(
        200,
        "This document",
    )],
    ..Call::public("/openapi.json")
};

pub(crate) static DOCS: Call = Call {
    id: "docs",
    title: "Describes the API for people",
    answers: &[Answer::text(HTML, "A page with every call")],
    ..Call::public("/docs")
};

pub(crate) static PROBLEMS: Call = Call {
    id: "problems",
    title: "Lists all problems",
    answers: &[Answer::text(HTML, "A page with every problem")],
    ..Call::public("/problems")
};

pub(crate) static PROBLEM: Call = Call {
    id: "problem",
    title: "Explains a problem",
    about: "The field `type` of a problem document leads here.",
    parameters: &[Parameter::path(
        "code",
        FieldKind::Choice(|| ALL.iter().map(|code| code.name).collect()),
        "The `code` of the problem document",
        "task_not_found",
    )],
    answers: &[
        Answer::text(HTML, "What it means, and what to do"),
        Answer {
            status: 404,
            ..Answer::text(HTML, "No such problem")
        },
    ],
    ..Call::public("/problems/{code}")
};

/// Whether the client is a browser that wants to show a page.
pub(crate) fn is_wanted(request: &Request) -> bool {
    let mut accepted = request.headers().get_all(ACCEPT).iter();
    accepted.any(|types| types.to_str().is_ok_and(|types| types.contains("text/html")))
}

/// `GET /openapi.json`.
pub(crate) async fn openapi() -> Response {
    let json = serde_json::to_vec(&*DOCUMENT).expect("a JSON value always encodes");
    envelope::respond(StatusCode::OK, json)
}

/// `GET /docs`.
pub(crate) async fn docs() -> Response {
    page(StatusCode::OK, "The API of xcron", &operations::html(&DOCUMENT))
}

/// `GET /problems`.
pub(crate) async fn problems() -> Response {
    let row = |code: &&Code| {
        let Code {
            status, name, title, ..
        } = code;
        let status = status.as_u16();
        format!(
            "<tr><td><a href=\"/problems/{name}\"><code>{name}</code></a></td><td>{status}</td><td>{title}</td></tr>\n"
        )
    };
    let rows: String = ALL.iter().map(row).collect();
    let head = "<tr><th>Code</th><th>Status</th><th>Meaning</th></tr>";
    let body = format!("<h1>Problems</h1>\n<table>\n<thead>{head}</thead>\n<tbody>\n{rows}</tbody>\n</table>\n");
    page(StatusCode::OK, "Problems", &body)
}

/// `GET /problems/{code}`.
pub(crate) async fn problem(Path(name): Path<String>) -> Response {
    let Some(code) = ALL.iter().find(|code| code.name == name) else {
        let body = "<h1>No such problem</h1>\n<p><a href=\"/problems\">All problems</a></p>\n";
        return page(StatusCode::NOT_FOUND, "No such problem", body);
    };
    let example = serde_json::json!({
        "type": code.path(),
        "title": code.title,
        "status": code.status.as_u16(),
        "code": code.name,
        "detail": "...",
        "certainty": code.certainty(),
        "retry": code.retry(),
    });
    let example = serde_json::to_string_pretty(&example).expect("a JSON value always encodes");
    let retry = match code.retry() {
        "same_request" => "The same request may succeed at once.",
        "after" => "The same request may succeed later.",
        _ => "Only a changed request can succeed.",
    };
    let done = match code.certainty() {
        "unknown" => "It is not known whether the request had an effect.",
        _ => "The request had no effect.",
    };
    let body = format!(
        "<h1>{}</h1>\n<p><code>{}</code>, status {}</p>\n<p>{}</p>\n<h2>What to do</h2>\n<p>{}</p>\n<p>{done} {retry}</p>\n\
         <h2>Example</h2>\n<pre><code>{}</code></pre>\n",
        escaped(code.title),
        code.name,
        code.status.as_u16(),
        prose(code.about),
        prose(code.advice),
        escaped(&example),
    );
    page(StatusCode::OK, code.title, &body)
}
