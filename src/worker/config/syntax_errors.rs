//! Explains a syntax error in the worker's file without quoting a secret.

use crate::config::SECRET_PREFIX;
use xcron_types::text_file::special_space_hint;

/// Returns a hint to append to the syntax error for a line of TOML that assigns `key`. The hint is empty unless the
/// line has a common mistake.
pub(super) fn syntax_hint(line: &str, key: Option<&str>) -> String {
    if let Some(hint) = special_space_hint(line) {
        hint
    } else if line.starts_with("```") {
        "; remove the Markdown fence".to_owned()
    } else if key == Some("command") {
        r#"; write command = ["program", "argument"], or shell = "a line for the shell""#.to_owned()
    } else {
        String::new()
    }
}

/// Returns the key that a line of TOML assigns, unless the key is malformed or may be a secret.
pub(super) fn quotable_key(line: &str) -> Option<&str> {
    let (key, _) = line.split_once('=')?;
    let key = key.trim();

    let is_plain = key.chars().all(|c| c.is_alphanumeric() || "._-".contains(c));
    if is_plain && !key.contains(SECRET_PREFIX) {
        Some(key)
    } else {
        None
    }
}
