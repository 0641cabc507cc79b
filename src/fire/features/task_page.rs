//! Reads the tasks that a Raft group's secondary indexes list, one page at a time.

use xcron_core::secondary_index::{IndexTerm, id_text};
use xcron_storage::store::{GroupStore, Indexed, StoreError};
use xcron_types::id::{DEFAULT, TaskKey};

/// The position at which a scan of an index begins.
pub(super) const FIRST_PAGE: &[u8] = &[];

/// Consecutive tasks of an index.
#[derive(Default)]
pub(super) struct TaskPage {
    /// Each task's position in the index, and its key.
    rows: Vec<(Vec<u8>, TaskKey)>,
    /// The position at which the next page starts. `None` after the last page.
    pub(super) next_start: Option<Vec<u8>>,
}

impl TaskPage {
    /// Reads up to `size` of the tasks that have a property (`index_term`), such as a label or a running job. Starts at the
    /// position `from`.
    ///
    /// Do not pass the index term of a callback's target. The store stops indexing a target that too many tasks share, and
    /// the page would then be empty.
    pub(super) fn of_index_term(
        store: &GroupStore,
        index_term: IndexTerm,
        from: &[u8],
        size: usize,
    ) -> Result<Self, StoreError> {
        let size_with_extra_row = size + 1;
        match store.with_index_term_bounded(index_term, from, size_with_extra_row)? {
            Some(scan) => Ok(Self::split_off_extra_row(scan, size)),
            // The index term is not indexed.
            None => Ok(Self::default()),
        }
    }

    /// Reads up to `size` of a namespace's tasks, in the order of their ids. Starts at the position `from`.
    pub(super) fn of_namespace(
        store: &GroupStore,
        namespace: &str,
        from: &[u8],
        size: usize,
    ) -> Result<Self, StoreError> {
        // The index lists task `report` of namespace `shop` as `shop/report`, but that of the default one as `/report`.
        let indexed_namespace = if namespace == DEFAULT { None } else { Some(namespace) };
        let empty_id = "";
        let common_prefix = id_text(indexed_namespace, empty_id);

        let size_with_extra_row = size + 1;
        let scan = store.with_ids_bounded(&common_prefix, from, size_with_extra_row)?;
        Ok(Self::split_off_extra_row(scan, size))
    }

    /// Makes a page of the first `size` rows of a `scan`. If the scan has one more row, the next page starts there.
    fn split_off_extra_row(scan: Indexed, size: usize) -> Self {
        let mut rows = scan.found;
        let extra_row_position = rows.get(size).map(|(position, _)| position.clone());
        rows.truncate(size);

        // A scan that meets too many deleted rows stops early. The next page then starts where it has stopped.
        let next_start = extra_row_position.or(scan.stopped_at);
        Self { rows, next_start }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = TaskKey> {
        self.rows.iter().map(|(_, key)| *key)
    }
}
