//! Parameters and pages that several resources share.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::id::Namespace;
use crate::limits::{LIST_TASKS_DEFAULT, LIST_TASKS_MAX};

/// The query string of a request whose only parameter is the namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NamespaceQuery {
    /// The namespace. Defaults to the token's namespace, or `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<Namespace>,
}

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// The read sees every write that was acknowledged before it.
    #[default]
    Linearizable,
    /// Any replica may respond, so the read may miss recent writes.
    Stale,
}

/// The maximum number of entries on a page: 1 to 1000, and 50 by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "usize")]
pub struct PageSize(usize);

/// A page size is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be a number from 1 to {LIST_TASKS_MAX}")]
pub struct PageSizeError;

impl PageSize {
    /// The largest page.
    pub const MAX: Self = Self(LIST_TASKS_MAX);

    /// The valid size that is nearest to `size`. `try_from` rejects a size that is out of range.
    pub fn new(size: usize) -> Self {
        Self(size.clamp(1, LIST_TASKS_MAX))
    }

    /// The number of entries.
    pub fn get(self) -> usize {
        self.0
    }
}

impl Default for PageSize {
    fn default() -> Self {
        Self(LIST_TASKS_DEFAULT)
    }
}

impl TryFrom<usize> for PageSize {
    type Error = PageSizeError;

    fn try_from(size: usize) -> Result<Self, PageSizeError> {
        Some(Self::new(size))
            .filter(|valid| valid.0 == size)
            .ok_or(PageSizeError)
    }
}

impl JsonSchema for PageSize {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "PageSize".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "integer", "minimum": 1, "maximum": LIST_TASKS_MAX})
    }
}

/// A label that a task must have, written as `name=value`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label {
    /// The part before the first `=`.
    pub name: String,
    /// The rest.
    pub value: String,
}

/// A label has no `=`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be name=value, such as team=billing")]
pub struct LabelError;

impl FromStr for Label {
    type Err = LabelError;

    fn from_str(text: &str) -> Result<Self, LabelError> {
        let (name, value) = text.split_once('=').ok_or(LabelError)?;
        Ok(Self {
            name: name.to_owned(),
            value: value.to_owned(),
        })
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)
    }
}

crate::as_text!(Label);

impl JsonSchema for Label {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Label".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "pattern": "^[^=]+=[^=]*$", "examples": ["team=billing"]})
    }
}

/// A group that could not be read. Its entries are missing from the response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingGroup {
    /// The group's number.
    pub group: u16,
    /// Why it could not be read.
    pub reason: String,
}

/// One page of a list. A page may be short or empty before the last one: only a missing token ends the list.
pub trait Page {
    /// An entry of the list.
    type Item;

    /// The token that requests the next page, or `None` on the last one.
    fn next_page_token(&self) -> Option<&str>;

    /// The groups whose entries are missing from this page.
    fn incomplete(&self) -> &[MissingGroup] {
        &[]
    }

    /// The entries on this page.
    fn into_items(self) -> Vec<Self::Item>;
}

/// The query string of a list.
pub trait PageQuery {
    /// Makes the query request the page with this token.
    fn set_page_token(&mut self, token: String);
}
