//! Lists one namespace's tasks in one group, without scanning all tasks of other namespaces.
//!
//! The due index and most secondary indexes (index terms) are shared by all namespaces; only the id index keeps a
//! namespace's tasks together. So a namespace with few tasks in the group is read from the id index and sorted in
//! memory. A larger one is read from the shared index, where its tasks are frequent. See doc/design/isolation.md#lists.
//!
//! A page reserves 16 MiB of its namespace's memory share until the response is written. Page tokens are encrypted and
//! bound to their query.

use serde::{Deserialize, Serialize};

use crate::router::dues::{DueCursor, Dues};
use crate::router::pages::{PAGE_ROWS_MAX, Rows};
use crate::router::refusal::Refusal;
use crate::router::scan::{self, ScanPage};
use xcron_core::apply::{TimerKind, View, timers_of};
use xcron_core::secondary_index;
use xcron_core::secondary_index::{IndexTerm, id_text, index_terms_of};
use xcron_core::task::{Life, TaskState};
use xcron_storage::store::group::TaskRow;
use xcron_storage::store::{GroupStore, Scanned, StoreError, key};
use xcron_types::id::{DEFAULT, GroupId, TaskId, TaskKey};
use xcron_types::limits::{LIST_OWN_TASKS_MAX, LIST_TASKS_MAX};

/// Maximum rows to read in each round of listing a namespace's tasks. A round tries the namespace's id index, and then
/// the index that all namespaces share. Neither size is known in advance, so growing limits keep the work close to that
/// of the cheaper index.
const SCAN_SIZES: [usize; 2] = [PAGE_ROWS_MAX, LIST_OWN_TASKS_MAX];
/// If an index that all namespaces share has at most this many rows in the group, a listing reads that index instead of
/// the namespace's own tasks, unless the namespace has just as few tasks there.
const FEW_ROWS: usize = 32;
/// Number of task states that are read before yielding, because this code shares its threads with Raft heartbeats.
const STATES_PER_YIELD: usize = 128;

/// Asks one group for a page of a namespace's tasks, in storage order. Sent between nodes, so the format is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TaskPageQuery {
    pub(super) group: GroupId,
    pub(super) namespace: String,
    /// If set, only tasks with this secondary index entry, such as a label, are listed.
    pub(super) index_term: Option<IndexTerm>,
    pub(super) from: Vec<u8>,
    pub(super) is_linearizable: bool,
}

/// Asks one group for the next due times or the failure times of a namespace's tasks, in time order. Sent between
/// nodes, so the format is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TimelineQuery {
    pub(super) group: GroupId,
    pub(super) namespace: String,
    pub(super) timeline: Timeline,
    pub(super) from: DueCursor,
    pub(super) before_ms: u64,
    pub(super) limit: usize,
}

/// The timestamp by which tasks are listed. Sent between nodes, so variants may only be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Timeline {
    /// The start time of each task's next run.
    Dues,
    /// The end times of failed runs.
    Failures,
}

/// Returns the secondary index entry that all tasks of a namespace have. Returns `None` for the `default` namespace,
/// which is not indexed.
fn index_term_of(namespace: &str) -> Option<IndexTerm> {
    (namespace != DEFAULT).then(|| IndexTerm::Label(secondary_index::namespace(namespace)))
}

pub(super) fn is_in(state: &TaskState, namespace: &str) -> bool {
    state.life != Life::Deleted && state.definition_summary.id.as_ref().map_or(DEFAULT, TaskId::namespace) == namespace
}

/// The keys of all tasks of the namespace in the group. `None` if there are more than `tasks_max`.
pub(super) fn namespace_keys_if_at_most(
    store: &GroupStore,
    namespace: &str,
    tasks_max: usize,
) -> Result<Option<Vec<TaskKey>>, StoreError> {
    if store.index_count(IndexTerm::pending(namespace))?.tasks > tasks_max as u64 {
        return Ok(None);
    }

    let start = id_text(Some(namespace).filter(|name| *name != DEFAULT), "");
    let Scanned { found, stopped_at } = store.with_ids_bounded(&start, &[], tasks_max + 1)?;
    let is_all = found.len() <= tasks_max && stopped_at.is_none();
    Ok(is_all.then(|| found.into_iter().map(|(_, key)| key).collect()))
}

