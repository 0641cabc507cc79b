//! Reads and changes the cluster's directory for a call, and says what it means if that fails. Used by the calls on replicas, tokens,
//! flows and namespaces.

use std::sync::Arc;
use std::time::Duration;

use crate::ApiState;
use crate::http::call::within;
use crate::http::error::{ApiError, Kind};
use xcron_cluster::router::{Failed, NotDone};
use xcron_core::directory::{Directory, Edit};

/// The directory as this node knows it.
pub(crate) fn known(api: &ApiState) -> Result<Arc<Directory>, ApiError> {
    let unread = "this node has not read the cluster's directory yet. Try again";
    api.directory
        .known()
        .ok_or_else(|| ApiError::new(Kind::Unavailable, unread))
}

/// `taken` is the error text if the directory has something else with this name, or no room.
pub(crate) async fn edit(api: &ApiState, limit: Option<Duration>, edit: Edit, taken: &str) -> Result<(), ApiError> {
    let edited = within(limit, api.directory.edit(edit)).await;
    let edited = edited.unwrap_or(Err(Failed::Unknown));
    edited.map_err(|failed| failure(failed, taken))
}

/// The error for an edit that has failed.
pub(crate) fn failure(failed: Failed, taken: &str) -> ApiError {
    match failed {
        Failed::Unknown => {
            let detail = "whether it was changed is not known. Sending the same request again is safe";
            ApiError::new(Kind::Unknown, detail)
        }
        Failed::NotDone(NotDone::Unavailable(why)) => {
            let detail = format!("it was not changed: {why}. Try again");
            ApiError::new(Kind::Unavailable, detail)
        }
        Failed::Rejected(_) => ApiError::new(Kind::NameTaken, taken),
        Failed::NotDone(_) => ApiError::new(Kind::Unavailable, "it was not changed. Try again"),
    }
}
