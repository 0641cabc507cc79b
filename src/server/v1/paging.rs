//! What all lists share: the parameters of the query string, positions, groups that are missing, and the link to the next page.

use axum::response::Response;
use hyper::header::{HeaderValue, LINK};
use schemars::JsonSchema;
use serde::Serialize;

use crate::http::error::{ApiError, Kind};
use crate::openapi::Call;
use xcron_cluster::router::{DueCursor, Missing};
use xcron_core::form::table::FieldKind;
use xcron_core::target::{Target, is_callable, target_in};
use xcron_types::id::Namespace;
use xcron_types::id::TaskKey;
use xcron_types::instant::instant_ms;
use xcron_types::limits::LIST_TASKS_MAX;

/// A group that could not be read, and is missing in a page.
#[derive(Serialize, JsonSchema)]
pub(super) struct Incomplete<'a> {
    group: u16,
    reason: &'a str,
}

impl<'a> From<&'a Missing> for Incomplete<'a> {
    fn from(missing: &'a Missing) -> Self {
        Self {
            group: missing.group.0,
            reason: &missing.reason,
        }
    }
}

/// The names and values of the query string: those that the call declares. Each may stand there once, unless it is a list.
pub(super) fn parameters(query: &str, call: &Call) -> Result<Vec<(String, String)>, ApiError> {
    let mut found: Vec<(String, String)> = Vec::new();
    for (name, value) in ::url::form_urlencoded::parse(query.as_bytes()) {
        let declared = call.query().find(|field| field.name == name);
        let declared = declared.ok_or_else(|| unknown(&name, call))?;
        let is_list = matches!(declared.kind, FieldKind::List(_));
        if found.iter().any(|(known, _)| *known == name) && !is_list {
            return Err(malformed(format!("`{name}` is given twice: give it once")));
        }
        found.push((name.into_owned(), value.into_owned()));
    }
    Ok(found)
}

pub(super) fn page_size(value: &str) -> Result<usize, ApiError> {
    let size = value.parse().ok().filter(|size| (1..=LIST_TASKS_MAX).contains(size));
    size.ok_or_else(|| {
        malformed(format!(
            "`page_size` is {value:?}: give a number from 1 to {LIST_TASKS_MAX}"
        ))
    })
}

/// A label as `name=value`.
pub(super) fn label(value: &str) -> Result<(String, String), ApiError> {
    let parts = value
        .split_once('=')
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    parts.ok_or_else(|| {
        malformed(format!(
            "`label` is {value:?}: give name=value, as in label=team=billing"
        ))
    })
}

/// The target of a URL without a path: a path would not be looked at.
pub(super) fn target(namespace: &Namespace, value: &str) -> Result<Target, ApiError> {
    let is_bare = |url: &::url::Url| url.path() == "/" && url.query().is_none() && url.fragment().is_none();
    let is_target = ::url::Url::parse(value).is_ok_and(|url| is_callable(&url) && is_bare(&url));
    let other = Some(namespace.as_str()).filter(|_| !namespace.is_default());
    is_target.then(|| target_in(other, value)).ok_or_else(|| {
        malformed(format!(
            "`target` is {value:?}: give scheme, host and port alone, as in target=https://example.com:8443"
        ))
    })
}

pub(super) fn instant(name: &str, value: &str) -> Result<u64, ApiError> {
    instant_ms(value).ok_or_else(|| {
        malformed(format!(
            "`{name}` is {value:?}: give an instant such as 2027-01-01T08:00:00Z (a + in it is written %2B)"
        ))
    })
}

/// The text form of a position in the order of instants.
pub(super) fn due_text(DueCursor { at_ms, key }: DueCursor) -> String {
    format!("{at_ms}-{key:?}")
}

/// The reverse of [`due_text`].
pub(super) fn read_due(text: &str) -> Option<DueCursor> {
    let (at_ms, key) = text.split_once('-')?;
    let key = u128::from_str_radix(key, 16).ok().filter(|_| key.len() == 32)?;
    Some(DueCursor {
        at_ms: at_ms.parse().ok()?,
        key: TaskKey(key.to_be_bytes()),
    })
}

/// The error for a parameter that the call does not have.
pub(super) fn unknown(name: &str, call: &Call) -> ApiError {
    malformed(call.lacks(name))
}

/// Adds the header `Link` with the path of the next page.
pub(super) fn link_next(response: &mut Response, path: &str, query: &str, token: &str) {
    let link = format!("<{path}?{}>; rel=\"next\"", with_token(query, token));
    // The query is percent-encoded, so a header can hold it.
    let link = HeaderValue::try_from(link).expect("percent-encoded text");
    response.headers_mut().insert(LINK, link);
}

pub(super) fn malformed(message: impl Into<String>) -> ApiError {
    ApiError::new(Kind::Malformed, message)
}

/// The query with another page token.
fn with_token(query: &str, token: &str) -> String {
    let pairs = ::url::form_urlencoded::parse(query.as_bytes()).filter(|(name, _)| name != "page_token");
    ::url::form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .append_pair("page_token", token)
        .finish()
}
