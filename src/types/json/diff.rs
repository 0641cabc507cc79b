//! Finds the differences between two JSON values, ignoring whitespace and the order of object members.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::value::RawValue;

use crate::json::merge::canonical;
use crate::json::{JsonMembers, RawJson};
use crate::v1::FieldChange;

/// Returns the fields that differ between `old` and `new`, sorted by path. Objects are compared member by member, and
/// other values as a whole.
pub fn changes(old: &impl Serialize, new: &impl Serialize) -> serde_json::Result<Vec<FieldChange>> {
    let old = serde_json::value::to_raw_value(old)?;
    let new = serde_json::value::to_raw_value(new)?;

    let mut changes = Vec::new();
    compare("", Some(&old), Some(&new), &mut changes);
    Ok(changes)
}

/// Appends the differences between the `old` and `new` values of the field at `path`. `None` is an absent field.
fn compare(path: &str, old: Option<&RawValue>, new: Option<&RawValue>, changes: &mut Vec<FieldChange>) {
    // Compare objects member by member. If neither has a member, compare them as plain values below, so that adding or
    // removing an empty object is still reported.
    if let Some(old) = as_object_or_empty_if_absent(old)
        && let Some(new) = as_object_or_empty_if_absent(new)
        && (has_members(&old) || has_members(&new))
    {
        compare_members(path, &old, &new, changes);
        return;
    }

    let old_json = old.map(|value| canonical(value.get()));
    let new_json = new.map(|value| canonical(value.get()));
    if old_json != new_json {
        changes.push(FieldChange {
            field: path.to_owned(),
            from: old.map(RawJson::from),
            to: new.map(RawJson::from),
        });
    }
}

/// Appends the differences between the members of the `old` and `new` objects at `path`, sorted by name.
fn compare_members(path: &str, old: &JsonMembers<'_>, new: &JsonMembers<'_>, changes: &mut Vec<FieldChange>) {
    let (JsonMembers(old_members), JsonMembers(new_members)) = (old, new);
    let all_members = old_members.iter().chain(new_members);
    let names: BTreeSet<&str> = all_members.map(|(name, _)| &**name).collect();

    for name in names {
        let member_path = if path.is_empty() {
            name.to_owned()
        } else {
            format!("{path}.{name}")
        };
        // JSON allows a name to repeat, in which case its last value counts.
        compare(&member_path, last_member(old, name), last_member(new, name), changes);
    }
}

fn has_members(JsonMembers(members): &JsonMembers<'_>) -> bool {
    !members.is_empty()
}

/// The members of `value`, if it is an object. An absent value counts as an empty object.
fn as_object_or_empty_if_absent(value: Option<&RawValue>) -> Option<JsonMembers<'_>> {
    serde_json::from_str(value.map_or("{}", RawValue::get)).ok()
}

fn last_member<'j>(object: &JsonMembers<'j>, name: &str) -> Option<&'j RawValue> {
    let (_, value) = object.0.iter().rfind(|(other, _)| other == name)?;
    Some(*value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_changed_value_is_listed_with_its_path() {
        let json = |text: &str| text.parse::<RawJson>().expect("JSON");
        let old = json(r#"{"a": {"x": 1, "y": [1, {"p": 1, "q": 2}]}, "b": null, "c": 1}"#);
        let new = json(r#"{"c": {"z": 1}, "a": {"y": [1,{"q":2,"p":1}], "x": 2}, "d": {}}"#);
        let listed = serde_json::to_string(&changes(&old, &new).expect("JSON")).expect("JSON");
        let wanted = r#"[{"field":"a.x","from":1,"to":2},{"field":"b","from":null},{"field":"c","from":1,"to":{"z": 1}},{"field":"d","to":{}}]"#;
        assert_eq!(listed, wanted);
    }
}
