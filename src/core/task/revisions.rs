//! The edits that a recurring task remembers, in one auxiliary row. `features/revisions.rs` builds and reads its entries.
//!
//! These types are stored, so their encoding is frozen. So are the limits of `Revisions::add`, which replicas apply.

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use xcron_types::id::TaskKey;
use xcron_types::limits::EDITS_KEPT;

/// The most bytes of all definitions in a row. The oldest make room, but their edits stay listed.
pub(crate) const DEFINITIONS_BYTES_MAX: usize = 192 << 10;

/// Who asks for an edit, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Editor {
    /// The caller's name, as in the audit log. `None` if the node that accepted the edit could not pass it on.
    pub who: Option<String>,
    pub note: Option<String>,
    pub rollback_to: Option<u32>,
}

/// A task's remembered revisions, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revisions(pub(crate) Vec<Revision>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    pub(crate) number: u32,
    /// `None` for a revision that is kept only so that the edit after it can be undone.
    pub(crate) edit: Option<RecordedEdit>,
    /// The encoded task, with its secrets masked. `None` if there is no room for it.
    pub(crate) task: Option<Vec<u8>>,
    /// Hashes of the names in `callback.secret_headers`. Earlier revisions may have those values in the clear.
    pub(crate) marked_headers: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordedEdit {
    pub(crate) at_ms: u64,
    pub(crate) editor: Editor,
    pub(crate) changes: Vec<RecordedChange>,
    pub(crate) omitted_changes: u32,
    /// Whether a secret has got another value, which a rollback does not undo.
    pub(crate) replaces_secret: bool,
}

/// A changed field with its old and new value, as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordedChange {
    pub(crate) field: String,
    pub(crate) from: Option<String>,
    pub(crate) to: Option<String>,
}

impl AuxRow for Revisions {
    const KIND: AuxKind = AuxKind::Revisions;
}

impl Revisions {
    pub fn row(task: TaskKey) -> AuxKey {
        Self::key([], task)
    }

    /// Appends `newer`, and forgets what exceeds the limits.
    pub(crate) fn add(&mut self, newer: &[Revision]) {
        self.0.extend_from_slice(newer);

        while self.0.iter().filter(|revision| revision.edit.is_some()).count() > EDITS_KEPT {
            self.0.remove(0);
            self.0[0].edit = None;
        }
        // Only the revision that an edit has replaced is needed to undo that edit.
        while self.0.get(1).is_some_and(|second| second.edit.is_none()) {
            self.0.remove(0);
        }

        let mut bytes = 0;
        for revision in self.0.iter_mut().rev() {
            bytes += revision.task.as_ref().map_or(0, Vec::len);
            if bytes > DEFINITIONS_BYTES_MAX {
                revision.task = None;
            }
        }
    }
}
