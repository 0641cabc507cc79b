//! Parameters and pages that several resources share.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::id::Namespace;
use crate::json::Bounded;
use crate::limits::{LIST_TASKS_DEFAULT, LIST_TASKS_MAX};
use crate::named_enum;

/// The query string of a request whose only parameter is the namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NamespaceQuery {
    /// The namespace. Defaults to the token's namespace, or `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<Namespace>,
}

named_enum! {
    /// How fresh a read must be. `linearizable` sees every acknowledged write. With `stale`, any replica may respond.
    #[derive(Default)]
    pub enum Consistency {
        /// The read sees every write that was acknowledged before it.
        #[default]
        Linearizable = "linearizable",
        /// Any replica may respond, so the read may miss recent writes.
        Stale = "stale",
    }
}

/// Selects a page of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PageQuery {
    /// The maximum number of entries on the page. Defaults to 50.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = 2)]
    pub page_size: Option<Bounded<1, { LIST_TASKS_MAX as u64 }>>,
    /// The `next_page_token` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
}

impl PageQuery {
    /// The first page, with at most `size` entries.
    pub fn of_size(size: usize) -> Self {
        Self {
            page_size: Some(Bounded(size as u64)),
            page_token: None,
        }
    }

    /// The page size, or its default.
    pub fn size(&self) -> usize {
        let size = self.page_size.and_then(|Bounded(size)| size.try_into().ok());
        size.unwrap_or(LIST_TASKS_DEFAULT)
    }

    /// The page token. An empty one counts as none.
    pub fn token(&self) -> Option<&str> {
        self.page_token.as_deref().filter(|token| !token.is_empty())
    }
}

/// A label that a task must have, written as `name=value`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label {
    /// The part before the first `=`.
    pub name: String,
    /// The part after the first `=`.
    pub value: String,
}

/// The error for a label without `=`.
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

/// A Raft group (one partition of the tasks) that could not be read. Its entries are missing from the response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingGroup {
    /// The group's number.
    pub group: u16,
    /// Why the group could not be read.
    pub reason: String,
}

/// One page of a list. A page may be short or empty before the last one: only a missing token ends the list.
pub trait Page {
    /// An entry of the list.
    type Item;

    /// The token that requests the next page, or `None` on the last one.
    fn next_page_token(&self) -> Option<&str>;

    /// The Raft groups that could not be read, so that their entries are missing from this page.
    fn incomplete(&self) -> &[MissingGroup] {
        &[]
    }

    /// The entries on this page.
    fn into_items(self) -> Vec<Self::Item>;
}
