//! Keeps the stored fields that a client may not know, when it replaces a task's whole definition.
//!
//! Such a client drops a field when it reads the task, and so omits it when it writes the task back. A field of
//! [`LATER_FIELDS`] therefore keeps its stored value if the body omits it, unless the client is known to have the field,
//! or the body contradicts it. `null` always removes a field.

use crate::form::error::DefinitionError;
use crate::form::json::{is_written_back, value_at};
use crate::form::{fixed_delay, read, retry, show};
use crate::task::{Definition, Delivery, MisfirePolicy, Overlap, Schedule};
use crate::template::uses_last_success;
use xcron_types::json::merge::merge;
use xcron_types::json::{Invalid, malformed};
use xcron_types::v1::LATER_FIELDS;

/// The revision in `body`, if that is certainly an edited response about the task `id`. Only a node sets that field.
pub fn revision_of_response(id: &str, body: &str) -> Option<u32> {
    // The search spares a fresh definition the parsing.
    if !body.contains(r#""revision""#) || value_at(body, "id").is_some_and(|read_id| read_id.trim_matches('"') != id) {
        return None;
    }
    // No task has the revision 0.
    Some(value_at(body, "revision")?.parse().unwrap_or(0))
}

/// Lists the fields whose stored values must survive a request that replaces a task with `body`.
///
/// For example, a client reads a task, and writes it back without `period` because it does not know that field.
/// The task then keeps its `period`. This can happen to any of the [`LATER_FIELDS`].
///
/// `parsed_body` is the result of parsing `body` by itself.
pub fn fields_to_keep(
    body: &str,
    parsed_body: &Result<Definition, DefinitionError>,
    client_knows: impl Fn(&str) -> bool,
) -> Vec<&'static str> {
    let definition = match parsed_body {
        Ok(definition) => Some(definition),
        // The body uses something that requires `period`, so keeping the stored one may make it valid.
        Err(DefinitionError::MissingPeriod(_)) => None,
        // No stored field can make this body valid.
        Err(DefinitionError::Other(_)) => return Vec::new(),
    };

    // A stored value is kept only if it fits the new definition and the fields kept so far. For example, `needs` is
    // valid only together with `period`.
    let mut kept = Vec::new();
    for &field in LATER_FIELDS {
        if !client_knows(field) && body_allows_keeping(field, body, definition, &kept) && is_omitted(body, field) {
            kept.push(field);
        }
    }
    kept
}

/// Whether the stored value of `field` can be combined with the rest of `body`.
///
/// `definition` is the parsed body, or `None` if the body is invalid without a `period`. `kept` lists the fields that
/// are kept so far.
fn body_allows_keeping(field: &str, body: &str, definition: Option<&Definition>, kept: &[&str]) -> bool {
    match field {
        "period" => definition.is_none_or(|definition| !excludes_period(definition)),
        // `needs` requires `period`, which is decided first.
        "needs" => kept.contains(&"period"),
        // Persistent retries cannot be combined with a limit on attempts.
        "retry.persistent" => !retry::sets_max_attempts(body),
        "schedule.fixed_delay" => definition.is_some_and(fixed_delay::is_possible_for),
        // Only an edited response keeps the field. A body written from scratch removes it, so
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
pub(crate) fn excludes_period(definition: &Definition) -> bool {
    let callback = &definition.callback;
    !definition.schedule.is_periodic()
        || definition.schedule == Schedule::Manual
        || definition.misfire.policy == MisfirePolicy::Skip
        || definition.misfire.grace_ms.is_some()
        || definition.overlap != Overlap::QueueOne
        || definition.delivery == Delivery::AtMostOnce
        || callback.batch_max().is_some()
        || (callback.is_template() && uses_last_success(callback))
}

/// Parses the `body` of a request that replaces a task, after filling in `fields` from the task's `stored` definition.
/// Those are the fields that a client has omitted because it does not know them (see [`fields_to_keep`]).
///
/// Returns the new definition and, if any stored value was kept, a note that tells the client so.
pub fn keeping(
    fields: &[&str],
    body: &str,
    stored: &Definition,
    namespace: &str,
    now_ms: u64,
) -> Result<(Definition, Option<String>), Invalid> {
    let CompletedBody { json, note } = fill_in_stored_fields(body, fields, stored)?;

    let parsed_definition = read::whole(json.as_bytes(), namespace, now_ms);
    match parsed_definition {
        Ok(definition) => Ok((definition, note)),
        Err(mut invalid) => {
            // A kept field may be the cause of the error, so tell the client about it.
            if let Some(note) = note {
                invalid.message = format!("{}. {note}", invalid.message);
            }
            Err(invalid)
        }
    }
}

/// A request's body with stored fields filled in.
struct CompletedBody {
    json: String,
    /// Tells the client which fields were filled in. `None` if there are none.
    note: Option<String>,
}

/// Copies `fields` from the `stored` definition into the JSON `body`. Skips the fields that `stored` does not have.
fn fill_in_stored_fields(body: &str, fields: &[&str], stored: &Definition) -> Result<CompletedBody, Invalid> {
    let stored_json = to_api_json(stored)?;

    let mut json = body.to_owned();
    let mut copied = Vec::new();
    for &field in fields {
        if let Some(value) = value_at(&stored_json, field) {
            json = merge(&json, &patch_that_sets(field, value));
            copied.push(field);
        }
    }

    let note = if copied.is_empty() {
        None
    } else {
        Some(kept_fields_note(&copied))
    };
    Ok(CompletedBody { json, note })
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
