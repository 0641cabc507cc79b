//! Reads the runs and the counts of one namespace in one group, with bounded work.

use std::borrow::Cow;

use crate::router::runs::{Buckets, FoundRuns, ListedRun, Period, RunKind, RunSelection, RunStage, RunsOf, add_counts};
use crate::router::scan::{self, ScanPage};
use xcron_core::apply::View;
use xcron_core::auxiliary::AuxKey;
use xcron_core::features::runs::{HOUR_MS, HourCounts, ListUsage, RunRow, RunSummary, RunUsage, excerpt};
use xcron_core::secondary_index::IndexTerm;
use xcron_core::target::Target;
use xcron_core::task::{AttemptKey, FireKey, LiveFire, LongJob, Phase, Task, TaskState, Verdict};
use xcron_storage::store::{GroupStore, StoreError, key};
use xcron_types::id::{TaskId, TaskKey};
use xcron_types::limits::LIST_TASKS_MAX;

/// Maximum number of rows that are read before yielding, because this code shares its threads with Raft heartbeats.
const ROWS_PER_SCAN_MAX: usize = 1_024;
pub(super) const STATES_PER_YIELD: usize = 128;
/// Length of the key of a task's state row. The cursor of a run in progress begins with that key.
const STATE_KEY_BYTES: usize = 18;

impl RunSelection {
    fn includes(&self, task: &TaskId, labels: &[u64], target: Target) -> bool {
        task.namespace() == self.namespace
            && self.task.as_ref().is_none_or(|wanted| wanted == task)
            && self.labels.iter().all(|label| labels.contains(label))
            && self.target.is_none_or(|wanted| wanted == target)
    }

    /// Whether the filter may reject rows, so that a scan must read more rows than it returns.
    fn may_reject_rows(&self) -> bool {
        self.task.is_some() || !self.labels.is_empty() || self.target.is_some()
    }
}

/// Pairs each verdict, such as failed, with the size and age of the namespace's list of runs that ended that way.
pub(super) fn lists_by_verdict(usage: &RunUsage) -> impl Iterator<Item = (Verdict, ListUsage)> + use<> {
    let verdicts = Verdict::ALL.map(|(_name, verdict)| verdict);
    verdicts.into_iter().zip(usage.lists)
}

/// Reads one page of the group's runs that match the request.
pub(in crate::router) async fn runs(store: &GroupStore, request: &RunsOf) -> Result<FoundRuns, StoreError> {
    let mut page = FoundRuns::default();
    // The request limits both the runs that are returned and the rows that are scanned to find them.
    let page_size = request.limit.clamp(1, LIST_TASKS_MAX);
    let rows_scanned_max = request.rows.clamp(1, ROWS_PER_SCAN_MAX);
    let selection = &request.selection;

    match selection.kind {
        RunKind::Finished(wanted_verdict) => {
            // Finished runs are stored in one list per verdict, such as failed. If the filter accepts every row,
            // scanning one page of each list is enough.
            let rows_per_list = if selection.may_reject_rows() {
                rows_scanned_max
            } else {
                page_size
            };
            add_finished(store, request, wanted_verdict, rows_per_list, &mut page).await?;
        }
        RunKind::Running => {
            add_in_progress(
                store,
                request,
                IndexTerm::Running,
                page_size,
                rows_scanned_max,
                &mut page,
            )
            .await?;
        }
        RunKind::Retrying => {
            add_in_progress(
                store,
                request,
                IndexTerm::Retrying,
                page_size,
                rows_scanned_max,
                &mut page,
            )
            .await?;
        }
    }

    page.sort_and_trim(page_size);
    Ok(page)
}

