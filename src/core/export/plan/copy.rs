//! Keeps the body and the due times of an exported task that leaves out `template` or `anchor`.

use crate::form::defaults::Defaults;
use crate::form::json::value_at;
use crate::form::merge::merge;
use crate::form::read;
use xcron_types::id::Namespace;

/// Marks an exported `definition` as the copy of a stored task, if a node would otherwise give it the [`Defaults`] of a
/// new one.
pub(super) fn without_new_defaults(definition: String, now_ms: u64) -> String {
    // Most tasks have none of these, and need not be parsed.
    let may_have_defaults = ["{{", r#""anchor""#, r#""start_at""#]
        .iter()
        .any(|text| definition.contains(text));

    if may_have_defaults && defaults_of(&definition, now_ms).is_some() {
        merge(&definition, r#"{"progress":{}}"#)
    } else {
        definition
    }
}

fn defaults_of(json: &str, now_ms: u64) -> Option<Defaults> {
    let namespace = match value_at(json, "namespace") {
        Some(name) => Namespace::parse(name.trim_matches('"')).ok()?,
        None => Namespace::default(),
    };

    let (_, definition) = read::new_task(json.as_bytes(), &namespace, now_ms).ok()?;
    Defaults::of(&definition, json.as_bytes(), now_ms)
}
