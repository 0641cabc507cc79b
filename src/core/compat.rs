//! Public functions of earlier releases that the product no longer calls.

use std::collections::BTreeMap;

use crate::apply::View;
use crate::directory::Directory;
use crate::export::limit_lines_of;
use crate::features::periods::ledger::PeriodLedger;
use crate::form::feature::of_patch;
use crate::intent::{Decision, Moment, Rejection, Request, Undecided, decide_with, rehearse_over};
use crate::reconcile::{Situation, Step, next_step_across_zones};
use crate::release::FIRST;
use crate::task::{Bounds, Callback, Definition, Schedule, TaskView};

pub fn patch_needs_second_release(patch: &str) -> bool {
    !of_patch(patch).is_read_by(FIRST)
}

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

/// The decision in a cluster that must stay readable for release 0.1.0: a delete has no verdict.
pub fn decide<V: View>(request: &Request, view: &V, at: Moment) -> Result<Decision, Undecided<V::Error>> {
    decide_with(request, view, at, None)
}

/// The task as it would be after the request. `None`: there would be none.
pub fn rehearse(request: &Request, stored: Option<TaskView>, now_ms: u64) -> Result<Option<TaskView>, Rejection> {
    rehearse_with(request, stored, &Directory::default(), now_ms)
}

/// The same with the calendars of this directory.
pub fn rehearse_with(
    request: &Request,
    stored: Option<TaskView>,
    directory: &Directory,
    now_ms: u64,
) -> Result<Option<TaskView>, Rejection> {
    rehearse_over(request, (stored, None), directory, now_ms)
}

/// The newline-terminated export lines of all flows, quotas and calendars.
pub fn limit_lines(directory: &Directory) -> String {
    limit_lines_of(directory, None)
}

/// The next step in a cluster without zones.
pub fn next_step(situation: &Situation) -> Step {
    next_step_across_zones(situation, &BTreeMap::new())
}

impl PeriodLedger {
    /// For a ledger inherited from a deleted task, the label of the next period to open. `None` for any other ledger.
    pub fn continues_at(&self) -> Option<String> {
        (self.reserved_ms != 0).then(|| self.unit.label(self.next))
    }
}
