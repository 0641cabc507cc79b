//! What the calls have in common that a token of one namespace may make for that namespace, and any other token for all of them.

use crate::http::call::namespace;
use crate::http::error::ApiError;
use crate::openapi::Parameter;
use xcron_core::form::task;
use xcron_types::id::Namespace;

/// `access.rs` adds it to each request with a token of one namespace, and refuses another value.
pub(crate) const ONLY: Parameter = Parameter::query(
    "namespace",
    task::NAMESPACE,
    "Only of this namespace. Default: that of the token, or all",
    "billing",
);

/// The value of [`ONLY`].
pub(crate) fn only(query: Option<&str>) -> Result<Option<Namespace>, ApiError> {
    let query = query.unwrap_or_default();
    let is_given = ::url::form_urlencoded::parse(query.as_bytes()).any(|(name, _)| name == ONLY.field.name);
    is_given.then(|| namespace(query)).transpose()
}
