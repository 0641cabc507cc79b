//! Creates an imported task with the state that the leader has planned. `export.rs` has the overview.

use crate::apply::fire::finish_if_done;
use crate::apply::undelete::record_outcomes;
use crate::apply::{Batch, View};
use crate::op::{Import, Op, Reply};
use crate::task::FailureStore;
use crate::task::TaskState;
use crate::task::failure_ranges::FailureRanges;
use crate::task::imported::{ExportedRuns, ImportedState};
use crate::task::lifecycle::Restarts;

impl<V: View> Batch<'_, V> {
    /// Applies the operation that creates the task, and gives the task its imported state in the same step. So it
    /// never exists without its pause or its runs.
    pub(super) fn import(&mut self, import: &Import, create: &Op<'_>) -> Result<Reply, V::Error> {
        let reply = self.create_imported(import, create)?;
        if reply != Reply::Done {
            return Ok(reply);
        }

        let has_period = self.ledger_to_update.is_some();
        let (loaded, metrics) = self.load_task(import.key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(Reply::Changed);
        };
        state.revision = import.revision;
        set_schedule(state, &import.state);
        if state.next_due_ms.is_some_and(|due_ms| due_ms < import.at_ms) {
            state.imported_ms = import.at_ms;
        }

        let Some(runs) = &import.state.runs else {
            return Ok(Reply::Done);
        };
        set_runs(state, runs, import.state.revision - runs.edits);

        let first_new_outcome = state.outcomes.len();
        loaded.first_new_outcome = first_new_outcome;
        let all_failures = record_outcomes(state, &runs.in_doubt, metrics);
        // A ledger may still have work, and decides later whether its task has finished.
        if !has_period {
            finish_if_done(state, import.expire_ms);
        }

        self.track_failures(import.key, &all_failures, first_new_outcome)?;
        self.maintain_failure_ranges(import.key, import.at_ms)?;
        Ok(Reply::Done)
    }

    fn create_imported(&mut self, import: &Import, create: &Op<'_>) -> Result<Reply, V::Error> {
        let Some(revision) = import.replaces else {
            return self.execute(create);
        };

        let (loaded, _) = self.load_task(import.key)?;
        let is_as_decided = |state: &mut TaskState| state.revision == revision && state.is_unused();
        let Some(unused) = loaded.state.take_if(is_as_decided) else {
            return Ok(Reply::Changed);
        };
        loaded.refreshes_dispatcher = true;

        let reply = self.execute(create)?;
        match &mut self.load_task(import.key)?.0.state {
            Some(created) if reply == Reply::Done => created.has_revisions = unused.has_revisions,
            state => *state = Some(unused),
        }
        Ok(reply)
    }
}

fn set_schedule(state: &mut TaskState, imported: &ImportedState) {
    state.next_due_ms = imported.next_due_ms;
    state.is_touched = imported.moved_from_ms.is_some();
    state.moved_from_ms = imported.moved_from_ms.unwrap_or(0);
    state.pause.clone_from(&imported.pause);

    let series = imported.restarts_since_ms.zip(imported.next_due_ms);
    let series = series.map(|(since_ms, due_ms)| Restarts { since_ms, due_ms });
    state.lifecycle.set_series(series);
}

fn set_runs(state: &mut TaskState, runs: &ExportedRuns, id_revision: u32) {
    state.manual_fires = state.manual_fires.max(runs.manual_fires);
    state.dues_past = runs.dues_past;
    state.begun = state.begun.max(runs.begun);
    state.counts = runs.counts;
    state.definition_summary.stays_pending &= !runs.has_ended;

    let last_success_ms = state.last_success_ms();
    state.templated = runs.templated.clone();
    if state.definition_summary.is_template {
        state.templated.note_success(last_success_ms);
    }

    state.live.clone_from(&runs.live);
    state.run_bodies.clone_from(&runs.bodies);
    state.results.clone_from(&runs.results);

    let unfinished: Vec<_> = runs.live.iter().map(|live| live.fire.run(id_revision)).collect();
    let ranges = FailureRanges::of(runs.ranges.clone());
    state.failures = FailureStore::of(runs.failed.clone(), ranges, runs.redriven.clone());
    state.failures.end_retries_except(&unfinished);

    let has_other_revision = id_revision != state.revision;
    let is_paused_with_runs = state.pause.is_some() && !state.live.is_empty();
    state.tracking.edit(|tracked| {
        tracked.id_revision = has_other_revision.then_some(id_revision);
        tracked.spent_due_times.clone_from(&runs.spent_due_times);
        tracked.due_time_kept_by_edit = runs.due_time_kept_by_edit;
        tracked.blocks_queued_runs = is_paused_with_runs;
    });
}
