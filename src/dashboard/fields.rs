//! Names and values of a query string or a form, and how they are passed to the API or to a shell.

use serde::de::DeserializeOwned;
use url::form_urlencoded;

use crate::error::PageError;
use xcron_types::query;
use xcron_types::text::shell_word;

/// Empty values count as absent.
#[derive(Default)]
pub(crate) struct Fields(Vec<(String, String)>);

impl Fields {
    pub(crate) fn add(&mut self, text: &[u8]) {
        let pairs = form_urlencoded::parse(text).into_owned();
        // A browser sends every line break as CR LF.
        let pairs = pairs.map(|(name, value)| (name, value.trim().replace("\r\n", "\n")));
        self.0.extend(pairs.filter(|(_, value)| !value.is_empty()));
    }

    /// The value of a field, or an empty string.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.given(name).unwrap_or_default()
    }

    pub(crate) fn given(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(other, _)| other == name);
        found.map(|(_, value)| value.as_str())
    }

    pub(crate) fn is(&self, name: &str, value: &str) -> bool {
        self.get(name) == value
    }

    /// Whether any of the fields with this name has the value.
    pub(crate) fn has(&self, name: &str, value: &str) -> bool {
        self.all(name).any(|own| own == value)
    }

    pub(crate) fn number(&self, name: &str) -> Option<u32> {
        self.get(name).parse().ok()
    }

    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let named = self.0.iter().filter(move |(other, _)| other == name);
        named.map(|(_, value)| value.as_str())
    }

    /// Those of these fields that are present.
    pub(crate) fn among(&self, names: &[&str]) -> Vec<(&str, &str)> {
        let pairs = self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        pairs.filter(|(name, _)| names.contains(name)).collect()
    }

    /// A query string with these fields.
    pub(crate) fn query(&self, names: &[&str]) -> String {
        encode(&self.among(names))
    }

    /// Reads a request type of the API from the fields that have the same names. Others are ignored.
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<T, PageError> {
        parse(&self.among(query::names::<T>()))
    }

    /// The fields that a form must send to repeat the request. A token is left out, so that no page has it.
    pub(crate) fn posted(&self) -> Vec<(&str, &str)> {
        let pairs = self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        pairs
            .filter(|(name, _)| !["token", "namespace"].contains(name))
            .collect()
    }

    /// Like [`Self::posted`], without the hidden inputs that forms have in common.
    pub(crate) fn typed(&self) -> Vec<(&str, &str)> {
        let hidden = ["back", "compared", "do", "key", "revision", "shown", "what"];
        let mut pairs = self.posted();
        pairs.retain(|(name, _)| !hidden.contains(name));
        pairs
    }
}

/// Reads a request type of the API from names and values. The first of a repeated name counts.
pub(crate) fn parse<T: DeserializeOwned>(pairs: &[(&str, &str)]) -> Result<T, PageError> {
    query::parse_first(&encode(pairs)).map_err(PageError::bad_request)
}

pub(crate) fn encode(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish()
}

/// Adds a parameter to a path, which may have a query string.
pub(crate) fn with_parameter(path: &str, name: &str, value: &str) -> String {
    let separator = if path.contains('?') { '&' } else { '?' };
    format!("{path}{separator}{name}={}", encoded(value))
}

/// Removes a parameter from a path's query string.
pub(crate) fn without_parameter(path: &str, name: &str) -> String {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let is_kept = |pair: &&str| !pair.is_empty() && pair.split('=').next() != Some(name);
    let kept: Vec<&str> = query.split('&').filter(is_kept).collect();

    if kept.is_empty() {
        path.to_owned()
    } else {
        format!("{path}?{}", kept.join("&"))
    }
}

/// Escapes a part of a path or a query string.
pub(crate) fn encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// A flag of a command, with a leading space. It has a `=`, because a value may begin with a hyphen.
pub(crate) fn flag(name: &str, value: &str) -> String {
    format!(" --{name}={}", quoted(value))
}

/// One word of a POSIX shell.
pub(crate) fn quoted(text: &str) -> String {
    if text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_./:".contains(&b)) {
        return text.to_owned();
    }
    shell_word(text)
}
