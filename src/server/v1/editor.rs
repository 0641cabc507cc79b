//! Finds out who asks for an edit, so that a recurring task can remember it.

use crate::auth::access::Caller;
use crate::auth::audit::PERSON;
use crate::http::{ApiError, Incoming, Input};
use crate::v1::writes::check_note;
use xcron_core::task::revisions::Editor;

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

/// Checks the note of an edit, if it has one.
pub(super) fn check_editor(editor: &Editor) -> Result<(), ApiError> {
    let Some(note) = &editor.note else { return Ok(()) };
    Ok(check_note(note, "why the task is edited")?)
}
