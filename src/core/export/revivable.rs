//! Reads the line of a task for `xcron import --undelete`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::export::plan::{definition, has_unexported_runs};
use crate::export::{ReadLine, ReadState};
use crate::form::merge::merge;
use xcron_types::id::DEFAULT;
use xcron_types::json::Timestamp;

/// An exported task, in the form that `POST /v1/tasks/{id}/undelete` needs.
#[derive(Debug)]
#[non_exhaustive]
pub struct RevivableTask {
    pub id: String,
    pub namespace: String,
    pub labels: BTreeMap<String, String>,
    pub revision: u32,
    pub next_due_at: Option<Timestamp>,
    /// The request's body: the definition with its original schedule, its progress and its pause.
    pub definition: String,
    /// Whether the task had unfinished runs or open failures. The export line cannot restore those; only the cluster's
    /// own record of the deleted task (its tombstone) can.
    pub has_open_work: bool,
}

#[derive(Deserialize)]
struct Outline {
    task: TaskOutline,
    state: StateOutline,
}

#[derive(Deserialize)]
struct TaskOutline {
    id: String,
    namespace: Option<String>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    callback: Option<IgnoredAny>,
    period: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct StateOutline {
    #[serde(default)]
    revision: u32,
    created_at: Option<Timestamp>,
    next_due_at: Option<Timestamp>,
}

impl RevivableTask {
    /// Parses a task's export line. Returns `None` if the task has nothing left to do, so that there is no point in
    /// reviving it.
    pub fn from_line(text: &[u8]) -> serde_json::Result<Option<Self>> {
        // The line is parsed twice. `line` keeps the definition as raw text, for the request's body. `outline` has
        // single fields that `line` lacks, such as the id and revision.
        let line = ReadLine::from_json(text)?;
        let outline: Outline = serde_json::from_slice(text)?;

        if has_nothing_left_to_do(&outline.task, &line.state) {
            return Ok(None);
        }

        // An export has only a count of the open work (unfinished runs and failures), which is not enough to restore
        // it. A task with `period` loses nothing, because the export includes its record of periods (the ledger).
        let would_lose_open_work = has_open_work(&line.state) && outline.task.period.is_none();

        Ok(Some(Self {
            id: outline.task.id,
            namespace: outline.task.namespace.unwrap_or_else(|| DEFAULT.to_owned()),
            labels: outline.task.labels,
            revision: outline.state.revision,
            next_due_at: outline.state.next_due_at,
            definition: undelete_body(&line, outline.state.created_at),
            has_open_work: would_lose_open_work,
        }))
    }
}

/// Whether an exported task had finished, and has no work that reviving it could bring back.
fn has_nothing_left_to_do(task: &TaskOutline, state: &ReadState<'_>) -> bool {
    if state.life != "finished" {
        return false;
    }

    // A line without a callback is not a task. It holds only the ledger of periods that a deleted task left behind.
    if task.callback.is_none() {
        return true;
    }

    // A finished task with `period` may still have periods to run.
    task.period.is_none() && !has_open_work(state)
}

/// Whether an exported task had open work: unfinished runs that its definition does not cover, or open failures.
fn has_open_work(state: &ReadState<'_>) -> bool {
    has_unexported_runs(state) || state.open_failures > 0
}

/// Builds the body of an undelete request from a task's parsed export `line`. The body has the definition with the
/// schedule as its client wrote it, the task's pause, and its `progress` (facts about its past, such as its creation
/// time).
fn undelete_body(line: &ReadLine<'_>, created_at: Option<Timestamp>) -> String {
    let mut body = definition(line);

    // An export may rewrite the schedule: after 3 of 10 runs, it says `max_runs: 7`. `line.original` is then a JSON
    // merge patch that undoes this. It sets `max_runs` back to 10, and records the 3 runs in `progress`.
    if let Some(original) = line.original {
        // Remove the rewritten schedule first, or the patch would mix the fields of both.
        body = merge(&body, r#"{"schedule":null}"#);
        body = merge(&body, original.get());
    } else {
        // `line.original` would have included the creation time. Without it, add that time here.
        let progress = json!({"progress": {"created_at": created_at}});
        body = merge(&body, &progress.to_string());
    }

    if let Some(pause) = line.state.paused {
        body = merge(&body, &format!(r#"{{"paused":{pause}}}"#));
    }

    body
}
