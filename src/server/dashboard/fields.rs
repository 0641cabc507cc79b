//! Names and values of a query string or a form, and how they are handed on to the API or to a shell.

use serde_json::Value;
use url::form_urlencoded;

use xcron_types::text::shell_word;

/// Empty values count as left out.
#[derive(Default)]
pub(super) struct Fields(Vec<(String, String)>);

impl Fields {
    pub(super) fn add(&mut self, text: &[u8]) {
        let pairs = form_urlencoded::parse(text).into_owned();
        // A browser sends every line break as CR LF.
        let pairs = pairs.map(|(name, value)| (name, value.trim().replace("\r\n", "\n")));
        self.0.extend(pairs.filter(|(_, value)| !value.is_empty()));
    }

    /// The value of a field, or nothing.
    pub(super) fn get(&self, name: &str) -> &str {
        self.given(name).unwrap_or_default()
    }

    pub(super) fn given(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(other, _)| other == name);
        found.map(|(_, value)| value.as_str())
    }

    pub(super) fn is(&self, name: &str, value: &str) -> bool {
        self.get(name) == value
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.get(name).parse().ok()
    }

    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let named = self.0.iter().filter(move |(other, _)| other == name);
        named.map(|(_, value)| value.as_str())
    }

    /// These fields, as far as they are there.
    pub(super) fn among(&self, names: &[&str]) -> Vec<(&str, &str)> {
        let pairs = self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        pairs.filter(|(name, _)| names.contains(name)).collect()
    }

    /// A query string with these fields.
    pub(super) fn query(&self, names: &[&str]) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(self.among(names)).finish()
    }

    /// A JSON object with these fields. What is no number stays a text, so that the API says what is wrong with it.
    pub(super) fn object(&self, texts: &[&str], numbers: &[&str]) -> Value {
        let member = |name: &&str| {
            let number = self.number(name).filter(|_| numbers.contains(name));
            Some((name.to_string(), number.map_or(self.given(name)?.into(), Value::from)))
        };
        texts.iter().chain(numbers).filter_map(member).collect()
    }
}

/// A text as part of a path or a query string.
pub(super) fn encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// A flag of a command, with a blank before it. It has a `=`, because a value may begin with a hyphen.
pub(super) fn flag(name: &str, value: &str) -> String {
    format!(" --{name}={}", quoted(value))
}

/// One word of a POSIX shell.
pub(super) fn quoted(text: &str) -> String {
    if text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_./:".contains(&b)) {
        return text.to_owned();
    }
    shell_word(text)
}
