//! The fields `period` and `needs` of a task. Stored: frozen.

use serde::{Deserialize, Serialize};

use crate::features::periods::ledger::PeriodLedger;
use xcron_schedule::period::Unit;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeriodRule {
    pub unit: Unit,
    /// How many periods a due time looks back.
    pub(crate) lag: u8,
    pub(crate) first: Option<u32>,
    pub(crate) catch_up: u16,
    pub(crate) in_order: bool,
    /// The ids of its parents, sorted.
    pub needs: Vec<String>,
    pub(crate) alert_after_ms: u64,
    pub(crate) initial: InitialLedger,
}

/// The ledger with which the task begins unless it has one. An import or the leader sets it, so it is no part of the definition.
#[derive(Clone, Debug, Default, Eq, Serialize, Deserialize)]
pub(crate) struct InitialLedger(pub(crate) Option<Box<PeriodLedger>>);

impl PartialEq for InitialLedger {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl PeriodRule {
    pub fn is_imported(&self) -> bool {
        self.initial.0.as_ref().is_some_and(|ledger| ledger.is_imported)
    }
}
