//! The description of the API for programs (`/openapi.json`) and for people (`/docs`, `/problems`).

use std::sync::Arc;

use axum::extract::{Request, State};
use hyper::header::ACCEPT;
use serde_json::{Map, Value};

use crate::http::handler::RouteState;
use crate::http::{ApiError, Either, JsonBytes, Operation, Path, PathParameter, Routes};
use crate::openapi::document::api_document;
use crate::openapi::html::{Html, escaped, prose};
use crate::openapi::operations;
use xcron_types::problem::{Certainty, Code, Problem, Retry};

static OPENAPI: Operation = Operation {
    id: "openapi",
    summary: "Get this OpenAPI document",
    ..Operation::public("/openapi.json")
};
static DOCS: Operation = Operation {
    id: "docs",
    summary: "Show the API reference",
    ..Operation::public("/docs")
};
static DOCS_PAGE: Operation = Operation {
    id: "docsPage",
    summary: "Show a page of the API reference",
    ..Operation::public("/docs/{name}")
};
static PROBLEMS: Operation = Operation {
    id: "problems",
    summary: "List the problem codes",
    ..Operation::public("/problems")
};
static PROBLEM: Operation = Operation {
    id: "problem",
    summary: "Explain a problem code",
    description: "The `type` of a problem document links here.",
    ..Operation::public("/problems/{code}")
};

pub(crate) fn routes<S: RouteState>() -> Routes<S> {
    Routes::default()
        .route(&OPENAPI, openapi)
        .route(&DOCS, docs)
        .route(&DOCS_PAGE, docs_page)
        .route(&PROBLEMS, problems)
        .route(&PROBLEM, problem)
}

struct PageName(String);

impl PathParameter for PageName {
    const DESCRIPTION: &str = "A resource, or the name of a schema.";
    const EXAMPLE: &str = "tasks";

    fn parse(text: String) -> Result<Self, ApiError> {
        Ok(Self(text))
    }
}

impl PathParameter for Code {
    const DESCRIPTION: &str = "The `code` of a problem document.";
    const EXAMPLE: &str = "task_not_found";

    fn parse(text: String) -> Result<Self, ApiError> {
        Ok(Self::from_name(&text))
    }
}

/// Whether the client is a browser that wants to show a page.
pub(crate) fn is_wanted(request: &Request) -> bool {
    let mut accepted = request.headers().get_all(ACCEPT).iter();
    accepted.any(|types| types.to_str().is_ok_and(|types| types.contains("text/html")))
}

async fn openapi<S>(_: State<Arc<S>>) -> Result<JsonBytes<Map<String, Value>>, ApiError> {
    Ok(JsonBytes::new(api_document().to_string()))
}

async fn docs<S>(_: State<Arc<S>>) -> Result<Html<200>, ApiError> {
    Ok(Html::new("/docs", "Introduction", &operations::index(api_document())))
}

async fn docs_page<S>(
    _: State<Arc<S>>,
    name: Result<Path<PageName>, ApiError>,
) -> Result<Either<Html<200>, Html<404>>, ApiError> {
    let name = name.map_or_default(|Path(PageName(name))| name);
    Ok(match operations::page(api_document(), &name) {
        Some((title, body)) => Either::Left(Html::new(&format!("/docs/{name}"), title, &body)),
        None => Either::Right(Html::new("", "Unknown page", "<h1>Unknown page</h1>\n")),
    })
}

async fn problems<S>(_: State<Arc<S>>) -> Result<Html<200>, ApiError> {
    let row = |code: &Code| {
        let link = format!("<a href=\"/problems/{code}\"><code>{code}</code></a>");
        [link, code.status().to_string(), escaped(code.title())]
    };
    let table = operations::table(["Code", "Status", "Meaning"], Code::ALL.iter().map(row));
    Ok(Html::new(
        "/problems",
        "Problems",
        &format!("<div class=\"head\"><h1>Problems</h1></div>\n<section class=\"card flush\">{table}</section>\n"),
    ))
}

async fn problem<S>(
    _: State<Arc<S>>,
    code: Result<Path<Code>, ApiError>,
) -> Result<Either<Html<200>, Html<404>>, ApiError> {
    let Some(Path(code)) = code.ok().filter(|Path(code)| Code::ALL.contains(code)) else {
        let body = "<h1>Unknown problem code</h1>\n<p><a href=\"/problems\">All problem codes</a></p>\n";
        return Ok(Either::Right(Html::new("/problems", "Unknown problem code", body)));
    };
    let example = Problem::new(code.clone(), "...");
    let retry = match example.retry {
        Retry::SameRequest => "The same request may succeed right away.",
        Retry::After => "The same request may succeed later.",
        Retry::Never => "Only a changed request can succeed.",
    };
    let effect = match example.certainty {
        Certainty::Unknown => "The request may or may not have had an effect.",
        Certainty::NotDone => "The request had no effect.",
    };
    let body = format!(
        "<div class=\"head\"><h1>{}</h1></div>\n<section class=\"card\"><p><code>{code}</code>, status {}</p>\n<p>{}</p>\n<h2>What to do</h2>\n<p>{}</p>\n<p>{effect} {retry}</p>\n\
         <h2>Example</h2>\n<pre>{}</pre></section>\n",
        escaped(code.title()),
        code.status(),
        prose(code.explanation()),
        prose(code.advice()),
        escaped(&serde_json::to_string_pretty(&example).expect("plain structs always encode")),
    );
    Ok(Either::Left(Html::new("/problems", code.title(), &body)))
}
