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

/// Lists the fields that keep their stored values when a request replaces a task, because an older client may have
/// omitted them only for not knowing them.
///
/// `given` is the result of parsing `body` alone. `client_knows` tells whether the client has a field, in which case
/// omitting it is deliberate.
pub fn fields_to_keep(
    body: &str,
    given: &Result<Definition, DefinitionError>,
    client_knows: impl Fn(&str) -> bool,
) -> Vec<&'static str> {
    let allows_period = match given {
        Ok(definition) => !excludes_period(definition),
        // An error about a missing `period`, caused by `needs` or a placeholder, may go away with the stored one.
        Err(DefinitionError::MissingPeriod(_)) => true,
        Err(DefinitionError::Other(_)) => return Vec::new(),
    };

    let mut fields = Vec::new();
    for &path in LATER_FIELDS.iter().filter(|path| !client_knows(path)) {
        let may_be_unintended = match path {
            "period" => allows_period,
            "needs" => fields.contains(&"period"),
            "retry.persistent" => !retry::counts_attempts(body),
            "schedule.fixed_delay" => given.as_ref().is_ok_and(fixed_delay::may_be_dropped),
            // A body that was written from scratch removes the field, as in release 0.4.0. This also spares most
            // writes of timers a read.
            _ => is_written_back(body),
        };
        if may_be_unintended && is_omitted(body, path) {
            fields.push(path);
        }
    }
    fields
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

/// Parses the definition in `body`, after copying into it the `fields` that the `stored` definition has. If any were
/// copied, also returns a note that tells the client so.
pub fn keeping(
    fields: &[&str],
    body: &str,
    stored: &Definition,
    namespace: &str,
    now_ms: u64,
) -> Result<(Definition, Option<String>), Invalid> {
    let stored_json = show::public_spec(stored, |url| url.into())
        .and_then(|spec| serde_json::to_string(&spec))
        .map_err(|error| malformed(format!("the stored body is corrupt: {error}")))?;

    let mut merged = body.to_owned();
    let mut kept = Vec::new();
    for &path in fields {
        if let Some(value) = value_at(&stored_json, path) {
            // Nest the value under its path: `retry.persistent` gives `{"retry":{"persistent":value}}`.
            let patch = path
                .rsplit('.')
                .fold(value.to_owned(), |inner, name| format!(r#"{{"{name}":{inner}}}"#));
            merged = merge(&merged, &patch);
            kept.push(path);
        }
    }

    let result = read::whole(merged.as_bytes(), namespace, now_ms);
    if kept.is_empty() {
        return Ok((result?, None));
    }

    match result {
        Ok(definition) => Ok((definition, Some(note(&kept)))),
        Err(mut invalid) => {
            invalid.message = format!("{}. {}", invalid.message, note(&kept));
            Err(invalid)
        }
    }
}

fn note(kept: &[&str]) -> String {
    let fields = kept.join("` and `");
    // Removing `period` also removes `needs`.
    let nulls: Vec<&str> = kept.iter().copied().filter(|field| *field != "needs").collect();
    let nulls = nulls.join("` and `");
    format!("The task keeps its `{fields}`, which the request omits. To remove `{fields}`, set `{nulls}` to null.")
}

/// Like [`keeping`], for `period` and `needs` only. A public function of release 0.4.0.
#[doc(hidden)]
pub fn keeping_period(
    body: &[u8],
    stored: &Definition,
    namespace: &str,
    now_ms: u64,
) -> Result<(Definition, String), Invalid> {
    xcron_types::json::JsonMembers::parse(body)?;
    let body = String::from_utf8_lossy(body);
    let body = body.trim_start_matches('\u{feff}');

    let fields: &[&str] = if is_omitted(body, "needs") {
        &["period", "needs"]
    } else {
        &["period"]
    };
    let (definition, kept) = keeping(fields, body, stored, namespace, now_ms)?;
    Ok((definition, kept.unwrap_or_else(|| note(&["period"]))))
}
