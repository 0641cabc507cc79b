//! Checks the callback of a task that is created or replaced: its size (`core/form/sizes.rs`), its address and its
//! mistakes (`http/objections.rs`). A stored task may keep what it has, and an imported task is exempt.

use std::time::Duration;

use crate::ApiState;
use crate::auth::access::Caller;
use crate::http::addresses::IsImport;
use crate::http::objections::Objections;
use crate::http::{ApiError, Incoming, Input, Signature};
use crate::v1::reads::read_task;
use xcron_core::form::sizes;
use xcron_core::task::Callback;
use xcron_types::id::TaskId;
use xcron_types::problem::Code;

/// The checks of a callback, which an import may skip.
#[derive(Clone, Copy)]
pub(super) struct CallbackChecks {
    is_import: bool,
    may_be_oversize: bool,
}

impl Input for CallbackChecks {
    fn describe(signature: &mut Signature) {
        IsImport::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let IsImport(is_import) = IsImport::extract(request).await?;
        // Only callers with cluster-wide access may lift the size limits. Otherwise every team could lift its own.
        let may_be_oversize =
            is_import && Caller::of(&request.parts.extensions).is_ok_and(|caller| caller.namespace.is_none());
        Ok(Self {
            is_import,
            may_be_oversize,
        })
    }
}

impl CallbackChecks {
    /// Checks a callback's address and size. `id` names the task that the write may repeat or replace, if any.
    pub(super) async fn check(
        self,
        api: &ApiState,
        timeout: Option<Duration>,
        id: Option<&TaskId>,
        callback: &Callback,
    ) -> Result<(), ApiError> {
        if !self.is_import
            && let Some(objections) = Objections::to_callback(api, callback)
        {
            objections.refuse_unless_stored(api, timeout, id).await?;
        }
        self.check_size(api, timeout, id, callback).await
    }

    /// Checks a callback against the size limits. `id` names the task that the write may replace, if any.
    ///
    /// A task that was stored before the limits existed may keep its size. So if the callback exceeds a limit, this
    /// reads the stored task, and checks again with its callback as the allowance.
    pub(super) async fn check_size(
        self,
        api: &ApiState,
        timeout: Option<Duration>,
        id: Option<&TaskId>,
        callback: &Callback,
    ) -> Result<(), ApiError> {
        // An export may contain tasks that are older than the limits, and importing it must not lose them.
        if self.may_be_oversize {
            return Ok(());
        }

        let no_stored_callback = None;
        let Err(size_error) = sizes::check(callback, no_stored_callback) else {
            return Ok(());
        };

        let Some(id) = id else { return Err(size_error.into()) };
        match Box::pin(read_task(api, timeout, id.clone())).await {
            Ok(stored) => Ok(sizes::check(callback, Some(&stored.task.definition.callback))?),
            Err(error) if error.code == Code::TaskNotFound => Err(size_error.into()),
            Err(error) => Err(error),
        }
    }
}
