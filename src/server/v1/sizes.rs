//! Holds a create or a `PUT` to the limits of `core/form/sizes.rs`. What is stored already may exceed them, and so may an import.

use std::time::Duration;

use axum::extract::Request;

use crate::ApiState;
use crate::auth::access::Identified;
use crate::http::call;
use crate::http::error::{ApiError, Kind};
use crate::openapi::Parameter;
use xcron_cluster::router::Consistency;
use xcron_core::form::sizes;
use xcron_core::form::table::FieldKind;
use xcron_core::task::Callback;
use xcron_types::id::TaskId;

pub(super) const IMPORT: Parameter = Parameter::header(
    "Xcron-Import",
    FieldKind::Pattern("^true$"),
    "With `true`: the task comes from an export, so its `content_type` and its headers may be longer than those of a new one. \
     Ignored for a token of one namespace",
    "",
);

/// Whether the request is an import. One of a team is not, or every team could lift the limits for itself.
pub(super) fn is_import(request: &Request) -> bool {
    let header = request.headers().get(IMPORT.field.name);
    header.is_some_and(|value| value == "true")
        && matches!(request.extensions().get(), Some(Identified(Ok(caller))) if caller.namespace.is_none())
}

/// Reads the stored task only if the callback exceeds a limit.
pub(super) async fn check(
    api: &ApiState,
    limit: Option<Duration>,
    id: Option<&TaskId>,
    callback: &Callback,
) -> Result<(), ApiError> {
    let Err(excess) = sizes::check(callback, None) else {
        return Ok(());
    };
    let Some(id) = id else { return Err(excess.into()) };
    match Box::pin(call::show(api, limit, id.clone(), Consistency::Linearizable, "id")).await {
        Ok(stored) => Ok(sizes::check(callback, Some(&stored.task.definition.callback))?),
        Err(error) if error.kind == Kind::NotFound => Err(excess.into()),
        Err(error) => Err(error),
    }
}
