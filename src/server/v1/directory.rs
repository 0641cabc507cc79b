//! Reads and edits the cluster directory for a request, and turns failures into API errors.

use std::sync::Arc;
use std::time::Duration;

use crate::ApiState;
use crate::http::ApiError;
use crate::http::call::within;
use xcron_cluster::router::{Failed, NotDone};
use xcron_core::directory::{Denied, Directory, Edit};
use xcron_types::id::Namespace;
use xcron_types::problem::Code;

/// The directory as this node knows it.
pub(crate) fn known(api: &ApiState) -> Result<Arc<Directory>, ApiError> {
    let unread = || ApiError::new(Code::Unavailable, "the cluster directory is not loaded yet; retry");
    api.directory.known().ok_or_else(unread)
}

/// Makes an edit that cannot conflict with anything.
pub(crate) async fn edit(api: &ApiState, limit: Option<Duration>, wanted: Edit) -> Result<(), ApiError> {
    edit_for(api, None, limit, wanted, "the change was rejected").await
}

/// Makes an edit, within the share of `team` if there is one. `conflict` is the message if the name is taken or the directory is full.
pub(crate) async fn edit_for(
    api: &ApiState,
    team: Option<&Namespace>,
    limit: Option<Duration>,
    wanted: Edit,
    conflict: &str,
) -> Result<(), ApiError> {
    let edited = within(limit, async {
        match team {
            Some(team) => api.directory.edit_for(team, wanted).await,
            None => api.directory.edit(wanted).await.map(Ok),
        }
    });
    Err(match edited.await.unwrap_or(Err(Failed::Unknown)) {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(denied @ Denied::NotOwn)) => ApiError::new(Code::TokenNotFound, denied.to_string()),
        Ok(Err(denied)) => ApiError::new(Code::NameTaken, denied.to_string()),
        Err(Failed::Rejected(_)) => ApiError::new(Code::NameTaken, conflict),
        Err(Failed::Unknown) => ApiError::new(
            Code::Unknown,
            "the change may or may not have been applied; it is safe to retry",
        ),
        Err(Failed::NotDone(NotDone::Unavailable(why))) => {
            ApiError::new(Code::Unavailable, format!("the change was not applied: {why}; retry"))
        }
        Err(Failed::NotDone(_)) => ApiError::new(Code::Unavailable, "the change was not applied; retry"),
    })
}
