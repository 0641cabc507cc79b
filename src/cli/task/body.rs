//! Reads a callback's JSON body from a command-line argument, and builds and explains merge patches (RFC 7396) for it.

use std::fs::File;
use std::io::{self, Read};

use anyhow::{Context, bail};

use crate::exit::usage;
use xcron_types::json::{JsonMembers, RawJson};
use xcron_types::limits::BODY_BYTES_MAX;
use xcron_types::text_file;

/// Size limit for a body file. It leaves room for UTF-16 and surrounding whitespace; the server enforces the exact
/// limit.
const FILE_BYTES_MAX: usize = 4 * BODY_BYTES_MAX;

/// Reads JSON given inline, as `@FILE`, or as `@-` for standard input. No JSON starts with `@`, so the forms cannot be confused.
///
/// Whitespace around the value is dropped. Everything inside it is kept byte for byte.
pub(super) fn read(argument: &str) -> anyhow::Result<RawJson> {
    parse(argument).map_err(|error| usage(format!("{error:#}")))
}

/// Parses a JSON body that is given inline, as `@FILE`, or as `@-` for standard input.
fn parse(argument: &str) -> anyhow::Result<RawJson> {
    let Some(path) = argument.strip_prefix('@') else {
        return argument.parse().with_context(|| {
            format!("the body {argument:?} is not valid JSON (quote it for the shell: '{{\"n\":1}}')")
        });
    };
    let name = match path {
        "" => bail!("@ must be followed by a file name, or by - for standard input"),
        "-" => "standard input",
        path => path,
    };

    let bytes = read_bounded(path).with_context(|| format!("cannot read {name}"))?;
    // `FILE_BYTES_MAX` is higher than the server's limit for a body, because a file may be in UTF-16 or have extra
    // whitespace. The message gives the server's limit, which is the one that the user must meet.
    if bytes.len() > FILE_BYTES_MAX {
        bail!("{name} is too large: a body can have at most {BODY_BYTES_MAX} bytes");
    }

    let text = text_file::decode_exact(&bytes).with_context(|| format!("cannot read {name}"))?;
    text.parse().with_context(|| format!("{name} is not valid JSON"))
}

/// Reads a file, or standard input for `-`. Stops one byte past the limit, which is enough to detect an oversized file.
fn read_bounded(path: &str) -> io::Result<Vec<u8>> {
    let limit = FILE_BYTES_MAX as u64 + 1;
    let mut bytes = Vec::new();
    if path == "-" {
        io::stdin().take(limit).read_to_end(&mut bytes)?;
    } else {
        File::open(path)?.take(limit).read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}

/// The members of an object. `None` for any other JSON value.
fn members(json: &RawJson) -> Option<JsonMembers<'_>> {
    serde_json::from_str(json.as_str()).ok()
}

fn member(object: &JsonMembers<'_>, name: &str) -> Option<RawJson> {
    object
        .0
        .iter()
        .find(|(other, _)| other == name)
        .map(|(_, value)| (*value).into())
}

/// The paths of the fields in `stored` that `patch` does not mention. Empty unless both are objects.
pub(super) fn kept(stored: &RawJson, patch: &RawJson) -> Vec<String> {
    let (Some(stored), Some(patch)) = (members(stored), members(patch)) else {
        return Vec::new();
    };
    let mut paths = Vec::new();
    for (name, value) in stored.0 {
        match member(&patch, &name) {
            Some(change) => paths.extend(kept(&value.into(), &change).iter().map(|path| format!("{name}.{path}"))),
            None => paths.push(name.into_owned()),
        }
    }
    paths
}

/// Whether `json` is null, or has a null field that a merge patch would take for a removal.
pub(super) fn has_null(json: &RawJson) -> bool {
    match members(json) {
        Some(JsonMembers(fields)) => fields.iter().any(|(_, value)| has_null(&RawJson::from(*value))),
        None => json.as_str() == "null",
    }
}