/// Reads task states, and yields to other async tasks at regular intervals.
struct YieldingReader<'s> {
    store: &'s GroupStore,
    reads: usize,
}

impl<'s> YieldingReader<'s> {
    fn new(store: &'s GroupStore) -> Self {
        Self { store, reads: 0 }
    }

    async fn state(&mut self, key: TaskKey) -> Result<Option<TaskState>, StoreError> {
        self.reads += 1;
        if self.reads.is_multiple_of(STATES_PER_YIELD) {
            tokio::task::yield_now().await;
        }
        self.store.state(key)
    }
}

fn has_few_tasks(store: &GroupStore, namespace: &str) -> Result<bool, StoreError> {
    Ok(namespace_keys_if_at_most(store, namespace, FEW_ROWS)?.is_some())
}

/// The tasks that match a request, and the position at which the scan continues.
type MatchingTasks = ScanPage<TaskRow>;

impl TaskPageQuery {
    /// Reads a page of the namespace's tasks that match the filter. An empty page with a cursor means that the scan
    /// has reached its limit without a match.
    ///
    /// The search reads only the tasks' states. `Rows::of_states` then loads the definitions of the matches.
    pub(super) async fn read(&self, store: &GroupStore) -> Result<Rows, Refusal> {
        const NO_NEXT_PAGE: Option<Vec<u8>> = None;

        // If only a few tasks are left in the filter's index, they are the last page.
        if let Some(keys) = self.remaining_keys_if_few(store)? {
            let matching = self.read_matching(store, keys, NO_NEXT_PAGE).await?;
            return Rows::of_states(store, matching.rows, NO_NEXT_PAGE);
        }

        let mut from = self.from.clone();
        for row_budget in SCAN_SIZES {
            let matching = self.find_matches(store, &from, row_budget).await?;

            // Go on with a larger budget only if this one found nothing, and rows remain.
            match matching.next {
                Some(next) if matching.rows.is_empty() => from = next,
                next => return Rows::of_states(store, matching.rows, next),
            }
        }
        Rows::of_states(store, Vec::new(), Some(from))
    }

    /// Finds matching tasks from the position `from` on, reading about `row_budget` tasks at most.
    async fn find_matches(
        &self,
        store: &GroupStore,
        from: &[u8],
        row_budget: usize,
    ) -> Result<MatchingTasks, StoreError> {
        match namespace_keys_if_at_most(store, &self.namespace, row_budget)? {
            // The budget is enough to read the whole namespace.
            Some(all_keys) => self.read_small_namespace(store, all_keys, from).await,
            // It is not, so spend it on a partial scan.
            None => self.scan_for_matches(store, from, row_budget).await,
        }
    }

    /// Reads a page of matching tasks, starting at `from`. `keys` are all tasks that the namespace has in the group.
    async fn read_small_namespace(
        &self,
        store: &GroupStore,
        mut keys: Vec<TaskKey>,
        from: &[u8],
    ) -> Result<MatchingTasks, StoreError> {
        // Pages and cursors follow the order of the storage keys.
        keys.retain(|key| key::task(*key).as_slice() >= from);
        keys.sort_by_cached_key(|key| key::task(*key));

        self.read_matching(store, keys, None).await
    }

    /// Returns the keys of the remaining tasks with the requested index term (a secondary index entry, such as a label), if
    /// there are at most `FEW_ROWS`. Returns `None` if this shortcut does not apply.
    fn remaining_keys_if_few(&self, store: &GroupStore) -> Result<Option<Vec<TaskKey>>, StoreError> {
        let Some(index_term) = self.index_term else {
            return Ok(None);
        };
        if has_few_tasks(store, &self.namespace)? {
            return Ok(None);
        }

        let indexed = store.with_index_term_bounded(index_term, &self.from, FEW_ROWS + 1)?;
        let all = indexed.filter(|indexed| indexed.found.len() <= FEW_ROWS && indexed.stopped_at.is_none());
        Ok(all.map(|all| all.found.into_iter().map(|(_, key)| key).collect()))
    }

