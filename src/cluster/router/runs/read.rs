//! Reads the runs and the counts of one namespace in one group, with bounded work.

use crate::router::runs::{Buckets, FoundRuns, ListedRun, Period, RunKind, RunSelection, RunStage, RunsOf, add_counts};
use xcron_core::apply::View;
use xcron_core::auxiliary::AuxKey;
use xcron_core::features::runs::{HOUR_MS, HourCounts, ListUsage, RunRow, RunSummary, RunUsage, excerpt};
use xcron_core::secondary_index::Facet;
use xcron_core::target::Target;
use xcron_core::task::{AttemptKey, LiveFire, TaskState, Verdict};
use xcron_storage::store::{GroupStore, StoreError, key};
use xcron_types::id::{TaskId, TaskKey};
use xcron_types::limits::LIST_TASKS_MAX;

/// Maximum number of rows that are read before yielding, because this code shares its threads with Raft heartbeats.
const ROWS_PER_YIELD: usize = 1_024;
const STATES_PER_YIELD: usize = 128;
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
    fn is_sparse(&self) -> bool {
        self.task.is_some() || !self.labels.is_empty() || self.target.is_some()
    }
}

/// Reads one page of the group's runs that match the request.
pub(in crate::router) async fn runs(store: &GroupStore, request: &RunsOf) -> Result<FoundRuns, StoreError> {
    let mut page = FoundRuns::default();
    let limit = request.limit.clamp(1, LIST_TASKS_MAX);
    let rows_max = request.rows.clamp(1, ROWS_PER_YIELD);

    match request.selection.kind {
        RunKind::Finished(wanted_verdict) => {
            let usage: Option<RunUsage> = store.row(&RunUsage::key_of(&request.selection.namespace, store.home()))?;
            // Without a filter every row matches, so one page of rows is enough.
            let rows_per_list = if request.selection.is_sparse() { rows_max } else { limit };

            // Each verdict has its own stored list.
            for ((_, verdict), list) in Verdict::ALL.into_iter().zip(usage.unwrap_or_default().lists) {
                if wanted_verdict.is_none_or(|wanted| wanted == verdict) {
                    page.truncated_ms = page.truncated_ms.max(list.truncated_ms);
                    add_finished(store, request, verdict, list, rows_per_list, &mut page).await?;
                }
            }
        }
        RunKind::Running => add_in_progress(store, request, Facet::Running, limit, rows_max, &mut page).await?,
        RunKind::Retrying => add_in_progress(store, request, Facet::Retrying, limit, rows_max, &mut page).await?,
    }

    page.trim_and_set_cursor(limit);
    Ok(page)
}

/// Scans up to `rows_max` finished runs with one verdict, and adds those that match the filter to `page`.
///
/// The group stores one list of runs for each namespace and verdict. `list_stats` has the size and age of that list.
async fn add_finished(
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

    // The newest runs sort first, so the scan goes from `until_ms`, or the cursor, back to `since_ms`.
    let RunsOf { selection, from, .. } = request;
    let prefix = RunRow::prefix(&selection.namespace, verdict);
    let first = [&prefix[..], from.max(&RunRow::boundary(selection.until_ms))].concat();
    let since_ms = selection.since_ms.max(list_stats.oldest_ms);
    let end = [&prefix[..], &RunRow::boundary(since_ms)].concat();
    let mut scanned = store.rows_between::<RunRow>(&first, &end, rows_max + 1)?;

    // Positions omit the list's prefix, so that the runs of all verdicts can be merged.
    let position_of = |key: &AuxKey| key::auxiliary_position(key).split_off(prefix.len());
    let unread = scanned.found.split_off(scanned.found.len().min(rows_max));
    // The page must end at the first row that was not examined, or it would have gaps.
    page.cap_next_cursor(unread.first().map(|(key, _)| position_of(key)));
    page.cap_next_cursor(scanned.stopped_at.map(|mut at| at.split_off(prefix.len())));

    for (key, RunRow { outcome, summary }) in scanned.found {
        if selection.includes(&summary.task, &summary.labels, summary.target) {
            page.runs.push(ListedRun {
                position: position_of(&key),
                summary,
                stage: RunStage::Finished(outcome),
            });
        }
    }
    tokio::task::yield_now().await;
    Ok(())
}

