//! Reads a group's tables one page at a time.
//!
//! Each function scans one row more than it returns, because that row is where the next page begins.

use xcron_core::auxiliary::{AuxKey, AuxRow};
use xcron_core::secondary_index::IndexTerm;
use xcron_storage::store::{Due, GroupStore, Scanned, StoreError, key};
use xcron_types::id::TaskKey;

/// One page of rows. Even a short or empty page may have a successor, because a scan stops early when it meets many
/// deleted rows.
pub(super) struct ScanPage<Row, Position = Vec<u8>> {
    pub(super) rows: Vec<Row>,
    /// Where the next page begins. `None` if this is the last page.
    pub(super) next: Option<Position>,
}

/// The position at which a scan of auxiliary rows starts with the first row. The empty key sorts before all others.
pub(super) const START: Vec<u8> = Vec::new();

/// A row of a secondary index: its position in the index, and the task that it lists.
type IndexRow = (Vec<u8>, TaskKey);
/// A position in an index that is sorted by time and then by task.
type TimeAndTask = (u64, TaskKey);

impl<Row, Position> ScanPage<Row, Position> {
    /// Makes a page of the first `limit` scanned rows. The next page begins at the first row that is left over, or else
    /// where the scan stopped early.
    fn new(scanned: Scanned<Row, Position>, limit: usize, position_of: impl FnOnce(Row) -> Position) -> Self {
        let mut rows = scanned.found;
        let page_length = rows.len().min(limit);
        let first_left_over = rows.drain(page_length..).next();

        let next = first_left_over.map(position_of).or(scanned.stopped_at);
        Self { rows, next }
    }
}

/// Reads a page of the secondary index of the tasks that have `index_term`, such as a label. Returns `None` if so many tasks
/// have it that the store keeps no index.
pub(super) fn secondary_index_table(
    store: &GroupStore,
    index_term: IndexTerm,
    from: &[u8],
    limit: usize,
) -> Result<Option<ScanPage<IndexRow>>, StoreError> {
    let Some(scanned) = store.with_index_term_bounded(index_term, from, limit + 1)? else {
        return Ok(None);
    };
    Ok(Some(ScanPage::new(scanned, limit, |(position, _)| position)))
}

/// Like [`secondary_index_table`], but returns only the keys of the tasks.
pub(super) fn tasks_with_index_term(
    store: &GroupStore,
    index_term: IndexTerm,
    from: &[u8],
    limit: usize,
) -> Result<Option<ScanPage<TaskKey>>, StoreError> {
    let page = secondary_index_table(store, index_term, from, limit)?;
    Ok(page.map(|page| ScanPage {
        rows: page.rows.into_iter().map(|(_, task)| task).collect(),
        next: page.next,
    }))
}

/// Reads a page of the group's timers that are due before `before_ms`, earliest first.
pub(super) fn due_index(
    store: &GroupStore,
    from: TimeAndTask,
    before_ms: u64,
    limit: usize,
) -> Result<ScanPage<Due, TimeAndTask>, StoreError> {
    let scanned = store.dues_bounded(from, before_ms, limit + 1)?;
    Ok(ScanPage::new(scanned, limit, |(at_ms, task, _)| (at_ms, task)))
}

/// Reads a page of the times before `before_ms` at which runs failed, earliest first.
pub(super) fn failure_index(
    store: &GroupStore,
    from: TimeAndTask,
    before_ms: u64,
    limit: usize,
) -> Result<ScanPage<TimeAndTask, TimeAndTask>, StoreError> {
    let scanned = store.failed_fires_bounded(from, before_ms, limit + 1)?;
    Ok(ScanPage::new(scanned, limit, std::convert::identity))
}

/// Reads a page of the auxiliary rows of type `R`, starting at the position `from`.
pub(super) fn rows_from<R: AuxRow>(
    store: &GroupStore,
    from: &[u8],
    limit: usize,
) -> Result<ScanPage<(AuxKey, R)>, StoreError> {
    let any_prefix = &[];
    let scanned = store.rows_bounded::<R>(any_prefix, from, limit + 1)?;
    Ok(ScanPage::new(scanned, limit, |(row_key, _)| {
        key::auxiliary_position(&row_key)
    }))
}

/// Reads a page of the auxiliary rows of type `R` whose positions are in `from..end`.
pub(super) fn rows_between<R: AuxRow>(
    store: &GroupStore,
    from: &[u8],
    end: &[u8],
    limit: usize,
) -> Result<ScanPage<(AuxKey, R)>, StoreError> {
    let scanned = store.rows_between::<R>(from, end, limit + 1)?;
    Ok(ScanPage::new(scanned, limit, |(row_key, _)| {
        key::auxiliary_position(&row_key)
    }))
}
