//! The parameters of a write, which calendars, flows, channels and alert rules share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The parameters of a write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ResourceQuery {
    /// Only validate the write, and return what it would do. Defaults to `false`.
    #[schemars(example = true)]
    pub dry_run: Option<bool>,
    /// Sets the owner, by which `xcron apply` recognises the resources that it manages. An empty string removes the
    /// owner. By default the owner is unchanged.
    #[schemars(example = &"shop")]
    pub owner: Option<String>,
}

/// The parameter with which an import writes a calendar, a channel or an alert rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ImportQuery {
    /// Marks the copy of a stored resource, which may be what a new one may not, such as a calendar with holidays and
    /// without `valid_until`.
    #[schemars(example = true)]
    pub imported: Option<bool>,
}
