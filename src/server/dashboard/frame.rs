//! What all pages have in common: the headers of their answers, and the choice of the language.

use askama::Template;
use axum::body::Body;
use axum::response::{IntoResponse, Redirect, Response};
use hyper::header::{
    ACCEPT_LANGUAGE, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, HeaderValue, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use hyper::{HeaderMap, StatusCode};

use crate::auth::access::cookie;
use xcron_types::language::Language;

pub(super) const LANGUAGE_COOKIE: &str = "xcron_language";
/// Everything comes from this node, and nothing stands in the page itself.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; \
                      base-uri 'none'; frame-ancestors 'none'";
const HEADERS: [(HeaderName, &str); 5] = [
    (CONTENT_TYPE, "text/html; charset=utf-8"),
    (CONTENT_SECURITY_POLICY, POLICY),
    (CACHE_CONTROL, "no-store"),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (REFERRER_POLICY, "same-origin"),
];

#[derive(Template)]
#[template(path = "not_ready.html")]
struct NotReady<'a> {
    language: Language,
    reason: &'a str,
}

/// The page of a node that does not serve yet.
pub(crate) fn not_ready(headers: &HeaderMap, reason: &str) -> Response {
    let language = language_of(headers);
    html(StatusCode::SERVICE_UNAVAILABLE, &NotReady { language, reason })
}

/// The person's choice, or else the first of the browser's languages that xcron has.
pub(super) fn language_of(headers: &HeaderMap) -> Language {
    let accepted = headers.get(ACCEPT_LANGUAGE).and_then(|tags| tags.to_str().ok());
    let mut tags = cookie(headers, LANGUAGE_COOKIE)
        .into_iter()
        .chain(accepted.unwrap_or_default().split(','));
    tags.find_map(Language::of_tag).unwrap_or_default()
}

/// The answer with a page.
pub(super) fn html(status: StatusCode, page: &impl Template) -> Response {
    let text = page.render().expect("the templates only read fields");
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Sends the browser to another page, after a form was done.
pub(super) fn see(path: &str) -> Response {
    Redirect::to(path).into_response()
}
