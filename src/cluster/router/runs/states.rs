//! Looks up what has become of the finished runs of one group. A row has only its run's verdict; the task's state knows
//! of later retries and resolutions.

use std::collections::HashSet;

use crate::router::runs::read::{STATES_PER_YIELD, lists_by_verdict};
use crate::router::runs::{Period, StateChange, StateChanges};
use crate::router::scan;
use xcron_core::apply::View;
use xcron_core::auxiliary::AuxKey;
use xcron_core::features::runs::{RunRow, RunUsage};
use xcron_core::task::{RunStanding, TaskState, Verdict};
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::{FireId, TaskKey};
use xcron_types::limits::{LIST_TASKS_MAX, RUN_LIST_ROWS_MAX};

/// Reads the standings of rows. Consecutive rows of one task share one read of its state.
struct StandingReader<'s> {
    store: &'s GroupStore,
    last_task: Option<TaskKey>,
    last_state: Option<TaskState>,
}

impl<'s> StandingReader<'s> {
    fn new(store: &'s GroupStore) -> Self {
        Self {
            store,
            last_task: None,
            last_state: None,
        }
    }

    fn read(&mut self, key: &AuxKey, row: &RunRow) -> Result<RunStanding, StoreError> {
        if row.resolution.is_some() {
            return Ok(row.standing(None));
        }

        if self.last_task != Some(key.home) {
            self.last_state = self.store.state(key.home)?;
            self.last_task = Some(key.home);
        }
        Ok(row.standing(self.last_state.as_ref()))
    }
}

/// Reads the standings of the rows of one page. The caller's number for each row is returned with it.
pub(super) async fn standings(
    store: &GroupStore,
    rows: &[(usize, AuxKey)],
) -> Result<Vec<(usize, RunStanding)>, StoreError> {
    let mut reader = StandingReader::new(store);
    let mut found = Vec::new();
    for chunk in rows
        .chunks(STATES_PER_YIELD)
        .take(LIST_TASKS_MAX.div_ceil(STATES_PER_YIELD))
    {
        for (number, key) in chunk {
            if let Some(row) = store.row::<RunRow>(key)? {
                found.push((*number, reader.read(key, &row)?));
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(found)
}

/// Finds the outcomes of `period` whose verdict no longer describes their run. Looks at the newest `rows_max` rows of
/// each verdict.
pub(super) async fn changes(store: &GroupStore, period: &Period, rows_max: usize) -> Result<StateChanges, StoreError> {
    let usage = store.row::<RunUsage>(&RunUsage::key_of(&period.namespace, store.home()))?;
    let mut reader = StandingReader::new(store);
    let mut found = StateChanges::default();

    for (verdict, list) in lists_by_verdict(&usage.unwrap_or_default()) {
        if verdict == Verdict::Delivered || list.runs == 0 {
            continue;
        }

        let position = |at_ms| [RunRow::prefix(&period.namespace, verdict), RunRow::boundary(at_ms)].concat();
        let end = position(period.since_ms.max(list.oldest_ms));
        let mut next = Some(position(period.until_ms));
        let mut retried = RetriedRuns::default();

        for _ in 0..rows_max.min(RUN_LIST_ROWS_MAX).div_ceil(STATES_PER_YIELD) {
            let Some(from) = next.take() else { break };
            let page = scan::rows_between::<RunRow>(store, &from, &end, STATES_PER_YIELD)?;
            next = page.next;

            for (key, row) in &page.rows {
                let mut standing = reader.read(key, row)?;
                standing.is_superseded |= retried.has_newer_row(key, row);
                found.add(period, row, &standing);
            }
            tokio::task::yield_now().await;
        }
        found.is_partial |= next.is_some() && verdict == Verdict::Failed;
    }
    Ok(found)
}

/// The runs whose manual retry a scan has passed. A task itself remembers only its latest outcomes.
#[derive(Default)]
struct RetriedRuns(HashSet<FireId>);

impl RetriedRuns {
    /// Rows must be passed newest first.
    fn has_newer_row(&mut self, key: &AuxKey, row: &RunRow) -> bool {
        let id = || row.outcome.run().id(key.home);
        if row.outcome.is_of_manual_retry() && row.outcome.attempts > 0 {
            !self.0.insert(id())
        } else {
            !self.0.is_empty() && self.0.contains(&id())
        }
    }
}

impl StateChanges {
    /// Rows must be passed in the order of their list.
    fn add(&mut self, period: &Period, row: &RunRow, standing: &RunStanding) {
        let outcome = &row.outcome;
        let state = (!standing.is_superseded).then_some(standing.state);
        if state == Some(outcome.verdict.into()) {
            return;
        }

        let bucket_start_ms = outcome.at_ms - outcome.at_ms % period.step_ms.max(1);
        let newest_first = self.changes.iter_mut().rev();
        let alike = newest_first
            .take_while(|change| change.bucket_start_ms == bucket_start_ms && change.verdict == outcome.verdict)
            .find(|change| change.state == state);
        match alike {
            Some(change) => change.runs = change.runs.saturating_add(outcome.count),
            None => self.changes.push(StateChange {
                bucket_start_ms,
                verdict: outcome.verdict,
                state,
                runs: outcome.count,
            }),
        }
    }
}