/// Adds the matching finished runs to `page`. A namespace has one stored list of runs for each verdict, such as failed.
/// Without a `wanted_verdict`, all lists are scanned.
async fn add_finished(
    store: &GroupStore,
    request: &RunsOf,
    wanted_verdict: Option<Verdict>,
    rows_per_list: usize,
    page: &mut FoundRuns,
) -> Result<(), StoreError> {
    // The namespace's usage row has the size and pruning time of each list. Like all rows that belong to no single
    // task, it is stored under the group's own key, `home`.
    let usage_key = RunUsage::key_of(&request.selection.namespace, store.home());
    let usage = store.row::<RunUsage>(&usage_key)?.unwrap_or_default();

    for (verdict, list) in lists_by_verdict(&usage) {
        if wanted_verdict.is_none_or(|wanted| wanted == verdict) {
            // Tell the client up to which time old runs may have been pruned.
            page.truncated_ms = page.truncated_ms.max(list.truncated_ms);
            add_from_list(store, request, verdict, list, rows_per_list, page).await?;
        }
    }
    Ok(())
}

/// Scans up to `rows_max` finished runs with one verdict, and adds those that match the filter to `page`.
///
/// The group stores one list of runs for each namespace and verdict. `list_stats` has the size and age of that list.
async fn add_from_list(
    store: &GroupStore,
    request: &RunsOf,
    verdict: Verdict,
    list_stats: ListUsage,
    rows_max: usize,
    page: &mut FoundRuns,
) -> Result<(), StoreError> {
    if list_stats.runs == 0 {
        return Ok(());
    }

    let selection = &request.selection;
    let list = StoredRunList::new(&selection.namespace, verdict);
    let (start, end) = positions_to_scan(request, list_stats.oldest_ms);
    let scanned = list.scan(store, &start, &end, rows_max)?;

    // If the scan has stopped before the end of the list, the page must stop there too. Otherwise the next page would
    // skip this list's unread runs.
    page.end_no_later_than(scanned.next);

    for (row_key, RunRow { outcome, summary, .. }) in scanned.rows {
        if selection.includes(&summary.task, &summary.labels, summary.target) {
            page.runs.push(ListedRun {
                position: list.position_of(&row_key),
                summary,
                stage: RunStage::Finished(outcome),
            });
        }
    }
    tokio::task::yield_now().await;
    Ok(())
}

/// Returns the positions at which to start and end the scan of a list of runs, none of which ended before
/// `oldest_run_ms`. The newest runs come first, so the scan goes back in time.
fn positions_to_scan(request: &RunsOf, oldest_run_ms: u64) -> (Cow<'_, [u8]>, Vec<u8>) {
    let selection = &request.selection;
    let newest_wanted = RunRow::boundary(selection.until_ms);
    let oldest_wanted = RunRow::boundary(selection.since_ms.max(oldest_run_ms));

    let cursor = &request.from;
    let is_cursor_past_newest = *cursor > newest_wanted;
    let start = if is_cursor_past_newest {
        Cow::Borrowed(cursor.as_slice())
    } else {
        Cow::Owned(newest_wanted)
    };
    (start, oldest_wanted)
}

/// The stored list of one namespace's finished runs with one verdict.
///
/// A run's key in the store is the list's prefix, followed by the run's position. Pages and cursors use only the
/// position, so that the runs of all lists can be merged in order of time.
struct StoredRunList {
    prefix: Vec<u8>,
}

impl StoredRunList {
    fn new(namespace: &str, verdict: Verdict) -> Self {
        Self {
            prefix: RunRow::prefix(namespace, verdict),
        }
    }

    /// Reads up to `rows_max` runs whose positions are in `start..end`.
    fn scan(
        &self,
        store: &GroupStore,
        start: &[u8],
        end: &[u8],
        rows_max: usize,
    ) -> Result<ScanPage<(AuxKey, RunRow)>, StoreError> {
        let page = scan::rows_between::<RunRow>(store, &self.add_prefix(start), &self.add_prefix(end), rows_max)?;
        Ok(ScanPage {
            rows: page.rows,
            next: page.next.map(|stored_key| self.remove_prefix(stored_key)),
        })
    }

    fn position_of(&self, row_key: &AuxKey) -> Vec<u8> {
        let stored_key = key::auxiliary_position(row_key);
        self.remove_prefix(stored_key)
    }

    fn add_prefix(&self, position: &[u8]) -> Vec<u8> {
        [&self.prefix[..], position].concat()
    }