    fn matches_filter(&self, state: &TaskState) -> bool {
        is_in(state, &self.namespace)
            && (self.index_term).is_none_or(|index_term| index_terms_of(state).any(|own| own == index_term))
    }

    /// Scans up to `rows_max` rows for tasks that match the query. Uses an index if there is one, and otherwise scans
    /// the group's tasks of all namespaces.
    async fn scan_for_matches(
        &self,
        store: &GroupStore,
        from: &[u8],
        rows_max: usize,
    ) -> Result<MatchingTasks, StoreError> {
        if let Some(candidates) = self.scan_best_index(store, from, rows_max)? {
            return self.read_matching(store, candidates.rows, candidates.next).await;
        }

        let (mut tasks, next) = store.states_bounded(from, rows_max)?;
        tasks.retain(|(_, _, state)| self.matches_filter(state));
        Ok(MatchingTasks { rows: tasks, next })
    }

    /// Reads up to `rows_max` task keys from the index of the property that the query filters by, such as a label.
    /// Falls back to the index of the namespace's tasks. Returns `None` if neither index exists.
    fn scan_best_index(
        &self,
        store: &GroupStore,
        from: &[u8],
        rows_max: usize,
    ) -> Result<Option<ScanPage<TaskKey>>, StoreError> {
        let filter_index = self.index_term;
        // This is `None` for the `default` namespace, which has no index.
        let namespace_index = index_term_of(&self.namespace);

        for index in [filter_index, namespace_index].into_iter().flatten() {
            // This is `None` if so many tasks have the property that the store no longer indexes it.
            let task_keys = scan::tasks_with_index_term(store, index, from, rows_max)?;
            if task_keys.is_some() {
                return Ok(task_keys);
            }
        }
        Ok(None)
    }

    /// Reads the tasks in `keys`, and returns those that match, up to a full page. The next page begins at the first
    /// key that was not read. If all were read, it begins at `cursor_after_all_keys`.
    async fn read_matching(
        &self,
        store: &GroupStore,
        keys: Vec<TaskKey>,
        cursor_after_all_keys: Option<Vec<u8>>,
    ) -> Result<MatchingTasks, StoreError> {
        let mut matches = Vec::new();
        let mut reader = YieldingReader::new(store);
        for task_key in keys {
            if matches.len() == PAGE_ROWS_MAX {
                let next = Some(key::task(task_key).to_vec());
                return Ok(MatchingTasks { rows: matches, next });
            }
            if let Some(state) = reader.state(task_key).await?
                && self.matches_filter(&state)
            {
                let storage_key = key::task(task_key).to_vec();
                matches.push((storage_key, task_key, state));
            }
        }
        Ok(MatchingTasks {
            rows: matches,
            next: cursor_after_all_keys,
        })
    }
}

/// A due time or failure time, with the key of its task. Entries are sorted, so one also serves as a cursor.
type TimelineEntry = DueCursor;
/// A page of due times or failure times.
type TimelinePage = Dues;

/// The result of one try to fill a [`TimelinePage`].
enum Filling {
    /// The page is full, or no entries are left. `next_page` is where the next page begins, if there is one.
    Finished { next_page: Option<TimelineEntry> },
    /// The try has reached its limit of rows at this position, and the page has room for more.
    StoppedAt(TimelineEntry),
}

/// Builds a page of due times or failure times. `next` is where the next page begins, if there is one.
fn page(entries: Vec<TimelineEntry>, next: Option<TimelineEntry>) -> TimelinePage {
    TimelinePage {
        dues: entries,
        known_to: next,
    }
}

