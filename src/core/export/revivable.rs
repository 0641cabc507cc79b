//! Reads the line of a task for `xcron import --undelete`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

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
    /// Whether the task had unfinished runs or open failures. An undelete takes those from the cluster's own record
    /// of the deleted task (its tombstone).
    pub has_open_work: bool,
}

#[derive(Deserialize)]
struct Outline {
    task: TaskOutline,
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

impl RevivableTask {
    /// Parses a task's export line. Returns `None` if the task has nothing left to do, so that there is no point in
    /// reviving it.
    pub fn from_line(text: &[u8]) -> serde_json::Result<Option<Self>> {
        // The line is parsed twice. `line` keeps the definition as raw text, for the request's body. `outline` has
        // single fields that `line` lacks, such as the id.
        let line = ReadLine::from_json(text)?;
        let outline: Outline = serde_json::from_slice(text)?;

        if has_nothing_left_to_do(&outline.task, &line.state) {
            return Ok(None);
        }

        // The definition of a task with `period` includes its record of periods (the ledger).
        let has_open_work = line.state.has_open_work() && outline.task.period.is_none();

        Ok(Some(Self {
            id: outline.task.id,
            namespace: outline.task.namespace.unwrap_or_else(|| DEFAULT.to_owned()),
            labels: outline.task.labels,
            revision: line.state.revision,
            next_due_at: line.state.next_due_at,
            definition: undelete_body(&line),
            has_open_work,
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
    task.period.is_none() && !state.has_open_work()
}

/// The body of an undelete request: the definition with its original schedule, its progress and its pause.
fn undelete_body(line: &ReadLine<'_>) -> String {
    let body = line.original_definition();
    match line.state.paused {
        Some(pause) => merge(&body, &format!(r#"{{"paused":{pause}}}"#)),
        None => body,
    }
}
