//! The stored form of a task's `period` and `needs`. Its encoding is frozen.

use serde::{Deserialize, Serialize};

use crate::features::periods::ledger::PeriodLedger;
use xcron_schedule::period::Unit;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeriodRule {
    pub unit: Unit,
    /// The negated `period.offset`: how many periods a run looks back. With 1, the daily run on 3 March processes 2
    /// March.
    pub(crate) periods_back: u8,
    pub(crate) first: Option<u32>,
    pub(crate) catch_up: u16,
    pub(crate) in_order: bool,
    /// The ids of the parent tasks that this task waits for, sorted.
    pub needs: Vec<String>,
    pub(crate) alert_after_ms: u64,
    pub(crate) initial: InitialLedger,
}

/// The ledger that a task starts with if it has none yet. An import or the leader supplies it, so comparisons of
/// definitions ignore it.
#[derive(Clone, Debug, Default, Eq, Serialize, Deserialize)]
pub(crate) struct InitialLedger {
    pub(crate) ledger: Option<Box<PeriodLedger>>,
}

impl PartialEq for InitialLedger {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl PeriodRule {
    pub fn is_imported(&self) -> bool {
        self.initial.ledger.as_ref().is_some_and(|ledger| ledger.is_imported)
    }
}
