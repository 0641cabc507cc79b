//! The query parameters `revive`, `restart` and `max_wait` of `PUT /v1/tasks/{id}`.

use crate::http::{ApiError, Incoming, Input, Query, Signature};
use xcron_core::intent::{Arming, Condition, Intent};
use xcron_core::task::Definition;
use xcron_types::json::Duration;
use xcron_types::tasks::ReplaceQuery;

/// The `revive`, `restart` and `max_wait` parameters of `PUT /v1/tasks/{id}`. Holds `None` if the request asks for
/// neither a revive nor a restart.
#[derive(Clone, Copy)]
pub(super) struct ArmingOptions(Option<Arming>);

impl ArmingOptions {
    /// Returns the request name that is hashed into the stored idempotency key. The format is frozen, because a retry
    /// may reach a node of another release.
    pub(super) fn name(self) -> String {
        let Some(arming) = self.0 else {
            return "PUT".to_owned();
        };
        let max_wait_ms = arming.max_wait_ms.unwrap_or(0);
        format!("PUT {} {} {max_wait_ms}", arming.revives, arming.restarts)
    }

    pub(super) fn intent(self, definition: Definition, condition: Condition) -> Intent {
        match self.0 {
            Some(arming) => Intent::Arm(definition, condition, arming),
            None => Intent::Put(definition, condition),
        }
    }
}

impl Input for ArmingOptions {
    fn describe(signature: &mut Signature) {
        Query::<ReplaceQuery>::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let Query(query) = Query::<ReplaceQuery>::extract(request).await?;
        let arming = Arming {
            revives: query.revive == Some(true),
            restarts: query.restart == Some(true),
            max_wait_ms: query.max_wait.map(Duration::as_millis),
        };

        match arming.max_wait_ms {
            Some(_) if !arming.restarts => Err(ApiError::malformed("`max_wait` requires `restart=true`")),
            Some(0) => Err(ApiError::malformed("`max_wait` must be longer than 0")),
            _ if arming.revives || arming.restarts => Ok(Self(Some(arming))),
            _ => Ok(Self(None)),
        }
    }
}
