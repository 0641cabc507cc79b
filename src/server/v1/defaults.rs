//! Completes a definition with the [`Defaults`] that depend on the stored task, at the cost of one read.

use std::time::Duration;

use crate::ApiState;
use crate::http::ApiError;
use crate::http::call::read_if_exists;
use xcron_core::form::defaults::Defaults;
use xcron_core::task::Definition;
use xcron_types::id::TaskId;

/// Applies `defaults` to the `definition` of the task `id`. A task with a random id has none yet, and cannot be stored.
pub(super) async fn complete(
    api: &ApiState,
    timeout: Option<Duration>,
    id: Option<&TaskId>,
    definition: &mut Definition,
    defaults: Defaults,
) -> Result<(), ApiError> {
    let stored = match id {
        Some(id) => Box::pin(read_if_exists(api, timeout, id)).await?,
        None => None,
    };
    defaults.apply(definition, stored.as_ref().map(|view| &view.task.definition))?;
    Ok(())
}
