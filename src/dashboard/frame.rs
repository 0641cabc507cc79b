//! What all pages have in common: response headers, cookies and the choice of language.

use askama::Template;
use axum::body::Body;
use axum::http::header::{
    ACCEPT_LANGUAGE, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, COOKIE, HeaderName, HeaderValue,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use xcron_types::text::{JSON_BLANKS, escaped_except};

use crate::language::Locale;
use xcron_types::language::Language;

pub(crate) const LANGUAGE_COOKIE: &str = "xcron_language";
/// Everything is loaded from this node, and nothing is inline.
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
    locale: Locale,
    reason: &'a str,
}

/// The page of a node that is not ready yet.
pub fn not_ready(headers: &HeaderMap, reason: &str) -> Response {
    let locale = locale_of(headers);
    html(StatusCode::SERVICE_UNAVAILABLE, &NotReady { locale, reason })
}

/// The visitor's choice, or else the first of the browser's languages that is supported.
pub(crate) fn locale_of(headers: &HeaderMap) -> Locale {
    let accepted = headers.get(ACCEPT_LANGUAGE).and_then(|tags| tags.to_str().ok());
    let mut tags = cookie(headers, LANGUAGE_COOKIE)
        .into_iter()
        .chain(accepted.unwrap_or_default().split(','));
    Locale(tags.find_map(Language::of_tag).unwrap_or_default())
}

/// The value of the first cookie with this name.
pub fn cookie<'h>(headers: &'h HeaderMap, wanted: &str) -> Option<&'h str> {
    let texts = headers.get_all(COOKIE).iter().filter_map(|text| text.to_str().ok());
    let mut pairs = texts
        .flat_map(|text| text.split(';'))
        .filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(name, _)| *name == wanted).map(|(_, value)| value)
}

pub(crate) fn html(status: StatusCode, page: &impl Template) -> Response {
    let text = page.render().expect("the templates only read fields");
    // Here no page can forget it: a direction character in a name would reverse the text around it.
    let mut response = Response::new(Body::from(escaped_except(&text, &JSON_BLANKS).into_owned()));
    *response.status_mut() = status;
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Sends the browser to another page, after a form has been accepted.
pub(crate) fn redirect(path: &str) -> Response {
    Redirect::to(path).into_response()
}

/// Whether a browser stays on this host with the path. It reads a backslash as a slash, and drops tabs.
pub(crate) fn is_own(path: &str) -> bool {
    path.starts_with('/') && !path.starts_with("//") && path.bytes().all(|b| b.is_ascii_graphic() && b != b'\\')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_form_leads_to_another_host() {
        assert!(is_own("/tasks?target=http://a"));
        for path in ["//a.example", "/\\a.example", "/\t/a.example", "https://a.example", ""] {
            assert!(!is_own(path), "{path}");
        }
    }
}
