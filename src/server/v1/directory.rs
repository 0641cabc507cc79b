//! Reads and edits the cluster directory for a request, and turns failures into API errors.

use std::sync::Arc;
use std::time::Duration;

use crate::ApiState;
use crate::auth::access::Caller;
use crate::auth::url_visibility::UrlVisibility;
use crate::http::call::within;
use crate::http::{ApiError, Incoming, Input, Signature};
use xcron_cluster::router::{CallResult, Failed, NotDone};
use xcron_core::directory::{Conflict, Denied, Directory, Edit};
use xcron_core::flow::flow_key;
use xcron_core::intent::Rejection;
use xcron_types::id::{GroupId, Namespace, TaskId};
use xcron_types::problem::Code;
use xcron_types::resources::ResourceQuery;

const TOO_MANY_FLOWS: &str = "too many flows have limits; remove the limits of another flow first";

/// The directory as this node knows it.
pub(crate) fn known(api: &ApiState) -> Result<Arc<Directory>, ApiError> {
    let unread = || ApiError::new(Code::Unavailable, "the cluster directory is not loaded yet; retry");
    api.directory.known().ok_or_else(unread)
}

/// The directory with every acknowledged edit, to decide another one on.
pub(crate) async fn newest(api: &ApiState, limit: Option<Duration>) -> Result<Arc<Directory>, ApiError> {
    let message = "the change was not applied: the directory leader is not responding; retry";
    let newest = within(limit, api.directory.newest()).await.and_then(Result::ok);
    newest.ok_or_else(|| ApiError::new(Code::Unavailable, message))
}

/// Loads the directory for a read: the newest one or, without a leader, this node's copy.
pub(crate) async fn load_directory(api: &ApiState, limit: Option<Duration>) -> Result<Arc<Directory>, ApiError> {
    newest(api, limit).await.or_else(|_| known(api))
}

/// The sender of a request that reads or changes a resource.
#[derive(Clone)]
pub(crate) struct ResourceCaller {
    pub(crate) namespace: Namespace,
    /// The namespace of the caller's token, if it is restricted to one.
    pub(crate) token_namespace: Option<Namespace>,
    pub(crate) visibility: UrlVisibility,
    pub(crate) timeout: Option<Duration>,
}

impl Input for ResourceCaller {
    fn describe(signature: &mut Signature) {
        Namespace::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self {
            namespace: Namespace::extract(request).await?,
            token_namespace: Caller::extract(request).await?.namespace,
            timeout: request.context.timeout,
            visibility: UrlVisibility::extract(request).await?,
        })
    }
}

impl ResourceCaller {
    /// Whether the caller's token is valid for only one namespace. Such a caller has no access to cluster-wide data.
    pub(crate) fn is_limited_to_one_namespace(&self) -> bool {
        self.token_namespace.is_some()
    }

    pub(crate) fn call(&self, directory: Arc<Directory>, api: Arc<ApiState>, name: String) -> ResourceRequest {
        ResourceRequest {
            api,
            caller: self.clone(),
            directory,
            name,
            is_patch: false,
        }
    }
}

/// A request for a resource.
pub(crate) struct ResourceRequest {
    pub(crate) api: Arc<ApiState>,
    pub(crate) caller: ResourceCaller,
    /// As it was before the request.
    pub(crate) directory: Arc<Directory>,
    pub(crate) name: String,
    /// Whether the new definition is computed from `directory`, so that the write must fail if that is outdated.
    pub(crate) is_patch: bool,
}

impl ResourceRequest {
    /// Starts a read of the resource `name`. Loads the newest directory or, without a leader, this node's copy.
    pub(crate) async fn for_read(api: Arc<ApiState>, caller: ResourceCaller, name: String) -> Result<Self, ApiError> {
        let directory = load_directory(&api, caller.timeout).await?;
        Ok(caller.call(directory, api, name))
    }

    /// Starts a write of the resource `name`. Loads the newest directory, and fails if its leader does not respond.
    pub(crate) async fn for_write(api: Arc<ApiState>, caller: ResourceCaller, name: String) -> Result<Self, ApiError> {
        let directory = newest(&api, caller.timeout).await?;
        Ok(caller.call(directory, api, name))
    }

    /// Like [`Self::for_write`], for a write that changes only some fields.
    pub(crate) async fn for_patch(api: &Arc<ApiState>, caller: &ResourceCaller, name: &str) -> Result<Self, ApiError> {
        let request = Self::for_write(api.clone(), caller.clone(), name.to_owned()).await?;
        Ok(Self {
            is_patch: true,
            ..request
        })
    }

