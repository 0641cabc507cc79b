//! The query parameters `revive`, `restart` and `max_wait` of `PUT /v1/tasks/{id}`.

use crate::http::{ApiError, Incoming, Input, Query, Signature};
use xcron_core::intent::{Arming, Condition, Intent};
use xcron_core::task::{Definition, Schedule};
use xcron_types::json::Duration;
use xcron_types::tasks::ReplaceQuery;

/// The `revive`, `restart` and `max_wait` parameters of `PUT /v1/tasks/{id}`. Holds `None` if the request asks for
/// neither a revive nor a restart.
#[derive(Clone, Copy)]
pub(super) struct PutMode(Option<Arming>);

impl PutMode {
    /// Returns the request name that is hashed into the stored idempotency key. The format is frozen, because a retry
    /// may reach a node of another release.
    pub(super) fn request_name(self) -> String {
        let Some(options) = self.0 else {
            return "PUT".to_owned();
        };
        let max_wait_ms = options.max_wait_ms.unwrap_or(0);
        format!("PUT {} {} {max_wait_ms}", options.revives, options.restarts)
    }

    /// `keeps_run` says that the definition was read from the task. An explicit `restart` overrides that.
    pub(super) fn intent(self, definition: Definition, condition: Condition, keeps_run: bool) -> Intent {
        let options = self.0.unwrap_or_default();
        if keeps_run && !options.restarts {
            return Intent::Arm(definition, condition, Arming::keeping_run(options.revives));
        }

        // Without a countdown, restarting a task that is written back only permits what a fresh definition may do.
        if keeps_run && !matches!(definition.schedule, Schedule::After { .. }) && options.max_wait_ms.is_none() {
            let options = Arming {
                restarts: false,
                ..options
            };
            return Intent::Arm(definition, condition, options);
        }

        match self.0 {
            Some(options) => Intent::Arm(definition, condition, options),
            None => Intent::Put(definition, condition),
        }
    }
}

impl Input for PutMode {
    fn describe(signature: &mut Signature) {
        Query::<ReplaceQuery>::describe(signature);
    }

    /// Reads and validates the query parameters that change what a `PUT` of a task does:
    ///
    /// - `revive` allows it to reuse the id of a deleted task.
    /// - `restart` counts the task's delay from now again, as for a debounce timer.
    /// - `max_wait` limits how long a series of restarts can postpone the task.
    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let Query(query) = Query::<ReplaceQuery>::extract(request).await?;
        let options = Arming {
            revives: query.revive == Some(true),
            restarts: query.restart == Some(true),
            max_wait_ms: query.max_wait.map(Duration::as_millis),
        };

        if options.max_wait_ms.is_some() && !options.restarts {
            return Err(ApiError::malformed("`max_wait` requires `restart=true`"));
        }
        if options.max_wait_ms == Some(0) {
            return Err(ApiError::malformed("`max_wait` must be longer than 0"));
        }

        let is_plain_put = !options.revives && !options.restarts;
        if is_plain_put {
            return Ok(Self(None));
        }
        Ok(Self(Some(options)))
    }
}
