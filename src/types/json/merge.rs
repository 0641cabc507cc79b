//! Applies a JSON merge patch (RFC 7396), and compares JSON by its meaning. In a patched object, everything that the patch does
//! not name keeps the client's text: the order of members, spaces inside values, long numbers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::json::object::JsonMembers;

/// Applies `patch` to `target`. Both are JSON with bounded nesting. `null` removes a member.
pub fn merge(target: &str, patch: &str) -> String {
    let Ok(JsonMembers(changes)) = serde_json::from_str::<JsonMembers<'_>>(patch) else {
        return patch.to_owned();
    };
    let JsonMembers(old) = serde_json::from_str(target).unwrap_or_default();
    let old = old
        .into_iter()
        .map(|(name, value)| (name, Some(Cow::Borrowed(value.get()))));
    let mut merged: Vec<(Cow<'_, str>, Option<Cow<'_, str>>)> = old.collect();
    // A request has room for 30,000 members: a search through all for each would take seconds. Of a repeated name the first counts.
    let places = merged.iter().enumerate().rev();
    let mut places: BTreeMap<_, _> = places.map(|(at, (name, _))| (name.clone(), at)).collect();
    for (name, change) in changes {
        let at = *places.entry(name.clone()).or_insert(merged.len());
        if at == merged.len() {
            merged.push((name, None));
        }
        let old = merged[at].1.take().unwrap_or_default();
        merged[at].1 = (change.get() != "null").then(|| merge(&old, change.get()).into());
    }
    let merged: Vec<_> = merged
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect();
    let member = |(name, value): &(Cow<'_, str>, Cow<'_, str>)| {
        let name = serde_json::to_string(name).expect("a string encodes");
        format!("{name}:{value}")
    };
    format!("{{{}}}", merged.iter().map(member).collect::<Vec<_>>().join(","))
}

/// The same JSON with its members sorted and without spaces. Numbers keep their text. Two values mean the same if their
/// canonical texts are equal.
pub fn canonical(text: &str) -> String {
    if let Ok(JsonMembers(members)) = serde_json::from_str::<JsonMembers<'_>>(text) {
        let mut members: Vec<_> = members
            .iter()
            .map(|(name, value)| (name, canonical(value.get())))
            .collect();
        members.sort();
        let member = |(name, value): &(&Cow<'_, str>, String)| {
            let name = serde_json::to_string(name).expect("a string encodes");
            format!("{name}:{value}")
        };
        return format!("{{{}}}", members.iter().map(member).collect::<Vec<_>>().join(","));
    }
    if let Ok(values) = serde_json::from_str::<Vec<&RawValue>>(text) {
        let values: Vec<_> = values.iter().map(|value| canonical(value.get())).collect();
        return format!("[{}]", values.join(","));
    }
    match serde_json::from_str::<String>(text) {
        Ok(string) => serde_json::to_string(&string).expect("a string encodes"),
        Err(_) => text.trim().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_examples_of_rfc_7396() {
        for (target, patch, merged) in [
            (r#"{"a":"b"}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"b":"c"}"#, r#"{"a":"b","b":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"a":null}"#, "{}"),
            (r#"{"a":"b","b":"c"}"#, r#"{"a":null}"#, r#"{"b":"c"}"#),
            (r#"{"a":["b"]}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (
                r#"{"a":{"b":"c"}}"#,
                r#"{"a":{"b":"d","c":null}}"#,
                r#"{"a":{"b":"d"}}"#,
            ),
            (r#"{"a":[{"b":"c"}]}"#, r#"{"a":[1]}"#, r#"{"a":[1]}"#),
            (r#"{"e":null}"#, r#"{"a":1}"#, r#"{"e":null,"a":1}"#),
            ("[1,2]", r#"{"a":"b","c":null}"#, r#"{"a":"b"}"#),
            ("{}", r#"{"a":{"bb":{"ccc":null}}}"#, r#"{"a":{"bb":{}}}"#),
        ] {
            assert_eq!(merge(target, patch), merged, "{target} {patch}");
        }
    }

    #[test]
    fn unchanged_members_keep_their_text() {
        let target = r#"{"z":12345678901234567890.10, "a\u00e9": { "x" : 1.0 }}"#;
        assert_eq!(
            merge(target, r#"{"n":{"m":null}}"#),
            r#"{"z":12345678901234567890.10,"aé":{ "x" : 1.0 },"n":{}}"#
        );
    }

    #[test]
    fn order_and_spaces_do_not_matter() {
        let one = r#"{"b": [1.0, {"y":null,"x":"\u00e9"}], "a":12345678901234567890}"#;
        let other = r#"{"a":12345678901234567890,"b":[1.0,{"x":"é", "y":null}]}"#;
        assert_eq!(canonical(one), canonical(other));
        for different in [
            r#"{"a":1}"#,
            r#"{"a":1.0}"#,
            r#"{"a":"1"}"#,
            r#"{"a":[1]}"#,
            "{}",
            "[]",
            "null",
        ] {
            assert_ne!(canonical(one), canonical(different));
            assert_eq!(canonical(different), different);
        }
    }
}