    /// The key under which the directory stores the requested resource. It combines the namespace and the name.
    pub(crate) fn resource_key(&self) -> String {
        flow_key(&self.caller.namespace, &self.name)
    }

    /// Makes the edit with its owner, unless this is a dry run. Returns the directory with it.
    pub(crate) async fn commit_or_dry_run(&self, mut edit: Edit, query: &ResourceQuery) -> Result<Directory, ApiError> {
        if let Some(owner) = query.owner.as_ref().filter(|owner| !owner.is_empty()) {
            TaskId::parse(owner).map_err(|error| ApiError::malformed(format!("`owner` {error}")))?;
        }
        if let Some(owner) = query.owner.clone() {
            edit = Edit::WithOwner(owner, Box::new(edit));
        }
        if query.dry_run == Some(true) {
            self.check(&edit)?;
        } else {
            self.edit(edit.clone()).await?;
        }
        let full = || ApiError::new(Code::NameTaken, TOO_MANY_FLOWS);
        // The copy of a flow's request may be behind, and then be full although the edit was made.
        let known = || {
            self.api
                .directory
                .known()
                .filter(|_| query.dry_run != Some(true))?
                .edited(&edit)
        };
        self.directory.edited(&edit).or_else(known).ok_or_else(full)
    }

    fn check(&self, edit: &Edit) -> Result<(), ApiError> {
        self.directory.check_alerting(edit).map_err(|conflict| {
            let code = match conflict {
                Conflict::UnknownChannel(_) => Code::UnknownChannel,
                Conflict::InUse(_) => Code::ChannelInUse,
                Conflict::Count(..) | Conflict::Bytes(..) | Conflict::Full(_) | Conflict::Versions(_) => {
                    Code::NameTaken
                }
            };
            ApiError::new(code, conflict.to_string())
        })
    }

    /// The groups that `spreading` has not reached with a stored change.
    pub(crate) async fn await_unconfirmed_groups(
        &self,
        spreading: impl Future<Output = Option<Vec<GroupId>>>,
    ) -> Result<Vec<u16>, ApiError> {
        let lacking = within(self.caller.timeout, spreading).await.flatten().ok_or_else(|| {
            let message =
                "the change is stored, but may not apply in every group yet; each group gets it once it has a leader";
            ApiError::new(Code::Unknown, message)
        })?;
        Ok(lacking.into_iter().map(|group| group.0).collect())
    }

    /// Sends the changed alert rules to every Raft group, and returns the groups that did not confirm.
    pub(crate) async fn spread_alert_rules(&self) -> Result<Vec<u16>, ApiError> {
        let spreading = async {
            let directory = self.api.directory.newest().await.ok()?;
            Some(self.api.alerts.spread_rules(&directory).await)
        };
        self.await_unconfirmed_groups(spreading).await
    }

    /// Makes the edit, or says what in the directory prevents it.
    pub(crate) async fn edit(&self, edit: Edit) -> Result<(), ApiError> {
        self.check(&edit)?;
        let raced = "the change conflicts with another one that was made at the same time; repeat it to learn why";
        // Only the number of flows is not checked above.
        let conflict = self.directory.edited(&edit).map_or(TOO_MANY_FLOWS, |_| raced);
        let team = self.caller.token_namespace.as_ref();
        if self.is_patch {
            let editing = self.api.directory.edit_if_unchanged(team, edit, &self.directory);
            return edit_result(within(self.caller.timeout, editing).await, conflict);
        }
        edit_for(&self.api, team, self.caller.timeout, edit, conflict).await
    }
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
    edit_result(edited.await, conflict)
}

/// Words the result of an edit, which is `None` after a timeout.
pub(crate) fn edit_result(edited: Option<CallResult<Result<(), Denied>>>, conflict: &str) -> Result<(), ApiError> {
    Err(match edited.unwrap_or(Err(Failed::Unknown)) {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(denied @ Denied::NotOwn)) => ApiError::new(Code::TokenNotFound, denied.to_string()),
        Ok(Err(denied)) => ApiError::new(Code::NameTaken, denied.to_string()),
        Err(Failed::Rejected(Rejection::Outdated { .. })) => ApiError::new(Code::Outdated, "another change came first"),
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
