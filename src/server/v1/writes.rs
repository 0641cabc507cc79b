//! Helpers for all task writes: idempotency keys, ids, and the wording of errors.

use sha2::{Digest, Sha256};

use crate::ApiState;
use crate::http::ApiError;
use crate::http::error::ErrorWording;
use crate::http::headers::key_of;
use xcron_core::features::overdue::item::command;
use xcron_core::flow::{flow_key, timers_flow_of};
use xcron_core::intent::{Condition, Intent};
use xcron_core::retry::RetryPlan;
use xcron_core::task::{Definition, LiveFire, Task, TaskState};
use xcron_core::{explain, form};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::instant::rfc3339_ms;
use xcron_types::json::{Invalid, must_be};
use xcron_types::language::Language;
use xcron_types::limits::NOTE_CHARS_MAX;
use xcron_types::problem::Code;

/// The advice in the error for a write that may or may not have been applied, if repeating that write is not safe by
/// itself.
pub(super) const RETRY_NEEDS_KEY: &str = "Retrying may apply it twice, unless the request had an Idempotency-Key";

/// The wording of a write's errors. `done` completes "the task was not …".
pub(super) fn error_wording(done: &'static str) -> ErrorWording {
    error_wording_with_advice(done, "It is safe to retry the request".to_owned())
}

/// Like [`error_wording`], but uses `if_unknown` as the advice when the write may or may not have been applied.
pub(super) fn error_wording_with_advice(done: &'static str, if_unknown: String) -> ErrorWording {
    ErrorWording {
        done,
        id: "id",
        instant: "schedule.at",
        format_instant: rfc3339_ms,
        if_unknown,
    }
}

/// Returns the idempotency key to store, or `None` if the client sent none. It is a hash of the whole request, so a
/// different request with the same `Idempotency-Key` counts as a new one.
///
/// `name` identifies the kind of write, such as `PATCH`. Callers must never change their names, because a retry may
/// reach a node of another release, which has to compute the same key.
pub(super) fn bind_key_to_request(key: Option<u128>, name: &str, condition: Condition, body: &[u8]) -> Option<u128> {
    let mut digest = Sha256::new();
    digest.update(key?.to_be_bytes());
    digest.update(format!("{name} {condition:?} "));
    digest.update(body);
    Some(key_of(&digest.finalize()))
}

/// Derives a task id from the idempotency key of a create that gives no id, so that a retry finds the same task.
pub(super) fn id_from_key(key: u128, namespace: &Namespace) -> TaskId {
    let id = TaskId::parse(&format!("{key:032x}")).expect("32 hexadecimal digits");
    id.within(namespace)
}

/// Rewords an "id taken" error as a reuse of the `Idempotency-Key`. Use this when the task's id comes from
/// [`id_from_key`]: the client did not choose that id, so an error about it would be confusing.
pub(super) fn reword_if_id_taken(mut error: ApiError) -> ApiError {
    if error.code == Code::IdTaken {
        let cause = "this Idempotency-Key has already created a task, which has another definition or was deleted since: use a \
                         new key for a new task";
        cause.clone_into(&mut error.message);
    }
    error
}

/// Returns notes about the options in a task's definition that will have no effect.
pub(super) fn notes_on_ineffective_options(
    api: &ApiState,
    id: &TaskId,
    task: &Definition,
    language: Language,
) -> Vec<String> {
    explain::without_effect(task, |flow| may_have_limits(api, id, flow), language)
}

/// Whether rate limits may apply to `flow`, a named queue of callbacks in the namespace of the task `id`. If not,
/// putting the task in that flow has no effect.
fn may_have_limits(api: &ApiState, id: &TaskId, flow: &str) -> bool {
    // The SDKs generate flow names such as `timers-HASH:HANDLER`. Such a flow inherits the limits for the callback's
    // host, so it may have limits even without settings of its own.
    let is_generated_by_sdk = timers_flow_of(flow).is_some();
    if is_generated_by_sdk {
        return true;
    }

    // Until this node has loaded the cluster's settings, it cannot rule limits out.
    let Some(cluster_settings) = api.directory.known() else {
        return true;
    };
    // A task id's namespace is already validated, so the default is never used.
    let namespace = Namespace::parse(id.namespace()).unwrap_or_default();
    let key = flow_key(&namespace, flow);
    cluster_settings.flows.contains_key(&key) || cluster_settings.pattern_of(&key).is_some()
}

