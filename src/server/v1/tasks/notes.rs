//! Collects the notes in the response to a create, a replace or an update.

use std::time::Duration;

use crate::ApiState;
use crate::http::ApiError;
use crate::v1::bursts::BurstNote;
use crate::v1::explain::attach_calendar;
use crate::v1::reads::read_task;
use crate::v1::tasks::dry_run;
use crate::v1::writes::{distant_retry_note, notes_on_ineffective_options, write_notes};
use xcron_core::form::side_effects;
use xcron_core::intent::Intent;
use xcron_core::task::{TaskState, TaskView};
use xcron_types::id::TaskId;
use xcron_types::language::Language;
use xcron_types::problem::Code;

/// Collects the warnings for the response to a write. Some come from the request, and others from the write's result.
pub(super) struct ResponseNotes {
    texts: Vec<String>,
    /// Warns if the task is due together with more runs than can be sent on time.
    burst_note: BurstNote,
    /// Whether the written definition has a `period`.
    has_period: bool,
}

impl ResponseNotes {
    /// Starts with the notes about likely mistakes in `intent`. Call this before the write, which consumes the intent.
    #[inline]
    pub(super) fn before_write(api: &ApiState, id: &TaskId, intent: &Intent) -> Self {
        let intent_without_policy = intent.bare();
        Self {
            texts: write_notes(api, id, intent_without_policy),
            burst_note: BurstNote::prepare(api, id, intent_without_policy),
            has_period: intent.period().is_some(),
        }
    }

    /// Appends those of `notes` that have not been collected yet.
    #[inline]
    pub(super) fn add_missing(&mut self, mut notes: Vec<String>) {
        notes.retain(|note| !self.texts.contains(note));
        self.texts.append(&mut notes);
    }

    /// Adds the notes that can only be computed after the write, and returns all notes.
    pub(super) async fn complete_after_write(
        self,
        api: &ApiState,
        timeout: Option<Duration>,
        id: &TaskId,
        is_new_task: bool,
    ) -> Vec<String> {
        let mut texts = self.texts;
        if is_new_task && self.has_period {
            texts.extend(Box::pin(notes_on_periods_of_new_task(api, timeout, id)).await);
        }
        texts.extend(self.burst_note.into_warnings(api, id).await);
        texts
    }
}

const EFFECT_ON_RUNS_UNKNOWN_NOTE: &str =
    "The edit is done, but its effect on runs could not be read: check the task's open failures.";
const NOT_COMPARED_NOTE: &str =
    "The edit is done, but could not be compared with the revision before it: check the task's next run.";
const EFFECT_ON_PERIODS_UNKNOWN_NOTE: &str =
    "The write is done, but its effect on periods could not be read: check the task's periods.";

async fn notes_on_periods_of_new_task(api: &ApiState, timeout: Option<Duration>, id: &TaskId) -> Vec<String> {
    match read_task(api, timeout, id.clone()).await {
        Ok(view) => notes_on_periods(api, timeout, view).await,
        Err(_) => vec![EFFECT_ON_PERIODS_UNKNOWN_NOTE.to_owned()],
    }
}

/// Returns notes on how a completed write affects the task's periods (the days, weeks or months that its runs process).
async fn notes_on_periods(api: &ApiState, timeout: Option<Duration>, mut view: TaskView) -> Vec<String> {
    // A task has a ledger of its finished periods if it has, or once had, a `period`.
    let has_ledger = view.state.any_ledger().is_some();
    if !has_ledger {
        return Vec::new();
    }

    // The write has succeeded, so an error here must not fail the request.
    let notes = compute_notes_on_periods(api, timeout, &mut view).await;
    notes.unwrap_or_else(|_| vec![EFFECT_ON_PERIODS_UNKNOWN_NOTE.to_owned()])
}

/// Describes which periods will run, be missed or be skipped, for a task that a write has just created or changed.
async fn compute_notes_on_periods(
    api: &ApiState,
    timeout: Option<Duration>,
    view: &mut TaskView,
) -> Result<Vec<String>, ApiError> {
    // Periods can be business days, which depend on the task's calendar.
    attach_calendar(api, timeout, view.task.id.namespace(), &mut view.task.definition.bounds).await?;

    // The effect follows from the task as the write leaves it, so a real write and a dry run share this code. Only a
    // dry run also uses it for a task that is unchanged.
    let write_changed_task = true;
    let effect = dry_run::effect_on_periods(api, view, write_changed_task).await?;
    Ok(effect.notes)
}

/// Rereads the task, and returns notes on how the edit with this `idempotency_key` has affected its runs.
/// `before` is the task as it was read before the edit.
pub(super) async fn read_notes_on_runs(
    api: &ApiState,
    timeout: Option<Duration>,
    id: &TaskId,
    idempotency_key: u128,
    before: Option<&TaskView>,
) -> Vec<String> {
    let view = match read_task(api, timeout, id.clone()).await {
        Ok(view) => view,
        // The task has been removed since the edit, so there are no runs to warn about.
        Err(error) if error.code == Code::TaskNotFound => return Vec::new(),
        Err(_) => return vec![EFFECT_ON_RUNS_UNKNOWN_NOTE.to_owned()],
    };
    let TaskView { task, state } = &view;

    // The task keeps only the notes of its latest edit, which may be another client's by now.
    match revision_written_by(state, idempotency_key) {
        Some(revision) if revision == state.revision => {}
        Some(_) => return vec![NOT_COMPARED_NOTE.to_owned()],
        None => return Vec::new(),
    }

    let mut notes = notes_on_ineffective_options(api, id, &task.definition, Language::English);
    let notes_stored_by_edit = &state.tracking.notes;
    notes.extend_from_slice(notes_stored_by_edit);
    notes.extend(distant_retry_note(task, state, api.clock.wall_ms()));
    notes.extend(notes_on_periods(api, timeout, view.clone()).await);
    match before {
        Some(before) if before.state.revision + 1 == state.revision => {
            notes.extend(side_effects::of_task(before, &view));
        }
        // This request has changed nothing, or repeats one that was applied before.
        Some(before) if before.state.revision == state.revision => {}
        _ => notes.push(NOT_COMPARED_NOTE.to_owned()),
    }

    notes
}

/// The revision that resulted from the write with this key. `None` if the task no longer remembers that write.
fn revision_written_by(state: &TaskState, idempotency_key: u128) -> Option<u32> {
    state.answer_to(idempotency_key).map(|answer| answer.revision)
}
