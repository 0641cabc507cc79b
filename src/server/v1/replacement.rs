//! Reads the body of `PUT /v1/tasks/{id}`. Finds out which fields its client knows, so that the task keeps the others.
//!
//! The node that receives the request decides this, by reading the task.

use std::borrow::Cow;
use std::time::Duration;

use axum::http::header::HeaderValue;

use crate::ApiState;
use crate::http::{ApiError, Incoming, Input, JsonBytes, Signature, call};
use crate::v1::writes::error_wording;
use xcron_cluster::router::{Consistency, Failed};
use xcron_core::form::defaults::Defaults;
use xcron_core::form::read;
use xcron_core::form::replace::{fields_to_keep, keeping, revision_of_response};
use xcron_core::task::Definition;
use xcron_types::id::TaskId;
use xcron_types::v1::{DefinitionSchema, KNOWN_FIELDS_HEADER, READ_FROM_HEADER, READ_REVISION_HEADER};

type Body = JsonBytes<DefinitionSchema>;

/// The body of `PUT /v1/tasks/{id}`.
pub(super) struct Replacement {
    pub(super) json: Body,
    timeout: Option<Duration>,
    /// The fields that the client removes by omitting them, separated by commas, or `*` for all.
    known_fields: Option<HeaderValue>,
    /// The id of the task from which an SDK has read the definition.
    read_from: Option<HeaderValue>,
    read_revision: Option<HeaderValue>,
}

impl Input for Replacement {
    fn describe(signature: &mut Signature) {
        Body::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self {
            timeout: request.context.timeout,
            known_fields: request.parts.headers.get(KNOWN_FIELDS_HEADER).cloned(),
            read_from: request.parts.headers.get(READ_FROM_HEADER).cloned(),
            read_revision: request.parts.headers.get(READ_REVISION_HEADER).cloned(),
            json: Body::extract(request).await?,
        })
    }
}

impl Replacement {
    /// Whether the client means to remove `field` if it omits it.
    fn client_knows(&self, field: &str) -> bool {
        let header = self.known_fields.as_ref().and_then(|value| value.to_str().ok());
        header.is_some_and(|fields| fields.split(',').any(|known| ["*", field].contains(&known.trim())))
    }

    /// Whether the client writes back a definition that it has read from the task `id`. A guess is not enough here,
    /// because a program may rely on a fresh definition to restart a countdown.
    pub(super) fn was_read_from(&self, id: &TaskId) -> bool {
        match &self.read_from {
            Some(source) => source == id.id(),
            None => revision_of_response(id.id(), &self.text()).is_some(),
        }
    }

    /// The revision of the task `id` that the client writes back, if it says so.
    pub(super) fn revision_read_from(&self, id: &TaskId) -> Option<u32> {
        match (&self.read_from, &self.read_revision) {
            (Some(source), _) if source != id.id() => None,
            // No task has the revision 0.
            (Some(_), Some(header)) => Some(header.to_str().unwrap_or_default().parse().unwrap_or(0)),
            _ => revision_of_response(id.id(), &self.text()),
        }
    }

    fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.json.bytes)
    }

    /// Parses the new definition. An omitted field that the client does not know keeps its stored value, so that the
    /// client cannot remove it by accident. In that case, also returns a note that says so.
    pub(super) async fn parse_keeping_unknown_fields(
        self,
        api: &ApiState,
        id: &TaskId,
    ) -> Result<(Definition, Option<String>), ApiError> {
        let now_ms = api.clock.wall_ms();
        let parsed = read::replacement(&self.json.bytes, id.namespace(), now_ms);

        // A parse error is not final yet. For example, a body with `needs` is invalid without `period`, but may become
        // valid once the stored `period` is filled in.
        let body = &*self.text();
        let kept_fields = fields_to_keep(body, &parsed, |field| self.client_knows(field));

        let (mut definition, note) = if !kept_fields.is_empty()
            && let Some(stored) = read_stored_definition(api, self.timeout, id).await?
        {
            // Parse the body again, with the stored values of those fields filled in.
            keeping(&kept_fields, body, &stored, id.namespace(), now_ms)?
        } else {
            // There is nothing to keep, or the task does not exist yet.
            (parsed.map_err(read::DefinitionError::into_invalid)?, None)
        };

        if let Some(defaults) = Defaults::of(&definition, &self.json.bytes, now_ms) {
            let stored = read_stored_definition(api, self.timeout, id).await?;
            defaults.apply(&mut definition, stored.as_ref())?;
        }
        Ok((definition, note))
    }
}

/// Reads the definition that a `PUT` is about to replace. Returns `None` if the task does not exist.
///
/// Errors speak of a failed update, because that is what the client has asked for.
async fn read_stored_definition(
    api: &ApiState,
    timeout: Option<Duration>,
    id: &TaskId,
) -> Result<Option<Definition>, ApiError> {
    let reading = api.tasks.read(id.clone(), Consistency::Linearizable);
    let Some(result) = call::within(timeout, reading).await else {
        return Err(call::timed_out(timeout, "the task was not updated", "try again"));
    };

    match result {
        Ok(view) => Ok(Some(view.task.definition)),
        // The leader rejects a read only if there is no such task.
        Err(Failed::Rejected(_)) => Ok(None),
        Err(failed) => Err(error_wording("updated").error(failed)),
    }
}
