//! Finds a group's recurring tasks by their index, if they are few.

use std::collections::BTreeSet;

use crate::router::refusal::Refusal;
use xcron_core::secondary_index::{self, IndexTerm};
use xcron_storage::store::GroupStore;
use xcron_types::id::TaskKey;

/// If a group has this many recurring tasks or more, they are sampled with the other tasks instead of being counted
/// separately.
const RECURRING_MAX: usize = 500;

/// Returns the keys of all recurring tasks in the group, or `None` if there are too many to read at once.
pub(super) fn recurring_keys_if_few(store: &GroupStore) -> Result<Option<BTreeSet<TaskKey>>, Refusal> {
    let rows = store.with_index_term_bounded(IndexTerm::Label(secondary_index::periodic()), &[], RECURRING_MAX)?;
    let all = rows.filter(|rows| rows.found.len() < RECURRING_MAX && rows.stopped_at.is_none());
    Ok(all.map(|rows| rows.found.into_iter().map(|(_, key)| key).collect()))
}
