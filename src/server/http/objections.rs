//! Refuses a new callback that has a blocked address (`http/addresses.rs`) or a mistake (`core/form/mistakes.rs`).
//!
//! A stored task may keep what it has. It is read only if there is an objection, so an ordinary write costs no read.

use std::time::Duration;

use crate::ApiState;
use crate::http::ApiError;
use crate::http::addresses::BlockedUrls;
use crate::http::call::read_if_exists;
use xcron_core::form::mistakes;
use xcron_core::task::Callback;
use xcron_types::id::TaskId;

pub(crate) struct Objections {
    blocked: Option<BlockedUrls>,
    /// The callback, if it has a mistake.
    mistaken: Option<Box<Callback>>,
}

impl Objections {
    /// Returns `None` if there is no objection to `callback`.
    pub(crate) fn to_callback(api: &ApiState, callback: &Callback) -> Option<Self> {
        let blocked = BlockedUrls::of_callback(api, callback);
        let mistaken = mistakes::check(callback, None)
            .is_err()
            .then(|| Box::new(callback.clone()));
        (blocked.is_some() || mistaken.is_some()).then_some(Self { blocked, mistaken })
    }

    /// Returns `None` if `patch` sets no blocked URL. Its mistakes show only when the task's leader has merged it.
    pub(crate) fn to_patch(api: &ApiState, patch: &str) -> Option<Self> {
        Some(Self {
            blocked: Some(BlockedUrls::of_patch(api, patch)?),
            mistaken: None,
        })
    }

    /// Fails unless the same objections apply to the stored task `id`. `id` is `None` if the node would generate one.
    pub(crate) async fn refuse_unless_stored(
        self,
        api: &ApiState,
        limit: Option<Duration>,
        id: Option<&TaskId>,
    ) -> Result<(), ApiError> {
        let stored = match id {
            Some(id) => Box::pin(read_if_exists(api, limit, id)).await?,
            None => None,
        };
        let stored_callback = stored.as_ref().map(|view| &view.task.definition.callback);

        if let Some(blocked) = self.blocked {
            blocked.refuse_unless_in(stored_callback)?;
        }
        if let Some(callback) = self.mistaken {
            mistakes::check(&callback, stored_callback)?;
        }
        Ok(())
    }
}
