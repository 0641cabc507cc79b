//! The compact stored form of an upgraded period ledger (a task's record of which periods are done).
//! Its encoding is frozen.

use serde::{Deserialize, Serialize};

use crate::features::periods::ledger::{Entries, LedgerMetadata, PeriodLedger, Ranges};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackedLedger {
    head: PeriodLedger,
    entries: Ranges,
    metadata: LedgerMetadata,
}

impl PackedLedger {
    pub(crate) fn of(ledger: &PeriodLedger) -> Self {
        Self {
            head: ledger.head(),
            entries: ledger.entries.pack(),
            metadata: ledger.metadata.clone().unwrap_or_default(),
        }
    }

    pub(crate) fn unpack(&self) -> Box<PeriodLedger> {
        let mut ledger = Box::new(self.head.clone());
        ledger.entries = Entries::unpack(self.entries.clone());
        ledger.metadata = Some(self.metadata.clone());
        ledger
    }
}
