//! Reads the line of a task for `xcron import --undelete`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::export::ReadLine;
use crate::export::plan::{definition, has_unexported_runs};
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
    /// Parses a task's export line. Returns `None` if there is nothing to revive: the task had finished with no work
    /// left, or the line holds only the ledger of periods that a deleted task left behind.
    pub fn from_line(text: &[u8]) -> serde_json::Result<Option<Self>> {
        let line = ReadLine::from_json(text)?;

        // `ReadLine` keeps the definition as text and lacks some fields, so parse those separately.
        let Outline { task, state } = serde_json::from_slice(text)?;

        let is_only_ledger = task.callback.is_none();
        let has_unfinished_or_failed_runs = has_unexported_runs(&line.state) || line.state.open_failures > 0;
        let may_have_work = has_unfinished_or_failed_runs || task.period.is_some();
        let is_finished = line.state.life == "finished";
        if is_finished && (is_only_ledger || !may_have_work) {
            return Ok(None);
        }

        // An export has only the number of unfinished and failed runs, which is not enough to restore them. A task with
        // `period` is the exception, because its exported ledger lists them.
        let has_unrestorable_work = has_unfinished_or_failed_runs && task.period.is_none();
        Ok(Some(Self {
            id: task.id,
            namespace: task.namespace.unwrap_or_else(|| DEFAULT.to_owned()),
            labels: task.labels,
            revision: state.revision,
            next_due_at: state.next_due_at,
            definition: undelete_body(&line, state.created_at),
            has_open_work: has_unrestorable_work,
        }))
    }
}

/// Builds the body of an undelete request: the exported definition with the schedule as its client wrote it, the task's
/// pause, and its `progress` (facts about its past, such as its creation time).
fn undelete_body(line: &ReadLine<'_>, created_at: Option<Timestamp>) -> String {
    let mut body = definition(line);

    // An export may rewrite the schedule, for example by lowering `max_runs` by the runs so far. `line.original` is
    // then a JSON merge patch with the client's schedule and the progress.
    if let Some(original) = line.original {
        // Remove the rewritten schedule first, or the patch would mix the fields of both.
        body = merge(&body, r#"{"schedule":null}"#);
        body = merge(&body, original.get());
    } else {
        let progress = json!({"progress": {"created_at": created_at}});
        body = merge(&body, &progress.to_string());
    }

    if let Some(pause) = line.state.paused {
        body = merge(&body, &format!(r#"{{"paused":{pause}}}"#));
    }

    body
}
