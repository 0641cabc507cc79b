//! What the calls have in common that a token of one namespace may make for that namespace, and any other token for all of them.

use std::time::Duration;

use axum::extract::Request;

use crate::api::ApiState;
use crate::api::access::{Caller, Identified};
use crate::api::call::{namespace, within};
use crate::api::edit::{edit, failure};
use crate::api::error::{ApiError, Kind};
use crate::api::reference::Parameter;
use crate::core::directory::{Denied, Edit};
use crate::core::form::task;
use crate::id::Namespace;
use crate::router::Failed;

/// `access.rs` adds it to each request with a token of one namespace, and refuses another value.
pub(super) const ONLY: Parameter = Parameter::query(
    "namespace",
    task::NAMESPACE,
    "Only of this namespace. Default: that of the token, or all",
    "billing",
);

/// The value of [`ONLY`].
pub(super) fn only(query: Option<&str>) -> Result<Option<Namespace>, ApiError> {
    let query = query.unwrap_or_default();
    let is_given = ::url::form_urlencoded::parse(query.as_bytes()).any(|(name, _)| name == ONLY.field.name);
    is_given.then(|| namespace(query)).transpose()
}

pub(super) fn caller(request: &Request) -> Option<&Caller> {
    let Identified(caller) = request.extensions().get()?;
    caller.as_ref().ok()
}

/// The namespace of the request's token, if it is for one alone.
pub(super) fn team(request: &Request) -> Option<Namespace> {
    caller(request)?.namespace.clone()
}

/// Makes an edit, for a `team` within its share. `taken` is the error text if the directory has something else with this name, or no
/// room.
pub(super) async fn edit_for(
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
