//! Requests and responses about ledgers. A ledger records the state of each period of a task. It is retired, but kept,
//! when the task is deleted or its `period` is removed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Timestamp, is_default};
use crate::periods::ExportedLedger;
use crate::v1::PeriodUnit;

/// How a write would affect a task's periods. Each list holds period labels such as `2027-03-02`, oldest first, and is
/// omitted if it is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LedgerEffect {
    /// The label of the first period that the task's schedule has not reached yet.
    pub next: String,
    /// The past periods that will run, at the next due time or as soon as nothing blocks them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub would_run: Vec<String>,
    /// The past periods that will become `missed`, because they exceed `catch_up`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missed: Vec<String>,
    /// The periods whose work may be done already. They run only if you request them by label.
    #[serde(default, skip_serializing_if = "is_default")]
    pub in_doubt: Vec<String>,
    /// The periods that are closed without a run, because the new `period.first` is after them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skipped: Vec<String>,
    /// The periods that stay unfinished after a delete or a removal of `period`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub left_behind: Vec<String>,
    /// The last period that runs before `end_at`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub last: Option<String>,
    /// A later `schedule.end_at` that would let the task run one more period: the one after `last`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub end_at_for_next: Option<Timestamp>,
}

/// The fields about periods in the response to a dry run of a create, a replace, an update or a delete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LedgerPreview {
    /// In a dry run for a task with a ledger (a record of which periods are done): how the write would affect its
    /// periods.
    #[serde(default, skip_serializing_if = "is_default")]
    pub periods: Option<LedgerEffect>,
    /// In a dry run: the consequences of the write, in sentences.
    #[serde(default, skip_serializing_if = "is_default")]
    pub notes: Vec<String>,
}

/// The ledger (the record of which periods are done) that is kept after its task was deleted or lost its `period`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RetiredLedger {
    /// The id of the task.
    pub id: String,
    /// The namespace of the task.
    pub namespace: String,
    /// The number of periods that have neither succeeded nor been resolved. The ledger does not expire while there are
    /// any.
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

/// A ledger (the record of a task's periods) in the form used to export and import it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LedgerContent {
    /// The length of each period.
    pub unit: PeriodUnit,
    /// The state of each period.
    pub ledger: ExportedLedger,
}

impl LedgerContent {
    pub fn new(unit: PeriodUnit, ledger: ExportedLedger) -> Self {
        Self { unit, ledger }
    }
}

/// A page of retired ledgers: the period records of tasks that were deleted or lost their `period`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LedgerPage {
    /// The ledgers, in no particular order.
    pub ledgers: Vec<RetiredLedger>,
    /// The `page_token` of the next page; null on the last one.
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

/// A request to discard a retired ledger: the period record of a task that was deleted or lost its `period`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[schemars(deny_unknown_fields)]
pub struct PurgeLedger {
    /// Why the ledger is no longer needed, in up to 256 characters. The audit log keeps the note.
    pub note: String,
}