impl TimelineQuery {
    /// Reads a page of the namespace's next due times or failure times, in time order.
    ///
    /// The work needed is not known in advance, so this makes up to three tries with growing limits. Each try continues
    /// where the previous one has stopped.
    pub(super) async fn read(&self, store: &GroupStore) -> Result<TimelinePage, Refusal> {
        let mut entries = Vec::new();
        if let Some(all_tasks) = namespace_keys_if_at_most(store, &self.namespace, FEW_ROWS)? {
            let next_page = self
                .fill_page_from_tasks(store, &mut entries, all_tasks, self.from)
                .await?;
            return Ok(page(entries, next_page));
        }

        let mut from = self.from;
        for rows_max in self.growing_row_limits() {
            match self.fill_page(store, &mut entries, from, rows_max).await? {
                Filling::Finished { next_page } => return Ok(page(entries, next_page)),
                Filling::StoppedAt(position) => from = position,
            }
        }

        // Even the largest limit was not enough to fill the page, so return a short one.
        Ok(page(entries, Some(from)))
    }

    fn page_size(&self) -> usize {
        self.limit.min(LIST_TASKS_MAX)
    }

    /// Returns how many rows each try to fill a page may read. The first reads just one page, which is enough if the
    /// namespace owns nearly all tasks.
    fn growing_row_limits(&self) -> [usize; 3] {
        let [medium, large] = SCAN_SIZES;
        let small = medium.min(self.page_size() + 1);
        [small, medium, large]
    }

    /// Appends the namespace's entries to `entries` in order of time, reading about `rows_max` rows at most. An entry
    /// also serves as a cursor: `from` is the earliest one that may be appended.
    ///
    /// The index of times, which all namespaces share, is tried first, because it skips retries without reading their
    /// tasks. If its first candidates do not finish the page, a namespace with at most `rows_max` tasks is read whole.
    async fn fill_page(
        &self,
        store: &GroupStore,
        entries: &mut Vec<TimelineEntry>,
        from: TimelineEntry,
        rows_max: usize,
    ) -> Result<Filling, StoreError> {
        let mut scanned = self.scan_all_namespaces(store, from, rows_max)?;
        let first_count = scanned.rows.len().min(self.page_size() + FEW_ROWS);
        let later_rows = scanned.rows.split_off(first_count);

        let left_over = self.add_own_entries(store, scanned.rows, entries).await?;
        let unread = later_rows.first().copied().or(scanned.next);
        let (None, Some(unread)) = (left_over, unread) else {
            return Ok(Filling::Finished { next_page: left_over });
        };

        if let Some(all_tasks) = namespace_keys_if_at_most(store, &self.namespace, rows_max)? {
            let next_page = self.fill_page_from_tasks(store, entries, all_tasks, unread).await?;
            return Ok(Filling::Finished { next_page });
        }

        let left_over = self.add_own_entries(store, later_rows, entries).await?;
        Ok(match (left_over, scanned.next) {
            (None, Some(position)) => Filling::StoppedAt(position),
            _ => Filling::Finished { next_page: left_over },
        })
    }

    /// Finishes the page with the entries of `all_tasks` of the namespace, and returns where the next page begins.
    async fn fill_page_from_tasks(
        &self,
        store: &GroupStore,
        entries: &mut Vec<TimelineEntry>,
        all_tasks: Vec<TaskKey>,
        from: TimelineEntry,
    ) -> Result<Option<TimelineEntry>, StoreError> {
        entries.extend(self.entries_of_tasks(store, all_tasks, from).await?);

        // The entries are sorted, so the first one that does not fit is where the next page begins.
        let next_page = entries.get(self.page_size()).copied();
        entries.truncate(self.page_size());
        Ok(next_page)
    }

    /// Appends the `candidates` that belong to this namespace to `entries`, until the page is full. Returns the
    /// first one that did not fit, if any.
    async fn add_own_entries(
        &self,
        store: &GroupStore,
        candidates: Vec<TimelineEntry>,
        entries: &mut Vec<TimelineEntry>,
    ) -> Result<Option<TimelineEntry>, StoreError> {
        let mut reader = YieldingReader::new(store);
        for candidate in candidates {
            let state = reader.state(candidate.key).await?;
            if !state.is_some_and(|state| is_in(&state, &self.namespace)) {
                continue;
            }
            if entries.len() == self.page_size() {
                return Ok(Some(candidate));
            }
            entries.push(candidate);
        }
        Ok(None)
    }

