//! Finds out who asks for an edit, so that a recurring task can remember it.

use crate::ApiState;
use crate::auth::access::Caller;
use crate::auth::audit::PERSON;
use crate::http::{ApiError, Incoming, Input};
use crate::v1::writes::check_note;
use xcron_core::intent::{Intent, Rejection};
use xcron_core::task::revisions::Editor;
use xcron_types::problem::Code;

impl Input for Editor {
    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let caller = Caller::of(&request.parts.extensions)?;
        let person = request.parts.headers.get(PERSON);
        let who = request.context.server.audit.caller_label(&caller.name, person);
        Ok(Self {
            who: Some(who.to_string()),
            ..Self::default()
        })
    }
}

/// Whether every leader can read the requests that this release has added.
fn is_upgraded(api: &ApiState) -> bool {
    api.tasks.is_upgraded() || api.directory.is_upgraded()
}

pub(super) fn require_upgrade(api: &ApiState) -> Result<(), ApiError> {
    if is_upgraded(api) {
        Ok(())
    } else {
        Err(ApiError::new(Code::Unavailable, Rejection::NotUpgraded.to_string()))
    }
}

/// Checks the note of an edit, if it has one.
pub(super) fn check_editor(api: &ApiState, editor: &Editor) -> Result<(), ApiError> {
    let Some(note) = &editor.note else { return Ok(()) };
    check_note(note, "why the task is edited")?;
    require_upgrade(api)
}

/// Adds its `editor` to an edit. While the cluster is not upgraded, edits are not remembered, and need none.
pub(super) fn attributed(api: &ApiState, edit: Intent, editor: Editor) -> Intent {
    if is_upgraded(api) {
        Intent::By(Box::new(edit), Box::new(editor))
    } else {
        edit
    }
}
