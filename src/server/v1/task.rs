//! Renders a task under `/v1`: its definition, its state, its live fires and its latest outcomes.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::Serialize;

use crate::auth::url_visibility::Sight;
use crate::http::error::{ApiError, Kind};
use crate::openapi::schema;
use xcron_core::form::{DefinitionForm, OutcomeForm};
use xcron_core::task::{Counts, LiveFire, Phase, TaskState, TaskView};
use xcron_types::id::TaskId;
use xcron_types::instant::rfc3339_ms;

/// A task with its state, its live fires and its latest outcomes.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Task")]
pub(super) struct TaskFields<'a> {
    id: &'a str,
    namespace: &'a str,
    /// The number of its definition, from 1.
    revision: u32,
    /// `pending`, or `finished`: every due time has an outcome.
    #[schemars(extend("enum" = ["pending", "finished"]))]
    status: &'static str,
    #[serde(flatten)]
    #[schemars(schema_with = "schema::definition")]
    definition: DefinitionForm<'a>,
    created_at: String,
    /// The next due time without an attempt.
    next_due_at: Option<String>,
    /// When the fire for it starts, if the task has a delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_start_at: Option<String>,
    /// Due times of the schedule by outcome.
    #[schemars(schema_with = "schema::counts")]
    counts: Counts,
    paused: Option<Paused<'a>>,
    /// Fires that a client started with `/run`, before their first attempt.
    queued: Vec<Queued>,
    /// Fires that wait for their next attempt.
    retrying: Vec<Retrying>,
    /// The at-most-once fire that is being attempted.
    claimed: Option<Claimed>,
    /// The newest, oldest first.
    outcomes: Vec<OutcomeForm>,
}

#[derive(Serialize, JsonSchema)]
struct Paused<'a> {
    at: String,
    /// Null: until it is resumed.
    until: Option<String>,
    note: &'a str,
}

#[derive(Serialize, JsonSchema)]
struct Queued {
    due_at: String,
    trigger: &'static str,
}

#[derive(Serialize, JsonSchema)]
struct Retrying {
    due_at: String,
    run: u64,
    attempts: u16,
    retry_at: String,
    reason: Cow<'static, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<&'static str>,
    #[serde(rename = "sent")]
    is_sent: bool,
}

#[derive(Serialize, JsonSchema)]
struct Claimed {
    due_at: String,
    run: u64,
    attempts: u16,
}

/// The task that was written.
#[derive(Serialize, JsonSchema)]
pub(super) struct Written<'a> {
    id: &'a str,
    revision: u32,
}

pub(super) fn json(view: &TaskView, sight: Sight) -> Result<Vec<u8>, ApiError> {
    let TaskView { task, state } = view;
    let definition = DefinitionForm::public(&task.definition).map_err(|error| {
        ApiError::new(
            Kind::Unavailable,
            format!("the stored callback body is damaged: {error}"),
        )
    })?;
    let fields = TaskFields {
        id: task.id.id(),
        namespace: task.id.namespace(),
        revision: state.revision,
        status: state.life.name(),
        definition: definition.with_urls(|url| sight.url(url)),
        created_at: rfc3339_ms(task.created_ms),
        next_due_at: state.next_due_ms.map(rfc3339_ms),
        next_start_at: state.next_start_ms().filter(|_| state.delay_ms != 0).map(rfc3339_ms),
        counts: state.counts,
        paused: state.pause.as_ref().map(|pause| Paused {
            at: rfc3339_ms(pause.at_ms),
            until: pause.until_ms.map(rfc3339_ms),
            note: &pause.note,
        }),
        queued: live(state, queued),
        retrying: live(state, retrying),
        claimed: live(state, claimed).pop(),
        outcomes: state
            .outcomes
            .iter()
            .map(|ended| OutcomeForm::new(ended, task.id.key()))
            .collect(),
    };
    Ok(serde_json::to_vec(&fields).expect("strings, numbers and checked JSON always encode"))
}

/// The path of a task, with its namespace if that is not `default`.
pub(super) fn path(task: &TaskId) -> String {
    let query = task
        .other_namespace()
        .map(|namespace| format!("?namespace={namespace}"));
    format!("/v1/tasks/{}{}", task.id(), query.unwrap_or_default())
}

/// The answer to a write.
pub(super) fn written(id: &TaskId, revision: u32) -> Vec<u8> {
    let written = Written { id: id.id(), revision };
    serde_json::to_vec(&written).expect("plain structs always encode")
}

/// The live fires in one phase.
fn live<T>(state: &TaskState, show: impl Fn(&LiveFire) -> Option<T>) -> Vec<T> {
    state.live.iter().filter_map(show).collect()
}

fn queued(live: &LiveFire) -> Option<Queued> {
    matches!(live.phase, Phase::Queued { .. }).then(|| Queued {
        due_at: rfc3339_ms(live.fire.due_ms),
        trigger: live.fire.trigger.name(),
    })
}

fn retrying(live: &LiveFire) -> Option<Retrying> {
    let Phase::Retrying { at_ms, reason, is_sent } = live.phase else {
        return None;
    };
    Some(Retrying {
        due_at: rfc3339_ms(live.fire.due_ms),
        run: live.run,
        attempts: live.attempts,
        retry_at: rfc3339_ms(at_ms),
        reason: reason.name(),
        cause: reason.cause(),
        is_sent,
    })
}

fn claimed(live: &LiveFire) -> Option<Claimed> {
    live.is_claimed().then(|| Claimed {
        due_at: rfc3339_ms(live.fire.due_ms),
        run: live.run,
        attempts: live.attempts,
    })
}
