//! The namespace of a task. Each namespace has its own ids, so two teams can use the same one.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

/// The namespace of requests that name none.
pub const DEFAULT: &str = "default";
/// Longest name of a namespace, in characters.
const CHARS_MAX: usize = 32;

/// The name of a namespace: 1 to 32 characters of `[a-z0-9-]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Namespace(Cow<'static, str>);

/// The text is not the name of a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be 1 to {CHARS_MAX} characters of a-z, 0-9 and -")]
pub struct NamespaceError;

impl Namespace {
    /// Checks the text of a client.
    pub fn parse(text: &str) -> Result<Self, NamespaceError> {
        let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
        let is_name = (1..=CHARS_MAX).contains(&text.len()) && text.bytes().all(allowed);
        is_name.then(|| Self(text.to_owned().into())).ok_or(NamespaceError)
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it is the namespace of requests that name none.
    pub fn is_default(&self) -> bool {
        &*self.0 == DEFAULT
    }
}

impl Default for Namespace {
    fn default() -> Self {
        Self(DEFAULT.into())
    }
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Namespace {
    type Err = NamespaceError;

    fn from_str(text: &str) -> Result<Self, NamespaceError> {
        Self::parse(text)
    }
}

crate::as_text!(Namespace);

impl JsonSchema for Namespace {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "NamespaceName".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "pattern": "^[a-z0-9-]{1,32}$", "examples": [DEFAULT]})
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::TaskId;

    #[test]
    fn a_name_is_short_and_plain() {
        for name in ["a", "team-7", &"x".repeat(32)] {
            assert_eq!(Namespace::parse(name).expect(name).as_str(), name);
        }
        for text in ["", "Team", "a/b", "a b", "ä", &"x".repeat(33)] {
            assert_eq!(Namespace::parse(text), Err(NamespaceError), "{text}");
        }
    }

    #[test]
    fn each_namespace_has_its_own_ids() {
        let id = TaskId::parse("clearing").expect("an id");
        let billing = Namespace::parse("billing").expect("a name");
        let other = id.clone().within(&billing);
        assert_eq!((other.id(), other.namespace()), ("clearing", "billing"));
        assert_eq!((id.id(), id.namespace()), ("clearing", "default"));
        assert_ne!(other.key(), id.key());
        // The keys of the namespace `default` are those of releases without namespaces.
        assert_eq!(id.clone().within(&Namespace::default()), id);
        assert_eq!(other.clone().within(&billing), other);
        assert_eq!(other.within(&Namespace::default()), id);
    }
}
