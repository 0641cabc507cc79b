//! Finds the differences between two JSON values, ignoring whitespace and the order of object members.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::json::merge::canonical;
use crate::json::{JsonMembers, RawJson};
use crate::v1::{self, same_schema};

/// A type of earlier releases. [`v1::FieldChange`] is its successor, and describes the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldChange {
    pub field: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<RawJson>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<RawJson>,
}

/// Returns the fields that differ between `old` and `new`, sorted by path. Objects are compared member by member, and
/// other values as a whole.
pub fn changes(old: &impl Serialize, new: &impl Serialize) -> serde_json::Result<Vec<FieldChange>> {
    let (old, new) = (
        serde_json::value::to_raw_value(old)?,
        serde_json::value::to_raw_value(new)?,
    );
    let mut found = Vec::new();
    compare("", [Some(&old), Some(&new)], &mut found);
    Ok(found)
}

fn compare(path: &str, values: [Option<&RawValue>; 2], found: &mut Vec<FieldChange>) {
    let members = values.map(|value| serde_json::from_str::<JsonMembers<'_>>(value.map_or("{}", RawValue::get)).ok());
    let names: BTreeSet<&str> = members
        .iter()
        .flatten()
        .flat_map(|object| &object.0)
        .map(|(name, _)| &**name)
        .collect();
    if let [Some(old), Some(new)] = &members
        && !names.is_empty()
    {
        for name in names {
            let member = |object: &JsonMembers<'_>| object.0.iter().rposition(|(other, _)| other == name);
            let values = [old, new].map(|object| member(object).map(|at| object.0[at].1));
            compare(
                &if path.is_empty() {
                    name.to_owned()
                } else {
                    format!("{path}.{name}")
                },
                values,
                found,
            );
        }
    } else if values[0].map(|value| canonical(value.get())) != values[1].map(|value| canonical(value.get())) {
        let [from, to] = values.map(|value| value.map(RawJson::from));
        found.push(FieldChange {
            field: path.to_owned(),
            from,
            to,
        });
    }
}

same_schema! {
    FieldChange => v1::FieldChange,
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
