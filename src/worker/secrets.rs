//! Hides the values of a command's secret variables in its output. The nodes cannot do that, because they never see
//! the variables.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use percent_encoding::percent_decode_str;
use url::form_urlencoded;

use xcron_core::task::{HIDDEN, secret};

/// A shorter value would match too much ordinary output.
const SECRET_BYTES_MIN: usize = 4;
/// Words that mark a variable as secret, in addition to those that mark a header.
const SECRET_WORDS: [&str; 5] = ["dsn", "key", "pass", "passphrase", "pwd"];
/// A variable whose name has one of these endings only says where a secret is.
const LOCATION_ENDINGS: [&str; 4] = ["_dir", "_file", "_path", "_sock"];

#[derive(Default)]
pub(crate) struct Secrets(BTreeSet<String>);

impl Secrets {
    pub(crate) fn new(environment: &BTreeMap<String, String>) -> Self {
        let mut secrets = Self::default();
        for (name, value) in environment {
            if is_secret_name(name) {
                secrets.add(value);
            }
            for encoded in url_password(value).into_iter().chain(secret::values(value)) {
                secrets.add(encoded);
                secrets.add(&percent_decode_str(encoded).decode_utf8_lossy());
            }
        }
        secrets
    }

    /// Adds each line of `value` separately, because output is cut and copied by lines.
    fn add(&mut self, value: &str) {
        for line in value.lines().map(str::trim) {
            if line.len() < SECRET_BYTES_MIN || matches!(line, "true" | "false") {
                continue;
            }

            let as_in_json = line.replace('\\', r"\\").replace('"', "\\\"");
            let as_in_url = form_urlencoded::byte_serialize(line.as_bytes()).collect();
            self.0.extend([line.to_owned(), as_in_json, as_in_url]);
        }
    }

    pub(crate) fn redact(&self, text: &str) -> String {
        hide(text, self.matches(text))
    }

    /// Like [`Self::redact`], but also hides the start of a secret at the end of `text`.
    pub(crate) fn redact_unfinished(&self, text: &str) -> String {
        let mut matches = self.matches(text);
        for secret in &self.0 {
            let mut lengths = secret.char_indices().map(|(length, _)| length);
            if let Some(length @ 1..) = lengths.rfind(|length| text.ends_with(&secret[..*length])) {
                matches.push(text.len() - length..text.len());
            }
        }
        hide(text, matches)
    }

    /// Removes the end of a secret from the start of `text`, which was cut inside a line.
    pub(crate) fn trim_cut_secret<'t>(&self, text: &'t str) -> &'t str {
        let ends = self
            .0
            .iter()
            .flat_map(|secret| secret.char_indices().map(|(start, _)| &secret[start..]));
        let length = ends.filter(|end| text.starts_with(*end)).map(str::len).max();
        &text[length.unwrap_or(0)..]
    }

    fn matches(&self, text: &str) -> Vec<Range<usize>> {
        let matches = self.0.iter().flat_map(|secret| text.match_indices(secret.as_str()));
        matches.map(|(start, secret)| start..start + secret.len()).collect()
    }
}

/// Replaces the `ranges` of `text`, which may overlap.
fn hide(text: &str, mut ranges: Vec<Range<usize>>) -> String {
    ranges.sort_unstable_by_key(|range| range.start);

    let mut shown = String::new();
    let mut position = 0;
    for range in ranges {
        if range.start >= position {
            shown += &text[position..range.start];
            shown += HIDDEN;
        }
        position = position.max(range.end);
    }
    shown + &text[position..]
}

fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    if name == "pwd" || LOCATION_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
        return false;
    }

    secret::is_secret(&name) || name.split('_').any(|word| SECRET_WORDS.contains(&word))
}

/// Finds the password in `scheme://user:password@host`. A URL parser would reject a database URL with several hosts.
fn url_password(value: &str) -> Option<&str> {
    let (_, address) = value.split_once("://")?;
    let (login, _) = address.split('?').next()?.rsplit_once('@')?;
    Some(login.split_once(':')?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secrets(name: &str, value: &str) -> Secrets {
        Secrets::new(&BTreeMap::from([(name.to_owned(), value.to_owned())]))
    }

    #[test]
    fn only_secret_values_are_hidden() {
        for (name, value, text, shown) in [
            ("PGPASSWORD", "a\"b c", r#"a"b c, a\"b c, a%22b+c"#, "***, ***, ***"),
            ("MYSQL_PWD", "hunter2", "-phunter2", "-p***"),
            ("TLS_KEY", "first\nsecond\n", "first\nsecond\n", "***\n***\n"),
            ("DB", "pg://ann:p%40ss@a,b/c", "ann:p%40ss@a p@ss", "ann:***@a ***"),
            ("DB", "jdbc:mysql://a/b?password=hunter2", "hunter2", "***"),
            ("REGION", "north", "north", "north"),
            ("USE_AUTH", "true", "true", "true"),
            ("TOKEN_FILE", "/etc/t", "/etc/t", "/etc/t"),
        ] {
            assert_eq!(secrets(name, value).redact(text), shown);
        }
    }

    #[test]
    fn half_a_secret_is_not_shown() {
        let secrets = secrets("TOKEN", "hunter2");
        assert_eq!(secrets.redact_unfinished("hunter2 hunt"), "*** ***");
        assert_eq!(secrets.trim_cut_secret("ter2 rest"), " rest");
    }
}
