//! What the calls have in common that a token of one namespace may make for that namespace, and any other token for all of them.

use std::time::Duration;

use axum::extract::Request;

use crate::ApiState;
use crate::auth::access::{Caller, Identified};
use crate::http::call::{namespace, within};
use crate::http::error::{ApiError, Kind};
use crate::openapi::Parameter;
use crate::v1::directory::{edit, failure};
use xcron_cluster::router::Failed;
use xcron_core::directory::{Denied, Edit};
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

pub(crate) fn caller(request: &Request) -> Option<&Caller> {
    let Identified(caller) = request.extensions().get()?;
    caller.as_ref().ok()
}

/// The namespace of the request's token, if it is for one alone.
pub(crate) fn team(request: &Request) -> Option<Namespace> {
    caller(request)?.namespace.clone()
}

/// Makes an edit, for a `team` within its share. `taken` is the error text if the directory has something else with this name, or no
/// room.
pub(crate) async fn edit_for(
    api: &ApiState,
    team: Option<&Namespace>,
    limit: Option<Duration>,
    wanted: Edit,
    taken: &str,
) -> Result<(), ApiError> {
    let Some(team) = team else {
        return edit(api, limit, wanted, taken).await;
    };
    let edited = within(limit, api.directory.edit_for(team, wanted)).await;
    let allowed = edited
        .unwrap_or(Err(Failed::Unknown))
        .map_err(|failed| failure(failed, taken))?;
    allowed.map_err(|denied| {
        let kind = match denied {
            Denied::NotOwn => Kind::NotFound,
            Denied::Flows(_) | Denied::FlowNames | Denied::Tokens(_) => Kind::NameTaken,
        };
        ApiError::new(kind, denied.to_string())
    })
}
