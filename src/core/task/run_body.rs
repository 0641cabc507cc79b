//! The bodies that clients have given to single runs (doc/reference/tasks.md#run-once-with-another-body).
//!
//! Such a run has the trigger [`Trigger::OwnBody`], which its id and its retries keep. It does other work than the task's
//! runs, so it neither counts as their success nor is covered by them. Its failure stays in `TaskState::failed` until
//! it is closed, also beside a ledger.

use serde::{Deserialize, Serialize};

use crate::task::fire::{FireKey, Trigger};
use xcron_types::json::RawJson;
use xcron_types::limits::RUN_BODY_BYTES_MAX;

/// The most bytes of a task's bodies. Every run rewrites the state that has them. Replicas apply this limit: frozen.
pub(super) const BODIES_BYTES_MAX: usize = 3 * RUN_BODY_BYTES_MAX;
/// Bytes that each body counts towards the limit, in addition to its JSON and its note.
const OVERHEAD_BYTES: usize = 64;

/// Stored: frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunBody {
    pub json: String,
    pub note: Option<String>,
}

/// Stored: frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBody {
    /// The fire that began the run.
    pub(super) fire: FireKey,
    pub(super) body: RunBody,
    /// The newest page of the history that has an outcome of the run.
    pub(super) page: Option<u32>,
}

impl RunBody {
    pub(super) fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.json.len() + self.note.as_ref().map_or(0, String::len)
    }
}

impl KeptBody {
    pub(super) fn is_of(&self, fire: FireKey) -> bool {
        fire.has_own_body() && fire.run(0).first_fire() == self.fire
    }
}

pub(super) fn total_bytes<'b>(bodies: impl IntoIterator<Item = &'b KeptBody>) -> usize {
    bodies.into_iter().map(|kept| kept.body.bytes()).sum()
}

/// Whether a task could have these bodies, which come from an import, for its `unfinished` and failed runs.
pub(super) fn are_valid(bodies: &[KeptBody], unfinished: impl Iterator<Item = FireKey>) -> bool {
    let is_valid = |kept: &KeptBody| kept.fire.trigger == Trigger::OwnBody && kept.body.json.parse::<RawJson>().is_ok();
    let mut with_own_body = unfinished.filter(FireKey::has_own_body);

    total_bytes(bodies) <= BODIES_BYTES_MAX
        && bodies.iter().all(is_valid)
        && with_own_body.all(|fire| bodies.iter().any(|kept| kept.is_of(fire)))
}