    /// Reads the given tasks, and returns their entries in the requested timeline: the times of their next runs, or of
    /// their failures. The result is sorted, and covers the range from `from` up to `self.before_ms`.
    async fn entries_of_tasks(
        &self,
        store: &GroupStore,
        tasks: Vec<TaskKey>,
        from: TimelineEntry,
    ) -> Result<Vec<TimelineEntry>, StoreError> {
        let mut entries = Vec::new();
        let mut reader = YieldingReader::new(store);
        for task in tasks {
            if let Some(state) = reader.state(task).await?
                && is_in(&state, &self.namespace)
            {
                self.append_entries_of(task, &state, &mut entries);
            }
        }

        entries.retain(|entry| *entry >= from && entry.at_ms < self.before_ms);
        entries.sort_unstable();
        entries.dedup();
        Ok(entries)
    }

    /// Appends the times of one task's next runs, or of its failures, to `entries`.
    fn append_entries_of(&self, task: TaskKey, state: &TaskState, entries: &mut Vec<TimelineEntry>) {
        let entry_at = |at_ms| TimelineEntry { at_ms, key: task };
        match self.timeline {
            Timeline::Dues => {
                // A task also has other kinds of timers, such as those of retries.
                let timers = timers_of(state).into_iter();
                let run_starts = timers.filter(|(_, timer)| timer.kind == TimerKind::Fire);
                entries.extend(run_starts.map(|(at_ms, _)| entry_at(at_ms)));
            }
            Timeline::Failures => entries.extend(state.open_failures().listed_times_ms().map(entry_at)),
        }
    }

    /// Scans up to `rows_max` rows of the index that `self.timeline` selects. The index covers all namespaces.
    fn scan_all_namespaces(
        &self,
        store: &GroupStore,
        from: TimelineEntry,
        rows_max: usize,
    ) -> Result<ScannedEntries, StoreError> {
        match self.timeline {
            Timeline::Dues => scan_run_starts(store, from, self.before_ms, rows_max),
            Timeline::Failures => scan_failures(store, from, self.before_ms, rows_max),
        }
    }
}

/// The entries that one scan of an index has found, and the entry at which the next scan begins.
type ScannedEntries = ScanPage<TimelineEntry, TimelineEntry>;

/// Scans up to `rows_max` of the group's timers, and returns those that start a new run. Other timers, such as those of
/// retries, are left out.
fn scan_run_starts(
    store: &GroupStore,
    from: TimelineEntry,
    before_ms: u64,
    rows_max: usize,
) -> Result<ScannedEntries, StoreError> {
    // The index has no timer before its low-water mark, so skip that part.
    let from = from.max(TimelineEntry::at(store.low_water_ms()));
    let timers = scan::due_index(store, index_key_of(from), before_ms, rows_max)?;

    let mut run_starts = Vec::new();
    for (at_ms, key, timer) in timers.rows {
        if timer.kind == TimerKind::Fire {
            run_starts.push(TimelineEntry { at_ms, key });
        }
    }
    Ok(ScannedEntries {
        rows: run_starts,
        next: timers.next.map(entry_of_index_key),
    })
}

/// Scans up to `rows_max` of the times at which the group's runs have failed.
fn scan_failures(
    store: &GroupStore,
    from: TimelineEntry,
    before_ms: u64,
    rows_max: usize,
) -> Result<ScannedEntries, StoreError> {
    let failures = scan::failure_index(store, index_key_of(from), before_ms, rows_max)?;
    Ok(ScannedEntries {
        rows: failures.rows.into_iter().map(entry_of_index_key).collect(),
        next: failures.next.map(entry_of_index_key),
    })
}

/// Converts an entry to the key by which the store's indexes of times are sorted.
fn index_key_of(entry: TimelineEntry) -> (u64, TaskKey) {
    (entry.at_ms, entry.key)
}

fn entry_of_index_key((at_ms, key): (u64, TaskKey)) -> TimelineEntry {
    TimelineEntry { at_ms, key }
}
