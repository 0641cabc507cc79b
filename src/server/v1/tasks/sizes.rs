//! Applies the callback size limits of `core/form/sizes.rs` when a task is created or replaced. A stored task that
//! already exceeds the limits may stay oversized, and an imported task is exempt.

use std::time::Duration;

use crate::ApiState;
use crate::auth::access::Caller;
use crate::http::{ApiError, Incoming, Input, Signature};
use crate::v1::reads::read_task;
use xcron_core::form::sizes;
use xcron_core::task::Callback;
use xcron_types::id::TaskId;
use xcron_types::problem::Code;

const IMPORT: &str = "Xcron-Import";

/// Enforces the callback size limits on a request, unless the request is an import.
#[derive(Clone, Copy)]
pub(super) struct SizeLimits {
    is_import: bool,
}

impl Input for SizeLimits {
    fn describe(signature: &mut Signature) {
        let description = "With `true`, the task comes from an export, and its `content_type` and headers may exceed the limits \
                           for new tasks. Ignored for a token that is restricted to one namespace.";
        signature.header(IMPORT, "^true$", description, "");
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        // The import header lifts the size limits, so only callers with cluster-wide access may use it. Otherwise every
        // team could lift its own limits.
        let is_import = request.parts.headers.get(IMPORT).is_some_and(|value| value == "true")
            && Caller::of(&request.parts.extensions).is_ok_and(|caller| caller.namespace.is_none());
        Ok(Self { is_import })
    }
}

impl SizeLimits {
    /// Checks a callback against the size limits. `id` names the task that the write may replace, if any.
    ///
    /// A task that was stored before the limits existed may keep its size. So if the callback exceeds a limit, this
    /// reads the stored task, and checks again with its callback as the allowance.
    pub(super) async fn check(
        self,
        api: &ApiState,
        timeout: Option<Duration>,
        id: Option<&TaskId>,
        callback: &Callback,
    ) -> Result<(), ApiError> {
        // An export may contain tasks that are older than the limits, and importing it must not lose them.
        if self.is_import {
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
