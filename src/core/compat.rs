//! Public functions of earlier releases that the product no longer calls. A module that must re-export such
//! a function has a `compat.rs` of its own, which avoids a circular dependency.

use crate::features::periods::ledger::PeriodLedger;
use crate::release::FIRST;
use crate::task::{Bounds, Callback, Definition, Schedule};

impl Definition {
    #[doc(hidden)]
    pub fn needs_second_release(&self) -> bool {
        !self.feature().is_read_by(FIRST)
    }
}

impl Callback {
    #[doc(hidden)]
    pub fn needs_second_release(&self) -> bool {
        !self.feature().is_read_by(FIRST)
    }
}

impl Schedule {
    #[doc(hidden)]
    pub fn needs_second_release(&self, bounds: &Bounds) -> bool {
        !self.feature(bounds).is_read_by(FIRST)
    }
}

impl PeriodLedger {
    /// If this record of periods was inherited from a deleted task, returns the label (such as `2027-03-02`) of the
    /// first period that no due time has reached yet. `None` for any other ledger.
    pub fn continues_at(&self) -> Option<String> {
        (self.id_reserved_until_ms != 0).then(|| self.unit.label(self.next))
    }
}
