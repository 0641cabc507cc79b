//! Keeps the stored fields that a client may not know, when it replaces a task's whole definition.
//!
//! Such a client drops a field when it reads the task, and so omits it when it writes the task back. A field of
//! [`LATER_FIELDS`] therefore keeps its stored value if the body omits it, unless the client is known to have the field,
//! or the body contradicts it. `null` always removes a field.

use crate::form::error::DefinitionError;
use crate::form::json::value_at;
use crate::form::{fixed_delay, read, retry, show};
use crate::task::{Definition, Delivery, Misfire, Overlap, Schedule};
use crate::template::uses_last_success;
use xcron_types::json::merge::merge;
use xcron_types::json::{Invalid, malformed};
use xcron_types::v1::LATER_FIELDS;

/// Whether a body may be an edited response. Every response has `delivery`, which few people write themselves.
pub fn is_written_back(body: &str) -> bool {
    value_at(body, "delivery").is_some()
}

/// Lists the fields that keep their stored values although `body`, which replaces a task, omits them.
///
/// An old client that reads a task and writes it back drops the fields that later releases added ([`LATER_FIELDS`]).
/// Such a field is kept, unless the client knows it, or it contradicts the rest of `body`. `parsed_body` is the result
/// of parsing `body` without any stored values.
pub fn fields_to_keep(
    body: &str,
    parsed_body: &Result<Definition, DefinitionError>,
    client_knows: impl Fn(&str) -> bool,
) -> Vec<&'static str> {
    let allows_period = match parsed_body {
        Ok(definition) => !excludes_period(definition),
        // The body uses something that requires `period`, so keeping the stored one may make it valid.
        Err(DefinitionError::MissingPeriod(_)) => true,
        // No stored field can make this body valid.
        Err(DefinitionError::Other(_)) => return Vec::new(),
    };

    let mut fields = Vec::new();
    for &path in LATER_FIELDS.iter().filter(|path| !client_knows(path)) {
        let is_still_wanted = match path {
            "period" => allows_period,
            // `needs` requires `period`, which comes before it in `LATER_FIELDS`.
            "needs" => fields.contains(&"period"),
            _ => may_still_want(path, body, parsed_body.as_ref().ok()),
        };
        if is_still_wanted && is_omitted(body, path) {
            fields.push(path);
        }
    }
    fields
}

/// Whether the author of `body` may still want the stored field at `path`. `parsed` is the body, if it is valid.
fn may_still_want(path: &str, body: &str, parsed: Option<&Definition>) -> bool {
    match path {
        // Persistent retries cannot be combined with a limit on attempts.
        "retry.persistent" => !retry::sets_max_attempts(body),
        "schedule.fixed_delay" => parsed.is_some_and(fixed_delay::is_possible_for),
        // Only an edited response keeps the field. A body written from scratch removes it, as in release 0.4.0, so
        // most writes of one-shots need not read the stored task.
        _ => is_written_back(body),
    }
}

/// Whether the body lacks a field, but has the object that would hold it.
fn is_omitted(body: &str, path: &str) -> bool {
    let has_parent = match path.rsplit_once('.') {
        Some((parent, _)) => value_at(body, parent).is_some_and(|value| value.starts_with('{')),
        None => true,
    };
    has_parent && value_at(body, path).is_none()
}

/// Whether the definition has a field that cannot be combined with `period`. A request that replaces a task with such a
/// definition is taken to remove `period` on purpose.
pub fn excludes_period(definition: &Definition) -> bool {
    let callback = &definition.callback;
    !definition.schedule.is_periodic()
        || definition.schedule == Schedule::Manual
        || definition.misfire != Misfire::default()
        || definition.overlap != Overlap::QueueOne
        || definition.delivery == Delivery::AtMostOnce
        || callback.batch_max().is_some()
        || (callback.is_template() && uses_last_success(callback))
}

/// Parses the `body` of a request that replaces a task, keeping the `stored` values of `fields`, which an old client
/// has omitted because it does not know them (see [`fields_to_keep`]).
///
/// Returns the new definition and, if any value was kept, a note that tells the client so.
pub fn keeping(
    fields: &[&str],
    body: &str,
    stored: &Definition,
    namespace: &str,
    now_ms: u64,
) -> Result<(Definition, Option<String>), Invalid> {
    let stored_json = to_api_json(stored)?;

    let mut merged = body.to_owned();
    let mut kept = Vec::new();
    for &path in fields {
        if let Some(value) = value_at(&stored_json, path) {
            merged = merge(&merged, &patch_that_sets(path, value));
            kept.push(path);
        }
    }

    let parsed = read::whole(merged.as_bytes(), namespace, now_ms);
    if kept.is_empty() {
        return Ok((parsed?, None));
    }

    match parsed {
        Ok(definition) => Ok((definition, Some(kept_fields_note(&kept)))),
        Err(mut invalid) => {
            // A kept field may be the cause of the error, so tell the client about it.
            invalid.message = format!("{}. {}", invalid.message, kept_fields_note(&kept));
            Err(invalid)
        }
    }
}

/// Builds a JSON merge patch that sets the field at a dotted `path`. For example, `retry.persistent` and `true` give
/// `{"retry":{"persistent":true}}`.
fn patch_that_sets(path: &str, value: &str) -> String {
    let mut patch = value.to_owned();
    for name in path.rsplit('.') {
        patch = format!(r#"{{"{name}":{patch}}}"#);
    }
    patch
}

/// The definition in the API's JSON format. Secret headers are hidden, and URLs are left as they are.
fn to_api_json(stored: &Definition) -> Result<String, Invalid> {
    show::public_spec(stored, |url| url.into())
        .and_then(|spec| serde_json::to_string(&spec))
        .map_err(|error| malformed(format!("the stored body is corrupt: {error}")))
}

fn kept_fields_note(kept: &[&str]) -> String {
    let fields = kept.join("` and `");
    // Removing `period` also removes `needs`.
    let nulls: Vec<&str> = kept.iter().copied().filter(|field| *field != "needs").collect();
    let nulls = nulls.join("` and `");
    format!("The task keeps its `{fields}`, which the request omits. To remove `{fields}`, set `{nulls}` to null.")
}

/// Like [`keeping`], for the fields `period` and `needs`. `needs` is kept only if `body` omits it. The caller must have
/// checked that `stored` has `period`, and that `body` omits it.
///
/// Exists for programs written against release 0.4.0.
pub fn keeping_period(
    body: &[u8],
    stored: &Definition,
    namespace: &str,
    now_ms: u64,
) -> Result<(Definition, String), Invalid> {
    const BYTE_ORDER_MARK: char = '\u{feff}';

    // Refuse anything but a JSON object.
    xcron_types::json::JsonMembers::parse(body)?;
    let body = String::from_utf8_lossy(body);
    let body = body.trim_start_matches(BYTE_ORDER_MARK);

    let fields: &[&str] = if is_omitted(body, "needs") {
        &["period", "needs"]
    } else {
        &["period"]
    };
    let (definition, note) = keeping(fields, body, stored, namespace, now_ms)?;

    // There is no note only if the caller was wrong and `stored` has no `period`. Release 0.4.0 returns one even then.
    let note = note.unwrap_or_else(|| kept_fields_note(&["period"]));
    Ok((definition, note))
}
