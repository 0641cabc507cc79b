//! Reads the line of a task for `xcron import --revive`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::export::ReadLine;
use crate::export::plan::definition;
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
    /// Parses a task's export line. Returns `None` for a line that holds only a retired ledger (the period record that
    /// a deleted task left behind), and for a task that had no work left.
    pub fn from_line(text: &[u8]) -> serde_json::Result<Option<Self>> {
        let line = ReadLine::from_json(text)?;
        let Outline { task, state } = serde_json::from_slice(text)?;

        let is_only_ledger = task.callback.is_none();
        let has_open_work = line.state.open_runs > usize::from(line.state.retrying) || line.state.open_failures > 0;
        let may_have_work = has_open_work || task.period.is_some();
        if line.state.life == "finished" && (is_only_ledger || !may_have_work) {
            return Ok(None);
        }

        // A merge patch combines objects, so the exported schedule is removed before the original one is added.
        let mut definition = definition(&line);
        if let Some(original) = line.original {
            definition = merge(&definition, r#"{"schedule":null}"#);
            definition = merge(&definition, original.get());
        } else {
            let progress = json!({"progress": {"created_at": state.created_at}});
            definition = merge(&definition, &progress.to_string());
        }
        if let Some(pause) = line.state.paused {
            definition = merge(&definition, &format!(r#"{{"paused":{pause}}}"#));
        }

        Ok(Some(Self {
            id: task.id,
            namespace: task.namespace.unwrap_or_else(|| DEFAULT.to_owned()),
            labels: task.labels,
            revision: state.revision,
            next_due_at: state.next_due_at,
            definition,
            has_open_work: has_open_work && task.period.is_none(),
        }))
    }
}