/// Returns notes about likely mistakes in a write: a schedule that is often misunderstood, or options without effect.
pub(super) fn write_notes(api: &ApiState, id: &TaskId, intent: &Intent) -> Vec<String> {
    match intent {
        Intent::Create(task) | Intent::Put(task, _) | Intent::Arm(task, ..) => {
            let mut notes = explain::notes(&task.schedule, &task.bounds, Language::English);
            notes.extend(notes_on_ineffective_options(api, id, task, Language::English));
            notes
        }
        _ => Vec::new(),
    }
}

/// Returns notes about likely mistakes in the schedule that `patch` sets, if any. That schedule depends on the `old`
/// definition, whose fixed delay it may keep.
pub(super) fn patched_schedule_notes(old: &Definition, patch: &str, now_ms: u64) -> Vec<String> {
    match form::read::patched(old, patch, now_ms) {
        Ok((new, has_schedule)) if has_schedule => explain::notes(&new.schedule, &new.bounds, Language::English),
        _ => Vec::new(),
    }
}

/// Warns, after an edit, if a run will not be retried for over a minute although its task has persistent retries.
///
/// Persistent retries normally resend a failing run as soon as its receiver works again. But if a run failed at 9:00
/// and the task got that policy at 9:05, the run still waits for the retry that was scheduled at 9:00.
pub(super) fn distant_retry_note(task: &Task, state: &TaskState, now_ms: u64) -> Option<String> {
    const MINUTE_MS: u64 = 60_000;
    if !RetryPlan::of(&task.definition, None).is_persistent() {
        return None;
    }

    // A retry time is fixed if the receiver's recovery would not bring it forward.
    let retry_ms = latest_fixed_retry_ms(state)?;
    if retry_ms <= now_ms + MINUTE_MS {
        return None;
    }

    // The edit does not send the run itself, because the receiver may have asked for the delay.
    let no_flags = "";
    Some(format!(
        "A waiting run keeps its next attempt at {}, even if the receiver works before then. To send it now, use `{}`.",
        rfc3339_ms(retry_ms),
        command(task.id.namespace(), "task retry", task.id.id(), no_flags)
    ))
}

/// Returns the latest time at which one of the task's runs is scheduled to be retried. Ignores parked runs, which are
/// retried earlier if their receiver recovers.
fn latest_fixed_retry_ms(state: &TaskState) -> Option<u64> {
    let is_parked = |run: &LiveFire| state.tracking.parked.iter().any(|parked| parked.fire == run.fire);
    let runs_with_fixed_retry = state.retrying().filter(|run| !is_parked(run));
    let retry_times_ms = runs_with_fixed_retry.map(LiveFire::at_ms);
    retry_times_ms.max()
}

/// Parses a task id within a namespace. `name` is the field or parameter to mention in the error.
pub(super) fn task_id(name: &str, id: &str, namespace: &Namespace) -> Result<TaskId, ApiError> {
    let id = TaskId::parse(id).map_err(|error| ApiError::malformed(format!("`{name}` {error}")))?;
    Ok(id.within(namespace))
}

/// The path of a resource, with its namespace unless that is `default`.
pub(super) fn location(collection: &str, id: &str, namespace: &str) -> String {
    match namespace {
        xcron_types::id::DEFAULT => ["/v1/", collection, "/", id].concat(),
        _ => ["/v1/", collection, "/", id, "?namespace=", namespace].concat(),
    }
}

/// Checks that a user's note is neither blank nor too long. `what` tells the user, in the error, what the note should
/// explain.
pub(super) fn check_note(note: &str, what: &str) -> Result<(), Invalid> {
    if note.trim().is_empty() || note.chars().count() > NOTE_CHARS_MAX {
        return Err(must_be(
            "note",
            format_args!("1 to {NOTE_CHARS_MAX} characters that say {what}"),
        ));
    }
    Ok(())
}