/// Scans the index of running or retrying tasks (`facet`), and adds their matching runs to `page`. All namespaces
/// share that index.
async fn add_in_progress(
    store: &GroupStore,
    request: &RunsOf,
    facet: Facet,
    runs_max: usize,
    tasks_max: usize,
    page: &mut FoundRuns,
) -> Result<(), StoreError> {
    let tasks = if let Some(task) = &request.selection.task {
        vec![task.key()]
    } else {
        // A cursor begins with the key of its task's state. The first page has an empty cursor.
        let from = request.from.get(..STATE_KEY_BYTES).unwrap_or_default();
        let Some(scanned) = store.with_facet_bounded(facet, from, tasks_max + 1)? else {
            // `None` means that the store keeps no such index, but it always keeps these two.
            return Ok(());
        };
        // If the scan has given up early, the next page must resume there at the latest.
        page.cap_next_cursor(scanned.stopped_at);
        scanned.found.into_iter().map(|(_, key)| key).collect()
    };

    for (tasks_read, task) in tasks.into_iter().enumerate() {
        if tasks_read == tasks_max || page.runs.len() >= runs_max {
            page.cap_next_cursor(Some(key::task(task).to_vec()));
            break;
        }
        if (tasks_read + 1).is_multiple_of(STATES_PER_YIELD) {
            tokio::task::yield_now().await;
        }

        if let Some(state) = store.state(task)? {
            page.runs.extend(live_runs(store, request, task, &state)?);
        }
    }
    Ok(())
}

/// Returns one task's running or retrying runs that match the filter in `request`.
fn live_runs(
    store: &GroupStore,
    request: &RunsOf,
    key: TaskKey,
    state: &TaskState,
) -> Result<Vec<ListedRun>, StoreError> {
    let selection = &request.selection;
    // The state has a copy of the task's id and labels, so filtering needs no read of the definition.
    let id = state.extract.id.as_ref();
    if !id.is_some_and(|id| selection.includes(id, &state.extract.labels, state.target)) {
        return Ok(Vec::new());
    }

    let candidates: Vec<&LiveFire> = match selection.kind {
        RunKind::Running => state.running_jobs().map(|(live, _)| live).collect(),
        // A request for finished runs never reaches this function.
        RunKind::Retrying | RunKind::Finished(_) => state.retrying().collect(),
    };
    let task = store.task(key)?;

    let mut runs = Vec::new();
    for live in candidates {
        let fire = live.fire;
        // The position is the run's sort key and cursor. Big-endian numbers sort correctly as bytes.
        let position = [
            &key::task(key)[..],
            &fire.due_ms.to_be_bytes(),
            &fire.number.to_be_bytes(),
        ]
        .concat();
        if position < request.from || !(selection.since_ms..selection.until_ms).contains(&fire.due_ms) {
            continue;
        }

        // A running job shows its latest message, and a retrying run the response to its last attempt.
        let job = state.jobs.get(fire);
        let last_attempt = AttemptKey {
            fire,
            number: live.attempts,
        };
        let text = match job {
            Some(job) => job.message.clone(),
            None => excerpt(store.row(&last_attempt.row(key))?),
        };
        let stage = RunStage::InProgress {
            live: *live,
            // A run keeps its id when the task is edited, so the revision in the id may be older than the task's.
            revision: state.id_revision(live.fire),
            progress: job.and_then(|job| job.progress),
        };

        if let Some(mut summary) = RunSummary::new(state, fire, task.as_ref(), &text) {
            // A job can report before the response to its callback is recorded. No attempt is on record then, so show
            // the time at which the job was accepted as the run's start.
            summary.started_ms = summary.started_ms.or(job.map(|job| job.accepted_ms));
            runs.push(ListedRun {
                position,
                summary,
                stage,
            });
        }
    }
    Ok(runs)
}

/// Adds up a namespace's outcomes in the group, in buckets of `period.step_ms`.
pub(in crate::router) async fn counts(store: &GroupStore, period: &Period) -> Result<Buckets, StoreError> {
    let Period {
        namespace,
        since_ms,
        until_ms,
        step_ms,
    } = period;
    let end = HourCounts::order(namespace, until_ms.div_ceil(HOUR_MS));
    let mut next = Some(HourCounts::order(namespace, since_ms / HOUR_MS));

    let mut buckets = Buckets::new();
    while let Some(from) = next {
        // Read one extra row, which is where the next page begins.
        let mut rows = store.rows_between::<HourCounts>(&from, &end, STATES_PER_YIELD + 1)?;
        next = match rows.found.get(STATES_PER_YIELD) {
            Some((first_unread, _)) => Some(key::auxiliary_position(first_unread)),
            None => rows.stopped_at,
        };
        rows.found.truncate(STATES_PER_YIELD);

        // A row covers a whole hour, so some of its minutes may lie outside the period.
        for (at_ms, counts) in rows.found.iter().flat_map(|(_, row)| row.by_minute()) {
            if (*since_ms..*until_ms).contains(&at_ms) {
                let bucket_ms = at_ms - at_ms % step_ms.max(&1);
                add_counts(&mut buckets, bucket_ms, counts);
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(buckets)
}
