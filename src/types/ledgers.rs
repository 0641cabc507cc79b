//! The ledger of a task as a whole: what a write does to it, and the ledgers that have outlived their definition.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Timestamp, is_default};
use crate::periods::{ExportedLedger, PeriodUnit};

/// What a write means for the periods of a task. Each list has labels, oldest first, and is omitted if it is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LedgerEffect {
    /// The first period that the task has not opened yet.
    pub next: String,
    /// The past periods that will run, at the next due time or as soon as nothing holds them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub would_run: Vec<String>,
    /// The past periods that will become `missed`, because they exceed `catch_up`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missed: Vec<String>,
    /// The periods whose work may be done already. They run only if you name them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub in_doubt: Vec<String>,
    /// The periods that a later `first` closes without a run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skipped: Vec<String>,
    /// The periods that stay unfinished after a delete or a removal of `period`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub left_behind: Vec<String>,
    /// The last period that runs before `end_at`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub last: Option<String>,
    /// An `end_at` with which the period after `last` would run too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub end_at_for_next: Option<Timestamp>,
}

/// The fields about periods in the response to a dry run of a create, a replace, an update or a delete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LedgerPreview {
    /// In a dry run for a task with a ledger: what the write means for its periods.
    #[serde(default, skip_serializing_if = "is_default")]
    pub periods: Option<LedgerEffect>,
    /// In a dry run: the consequences of the write, in sentences.
    #[serde(default, skip_serializing_if = "is_default")]
    pub notes: Vec<String>,
}

/// The ledger of a task that was deleted, or whose `period` was removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RetiredLedger {
    /// The id of the task.
    pub id: String,
    /// The namespace of the task.
    pub namespace: String,
    /// How many periods are not closed. The ledger does not expire while there are any.
    pub unfinished: u64,
    #[serde(flatten)]
    pub content: LedgerContent,
}

impl RetiredLedger {
    pub fn new(id: &crate::id::TaskId, unfinished: u64, content: LedgerContent) -> Self {
        Self {
            id: id.id().to_owned(),
            namespace: id.namespace().to_owned(),
            unfinished,
            content,
        }
    }
}

/// A ledger as it moves to another cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LedgerContent {
    /// The length of its periods.
    pub unit: PeriodUnit,
    /// The state of each period.
    pub ledger: ExportedLedger,
}

impl LedgerContent {
    pub fn new(unit: PeriodUnit, ledger: ExportedLedger) -> Self {
        Self { unit, ledger }
    }
}

/// A page of retired ledgers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LedgerPage {
    /// The ledgers, in no particular order.
    pub ledgers: Vec<RetiredLedger>,
    /// Null on the last page.
    pub next_page_token: Option<String>,
}

impl crate::common::Page for LedgerPage {
    type Item = RetiredLedger;

    fn next_page_token(&self) -> Option<&str> {
        self.next_page_token.as_deref()
    }

    fn into_items(self) -> Vec<RetiredLedger> {
        self.ledgers
    }
}

/// A request to discard a retired ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[schemars(deny_unknown_fields)]
pub struct PurgeLedger {
    /// Why it is no longer needed, for the audit log, in up to 256 characters.
    pub note: String,
}