/// Builds the JSON merge patch that turns `stored` into `new`. For example, the patch from `{"a":1,"b":2}` to `{"a":3}`
/// is `{"a":3,"b":null}`.
///
/// Fails if `new` adds a null field or changes one to null, because a null in a merge patch removes the field.
pub(crate) fn patch_between(stored: Option<&RawJson>, new: &RawJson) -> anyhow::Result<RawJson> {
    // A `PUT` of the whole task could store the null. That is left to the user, because replacing a finished task can
    // make it run again.
    if new.as_str() == "null" {
        return Err(usage(
            "--replace-body cannot set a field to null: leave it out, or replace the task with PUT /v1/tasks/ID",
        ));
    }
    // A patch that is not an object replaces the stored value.
    let Some(JsonMembers(new_fields)) = members(new) else {
        return Ok(new.to_owned());
    };
    // If nothing is stored, or the stored value is not an object, every field counts as new.
    let stored_object = stored.and_then(members).unwrap_or_default();

    // Patch each field that is new or has changed.
    let mut changes = Vec::new();
    for (name, value) in &new_fields {
        let old_value = member(&stored_object, name);
        let new_value = RawJson::from(*value);
        if old_value.as_ref() != Some(&new_value) {
            let key = serde_json::to_string(name)?;
            let patch = patch_between(old_value.as_ref(), &new_value)?;
            changes.push(format!("{key}:{patch}"));
        }
    }

    // Remove each stored field that `new` lacks, by patching it with null.
    let JsonMembers(stored_fields) = &stored_object;
    for (name, _) in stored_fields {
        let is_kept = new_fields.iter().any(|(new_name, _)| new_name == name);
        if !is_kept {
            changes.push(format!("{}:null", serde_json::to_string(name)?));
        }
    }

    Ok(format!("{{{}}}", changes.join(",")).parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &str) -> RawJson {
        text.parse().expect("JSON")
    }

    fn read_file(bytes: &[u8]) -> anyhow::Result<String> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, bytes)?;
        Ok(read(&format!("@{}", file.path().display()))?.into_string())
    }

    #[test]
    fn a_file_may_have_a_byte_order_mark_and_a_final_newline() {
        let body = "{\r\n  \"ü\": 1.10\r\n}";
        let text = format!("\u{feff}{body}\r\n");
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
        for bytes in [
            text.clone().into_bytes(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            assert_eq!(read_file(&bytes).expect("JSON"), body);
        }
    }

    #[test]
    fn a_bad_file_is_refused_with_the_reason() {
        let large = vec![b' '; FILE_BYTES_MAX + 1];
        for (bytes, reason) in [
            (&b"\"\xfc\""[..], "line 1 is not UTF-8"),
            (b"{}\n{}", "line 2"),
            (b"", "not valid JSON"),
            (&large, "too large"),
        ] {
            let error = format!("{:#}", read_file(bytes).expect_err(reason));
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn a_json_string_that_starts_with_an_at_sign_is_not_a_file() {
        assert_eq!(read(r#""@bob""#).expect("JSON").as_str(), r#""@bob""#);
    }

    #[test]
    fn kept_fields_are_named_by_their_paths() {
        let stored = json(r#"{"a":1,"b":{"c":2,"d":3},"e":{"f":4}}"#);
        assert_eq!(kept(&stored, &json(r#"{"b":{"c":9},"e":5}"#)), ["a", "b.d"]);
        assert!(kept(&stored, &json("[1]")).is_empty());
    }

    #[test]
    fn a_replacing_patch_removes_what_the_new_body_lacks() {
        for (stored, new, patch) in [
            (
                r#"{"a":1,"b":{"c":2}}"#,
                r#"{"b":{"d":1.10}}"#,
                r#"{"b":{"d":1.10,"c":null},"a":null}"#,
            ),
            (r#"{"a":null,"b":1}"#, r#"{"a":null}"#, r#"{"b":null}"#),
            (r#"{"a":1}"#, "[null]", "[null]"),
            ("[1]", "{}", "{}"),
        ] {
            assert_eq!(
                patch_between(Some(&json(stored)), &json(new)).expect(new).as_str(),
                patch
            );
        }
    }

    #[test]
    fn a_new_null_is_refused_rather_than_dropped() {
        assert!(patch_between(Some(&json(r#"{"a":1}"#)), &json(r#"{"a":{"b":null}}"#)).is_err());
    }
}
