//! Reads the runs and the counts of one namespace in one group, with bounded work.

use crate::router::runs::{Buckets, FoundRuns, ListedRun, Period, RunKind, RunSelection, RunStage, RunsOf, add_counts};
use xcron_core::apply::View;
use xcron_core::auxiliary::AuxKey;
use xcron_core::features::runs::{HOUR_MS, HourCounts, ListUsage, RunRow, RunSummary, RunUsage, excerpt};
use xcron_core::secondary_index::Facet;
use xcron_core::target::Target;
use xcron_core::task::{AttemptKey, LiveFire, TaskState, Verdict};
use xcron_storage::store::{GroupStore, Scanned, StoreError, key};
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

pub(in crate::router) async fn runs(store: &GroupStore, asked: &RunsOf) -> Result<FoundRuns, StoreError> {
    let mut found = FoundRuns::default();
    let (limit, rows) = (
        asked.limit.clamp(1, LIST_TASKS_MAX),
        asked.rows.clamp(1, ROWS_PER_YIELD),
    );
    match asked.selection.kind {
        RunKind::Finished(wanted) => {
            let usage: Option<RunUsage> = store.row(&RunUsage::key_of(&asked.selection.namespace, store.home()))?;
            let rows = if asked.selection.is_sparse() { rows } else { limit };
            for ((_, verdict), list) in Verdict::ALL.into_iter().zip(usage.unwrap_or_default().lists) {
                if wanted.is_none_or(|wanted| wanted == verdict) {
                    found.truncated_ms = found.truncated_ms.max(list.truncated_ms);
                    finished(store, asked, (verdict, list), rows, &mut found).await?;
                }
            }
        }
        RunKind::Running => in_progress(store, asked, Facet::Running, (limit, rows), &mut found).await?,
        RunKind::Retrying => in_progress(store, asked, Facet::Retrying, (limit, rows), &mut found).await?,
    }
    found.cut(limit);
    Ok(found)
}

/// Scans up to `rows` finished runs with one verdict, and adds those that match the filter to `found`.
async fn finished(
    store: &GroupStore,
    RunsOf { selection, from, .. }: &RunsOf,
    (verdict, list): (Verdict, ListUsage),
    rows: usize,
    found: &mut FoundRuns,
) -> Result<(), StoreError> {
    if list.runs == 0 {
        return Ok(());
    }
    let prefix = RunRow::prefix(&selection.namespace, verdict);
    let first = [&prefix[..], from.max(&RunRow::boundary(selection.until_ms))].concat();
    let end = [&prefix[..], &RunRow::boundary(selection.since_ms.max(list.oldest_ms))].concat();
    let mut scanned = store.rows_between::<RunRow>(&first, &end, rows + 1)?;
    let position = |key: &AuxKey| key::auxiliary_position(key).split_off(prefix.len());
    let unread = scanned.found.split_off(scanned.found.len().min(rows));
    found.stop_at(unread.first().map(|(key, _)| position(key)));
    found.stop_at(scanned.stopped_at.map(|mut at| at.split_off(prefix.len())));
    for (key, RunRow { outcome, summary }) in scanned.found {
        if selection.includes(&summary.task, &summary.labels, summary.target) {
            let (position, stage) = (position(&key), RunStage::Finished(outcome));
            found.runs.push(ListedRun {
                position,
                summary,
                stage,
            });
        }
    }
    tokio::task::yield_now().await;
    Ok(())
}

/// Scans the index of running or retrying tasks (`facet`), and adds their matching runs to `found`. All namespaces
/// share that index.
async fn in_progress(
    store: &GroupStore,
    asked: &RunsOf,
    facet: Facet,
    (limit, rows): (usize, usize),
    found: &mut FoundRuns,
) -> Result<(), StoreError> {
    let tasks = if let Some(task) = &asked.selection.task {
        vec![task.key()]
    } else {
        let from = asked.from.get(..STATE_KEY_BYTES).unwrap_or_default();
        let Some(Scanned {
            found: tasks,
            stopped_at,
        }) = store.with_facet_bounded(facet, from, rows + 1)?
        else {
            return Ok(());
        };
        found.stop_at(stopped_at);
        tasks.into_iter().map(|(_, key)| key).collect()
    };
    for (number, task) in tasks.into_iter().enumerate() {
        if number == rows || found.runs.len() >= limit {
            found.stop_at(Some(key::task(task).to_vec()));
            break;
        }
        if (number + 1).is_multiple_of(STATES_PER_YIELD) {
            tokio::task::yield_now().await;
        }
        if let Some(state) = store.state(task)? {
            found.runs.extend(live_runs(store, asked, task, &state)?);
        }
    }
    Ok(())
}

/// Returns one task's running or retrying runs that match the filter in `asked`.
fn live_runs(
    store: &GroupStore,
    asked: &RunsOf,
    key: TaskKey,
    state: &TaskState,
) -> Result<Vec<ListedRun>, StoreError> {
    let (selection, mut runs) = (&asked.selection, Vec::new());
    if !(state.extract.id.as_ref()).is_some_and(|id| selection.includes(id, &state.extract.labels, state.target)) {
        return Ok(runs);
    }
    let all: Vec<&LiveFire> = match selection.kind {
        RunKind::Running => state.running_jobs().map(|(live, _)| live).collect(),
        RunKind::Retrying | RunKind::Finished(_) => state.retrying().collect(),
    };
    let task = store.task(key)?;
    for live in all {
        let (fire, job) = (live.fire, state.jobs.get(live.fire));
        let position = [
            &key::task(key)[..],
            &fire.due_ms.to_be_bytes(),
            &fire.number.to_be_bytes(),
        ]
        .concat();
        if position < asked.from || !(selection.since_ms..selection.until_ms).contains(&fire.due_ms) {
            continue;
        }
        let number = live.attempts;
        let text = match job {
            Some(job) => job.message.clone(),
            None => excerpt(store.row(&AttemptKey { fire, number }.row(key))?),
        };
        let stage = RunStage::InProgress {
            live: *live,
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

pub(in crate::router) async fn counts(store: &GroupStore, period: &Period) -> Result<Buckets, StoreError> {
    let Period {
        namespace,
        since_ms,
        until_ms,
        step_ms,
    } = period;
    let end = HourCounts::order(namespace, until_ms.div_ceil(HOUR_MS));
    let (mut buckets, mut next) = (Buckets::new(), Some(HourCounts::order(namespace, since_ms / HOUR_MS)));
    while let Some(from) = next {
        let mut rows = store.rows_between::<HourCounts>(&from, &end, STATES_PER_YIELD + 1)?;
        let unread = rows.found.split_off(rows.found.len().min(STATES_PER_YIELD));
        next = (unread.first().map(|(key, _)| key::auxiliary_position(key))).or(rows.stopped_at);
        for (at_ms, counts) in rows.found.iter().flat_map(|(_, row)| row.by_minute()) {
            if (*since_ms..*until_ms).contains(&at_ms) {
                add_counts(&mut buckets, at_ms - at_ms % step_ms.max(&1), counts);
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(buckets)
}