    fn remove_prefix(&self, mut stored_key: Vec<u8>) -> Vec<u8> {
        stored_key.split_off(self.prefix.len())
    }
}

/// Adds the runs in progress that match `request` to `page`. `index` selects the store's index of running tasks or that
/// of retrying tasks. Stops once the page has `runs_max` runs, or `tasks_max` tasks have been read.
async fn add_in_progress(
    store: &GroupStore,
    request: &RunsOf,
    index: IndexTerm,
    runs_max: usize,
    tasks_max: usize,
    page: &mut FoundRuns,
) -> Result<(), StoreError> {
    let tasks = tasks_to_read(store, request, index, tasks_max)?;
    // If the index has more tasks, this page must end before them, so that the next page does not skip them.
    page.end_no_later_than(tasks.next);

    for (tasks_read, task) in tasks.rows.into_iter().enumerate() {
        if page.runs.len() >= runs_max {
            // The page is full, so the next one begins at this task.
            page.end_no_later_than(Some(cursor_at_task(task)));
            break;
        }
        if (tasks_read + 1).is_multiple_of(STATES_PER_YIELD) {
            tokio::task::yield_now().await;
        }

        if let Some(state) = store.state(task)? {
            page.runs.extend(runs_in_progress(store, request, task, &state)?);
        }
    }
    Ok(())
}

/// Returns the tasks whose runs a listing `request` must look at. That is the one task that it names, or else up to
/// `tasks_max` tasks from `index`, which is the store's index of running tasks or that of retrying tasks.
fn tasks_to_read(
    store: &GroupStore,
    request: &RunsOf,
    index: IndexTerm,
    tasks_max: usize,
) -> Result<ScanPage<TaskKey>, StoreError> {
    if let Some(task) = &request.selection.task {
        return Ok(ScanPage {
            rows: vec![task.key()],
            next: None,
        });
    }

    // The request's cursor points at a run, and begins with the key of that run's task.
    let first_task_key = task_part_of(&request.from);
    let tasks = scan::tasks_with_index_term(store, index, first_task_key, tasks_max)?;
    // `None` means that the store keeps no such index, which is never so for these two.
    Ok(tasks.unwrap_or(ScanPage {
        rows: Vec::new(),
        next: None,
    }))
}

/// Returns the cursor at a task's first run in progress. A run's cursor is its task's storage key, followed by the
/// run's due time and number.
fn cursor_at_task(task: TaskKey) -> Vec<u8> {
    key::task(task).to_vec()
}

/// Returns the task's storage key with which the cursor of a run in progress begins. It is empty for the first page.
fn task_part_of(cursor: &[u8]) -> &[u8] {
    cursor.get(..STATE_KEY_BYTES).unwrap_or_default()
}

/// Returns one task's running or retrying runs that match the filter in `request`.
fn runs_in_progress(
    store: &GroupStore,
    request: &RunsOf,
    key: TaskKey,
    state: &TaskState,
) -> Result<Vec<ListedRun>, StoreError> {
    let selection = &request.selection;
    // The state has a copy of the task's id and labels, so filtering needs no read of the definition.
    let definition_copy = &state.definition_summary;
    let id = definition_copy.id.as_ref();
    if !id.is_some_and(|id| selection.includes(id, &definition_copy.labels, state.target)) {
        return Ok(Vec::new());
    }

    let unfinished_runs: Vec<&LiveFire> = match selection.kind {
        // Only long jobs are listed as running.
        RunKind::Running => state.running_jobs().map(|(run, _)| run).collect(),
        // A request for finished runs never reaches this function.
        RunKind::Retrying | RunKind::Finished(_) => state.retrying().collect(),
    };
    let definition = store.task(key)?;

    let mut runs = Vec::new();
    for run in unfinished_runs {
        // A run whose position is before the cursor `request.from` belongs to an earlier page.
        let position = position_in_listing(key, run.fire);
        let is_in_time_range = (selection.since_ms..selection.until_ms).contains(&run.fire.due_ms);
        if position < request.from || !is_in_time_range {
            continue;
        }

        let job = state.jobs.get(run.fire);
        // A summary is missing only if the state lacks the task's id, which was ruled out above.
        if let Some(summary) = summarise(store, key, definition.as_ref(), state, run, job)? {
            runs.push(ListedRun {
                position,
                summary,
                stage: stage_of(state, run, job),
            });
        }
    }
    Ok(runs)
}

