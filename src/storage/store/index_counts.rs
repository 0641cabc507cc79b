//! The number of tasks that have an index term, as stored and as the writer remembers it. `index_terms.rs` updates both.

use std::collections::BTreeSet;

use xcron_core::secondary_index::IndexTerm;

/// Number of tasks in a group that have an index term. Only counted for targets, failed fires, and pending tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexCount {
    /// Of a common index term, the number when it became one.
    pub tasks: u64,
    /// More than `TARGET_ROWS_MAX` tasks have had it at the same time. From then on it has no rows and is not counted.
    pub is_common: bool,
}

impl IndexCount {
    pub(super) fn encode(self) -> [u8; 9] {
        let mut bytes = [self.is_common.into(); 9];
        bytes[..8].copy_from_slice(&self.tasks.to_be_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (is_common, tasks) = bytes.split_last()?;
        Some(Self {
            tasks: u64::from_be_bytes(tasks.try_into().ok()?),
            is_common: *is_common != 0,
        })
    }
}

/// The writer's knowledge of a group's index terms, which saves reading their counts.
#[derive(Clone, Debug, Default)]
pub(super) struct KnownIndexTerms {
    /// Index terms that are known to have no rows, because too many tasks have them.
    pub(super) common: BTreeSet<IndexTerm>,
    /// The counts that the last batch has written, sorted by index term. The next batch mostly changes the same ones.
    pub(super) last_counts: Vec<(IndexTerm, IndexCount)>,
}
