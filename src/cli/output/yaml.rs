//! Writes JSON as YAML: blocks instead of brackets, and as few quotes as are safe.
//!
//! Every JSON scalar is a YAML scalar, so a string that could be read as anything else keeps its quotes.

use std::fmt::Write;

use serde_json::value::RawValue;

use xcron_types::json::JsonMembers;
use xcron_types::text::is_control;

/// Words that YAML may read as something else than a text.
const WORDS: &[&str] = &["null", "true", "false", "yes", "no", "on", "off", "y", "n"];

/// Several values, as one YAML list.
pub(super) fn list(items: &[&RawValue]) -> anyhow::Result<String> {
    if items.is_empty() {
        return Ok("[]\n".to_owned());
    }
    let mut out = String::new();
    for item in items {
        out.push_str("- ");
        block(item, 1, true, std::convert::identity, &mut out)?;
    }
    Ok(out)
}

pub(crate) fn one(value: &RawValue) -> anyhow::Result<String> {
    with_strings(value, std::convert::identity)
}

/// Changes a string that is no key.
type Rewrite = fn(String) -> String;

pub(crate) fn with_strings(value: &RawValue, rewrite: Rewrite) -> anyhow::Result<String> {
    let mut out = String::new();
    block(value, 0, true, rewrite, &mut out)?;
    Ok(out)
}

/// Writes a value and ends its line. `is_begun`: the first line has its indentation.
fn block(value: &RawValue, depth: usize, is_begun: bool, rewrite: Rewrite, out: &mut String) -> anyhow::Result<()> {
    let mut is_begun = is_begun;
    let mut indent = |out: &mut String| {
        if !std::mem::take(&mut is_begun) {
            out.push_str(&"  ".repeat(depth));
        }
    };
    match value.get().as_bytes()[0] {
        b'{' => {
            let JsonMembers(members) = serde_json::from_str(value.get())?;
            for (name, value) in &members {
                indent(out);
                out.push_str(&scalar(name)?);
                out.push(':');
                inner(value, depth, rewrite, out)?;
            }
            if members.is_empty() {
                out.push_str("{}\n");
            }
        }
        b'[' => {
            let items: Vec<&RawValue> = serde_json::from_str(value.get())?;
            for item in &items {
                indent(out);
                out.push_str("- ");
                block(item, depth + 1, true, rewrite, out)?;
            }
            if items.is_empty() {
                out.push_str("[]\n");
            }
        }
        b'"' => writeln!(
            out,
            "{}",
            scalar(&rewrite(serde_json::from_str::<String>(value.get())?))?
        )?,
        _ => writeln!(out, "{}", value.get())?,
    }
    Ok(())
}

/// The value of a member: on the same line if it is short.
fn inner(value: &RawValue, depth: usize, rewrite: Rewrite, out: &mut String) -> anyhow::Result<()> {
    let text = value.get();
    let is_nested = text.starts_with(['{', '[']) && !text[1..].trim_start().starts_with(['}', ']']);
    out.push(if is_nested { '\n' } else { ' ' });
    block(value, depth + 1, !is_nested, rewrite, out)
}

/// A text, in quotes unless it can be read as nothing else.
fn scalar(text: &str) -> anyhow::Result<String> {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_./-".contains(c))
        && !WORDS.contains(&text.to_ascii_lowercase().as_str());
    if is_plain {
        return Ok(text.to_owned());
    }
    let mut quoted = String::new();
    for c in serde_json::to_string(text)?.chars() {
        // JSON leaves these characters unescaped. YAML refuses some, and bidirectional controls would reorder the text in a review.
        if is_control(c) || matches!(c, '\u{feff}' | '\u{fffe}' | '\u{ffff}') {
            write!(quoted, "\\u{:04x}", u32::from(c))?;
        } else {
            quoted.push(c);
        }
    }
    Ok(quoted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_keeps_its_quotes_if_it_could_mean_something_else() {
        for (text, yaml) in [
            ("clearing", "clearing"),
            ("/a/b", "/a/b"),
            ("yes", "\"yes\""),
            ("12", "\"12\""),
            ("2027-01-01T00:00:00Z", "\"2027-01-01T00:00:00Z\""),
            ("a: b", "\"a: b\""),
            ("* * * * *", "\"* * * * *\""),
            ("\u{202e}\u{2066}", "\"\\u202e\\u2066\""),
            ("", "\"\""),
            ("a\n\u{7f}", "\"a\\n\\u007f\""),
        ] {
            assert_eq!(scalar(text).expect("it is text"), yaml);
        }
    }

    #[test]
    fn lists_and_empty_values_are_blocks_of_their_own() {
        let value = RawValue::from_string(r#"{"a":[[1,2],{"b":"c","d":{}}],"e":[ ]}"#.to_owned()).expect("JSON");
        let wanted = "a:\n  - - 1\n    - 2\n  - b: c\n    d: {}\ne: []\n";
        assert_eq!(one(&value).expect("JSON"), wanted);
    }
}