/// Returns the sort key of a run in progress, which also serves as a cursor. Runs sort by task, then by due time.
fn position_in_listing(task: TaskKey, run: FireKey) -> Vec<u8> {
    // Big-endian numbers sort correctly as bytes.
    [
        &key::task(task)[..],
        &run.due_ms.to_be_bytes(),
        &run.number.to_be_bytes(),
    ]
    .concat()
}

/// Summarises a run in progress for a listing. `job` is the run's long job, if it has one.
///
/// The summary takes the task's id from a copy in `state`. Returns `None` if that copy is missing.
fn summarise(
    store: &GroupStore,
    task: TaskKey,
    definition: Option<&Task>,
    state: &TaskState,
    run: &LiveFire,
    job: Option<&LongJob>,
) -> Result<Option<RunSummary>, StoreError> {
    let text = match job {
        Some(job) => job.message.clone(),
        None => excerpt_of_last_response(store, task, run)?,
    };

    let Some(mut summary) = RunSummary::new(state, run.fire, definition, &text) else {
        return Ok(None);
    };
    // A job can report before its first attempt is recorded. Its start is then the time at which it was accepted.
    summary.started_ms = summary.started_ms.or(job.map(|job| job.accepted_ms));
    Ok(Some(summary))
}

/// Returns an excerpt of the response to a run's last attempt. It is empty if no response is stored.
fn excerpt_of_last_response(store: &GroupStore, task: TaskKey, run: &LiveFire) -> Result<String, StoreError> {
    let last_attempt = AttemptKey {
        fire: run.fire,
        number: run.attempts,
    };
    let row_key = last_attempt.row(task);
    let stored_response = store.row(&row_key)?;
    Ok(excerpt(stored_response))
}

fn stage_of(state: &TaskState, run: &LiveFire, job: Option<&LongJob>) -> RunStage {
    let mut live = *run;
    if let Phase::Retrying { at_ms, .. } = &mut live.phase {
        *at_ms = state.expected_retry_ms(run);
    }

    RunStage::InProgress {
        live,
        // A run keeps its id when the task is edited, so the revision in the id may be older than the task's.
        revision: state.id_revision(run.fire),
        progress: job.and_then(|job| job.progress),
    }
}

/// Counts how a namespace's runs in this group have ended during `period`, in buckets of `period.step_ms`.
pub(in crate::router) async fn counts(store: &GroupStore, period: &Period) -> Result<Buckets, StoreError> {
    let Period {
        namespace,
        since_ms,
        until_ms,
        step_ms,
    } = period;

    // The counts are stored in one row per hour. `order` builds the sort key of an hour's row.
    let end_key = HourCounts::order(namespace, until_ms.div_ceil(HOUR_MS));
    let mut next_key = Some(HourCounts::order(namespace, since_ms / HOUR_MS));

    let bucket_length_ms = (*step_ms).max(1);
    // Read in short pages, and let other async tasks run after each.
    let rows_per_page = STATES_PER_YIELD;
    let mut buckets = Buckets::new();
    while let Some(from_key) = next_key {
        let page = scan::rows_between::<HourCounts>(store, &from_key, &end_key, rows_per_page)?;
        next_key = page.next;

        // A row covers a whole hour, so some of its minutes may lie outside the period.
        for (at_ms, counts) in page.rows.iter().flat_map(|(_, row)| row.by_minute()) {
            if (*since_ms..*until_ms).contains(&at_ms) {
                let bucket_start_ms = at_ms - at_ms % bucket_length_ms;
                add_counts(&mut buckets, bucket_start_ms, counts);
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(buckets)
}
