//! Validates `callback.success_if`, `callback.completion` and `callback.batch`, and converts them between their API and
//! stored forms.

use serde_json::Value;

use crate::form::range::duration_within;
use crate::task::{BodyForm, Callback, Completion, Method, SuccessIf};
use xcron_types::json::{Duration, Invalid, RawJson, malformed, must_be};
use xcron_types::limits::{
    BATCHED_RUNS_MAX, JOB_INTERVAL_MS_MIN, JOB_TIMEOUT_MS_MAX, POINTER_BYTES_MAX, SUCCESS_VALUE_BYTES_MAX,
    SUCCESS_VALUES_MAX,
};
use xcron_types::v1 as api;

/// Validates `callback.success_if`, which judges an attempt by the JSON body of its response.
///
/// For example, with `{"pointer":"/code","in":[0]}` an attempt succeeds only if the response's `code` is 0.
pub(super) fn read_success_if(given: api::SuccessIf, method: Method) -> Result<SuccessIf, Invalid> {
    let api::SuccessIf { pointer, values, .. } = given;
    if method == Method::Head {
        return Err(malformed(
            "`callback.success_if` cannot be combined with the method HEAD, whose response has no body",
        ));
    }

    let pointer = pointer.filter(|pointer| is_pointer(pointer)).ok_or_else(|| {
        let expected = format!(
            r#"a JSON Pointer of at most {POINTER_BYTES_MAX} bytes, such as "/code" or "/data/0/ok"; write ~0 for ~ and ~1 for / in a name"#
        );
        must_be("callback.success_if.pointer", expected)
    })?;

    if !(1..=SUCCESS_VALUES_MAX).contains(&values.len()) {
        let expected = format!("an array of 1 to {SUCCESS_VALUES_MAX} values");
        return Err(must_be("callback.success_if.in", expected));
    }
    for (index, value) in values.iter().enumerate() {
        if !is_short_scalar(value.as_str()) {
            return Err(must_be(
                format_args!("callback.success_if.in[{index}]"),
                format_args!("a string, a number, a boolean or null, of at most {SUCCESS_VALUE_BYTES_MAX} bytes"),
            ));
        }
    }

    let values = values.into_iter().map(RawJson::into_string).collect();
    Ok(SuccessIf { pointer, values })
}

fn is_short_scalar(json: &str) -> bool {
    json.len() <= SUCCESS_VALUE_BYTES_MAX
        && serde_json::from_str::<Value>(json).is_ok_and(|value| !value.is_array() && !value.is_object())
}

fn is_pointer(text: &str) -> bool {
    let mut escapes = text.split('~').skip(1);
    text.len() <= POINTER_BYTES_MAX
        && (text.is_empty() || text.starts_with('/'))
        && escapes.all(|rest| rest.starts_with(['0', '1']))
}

pub(super) fn read_completion(given: &api::Completion) -> Result<Completion, Invalid> {
    let range_ms = JOB_INTERVAL_MS_MIN..=JOB_TIMEOUT_MS_MAX;
    let timeout_ms = duration_within("callback.completion.timeout", given.timeout, range_ms)?;
    let timeout_ms =
        timeout_ms.ok_or_else(|| malformed(r#"`callback.completion.timeout` is required, such as "2h""#))?;
    let range_ms = JOB_INTERVAL_MS_MIN..=timeout_ms;
    Ok(Completion {
        timeout_ms,
        heartbeat_ms: duration_within("callback.completion.heartbeat", given.heartbeat, range_ms)?,
        rerun: given.rerun.unwrap_or(false),
    })
}

pub(super) fn read_batch_max(given: &api::Batching) -> Result<u16, Invalid> {
    let max = given.max.map_or(Ok(BATCHED_RUNS_MAX), u16::try_from).ok();
    max.filter(|max| (1..=BATCHED_RUNS_MAX).contains(max))
        .ok_or_else(|| must_be("callback.batch.max", format_args!("from 1 to {BATCHED_RUNS_MAX}")))
}

/// Rejects `callback.batch` in combination with a setting that cannot work when several runs share one request.
pub(super) fn check_batch(callback: &Callback, delivery: Option<api::Delivery>) -> Result<(), Invalid> {
    if callback.batch_max().is_none() {
        return Ok(());
    }

    let conflict = if delivery == Some(api::Delivery::AtMostOnce) {
        "`delivery` \"at_most_once\": one lost response would fail every run in the request"
    } else if callback.completion().is_some() {
        "`callback.completion`: each long job needs a request of its own"
    } else if callback.success_if().is_some() {
        "`callback.success_if`: the receiver lists unsuccessful runs in `failed` instead"
    } else if !callback.method.has_body() {
        "a method without a body: use POST, PUT or PATCH"
    } else if callback.form != BodyForm::Json || callback.body.is_empty() {
        "a body that is not JSON: use `callback.body`"
    } else {
        return Ok(());
    };

    Err(malformed(format!(
        "`callback.batch` cannot be combined with {conflict}"
    )))
}

pub(super) fn show_success_if(stored: &SuccessIf) -> Result<api::SuccessIf, serde_json::Error> {
    let mut shown = api::SuccessIf::default();
    shown.pointer = Some(stored.pointer.clone());
    for value in &stored.values {
        shown.values.push(value.parse()?);
    }
    Ok(shown)
}

pub(super) fn show_completion(stored: Completion) -> api::Completion {
    let mut shown = api::Completion::default().with_timeout(Duration::from_millis(stored.timeout_ms));
    shown.heartbeat = stored.heartbeat_ms.map(Duration::from_millis);
    shown.rerun = stored.rerun.then_some(true);
    shown
}
