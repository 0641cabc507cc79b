//! Checks the body that a client gives to one run. A body that the receiver would ignore is refused, because the run would
//! then do all of the task's work.

use crate::form::defaults::has_literal_placeholders;
use crate::task::{BodyForm, Callback, Definition};
use crate::template::known_placeholders;
use xcron_types::json::merge::{canonical, merge};
use xcron_types::json::{Fault, Invalid, JsonMembers, Patch, RawJson, malformed};
use xcron_types::limits::RUN_BODY_BYTES_MAX;

/// The field in which a body names its job for `xcron worker`.
const JOB: &str = "job";

/// The JSON text of a request's `body`. `None` if the request has none.
pub fn given(body: &Patch<RawJson>) -> Result<Option<&str>, Invalid> {
    match body {
        Patch::Keep => Ok(None),
        Patch::Reset => Err(malformed(
            "`body` must not be null: omit it to send the task's own body",
        )),
        Patch::Set(json) if json.as_str().len() > RUN_BODY_BYTES_MAX => {
            let message = format!("`body` must have at most {RUN_BODY_BYTES_MAX} bytes");
            Err(Invalid::new(Fault::TooLarge, message))
        }
        Patch::Set(json) => Ok(Some(json.as_str())),
    }
}

/// Returns the body that a run of `task` sends if its client has given `json`.
pub(crate) fn for_task(task: &Definition, json: &str) -> Result<String, Invalid> {
    let callback = &task.callback;
    if !callback.method.has_body() {
        return Err(malformed("`body` cannot be sent, because the task's method has none"));
    }
    if callback.form != BodyForm::Json {
        return Err(malformed(
            "`body` is JSON, but the task sends `body_text` or `body_base64`",
        ));
    }
    refuse_placeholders(task, json)?;

    match serde_json::from_slice::<JsonMembers<'_>>(&callback.body) {
        Ok(stored) if callback.completion().is_some() && stored.get(JOB).is_some() => for_worker(&stored, json),
        _ => Ok(json.to_owned()),
    }
}

fn refuse_placeholders(task: &Definition, json: &str) -> Result<(), Invalid> {
    let only_body = Callback {
        body: json.into(),
        ..Callback::default()
    };
    if let Some(placeholder) = known_placeholders(&only_body).first()
        && !has_literal_placeholders(task)
    {
        return Err(malformed(format!(
            "`body` is sent as it is, so write the value instead of the placeholder {placeholder}"
        )));
    }

    let without_body = Callback {
        body: Vec::new(),
        ..task.callback.clone()
    };
    if task.period.is_some()
        && known_placeholders(&without_body)
            .iter()
            .any(|text| text.contains("period"))
    {
        return Err(malformed(
            "`body` starts a run without a period, but the task's URL or headers name one: move that placeholder into the \
             task's body",
        ));
    }
    Ok(())
}

/// A worker requires each parameter of a job, so the task's `stored` body has them all. A run may only change their
/// values, and may omit the job's name.
fn for_worker(stored: &JsonMembers<'_>, json: &str) -> Result<String, Invalid> {
    const ADVICE: &str = "declare the field under `parameters` in the worker's file, and add it to the task's body";
    let job = stored.get(JOB).map_or("", |name| name.get());
    let parameters: Vec<&str> = field_names(stored).filter(|name| *name != JOB).collect();
    if parameters.is_empty() {
        return Err(malformed(format!(
            "`body` would be ignored, because the worker's job {job} takes no parameters: {ADVICE}"
        )));
    }

    let listed = parameters.join(", ");
    let Ok(given) = serde_json::from_str::<JsonMembers<'_>>(json) else {
        return Err(malformed(format!(
            "`body` must be an object with the parameters of the job {job}: {listed}"
        )));
    };
    if let Some(unknown) = field_names(&given).find(|name| stored.get(name).is_none()) {
        return Err(malformed(format!(
            "`body` has {unknown:?}, but the worker's job {job} takes only {listed}: {ADVICE}"
        )));
    }
    if let Some(missing) = parameters.iter().find(|name| given.get(name).is_none()) {
        return Err(malformed(format!(
            "`body` lacks {missing:?}: the worker's job {job} takes {listed}"
        )));
    }

    let mut fields = given.0.iter();
    if fields.any(|(name, value)| name == JOB && canonical(value.get()) != canonical(job)) {
        return Err(malformed(format!(
            "`body` names another job than the task's, which is {job}"
        )));
    }
    match given.get(JOB) {
        Some(_) => Ok(json.to_owned()),
        None => Ok(merge(json, &format!(r#"{{"{JOB}":{job}}}"#))),
    }
}

fn field_names<'m>(object: &'m JsonMembers<'_>) -> impl Iterator<Item = &'m str> {
    object.0.iter().map(|(name, _)| &**name)
}
