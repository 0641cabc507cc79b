//! Validates the request fields `paused` and `progress`, which set the initial state of a new task.

use crate::form::url;
use crate::target::bare_target;
use crate::task::{Definition, InitialState};
use xcron_types::json::{Invalid, RawJson, Timestamp, is_default, must_be, parse};
use xcron_types::limits::{FORMER_ORIGINS_MAX, NOTE_CHARS_MAX};
use xcron_types::v1::{PauseRequest, Progress};

#[derive(serde::Deserialize)]
struct Paused {
    paused: PauseRequest,
}

/// Converts the request fields `paused` and `progress` to a new task's initial state. `progress` carries over the
/// history of an exported task. Returns `None` if the task starts unpaused and without progress.
pub(super) fn read(paused: Option<&RawJson>, progress: Option<Progress>) -> Result<Option<Box<InitialState>>, Invalid> {
    let pause_request = parse_paused(paused)?;
    if pause_request.is_none() && progress.is_none() {
        return Ok(None);
    }

    let Progress {
        created_at,
        runs,
        last_success,
        ..
    } = progress.unwrap_or_default();
    Ok(Some(Box::new(InitialState {
        pause: pause_request.map(|request| pause(request, "paused.note")).transpose()?,
        created_ms: created_at.map(Timestamp::as_millis),
        runs: runs.unwrap_or(0),
        last_success_ms: last_success.map(Timestamp::as_millis),
    })))
}

/// Takes `moved_from` out of `progress`, because it is stored with the callback.
pub(super) fn take_moved_from(progress: &mut Option<Progress>) -> Result<Vec<String>, Invalid> {
    let Some(given) = progress.as_mut().filter(|given| !given.moved_from.is_empty()) else {
        return Ok(Vec::new());
    };
    let origins = std::mem::take(&mut given.moved_from);
    progress.take_if(|rest| is_default(rest));

    let is_origin = |text: &String| url::check(text).is_ok() && bare_target(text).as_ref() == Some(text);
    if origins.len() > FORMER_ORIGINS_MAX || !origins.iter().all(is_origin) {
        let expected = format!("at most {FORMER_ORIGINS_MAX} origins, such as https://old.example");
        return Err(must_be("progress.moved_from", expected));
    }
    Ok(origins)
}

/// Parses the field `paused`, which is a boolean, or an object with the pause's details. `None` means not paused.
fn parse_paused(paused: Option<&RawJson>) -> Result<Option<PauseRequest>, Invalid> {
    match paused.map(RawJson::as_str) {
        None | Some("false") => Ok(None),
        Some("true") => Ok(Some(PauseRequest::default())),
        Some(object) => {
            // Wrap the object in its field again, so that an error names `paused.until` rather than `until`.
            let wrapped = format!(r#"{{"paused":{object}}}"#);
            Ok(Some(parse::<Paused>(wrapped.as_bytes())?.paused))
        }
    }
}

/// Validates a pause request, and returns its optional end time and its note. `note_field` is the field name for
/// errors.
pub fn pause(
    PauseRequest { until, note, .. }: PauseRequest,
    note_field: &str,
) -> Result<(Option<u64>, String), Invalid> {
    let note = note.unwrap_or_default();
    if note.chars().count() > NOTE_CHARS_MAX {
        return Err(must_be(note_field, format_args!("at most {NOTE_CHARS_MAX} characters")));
    }
    Ok((until.map(Timestamp::as_millis), note))
}

pub(super) fn check(outset: &InitialState, definition: &Definition) -> Result<(), Invalid> {
    if (1..=outset.runs).contains(&definition.bounds.runs_max) {
        return Err(must_be("progress.runs", "less than `schedule.max_runs`"));
    }
    Ok(())
}
